"""Case V1: random commands of several sessions, checked against each client's own list of messages."""

from twisted.trial import unittest

from sora.core.mailbox.flags import SEEN, FlagChangeMode
from sora.mail.selected.mailbox_state_cache import MailboxStateCache
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import Actor, FlagChange, NewMessage
from tests.dialogs.script import Account, Dialog, make_numbered_message
from tests.dialogs.tracking_sessions import Sessions
from tests.dialogs.world import MemoryDialogServer
from tests.support.long import long_test
from tests.support.prepared_body import prepare_body

STEPS = 120


class ViewTests(unittest.TestCase):
    """Case V1."""

    # Covers V1 of docs/develop/test-cases.md.
    @long_test
    async def test_random_imap_commands_leave_every_session_with_a_consistent_mailbox_state(self) -> None:
        for seed in range(12):
            sessions = Sessions(seed)
            await sessions.begin()
            for step in range(STEPS):
                await sessions.step()
                if step % 20 == 19:
                    await sessions.check_all_clients()
            await sessions.check_all_clients()


class LateFeed:
    """A feed without events, as if the notification of another process's commit were still on its way."""

    def subscribe(self, mailbox: object, listener: object) -> object:
        """Ignore the listener."""
        return lambda: None

    def subscribe_to_all(self, listener: object, **_: object) -> object:
        """Ignore the listener."""
        return lambda: None


class OwnWritesTests(unittest.TestCase):
    """Case V5: a session's own write does not hide an earlier change by another process."""

    async def setUp(self) -> None:
        account = Account("demo@example.org", "secret", [], messages=[("INBOX", [], b"", make_numbered_message(1))])
        self.world = MemoryDialogServer(Dialog("own", [account], {}, (), []))
        await self.world.set_up()
        self.store = self.world.store
        self.owner = self.world.ids["demo@example.org"]
        mailbox_states = MailboxStateCache(self.store.mailboxes, LateFeed())
        self.mailbox = await mailbox_states.open(self.owner, "INBOX", claim_recent=False)
        self.changer = MessageChanger(self.store.messages)
        body = await prepare_body(
            self.world.appender, make_numbered_message(2), account=self.owner, address="a@example.org"
        )
        await self.store.messages.insert([NewMessage(self.mailbox.row.id, body)])

    async def assert_both_messages_visible(self) -> None:
        """Check that a refresh shows both messages of the store."""
        await self.mailbox.refresh()
        self.assertEqual(list(self.mailbox.version.uids), [1, 2])

    async def test_session_still_sees_new_mail_after_an_imap_store_that_changes_nothing(self) -> None:
        await self.changer.store(self.mailbox, [FlagChange((1,), FlagChangeMode.REMOVE, SEEN, ())])
        await self.assert_both_messages_visible()

    async def test_session_still_learns_of_new_mail_after_an_imap_expunge_that_removes_nothing(self) -> None:
        await self.changer.expunge(self.mailbox, None, Actor(self.owner, "demo@example.org", "imap", "s"))
        await self.assert_both_messages_visible()

    async def test_imap_store_command_does_not_make_the_session_miss_a_newly_arrived_message(self) -> None:
        await self.changer.store(self.mailbox, [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())])
        await self.assert_both_messages_visible()
