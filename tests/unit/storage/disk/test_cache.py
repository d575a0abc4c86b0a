"""The disk cache: bounded, checked on each read, expendable at any time."""

import shutil
from pathlib import Path
from types import SimpleNamespace

from blake3 import blake3
from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora import aio
from sora.storage.disk import cache as cache_module
from sora.storage.disk.cache import INLINE_MAX, SegmentCache


def compute_hash(data: bytes) -> bytes:
    return blake3(data).digest()


class SegmentCacheTests(unittest.TestCase):
    """`SegmentCache` over a real directory."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())

    @aio.returns_deferred
    async def open_cache(self, **sizes: int) -> SegmentCache:
        cache = SegmentCache(self.path, reactor=reactor, **sizes)
        await cache.open()
        self.addCleanup(cache.close)
        return cache

    @aio.returns_deferred
    async def read_body(self, cache: SegmentCache, data: bytes) -> bytes | None:
        got = cache.get(compute_hash(data))
        return await got if isinstance(got, Deferred) else got

    def segments(self) -> list[Path]:
        return sorted(self.path.glob("*.bodies"))

    @aio.returns_deferred
    async def write_bodies(self, *bodies: bytes) -> None:
        cache = SegmentCache(self.path, reactor=reactor)
        await cache.open()
        for body in bodies:
            cache.put(compute_hash(body), body)
        await cache.close()

    @aio.returns_deferred
    async def test_old_segment_expires_and_takes_no_recent_body_with_it(self) -> None:
        now = 1_000_000
        self.patch(cache_module, "time", SimpleNamespace(time=lambda: now, time_ns=lambda: now * 10**9))
        cache = await self.open_cache(max_age=1_600)
        for body in (b"old", b"recent"):
            cache.put(compute_hash(body), body)
            cache._start_writing()
            await cache._writing.wait()
            now += 900
        cache.expire()
        self.assertEqual([await self.read_body(cache, body) for body in (b"old", b"recent")], [None, b"recent"])

    @aio.returns_deferred
    async def test_start_deletes_the_files_with_a_body_above_a_lowered_limit(self) -> None:
        await self.write_bodies(b"small", b"too large")
        await self.write_bodies(b"fitting")
        cache = await self.open_cache(max_object_size=len(b"fitting"))
        found = [await self.read_body(cache, body) for body in (b"small", b"too large", b"fitting")]
        await cache.close()
        self.assertEqual((found, len(self.segments())), ([None, None, b"fitting"], 1))

    @aio.returns_deferred
    async def test_disk_cache_serves_a_body_before_it_is_written_to_disk(self) -> None:
        cache = await self.open_cache()
        cache.put(compute_hash(b"one"), b"one")
        self.assertEqual(cache.get(compute_hash(b"one")), b"one")
        self.assertIsNone(cache.get(compute_hash(b"two")))

    @aio.returns_deferred
    async def test_disk_cache_finds_small_and_large_bodies_again_after_a_restart(self) -> None:
        large = bytes(range(256)) * 1024
        await self.write_bodies(b"", b"small", large)
        cache = await self.open_cache()
        self.assertEqual(cache.get(compute_hash(b"small")), b"small")
        self.assertEqual(cache.get(compute_hash(b"")), b"")
        self.assertGreater(len(large), INLINE_MAX)
        self.assertIsInstance(cache.get(compute_hash(large)), Deferred)
        self.assertEqual(await self.read_body(cache, large), large)

    @aio.returns_deferred
    async def test_disk_cache_accepts_bodies_while_it_is_still_loading(self) -> None:
        await self.write_bodies(b"earlier")
        cache = SegmentCache(self.path, reactor=reactor)
        self.addCleanup(cache.close)
        opening = cache.open()
        self.assertIsNone(cache.get(compute_hash(b"earlier")))
        cache.put(compute_hash(b"new"), b"new")
        await opening
        self.assertEqual([cache.get(compute_hash(body)) for body in (b"earlier", b"new")], [b"earlier", b"new"])

    @aio.returns_deferred
    async def test_disk_cache_ends_up_empty_if_it_is_purged_during_startup(self) -> None:
        await self.write_bodies(b"first")
        await self.write_bodies(b"second")
        cache = SegmentCache(self.path, reactor=reactor)
        opening = cache.open()
        cache.purge()
        await opening
        self.assertEqual(cache.bodies, 0)
        await cache.close()
        self.assertEqual(self.segments(), [])

    @aio.returns_deferred
    async def test_closing_the_disk_cache_while_it_loads_loses_no_bodies(self) -> None:
        await self.write_bodies(b"first")
        await self.write_bodies(b"second")
        cache = SegmentCache(self.path, reactor=reactor)
        opening = cache.open()
        await cache.close()
        await opening
        self.assertEqual((await self.open_cache()).bodies, 2)

    @aio.returns_deferred
    async def test_disk_cache_returns_no_body_if_only_a_prefix_of_the_hash_matches(self) -> None:
        body = b"one" * 50
        await self.write_bodies(body)
        cache = await self.open_cache()
        alike = compute_hash(body)[:7] + bytes(25)
        self.assertIsNone(cache.get(alike))
        self.assertEqual(cache.get(compute_hash(body)), body)

    @aio.returns_deferred
    async def test_disk_cache_loses_only_the_last_body_if_the_end_of_its_file_is_cut_off(self) -> None:
        await self.write_bodies(b"first" * 100, b"second" * 100)
        file = self.segments()[0]
        for cut in (1, 600, 620, 644):
            with file.open("r+b") as segment:
                segment.truncate(44 + 500 + 44 + 600 - cut)
            cache = SegmentCache(self.path, reactor=reactor)
            await cache.open()
            self.assertEqual(cache.get(compute_hash(b"first" * 100)), b"first" * 100)
            self.assertIsNone(cache.get(compute_hash(b"second" * 100)))
            await cache.close()

    @aio.returns_deferred
    async def test_corrupt_disk_cache_record_is_dropped_and_never_served(self) -> None:
        body, large = b"body" * 50, b"large" * 50_000
        await self.write_bodies(body, large)
        file = self.segments()[0]
        data = bytearray(file.read_bytes())
        data[60] ^= 1
        data[-1] ^= 0x80
        file.write_bytes(data)
        cache = await self.open_cache()
        self.assertEqual(cache.bodies, 2)
        self.assertIsNone(await self.read_body(cache, body))
        self.assertIsNone(await self.read_body(cache, large))
        self.assertEqual(cache.bodies, 0)
        cache.put(compute_hash(body), body)
        self.assertEqual(await self.read_body(cache, body), body)

    @aio.returns_deferred
    async def test_disk_cache_never_serves_a_wrong_body_after_a_bit_flip(self) -> None:
        bodies = [b"a" * 40, b"bb" * 20, b"ccc" * 15]
        await self.write_bodies(*bodies)
        file = self.segments()[0]
        clean = file.read_bytes()
        for position in range(0, len(clean), 5):
            data = bytearray(clean)
            data[position] ^= 1 << position % 8
            self.path.mkdir(exist_ok=True)
            file.write_bytes(data)
            cache = SegmentCache(self.path, reactor=reactor)
            await cache.open()
            for body in bodies:
                self.assertIn(await self.read_body(cache, body), (body, None))
            await cache.close()

    @aio.returns_deferred
    async def test_disk_cache_keeps_working_if_its_directory_is_deleted(self) -> None:
        await self.write_bodies(b"before")
        cache = await self.open_cache()
        cache.put(compute_hash(b"early"), b"early")
        await self.flush_cache(cache)
        shutil.rmtree(self.path)
        self.assertIn(cache.get(compute_hash(b"before")), (b"before", None))
        cache.put(compute_hash(b"after"), b"after")
        await self.flush_cache(cache)
        self.assertEqual(cache.get(compute_hash(b"after")), b"after")
        self.assertIsNone(cache.get(compute_hash(b"early")), "the deleted segment's space was not given back")
        self.assertEqual(len(self.segments()), 1)

    @aio.returns_deferred
    async def flush_cache(self, cache: SegmentCache) -> None:
        cache._start_writing()
        if cache._writing is not None:
            await cache._writing.wait()

    @aio.returns_deferred
    async def test_disk_cache_evicts_the_oldest_bodies_at_its_capacity(self) -> None:
        cache = await self.open_cache(capacity=20_000)
        for number in range(60):
            body = b"%04d" % number * 250
            cache.put(compute_hash(body), body)
            await self.flush_cache(cache)
            self.assertLessEqual(cache.size, 20_000)
        await cache.close()
        self.assertLessEqual(sum(file.stat().st_size for file in self.segments()), 20_000)
        again = await self.open_cache(capacity=20_000)
        self.assertEqual(await self.read_body(again, b"0059" * 250), b"0059" * 250)
        self.assertIsNone(await self.read_body(again, b"0000" * 250))
        self.assertGreater(again.bodies, 10)

    @aio.returns_deferred
    async def test_disk_cache_is_empty_after_a_purge_and_accepts_new_bodies(self) -> None:
        await self.write_bodies(b"one", b"two")
        cache = await self.open_cache()
        self.assertEqual(cache.bodies, 2)
        cache.purge()
        self.assertEqual((cache.bodies, cache.size, await self.read_body(cache, b"one")), (0, 0, None))
        cache.put(compute_hash(b"three"), b"three")
        await cache.close()
        self.assertEqual(len(self.segments()), 1)
        self.assertEqual(await self.read_body(await self.open_cache(), b"three"), b"three")

    @aio.returns_deferred
    async def test_body_too_large_for_the_disk_cache_is_not_cached(self) -> None:
        cache = await self.open_cache(capacity=20_000)
        cache.put(compute_hash(b"x" * 6000), b"x" * 6000)
        self.assertIsNone(cache.get(compute_hash(b"x" * 6000)))

    @aio.returns_deferred
    async def test_disk_cache_evicts_bodies_at_once_if_restarted_with_a_smaller_capacity(self) -> None:
        await self.write_bodies(b"x" * 6000)
        cache = await self.open_cache(capacity=5000)
        self.assertEqual(cache.size, 0)

    # Covers P8 of docs/develop/test-cases.md.
    @aio.returns_deferred
    async def test_disk_cache_stays_empty_if_its_directory_cannot_be_used(self) -> None:
        self.path.write_bytes(b"a file")
        cache = await self.open_cache()
        cache.put(compute_hash(b"one"), b"one")
        await self.flush_cache(cache)
        self.assertIsNone(cache.get(compute_hash(b"one")))

    @aio.returns_deferred
    async def test_two_disk_caches_can_share_a_directory(self) -> None:
        one, two = await self.open_cache(), await self.open_cache()
        for cache, body in ((one, b"of one"), (two, b"of two")):
            cache.put(compute_hash(body), body)
            await self.flush_cache(cache)
        third = await self.open_cache()
        self.assertEqual(third.get(compute_hash(b"of one")), b"of one")
        self.assertEqual(third.get(compute_hash(b"of two")), b"of two")
