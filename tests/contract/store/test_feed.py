"""The contract of `ChangeFeed`: listeners are notified of a change once it can be read."""

from sora.core.ids import MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED, SEEN, FlagChangeMode
from sora.core.processes.events import (
    OUTGOING_QUEUE,
    AccountChanged,
    BackendChanged,
    FeedEvent,
    FeedLost,
    MailboxChanged,
    MailboxInvalidated,
    SignInsEnded,
    get_account_feed_id,
)
from sora.storage.interfaces.accounts import UID_GAP, AccountStatus
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.sessions import NewSession
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.event_recorder import EventRecorder
from tests.contract.mail import new_message
from tests.contract.store_cases import PostgresStoreCase


class FeedTests(PostgresStoreCase):
    """Listeners are notified of committed changes."""

    async def subscribe(self, *mailboxes: MailboxId) -> list[EventRecorder]:
        """Subscribe to mailboxes and return a listener for each, which hears only of later changes."""
        await self.wait_for_notices()
        listeners = []
        for mailbox in mailboxes:
            listeners.append(EventRecorder())
            self.addCleanup(self.store.feed.subscribe(mailbox, listeners[-1]))
        return listeners

    async def test_change_feed_reports_changes_of_all_mailboxes_until_the_listener_unsubscribes(self) -> None:
        followed, other = EventRecorder(), EventRecorder()
        leave = self.store.feed.subscribe_to_all(followed)
        self.addCleanup(self.store.feed.subscribe_to_all(other))
        for box in (self.inbox, self.work):
            (done,) = await self.insert(new_message(box))
            for listener in (followed, other):
                await listener.until(lambda event, done=done, box=box: event == MailboxChanged(box, done.modseq))
        leave()
        count = len(followed.events)
        (done,) = await self.insert(new_message(self.work))
        await other.until(lambda event: event == MailboxChanged(self.work, done.modseq))
        self.assertEqual(len(followed.events), count)

    async def test_change_feed_misses_no_mailbox_when_200_mailboxes_get_mail_in_one_batch(self) -> None:
        listener = EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(listener))
        boxes = [(await self.store.mailboxes.create(self.account, NewMailbox(f"Box {n}"))).id for n in range(200)]
        done = await self.insert(*[new_message(box) for box in boxes])
        for box, one in zip(boxes, done, strict=True):
            await listener.until(lambda event, box=box, one=one: event == MailboxChanged(box, one.modseq))

    async def test_ending_a_login_session_sends_a_change_notification_for_the_account(self) -> None:
        secret = (await self.store.accounts.find_login_account(ADDRESS)).credentials[0].id
        new = NewSession(id="one", account=self.account, credential=secret, client="", peer="")
        await self.store.sessions.add(new, generation=2**62, lifetime=60.0, count_max=10)
        [listener] = await self.subscribe(get_account_feed_id(self.account))
        await self.store.sessions.end(self.account, "one")
        await listener.until(lambda event: event == AccountChanged(self.account))

    async def test_subscriber_to_the_outgoing_queue_is_not_notified_of_mailbox_changes(self) -> None:
        sender, follower = (await self.subscribe(OUTGOING_QUEUE))[0], EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(follower))
        (done,) = await self.insert(new_message(self.inbox))
        await follower.until(lambda event: event == MailboxChanged(self.inbox, done.modseq))
        self.assertEqual(sender.events, [])

    async def test_change_feed_announces_account_changes_such_as_a_new_password(self) -> None:
        accounts, credentials = self.store.accounts, self.store.credentials
        changed = AccountChanged(self.account)
        phone = NewCredential(hash=HASH, name="phone")
        for step in (
            lambda: accounts.set_password(self.account, HASH + "1"),
            lambda: credentials.add(self.account, phone, count_max=9),
            lambda: accounts.add_alias(self.account, "other@example.org"),
            lambda: accounts.remove_alias(self.account, "other@example.org"),
            lambda: accounts.set_status(self.account, AccountStatus.SUSPENDED),
        ):
            (listener,) = await self.subscribe(get_account_feed_id(self.account))
            await step()
            await listener.until(lambda event: event == changed)
        main, app = (await accounts.find_login_account(ADDRESS)).credentials
        (listener,) = await self.subscribe(get_account_feed_id(self.account))
        await accounts.replace_hash(main.id, main.hash, HASH)
        await listener.until(lambda event: event == changed)
        (listener,) = await self.subscribe(get_account_feed_id(self.account))
        await credentials.revoke(self.account, app.id)
        await listener.until(lambda event: event == changed)

    async def test_change_feed_announces_an_edit_of_a_sieve_script_only_if_the_script_is_active(self) -> None:
        scripts, (listener,) = self.store.scripts, await self.subscribe(get_account_feed_id(self.account))
        changed = AccountChanged(self.account)
        steps = (
            (lambda: scripts.store_script(self.account, "a", b"keep;", count_max=5), []),
            (lambda: scripts.activate(self.account, "a"), [changed]),
            (lambda: scripts.store_script(self.account, "a", b"stop;", count_max=5), [changed]),
            (lambda: scripts.store_script(self.account, "b", b"keep;", count_max=5), []),
            (lambda: scripts.store_script(self.account, "b", b"stop;", count_max=5), []),
            (lambda: scripts.activate(self.account, None), [changed]),
        )
        for number, (step, expected) in enumerate(steps):
            listener.events.clear()
            await step()
            await self.wait_for_notices()
            self.assertEqual(listener.events, expected, f"step {number}")

    async def test_every_kind_of_mailbox_change_sends_a_notification_with_the_new_modseq(self) -> None:
        (listener,) = await self.subscribe(self.inbox)
        for step in (
            lambda: self.fill(1),
            lambda: self.change([1], FlagChangeMode.ADD, SEEN | DELETED),
            lambda: self.store.messages.copy(self.inbox, [1], self.inbox),
            lambda: self.store.messages.expunge(self.inbox, [1], self.actor),
            lambda: self.store.messages.move(self.inbox, [2], self.work, self.actor),
        ):
            before = (await self.read_row()).highest_modseq
            await step()
            after = (await self.read_row()).highest_modseq
            self.assertGreater(after, before)
            await listener.until(lambda event, after=after: event == MailboxChanged(self.inbox, after))

    async def test_new_message_is_readable_as_soon_as_its_change_notification_arrives(self) -> None:
        (listener,) = await self.subscribe(self.inbox)
        (uid,) = await self.fill(1)
        await listener.until(lambda event: isinstance(event, MailboxChanged))
        changes = await self.store.mailboxes.read_changes(self.inbox, ModSeq(listener.events[0].modseq - 1))
        self.assertIn(uid, changes.columns.uids)

    async def test_subscriber_to_one_mailbox_is_not_notified_of_changes_in_other_mailboxes(self) -> None:
        inbox, work = await self.subscribe(self.inbox, self.work)
        await self.fill(1)
        await self.fill(1, self.work)
        await work.until(lambda event: event.mailbox == self.work)
        self.assertEqual({event.mailbox for event in work.events}, {self.work})
        await inbox.until(lambda event: event.mailbox == self.inbox)
        self.assertEqual({event.mailbox for event in inbox.events}, {self.inbox})

    async def test_moving_a_message_sends_change_notifications_for_both_mailboxes(self) -> None:
        await self.fill(1)
        inbox, work = await self.subscribe(self.inbox, self.work)
        await self.store.messages.move(self.inbox, [1], self.work, self.actor)
        for listener, name in ((inbox, "INBOX"), (work, "Work")):
            modseq = (await self.read_row(name)).highest_modseq
            await listener.until(lambda event, modseq=modseq: event.modseq == modseq)

    async def test_change_feed_announces_both_the_source_and_the_target_mailbox_of_an_imap_replace(self) -> None:
        (uid,) = await self.fill(1)
        inbox, work = await self.subscribe(self.inbox, self.work)
        await self.store.messages.replace(self.inbox, uid, new_message(self.work), self.actor)
        for listener, name in ((inbox, "INBOX"), (work, "Work")):
            modseq = (await self.read_row(name)).highest_modseq
            await listener.until(lambda event, modseq=modseq: event.modseq == modseq)

    async def test_deleting_a_mailbox_announces_that_it_is_invalid(self) -> None:
        (listener,) = await self.subscribe(self.work)
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        await listener.until(lambda event: event == MailboxInvalidated(self.work))

    async def test_change_notifications_of_a_mailbox_arrive_in_modseq_order(self) -> None:
        (listener,) = await self.subscribe(self.inbox)
        for _ in range(10):
            await self.fill(2)
        highest = (await self.read_row()).highest_modseq
        await listener.until(lambda event: event.modseq == highest)
        modseqs = [event.modseq for event in listener.events]
        self.assertEqual(modseqs, sorted(modseqs))

    async def test_unsubscribing_from_change_notifications_does_not_affect_other_subscribers(self) -> None:
        gone, stays = EventRecorder(), EventRecorder()
        cancel = self.store.feed.subscribe(self.inbox, gone)
        self.addCleanup(self.store.feed.subscribe(self.inbox, stays))
        cancel()
        await self.fill(1)
        await stays.until(lambda event: isinstance(event, MailboxChanged))
        self.assertEqual(gone.events, [])

    async def test_subscriber_to_change_notifications_may_unsubscribe_inside_its_callback(self) -> None:
        listener = EventRecorder()

        def once(event: FeedEvent) -> None:
            cancel()
            listener(event)

        cancel = self.store.feed.subscribe(self.inbox, once)
        self.addCleanup(self.store.feed.subscribe(self.inbox, listener))
        await self.fill(1)
        highest = (await self.read_row()).highest_modseq
        await listener.until(lambda event: event.modseq == highest)
        await self.fill(1)
        await listener.until(lambda event: event.modseq > highest)

    async def test_changing_the_mailboxes_of_one_account_does_not_notify_other_accounts(self) -> None:
        other = await self.store.accounts.create("other@example.org", HASH, FIRST)
        heard, elsewhere = await self.subscribe(get_account_feed_id(self.account), get_account_feed_id(other))
        mailboxes, account = self.store.mailboxes, self.account
        for change in (
            lambda: mailboxes.create(account, NewMailbox("a")),
            lambda: mailboxes.rename(account, "a", "b"),
            lambda: mailboxes.subscribe(account, "b"),
            lambda: mailboxes.unsubscribe(account, "b"),
            lambda: mailboxes.delete(account, "b", self.actor),
        ):
            heard.events.clear()
            await change()
            await self.wait_for_notices()
            self.assertIn(AccountChanged(account), heard.events)
        self.assertEqual(elsewhere.events, [])

    async def test_assigning_an_account_to_another_backend_sends_one_change_notification(self) -> None:
        heard = EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(heard))
        await self.store.accounts.set_backend(self.account, "")
        self.assertEqual((await self.store.accounts.find_login_account(ADDRESS)).backend, "")
        await self.store.accounts.set_backend(self.account, "mail2")
        wanted = BackendChanged(self.account)
        await self.wait_for_notices()
        self.assertEqual(heard.events.count(wanted), 1)
        self.assertEqual((await self.store.accounts.find_login_account(ADDRESS)).backend, "mail2")
        self.assertEqual((await self.store.accounts.read_account(ADDRESS)).backend, "mail2")

    async def test_account_can_be_moved_to_another_backend_only_while_it_is_paused(self) -> None:
        heard = EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(heard))
        accounts, wanted = (
            self.store.accounts,
            BackendChanged(self.account),
        )
        self.assertFalse(await accounts.move_to_backend(self.account, "mail2", is_served_here=True))
        uid_next = (await self.store.mailboxes.find(self.account, "INBOX")).uid_next
        await accounts.pause(self.account, 30)
        await heard.until(lambda event: event == wanted)
        self.assertTrue(29 < (await accounts.find_login_account(ADDRESS)).paused_for <= 30)
        self.assertTrue(await accounts.move_to_backend(self.account, "mail2", is_served_here=True))
        found, row = await accounts.find_login_account(ADDRESS), await accounts.read_account(ADDRESS)
        self.assertEqual((found.paused_for, found.backend, row.moved_at is not None), (0, "mail2", True))
        self.assertEqual((await self.store.mailboxes.find(self.account, "INBOX")).uid_next, uid_next + UID_GAP)
        await accounts.pause(self.account, 30)
        await accounts.pause(self.account, 0)
        await accounts.pause(self.account, 30, only_if_paused=True)
        self.assertEqual((await accounts.find_login_account(ADDRESS)).paused_for, 0)
        await accounts.pause(self.account, 30)
        self.assertTrue(await accounts.move_to_backend(self.account, "", is_served_here=False))
        self.assertIsNone((await accounts.read_account(ADDRESS)).moved_at)

    async def test_change_feed_announces_a_request_to_close_the_connections_of_an_account(self) -> None:
        heard = EventRecorder()
        self.addCleanup(self.store.feed.subscribe_to_all(heard))
        generation = await self.store.accounts.disconnect(self.account)
        wanted = SignInsEnded(self.account, generation)
        await heard.until(lambda event: event == wanted)

    async def test_every_subscriber_is_told_when_the_change_feed_is_interrupted(self) -> None:
        inbox, work = await self.subscribe(self.inbox, self.work)
        self.store.feed.notify_lost()
        self.assertEqual((inbox.events, work.events), ([FeedLost()], [FeedLost()]))
