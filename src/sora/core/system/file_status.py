"""Tells what is at a path. Only "no such file" means absent; after any other failure, each function raises `OSError`.

The methods of `Path` and the functions of `os.path` answer False for a closed folder or a failing disk too.
"""

import os
import stat

AnyPath = str | os.PathLike[str]


def _read_mode(path: AnyPath, *, follow_symlinks: bool = True) -> int:
    """Return the type and the permissions of a file; 0 if it is absent."""
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode
    except FileNotFoundError, NotADirectoryError:
        return 0


def is_present(path: AnyPath, *, follow_symlinks: bool = True) -> bool:
    """Tell whether a file of any type is at a path."""
    return bool(_read_mode(path, follow_symlinks=follow_symlinks))


def is_folder(path: AnyPath) -> bool:
    """Tell whether a path leads to a directory."""
    return stat.S_ISDIR(_read_mode(path))


def is_regular_file(path: AnyPath) -> bool:
    """Tell whether a path leads to a regular file."""
    return stat.S_ISREG(_read_mode(path))


def is_link(path: AnyPath) -> bool:
    """Tell whether a path names a symbolic link."""
    return stat.S_ISLNK(_read_mode(path, follow_symlinks=False))
