"""Tells whether a directory with backups shares a disk with the mail, as far as Linux shows it."""

import os
import re
from collections.abc import Sequence
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Final

import attrs

from sora import aio
from sora.core.errors import Temporary
from sora.core.system.file_status import is_present

if TYPE_CHECKING:
    from sora.aio import Reactor

MOUNT_TABLE: Final = Path("/proc/self/mountinfo")
SYSTEM_DEVICES: Final = Path("/sys")
PROBE_TIMEOUT: Final = 2.0
"""Seconds to wait for a directory, which must be less than a health check may take."""
_NETWORK_FILE_SYSTEMS: Final = frozenset({"ceph", "cifs", "fuse.glusterfs", "fuse.sshfs", "nfs", "nfs4", "smb3"})
_DATA_FOLDERS: Final = tuple(map(Path, ("/var/backups", "/var/local", "/media", "/mnt", "/srv")))


class PlaceDistance(Enum):
    """Where a place of backups is, seen from the mail."""

    SAME_DISK = auto()
    SAME_HOST = auto()
    """A bucket on the loopback interface."""
    CONTAINER = auto()
    """Among the container's own files, while the mail has a volume."""
    UNKNOWN = auto()
    """Another disk, which may or may not outlast the host; or a directory that cannot be examined."""
    ELSEWHERE = auto()


@attrs.frozen
class _Mount:
    device: str
    point: Path
    file_system: str
    source: str


class DiskProbe:
    """Examines directories in threads of their own. A mount that hangs occupies only one, however often it is asked."""

    def __init__(self, mail_directories: Sequence[Path], reactor: Reactor) -> None:
        self._mail_directories = mail_directories
        self._reactor = reactor
        self._running: dict[str, aio.SharedResult[PlaceDistance]] = {}

    async def find_distance(self, place: str) -> PlaceDistance:
        """Return where a directory is; `UNKNOWN` if it does not answer in time."""
        if (result := self._running.get(place)) is None:
            result = self._running[place] = aio.SharedResult()
            probe = aio.run_in_own_thread(self._reactor, compare_disks, Path(place), self._mail_directories)
            probe.addCallbacks(result.fire, result.fail).addBoth(lambda _: self._running.pop(place))
        try:
            return await aio.timeout(result.wait(), PROBE_TIMEOUT, self._reactor, lambda: Temporary("no answer"))
        except Temporary:
            return PlaceDistance.UNKNOWN


def compare_disks(place: Path, mail_directories: Sequence[Path]) -> PlaceDistance:
    """Return where a directory with backups is. Blocks."""
    try:
        # An empty mount point tells nothing about the disk that belongs there.
        (place / "objects").stat()
        mounts = _read_mounts()
        mount = _find_mount(place / "objects", mounts)
        if mount.file_system in _NETWORK_FILE_SYSTEMS:
            return PlaceDistance.ELSEWHERE
        disks = _list_disks(mount)
        is_shared = any(disks & _list_disks(_find_mount(directory, mounts)) for directory in mail_directories)
    except OSError:
        return PlaceDistance.UNKNOWN
    if is_shared:
        return PlaceDistance.SAME_DISK
    return PlaceDistance.CONTAINER if mount.file_system == "overlay" else PlaceDistance.UNKNOWN


def make_write_setting(place: Path) -> str:
    """Return the line of a systemd unit that lets the server write to a directory with backups.

    It names the system's folder above the place, if there is one, because systemd looks at the path only at the start.
    The place can then be created later, and a mount that fails cannot prevent the start.
    """
    folder = next((folder for folder in _DATA_FOLDERS if place.is_relative_to(folder)), place)
    text = f"-{folder}".replace("%", "%%")
    return f'ReadWritePaths="{text}"' if " " in text else f"ReadWritePaths={text}"


def _read_mounts() -> list[_Mount]:
    """Return the mounts in the order in which they were made (proc_pid_mountinfo(5))."""
    mounts = []
    for line in os.fsdecode(MOUNT_TABLE.read_bytes()).rstrip("\n").split("\n"):
        own, shared = (half.split(" ") for half in line.split(" - ", 1))
        point = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), own[4])
        mounts.append(_Mount(own[2], Path(point), shared[0], shared[1]))
    return mounts


def _find_mount(path: Path, mounts: Sequence[_Mount]) -> _Mount:
    real = Path(os.path.realpath(path))
    if not (above := [mount for mount in reversed(mounts) if real.is_relative_to(mount.point)]):
        raise FileNotFoundError(f"the disk of {path} cannot be identified, because a chroot hides its mount")
    return max(above, key=lambda mount: len(mount.point.parts))


def _list_disks(mount: _Mount) -> set[str]:
    """Return names for the disks of a mount."""
    if mount.file_system == "zfs":
        return {f"pool {mount.source.partition('/')[0]}"}
    # Btrfs has a device number that belongs to no disk.
    name = Path(os.path.realpath(mount.source)).name if mount.source.startswith("/dev/") else mount.device
    for device in (SYSTEM_DEVICES / "dev/block" / mount.device, SYSTEM_DEVICES / "class/block" / name):
        if is_present(device):
            return _list_lowest_devices(device.resolve())
    return {name}


def _list_lowest_devices(device: Path) -> set[str]:
    """Return the disks below a partition, a logical volume or an array."""
    if is_present(device / "partition"):
        device = device.parent
    return {name for lower in device.glob("slaves/*") for name in _list_lowest_devices(lower.resolve())} or {
        device.name
    }
