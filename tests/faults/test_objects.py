"""D8, U8: with any fault of the object store, no mail is lost and commands that need no body still work."""

import random
import re
import shutil
from collections.abc import Callable
from typing import Any

from twisted.internet import reactor

from sora import aio
from tests.faults.database_fault_case import DatabaseFaultCase
from tests.faults.faulty_s3 import TEMPORARY_FAULTS, AnswerFault, RandomS3Faults, S3Fault
from tests.integration.s3.fake_s3 import Fault
from tests.integration.serving import message
from tests.support.long import long_test
from tests.unit.extraction.samples import attach_files

QUICK = '[uploader]\nwake_interval = "0.1s"\nretry_interval = "0.1s"\nretry_max = "1s"\nlease = "1s"\n'
NO_CACHE = "[local_cache]\nenabled = false\nmemory = 0\n"
SMALL = "[storage]\nstaging_max = 4000\n"


def fail_bodies(faults: list[Any]) -> Callable[[Any], S3Fault]:
    """Return a `choose_fault` that uses up some faults, except on the requests for the journal and the catalogue."""
    return lambda request: faults.pop(0) if faults and not re.search(b"journal|catalogue", request.uri) else Fault.NONE


class ObjectsTests(DatabaseFaultCase):
    """The server stores bodies in an S3 with faults, and has no cache."""

    async def start_with_s3(self, *tables: str, packs: bool = True, stalls: bool = False) -> None:
        """Start the server. With `packs`, small bodies share an object."""
        s3_settings = self.start_s3(stalls=stalls)
        await self.start_server(s3_settings, NO_CACHE, f"{SMALL}packs = {str(packs).lower()}\n", *tables)

    def text(self, *tables: str, state: Any = None) -> str:
        slow = '[uploader]\nwake_interval = "0.1s"\n'
        text = super().text(*tables, state=state)
        assert slow in text
        return text.replace(slow, QUICK)

    def list_body_keys(self) -> list[str]:
        """Return the keys in the bucket, without those of the journal."""
        return [key for key in self.s3.s3.objects if "journal/" not in key]

    async def wait_for_staged_count(self, count: int) -> None:
        """Wait until so many bodies are staged."""
        await self.until(lambda: self.sql("SELECT count(*) FROM staged_bodies") == [(count,)])

    async def assert_inbox_bodies(self, expected: list[bytes]) -> None:
        """Check that INBOX has exactly these messages."""
        session = await self.open_imap()
        lines = await self.command_ok(session, f"UID FETCH 1:{len(expected)} (BODY.PEEK[])")
        found = [line for line in lines if b" FETCH " in line]
        self.assertEqual(len(found), len(expected))
        for line, raw in zip(found, expected, strict=True):
            self.assertIn(raw, line)
        session.close()


class TemporaryFaultTests(ObjectsTests):
    """Random temporary faults."""

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_bodies_survive_random_temporary_s3_faults(self) -> None:
        await self.deliver_with_faults(packs=False)

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_bodies_stored_in_packs_survive_temporary_s3_faults(self) -> None:
        await self.deliver_with_faults(packs=True)

    async def deliver_with_faults(self, *, packs: bool) -> None:
        """Deliver five messages at a time until eight kinds of faults have happened, and read everything."""
        await self.start_with_s3(packs=packs, stalls=True)
        self.s3.s3.choose_fault = RandomS3Faults(8, 0.3)
        drawn = random.Random(8)
        messages: list[bytes] = []
        while len(set(TEMPORARY_FAULTS) & set(self.s3.s3.fault_counts)) < 8:
            self.assertLess(len(messages), 300, self.s3.s3.fault_counts)
            for _ in range(5):
                messages.append(message(f"number {len(messages)}", drawn.choice((100, 100, 2_000))))
                self.assertEqual(await self.deliver(messages[-1]), 250)
            await self.wait_for_staged_count(0)
        self.s3.s3.choose_fault = lambda _: Fault.NONE
        # Some objects are still not found. The client is told to try again.
        session = await self.open_imap()
        await self.until_ok(session, "UID FETCH 1:* (UID BODY.PEEK[])")
        await self.assert_inbox_bodies(messages)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def until_ok(self, session: Any, command: str) -> None:
        """Repeat a command while it is refused with UNAVAILABLE."""
        for _ in range(600):
            answer = await session.command(command)
            if answer.ok:
                return
            self.assertIn(b"[UNAVAILABLE]", answer.text)
            await self.pause(0.1)
        self.fail("it is refused still")

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_upload_is_repeated_if_s3_reports_success_without_storing_the_body(self) -> None:
        for fault in (Fault.WRONG_TAG, Fault.DROPPED, AnswerFault.ERROR_IN_200):
            if not hasattr(self, "s3"):
                await self.start_with_s3()
            before = len(await self.read_uids())
            lies = [fault] * 3
            self.s3.s3.choose_fault = fail_bodies(lies)
            self.assertEqual(await self.deliver(message(f"mood {fault.name}")), 250)
            await self.wait_for_staged_count(0)
            self.assertEqual(lies, [])
            self.assertEqual(len(self.list_body_keys()), before + 1)
            self.assertTrue(all(len(self.s3.s3.objects[key][0]) > 50 for key in self.list_body_keys()))

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_bad_s3_response_during_imap_fetch_fails_only_the_affected_message(self) -> None:
        await self.start_with_s3()
        for number in range(3):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)
        await self.wait_for_staged_count(0)
        session = await self.open_imap()
        for fault in (AnswerFault.WRONG_OCTETS, AnswerFault.WRONG_LENGTH, Fault.FORBIDDEN):
            faults = [fault]
            self.s3.s3.choose_fault = fail_bodies(faults)
            answer = await session.command("UID FETCH 1:3 (BODY.PEEK[])")
            self.assertEqual(answer.status, "NO", fault)
            self.assertEqual(len([line for line in answer.untagged if b"From: bob" in line]), 2, fault)
        await self.assert_inbox_bodies([message(f"number {number}") for number in range(3)])

    # Covers D8 of docs/develop/test-cases.md.
    @long_test
    async def test_garbage_collection_retries_objects_that_s3_failed_to_delete(self) -> None:
        await self.start_with_s3('[cleanup]\ngrace_period = "0s"\nwake_interval = "1s"\n')
        self.assertEqual(await self.deliver(message("to go")), 250)
        await self.wait_for_staged_count(0)
        session = await self.open_imap()
        await self.command_ok(session, "STORE 1 +FLAGS.SILENT (\\Deleted)")
        await self.command_ok(session, "EXPUNGE")
        await self.until(lambda: self.sql("SELECT 1 FROM bodies WHERE condemned_at IS NOT NULL") == [(1,)])
        refusals = [AnswerFault.ERROR_IN_200, Fault.RESET, Fault.UNAVAILABLE]
        self.s3.s3.choose_fault = fail_bodies(refusals)
        self.sql("UPDATE bodies SET condemned_at = condemned_at - interval '2 days'")
        await self.until(lambda: self.sql("SELECT count(*) FROM discarded_objects") == [(0,)] and not refusals)
        self.assertEqual((self.list_body_keys(), self.sql("SELECT count(*) FROM bodies")), ([], [(0,)]))


class S3OutageTests(ObjectsTests):
    """S3 becomes unreachable and returns."""

    # Covers U5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_search_finds_newly_delivered_mail_in_the_local_cache_while_s3_is_down(self) -> None:
        sora = await self.start_server(self.start_s3())
        for number in range(3):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)
        await self.wait_for_staged_count(0)
        await self.s3.stop_listening()
        sora.roles.storage.bodies.purge()
        session = await self.open_imap()
        self.assertIn(b"1 2 3", b"".join(await self.command_ok(session, "SEARCH TEXT number")))
        await self.command_ok(session, "FETCH 1:* (BODY.PEEK[HEADER])")
        shutil.rmtree(self.state / "cache" / "texts")
        await self.command_ok(session, "FETCH 1:* (ENVELOPE BODYSTRUCTURE PREVIEW)")
        answer = await session.command("SEARCH BODY other")
        self.assertEqual((answer.status, b"[UNAVAILABLE]" in answer.text), ("NO", True), answer)

    # Covers U5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_search_works_during_an_s3_outage_if_the_texts_are_in_the_database(self) -> None:
        await self.start_server(self.start_s3(), NO_CACHE, f"{SMALL}text_packs = false\n")
        for number in range(3):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)
        await self.wait_for_staged_count(0)
        await self.s3.stop_listening()
        session = await self.open_imap()
        for command in (
            'LIST "" *',
            "STATUS INBOX (MESSAGES UNSEEN)",
            "SELECT INBOX",
            "SEARCH SUBJECT number",
            "FETCH 1:* (FLAGS UID ENVELOPE BODYSTRUCTURE RFC822.SIZE BODY.PEEK[HEADER])",
            "STORE 1 +FLAGS (\\Seen)",
            "COPY 1 Archive",
            "MOVE 2 Archive",
        ):
            await self.command_ok(session, command)
        # The client gives up after `ANSWER_TIMEOUT`.
        answer = await session.command("FETCH 1 (BODY.PEEK[])")
        self.assertEqual(answer.status, "NO")
        self.assertIn(b"[UNAVAILABLE]", answer.text)
        self.assertFalse(any(b"BODY[]" in line for line in answer.untagged), "never an empty message")
        # New mail is accepted, and is read from staging.
        fresh = message("meanwhile")
        self.assertEqual(await self.deliver(fresh), 250)
        await self.command_ok(session, "NOOP")
        lines = await self.command_ok(session, "UID FETCH 4 (BODY.PEEK[])")
        self.assertIn(fresh, lines[-1])
        self.assertEqual(await self.deliver(message("large", 10_000)), 451)
        self.s3.listen_again()
        await self.wait_for_staged_count(0)
        await self.wait_for_recovery(session)

    async def wait_for_recovery(self, session: Any) -> None:
        """Check that FETCH and large deliveries soon work again without intervention."""
        began = reactor.seconds()  # type: ignore[attr-defined]
        while not (await session.command("UID FETCH 1,4 (BODY.PEEK[])")).ok:
            self.assertLess(reactor.seconds() - began, 30)  # type: ignore[attr-defined]
            await self.pause(0.1)
        self.assertEqual(await self.deliver(message("large", 10_000)), 250)

    # Covers U5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_fetch_fails_while_s3_is_stalled_and_succeeds_afterwards(self) -> None:
        await self.start_with_s3(stalls=True)
        self.assertEqual(await self.deliver(message("one")), 250)
        await self.wait_for_staged_count(0)
        self.s3.s3.choose_fault = lambda _: Fault.STALL
        sessions = [await self.open_imap() for _ in range(4)]
        waits = [aio.start(session.command("UID FETCH 1 (BODY.PEEK[])")) for session in sessions]
        answers = await aio.gather(waits)
        self.assertEqual([answer.status for answer in answers], ["NO"] * 4)
        self.s3.s3.choose_fault = lambda _: Fault.NONE
        await self.wait_for_recovery(sessions[0])

    @long_test
    async def test_attachments_of_a_body_that_the_node_has_just_stored_are_read_without_a_download(self) -> None:
        sora = await self.start_server(self.start_s3(), SMALL)
        self.assertEqual(await self.deliver(attach_files(a_csv=b"mooring;12\n" * 500)), 250)
        await self.until(lambda: sora.roles.storage.cache.bodies == 1)
        next(job for job in sora.roles.jobs.mail_jobs if job.name == "attachments").wake()
        await self.until(lambda: self.sql("SELECT attachments FROM bodies") == [(2,)])
        self.assertEqual([method for method, path in self.s3.s3.requests if "domain/" in path], ["PUT"])

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_fetch_still_works_after_the_cache_of_a_running_server_is_deleted(self) -> None:
        s3_settings = self.start_s3()
        await self.start_server(s3_settings, f'[local_cache]\nmemory = 0\npath = "{self.state}/cache"\n', SMALL)
        messages = [message(f"number {n}") for n in range(5)]
        for raw in messages:
            self.assertEqual(await self.deliver(raw), 250)
        await self.wait_for_staged_count(0)
        await self.assert_inbox_bodies(messages)
        shutil.rmtree(self.state / "cache")
        await self.assert_inbox_bodies(messages)
        self.assertEqual(await self.deliver(message("another")), 250)
        await self.assert_inbox_bodies([*messages, message("another")])
