"""Tests of text packs: a mailbox whose texts are packed answers as one whose texts are in PostgreSQL."""

from pathlib import Path

from twisted.internet.defer import fail

from sora.core.errors import BodyUnavailable
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.jobs import text_pack_access, text_packing
from sora.mime.describe import make_description
from sora.storage.interfaces.model import FetchWant
from sora.storage.seal import KeyRing
from sora.storage.summaries import SummaryCodec
from tests.integration.postgres.text_pack_case import MAIL, SEARCHES, TRACE, TextPackCase, make_numbered_mail
from tests.support.long import long_test


class AnswerTests(TextPackCase):
    @long_test
    async def test_search_results_are_the_same_before_and_after_texts_are_moved_into_a_text_pack(self) -> None:
        await self.add(self.work, MAIL, packed=False)
        await self.add(self.inbox, MAIL, packed=True)
        expected = await self.read_everything(self.work)
        self.assertEqual(expected[SEARCHES[0]], ([1, 5], [6]))
        self.assertEqual(self.sql("SELECT count(*) FROM body_texts"), [(len(MAIL),)])
        await self.assert_same_answers(expected)
        await self.settle()
        self.assertEqual(self.sql("SELECT count(*) FROM waiting_texts"), [(0,)])
        await self.assert_same_answers(expected)
        self.empty_caches()
        await self.assert_same_answers(expected)

    @long_test
    async def test_mail_stays_searchable_after_its_text_moves_from_postgresql_to_a_text_pack(self) -> None:
        await self.add(self.inbox, MAIL, packed=False)
        expected = await self.read_everything(self.inbox)
        await self.settle()
        self.assertEqual(await self.list_packs(), [])
        await self.settle(converts=True)
        self.assertEqual(self.sql("SELECT count(*) FROM body_texts"), [(0,)])
        self.assertEqual(self.sql("SELECT count(*) FROM bodies WHERE header IS NOT NULL OR preview <> ''"), [(0,)])
        self.empty_caches()
        await self.assert_same_answers(expected)

    async def test_search_ignores_the_outdated_text_in_a_text_pack_after_a_message_is_reparsed(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle()
        self.sql("UPDATE bodies SET description = 0")
        [(body,)] = self.sql("SELECT min(id) FROM bodies")
        self.policy.are_packed = False
        await self.store.descriptions.replace_descriptions([(body, make_description(b"\r\nbetter"))])
        self.assertEqual([await self.search_word(word) for word in ("better", "secret")], [([1], []), ([2], [])])
        self.sql("UPDATE bodies SET description = 0")
        self.policy.are_packed = True
        await self.store.descriptions.replace_descriptions([(body, make_description(make_numbered_mail(1)[0]))])
        await self.settle()
        self.assertEqual([await self.search_word(word) for word in ("better", "secret")], [([], []), ([1, 2], [])])

    async def test_list_of_expunged_messages_shows_the_envelope_even_if_the_header_is_in_a_text_pack(self) -> None:
        await self.add(self.inbox, MAIL[:2], packed=True)
        await self.change([1], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        [deleted] = await self.store.recoveries.list_expunged_messages(self.account, limit=9)
        self.assertEqual((deleted.envelope, deleted.sender[:3]), (make_description(MAIL[0]).envelope, "bob"))


class OutageTests(TextPackCase):
    async def test_text_search_covers_only_recent_mail_during_an_s3_outage(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle()
        self.empty_caches()
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        await self.settle(delay=3_600)
        await self.add(self.inbox, make_numbered_mail(2, 4), packed=True)
        self.stop_object_store()
        self.assertEqual(await self.search_word("secret"), ([3, 4, 5, 6], [1, 2]))
        listed = await self.store.messages.fetch_columns(self.inbox, [1, 3, 5], FetchWant.HEADER)
        self.assertEqual([header is None for header in listed.headers], [True, False, False])
        want = FetchWant.HEADER | FetchWant.MAIN_FIELDS_ONLY | FetchWant.PREVIEW
        listed = await self.store.messages.fetch_columns(self.inbox, [1], want)
        self.assertEqual(
            (listed.headers, listed.previews), ([TRACE + b"Subject: number 0\r\n\r\n"], [b"secret word0."])
        )
        with self.assertRaises(BodyUnavailable):
            await self.store.messages.read_search_column(self.inbox, "subject", after=0, uid_max=9, limit=9)
        with self.assertRaises(BodyUnavailable):
            await self.store.text_indexes.read_texts(self.inbox, after=0, limit=9, octets_max=999)

    async def test_damaged_or_missing_text_pack_is_rebuilt(self) -> None:
        await self.add(self.inbox, make_numbered_mail(3), packed=True)
        await self.settle()
        for damage in (Path.unlink, lambda file: file.write_bytes(file.read_bytes()[:-1] + b"?")):
            [(key,)] = self.sql("SELECT object_key FROM text_packs")
            damage(next((self.folder / "objects").rglob(f"*{key[-20:]}*")))
            self.empty_caches()
            self.assertEqual(await self.search_word("word1"), ([2], []))
            await self.settle()
            await self.collect()
            self.assertEqual([(key,) for key in await self.list_packs()], self.sql("SELECT object_key FROM text_packs"))
            self.assertNotIn(key, await self.list_packs())

    async def test_job_that_builds_text_packs_continues_after_an_unreadable_body(self) -> None:
        await self.add(self.inbox, make_numbered_mail(3), packed=True)
        await self.settle(delay=3_600)
        await self.objects.delete(self.sql("SELECT object_key FROM bodies ORDER BY id LIMIT 1")[0])
        self.sql("UPDATE waiting_texts SET due_at = now()")
        self.empty_caches()
        await self.settle()
        self.assertEqual(self.sql("SELECT has_failed FROM waiting_texts"), [(True,)])
        self.assertEqual(await self.search_word("secret"), ([2, 3], [1]))

    async def test_search_indexer_distinguishes_a_lost_message_body_from_an_s3_outage(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle(delay=3_600)
        await self.objects.delete(self.sql("SELECT object_key FROM bodies ORDER BY id LIMIT 1")[0])
        self.empty_caches()
        texts = await self.store.text_indexes.read_texts(self.inbox, after=0, limit=9, octets_max=999)
        self.assertEqual([one.text is None for one in texts], [True, False])
        column = await self.store.messages.read_search_column(self.inbox, "subject", after=0, uid_max=9, limit=9)
        self.assertEqual(column.kinds, b"?y")
        self.stop_object_store()
        with self.assertRaises(BodyUnavailable):
            await self.store.text_indexes.read_texts(self.inbox, after=0, limit=9, octets_max=999)

    async def test_search_still_finds_messages_if_the_cached_text_pack_is_corrupt(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle(delay=3_600)
        for size, file in zip((1 << 60, (1 << 63) - 1), (self.folder / "cache").iterdir(), strict=True):
            frame = b"\x28\xb5\x2f\xfd\xe4" + size.to_bytes(8, "little") + bytes(8)
            file.write_bytes(len(frame).to_bytes(4, "little") + frame)
        self.assertEqual(await self.search_word("secret"), ([1, 2], []))

    async def test_text_pack_is_scheduled_for_deletion_if_the_database_fails_to_record_the_pack(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        self.patch(self.store.texts, "record_pack", lambda *_, **__: fail(ConnectionError()))
        with self.assertRaises(ConnectionError):
            await self.settle()
        self.assertEqual(self.sql("SELECT object_key FROM discarded_objects"), [tuple(await self.list_packs())])

    async def test_pack_that_is_written_after_the_collector_has_forgotten_it_is_deleted_later(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        put, late = self.objects.put, list[tuple[str]]()

        def put_late(key: str, *rest: object) -> object:
            if key.startswith("texts/") and not late:
                late.append((key,))
                self.sql("DELETE FROM discarded_objects")
            return put(key, *rest)

        self.patch(self.objects, "put", put_late)
        await self.settle()
        self.assertIn(late[0], self.sql("SELECT object_key FROM discarded_objects"))


class PackingTests(TextPackCase):
    async def test_text_of_new_mail_is_added_to_an_existing_small_text_pack(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle()
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        await self.settle(delay=3_600)
        self.assertEqual(self.sql("SELECT bodies FROM text_packs"), [(2,)])
        self.sql("UPDATE waiting_texts SET due_at = now()")
        await self.settle()
        self.assertEqual(self.sql("SELECT bodies, account_id FROM text_packs"), [(4, self.account)])

    async def test_large_backlog_of_search_texts_is_written_to_text_packs_without_delay(self) -> None:
        self.patch(text_packing, "ENOUGH_BODIES", 4)
        self.patch(text_pack_access, "ENOUGH_BODIES", 4)
        self.patch(text_packing, "PACK_BODIES_MAX", 5)
        await self.add(self.inbox, make_numbered_mail(12), packed=True)
        await self.settle(delay=3_600)
        self.assertEqual(self.sql("SELECT bodies FROM text_packs ORDER BY id"), [(5,), (5,), (2,)])
        await self.add(self.inbox, make_numbered_mail(5, 12), packed=True)
        await self.settle(delay=3_600)
        self.assertEqual(self.sql("SELECT bodies FROM text_packs ORDER BY id"), [(5,), (5,), (5,), (2,)])

    async def test_permanently_deleting_a_message_removes_its_text_from_the_text_pack(self) -> None:
        await self.add(self.inbox, make_numbered_mail(3), packed=True)
        await self.settle()
        for uids, remaining in (([2], [b"secret word0.", b"secret word2."]), ([1, 3], [])):
            await self.change(uids, FlagChangeMode.ADD, DELETED)
            await self.store.messages.expunge(self.inbox, None, self.actor)
            await self.collect()
            await self.settle()
            await self.collect()
            self.assertEqual(len(await self.list_packs()), len(remaining) // 2)
            pack = await self.store.texts.find_small_pack(self.account, bodies=9, octets=9_999, has_copies=False)
            table = pack and await self.reader.read_pack(pack.object)
            texts = [table.get_value(row, "body_text").strip() for row in table.rows.values()] if table else []
            self.assertEqual(texts, remaining)


class SealingTests(TextPackCase):
    ring = KeyRing([bytes(32)])

    async def test_encryption_leaves_no_readable_message_text_in_storage(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=False)
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        await self.settle(converts=True)
        self.empty_caches()
        self.assertEqual(await self.search_word("secret"), ([1, 2, 3, 4], []))
        listed = await self.store.messages.fetch_columns(self.inbox, [1, 4], FetchWant.PREVIEW)
        self.assertEqual(listed.previews, [b"secret word0.", b"secret word3."])
        stored = [b"\1" + bytes(summary)[1:] for (summary,) in self.sql("SELECT summary FROM bodies")]
        readable = [repr(SummaryCodec().decode(summary, with_preview=True)) for summary in stored]
        readable += map(repr, self.sql("SELECT b::text FROM bodies AS b UNION ALL SELECT t::text FROM body_texts AS t"))
        self.assertEqual([text for text in readable if "secret" in text], [])
        for key in await self.list_packs():
            self.assertNotIn(b"\x28\xb5\x2f\xfd", await self.directory.get(key), "the beginning of a Zstandard frame")
