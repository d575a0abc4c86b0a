"""Tests of the comparison of disks, with a table of mounts and devices of their own."""

from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.recovery.backup import disks
from sora.recovery.backup.disks import PROBE_TIMEOUT, DiskProbe, PlaceDistance, compare_disks

DEVICES = {"8:1": "sda/sda1", "8:2": "sda/sda2", "8:17": "sdb/sdb1", "253:0": "dm-0", "253:1": "dm-1"}


class DiskComparisonTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).resolve()
        self.place, system = self.folder / "the backups", self.folder / "sys"
        for folder in (self.place / "objects", system / "dev/block", system / "class/block"):
            folder.mkdir(parents=True)
        for number, name in DEVICES.items():
            (device := system / "devices" / name).mkdir(parents=True)
            (device / "partition").touch() if "/" in name else (device / "slaves").mkdir()
            (system / "dev/block" / number).symlink_to(device)
            (system / "class/block" / device.name).symlink_to(device)
        (system / "devices/dm-0/slaves/sda2").symlink_to(system / "devices/sda/sda2")
        (system / "devices/dm-1/slaves/sdb1").symlink_to(system / "devices/sdb/sdb1")
        self.patch(disks, "SYSTEM_DEVICES", system)
        self.patch(disks, "MOUNT_TABLE", self.folder / "mountinfo")

    def compare(self, device: str, kind: str = "ext4 /dev/x", place: Path | None = None) -> PlaceDistance:
        """Return the distance of a place with a mount of its own from mail on the first partition of the first disk."""
        point = str(self.place).replace(" ", "\\040")
        disks.MOUNT_TABLE.write_text(f"1 0 8:1 / / rw - ext4 /dev/x rw\n2 1 {device} / {point} rw - {kind} rw\n")
        return compare_disks(place or self.place, [self.folder / "mail"])

    def test_own_files_of_a_container_are_not_another_disk(self) -> None:
        self.assertEqual(self.compare("0:50", "overlay overlay"), PlaceDistance.CONTAINER)

    def test_partition_or_logical_volume_of_the_same_disk_is_the_same_disk(self) -> None:
        self.assertEqual({self.compare(device) for device in ("8:1", "8:2", "253:0")}, {PlaceDistance.SAME_DISK})
        self.assertIs(self.compare("0:40", "btrfs /dev/sda2"), PlaceDistance.SAME_DISK)

    def test_another_disk_may_survive(self) -> None:
        self.assertEqual({self.compare(device) for device in ("8:17", "253:1")}, {PlaceDistance.UNKNOWN})

    def test_network_share_is_elsewhere_also_behind_a_link(self) -> None:
        (link := self.folder / "link").symlink_to(self.place)
        self.assertIs(self.compare("0:50", "nfs4 nas:/backups", link), PlaceDistance.ELSEWHERE)

    def test_empty_mount_point_is_not_taken_for_the_same_disk(self) -> None:
        self.assertIs(self.compare("8:17", place=self.folder), PlaceDistance.UNKNOWN)


class DiskProbeTests(unittest.SynchronousTestCase):
    def test_mount_that_hangs_occupies_one_thread_until_it_answers(self) -> None:
        threads: list[Deferred[PlaceDistance]] = []
        self.patch(aio, "run_in_own_thread", lambda *_: threads.append(Deferred()) or threads[-1])
        clock: Any = Clock()
        probe = DiskProbe([], clock)
        for _ in range(3):
            answer = aio.start(probe.find_distance("/mnt/backup"))
            clock.advance(PROBE_TIMEOUT)
            self.assertIs(self.successResultOf(answer), PlaceDistance.UNKNOWN)
        self.assertEqual(len(threads), 1)
        threads[0].callback(PlaceDistance.ELSEWHERE)
        answer = aio.start(probe.find_distance("/mnt/backup"))
        threads[1].callback(PlaceDistance.SAME_DISK)
        self.assertIs(self.successResultOf(answer), PlaceDistance.SAME_DISK)
