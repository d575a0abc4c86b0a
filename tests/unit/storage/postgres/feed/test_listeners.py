"""The listeners of a change feed hear what they asked for."""

from twisted.trial import unittest

from sora.core.ids import MailboxId
from sora.core.processes.events import AccountChanged, FeedLost, FeedUrgency, MailboxChanged, MailboxInvalidated
from sora.storage.postgres.feed.listeners import FeedListeners


class UrgencyTests(unittest.SynchronousTestCase):
    def test_change_feed_still_sends_other_events_if_a_subscriber_opts_out_of_message_changes(self) -> None:
        listeners = FeedListeners()
        rare: list[object] = []
        every: list[object] = []
        listeners.subscribe_to_all(rare.append, urgency=FeedUrgency.NEVER)
        listeners.subscribe_to_all(every.append)
        listeners.notify(7, 1)
        self.assertEqual((len(every), rare), (1, []))
        for change in ((7, 2, 5), (7, 0), (-3, 4)):
            listeners.notify(*change)
        listeners.notify_lost()
        self.assertEqual(rare, every[1:])
        self.assertEqual(
            [type(event) for event in rare], [MailboxChanged, MailboxInvalidated, AccountChanged, FeedLost]
        )

    def test_subscriber_gets_no_change_notifications_after_it_unsubscribes(self) -> None:
        listeners = FeedListeners()
        heard: list[object] = []
        for end in (
            listeners.subscribe(MailboxId(7), heard.append),
            listeners.subscribe_to_all(heard.append),
            listeners.subscribe_to_all(heard.append, urgency=FeedUrgency.NEVER),
        ):
            end()
            end()
        listeners.notify(7, 0)
        self.assertEqual(heard, [])
