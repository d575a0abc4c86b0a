"""Dovecot's IMAP process on standard input, with a Maildir and a configuration of its own, but without a server."""

import imaplib
import os
import pwd
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any
from unittest import SkipTest

import attrs

from tests.support.needs import require

_CONFIGURATION = """
base_dir = {directory}/run
state_dir = {directory}/run
log_path = {directory}/dovecot.log
ssl = no
mail_location = maildir:{maildir}
mail_uid = {uid}
mail_gid = {gid}
first_valid_uid = 1
first_valid_gid = 1
mail_fsync = never
maildir_very_dirty_syncs = no
namespace inbox {{
  inbox = yes
  separator = /
}}
"""


def require_dovecot() -> None:
    """Skip the running test unless Dovecot 2.3 is installed."""
    require("dovecot")
    version = subprocess.run(["dovecot", "--version"], check=False, capture_output=True, text=True, timeout=30).stdout
    if not version.startswith("2.3."):
        raise SkipTest(f"dovecot {version.split(' ')[0]} is not 2.3")


@attrs.frozen
class DovecotMailbox:
    """A mailbox as IMAP clients see it."""

    uid_validity: int
    uid_next: int
    messages: dict[int, tuple[str, frozenset[str], str]]
    """Digest of the octets, flags and date, by UID."""


class DovecotProcess:
    """Gives access to a Maildir through Dovecot."""

    def __init__(self, directory: Path, maildir: Path) -> None:
        """`directory` is for Dovecot's own files."""
        self.maildir = maildir
        self._directory = directory
        user = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
        self._user = user.pw_name
        directory.mkdir(exist_ok=True)
        (directory / "run").mkdir(exist_ok=True)
        self._configuration = directory / "dovecot.conf"
        self._configuration.write_text(
            _CONFIGURATION.format(directory=directory, maildir=maildir, uid=user.pw_uid, gid=user.pw_gid)
        )
        maildir.mkdir(exist_ok=True)
        self.give_access(directory, maildir)

    def give_access(self, *paths: Path) -> None:
        """Make Dovecot's user the owner of files that other programs have written."""
        if os.geteuid() == 0:
            subprocess.run(["chown", "-R", self._user, *map(str, paths)], check=True, timeout=60)

    @contextmanager
    def start_client(self) -> Iterator[imaplib.IMAP4]:
        """Start the process and return a client that has signed in."""
        log = self._directory / "log"
        prefix = f"env USER={self._user} HOME={shlex.quote(str(self._directory))} "
        if os.geteuid() == 0:
            prefix = f"setpriv --reuid={self._user} --regid={pwd.getpwnam(self._user).pw_gid} --clear-groups {prefix}"
        with imaplib.IMAP4_stream(
            f"{prefix}doveadm -c {shlex.quote(str(self._configuration))} exec imap 2>>{shlex.quote(str(log))}"
        ) as client:
            yield client

    def read_mailboxes(self) -> tuple[dict[str, DovecotMailbox], set[str]]:
        """Return all mailboxes that have or had messages, and the names of subscribed mailboxes."""
        with self.start_client() as client:
            names = _parse_names(client.list()[1])
            subscribed = set(_parse_names(client.lsub()[1]))
            mailboxes = {name: _read_mailbox(client, name) for name in names}
            return {name: mailbox for name, mailbox in mailboxes.items() if mailbox.uid_next > 1}, subscribed


def _parse_names(lines: list[Any]) -> list[str]:
    """Return the names of mailboxes in an answer to LIST or LSUB."""
    names = []
    for line in lines:
        if line is not None:
            text = line if isinstance(line, bytes) else b"".join(line)
            match = re.match(rb'\([^)]*\) "/" (.*)', text)
            assert match is not None, text
            names.append(match[1].decode().strip('"'))
    return names


def _read_mailbox(client: imaplib.IMAP4, name: str) -> DovecotMailbox:
    status, answer = client.select(f'"{name}"', readonly=True)
    assert status == "OK", answer
    uid_validity, uid_next = (int(client.response(code)[1][0]) for code in ("UIDVALIDITY", "UIDNEXT"))
    messages = {}
    if int(answer[0]):
        for part in client.uid("FETCH", "1:*", "(UID FLAGS INTERNALDATE BODY.PEEK[])")[1]:
            if isinstance(part, tuple):
                attributes = part[0].decode()
                uid, flags, date = (
                    re.search(pattern, attributes)[1]
                    for pattern in (r"UID (\d+)", r"FLAGS \(([^)]*)\)", r'INTERNALDATE "([^"]*)"')
                )
                messages[int(uid)] = sha256(part[1]).hexdigest(), frozenset(flags.split()) - {"\\Recent"}, date
    return DovecotMailbox(uid_validity, uid_next, messages)
