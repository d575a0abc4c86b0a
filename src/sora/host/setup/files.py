"""Text files that quickstart shows before it writes them. Replaced files are kept as copies."""

import difflib
import os
import stat
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Thread
from typing import Final

import attrs

from sora.core.system.file_status import is_folder, is_present
from sora.storage.disk.root_access import FileOwner, read_file_safely, write_file_safely

_FILE_MAX: Final = 16_777_216


@attrs.frozen(kw_only=True)
class TextFile:
    """A text file with its new content."""

    path: Path
    text: str
    mode: int = 0o644
    keeps_access: bool = False
    """Whether the file keeps the owner and the mode that it has: the operator may have put secrets into it."""

    def read_present(self) -> str | None:
        """Return the present content of the file, or None if it does not exist."""
        try:
            return self.path.read_text("utf-8", "replace")
        except FileNotFoundError:
            return None

    def has_changes(self) -> bool:
        """Tell whether the present content differs from the new one."""
        return self.read_present() != self.text

    def make_difference(self) -> list[str]:
        """Return the changed lines, or all lines of a new file."""
        old = self.read_present()
        if old is None:
            return self.text.splitlines()
        lines = difflib.unified_diff(old.splitlines(), self.text.splitlines(), lineterm="", n=1)
        return [line for line in lines if not line.startswith(("---", "+++"))]

    def write_file(self) -> Path | None:
        """Write the file in one step; returns the path of the copy of the former file, if there was one."""
        copy_path = keep_copy(self.path) if is_present(self.path) else None
        mode, owner = self.mode, None
        if self.keeps_access:
            status = self.path.stat()
            mode, owner = stat.S_IMODE(status.st_mode), FileOwner(status.st_uid, status.st_gid)
        write_file_safely(self.path, self.text.encode(), mode, owner)
        return copy_path


def find_unused_name(path: Path) -> Path:
    """Return a path beside a file or folder under which it can be kept."""
    names = (path.with_name(f"{path.name}.old{number or ''}") for number in count())
    return next(name for name in names if not os.path.lexists(name))


def keep_copy(path: Path) -> Path:
    """Copy a file to an unused name beside it, and return that path.

    The copy is not executable, because certbot runs all programs in its folder of hooks.
    """
    copy_path = find_unused_name(path)
    data, status = read_file_safely(path, _FILE_MAX)
    write_file_safely(copy_path, data, status.st_mode & 0o666)
    return copy_path


def is_missing(path: Path) -> bool:
    """Tell whether a file does not exist; false if it is in a folder that this process may not enter."""
    try:
        return not is_present(path)
    except PermissionError:
        return False


def is_hanging(path: Path, timeout: float) -> bool:
    """Tell whether the file system of a path gives no answer for some seconds, as a share whose server is off."""

    def ask_file_system() -> None:
        # Unlike the attributes of files, the free space of a share comes from no cache.
        with suppress(OSError):
            os.statvfs(path)

    asking = Thread(target=ask_file_system, daemon=True)
    asking.start()
    asking.join(timeout)
    return asking.is_alive()


def find_obstacle(path: Path) -> str | None:
    """Return why a file cannot be written, or None if it can. Missing folders are no obstacle."""
    if is_folder(path):
        return f"{path} is a folder"
    if is_present(path):
        above = path.parent
    else:
        above = next(parent for parent in path.parents if is_present(parent))
        if not is_folder(above):
            return f"{path} cannot be written: {above} is not a folder"
    if not os.access(above, os.W_OK | os.X_OK):
        return f"{path} cannot be written: nothing may be put into {above}"
    return None
