"""Finds the mailboxes of a Maildir in any layout."""

import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

import attrs

from sora.core.limits import MAILBOX_DEPTH_MAX
from sora.core.mailbox.names import INBOX
from sora.mail.account_report import format_path
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name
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

    def make_mailbox_name(self, prefix: str = "") -> str:
        """Return the name that an import gives to the mailbox, unless an earlier folder has taken it."""
        if not self.path:
            return INBOX
        # The Maildir itself is the INBOX, so a folder with that name needs another one.
        is_inbox = normalize_mailbox_name(self.name) == INBOX
        return normalize_mailbox_name(f"{self.name}_" if is_inbox else prefix + self.name)


@attrs.frozen
class MaildirComplaint:
    """A folder or file that cannot be imported, and the reason."""

    where: str
    """The path below the Maildir."""
    reason: str

    def __str__(self) -> str:
        return f"{format_path(self.where) or 'the Maildir'}: {self.reason}"


@attrs.frozen
class MaildirLink:
    """A link that gives a second name to another folder of the same Maildir."""

    name: str
    target: str
    """The path of that folder below the Maildir."""


@attrs.frozen
class NestedMaildir:
    """The Maildir of another user. cPanel keeps these within that of a customer's main account."""

    path: str


MaildirEntry = MaildirFolder | MaildirComplaint | MaildirLink | NestedMaildir


def _has_messages(descriptor: int) -> bool:
    """Tell whether a folder has `cur` or `new`."""
    try:
        return any(entry.name in MESSAGE_FOLDERS for entry in os.scandir(descriptor))
    except OSError:
        return False


def is_mailbox_root(root: int, folders: Iterable[MaildirEntry]) -> bool:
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
    with os.scandir(descriptor) as entries:
        return any(entry.name.startswith(_ROOT_FILES) and not entry.is_dir() for entry in entries)


def is_dbox(root: int) -> bool:
    """Tell whether a folder contains mail in one of Dovecot's own formats, mdbox or sdbox."""
    return "mailboxes" in os.listdir(root)


def find_mailboxes(root: int) -> list[MaildirEntry]:
    """Return INBOX and all other mailboxes in the order of their paths, and the folders that are not imported."""
    found = list(_find_below(root, "", 0))
    entries = [MaildirFolder("", INBOX), *_mark_nested(root, found)] if _has_messages(root) else found
    if not any(isinstance(entry, MaildirComplaint) for entry in entries):
        return list(entries)
    paths = {
        _identify_folder(root, one.path): one.path for one in entries if isinstance(one, MaildirFolder | NestedMaildir)
    }
    paths.pop(None, None)
    return [
        MaildirLink(decode_path(entry.where), target)
        if isinstance(entry, MaildirComplaint)
        and (target := paths.get(_identify_folder(root, entry.where), entry.where)) != entry.where
        else entry
        for entry in entries
    ]


def find_spellings(root: int, layout: FolderLayout) -> dict[str, str]:
    """Return the paths of a Maildir's folders and of their parents, by the names that an import gives them."""
    paths: dict[str, str] = {}
    for folder in find_mailboxes(root):
        if isinstance(folder, MaildirFolder) and folder.path:
            name = folder.make_mailbox_name()
            while name in paths:
                name += "_"
            paths[name] = folder.path
    paths_of_folders = {"", *paths.values()}
    for name, path in list(paths.items()):
        for count in range(1, name.count("/") + 1):
            if (parent := path.rsplit(layout.separator, count)[0]) not in paths_of_folders:
                paths.setdefault(name.rsplit("/", count)[0], parent)
    return paths


def decode_path(path: str) -> str:
    """Return the name of the mailbox for a folder of either layout."""
    return decode_folder(path, FolderLayout.DOTS if path.startswith(".") else FolderLayout.FOLDERS)


def _identify_folder(root: int, path: str) -> tuple[int, int] | None:
    """Return the device and the inode to which a path leads. Nothing is read through a link."""
    try:
        status = os.stat(path or ".", dir_fd=root)
    except OSError:
        return None
    return status.st_dev, status.st_ino


def _mark_nested(root: int, entries: Sequence[MaildirFolder | MaildirComplaint]) -> Iterator[MaildirEntry]:
    """Yield the entries, with one `NestedMaildir` in place of all folders of another user."""
    by_path = {entry.path if isinstance(entry, MaildirFolder) else entry.where: entry for entry in entries}
    has_dotted_folders = any(path.startswith(".") for path in by_path)
    nested: tuple[str, ...] = ()
    for path, entry in by_path.items():
        if path.startswith(nested):
            continue
        parent = path.rpartition("/")[0]
        is_below_domain = "." in parent and parent not in by_path
        is_candidate = isinstance(entry, MaildirFolder) and not path.startswith(".")
        # One sign alone also fits a mailbox of LAYOUT=fs, such as `amazon.de/2026`.
        if is_candidate and has_dotted_folders + is_below_domain + _count_root_signs(root, path) >= 2:
            nested = (f"{path}/",)
            yield NestedMaildir(path)
        else:
            yield entry


def _count_root_signs(root: int, path: str) -> int:
    """Count the signs that a folder is the root of a user's mailboxes: such files, and Maildir++ folders."""
    with suppress(OSError, PathUnreadable), open_folder_at(root, path) as descriptor:
        dotted = (name for name in os.listdir(descriptor) if name.startswith("."))
        return _has_root_files(descriptor) + any(_identify_folder(descriptor, f"{name}/cur") for name in dotted)
    return 0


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
            yield MaildirFolder(inner, decode_path(inner))
        if not dotted and depth < MAILBOX_DEPTH_MAX:
            yield from _find_below(root, inner, depth + 1)
