"""Finds the mailboxes of a Maildir in any layout."""

import os
from collections.abc import Iterable, Iterator
from typing import Final

import attrs

from sora.core.limits import MAILBOX_DEPTH_MAX
from sora.core.mailbox.names import INBOX
from sora.mail.account_report import format_path
from sora.migration.maildir.folder_names import FolderLayout, decode_folder
from sora.migration.safe_files import PathUnreadable, open_folder_at

MESSAGE_FOLDERS: Final = ("cur", "new")
_OWN_FOLDERS: Final = frozenset(("cur", "new", "tmp"))
_ROOT_FILES: Final = (
    *("subscriptions", "dovecot-uidvalidity", "dovecot.list.index", "dovecot.mailbox.log"),
    *("courierimapsubscribed", "maildirsize"),
)
"""Beginnings of the names of files that exist only at the root of a user's mailboxes."""


@attrs.frozen
class MaildirFolder:
    """A mailbox of a Maildir."""

    path: str
    """The path below the Maildir; empty for INBOX."""
    name: str
    """The name of the mailbox in sora, not yet in canonical form."""


@attrs.frozen
class MaildirComplaint:
    """A folder or file that cannot be imported, and the reason."""

    where: str
    """The path below the Maildir."""
    reason: str

    def __str__(self) -> str:
        return f"{format_path(self.where) or 'the Maildir'}: {self.reason}"


def _has_messages(descriptor: int) -> bool:
    """Tell whether a folder has `cur` or `new`."""
    try:
        return any(entry.name in MESSAGE_FOLDERS for entry in os.scandir(descriptor))
    except OSError:
        return False


def is_mailbox_root(root: int, folders: Iterable[MaildirFolder | MaildirComplaint]) -> bool:
    """Tell whether a folder is the root of the mailboxes that `find_mailboxes` has found in it.

    The root of a public namespace has no messages of its own. The same is true of a home directory or the directory of
    a domain, but these contain Maildirs of users, which must not become the mailboxes of one account.
    """
    paths = {folder.path for folder in folders if isinstance(folder, MaildirFolder)}
    if "" in paths:
        return True
    if not paths or any(path.rpartition("/")[2].lower() in ("maildir", ".maildir") for path in paths):
        return False
    if _has_root_files(root):
        return True
    for path in {path.partition("/")[0] for path in paths}:
        with open_folder_at(root, path) as descriptor:
            if _has_root_files(descriptor):
                return False
    return all(path.startswith(".") for path in paths) or any(path.rpartition("/")[0] in paths for path in paths)


def _has_root_files(descriptor: int) -> bool:
    """Tell whether a folder has files that Dovecot and Courier keep only at the root of a user's mailboxes."""
    return any(name.startswith(_ROOT_FILES) for name in os.listdir(descriptor))


def is_dbox(root: int) -> bool:
    """Tell whether a folder contains mail in one of Dovecot's own formats, mdbox or sdbox."""
    return "mailboxes" in os.listdir(root)


def find_mailboxes(root: int) -> Iterator[MaildirFolder | MaildirComplaint]:
    """Yield INBOX and all other mailboxes in the order of their paths, and folders that cannot be read."""
    if _has_messages(root):
        yield MaildirFolder("", INBOX)
    yield from _find_below(root, "", 0)


def _find_below(root: int, path: str, depth: int) -> Iterator[MaildirFolder | MaildirComplaint]:
    try:
        with open_folder_at(root, path) as descriptor, os.scandir(descriptor) as entries:
            names = sorted(entry.name for entry in entries if entry.is_dir() and entry.name not in _OWN_FOLDERS)
    except (OSError, PathUnreadable) as error:
        yield MaildirComplaint(path, getattr(error, "strerror", None) or str(error))
        return
    for name in names:
        inner = f"{path}/{name}" if path else name
        dotted = name.startswith(".")
        if dotted and (path or name.startswith("..") or name == "."):
            continue
        try:
            with open_folder_at(root, inner) as descriptor:
                holds = _has_messages(descriptor)
        except PathUnreadable as error:
            yield MaildirComplaint(inner, str(error))
            continue
        if holds:
            yield MaildirFolder(inner, decode_folder(inner, FolderLayout.DOTS if dotted else FolderLayout.FOLDERS))
        if not dotted and depth < MAILBOX_DEPTH_MAX:
            yield from _find_below(root, inner, depth + 1)
