"""Tests of the job that adds the texts of attachments to the search texts."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred, maybeDeferred

from sora.config.storage import AttachmentsSection
from sora.core.search import criteria as keys
from sora.extraction.launcher import ExtractionUnavailable
from sora.jobs.attachments import AttachmentExtractor
from sora.mail.reading.body_reader import CachedBodyReader
from sora.mail.reading.part_reader import run_at_once
from sora.mail.searching.in_packs import PackedTextSearch
from sora.mail.searching.shared_search_cache import MailboxEdition
from sora.mail.texts import attachment_reader
from sora.storage.attachment_texts import find_matching_parts
from sora.storage.packing import PackingObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore
from tests.integration.postgres.text_pack_case import FIRST_KEY, SECOND_KEY, PackJobCase, make_numbered_mail
from tests.unit.extraction.samples import attach_files, make_pdf

MAIL = (
    attach_files(a_csv=b"mooring;12"),
    *make_numbered_mail(1),
    attach_files(b_csv=b"anchor;M\xfcller", c_csv=b"mooring"),
)


class AttachmentTextTests(PackJobCase):
    async def extract(self) -> None:
        job = AttachmentExtractor(
            self.store.texts,
            self.store.leases,
            CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0),
            attachments=attachment_reader.AttachmentReader(
                AttachmentsSection(), run_parsing=run_at_once, run_in_thread=maybeDeferred
            ),
            reader=self.reader,
            packer=self.make_job(),
            clock=reactor,
        )
        job.running = True
        while await job.step():
            pass

    async def find(self, word: str) -> list[int]:
        return (await self.search(self.inbox, keys.TextCriterion(keys.SearchField.BODY, word)))[0]

    async def check_found(self, *, packed: bool, delay: float) -> None:
        await self.add(self.inbox, MAIL, packed=packed)
        await self.settle(delay=delay)
        self.assertEqual(await self.store.texts.count_waiting_attachments(), (2, 0))
        await self.extract()
        await self.settle(converts=packed)
        self.assertEqual((await self.find("mooring"), await self.find("see the file")), ([1, 3], [1, 3]))
        texts = [await self.store.texts.read_search_text(self.inbox, uid) for uid in (1, 2, 3)]
        parts = [text and find_matching_parts(text, ["mooring", "muller"]) for text in texts]
        self.assertEqual(parts, [{2: "mooring;12"}, None, {2: "anchor;müller", 3: "mooring"}])
        self.assertEqual(await self.store.texts.count_waiting_attachments(), (0, 0))

    async def test_search_in_packs_finds_the_new_pack_of_a_changed_text(self) -> None:
        await self.add(self.inbox, MAIL, packed=True)
        await self.settle(delay=0)
        search = PackedTextSearch(self.store.texts, self.reader, background=run_at_once, sleep=lambda _: Deferred())
        step = keys.make_reader_criterion(keys.SearchField.BODY, "mooring")

        async def find(*changed: int) -> set[int]:
            edition = MailboxEdition(self.inbox, 1, 0, len(changed), changed)
            (matching,) = [found.matching async for _, found in search.match_steps(edition, [step], [1, 2, 3])]
            return matching

        self.assertEqual(await find(), set())
        await self.extract()
        self.assertEqual((await find(3), await find(3, 1)), ({3}, {1, 3}))

    async def test_attachments_of_waiting_texts_are_found(self) -> None:
        await self.check_found(packed=True, delay=3_600)

    async def test_attachments_of_packed_texts_are_found(self) -> None:
        await self.check_found(packed=True, delay=0)

    async def test_attachments_of_texts_in_the_database_are_found_also_after_a_conversion(self) -> None:
        await self.check_found(packed=False, delay=0)
        await self.settle(converts=True)
        self.assertEqual(await self.find("mooring"), [1, 3])

    async def test_attachments_that_are_read_during_a_conversion_are_found(self) -> None:
        await self.add(self.inbox, MAIL, packed=False)
        await self.settle()
        self.run_before_recording(self.extract)
        await self.settle(converts=True)
        self.assertEqual(await self.find("mooring"), [1, 3])
        await self.settle(converts=True)
        self.assertEqual((await self.find("mooring"), self.sql("SELECT FROM body_texts")), ([1, 3], []))

    async def test_attachments_are_read_again_after_their_pack_was_lost(self) -> None:
        await self.check_found(packed=True, delay=0)
        await self.objects.delete(await self.list_packs())
        self.sql("UPDATE text_packs SET needs_check = true")
        await self.settle()
        await self.extract()
        self.assertEqual(await self.find("mooring"), [1, 3])

    async def test_attachments_are_sealed_and_read_again_after_the_key_of_their_pack_is_gone(self) -> None:
        def restart_with_keys(*keys: bytes) -> None:
            self.objects = SealedObjectStore(PackingObjectStore(self.directory), KeyRing(keys), reactor=reactor)
            self.empty_caches()

        restart_with_keys(FIRST_KEY)
        await self.add(self.inbox, MAIL, packed=True)
        await self.settle(delay=3_600)
        restart_with_keys(SECOND_KEY, FIRST_KEY)
        await self.extract()
        restart_with_keys(FIRST_KEY)
        self.assertEqual(await self.find("mooring"), [])
        await self.settle()
        await self.extract()
        self.assertEqual(await self.find("mooring"), [1, 3])

    async def test_texts_of_attachments_are_deleted_with_their_mail(self) -> None:
        await self.check_found(packed=True, delay=0)
        self.sql("DELETE FROM messages WHERE uid = 3; UPDATE bodies SET condemned_at = now() - interval '1 day'")
        await self.collect()
        await self.settle()
        texts = b" ".join(await self.list_packed_texts())
        self.assertEqual((b"anchor" in texts, b"mooring" in texts), (False, True))

    async def test_mail_of_an_earlier_version_is_read_once_it_is_queued(self) -> None:
        await self.add(self.inbox, MAIL, packed=True)
        await self.settle()
        self.sql("UPDATE bodies SET attachments = NULL")
        self.assertIsNone(await self.store.texts.queue_attachments(await self.store.texts.queue_attachments(0)))
        await self.extract()
        self.assertEqual(self.sql("SELECT attachments FROM bodies ORDER BY 1"), [(0,), (2,), (2,)])
        self.assertEqual(await self.find("anchor"), [3])

    async def test_files_without_text_are_read_once(self) -> None:
        await self.add(self.inbox, [attach_files(a=b"\0\1"), attach_files(a=b"GIF89a")], packed=True)
        await self.settle(delay=3_600)
        await self.extract()
        self.sql("UPDATE waiting_texts SET due_at = now()")
        await self.settle()
        self.assertEqual(self.sql("SELECT attachments FROM bodies ORDER BY id"), [(3,), (0,)])

    async def test_bodies_keep_waiting_while_no_process_can_be_confined(self) -> None:
        def refuse(*_: object) -> None:
            raise ExtractionUnavailable("no seccomp")

        self.patch(attachment_reader, "extract_document", refuse)
        await self.add(self.inbox, [attach_files(a_pdf=make_pdf("mooring")), *MAIL], packed=True)
        await self.settle()
        with self.assertRaises(ExtractionUnavailable):
            await self.extract()
        self.assertEqual(await self.store.texts.count_waiting_attachments(), (1, 0))
