"""Opens files and folders of a Maildir without following links, and refuses anything except regular files.

The owner of a Maildir can put any file or link into it, and the administrator reads it with more rights than the owner
has. So each folder is opened relative to its parent, and each file relative to its folder.
"""

import codecs
import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_FILE_FLAGS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_FOLDER_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
CONTROL_FILE_MAX: Final = 268_435_456
"""The largest control file in octets: a UID list of about two million messages."""


class PathUnreadable(Exception):
    """A file or folder that cannot be read; the text says why."""


class PathMissing(PathUnreadable):
    """A file or folder that does not exist."""


def _make_error(error: OSError) -> PathUnreadable:
    return PathMissing("it is not there") if error.errno == errno.ENOENT else PathUnreadable(_describe_error(error))


def _describe_error(error: OSError) -> str:
    if error.errno == errno.ELOOP:
        return "it is a link, and links are not followed"
    if error.errno == errno.ENOTDIR:
        return "it is no folder, or a link, and links are not followed"
    return error.strerror or type(error).__name__


@contextmanager
def open_folder(path: str, *, within: int | None = None) -> Iterator[int]:
    """Open a folder, which must not be a link, and yield its descriptor. Raises `PathUnreadable`."""
    try:
        descriptor = os.open(path, _FOLDER_FLAGS | os.O_NOFOLLOW, dir_fd=within)
    except OSError as error:
        raise _make_error(error) from None
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def open_folder_at(root: int, path: str) -> Iterator[int]:
    """Open a folder by its path below another one, and yield its descriptor. Raises `PathUnreadable`.

    An empty path stands for the folder itself.
    """
    descriptor = os.dup(root)
    try:
        for level in filter(None, path.split("/")):
            try:
                deeper = os.open(level, _FOLDER_FLAGS | os.O_NOFOLLOW, dir_fd=descriptor)
            except OSError as error:
                raise _make_error(error) from None
            os.close(descriptor)
            descriptor = deeper
        yield descriptor
    finally:
        os.close(descriptor)


def read_file(name: str, *, within: int, size_max: int = CONTROL_FILE_MAX) -> tuple[bytes, os.stat_result]:
    """Return the content and the status of a file. Raises `FileNotFoundError`, or `PathUnreadable` for other errors."""
    try:
        descriptor = os.open(name, _FILE_FLAGS, dir_fd=within)
    except FileNotFoundError:
        raise
    except OSError as error:
        raise PathUnreadable(_describe_error(error)) from None
    try:
        facts = os.fstat(descriptor)
        if not stat.S_ISREG(facts.st_mode):
            raise PathUnreadable("it is no file")
        if facts.st_size > size_max:
            raise PathUnreadable(f"it has {facts.st_size} octets, and {size_max} is the limit")
        pieces = []
        octets_left = size_max + 1
        while octets_left > 0 and (piece := os.read(descriptor, min(octets_left, max(facts.st_size + 1, 65_536)))):
            pieces.append(piece)
            octets_left -= len(piece)
        if octets_left <= 0:
            raise PathUnreadable(f"it grows beyond {size_max} octets")
        return pieces[0] if len(pieces) == 1 else b"".join(pieces), facts
    except OSError as error:
        raise PathUnreadable(_describe_error(error)) from None
    finally:
        os.close(descriptor)


def read_control_file(name: str, *, within: int) -> bytes:
    """Return the content of a control file; empty if the file does not exist. Raises `PathUnreadable`."""
    try:
        return read_file(name, within=within)[0]
    except FileNotFoundError:
        return b""


def split_lines(data: bytes) -> list[str]:
    """Return the lines of a control file with any kind of line ends.

    The last item is the text after the last line end. It is empty unless the file was cut off or edited.
    """
    text = data.removeprefix(codecs.BOM_UTF8).decode("utf-8", "surrogateescape")
    return text.replace("\r\n", "\n").replace("\r", "\n").split("\n")
