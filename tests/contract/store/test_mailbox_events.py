"""The contract of `MailboxEventStore`."""

from typing import Any

from twisted.internet.defer import Deferred

from sora.core.processes.events import EventScriptChanged, FeedEvent, MailboxChanged, ScriptEventQueued
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY, EventCause, EventMessages, MailboxEvent
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase


class MailboxEventsTests(BlockingStoreCase):
    """An account with the script `mine`, which Work may name."""

    async def setUp(self) -> None:
        await super().setUp()
        await self.store.scripts.store_script(self.account, "mine", b"keep;", count_max=10)

    async def set_script_name(self, value: bytes | None = b"mine") -> None:
        """Set or remove the name of the script for Work."""
        await self.store.annotations.write(self.work, self.account, {SCRIPT_ENTRY: value})

    async def add(self, *uids: int, name: str = "Work", **around: Any) -> None:
        """Queue the event that messages were copied into a mailbox."""
        mailbox = (await self.read_row(name)).id
        await self.store.mailbox_events.add(
            mailbox, EventCause.COPY, [EventMessages(uids)], user="bob@example.org", **around
        )

    async def claim(self, lease: float = 60.0) -> list[MailboxEvent]:
        """Claim the events that are due."""
        return list(await self.store.mailbox_events.claim(10, lease))

    async def test_imapsieve_queues_an_event_only_if_the_script_assigned_to_the_mailbox_exists(self) -> None:
        events = self.store.mailbox_events
        await self.add(1)
        self.assertEqual(
            (await events.find_scripted_mailboxes(), await events.find_scripted_mailboxes(self.work)),
            ({}, {self.work: False}),
        )
        for value in (b"other", b"", b"\xff\x00"):
            await self.set_script_name(value)
            await self.add(1, fallback="mine")
        self.assertEqual(
            (await events.find_scripted_mailboxes(), await events.find_scripted_mailboxes(self.work)),
            ({self.work: True}, {self.work: True}),
        )
        self.assertEqual(await self.claim(), [])
        await self.set_script_name()
        await self.add(3, 4, 5, 9)
        (event,) = await self.claim()
        self.assertEqual((event.mailbox, event.name, event.owner), (self.work, "Work", self.account))
        self.assertEqual((event.address, event.script, event.user), (ADDRESS, "mine", "bob@example.org"))
        self.assertEqual(
            (event.cause, event.touched, event.attempts), (EventCause.COPY, EventMessages((3, 4, 5, 9)), 0)
        )

    async def test_mailbox_without_its_own_imapsieve_script_uses_the_fallback_script(self) -> None:
        await self.add(1, fallback="mine")
        self.assertEqual([event.script for event in await self.claim()], ["mine"])

    async def test_imapsieve_events_of_one_mailbox_are_taken_from_the_queue_in_order(self) -> None:
        await self.set_script_name()
        for uids in ((1, 2, 3, 7, 8), (4,)):
            await self.add(*uids)
        await self.add(1, name="INBOX", fallback="mine")
        first, other = await self.claim()
        self.assertEqual((first.touched.uids, other.mailbox), ((1, 2, 3, 7, 8), self.inbox))
        self.assertEqual(await self.claim(), [])
        await self.store.mailbox_events.record_processed(first.id, 2, 0.0)
        (again,) = await self.claim(0.0)
        self.assertEqual((again.id, again.touched.uids, again.attempts), (first.id, (3, 7, 8), 1))
        await self.store.mailbox_events.record_processed(first.id, 3, 0.0)
        (again,) = await self.claim(0.0)
        self.assertEqual(again.touched.uids, (7, 8))
        await self.store.mailbox_events.postpone(first.id, 60.0)
        self.assertEqual(await self.claim(), [])
        await self.store.mailbox_events.record_processed(first.id, 8, 60.0)
        (last,) = await self.claim()
        self.assertEqual(last.touched.uids, (4,))

    async def test_deleting_a_mailbox_also_deletes_its_queued_imapsieve_events(self) -> None:
        await self.set_script_name()
        await self.add(1)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        self.assertEqual(await self.claim(), [])

    async def test_change_feed_announces_a_new_imapsieve_script_and_a_queued_imapsieve_event(self) -> None:
        waiting: Deferred[None] = Deferred()
        events: list[FeedEvent] = []

        def record_event(event: FeedEvent) -> None:
            if not isinstance(event, MailboxChanged):
                events.append(event)
            if isinstance(event, ScriptEventQueued):
                waiting.callback(None)

        self.addCleanup(self.store.feed.subscribe(self.work, record_event))
        await self.set_script_name()
        await self.add(1)
        await waiting
        self.assertEqual(events, [EventScriptChanged(self.work), ScriptEventQueued(self.work)])
