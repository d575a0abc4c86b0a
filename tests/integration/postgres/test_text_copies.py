"""An account searches a body that it shares with colleagues in a pack of its own."""

from typing import Any

import attrs

from sora.core.ids import MailboxId
from sora.core.search import criteria as keys
from sora.mime.describe import make_description
from sora.storage.interfaces.model import NewMessage
from tests.contract.base import FIRST, HASH
from tests.contract.mail import new_body
from tests.integration.postgres.text_pack_case import TextPackCase, make_numbered_mail

SECRET = keys.TextCriterion(keys.SearchField.BODY, "secret")


class TextCopyTests(TextPackCase):
    async def setUp(self) -> None:
        await super().setUp()
        self.policy.are_packed = True
        colleague = await self.store.accounts.create("ben@example.org", HASH, FIRST)
        self.other = (await self.store.mailboxes.find(colleague, "INBOX")).id

    async def deliver(self, number: int, *mailboxes: MailboxId) -> None:
        (raw,) = make_numbered_mail(1, number)
        body = attrs.evolve(new_body(raw, scope="firm"), description=make_description(raw))
        for mailbox in mailboxes:
            await self.insert(NewMessage(mailbox=mailbox, body=body))

    async def list_borrowed(self) -> list[bool]:
        """Return for each pack with texts of the colleague whether it is another account's."""
        return [group.is_borrowed for group in await self.store.texts.locate_texts(self.other, [1, 2])]

    async def test_copies_of_successive_messages_share_one_pack_without_other_mail(self) -> None:
        await self.deliver(0, self.inbox)
        for number in (1, 2):
            await self.deliver(number, self.inbox, self.other)
            await self.settle()
        self.assertEqual(await self.list_borrowed(), [False])
        self.assertEqual(list((await self.store.texts.list_account_packs(self.other)).values()), [2])
        self.assertEqual(await self.search(self.other, SECRET), ([1, 2], []))

    async def test_body_that_was_packed_before_it_was_shared_is_copied_after_its_first_search(self) -> None:
        await self.deliver(1, self.inbox)
        await self.settle()
        await self.deliver(1, self.other)
        self.assertEqual(await self.search(self.other, SECRET), ([1], []))
        await self.settle(delay=3_600)
        self.assertEqual(await self.list_borrowed(), [False])

    async def test_deleted_body_leaves_the_packs_of_all_accounts(self) -> None:
        await self.deliver(1, self.inbox, self.other)
        await self.settle()
        self.sql("SELECT mark_text_garbage(array_agg(id)) FROM bodies")
        await self.settle()
        self.assertEqual(self.sql("SELECT id FROM text_packs UNION ALL SELECT body_id FROM text_copies"), [])

    async def test_lost_packs_are_made_again(self) -> None:
        await self.deliver(1, self.inbox, self.other)
        await self.settle()
        await self.directory.delete(await self.list_packs())
        for _ in range(3):
            self.empty_caches()
            self.assertEqual(await self.search(self.other, SECRET), ([1], []))
            await self.settle()
        self.assertEqual(await self.list_borrowed(), [False])
        self.assertEqual(len(await self.list_packs()), 2)

    async def test_copy_without_a_source_is_given_up(self) -> None:
        await self.deliver(1, self.inbox, self.other)
        await self.settle()
        self.sql("UPDATE text_copies SET pack_id = NULL")
        self.sql("DELETE FROM packed_texts")
        await self.settle()
        self.assertEqual(self.sql("SELECT body_id FROM text_copies WHERE pack_id IS NULL"), [])

    async def test_copy_keeps_waiting_if_its_source_has_changed_meanwhile(self) -> None:
        record = self.store.texts.record_copies
        waiting = []

        async def record_late(copies: Any, *arguments: Any, **options: Any) -> None:
            patch.restore()
            await record(attrs.evolve(copies, sources=[]), *arguments, **options)
            waiting.extend(self.sql("SELECT pack_id FROM text_copies"))

        patch = self.patch(self.store.texts, "record_copies", record_late)
        await self.deliver(1, self.inbox, self.other)
        await self.settle()
        self.assertEqual(waiting, [(None,)])
        self.assertEqual(await self.list_borrowed(), [False])
