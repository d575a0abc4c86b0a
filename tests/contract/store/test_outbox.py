"""The contract of the outgoing queue, and of deliveries that also queue messages."""

from collections.abc import Sequence

import attrs

from sora.core.errors import NoSuchMailbox, OverQuota
from sora.core.ids import MailboxId, PermanentId
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.forwards import ForwardTarget, MemberCopy
from sora.storage.interfaces.model import FetchWant, NewMailbox, RetryCheck
from sora.storage.interfaces.outbox import DsnOptions, NewOutgoing, OutboxState, OutgoingReason, RememberedKey
from tests.contract.mail import message, new_body, new_message
from tests.contract.outbox import outgoing
from tests.contract.store_cases import BlockingStoreCase


class OutboxTests(BlockingStoreCase):
    """The queue of a store, also with deliveries that queue messages."""

    async def setUp(self) -> None:
        await super().setUp()
        self.outbox = self.store.outbox

    async def add(self, *messages: NewOutgoing) -> list[int]:
        """Queue messages and return the ids of the new ones."""
        before = {row.id for row in await self.outbox.list_messages(limit=1000)}
        await self.outbox.add(messages)
        return [row.id for row in await self.outbox.list_messages(limit=1000) if row.id not in before]

    async def test_outgoing_queue_hands_out_each_message_unchanged_and_only_once(self) -> None:
        dsn_options = DsnOptions(notify="FAILURE", ret="HDRS", by="600;R")
        await self.add(outgoing(dsn_options=dsn_options), outgoing("c@example.net", sender="", lifetime=60.0))
        first, second = await self.outbox.claim(10, 60.0)
        self.assertEqual(
            (first.recipient, first.sender, first.head, first.dsn_options, first.attempts, first.expires_at),
            ("b@example.net", "a@example.org", b"Subject: x\r\n\r\n\0\xff", dsn_options, 0, None),
        )
        self.assertEqual((second.sender, second.state), ("", OutboxState.PROCESSING))
        self.assertEqual((second.expires_at - second.created_at).total_seconds(), 60.0)
        self.assertEqual(await self.outbox.claim(10, 60.0), [])

    async def test_queued_message_can_be_claimed_again_after_its_lock_expires(self) -> None:
        (id,) = await self.add(outgoing())
        await self.outbox.claim(10, 0.0)
        self.assertEqual([row.id for row in await self.outbox.claim(10, 60.0)], [id])

    async def test_sent_message_is_removed_from_the_outgoing_queue(self) -> None:
        first, second = await self.add(outgoing(), outgoing())
        await self.outbox.claim(1, 60.0)
        await self.outbox.record_sent([first, first])
        self.assertEqual([row.id for row in await self.outbox.list_messages()], [second])
        self.assertIsNone(await self.outbox.find_message(first))

    async def test_deferred_outgoing_message_is_not_retried_before_its_delay_ends(self) -> None:
        late, soon = await self.add(outgoing(), outgoing())
        await self.outbox.claim(2, 60.0)
        await self.outbox.postpone(late, "450 later", 3600.0)
        await self.outbox.postpone(soon, "450 soon", 0.0)
        (row,) = await self.outbox.claim(10, 60.0)
        self.assertEqual((row.id, row.attempts, row.error), (soon, 1, "450 soon"))
        self.assertEqual((await self.outbox.find_message(late)).state, OutboxState.PENDING)

    async def test_outgoing_queue_counts_no_attempt_when_a_claimed_message_is_released_unsent(self) -> None:
        first, second = await self.add(outgoing(), outgoing())
        await self.outbox.claim(2, 60.0)
        await self.outbox.release([first, 10**9])
        await self.outbox.release([second], 3600.0, error="no relay")
        (row,) = await self.outbox.claim(10, 60.0)
        self.assertEqual((row.id, row.attempts, row.tried_at, row.error), (first, 0, None, None))
        waiting = await self.outbox.find_message(second)
        self.assertEqual((waiting.state, waiting.error), (OutboxState.PENDING, "no relay"))

    async def test_only_a_manual_retry_resets_the_first_attempt_time_of_queued_mail(self) -> None:
        (id,) = await self.add(outgoing())
        await self.outbox.postpone(id, "450 later", 0.0)
        tried = (await self.outbox.find_message(id)).tried_at
        assert tried is not None
        await self.outbox.postpone(id, "450 later", 0.0)
        self.assertEqual((await self.outbox.find_message(id)).tried_at, tried)
        await self.outbox.retry([id])
        self.assertIsNone((await self.outbox.find_message(id)).tried_at)

    async def test_extending_the_lease_on_an_outgoing_message_prevents_a_second_claim(self) -> None:
        (id,) = await self.add(outgoing())
        await self.outbox.claim(1, 0.0)
        await self.outbox.extend([id, 10**9], 60.0)
        self.assertEqual(await self.outbox.claim(1, 60.0), [])
        await self.outbox.release([id])
        await self.outbox.extend([id], 60.0)
        self.assertEqual([row.id for row in await self.outbox.claim(1, 60.0)], [id])

    async def test_outgoing_queue_pauses_mail_only_for_the_recipient_domain_that_fails(self) -> None:
        ids = await self.add(*[outgoing(f"{name}@Dead.example") for name in "abc"], outgoing("x@alive.example"))
        for id in ids[:2]:
            await self.outbox.postpone(id, "451 no", 0.0, pauses=(-1.0, 3600.0))
        self.assertEqual([row.id for row in await self.outbox.claim(10, 60.0)], [ids[3]])
        dead, alive = await self.outbox.list_destinations()
        self.assertEqual((dead.name, dead.waiting, dead.failures, dead.error), ("dead.example", 3, 2, "451 no"))
        self.assertGreater(dead.paused_until, dead.failing_since)
        self.assertEqual((alive.name, alive.waiting, alive.failures), ("alive.example", 1, 0))
        await self.outbox.record_sent([ids[0]])
        self.assertEqual({row.id for row in await self.outbox.claim(10, 60.0)}, {ids[1], ids[2]})

    async def test_manual_retry_resumes_outgoing_mail_to_a_paused_domain(self) -> None:
        first, second = await self.add(outgoing(), outgoing())
        await self.outbox.postpone(first, "451 no", 3600.0, pauses=(3600.0,))
        self.assertEqual(await self.outbox.claim(10, 60.0), [])
        await self.outbox.retry([first])
        self.assertEqual({row.id for row in await self.outbox.claim(10, 60.0)}, {first, second})

    async def test_outgoing_queue_skips_mail_for_destinations_that_are_marked_as_busy(self) -> None:
        ids = await self.add(outgoing("a@slow.example"), outgoing("b@SLOW.example"), outgoing("c@quick.example"))
        self.assertEqual([row.id for row in await self.outbox.claim(10, 60.0, busy=["slow.example"])], ids[2:])
        self.assertEqual(await self.outbox.claim(10, 60.0, training_only=True), [])

    async def test_outgoing_queue_clears_the_error_status_of_the_relay_once_a_message_is_sent(self) -> None:
        await self.outbox.record_relay_state("connection refused", 30.0)
        await self.outbox.record_relay_state("connection refused", 60.0)
        (id,) = await self.add(outgoing())
        relay, _ = await self.outbox.list_destinations()
        self.assertEqual((relay.name, relay.waiting, relay.failures, relay.error), ("", 0, 2, "connection refused"))
        self.assertEqual(len(await self.outbox.claim(10, 60.0)), 1)
        await self.outbox.record_sent([id])
        self.assertEqual(await self.outbox.list_destinations(), [])
        await self.outbox.record_relay_state("connection refused", 30.0)
        await self.outbox.record_relay_state(None)
        self.assertEqual(await self.outbox.list_destinations(), [])

    async def test_only_one_bounce_is_queued_if_an_outgoing_message_is_marked_as_failed_twice(self) -> None:
        (id,) = await self.add(outgoing())
        report = outgoing("a@example.org", sender="", reason=OutgoingReason.REPORT)
        await self.outbox.give_up(id, "550 no", report)
        await self.outbox.give_up(id, "550 no", report)
        await self.outbox.postpone(id, "too late", 0.0)
        failed, reported = await self.outbox.list_messages()
        self.assertEqual((failed.state, failed.error, failed.attempts), (OutboxState.FAILED, "550 no", 1))
        self.assertEqual((reported.reason, reported.recipient), (OutgoingReason.REPORT, "a@example.org"))
        self.assertEqual([row.id for row in await self.outbox.claim(10, 60.0)], [reported.id])

    async def test_listing_of_the_outgoing_queue_is_paginated_and_can_be_filtered_by_state(self) -> None:
        ids = await self.add(*[outgoing(f"{number}@example.net") for number in range(5)])
        await self.outbox.give_up(ids[1], "no")
        self.assertEqual([row.id for row in await self.outbox.list_messages(after=ids[0], limit=2)], ids[1:3])
        pending = await self.outbox.list_messages(state=OutboxState.PENDING, after=ids[0])
        self.assertEqual([row.id for row in pending], ids[2:])
        self.assertEqual([row.id for row in await self.outbox.list_messages(state=OutboxState.FAILED)], [ids[1]])

    async def test_manual_retry_requeues_failed_and_deferred_outgoing_mail(self) -> None:
        first, second, third = await self.add(outgoing(), outgoing(), outgoing())
        await self.outbox.give_up(first, "no")
        await self.outbox.give_up(second, "no")
        await self.outbox.postpone(third, "later", 3600.0)
        self.assertEqual(await self.outbox.retry([first, third, 10**9]), 2)
        self.assertEqual({row.id: row.attempts for row in await self.outbox.claim(10, 60.0)}, {first: 0, third: 0})
        self.assertEqual(await self.outbox.retry(None), 1)

    async def test_outgoing_queue_can_delete_messages_by_id_or_by_age(self) -> None:
        first, second, third = await self.add(outgoing(), outgoing(), outgoing())
        self.assertEqual(await self.outbox.delete([first, 10**9]), 1)
        await self.outbox.give_up(second, "no")
        self.assertEqual(await self.outbox.delete_expired(failed=3600.0), 0)
        self.assertEqual(await self.outbox.delete_expired(failed=-1.0), 1)
        self.assertEqual([row.id for row in await self.outbox.list_messages()], [third])

    async def test_outgoing_queue_counts_the_messages_in_each_state(self) -> None:
        ids = await self.add(outgoing(), outgoing(), outgoing())
        await self.outbox.claim(1, 60.0)
        await self.outbox.give_up(ids[2], "no")
        found = await self.outbox.count_backlog()
        self.assertEqual((found.pending, found.processing, found.failed, found.octets), (1, 1, 1, 2 * 16))
        self.assertGreaterEqual(found.oldest, 0.0)

    def make_key(self, key: bytes, seconds: float = 60.0, *, again: bool = False) -> RememberedKey:
        """Return a key to remember."""
        return RememberedKey(self.account, key.ljust(32, b"."), seconds, again)

    async def find_remembered(self, *keys: bytes) -> Sequence[bytes]:
        """Return the keys that are remembered."""
        found = await self.store.scripts.find_remembered_keys(self.account, [key.ljust(32, b".") for key in keys])
        return sorted(key.rstrip(b".") for key in found)

    async def test_one_database_call_stores_the_delivered_copies_and_queues_the_outgoing_mail(self) -> None:
        raw = message("Twice")
        body = new_body(raw)
        done = await self.outbox.insert_and_queue(
            [
                new_message(self.inbox, raw, body=body, retry_check=RetryCheck("Delivered-To: a", 60.0)),
                new_message(self.work, raw, body=body),
            ],
            [outgoing(account=self.account, body=body, head=b"X-Loop: 1\r\n")],
            [self.make_key(b"seen")],
        )
        self.assertEqual([one.uid for one in done], [1, 1])
        (row,) = await self.outbox.claim(10, 60.0)
        assert row.body is not None
        self.assertEqual((row.head, row.body.hash, row.size), (b"X-Loop: 1\r\n", body.hash, len(raw) + 11))
        self.assertEqual((await self.store.bodies.read_staged([row.body.id]))[row.body.id], raw)
        self.assertEqual(await self.find_remembered(b"seen", b"other"), [b"seen"])

    async def test_known_key_that_marks_a_duplicate_stores_and_queues_nothing(self) -> None:
        key = attrs.evolve(self.make_key(b"filed"), marks_duplicate=True)
        for is_duplicate in (False, True):
            [done] = await self.outbox.insert_and_queue([new_message(self.inbox, message("Once"))], [outgoing()], [key])
            self.assertEqual(done.is_duplicate, is_duplicate)
        self.assertEqual((len(await self.read_uids()), len(await self.outbox.list_messages())), (1, 1))

    # Covers D3 of docs/develop/test-cases.md.
    async def test_duplicate_delivery_queues_no_additional_outgoing_mail(self) -> None:
        for _ in range(2):
            raw = message("Again")
            done = await self.outbox.insert_and_queue(
                [
                    new_message(self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 60.0)),
                    new_message(self.work, raw),
                ],
                [outgoing()],
            )
        self.assertEqual([one.is_duplicate for one in done], [True, True])
        self.assertEqual((len(await self.read_uids()), len(await self.read_uids("Work"))), (1, 1))
        self.assertEqual(len(await self.outbox.list_messages()), 1)

    async def test_copy_for_members_is_claimed_without_a_relay_and_while_its_domain_is_paused(self) -> None:
        target = ForwardTarget("a@example.org", PermanentId("8d1c8f0e-0000-4000-8000-000000000001"))
        copy = MemberCopy(token="t", targets=(target,), original_recipient="é@x", envelope=("", "?"), fallback=target)
        await self.outbox.add(
            [outgoing(), attrs.evolve(outgoing(), member_copy=attrs.evolve(copy, envelope=("\0", "\udc80")))]
        )
        first, _ = await self.outbox.list_messages()
        await self.outbox.postpone(first.id, "away", 0.0, pauses=[600.0])
        (claimed,) = await self.outbox.claim(5, 60.0, training_only=True)
        self.assertEqual(claimed.member_copy, copy)
        self.assertEqual(await self.outbox.claim(5, 60.0), [])

    async def test_delivery_that_fails_stores_no_copy_and_queues_no_outgoing_mail(self) -> None:
        gone = MailboxId(10**9)
        with self.assertRaises(NoSuchMailbox):
            await self.outbox.insert_and_queue(
                [new_message(self.inbox), new_message(gone)], [outgoing()], [self.make_key(b"k")]
            )
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=1))
        with self.assertRaises(OverQuota):
            await self.outbox.insert_and_queue([new_message(self.inbox), new_message(self.work)], [outgoing()])
        self.assertEqual(
            (await self.read_uids(), await self.outbox.list_messages(), await self.find_remembered(b"k")), ([], [], [])
        )

    async def test_garbage_collection_keeps_the_body_of_a_queued_redirect(self) -> None:
        body = new_body(message("On"))
        await self.outbox.insert_and_queue([], [outgoing(body=body)])
        for _ in range(2):
            self.assertEqual(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100), [])
        (row,) = await self.outbox.claim(1, 60.0)
        await self.outbox.record_sent([row.id])
        await self.store.bodies.record_uploads([row.body.id])
        await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100)
        self.assertEqual(
            await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100), [body.object_key]
        )

    async def test_outgoing_queue_drops_duplicates_within_the_deduplication_window(self) -> None:
        answer = outgoing(account=self.account, once=self.make_key(b"to b"))
        await self.outbox.insert_and_queue([], [answer])
        await self.outbox.insert_and_queue([], [answer, outgoing(account=self.account, once=self.make_key(b"to c"))])
        for seconds in (-1.0, 60.0, 60.0):
            await self.outbox.add([attrs.evolve(answer, once=self.make_key(b"short", seconds))])
        self.assertEqual(len(await self.outbox.list_messages()), 4)

    async def test_outgoing_queue_forgets_an_expired_deduplication_key(self) -> None:
        await self.outbox.insert_and_queue(
            [], [], [self.make_key(b"old", -1.0), self.make_key(b"new"), self.make_key(b"new", -1.0)]
        )
        self.assertEqual(await self.find_remembered(b"old", b"new"), [b"new"])
        await self.outbox.insert_and_queue([], [], [self.make_key(b"new", -1.0, again=True)])
        self.assertEqual(await self.find_remembered(b"new"), [])

    async def test_moving_mail_into_or_out_of_junk_triggers_spam_training_if_enabled(self) -> None:
        junk, trash = [
            (await self.store.mailboxes.create(self.account, NewMailbox(name, special_use=f"\\{name}"))).id
            for name in ("Junk", "Trash")
        ]
        messages, actor = self.store.messages, self.actor
        (uid,) = await self.fill(1)
        await messages.copy(self.inbox, [uid], junk)
        self.assertEqual(await self.outbox.list_messages(), [])
        await self.outbox.set_training(True)
        await messages.move(self.inbox, [uid], junk, actor)
        await messages.copy(junk, [1], self.work)
        await messages.move(junk, [1], trash, actor)
        await messages.move(self.work, [1], trash, actor)
        spam, ham = await self.outbox.list_messages()
        self.assertEqual(
            [(one.reason, one.recipient) for one in (spam, ham)],
            [(OutgoingReason.SPAM, "spam"), (OutgoingReason.HAM, "ham")],
        )
        assert spam.body is not None
        row = await self.fetch_row(2, FetchWant.BODY_REF, mailbox=junk)
        self.assertEqual((spam.account, spam.head, spam.body.id), (self.account, row.trace, row.ref.id))
        await self.outbox.set_training(False)
        await messages.move(junk, [2], self.inbox, actor)
        self.assertEqual(len(await self.outbox.list_messages()), 2)
