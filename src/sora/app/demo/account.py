"""The demonstration accounts, links and commands to paste, for people who try sora with its embedded defaults."""

import os
import secrets
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Protocol

import attrs

from sora.app.demo.messages import store_demo_messages, store_team_message
from sora.app.demo.settings import has_trial_settings, shorten_trial_log
from sora.config.auth import AuthSection
from sora.config.location import DEMO_PASSWORD_FILE
from sora.config.model import Configuration
from sora.config.servers import HTTP_API, USER_API
from sora.core.accounts.account_states import AccountKind
from sora.core.errors import AccountExists
from sora.core.ids import AccountId
from sora.core.network.listening import TcpAddress
from sora.core.system.file_status import is_present
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.protocols.sasl.passwords import hash_password
from sora.protocols.sasl.scram import make_stored_keys
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.mail_store import MailStore

DEMO_ADDRESS: Final = "demo@example.org"
COLLEAGUE_ADDRESS: Final = "ben@example.org"
TEAM_ADDRESS: Final = "support@example.org"


class ServerAddresses(Protocol):
    """An object that knows the addresses of the running servers."""

    def find_plain_address(self, type: str) -> TcpAddress | None:
        """Return the TCP address without TLS of the first server of a type, or None."""


async def create_demo_accounts(configuration: Configuration, store: MailStore) -> None:
    """Create the demonstration account in an empty store with embedded defaults, before mail can arrive.

    If there is a webmail page, the account has some messages to look at. Without a configuration file it also gets
    a colleague, a team and the rights of an administrator.
    """
    if not _uses_embedded_defaults(configuration) or await store.accounts.list_accounts(limit=1):
        return
    file = _get_password_path(configuration)
    password = _write_new_password(file)
    try:
        account = await _create_person(store.accounts, DEMO_ADDRESS, password, configuration.auth)
    except AccountExists:
        # Another process has created it, with another password.
        file.unlink()
        return
    if any(server.webmail for server in configuration.list_started_servers()):
        await store_demo_messages(store, account)
    if has_trial_settings(configuration):
        await store.administrators.set_rights(account, None)
        colleague = await _create_person(store.accounts, COLLEAGUE_ADDRESS, password, configuration.auth)
        team = await _create_team(store)
        for id, name in ((account, "Demo"), (colleague, "Ben"), (team, "Example Support")):
            identity = (await store.identities.list_identities(id))[0]
            await store.identities.set_identity(id, identity.id, attrs.evolve(identity.settings, name=name))


def print_demo_commands(configuration: Configuration, addresses: ServerAddresses) -> None:
    """Print the commands to try next, if the embedded defaults are used and the demonstration account exists."""
    file = _get_password_path(configuration)
    if _uses_embedded_defaults(configuration) and is_present(file):
        shorten_trial_log(configuration)
        _print_commands(configuration, addresses, file)


def _uses_embedded_defaults(configuration: Configuration) -> bool:
    return configuration.database is None and configuration.s3 is None


def _get_password_path(configuration: Configuration) -> Path:
    return configuration.embedded.state.absolute() / DEMO_PASSWORD_FILE


def _write_new_password(file: Path) -> str:
    password = secrets.token_urlsafe(12)
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w") as stream:
        os.fchmod(stream.fileno(), 0o600)
        stream.write(password + "\n")
    return password


async def _create_person(accounts: AccountStore, address: str, password: str, section: AuthSection) -> AccountId:
    scram = make_stored_keys(password.encode(), section.scram_iterations) if section.scram != "off" else None
    hashed = hash_password(password, cost=section.bcrypt_cost)
    return await accounts.create(address, hashed, DEFAULT_MAILBOXES, scram=scram)


async def _create_team(store: MailStore) -> AccountId:
    team = await store.accounts.create(TEAM_ADDRESS, None, DEFAULT_MAILBOXES)
    await store.accounts.set_kind(team, AccountKind.TEAM)
    for member in (DEMO_ADDRESS, COLLEAGUE_ADDRESS):
        await store.sending_rights.grant_right(team, member, as_member=True)
    await store_team_message(store, team)
    return team


def _print_commands(configuration: Configuration, addresses: ServerAddresses, file: Path) -> None:
    lmtp, imap = addresses.find_plain_address("lmtp"), addresses.find_plain_address("imap")
    if lmtp is None or imap is None:
        return
    # Equal messages are stored once, so each message contains its time.
    mail = f"f'From: {COLLEAGUE_ADDRESS}\\nTo: {DEMO_ADDRESS}\\nSubject: hello\\n\\nIt works, at {{time.time()}}.'"
    host, port = lmtp.host or "127.0.0.1", lmtp.port
    envelope = f"'{COLLEAGUE_ADDRESS}', '{DEMO_ADDRESS}'"
    send = f"import smtplib, time; smtplib.LMTP('{host}', {port}).sendmail({envelope}, {mail})"
    lines = (
        "",
        *_list_link_lines(configuration, addresses, file),
        "# Deliver a message:",
        f'python3 -c "{send}"',
        *_list_reading_lines(imap, addresses.find_plain_address("pop3"), file),
        *_list_admin_lines(configuration),
        "# Everything is stored here:",
        f"ls {_quote_path(file.parent)}",
        "",
    )
    # twistd sends sys.stdout to the log, but these lines are for the person at the terminal.
    if sys.__stdout__ is not None:
        sys.__stdout__.write("\n".join(lines) + "\n")
        sys.__stdout__.flush()


def _list_reading_lines(imap: TcpAddress, pop3: TcpAddress | None, file: Path) -> Iterator[str]:
    """Yield the commands that show the newest message, each after its comment. They need no program except Python."""
    yield "# Show the newest message:"
    program = (
        f"import imaplib; c = imaplib.IMAP4('{imap.host or '127.0.0.1'}', {imap.port}); "
        f"c.login('{DEMO_ADDRESS}', input()); c.select(); "
        "print(c.fetch('*', 'BODY[]')[1][0][1].decode(errors='replace'))"
    )
    yield f'python3 -c "{program}" < {_quote_path(file)}'
    if pop3 is not None:
        yield "# Show it by POP3:"
        program = (
            f"import poplib; c = poplib.POP3('{pop3.host or '127.0.0.1'}', {pop3.port}); "
            f"c.user('{DEMO_ADDRESS}'); c.pass_(input()); "
            "print(b'\\n'.join(c.retr(c.stat()[0])[1]).decode(errors='replace'))"
        )
        yield f'python3 -c "{program}" < {_quote_path(file)}'


def _list_admin_lines(configuration: Configuration) -> Iterator[str]:
    """Yield two commands of `sora-admin` that work in any directory, each after its comment."""
    program = Path(sys.executable).with_name("sora-admin")
    if has_trial_settings(configuration) and is_present(program):
        start = f"{_quote_path(program)} --state {_quote_path(configuration.embedded.state.absolute())}"
        yield "# List the accounts:"
        yield f"{start} accounts list"
        yield "# Create one; it asks for the password:"
        yield f"{start} accounts create --email cara@example.org"


def _list_link_lines(configuration: Configuration, addresses: ServerAddresses, file: Path) -> Iterator[str]:
    """Yield the links to the pages, each after its comment."""
    if (webmail := addresses.find_plain_address(USER_API)) is None:
        return
    yield "# Read mail in a browser:"
    yield _make_link(f"{webmail.host or '127.0.0.1'}:{webmail.port}/", DEMO_ADDRESS, file)
    if has_trial_settings(configuration):
        # Under another host name the browser keeps both sign-ins.
        yield f"# Read it as {COLLEAGUE_ADDRESS}, who has the same password:"
        yield _make_link(f"localhost:{webmail.port}/", COLLEAGUE_ADDRESS, file)
        [admin] = configuration.list_started_servers(HTTP_API)
        yield "# Open the admin page:"
        yield _make_link(f"{admin.addr}/dashboard", DEMO_ADDRESS, file)


def _make_link(place: str, account: str, file: Path) -> str:
    """Return a link to a page. On a terminal it signs the user in; elsewhere the password would stay in a log."""
    is_terminal = sys.__stdout__ is not None and sys.__stdout__.isatty()
    return f"http://{place}#{account}:{file.read_text().strip()}" if is_terminal else f"http://{place}"


def _quote_path(path: Path) -> str:
    """Return a path quoted for a shell."""
    return "'" + str(path).replace("'", "'\"'\"'") + "'"
