"""The demonstration account and three commands to paste, for people who try sora with its embedded defaults."""

import os
import secrets
import sys
from pathlib import Path
from typing import Final, Protocol

from sora.app.demo.messages import HasMessages, store_demo_messages
from sora.config.auth import AuthSection
from sora.config.model import Configuration
from sora.core.errors import AccountExists
from sora.core.ids import AccountId
from sora.core.listening import TcpAddress
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.protocols.sasl.passwords import hash_password
from sora.protocols.sasl.scram import make_stored_keys
from sora.storage.interfaces.accounts import AccountStore

DEMO_ADDRESS: Final = "demo@example.org"
PASSWORD_FILE: Final = "demo-password"  # noqa: S105  a file's name


class ServerAddresses(Protocol):
    """An object that knows the addresses of the running servers."""

    def find_plain_address(self, type: str) -> TcpAddress | None:
        """Return the TCP address without TLS of the first server of a type, or None."""


class DemoStore(HasMessages, Protocol):
    """A store of accounts and messages."""

    @property
    def accounts(self) -> AccountStore:
        """The accounts."""


async def create_demo_account(configuration: Configuration, store: DemoStore) -> None:
    """Create the demonstration account in an empty store with embedded defaults, before mail can arrive.

    If there is a webmail page, the account has some messages to look at.
    """
    if _uses_embedded_defaults(configuration) and not await store.accounts.list_accounts(limit=1):
        account = await _create_with_password_file(
            store.accounts, _get_password_path(configuration), configuration.auth
        )
        if account is not None and any(server.webmail for server in configuration.list_started_servers()):
            await store_demo_messages(store, account)


def print_demo_commands(configuration: Configuration, addresses: ServerAddresses) -> None:
    """Print the commands to try next, if the embedded defaults are used and the demonstration account exists."""
    file = _get_password_path(configuration)
    if _uses_embedded_defaults(configuration) and file.exists():
        _print_commands(addresses, file, configuration.embedded.state.absolute())


def _uses_embedded_defaults(configuration: Configuration) -> bool:
    return configuration.database is None and configuration.s3 is None


def _get_password_path(configuration: Configuration) -> Path:
    return configuration.embedded.state.absolute() / PASSWORD_FILE


async def _create_with_password_file(accounts: AccountStore, file: Path, section: AuthSection) -> AccountId | None:
    """Return the new account; None if another process has created it."""
    password = secrets.token_urlsafe(12)
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as stream:
        os.fchmod(stream.fileno(), 0o600)
        stream.write(password + "\n")
    try:
        scram = make_stored_keys(password.encode(), section.scram_iterations) if section.scram != "off" else None
        return await accounts.create(
            DEMO_ADDRESS, hash_password(password, cost=section.bcrypt_cost), DEFAULT_MAILBOXES, scram=scram
        )
    except AccountExists:
        file.unlink()
        return None


def _print_commands(addresses: ServerAddresses, file: Path, state: Path) -> None:
    lmtp, imap = addresses.find_plain_address("lmtp"), addresses.find_plain_address("imap")
    if lmtp is None or imap is None:
        return
    # Equal messages are stored once, so each message contains its time.
    mail = f"f'From: you@example.org\\nTo: {DEMO_ADDRESS}\\nSubject: hello\\n\\nIt works, at {{time.time()}}.'"
    host, port = lmtp.host or "127.0.0.1", lmtp.port
    send = f"import smtplib, time; smtplib.LMTP('{host}', {port}).sendmail('you@example.org', '{DEMO_ADDRESS}', {mail})"
    webmail = addresses.find_plain_address("http_user_api")
    newest = f"imap://{imap.host or '127.0.0.1'}:{imap.port}/INBOX;MAILINDEX=*"
    lines = (
        "",
        *([] if webmail is None else ["# Read mail in a browser:", _make_webmail_link(webmail, file)]),
        "# Deliver a message:",
        f'python3 -c "{send}"',
        "# Show the newest message:",
        f"curl --user \"{DEMO_ADDRESS}:$(cat {_quote_path(file)})\" '{newest}'",
        "# Everything is stored here:",
        f"ls {_quote_path(state)}",
        "",
    )
    # twistd sends sys.stdout to the log, but these lines are for the person at the terminal.
    if sys.__stdout__ is not None:
        sys.__stdout__.write("\n".join(lines) + "\n")
        sys.__stdout__.flush()


def _make_webmail_link(address: TcpAddress, file: Path) -> str:
    """Return a link to the webmail. On a terminal it signs the user in; elsewhere the password would stay in a log."""
    link = f"http://{address.host or '127.0.0.1'}:{address.port}/"
    if sys.__stdout__ is not None and sys.__stdout__.isatty():
        link += f"#{DEMO_ADDRESS}:{file.read_text().strip()}"
    return link


def _quote_path(path: Path) -> str:
    """Return a path quoted for a shell."""
    return "'" + str(path).replace("'", "'\"'\"'") + "'"
