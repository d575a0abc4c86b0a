"""Tests of the directory object store: order of syncs, unusual keys, permissions and failures."""

import errno
import os
import shutil
import time
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import gather
from sora.core.errors import ObjectStoreUnavailable, StorageFull
from sora.storage.disk.object_store import READS_AT_ONCE, DirectoryObjectStore

UNUSUAL_KEYS = (
    "a",
    "a/b",
    "a+/b",
    "a+",
    "../../etc/passwd",
    "..",
    ".",
    "/",
    "//x",
    "./x",
    "a/../b",
    "%",
    "%2E",
    "ü/é\u0301",
    "nul\0and\nnewline",
    "domain/example.org/ab/abcdef.0123",
)


class DirectoryTests(unittest.TestCase):
    """`DirectoryObjectStore` beyond the contract."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.store = DirectoryObjectStore(self.path, reactor=reactor)
        self.addCleanup(self.store.close)

    def files(self) -> list[Path]:
        return [Path(folder) / name for folder, _, names in os.walk(self.path) for name in names]

    async def test_disk_store_gives_each_unusual_key_a_separate_file_inside_the_objects_folder(self) -> None:
        for key in UNUSUAL_KEYS:
            await self.store.put(key, b"of " + key.encode())
        for key in UNUSUAL_KEYS:
            self.assertEqual(await self.store.get(key), b"of " + key.encode())
        self.assertEqual([key for key, _, _ in await self.store.list_keys()], sorted(UNUSUAL_KEYS))
        inside = self.path.resolve()
        self.assertTrue(all(file.resolve().is_relative_to(inside / "objects") for file in self.files()))
        self.assertEqual(len(self.files()), len(UNUSUAL_KEYS))
        await self.store.delete(UNUSUAL_KEYS)
        self.assertEqual(self.files(), [])

    def test_all_queued_reads_fail_soon_if_the_disk_hangs(self) -> None:
        clock, calls = Clock(), []
        store = DirectoryObjectStore(self.path, reactor=clock, read_timeout=20)
        self.patch(store._threads, "run", lambda *_: calls.append(Deferred()) or calls[-1])
        reads = [store.get("a") for _ in range(100)]
        clock.pump([20, 20])
        for read in reads:
            self.failureResultOf(read, ObjectStoreUnavailable)
        self.assertLessEqual(len(calls), READS_AT_ONCE)
        read = store.get("a")
        clock.advance(0)
        calls[-1].callback(b"back")
        self.assertEqual(self.successResultOf(read), b"back")

    async def test_disk_store_can_start_a_listing_after_any_given_key(self) -> None:
        for key in UNUSUAL_KEYS:
            await self.store.put(key, b"")
        ordered = sorted(UNUSUAL_KEYS)
        for index, key in enumerate(ordered):
            rest = [found for found, _, _ in await self.store.list_keys(after=key, limit=3)]
            self.assertEqual(rest, ordered[index + 1 : index + 4])
        self.assertEqual(
            [key for key, _, _ in await self.store.list_keys(prefix="a")], ["a", "a+", "a+/b", "a/../b", "a/b"]
        )

    async def test_disk_store_makes_its_files_and_folders_private_to_the_owner(self) -> None:
        await self.store.put("a/b", b"")
        for file in self.files():
            self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        for folder in (self.path, self.path / "objects", self.path / "objects" / "a+"):
            self.assertEqual(folder.stat().st_mode & 0o777, 0o700)

    # Covers D1 of docs/develop/test-cases.md.
    async def test_disk_store_fsyncs_file_and_directories_before_a_put_completes(self) -> None:
        done: list[str] = []
        sync, rename = os.fsync, os.rename

        def name(descriptor: int) -> str:
            return Path(os.readlink(f"/proc/self/fd/{descriptor}")).name

        def recorded_sync(descriptor: int) -> None:
            sync(descriptor)
            done.append(f"sync {'file' if len(name(descriptor)) == 32 else name(descriptor)}")

        def recorded_rename(file: str, target: str) -> Any:
            done.append("rename")
            return rename(file, target)

        self.patch(os, "fsync", recorded_sync)
        self.patch(os, "rename", recorded_rename)
        await self.store.put("a/b", b"data")
        self.assertEqual(done[-3:], ["sync file", "rename", "sync a+"])
        self.assertLess(done.index("sync objects"), done.index("sync file"))
        done.clear()
        await self.store.put("a/c", b"data")
        self.assertEqual(done, ["sync file", "rename", "sync a+"])
        done.clear()
        await gather([self.store.put(f"a/{number}", b"data") for number in range(3)])
        self.assertEqual(done, ["sync file"] * 3 + ["rename"] * 3 + ["sync a+"])

    async def test_disk_store_reports_a_full_disk_and_leaves_no_partial_file(self) -> None:
        def full(descriptor: int) -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

        self.patch(os, "fsync", lambda _: None)
        await self.store.put("there/first", b"")
        self.patch(os, "fsync", full)
        with self.assertRaises(StorageFull):
            await self.store.put("there/second", b"data")
        self.assertEqual(len(self.files()), 1)

    async def test_failed_put_to_the_disk_store_does_not_fail_the_others_in_its_batch(self) -> None:
        sync, failures = os.fsync, [OSError(errno.EIO, "Input/output error")]

        def failing_once(descriptor: int) -> None:
            if os.readlink(f"/proc/self/fd/{descriptor}").endswith("+"):
                sync(descriptor)
            elif failures:
                raise failures.pop()

        await self.store.put("a/0", b"")
        self.patch(os, "fsync", failing_once)
        puts = [self.store.put(f"a/{number}", b"data") for number in range(1, 4)]
        puts.append(self.store.put("x" * 300, b"a name no file can have"))
        with self.assertRaises(ObjectStoreUnavailable):
            await puts[0]
        await gather(puts[1:3])
        with self.assertRaises(ObjectStoreUnavailable):
            await puts[3]
        self.assertEqual([key for key, _, _ in await self.store.list_keys()], ["a/0", "a/2", "a/3"])
        self.assertEqual(len(self.files()), 3)

    async def test_failed_directory_fsync_fails_only_the_writes_to_that_directory(self) -> None:
        await self.store.put("a/0", b"")
        await self.store.put("b/0", b"")
        sync = os.fsync

        def failing(descriptor: int) -> None:
            if os.readlink(f"/proc/self/fd/{descriptor}").endswith("a+"):
                raise OSError(errno.EIO, "Input/output error")
            sync(descriptor)

        self.patch(os, "fsync", failing)
        first, other, second = (self.store.put(key, b"data") for key in ("a/1", "b/1", "a/2"))
        for put in (first, second):
            with self.assertRaises(ObjectStoreUnavailable):
                await put
        await other

    async def test_cancelling_one_write_to_the_disk_store_does_not_cancel_another(self) -> None:
        given_up, other = self.store.put("a", b"1"), self.store.put("b", b"2")
        given_up.cancel()
        await other
        with self.assertRaises(CancelledError):
            await given_up

    async def test_disk_store_reports_itself_unavailable_if_its_path_is_not_a_directory(self) -> None:
        self.path.write_bytes(b"a file")
        with self.assertRaises(ObjectStoreUnavailable):
            await self.store.put("a", b"")

    async def test_disk_store_recreates_a_deleted_directory_on_the_next_write(self) -> None:
        await self.store.put("a/b", b"1")
        shutil.rmtree(self.path / "objects")
        await self.store.put("a/b", b"2")
        self.assertEqual(await self.store.get("a/b"), b"2")

    async def test_disk_store_removes_old_temporary_files_left_by_a_crash(self) -> None:
        arriving = self.path / "arriving"
        arriving.mkdir(parents=True)
        for name, age in (("old", 100_000), ("young", 10)):
            (arriving / name).write_bytes(b"half")
            when = time.time() - age
            os.utime(arriving / name, (when, when))
        await self.store.put("a", b"")
        self.assertEqual(os.listdir(arriving), ["young"])
        self.assertEqual([key for key, _, _ in await self.store.list_keys()], ["a"])

    async def test_disk_store_keeps_the_file_of_another_writer_on_a_disk_whose_clock_is_behind(self) -> None:
        (arriving := self.path / "arriving").mkdir(parents=True)
        (arriving / "other").write_bytes(b"half")
        for path in (arriving / "other", arriving):
            os.utime(path, (1_000_000, 1_000_000))
        await self.store.put("a", b"")
        self.assertEqual(os.listdir(arriving), ["other"])

    async def test_disk_store_refuses_a_key_that_is_too_long_for_a_file_name(self) -> None:
        with self.assertRaises(ObjectStoreUnavailable):
            await self.store.put("x" * 300, b"")

    async def test_closing_the_disk_store_waits_for_queued_puts(self) -> None:
        puts = [self.store.put(f"{number}", b"x") for number in range(20)]
        await self.store.close()
        await gather(puts)
        self.assertEqual(len(self.files()), 20)
