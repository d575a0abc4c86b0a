"""`sora-admin backends`: shows the backends of this node's proxies, and takes them out of service."""

from typing import Final

import attrs
import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import json_option, print_json, print_note, print_text
from sora.administration.operations.proxies import (
    DrainResult,
    drain_backend,
    list_backends,
    maintain_backend,
    undrain_backend,
)

_ROW_FORMAT: Final = "{proxy:20} {backend:30} {state:8} {connections:>11}  {trouble}"
_backend_argument = click.argument("backend", metavar="HOST[:PORT]", type=RECORDED_TEXT)


@click.group()
def backends() -> None:
    """Show the backends of this node's proxies, and take them out of service.

    HOST is as remote_addrs has it; without PORT all its servers are meant. It holds for this node and its
    cluster, over restarts.
    """


@reads_only()
@backends.command("list")
@json_option
@pass_invocation
def list_backends_(invocation: Invocation, as_json: bool) -> None:
    """List the backends with their state and connections."""
    rows = [attrs.asdict(backend) for backend in invocation.call_proxies(list_backends).backends]
    if as_json:
        print_json(rows)
        return
    print_text(_ROW_FORMAT.format(**{name: name for name in rows[0]} | {"trouble": ""}) if rows else "")
    for backend in rows:
        print_text(_ROW_FORMAT.format(**backend).rstrip())


@backends.command()
@_backend_argument
@pass_invocation
def drain(invocation: Invocation, backend: str) -> None:
    """Send no new users to a backend. Existing connections stay."""
    done = invocation.call_proxies(drain_backend, backend=backend)
    print_text(f"{backend} gets no new users")
    _warn_of_full_stop(done)


@backends.command()
@_backend_argument
@pass_invocation
def maintenance(invocation: Invocation, backend: str) -> None:
    """Send no new users to a backend, and move its users to others."""
    done = invocation.call_proxies(maintain_backend, backend=backend)
    print_text(f"{backend} gets no new users; {done.connections} connections are being ended")
    _warn_of_full_stop(done)


@backends.command()
@_backend_argument
@pass_invocation
def undrain(invocation: Invocation, backend: str) -> None:
    """Use a backend again."""
    invocation.call_proxies(undrain_backend, backend=backend)
    print_text(f"{backend} serves again")


def _warn_of_full_stop(done: DrainResult) -> None:
    if done.unserved_proxies:
        print_note(
            f"warning: no backend is left for {', '.join(done.unserved_proxies)}, so sign-ins fail and mail waits;"
            " `sora-admin backends undrain HOST` puts one back"
        )
