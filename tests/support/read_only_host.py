"""Gives a process of root and its children a view of the host in which they can change no file."""

import ctypes
import os
import struct
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

SCRATCH_FOLDERS: Final = ("/dev", "/dev/shm", "/proc", "/tmp")
"""Programs expect that they can write here."""
_CLONE_NEWNS: Final = 0x20000
_MS_BIND: Final = 0x1000
_MS_REC: Final = 0x4000
_MS_PRIVATE: Final = 0x40000
_SYS_MOUNT_SETATTR: Final = 442
_MOUNT_ATTR_RDONLY: Final = 1
_AT_FDCWD: Final = -100
_AT_RECURSIVE: Final = 0x8000
_libc: Final = ctypes.CDLL(None, use_errno=True)


def make_host_read_only(*, writable: Sequence[str], emptied: Sequence[str]) -> None:
    """Enter a mount namespace in which only some folders are writable, and some files and folders are empty.

    Prints a warning where root may not do that, as in most containers.
    """
    try:
        _check_result(_libc.unshare(_CLONE_NEWNS))
        # Without this, the host would get the following mounts too.
        _mount("none", "/", _MS_REC | _MS_PRIVATE)
        kept = [*filter(os.path.isdir, SCRATCH_FOLDERS), *writable]
        for folder in kept:
            _mount(folder, folder, _MS_BIND | _MS_REC)
        _change_attributes("/", added=_MOUNT_ATTR_RDONLY, flags=_AT_RECURSIVE)
    except OSError as error:
        sys.stderr.write(
            f"The host cannot be made read-only here ({error.strerror}), so only the tests' Python code is guarded. "
            "Outside a container, run the tests as an ordinary user.\n"
        )
        return
    for folder in kept:
        _change_attributes(folder, removed=_MOUNT_ATTR_RDONLY)
    for path in emptied:
        if os.path.isfile(path):
            _mount(os.devnull, path, _MS_BIND)
        elif os.path.isdir(path) and not any(Path(folder).is_relative_to(path) for folder in writable):
            _mount("tmpfs", path, 0)
    # The working directory is still on the mount below the writable one.
    os.chdir(os.getcwd())


def _mount(source: str, target: str, flags: int) -> None:
    """Call mount(2). Without flags, it mounts an empty tmpfs."""
    _check_result(_libc.mount(os.fsencode(source), os.fsencode(target), b"tmpfs", ctypes.c_ulong(flags), b"mode=755"))


def _change_attributes(mount_point: str, *, added: int = 0, removed: int = 0, flags: int = 0) -> None:
    """Call mount_setattr(2), which Linux has since 5.12."""
    change = struct.pack("4Q", added, removed, 0, 0)
    path, size = os.fsencode(mount_point), ctypes.c_size_t(len(change))
    _check_result(_libc.syscall(_SYS_MOUNT_SETATTR, _AT_FDCWD, path, flags, change, size))


def _check_result(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
