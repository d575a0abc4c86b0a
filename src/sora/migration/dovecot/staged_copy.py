"""Keeps the folders below `--staging` in a state from which an interrupted run can be repeated.

| folder         | has                                          | after a kill                                |
|----------------|----------------------------------------------|---------------------------------------------|
| `USER`         | Dovecot's mail, and the record of the import | dsync continues, if need be without INBOX   |
| `USER,private` | the dictionaries for one call of dsync       | the next command removes it                 |
| `USER,back`    | a second copy, which a move back changes     | the next move back replaces it              |
| `USER,former`  | the first copy, while the second replaces it | the next run completes the replacement      |

dsync cannot renew a copy that an export has changed. So the first copy stays as it is until Dovecot has the second.

The mail user can change these folders, so no link in them is followed. Everything here blocks, and raises `OSError` or
`PathUnreadable`.
"""

import fcntl
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import filterfalse
from pathlib import Path
from typing import Final

from sora.core.system.file_status import is_present
from sora.migration.maildir import uidlist
from sora.migration.maildir.folders import MESSAGE_FOLDERS
from sora.migration.maildir.state_database import FILE_NAME
from sora.migration.safe_files import PathUnreadable, open_folder, read_control_file
from sora.storage.disk.root_access import FileOwner

_PRIVATE_ENDING: Final = ",private"
_SECOND_ENDING: Final = ",back"
_FORMER_ENDING: Final = ",former"


@contextmanager
def lock_copy(path: str, mail_user: FileOwner | None) -> Iterator[int]:
    """Create the folder of a copy, wait until no dsync writes to it, and yield the descriptor that holds the lock.

    dsync must inherit the descriptor, because it can outlive a killed command.
    """
    _complete_replacement(path)
    with suppress(FileExistsError):
        os.mkdir(path, 0o700)
    with open_folder(path) as folder:
        if mail_user is not None and not os.listdir(folder):
            os.fchown(folder, *mail_user)
        # Some network file systems have no locks.
        with suppress(OSError):
            fcntl.flock(folder, fcntl.LOCK_EX)
        _undo_killed_writes(folder)
        yield folder


def _undo_killed_writes(copy: int) -> None:
    """Remove the lock files of a killed dsync, and the messages to which it had not yet given UIDs.

    Dovecot could wait two minutes for such a lock, and would give these messages the UIDs of others.
    """
    with os.scandir(copy) as entries:
        paths = [entry.name for entry in entries if entry.name[0] == "." and entry.is_dir(follow_symlinks=False)]
    for path in (".", *paths):
        with open_folder(path, within=copy) as folder:
            names = os.listdir(folder)
            if f"{uidlist.FILE_NAME}.lock" in names:
                numbers = uidlist.parse_uidlist(read_control_file(uidlist.FILE_NAME, within=folder))
                for directory in set(MESSAGE_FOLDERS).intersection(names):
                    with open_folder(directory, within=folder) as inner:
                        for file in filterfalse(numbers.find_entry, os.listdir(inner)):
                            _remove_entry(file, inner)
            for name in names:
                # A name with a dot at its beginning can be a mailbox.
                if name.endswith(".lock") and name[0] != ".":
                    _remove_entry(name, folder)


def discard_nested_folders(copy: int) -> None:
    """Remove the mailboxes that 1.4 has staged in the layout `fs`. dsync has written them again in Maildir++."""
    with os.scandir(copy) as entries:
        names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    for name in names:
        if name[0] != "." and name not in (*MESSAGE_FOLDERS, "tmp") and _has_mailbox(name, copy):
            _remove_entry(name, copy)


def _has_mailbox(path: str, within: int) -> bool:
    return any(uidlist.FILE_NAME in files for _, _, files, _ in os.fwalk(path, dir_fd=within))


def has_prefixed_folders(path: str) -> bool:
    """Tell whether all mailboxes of a copy are below INBOX. Raises nothing.

    Versions up to 1.5 have kept a prefix from the user database there. Such a copy keeps it, as do the mailboxes here.
    """
    try:
        names = [name for name in os.listdir(path) if name[0] == "." and os.path.isdir(f"{path}/{name}/cur")]
    except OSError:
        return False
    return bool(names) and all(name.startswith(".INBOX.") for name in names)


def has_record(copy: int) -> bool:
    """Tell whether an import has read a copy."""
    return FILE_NAME in os.listdir(copy)


def discard_inbox(copy: int) -> None:
    """Remove the INBOX of a copy, which dsync cannot do. The record of the import stays."""
    for name in os.listdir(copy):
        if name in (*MESSAGE_FOLDERS, "tmp") or name.startswith("dovecot"):
            _remove_entry(name, copy)


def _remove_entry(name: str, within: int | None = None) -> None:
    with suppress(FileNotFoundError):
        if stat.S_ISDIR(os.lstat(name, dir_fd=within).st_mode):
            shutil.rmtree(name, dir_fd=within)
        else:
            os.unlink(name, dir_fd=within)


@contextmanager
def open_private_folder(copy: str, mail_user: FileOwner | None) -> Iterator[tuple[str, int]]:
    """Yield path and descriptor of an empty folder beside a locked copy. Only the mail user can enter it."""
    path = copy + _PRIVATE_ENDING
    _remove_entry(path)
    os.mkdir(path, 0o700)
    try:
        with open_folder(path) as folder:
            if mail_user is not None:
                os.fchown(folder, *mail_user)
            yield path, folder
    finally:
        _remove_entry(path)


def remove_private_folders(staging: str) -> None:
    """Remove the private folders that killed runs have left, unless a dsync still uses them. Raises nothing."""
    with suppress(OSError):
        for path in map(str, Path(staging).glob(f"*{_PRIVATE_ENDING}")):
            with suppress(OSError, PathUnreadable):
                if not _has_entry(copy := path.removesuffix(_PRIVATE_ENDING)):
                    _remove_entry(path)
                    continue
                with open_folder(copy) as folder:
                    fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    _remove_entry(path)


# ------------------------------------------------------------ the move back


def make_return_copy(path: str) -> str:
    """Make a new second copy, and return its path. Its messages are hard links, if the file system has them."""
    second = path + _SECOND_ENDING
    _remove_entry(second)
    os.mkdir(second, 0o700)
    with open_folder(path) as source, open_folder(second) as target:
        _copy_folder(source, target, depth=2)
    return second


def _copy_folder(source: int, target: int, *, depth: int, has_messages: bool = False) -> None:
    """Copy the files of a folder, and `depth` levels of folders. Maildir++ has two: `.Work/cur`."""
    _copy_owner(source, target)
    with os.scandir(source) as entries:
        for entry in entries:
            if depth and entry.is_dir(follow_symlinks=False):
                os.mkdir(entry.name, 0o700, dir_fd=target)
                with open_folder(entry.name, within=source) as inner, open_folder(entry.name, within=target) as new:
                    _copy_folder(inner, new, depth=depth - 1, has_messages=entry.name in MESSAGE_FOLDERS)
            elif entry.is_file(follow_symlinks=False):
                (_link_file if has_messages else _copy_file)(entry.name, source, target)


def _link_file(name: str, source: int, target: int) -> None:
    try:
        os.link(name, name, src_dir_fd=source, dst_dir_fd=target, follow_symlinks=False)
    except OSError:
        _copy_file(name, source, target)


def _copy_file(name: str, source: int, target: int) -> None:
    with (
        open(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=source), "rb") as original,
        open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=target), "wb") as copy,
    ):
        _copy_owner(original.fileno(), copy.fileno())
        shutil.copyfileobj(original, copy)
        copy.flush()
        # The time of a message's file is its arrival time.
        status = os.fstat(original.fileno())
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))


def _copy_owner(source: int, target: int) -> None:
    if os.geteuid() == 0:
        status = os.fstat(source)
        os.fchown(target, status.st_uid, status.st_gid)


def adopt_return_copy(second: str) -> str:
    """Put the second copy in the place of the first, and return that path."""
    path = second.removesuffix(_SECOND_ENDING)
    os.rename(path, path + _FORMER_ENDING)
    _complete_replacement(path)
    return path


def _has_entry(path: str) -> bool:
    return is_present(path, follow_symlinks=False)


def _complete_replacement(path: str) -> None:
    if _has_entry(path + _FORMER_ENDING):
        if _has_entry(path + _SECOND_ENDING) and not _has_entry(path):
            os.rename(path + _SECOND_ENDING, path)
        _remove_entry(path + _FORMER_ENDING)
