"""`sora-admin affinity`: assigns users to backends of this node's proxies."""

from typing import Final

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.invocation import Invocation, exit_refused, pass_invocation
from sora.admin.parameters import address_callback
from sora.admin.terminal import json_option, print_json, print_text
from sora.administration.operations.proxies import delete_affinity, get_affinity, list_affinity, set_affinity

_ROW_FORMAT: Final = "{user:50} {backend}"
_user_option = click.option("--user", callback=address_callback, required=True, help="The user's sign-in name.")


@click.group()
def affinity() -> None:
    """Assign backends of this node's proxies to users.

    Other users are spread evenly. Assignments are kept over restarts and hold in the whole cluster. While a backend is
    unavailable or drained, its users are served by others.
    """


@reads_only()
@affinity.command("list")
@json_option
@pass_invocation
def list_affinity_(invocation: Invocation, as_json: bool) -> None:
    """List the users with an assigned backend."""
    backends_by_user = {
        affinity.user: affinity.backend for affinity in invocation.call_proxies(list_affinity).affinities
    }
    if as_json:
        print_json(backends_by_user)
        return
    for user, backend in backends_by_user.items():
        print_text(_ROW_FORMAT.format(user=user, backend=backend))


@affinity.command()
@_user_option
@json_option
@pass_invocation
def get(invocation: Invocation, user: str, as_json: bool) -> None:
    """Show the assigned backend of a user."""
    assignment = invocation.call_proxies(get_affinity, user=user)
    if as_json:
        print_json(assignment)
    elif assignment.backend is None:
        exit_refused(f"{user} has no assigned backend")
    else:
        print_text(assignment.backend)


@affinity.command("set")
@_user_option
@click.option(
    "--backend", metavar="HOST[:PORT]", required=True, help="Without PORT, for all protocols.", type=RECORDED_TEXT
)
@pass_invocation
def set_affinity_(invocation: Invocation, user: str, backend: str) -> None:
    """Assign a backend to a user, from the next connection on."""
    invocation.call_proxies(set_affinity, user=user, backend=backend)
    print_text(f"{user} is served by {backend}")


@affinity.command()
@_user_option
@pass_invocation
def delete(invocation: Invocation, user: str) -> None:
    """Remove the assigned backend of a user."""
    invocation.call_proxies(delete_affinity, user=user)
    print_text(f"{user} has no assigned backend")
