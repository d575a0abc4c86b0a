"""Tests of text packs and summaries whose sealing key was removed."""

from twisted.internet import reactor
from twisted.logger import capturedLogs

from sora.storage.interfaces.model import FetchWant
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore
from sora.storage.summaries import SummaryCodec
from tests.integration.postgres.text_pack_case import FIRST_KEY, SECOND_KEY, TextPackCase, make_numbered_mail


class RemovedKeyTests(TextPackCase):
    ring = KeyRing([FIRST_KEY])

    def restart_with_keys(self, *keys: bytes) -> None:
        self.ring = KeyRing(keys)
        self.objects = SealedObjectStore(PackingObjectStore(self.directory), self.ring, reactor=reactor)
        self.policy.summaries = SummaryCodec(lambda: self.ring, is_sealing=True)
        self.empty_caches()

    async def convert_with_key_that_is_then_removed(self) -> None:
        """Leave two bodies with the first key, whose pack and previews have the second one."""
        await self.add(self.inbox, make_numbered_mail(2), packed=False)
        await self.settle()
        self.restart_with_keys(SECOND_KEY, FIRST_KEY)
        await self.settle(converts=True)
        self.restart_with_keys(FIRST_KEY)

    async def test_preview_is_empty_only_if_its_encryption_key_was_removed(self) -> None:
        await self.convert_with_key_that_is_then_removed()
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        with capturedLogs() as events:
            listed = await self.store.messages.fetch_columns(self.inbox, [1, 2, 3], FetchWant.PREVIEW)
        self.assertEqual(listed.previews, [b"", b"", b"secret word2."])
        self.assertEqual([event.get("event") for event in events].count("preview-sealed"), 1)

    async def test_fetch_returns_no_preview_if_the_encryption_key_is_missing(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        self.policy.summaries = SummaryCodec()
        rows = await self.store.messages.fetch(self.inbox, [1], FetchWant.PREVIEW | FetchWant.ENVELOPE)
        self.assertFalse(rows[0].preview)
        self.assertIn(b"number 0", rows[0].envelope)

    async def test_text_pack_is_rebuilt_if_its_encryption_key_is_gone(self) -> None:
        await self.convert_with_key_that_is_then_removed()
        self.assertEqual(await self.search_word("word1"), ([2], []))
        former = self.sql("SELECT object_key FROM text_packs")
        await self.settle()
        self.assertNotEqual(self.sql("SELECT object_key FROM text_packs"), former)
        self.assertEqual(self.sql("SELECT bodies FROM text_packs"), [(2,)])

    async def test_text_packs_are_still_written_after_an_old_encryption_key_is_removed(self) -> None:
        await self.convert_with_key_that_is_then_removed()
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        await self.settle()
        self.assertEqual(self.sql("SELECT count(*) FROM packed_texts"), [(4,)])
