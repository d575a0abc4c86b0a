"""Tests of text packs beside other work: a second node, the collector, a new parser, and other users."""

from twisted.internet import reactor
from twisted.internet.defer import fail, maybeDeferred

from sora.core import limits
from sora.core.errors import LimitReached, ObjectStoreUnavailable
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.core.search import criteria as keys
from sora.jobs import text_pack_access, text_packing
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.texts import text_reader
from sora.mail.texts.text_reader import TextReader
from sora.mime.describe import make_description
from sora.storage.disk.text_cache import TextCache
from sora.storage.interfaces.model import FetchWant
from sora.storage.postgres.mail import message_columns
from sora.storage.seal import KeyRing, SealedObjectStore
from tests.integration.postgres.text_pack_case import PackJobCase, make_numbered_mail


class SecondNodeTests(PackJobCase):
    async def test_repacked_message_is_removed_from_its_old_text_pack(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        self.sql("INSERT INTO waiting_texts SELECT min(body_id), 0, now() FROM packed_texts")
        await self.settle()
        self.assertEqual(self.sql("SELECT bodies FROM text_packs WHERE NOT has_copies"), [(1,), (1,)])
        self.assertEqual(await self.search_word("secret"), ([1, 2], []))

    async def test_recent_mail_stays_searchable_from_the_local_cache_during_an_s3_outage(self) -> None:
        await self.add_uploaded(2)
        own_reader = self.reader
        bodies = CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0)
        cache = TextCache(self.folder / "other", 1 << 26)
        self.reader = TextReader(self.store.texts, self.objects, bodies, cache, run_in_thread=maybeDeferred)
        await self.add(self.inbox, make_numbered_mail(2, 2), packed=True)
        await self.settle()
        self.assertEqual(self.sql("SELECT count(*) FROM packed_texts"), [(4,)])
        self.assertIs(self.policy.source, own_reader)
        self.stop_object_store()
        self.assertEqual(await self.search_word("word1"), ([2], [3, 4]))
        listed = await self.store.messages.fetch_columns(self.inbox, [2, 3], FetchWant.HEADER)
        self.assertEqual([header is None for header in listed.headers], [False, True])
        subjects = await self.store.messages.read_search_column(self.inbox, "subject", after=0, uid_max=2, limit=9)
        self.assertEqual([text.strip() for text in subjects.texts], [b"number 0", b"number 1"])

    async def test_text_pack_omits_a_message_that_was_parsed_by_a_newer_version_of_sora(self) -> None:
        await self.add_uploaded(3)
        self.sql("UPDATE bodies SET description = description + 1 WHERE id = (SELECT min(id) FROM bodies)")
        job = self.make_job()
        self.assertEqual([await job.step() for _ in range(3)], [True, False, False])
        self.assertEqual(await self.list_packed_texts(), [b"secret word1.", b"secret word2."])
        self.assertEqual(await self.search_word("secret"), ([1, 2, 3], []))

    async def test_no_search_text_is_lost_when_two_nodes_write_text_packs_concurrently(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        await self.add_uploaded(2, 2)

        async def pack_more() -> None:
            await self.add(self.inbox, make_numbered_mail(2, 4), packed=True)
            self.sql("DELETE FROM leases")
            await self.settle()

        self.run_before_recording(pack_more)
        await self.make_job().step()
        self.assertEqual(self.sql("SELECT bodies FROM text_packs"), [(6,)])
        self.assertEqual(await self.search_word("secret"), ([1, 2, 3, 4, 5, 6], []))


class RaceTests(PackJobCase):
    async def test_text_pack_omits_a_message_that_is_deleted_while_the_pack_is_being_built(self) -> None:
        await self.add_uploaded(2)

        async def delete_first() -> None:
            await self.change([1], FlagChangeMode.ADD, DELETED)
            await self.store.messages.expunge(self.inbox, None, self.actor)
            await self.collect()

        self.run_before_recording(delete_first)
        await self.settle()
        self.assertEqual(await self.list_packed_texts(), [b"secret word1."])

    async def test_text_pack_job_does_not_overwrite_the_newer_text_of_a_concurrently_reparsed_message(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=False)
        self.sql("UPDATE bodies SET description = 0; UPDATE body_texts SET body_text = 'outdated'")
        [(body,)] = self.sql("SELECT min(id) FROM bodies")

        async def describe_first() -> None:
            self.policy.are_packed = True
            await self.store.descriptions.replace_descriptions([(body, make_description(make_numbered_mail(1)[0]))])

        self.run_before_recording(describe_first)
        await self.settle(converts=True)
        self.assertEqual([await self.search_word(word) for word in ("secret", "outdated")], [([1], []), ([2], [])])

    async def test_new_text_pack_is_not_added_to_the_database_if_it_is_already_due_for_deletion(self) -> None:
        await self.add_uploaded(2)

        async def expire_announcement() -> None:
            self.sql("UPDATE discarded_objects SET since = now()")

        self.run_before_recording(expire_announcement)
        await self.make_job().step()
        self.assertEqual(self.sql("SELECT count(*) FROM text_packs"), [(0,)])

    async def test_s3_outage_does_not_make_the_text_pack_job_mark_messages_as_failed(self) -> None:
        await self.add_uploaded(2)
        self.empty_caches()
        self.stop_object_store()
        with self.assertRaises(ObjectStoreUnavailable):
            await self.make_job().step()
        self.assertEqual(self.sql("SELECT count(*) FROM waiting_texts WHERE has_failed"), [(0,)])


class CheckTests(PackJobCase):
    async def test_search_text_is_not_written_to_a_text_pack_before_the_body_is_uploaded(self) -> None:
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        job = self.make_job()
        self.assertEqual([await job.step() for _ in range(2)], [False, False])

    async def test_integrity_check_does_not_rewrite_an_intact_text_pack(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        [key] = await self.list_packs()
        await self.store.texts.request_check(key)
        job = self.make_job()
        self.assertEqual([await job.step() for _ in range(2)], [True, False])
        self.assertEqual(await self.list_packs(), [key])

    async def test_search_ignores_damaged_files_in_the_local_cache_of_message_texts(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        first, second = (self.folder / "cache").iterdir()
        first.write_bytes(second.read_bytes())
        second.write_bytes(first.read_bytes()[:-1])
        self.assertEqual(await self.search(self.inbox, keys.TextCriterion(keys.SearchField.TEXT, "word1")), ([2], []))
        self.assertEqual(self.sql("SELECT needs_check FROM text_packs"), [(False,)])


class UnreadableTests(PackJobCase):
    async def test_text_pack_is_not_deleted_if_the_server_lacks_the_key_to_decrypt_it(self) -> None:
        unsealed = self.objects
        self.objects = SealedObjectStore(unsealed, KeyRing([bytes(32)]), reactor=reactor)
        self.open_reader()
        await self.add_uploaded(2)
        await self.settle()
        packs = self.sql("SELECT object_key FROM text_packs")
        for self.objects in (unsealed, SealedObjectStore(unsealed, KeyRing([bytes(range(32))]), reactor=reactor)):
            self.empty_caches()
            self.assertEqual(await self.search_word("secret"), ([], [1, 2]))
            await self.settle()
            self.assertEqual(self.sql("SELECT object_key FROM text_packs"), packs)

    async def test_other_messages_still_reach_the_text_pack_if_one_message_crashes_the_parser(self) -> None:
        await self.add_uploaded(3)
        self.empty_caches()
        self.reader.run_parsing = lambda parse, raw: (
            fail(ValueError()) if b"word0" in raw else maybeDeferred(parse, raw)
        )
        await self.settle()
        self.assertEqual(await self.list_packed_texts(), [b"secret word1.", b"secret word2."])


class LoadTests(PackJobCase):
    async def test_new_text_pack_is_started_when_the_current_one_is_full(self) -> None:
        await self.add_uploaded(4)
        self.patch(text_packing, "_READ_OCTETS", 1)
        self.patch(text_pack_access, "PACK_OCTETS_MAX", 100)
        await self.settle()
        self.assertEqual(self.sql("SELECT bodies FROM text_packs"), [(2,), (2,)])

    async def test_fetching_previews_yields_to_the_event_loop_if_the_messages_have_large_headers(self) -> None:
        recipients = b"To: " + b",\r\n ".join(b"user%d@example.org" % n for n in range(100)) + b"\r\n"
        await self.add(self.inbox, [recipients + mail for mail in make_numbered_mail(4)], packed=True)
        self.patch(message_columns, "_DECODED_AT_ONCE", 8_000)
        pauses = []
        self.patch(message_columns, "sleep", lambda *_: maybeDeferred(pauses.append, None))
        listed = await self.store.messages.fetch_columns(self.inbox, range(1, 5), FetchWant.PREVIEW)
        self.assertEqual((listed.previews[3], len(pauses)), (b"secret word3.", 2))

    async def test_search_sends_no_more_requests_to_the_object_store_after_the_first_one_fails(self) -> None:
        self.patch(text_packing, "PACK_BODIES_MAX", 1)
        self.patch(text_packing, "ENOUGH_BODIES", 1)
        self.patch(text_pack_access, "ENOUGH_BODIES", 1)
        await self.add(self.inbox, make_numbered_mail(3), packed=True)
        await self.settle()
        self.empty_caches()
        requests = []
        self.patch(self.directory, "get_range", lambda *call: requests.append(call) or fail(ObjectStoreUnavailable("")))
        self.assertEqual((await self.search_word("secret"), len(requests)), (([], [1, 2, 3]), 1))

    async def test_search_in_new_mail_needs_no_s3_even_while_old_mail_is_being_packed(self) -> None:
        self.patch(text_packing, "PACK_BODIES_MAX", 1)
        await self.add(self.work, make_numbered_mail(5), packed=False)
        await self.add(self.inbox, make_numbered_mail(2), packed=True)
        await self.settle(delay=3_600)
        self.empty_caches()
        job = self.make_job(delay=3_600, converts=True)
        self.assertEqual([await job.step() for _ in range(2)], [True, True])
        self.assertEqual(self.sql("SELECT count(*) FROM body_texts"), [(4,)])
        self.stop_object_store()
        self.assertEqual(await self.search_word("secret"), ([1, 2], []))

    async def test_slow_search_in_a_text_pack_is_split_into_short_time_slices(self) -> None:
        await self.add_uploaded(2)
        await self.settle()
        self.patch(text_reader, "_SLICE_SECONDS", -1.0)
        calls = []
        self.patch(self.reader, "run_in_thread", lambda *call: calls.append(call) or maybeDeferred(*call))
        steps = [keys.TextCriterion(keys.SearchField.BODY, f"word{n}") for n in range(1, 11)]
        self.assertEqual(await self.search(self.inbox, *steps, keys.OrOperator(10)), ([2], []))
        self.assertGreater(len(calls), 2 * len(steps))

    async def test_search_in_text_packs_stops_at_its_time_limit(self) -> None:
        await self.add_uploaded(2)
        self.patch(limits, "PACKED_SEARCH_TIME_MAX", -1.0)
        with self.assertRaises(LimitReached):
            await self.search_word("secret")
