"""`sora-admin tls`: manages the certificates from an authority that all nodes share."""

from datetime import datetime
from pathlib import Path

import click

from sora.admin.audit_rules import RECORDED_TEXT, reads_only
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.terminal import (
    TerminalTable,
    confirm,
    format_time,
    json_option,
    print_json,
    print_note,
    print_rows,
    print_text,
    yes_option,
)
from sora.administration.operations.certificates import (
    Certificate,
    delete_certificate,
    get_certificate,
    import_certificate,
    list_certificates,
    renew_certificate,
)

name_argument = click.argument("name", type=RECORDED_TEXT)


@click.group()
def tls() -> None:
    """Manage certificates with `tls.provider = "letsencrypt"`."""


@reads_only()
@tls.command(name="list")
@json_option
@pass_invocation
def list_(invocation: Invocation, *, as_json: bool) -> None:
    """List certificates by host.

    With --json one object a line.
    """
    certificates = invocation.call(list_certificates).certificates
    print_rows(certificates, ("host", "valid until", "renewed", "error"), _format_row, as_json=as_json)


def _format_row(certificate: Certificate) -> tuple[object, ...]:
    end, renewal = format_time(certificate.ends_at, "there is none"), format_time(_find_next_order(certificate), "-")
    return certificate.name, end, renewal, certificate.trouble


def _find_next_order(certificate: Certificate) -> datetime | None:
    """Return when the certificate will be renewed, or None."""
    return max((moment for moment in (certificate.renew_at, certificate.retry_at) if moment is not None), default=None)


@reads_only()
@tls.command()
@name_argument
@json_option
@pass_invocation
def show(invocation: Invocation, *, name: str, as_json: bool) -> None:
    """Show the certificate of NAME, without its key."""
    details = invocation.call(get_certificate, name=name)
    if as_json:
        print_json(details)
        return
    certificate = details.certificate
    rows = (
        ("hosts", ", ".join(details.names)),
        ("issuer", details.issuer),
        ("serial", details.serial),
        ("valid from", format_time(certificate.starts_at, "-")),
        ("valid until", format_time(certificate.ends_at, "-")),
        ("renewed", format_time(_find_next_order(certificate), "-")),
        ("authority", certificate.authority or "it was imported"),
        ("error", certificate.trouble or "none"),
    )
    TerminalTable("", "").add_rows(rows)
    print_text()
    print_text(details.chain.rstrip())


@tls.command()
@name_argument
@pass_invocation
def renew(invocation: Invocation, *, name: str) -> None:
    """Renew the certificate of NAME now, regardless of earlier failures."""
    certificate = invocation.call(renew_certificate, name=name)
    if certificate.retry_at is not None:
        print_text(
            f"{name} is renewed at {format_time(certificate.retry_at, '')}: "
            f"the authority allows it no sooner ({certificate.trouble})"
        )
    else:
        print_text(f"{name} is renewed within seconds, if a server runs; see `sora-admin tls list`")


@tls.command()
@name_argument
@yes_option
@pass_invocation
def delete(invocation: Invocation, *, name: str, yes: bool) -> None:
    """Delete the certificate of NAME. If NAME is still configured, a new one is ordered at once."""
    confirm(f"Delete the certificate of {name}?", yes=yes)
    invocation.call(delete_certificate, name=name)
    print_text(f"deleted the certificate of {name}")


@tls.command(name="import")
@name_argument
@click.argument("cert_file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.argument("key_file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@pass_invocation
def import_(invocation: Invocation, *, name: str, cert_file: Path, key_file: Path) -> None:
    """Import a certificate for NAME on all nodes.

    CERT_FILE has the chain; both files are PEM.

    It is renewed by the authority when its time has come.
    """
    chain, key = (file.read_text(errors="replace") for file in (cert_file, key_file))
    certificate = invocation.call(import_certificate, name=name, chain=chain, key=key)
    configuration = invocation.load_configuration()
    if configuration.admin_cli.addr is None and certificate.name not in getattr(
        configuration.active_letsencrypt, "names", ()
    ):
        print_note(f"it is served once tls.letsencrypt.domains names {certificate.name}: add that name there")
    print_text(f"imported the certificate of {certificate.name}, valid until {format_time(certificate.ends_at, '')}")
