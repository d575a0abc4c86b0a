"""Brings the volume at `/etc` up to date with the image.

A file follows the image unless quickstart or the operator has changed it. To tell that, the volume has a record of the
files that its last image had. The record is written last, so an interrupted update is repeated.
"""

import errno
import hashlib
import json
import os
import shutil
import stat
from pathlib import Path
from typing import Final

from sora.core.system.file_status import is_folder, is_link, is_present, is_regular_file
from sora.host.setup import host
from sora.storage.disk.root_access import FileOwner, write_file_safely

SETTINGS: Final = Path("/etc")
IMAGE_SETTINGS: Final = host.CONTAINER_FOLDER / "etc"
_RECORD: Final = "sora-host/image-files.json"
_ENGINE_FILES: Final = ("hostname", "hosts", "mtab", "resolv.conf")
_PROGRAM_FILES: Final = ("group", "gshadow", "ld.so.cache", "passwd", "shadow")
"""These must suit the programs of the image, so they follow it even if they were changed."""
_FOLDER: Final = "folder"
_MOUNT_ERRORS: Final = (errno.EBUSY, errno.EROFS)
"""The operator has mounted a file or a read-only folder there, which counts as a change."""


def _describe_entry(path: Path) -> str | None:
    """Return a text that changes with the content of a file or link; None if there is no such entry."""
    if is_link(path):
        return f"link to {path.readlink()}"
    if is_folder(path):
        return _FOLDER
    return hashlib.sha256(path.read_bytes()).hexdigest() if is_regular_file(path) else None


def _copy_entry(source: Path, target: Path) -> None:
    status = source.lstat()
    mode, owner = stat.S_IMODE(status.st_mode), FileOwner(status.st_uid, status.st_gid)
    if stat.S_ISREG(status.st_mode):
        write_file_safely(target, source.read_bytes(), mode, owner)
        return
    target.unlink(missing_ok=True)
    if is_link(source):
        target.symlink_to(source.readlink())
    else:
        target.mkdir()
        shutil.copymode(source, target)
        os.chown(target, *owner)


def update_settings(image: Path = IMAGE_SETTINGS, volume: Path = SETTINGS) -> None:
    """Add the image's files that the volume lacks, and replace or remove those that nobody has changed."""
    record = volume / _RECORD
    former = json.loads(record.read_bytes()) if is_present(record) else {}
    entries = {str(path.relative_to(image)): _describe_entry(path) for path in image.rglob("*")}
    for name in sorted({*former, *entries} - {*_ENGINE_FILES}):
        present = _describe_entry(volume / name)
        is_changed = present not in (None, former.get(name)) and name not in _PROGRAM_FILES
        if is_changed or present in (entries.get(name), _FOLDER):
            continue
        try:
            if name not in entries:
                (volume / name).unlink()
            elif is_folder((volume / name).parent):
                _copy_entry(image / name, volume / name)
        except OSError as error:
            if error.errno not in _MOUNT_ERRORS:
                raise
    # The same image must also start on a full disk.
    if entries != former:
        write_file_safely(record, json.dumps(entries).encode(), 0o600)


if __name__ == "__main__":
    host.run_program("cp", "--archive", SETTINGS, IMAGE_SETTINGS)
    update_settings()
