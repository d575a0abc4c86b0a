"""A tombstone keeps its body without a foreign key, even if the message leaves during garbage collection."""

from sora.core.mailbox.flags import DELETED
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import new_message
from tests.integration.database import DatabaseTests, server

LEAVE = {
    "expunge": "SELECT * FROM expunge_deleted(%(inbox)s, '{}', true, 1, 'a', 'imap', 's')",
    "move": "SELECT * FROM copy_or_move_messages("
    "%(inbox)s, NULL, %(other)s, NULL, NULL, true, 10, 1, 'a', 'imap', 's')",
    "delete": "SELECT * FROM delete_mailbox(%(account)s, 'Work', 1, 'a', 'imap', 's')",
}
COLLECT = "SELECT * FROM collect_step(3600, 0, 100)"
CONDEMN = "UPDATE bodies SET condemned_at = now() - interval '1 day'"
KEPT = """
SELECT (SELECT count(*) FROM bodies), (SELECT count(*) FROM tombstones AS t JOIN bodies AS b ON b.id = t.body_id)
"""


class RemovalDuringCollectionTests(DatabaseTests):
    async def _set_up(self) -> None:
        await super()._set_up()
        boxes = [NewMailbox("INBOX"), NewMailbox("Work"), NewMailbox("Later")]
        self.account = await self.store.accounts.create("alice@example.org", "hash", boxes)
        self.work, self.later = [(await self.store.mailboxes.find(self.account, box.name)).id for box in boxes[1:]]

    async def remove_message(self, how: str, *, commits_first: bool) -> None:
        """Remove a message before or while the collector examines a body that was condemned long ago."""
        await self.store.messages.insert([new_message(self.work, flags=DELETED)])
        leaving = server().connect(self.settings.name)
        try:
            leaving.autocommit = False
            with leaving.cursor() as cursor:
                cursor.execute(LEAVE[how], {"inbox": self.work, "other": self.later, "account": self.account})
                if commits_first:
                    leaving.commit()
                self.sql(CONDEMN)
                self.sql(COLLECT)
                leaving.commit()
        finally:
            leaving.close()

    async def test_garbage_collection_keeps_a_body_while_the_removal_of_its_message_is_uncommitted(self) -> None:
        for how, left in (("expunge", 1), ("move", 2), ("delete", 3)):
            await self.remove_message(how, commits_first=False)
            self.assertEqual(self.sql(KEPT), [(left, left)], how)

    async def test_garbage_collection_keeps_the_body_of_a_message_that_was_just_removed(self) -> None:
        for how, left in (("expunge", 1), ("move", 2), ("delete", 3)):
            await self.remove_message(how, commits_first=True)
            self.assertEqual(self.sql(KEPT), [(left, left)], how)
