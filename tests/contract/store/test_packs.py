"""The contract of `BodyStore` for packs, also if the process is killed at any step."""

from typing import Any

import attrs
from twisted.internet.task import Clock

from sora.config.storage import CleanupSection
from sora.core.errors import Corrupt
from sora.core.ids import BodyId
from sora.jobs.collect import Collector
from sora.jobs.packing import BodyPacker
from sora.mail.reading.body_reader import CachedBodyReader
from sora.recovery.storage_check import StorageCheck
from sora.storage.compressing import CompressingObjectStore
from sora.storage.compression import COMPRESSED_MARK
from sora.storage.interfaces.model import BodyRef, ClaimedUpload, FetchWant, NewMailbox
from sora.storage.packing import PackingObjectStore
from sora.storage.packs import PackMove, find_object_name, find_slot, is_pack_key, make_pack_key
from tests.contract.mail import message, new_body, new_message
from tests.contract.store_cases import BlockingStoreCase
from tests.support.findings import iterate_findings
from tests.support.memory_objects import MemoryObjects

LEASE = 300.0


class Killed(Exception):
    """Raised after the simulated end of the process."""


class KillSwitch:
    """Lets all wrapped stores fail after a number of requests, as if their process were killed."""

    def __init__(self, last: int) -> None:
        self.left = last

    def wrap(self, store: Any) -> Any:
        """Return a wrapper of a store."""
        kill_switch = self

        class Wrapper:
            def __getattr__(self, name: str) -> Any:
                def ask(*args: Any, **kwargs: Any) -> Any:
                    if not kill_switch.left:
                        raise Killed
                    kill_switch.left -= 1
                    return getattr(store, name)(*args, **kwargs)

                return ask

        return Wrapper()


class PacksTests(BlockingStoreCase):
    """Six messages, and an object store in memory."""

    async def setUp(self) -> None:
        await super().setUp()
        self.objects = PackingObjectStore(MemoryObjects(Clock()))
        self.mails = {
            done.uid: raw for raw in map(message, "abcdef") for done in await self.insert(self.make_message(raw))
        }

    def make_message(self, raw: bytes) -> Any:
        """Return a message for INBOX."""
        return new_message(self.inbox, raw)

    async def refs(self) -> dict[int, BodyRef]:
        """Return the references of bodies, by UID."""
        return {
            row.uid: row.ref for row in await self.store.messages.fetch(self.inbox, range(1, 99), FetchWant.BODY_REF)
        }

    async def check_all_readable(self) -> None:
        """Check that every message can be read, also with earlier references, and that the store finds no problem."""
        self.known = [*getattr(self, "known", []), await self.refs()]
        for refs in self.known:
            here = [ref for uid, ref in refs.items() if uid in self.mails]
            reader = CachedBodyReader(self.store.bodies, self.objects, clock=Clock(), memory_max=0)
            read = await reader.read_bodies(here)
            self.assertEqual([read[ref.id] for ref in here], [self.mails[uid] for uid in refs if uid in self.mails])
        clock = Clock()
        clock.advance(9_000_000_000)
        check = StorageCheck(self.store.checks, self.objects, now=clock.seconds)
        self.assertEqual([found async for found in iterate_findings(check)], [])

    async def pack(self, uploads: list[ClaimedUpload], packer: BodyPacker | None = None) -> int:
        """Upload the bodies in a pack."""
        packer = packer or BodyPacker(self.store.bodies, self.objects)
        return await packer.pack([(one.ref, one.data) for one in uploads])

    async def delete(self, *uids: int) -> None:
        """Delete messages permanently."""
        bin = await self.store.mailboxes.create(self.account, NewMailbox("Bin"))
        await self.store.messages.move(self.inbox, uids, bin.id, self.actor)
        await self.store.mailboxes.delete(self.account, "Bin", self.actor)
        self.mails = {uid: raw for uid, raw in self.mails.items() if uid not in uids}
        while not await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100):
            pass

    def collector(self, kill_switch: KillSwitch | None = None, *, repack_after: float = 9_000.0) -> Collector:
        """Return a garbage collector without waiting times."""
        bodies, objects = self.store.bodies, self.objects
        if kill_switch is not None:
            bodies, objects = kill_switch.wrap(bodies), kill_switch.wrap(objects)
        return Collector(
            bodies,
            objects,
            packer=BodyPacker(bodies, objects),
            clock=Clock(),
            settings=CleanupSection(grace_period=0.0, generation=0.0, repack_after=repack_after),
        )

    async def packs(self) -> list[str]:
        """Return the packs in the object store."""
        return [key for key, _, _ in await self.objects.list_keys() if is_pack_key(key)]

    # ------------------------------------------------------------ writing

    async def test_bodies_remain_readable_after_they_are_uploaded_together_in_one_pack(self) -> None:
        uploads = await self.store.bodies.claim_uploads(10, LEASE)
        self.assertEqual(await self.pack(uploads), 6)
        self.assertEqual((await self.store.bodies.read_upload_backlog())[0], 0)
        refs = await self.refs()
        self.assertEqual({(find_slot(ref.object_key) or 0).pack for ref in refs.values()}, set(await self.packs()))
        self.assertEqual(
            [find_object_name(ref.object_key) for ref in refs.values()], [one.ref.object_key for one in uploads]
        )
        self.assertEqual(
            await self.store.bodies.read_object_keys([refs[1].id, BodyId(98_765)]), {refs[1].id: refs[1].object_key}
        )
        await self.check_all_readable()

    # Covers D8 of docs/develop/test-cases.md.
    async def test_no_body_is_lost_if_the_uploader_crashes_while_writing_a_pack(self) -> None:
        for step in range(9):
            uploads = await self.store.bodies.claim_uploads(10, 0.0)
            kill_switch = KillSwitch(step)
            packer = BodyPacker(kill_switch.wrap(self.store.bodies), kill_switch.wrap(self.objects))
            try:
                self.assertEqual(await self.pack(uploads, packer), 6)
                break
            except Killed:
                await self.check_all_readable()
        self.assertEqual((step, len(await self.packs())), (3, 2))
        await self.check_all_readable()

    async def test_body_that_is_already_uploaded_is_not_added_to_a_pack(self) -> None:
        uploads = await self.store.bodies.claim_uploads(10, LEASE)
        await self.store.bodies.record_uploads([uploads[0].ref.id])
        await self.objects.put(uploads[0].ref.object_key, uploads[0].data)
        self.assertEqual([await self.pack(uploads) for _ in range(2)], [5, 0])
        await self.check_all_readable()

    async def test_pack_is_discarded_if_its_upload_misses_the_deadline(self) -> None:
        (first, *_) = await self.store.bodies.claim_uploads(10, LEASE)
        late, unknown = make_pack_key(), make_pack_key()
        await self.store.bodies.announce_pack(late, 0.0)
        for pack in (late, unknown):
            moves = [PackMove(first.ref.id, first.ref.object_key, f"{pack}/0+1+1/{first.ref.object_key}")]
            self.assertEqual(await self.store.bodies.record_pack(pack, moves), 0)
        self.assertCountEqual(
            await self.store.bodies.collect_garbage(grace=9.0, generation=9.0, limit=9), [late, unknown]
        )
        await self.check_all_readable()

    async def test_retrying_a_timed_out_upload_keeps_all_bodies_readable_and_leaves_no_garbage(self) -> None:
        claims = [await self.store.bodies.claim_uploads(10, 0.0) for _ in range(2)]
        self.assertEqual([{one.attempts for one in claim} for claim in claims], [{0}, {1}])
        for upload in claims[0][:3]:
            await self.objects.put(upload.ref.object_key, upload.data)
        await self.pack(claims[1])
        await self.check_all_readable()
        self.assertEqual(await self.store.bodies.collect_garbage(grace=9.0, generation=9.0, limit=9), [])

    async def test_storage_repair_recovers_the_bodies_of_a_lost_pack_from_another_pack(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        (old,) = await self.packs()
        await BodyPacker(self.store.bodies, self.objects).pack(
            [(ref, self.mails[uid]) for uid, ref in (await self.refs()).items()]
        )
        await self.objects.delete([old])
        check = StorageCheck(self.store.checks, self.objects, now=Clock().seconds)
        found = [one async for one in iterate_findings(check)]
        self.assertEqual([one.kind for one in found], ["object-missing"] * 6)
        self.assertEqual([await check.repair(one) for one in found], [True] * 6)
        self.assertEqual([await check.repair(one) for one in found], [True] * 6)
        await self.check_all_readable()
        await self.objects.delete(await self.packs())
        self.assertFalse(await StorageCheck(self.store.checks, self.objects, now=Clock().seconds).repair(found[0]))

    async def test_check_reads_a_compressed_body_only_if_its_pack_is_too_short(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        body = new_body(message("compressed" * 50))
        body = attrs.evolve(body, object_key=body.object_key + COMPRESSED_MARK)
        await self.insert(new_message(self.inbox, body=body))
        objects = CompressingObjectStore(self.objects, Clock())
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE), BodyPacker(self.store.bodies, objects))
        check = StorageCheck(self.store.checks, objects, now=Clock().seconds)
        no_reading = self.patch(self.objects, "get_range", lambda *_: self.fail("the listing is enough"))
        self.assertEqual([finding async for finding in iterate_findings(check)], [])
        no_reading.restore()
        slot = find_slot((await self.refs())[7].object_key)
        await objects.put(slot.pack, (await objects.get(slot.pack))[: slot.start + slot.length - 1])
        [finding] = [finding async for finding in iterate_findings(check)]
        self.assertIn("cut short", finding.detail)

    async def test_bodies_in_the_intact_part_of_a_truncated_pack_can_still_be_read(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        (pack,) = await self.packs()
        refs = await self.refs()
        asked: list[Any] = []
        ask = self.objects._inner.get_range
        self.objects._inner.get_range = lambda *args: asked.append(args) or ask(*args)
        reader = CachedBodyReader(self.store.bodies, self.objects, clock=Clock(), memory_max=0)
        read = await reader.read_bodies([refs[uid] for uid in (6, 1, 3)])
        self.assertEqual([read[refs[uid].id] for uid in (6, 1, 3)], [self.mails[uid] for uid in (6, 1, 3)])
        self.assertEqual(len(asked), 1)
        await self.objects.put(pack, (await self.objects.get(pack))[: find_slot(refs[3].object_key).start + 5])
        read = await reader.read_bodies(list(refs.values()))
        self.assertEqual([read[refs[uid].id] for uid in (1, 2)], [self.mails[uid] for uid in (1, 2)])
        self.assertEqual({type(read[refs[uid].id]) for uid in (3, 4, 5, 6)}, {Corrupt})

    # ------------------------------------------------------------ collecting

    async def test_garbage_collection_deletes_an_object_once_all_bodies_in_it_are_unused(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        packs = await self.packs()
        await self.delete(1, 2)
        while await self.collector().step():
            await self.check_all_readable()
        self.assertEqual(await self.packs(), packs)
        await self.delete(3, 4, 5, 6)
        while await self.collector().step():
            pass
        self.assertEqual(await self.packs(), [])

    async def test_garbage_collection_rewrites_an_old_pack_after_one_of_its_bodies_is_deleted(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        packs = await self.packs()
        await self.delete(1)
        while await self.collector(repack_after=0.0).step():
            await self.check_all_readable()
        self.assertEqual(len(await self.packs()), 1)
        self.assertNotEqual(await self.packs(), packs)
        await self.check_all_readable()

    async def test_garbage_collection_does_not_compact_a_damaged_pack(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        (old,) = await self.packs()
        data = await self.objects.get(old)
        await self.objects.put(old, b"?" + data[1:])
        await self.delete(2, 3, 4, 5, 6)
        while await self.collector().step():
            pass
        self.assertEqual((await self.packs(), await self.objects.get(old)), ([old], b"?" + data[1:]))
        self.assertEqual(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=9), [])

    # Covers D10 of docs/develop/test-cases.md.
    async def test_crash_while_compacting_a_pack_loses_no_body(self) -> None:
        await self.pack(await self.store.bodies.claim_uploads(10, LEASE))
        (old,) = await self.packs()
        await self.delete(1, 2, 3, 5)
        killed = 0
        while True:
            try:
                if not await self.collector(KillSwitch(killed)).step():
                    break
            except Killed:
                killed += 1
            await self.check_all_readable()
        self.assertEqual(killed, 8)
        self.assertNotIn(old, await self.packs())
        places = {find_slot(ref.object_key).pack for ref in (await self.refs()).values()}
        self.assertEqual(len(places), 1)
        self.assertTrue(places < set(await self.packs()))
