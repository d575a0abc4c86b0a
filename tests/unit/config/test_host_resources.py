"""How many processors and how much memory count: the machine's, or the limits of a container or service."""

import os
from pathlib import Path

from twisted.trial import unittest

from sora.config import host_resources
from sora.config.process import ProcessSection

V2 = "30 24 0:26 {shown} /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate"
MOUNT = "30 24 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw"
V1 = "33 24 0:29 {shown} /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:9 - cgroup cgroup rw,cpu,cpuacct"
OTHER = "34 24 0:30 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory"


class ProcessorsTests(unittest.SynchronousTestCase):
    """On a machine with 16 processors."""

    def setUp(self) -> None:
        self.root = Path(self.mktemp()).absolute()
        self.patch(host_resources, "ROOT", self.root)
        self.patch(os, "sched_getaffinity", lambda _: set(range(16)))

    def count_processors(self, group: str, mounts: str, **files: str) -> int:
        """Return the number where these are our group, what is mounted, and the files below /sys/fs/cgroup."""
        for name, text in {"proc/self/cgroup": group, "proc/self/mountinfo": mounts}.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text + "\n")
        for name, text in files.items():
            path = self.root / "sys/fs/cgroup" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text + "\n")
        return host_resources.count_usable_processors()

    def test_all_available_processors_count_as_usable_if_no_cgroup_limits_the_cpu(self) -> None:
        self.assertEqual(host_resources.count_usable_processors(), 16)
        self.assertEqual(self.count_processors("0::/", "22 1 8:1 / / rw - ext4 /dev/sda1 rw"), 16)

    def test_container_cpu_quota_is_rounded_up_to_whole_processors(self) -> None:
        mounts = f"{OTHER}\n{V2.format(shown='/')}"
        for quota, wanted in (("250000 100000", 3), ("50000 100000", 1), ("max 100000", 16), ("9900000 100000", 16)):
            self.assertEqual(self.count_processors("0::/", mounts, **{"cpu.max": quota}), wanted, quota)

    def test_smallest_cpu_quota_in_the_cgroup_hierarchy_applies(self) -> None:
        files = {"system.slice/cpu.max": "400000 100000", "system.slice/sora.service/cpu.max": "800000 100000"}
        self.assertEqual(self.count_processors("0::/system.slice/sora.service", V2.format(shown="/"), **files), 4)

    def test_cgroup_v1_cpu_quota_is_detected_inside_a_docker_container(self) -> None:
        groups = "5:memory:/docker/ab\n4:cpu,cpuacct:/docker/ab\n0::/docker/ab"
        files = {"cpu,cpuacct/cpu.cfs_quota_us": "200000", "cpu,cpuacct/cpu.cfs_period_us": "100000"}
        for shown in ("/docker/ab", "/elsewhere"):
            self.assertEqual(self.count_processors(groups, f"{OTHER}\n{V1.format(shown=shown)}", **files), 2)
        self.assertEqual(
            self.count_processors(groups, V1.format(shown="/"), **{"cpu,cpuacct/cpu.cfs_quota_us": "-1"}), 16
        )


class MemoryTests(unittest.SynchronousTestCase):
    """On a machine with 4 GB."""

    def setUp(self) -> None:
        self.root = Path(self.mktemp()).absolute()
        self.patch(host_resources, "ROOT", self.root)
        self.patch(os, "sysconf", {"SC_PHYS_PAGES": 1_000_000, "SC_PAGE_SIZE": 4_000}.__getitem__)

    def limit(self, **limits: str) -> None:
        """Run in the control group /sora, with these limits by group."""
        files = {"proc/self/cgroup": "0::/sora", "proc/self/mountinfo": MOUNT}
        files |= {f"sys/fs/cgroup/{group}/memory.max": text for group, text in limits.items()}
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text + "\n")

    def test_all_physical_memory_counts_as_usable_if_there_is_no_cgroup_limit(self) -> None:
        self.assertEqual(host_resources.count_usable_memory(), 4_000_000_000)
        self.limit(sora="max")
        self.assertEqual(host_resources.count_usable_memory(), 4_000_000_000)

    def test_cgroup_limit_caps_usable_memory(self) -> None:
        self.limit(sora="1000000000")
        self.assertEqual(host_resources.count_usable_memory(), 1_000_000_000)

    def test_server_with_little_memory_has_one_process_unless_workers_are_configured(self) -> None:
        self.assertGreater(ProcessSection().worker_count, 0)
        self.limit(sora="1000000000")
        self.assertEqual(ProcessSection().worker_count, 0)
        self.assertEqual(ProcessSection(workers=2).worker_count, 2)
