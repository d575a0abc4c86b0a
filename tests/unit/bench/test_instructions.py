"""The counts of instructions: reading callgrind's files, and telling the processes apart."""

from pathlib import Path

from bench.callgrind import Callgrind
from bench.servers.counted_sora import find_group
from twisted.trial import unittest


class InstructionCountTests(unittest.SynchronousTestCase):
    def test_each_complete_dump_counts_once_for_its_process(self) -> None:
        directory = Path(self.mktemp())
        callgrind = Callgrind(directory)
        for name, pid, count in (("dump.7.1", 7, 100), ("dump.7.2", 7, 20), ("dump.8", 8, 3)):
            (directory / name).write_text(f"version: 1\npid: {pid}\nevents: Ir\nfn=main\n0 1\n\ntotals: {count}\n")
        (directory / "dump.7").write_text("")
        self.assertEqual(callgrind.collect_counts([]), {7: 120, 8: 3})
        self.assertEqual(callgrind.collect_counts([]), {})

    def test_processes_are_grouped_by_their_arguments(self) -> None:
        lines = (b"sora worker 0\0\0", b"sora jobs\0", b"sora template\0", b"twistd\0--nodaemon\0sora\0", b"")
        self.assertEqual([find_group(line) for line in lines], ["worker", "jobs", None, "parent", None])
