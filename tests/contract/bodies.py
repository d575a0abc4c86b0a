"""The contract of `BodyStore` and `CheckStore`: staging, upload and garbage collection."""

import random

from sora.aio import gather
from sora.core.ids import BodyId, ModSeq
from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.checks import KeptBodyRow
from sora.storage.interfaces.model import FetchWant, InsertedMessage, PackWaiting
from tests.contract.base import StoreContract
from tests.contract.mail import message, new_body, new_message

LEASE = 300.0


class BodiesContract(StoreContract):
    """Where bodies are stored, and when they may be deleted."""

    async def stage(self, raw: bytes | None = None) -> InsertedMessage:
        """Insert a message with a staged body."""
        (done,) = await self.insert(new_message(self.inbox, raw))
        return done

    async def expunge_all(self) -> None:
        """Expunge all messages of INBOX."""
        await self.store.mailboxes.find(self.account, "INBOX")
        uids = await self.read_uids()
        await self.store.messages.move(self.inbox, uids, self.work, self.actor)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)

    async def collect(self, *, grace: float = 0.0, generation: float = 0.0, times: int = 4) -> list[str]:
        """Run some steps of the garbage collection and return the keys that may be deleted."""
        for _ in range(times):
            keys = await self.store.bodies.collect_garbage(grace=grace, generation=generation, limit=1000)
        return keys

    # ------------------------------------------------------------ staging and upload

    # Covers D9 of docs/develop/test-cases.md.
    async def test_message_body_is_readable_from_the_database_before_its_upload_to_s3(self) -> None:
        raw = message("Staged")
        done = await self.stage(raw)
        self.assertTrue(done.body.staged)
        self.assertEqual(await self.store.bodies.read_staged([done.body.id, BodyId(987_654)]), {done.body.id: raw})
        row = await self.fetch_row(done.uid, FetchWant.BODY_REF)
        self.assertTrue(row.ref.staged)

    async def test_message_body_is_removed_from_the_database_after_its_upload_to_s3(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        self.assertEqual(await self.store.bodies.read_staged([done.body.id]), {})
        self.assertFalse((await self.fetch_row(done.uid, FetchWant.BODY_REF)).ref.staged)
        self.assertEqual(await self.store.bodies.claim_uploads(10, LEASE), [])
        await self.store.bodies.record_uploads([done.body.id])

    async def test_empty_message_body_is_queued_for_upload_like_any_other(self) -> None:
        body = new_body(b"", fields={}, header=b"")
        (done,) = await self.insert(new_message(self.inbox, body=body))
        self.assertEqual(await self.store.bodies.read_staged([done.body.id]), {done.body.id: b""})

    async def test_body_already_in_s3_is_not_queued_for_upload(self) -> None:
        body = new_body(message("Large"), staged=False)
        (done,) = await self.insert(new_message(self.inbox, body=body))
        self.assertEqual((done.body.staged, done.body.object_key), (False, body.object_key))
        self.assertEqual(await self.store.bodies.claim_uploads(10, LEASE), [])

    async def test_concurrent_upload_jobs_never_get_the_same_body(self) -> None:
        made = {(await self.stage()).body.id for _ in range(6)}
        claims = await gather([self.store.bodies.claim_uploads(2, LEASE) for _ in range(4)])
        claimed = [upload.ref.id for claim in claims for upload in claim]
        self.assertEqual(len(claimed), len(set(claimed)))
        rest = [upload.ref.id for upload in await self.store.bodies.claim_uploads(10, LEASE)]
        self.assertEqual(sorted(claimed + rest), sorted(made))
        self.assertTrue(all(len(claim) <= 2 for claim in claims))

    async def test_claiming_a_staged_body_for_upload_returns_its_content(self) -> None:
        raw = message("Claimed")
        done = await self.stage(raw)
        (upload,) = await self.store.bodies.claim_uploads(10, LEASE)
        self.assertEqual((upload.ref, upload.data), (done.body, raw))

    async def test_uploader_can_finish_one_batch_and_claim_the_next_in_a_single_database_call(self) -> None:
        first, second = await self.stage(), await self.stage()
        (claimed,) = await self.store.bodies.claim_uploads(1, LEASE)
        self.assertEqual(claimed.ref.id, first.body.id)
        (claimed,) = await self.store.bodies.claim_uploads(10, LEASE, uploaded=[first.body.id])
        self.assertEqual(claimed.ref.id, second.body.id)
        self.assertEqual(list(await self.store.bodies.read_staged([first.body.id, second.body.id])), [second.body.id])
        self.assertFalse((await self.fetch_row(first.uid, FetchWant.BODY_REF)).ref.staged)

    async def test_batch_of_uploads_respects_its_size_limit_but_holds_at_least_one_body(self) -> None:
        made = [(await self.stage(message(f"Body {number}"))).body for number in range(4)]
        octets = made[0].size + made[1].size
        for expected in (made[:2], made[2:3], made[3:]):
            claimed = await self.store.bodies.claim_uploads(10, LEASE, octets_max=octets if expected == made[:2] else 1)
            self.assertEqual([upload.ref for upload in claimed], expected)

    async def claim_with_waiting(self, limit: int = 9, lease: float = LEASE, octets_max: int = 99_999) -> list[int]:
        """Return the sizes of the claimed bodies, while those of up to 100 octets wait for each other."""
        waiting = PackWaiting(100, quiet=3_600.0)
        claimed = await self.store.bodies.claim_uploads(limit, lease, octets_max=octets_max, waiting=waiting)
        return [upload.ref.size for upload in claimed]

    async def test_small_bodies_wait_until_they_fill_a_claim_and_a_large_one_does_not(self) -> None:
        for size in (99, 101, 100):
            await self.stage(b"x" * size)
        self.assertEqual([await self.claim_with_waiting(limit) for limit in (3, 3, 2)], [[101], [], [99, 100]])

    async def test_small_bodies_wait_until_they_have_half_the_octets_of_a_claim(self) -> None:
        for size in (40, 60):
            await self.stage(b"x" * size)
        self.assertEqual([await self.claim_with_waiting(octets_max=octets) for octets in (202, 200)], [[], [40, 60]])

    async def test_small_body_does_not_wait_after_a_lost_or_failed_upload(self) -> None:
        done = await self.stage(b"x")
        await self.store.bodies.claim_uploads(9, 0.0)
        self.assertEqual(await self.claim_with_waiting(), [1])
        await self.store.bodies.record_upload_failure([done.body.id], "slow down", 0.0)
        self.assertEqual(await self.claim_with_waiting(), [1])

    # Covers D11 of docs/develop/test-cases.md.
    async def test_upload_queue_hands_out_a_body_again_after_its_reservation_expires(self) -> None:
        await self.stage()
        self.assertEqual(len(await self.store.bodies.claim_uploads(10, 0.0)), 1)
        self.assertEqual(len(await self.store.bodies.claim_uploads(10, LEASE)), 1)
        self.assertEqual(len(await self.store.bodies.claim_uploads(10, LEASE)), 0)

    async def test_failed_upload_waits_for_its_retry_delay(self) -> None:
        done = await self.stage()
        (first,) = await self.store.bodies.claim_uploads(10, LEASE)
        await self.store.bodies.record_upload_failure([done.body.id], "503 slow down", 3600.0)
        self.assertEqual(await self.store.bodies.claim_uploads(10, LEASE), [])
        await self.store.bodies.record_upload_failure([done.body.id], "503 slow down", 0.0)
        (again,) = await self.store.bodies.claim_uploads(10, LEASE)
        self.assertGreater(again.attempts, first.attempts)

    async def test_upload_queue_reports_the_number_and_total_size_of_waiting_bodies(self) -> None:
        self.assertEqual((await self.store.bodies.read_upload_backlog())[:2], (0, 0))
        made = [(await self.stage()).body for _ in range(3)]
        count, octets, age = await self.store.bodies.read_upload_backlog()
        self.assertEqual((count, octets), (3, sum(ref.size for ref in made)))
        self.assertGreaterEqual(age, 0.0)
        await self.store.bodies.record_uploads([made[0].id])
        self.assertEqual((await self.store.bodies.read_upload_backlog())[0], 2)

    # ------------------------------------------------------------ collection

    async def test_garbage_collection_keeps_a_body_that_a_message_still_uses(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        self.assertEqual(await self.collect(), [])
        self.assertEqual([ref.id for ref in await self.list_bodies()], [done.body.id])

    async def list_bodies(self) -> list:
        """List all bodies."""
        return await self.store.checks.list_bodies(after=BodyId(0), limit=100)

    # Covers P5 of docs/develop/test-cases.md.
    async def test_expunged_message_keeps_its_body_until_the_grace_period_ends(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        await self.expunge_all()
        self.assertEqual(await self.collect(grace=3600.0), [])
        self.assertEqual(len(await self.list_bodies()), 1)
        self.assertEqual(await self.collect(), [done.body.object_key])
        self.assertEqual(await self.list_bodies(), [])

    async def test_open_session_learns_of_an_expunge_even_after_the_tombstone_is_deleted(self) -> None:
        done = await self.stage()
        known = (await self.store.mailboxes.read_changes(self.inbox, ModSeq(0))).mailbox.highest_modseq
        await self.expunge_all()
        await self.collect()
        changes = await self.store.mailboxes.read_changes(self.inbox, known)
        self.assertEqual(list(changes.columns.uids), [])
        self.assertTrue(changes.is_complete or done.uid in changes.vanished, "a view would show it for ever")
        later = await self.store.mailboxes.read_changes(self.inbox, changes.mailbox.highest_modseq)
        self.assertFalse(later.is_complete)

    # Covers D10 of docs/develop/test-cases.md.
    async def test_garbage_collection_waits_before_it_deletes_an_unreferenced_body(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        await self.expunge_all()
        self.assertEqual(await self.collect(generation=3600.0), [])
        self.assertEqual(len(await self.list_bodies()), 1)

    # Covers D10 of docs/develop/test-cases.md.
    async def test_garbage_collection_keeps_an_expunged_body_if_the_same_message_is_delivered_again(self) -> None:
        raw = message("Back again")
        done = await self.stage(raw)
        await self.store.bodies.record_uploads([done.body.id])
        await self.expunge_all()
        await self.collect(generation=3600.0)
        again = await self.stage(raw)
        self.assertEqual(again.body.id, done.body.id)
        self.assertEqual(await self.collect(), [])
        self.assertEqual([ref.object_key for ref in await self.list_bodies()], [again.body.object_key])

    # Covers D10 of docs/develop/test-cases.md.
    async def test_body_gets_a_new_object_key_if_it_is_stored_again_after_garbage_collection(self) -> None:
        raw = message("Back too late")
        done = await self.stage(raw)
        await self.store.bodies.record_uploads([done.body.id])
        await self.expunge_all()
        keys = await self.collect()
        again = await self.stage(raw)
        self.assertNotIn(again.body.object_key, keys)
        self.assertNotIn(again.body.object_key, await self.collect())
        self.assertEqual(await self.store.bodies.read_staged([again.body.id]), {again.body.id: raw})

    # Covers D10 of docs/develop/test-cases.md.
    async def test_copied_message_keeps_its_body_after_the_original_is_expunged(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        sent = (await self.read_row("Sent")).id
        await self.store.messages.copy(self.inbox, [done.uid], sent)
        await self.expunge_all()
        self.assertEqual(await self.collect(), [])
        self.assertEqual(len(await self.list_bodies()), 1)

    async def test_garbage_collection_retries_deleting_an_object_until_the_deletion_is_confirmed(self) -> None:
        done = await self.stage()
        await self.store.bodies.record_uploads([done.body.id])
        await self.expunge_all()
        keys = await self.collect()
        self.assertEqual(await self.collect(times=1), keys)
        self.assertEqual(await self.store.checks.find_known_keys([*keys, "global/none"]), set(keys))
        await self.store.bodies.record_deleted_objects(keys)
        self.assertEqual(await self.collect(times=1), [])
        self.assertEqual(await self.store.checks.find_known_keys(keys), set())

    async def test_message_with_an_identical_body_reuses_the_existing_s3_object(self) -> None:
        raw = message("Large, twice")
        first, second = new_body(raw, staged=False), new_body(raw, staged=False)
        await self.insert(new_message(self.inbox, body=first))
        (done,) = await self.insert(new_message(self.work, body=second))
        self.assertEqual(done.body.object_key, first.object_key)
        self.assertNotIn(first.object_key, await self.collect())

    # Covers D10 of docs/develop/test-cases.md.
    async def test_garbage_collection_never_deletes_a_used_body_during_concurrent_changes(self) -> None:
        chance = random.Random(7)  # noqa: S311  the same interleaving each time
        raws = [message(f"Body {number}") for number in range(5)]

        def step():
            uids = sorted(chance.sample(range(1, 30), 4))
            match chance.randrange(7):
                case 0 | 1:
                    bits = chance.choice([0, DELETED])
                    return self.store.messages.insert([new_message(self.inbox, chance.choice(raws), flags=bits)])
                case 2:
                    return self.store.messages.copy(self.inbox, uids, self.work)
                case 3:
                    return self.store.messages.move(self.work, uids, self.inbox, self.actor)
                case 4:
                    return self.store.messages.expunge(self.inbox, None, self.actor)
                case 5:
                    return self.store.bodies.record_uploads([BodyId(chance.randrange(1, 8))])
                case _:
                    return self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)

        for _ in range(25):
            await gather([step() for _ in range(3)])
            free = set(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100))
            for name, where in (("INBOX", self.inbox), ("Work", self.work)):
                rows = await self.store.messages.fetch(where, await self.read_uids(name), FetchWant.BODY_REF)
                self.assertEqual({row.ref.object_key for row in rows} & free, set())
                staged = await self.store.bodies.read_staged([row.ref.id for row in rows if row.ref.staged])
                self.assertEqual({row.ref.id for row in rows if row.ref.staged}, set(staged))
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    # ------------------------------------------------------------ audit

    async def test_consistency_check_passes_after_expunge_and_copy(self) -> None:
        await self.fill(3, flags=DELETED)
        await self.store.messages.expunge(self.inbox, [1], self.actor)
        await self.store.messages.copy(self.inbox, [2], self.work)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_list_of_stored_bodies_is_paginated_and_sorted_by_id(self) -> None:
        made = sorted([(await self.stage()).body.id for _ in range(3)])
        first = await self.store.checks.list_bodies(after=BodyId(0), limit=2)
        self.assertEqual([ref.id for ref in first], made[:2])
        rest = await self.store.checks.list_bodies(after=first[-1].id, limit=2)
        self.assertEqual([ref.id for ref in rest], made[2:])

    async def test_looking_up_a_body_by_its_hash_returns_how_many_messages_use_it(self) -> None:
        done = await self.stage(message("Twice"))
        await self.store.messages.copy(self.inbox, [done.uid], self.work)
        ref = done.body
        self.assertEqual(await self.store.checks.find_bodies_by_hash(self.account, ref.hash), [KeptBodyRow(ref, 2, 0)])
        self.assertEqual(await self.store.checks.find_bodies_by_hash(self.account, bytes(32)), [])
        await self.store.messages.remove(self.inbox, [done.uid], self.actor)
        self.assertEqual(await self.store.checks.find_bodies_by_hash(self.account, ref.hash), [KeptBodyRow(ref, 1, 1)])
        other = await self.store.accounts.create("other@example.org", None, [])
        self.assertEqual(await self.store.checks.find_bodies_by_hash(other, ref.hash), [])

    async def test_database_lists_the_bodies_whose_object_keys_are_in_a_given_range(self) -> None:
        keys = sorted([(await self.stage()).body.object_key for _ in range(3)])
        listed = await self.store.checks.list_bodies_by_key(after="", upto=None, limit=2)
        self.assertEqual([ref.object_key for ref in listed], keys[:2])
        listed = await self.store.checks.list_bodies_by_key(after=keys[0], upto=keys[1], limit=9)
        self.assertEqual([ref.object_key for ref in listed], keys[1:2])

    async def test_cleanup_of_orphaned_objects_keeps_an_object_that_a_message_still_uses(self) -> None:
        key = (await self.stage()).body.object_key
        await self.store.checks.discard_objects([key, "global/none"])
        self.assertEqual(await self.store.checks.find_known_keys([key, "global/none"]), {key, "global/none"})
        self.assertNotIn(key, await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=9))

    async def test_database_reports_which_of_the_given_object_keys_it_knows(self) -> None:
        done = await self.stage()
        key = done.body.object_key
        self.assertEqual(await self.store.checks.find_known_keys([key, "global/none"]), {key})
        self.assertEqual(await self.store.checks.find_known_keys([]), set())
