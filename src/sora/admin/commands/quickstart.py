"""`sora-admin quickstart`: sets up sora beside Postfix for the mail of a domain."""

from pathlib import Path
from typing import Any

import click

from sora.admin.audit_rules import ACCOUNT_TEXT, RECORDED_TEXT, UnrecordedOption
from sora.admin.invocation import Invocation, pass_invocation
from sora.admin.parameters import make_callback
from sora.admin.password_input import add_stdin_options
from sora.host.setup.answers import parse_domain, parse_report_address


@click.command()
@click.argument("domain", callback=make_callback(parse_domain))
@click.option(
    "--hostname", help="The name of this host, to which others connect: mail.example.org.", type=RECORDED_TEXT
)
@click.option("--email", help="The address of the first account, with or without its domain.", type=ACCOUNT_TEXT)
@add_stdin_options
@click.option("--cert-file", type=click.Path(path_type=Path, exists=True, dir_okay=False), help="Its certificate, PEM.")
@click.option("--key-file", type=click.Path(path_type=Path, exists=True, dir_okay=False), help="Its key, PEM.")
@click.option(
    "--acme-directory-url", help="Order the certificate here instead of from Let's Encrypt.", type=RECORDED_TEXT
)
@click.option(
    "--acme-ca-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Certificates to trust for the connection to that authority, PEM.",
)
@click.option(
    "--smarthost",
    help="Send all mail for other servers through this one: smtp.example.net:587, or :465.",
    type=RECORDED_TEXT,
)
@click.option("--smarthost-user", help="The user name at the smarthost. Its password is asked for.", type=RECORDED_TEXT)
@click.option(
    "--smarthost-password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Read the smarthost's password from this file instead.",
)
@click.option(
    "--smarthost-senders",
    type=click.Choice(["own", "any"]),
    help="Whether the smarthost takes only senders of your own domains. Default: try it, then ask.",
)
@click.option("--no-smarthost", is_flag=True, help="Send mail directly again, and forget the smarthost's password.")
@click.option(
    "--web-server/--no-web-server",
    default=None,
    help="Whether nginx or Caddy has ports 80 and 443, and passes requests on. Default: yes if these ports are in use.",
)
@click.option("--send-to", help="An address on another server, to test outgoing mail.", type=RECORDED_TEXT)
@click.option(
    "--report-to",
    callback=make_callback(parse_report_address),
    help="An address on another server that is told of problems, even if the disk is full. Default: the first account.",
)
@click.option("--no-spam-filter", is_flag=True, help="Do not install Rspamd, which filters spam and signs mail.")
@click.option(
    "--system-postgresql",
    is_flag=True,
    help="Convert the database of an existing host to the system's PostgreSQL, which new hosts use anyway.",
)
@click.option("--dry-run", is_flag=True, help="Show all that would be written, and change nothing.")
@click.option(
    "--yes", "-y", is_flag=True, help="Do not ask: use defaults, and replace existing files.", cls=UnrecordedOption
)
@pass_invocation
def quickstart(invocation: Invocation, /, **options: Any) -> None:
    """Set this host up for the mail of DOMAIN: sora, beside the Postfix that is installed.

    It configures both, webmail, admin page, certificate, nightly backup, and Rspamd for spam and DKIM. It creates the
    first account, tests whether mail comes in and goes out, and prints the DNS records to set. All changes are shown
    before they are made. You can run it again at any time.
    """
    # This import takes half a second, and `--help` does not need it.
    from sora.admin.quickstart.run import set_up_host

    set_up_host(invocation, **options)
