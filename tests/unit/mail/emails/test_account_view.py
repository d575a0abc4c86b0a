"""A view shows all of an account's messages at one moment, however many mailboxes there are."""

from typing import Any

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import start
from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.mail.emails import account_view_cache
from sora.mail.emails.account_view_cache import AccountViewCache
from sora.mail.reading.message_reader import MessageReader
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.storage.interfaces.model import FlagChange, NewMailbox
from tests.contract.mail import new_message
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader


class AccountViewTests(unittest.SynchronousTestCase):
    """An account with some mailboxes."""

    def setUp(self) -> None:
        clock = Clock()
        self.store = BlockingStore(clock)
        boxes = [NewMailbox(name) for name in ("INBOX", "a", "b", "c")]
        self.account = self.successResultOf(self.store.accounts.create("ann@example.org", None, boxes))
        self.mailbox_states = MailboxStateCache(self.store.mailboxes, self.store.feed)
        reader = MessageReader(self.store.messages, UncachedBodyReader(self.store.bodies, MemoryObjects(clock)))
        self.views = AccountViewCache(
            self.store.mailboxes,
            self.mailbox_states,
            reader,
            self.store.thread_links,
            self.store.mailbox_contents,
            clock=clock,
            find_key=lambda: succeed(b"key"),
        )
        self.ids = {name: self.successResultOf(self.store.mailboxes.find(self.account, name)).id for name in ("a", "b")}

    def read_uids_and_flags(self) -> dict[str, tuple[list[int], list[int]]]:
        """Return UIDs and flags by mailbox."""
        view = self.successResultOf(start(self.views.read_view(self.account)))
        return {box.row.name: (list(box.version.uids), list(box.version.flags)) for box in view.mailboxes.values()}

    def insert(self, name: str) -> None:
        self.successResultOf(self.store.messages.insert([new_message(self.ids[name])]))

    def test_building_an_account_view_of_many_mailboxes_opens_only_changed_ones(self) -> None:
        self.patch(account_view_cache, "_OPENED_MAX", 2)
        for name in "ab":
            self.insert(name)
        opened: list[str] = []
        original = self.mailbox_states.open_owned

        async def record_open(account: Any, name: str, **given: Any) -> Any:
            opened.append(name)
            return await original(account, name, **given)

        self.patch(self.mailbox_states, "open_owned", record_open)
        self.assertEqual(self.read_uids_and_flags()["a"], ([1], [0]))
        self.assertEqual(self.read_uids_and_flags()["b"], ([1], [0]))
        self.assertEqual(opened, [])
        self.successResultOf(
            self.store.messages.store_flags(self.ids["a"], [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        )
        self.insert("b")
        self.assertEqual(
            self.read_uids_and_flags(), {"INBOX": ([], []), "a": ([1], [SEEN]), "b": ([1, 2], [0, 0]), "c": ([], [])}
        )
        self.assertEqual(sorted(opened), ["a", "b"])

    def test_forced_update_of_the_account_view_finds_mail_that_the_change_feed_missed(self) -> None:
        self.insert("a")
        # The feed is silent, and so says that nothing has changed.
        self.patch(self.store.mailboxes, "make_unchanged_check", lambda *_: lambda modseq: True)
        self.patch(self.store.feed, "subscribe", lambda *_: lambda: None)
        for _ in range(2):
            self.assertEqual(self.read_uids_and_flags()["a"], ([1], [0]))
        self.insert("a")
        self.assertEqual(self.read_uids_and_flags()["a"], ([1], [0]))
        self.successResultOf(start(self.views.read_latest_view(self.account, self.account)))
        self.assertEqual(self.read_uids_and_flags()["a"], ([1, 2], [0, 0]))

    def test_account_view_is_correct_even_if_it_is_larger_than_the_whole_cache(self) -> None:
        self.insert("a")
        self.insert("b")
        self.views._views.weight_max = 1
        self.assertEqual(self.read_uids_and_flags()["a"], ([1], [0]))
        self.assertEqual(len(self.views._views), 1)
        self.assertEqual(self.read_uids_and_flags()["b"], ([1], [0]))

    def test_account_view_includes_mail_that_arrives_while_the_view_is_being_built(self) -> None:
        waiting: list[Deferred[None]] = []
        original = self.store.mailboxes.read_listing

        def delayed(*args: Any, **given: Any) -> Deferred[Any]:
            gate: Deferred[None] = Deferred()
            waiting.append(gate)
            return gate.addCallback(lambda _: original(*args, **given))

        self.patch(self.store.mailboxes, "read_listing", delayed)
        first = start(self.views.read_view(self.account))
        others = [start(self.views.read_view(self.account)) for _ in range(3)]
        self.assertEqual(len(waiting), 1)
        # A cancelled reader does not block the other readers.
        first.addErrback(lambda _: None)
        first.cancel()
        self.insert("a")
        waiting[1].callback(None)
        for other in others:
            self.assertEqual(list(self.successResultOf(other).mailboxes[self.ids["a"]].version.uids), [1])
        self.assertEqual(len(waiting), 2)
