"""Writes files and directories so that a crash leaves no part of them, and gives them to the right owner."""

import os
from pathlib import Path

from sora.core.system.file_status import is_folder


def replace_file(file: Path, data: bytes, mode: int) -> None:
    """Write and sync a temporary file with these permissions, then rename it to `file`."""
    draft = file.with_name(f"{file.name}.{os.getpid()}.new")
    draft.unlink(missing_ok=True)
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with os.fdopen(descriptor, "wb") as stream:
        stream.write(data)
        stream.flush()
        os.fsync(stream.fileno())
    draft.replace(file)


def sync_path(path: Path | str) -> None:
    """Bring a file, or the names in a directory, to stable storage."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def inherit_owner(made: Path | int, above: Path | str) -> None:
    """Give a new file or directory (or its descriptor) to the owner of the directory `above`.

    This matters if root runs `sora-admin` for a server of another user.
    """
    if os.geteuid() != 0:
        return
    owner = os.stat(above)
    try:
        (os.fchown if isinstance(made, int) else os.lchown)(made, owner.st_uid, owner.st_gid)  # type: ignore[arg-type]
    except PermissionError:
        # A thread with the owner's permissions cannot choose a foreign group, and the owner suffices.
        if (os.fstat(made) if isinstance(made, int) else os.lstat(made)).st_uid != owner.st_uid:
            raise


def make_folders(folder: Path) -> list[Path]:
    """Create a directory with access only for its owner, and its missing parents.

    Returns the directory and all that were missing, outermost first; another process may have created them meanwhile.
    """
    missing = [folder]
    while not is_folder(missing[-1].parent):
        missing.append(missing[-1].parent)
    missing.reverse()
    for directory in missing:
        try:
            directory.mkdir(mode=0o700)
        except FileExistsError:
            continue
        inherit_owner(directory, directory.parent)
    return missing
