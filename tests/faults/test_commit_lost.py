"""D5: the answer to COMMIT is lost. No change may be reported as made that is not, or made twice or in part.

With `Direction.TO_CLIENT`, the change is committed and the answer is lost. With `Direction.TO_SERVER`, the request is
lost, so that the change is not made.
"""

from tests.faults.database_fault_case import DatabaseFaultCase
from tests.faults.faulty_proxy import Direction
from tests.faults.kill_points import STORE_FLAGS
from tests.integration.serving import message
from tests.support.long import long_test

INSERT = rb"add_messages?\("
TRANSFER = rb"copy_or_move_messages\("
EXPUNGE = rb"expunge_deleted\("


class CommitLostTests(DatabaseFaultCase):
    """Three messages, and one change to them."""

    async def start_with_three_messages(self) -> None:
        """Start a server and deliver three messages."""
        await self.start_server("[storage]\nstaging_max = 20000\n")
        for number in range(3):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_retrying_a_delivery_after_an_interrupted_commit_stores_it_once(self) -> None:
        for direction, there in ((Direction.TO_CLIENT, 1), (Direction.TO_SERVER, 0)):
            await self.start_with_three_messages() if not hasattr(self, "answers") else None
            before = len(await self.read_uids())
            raw = message(f"of {direction.name}")
            fault = self.add_fault(INSERT, direction=direction)
            self.assertEqual(await self.deliver(raw), 451, direction)
            self.assertTrue(fault.happened.is_done)
            self.assertEqual(len(await self.read_uids()), before + there)
            self.assertEqual(await self.deliver(raw), 250)
            self.assertEqual(len(await self.read_uids()), before + 1)

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_append_succeeds_if_the_database_committed_it_but_the_reply_was_lost(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        fault = self.add_fault(INSERT)
        answer = await session.command("APPEND INBOX", message("appended"))
        self.assertTrue(fault.happened.is_done)
        self.assertTrue(answer.ok, answer)
        self.assertRegex(answer.text, rb"\[APPENDUID \d+ 4\]")
        self.assertEqual(await self.read_uids(), [1, 2, 3, 4])

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_append_fails_if_the_sql_insert_is_lost_on_the_way_to_the_database(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        self.add_fault(INSERT, direction=Direction.TO_SERVER)
        answer = await session.command("APPEND INBOX", message("appended"))
        self.assertEqual(answer.status, "NO", answer)
        self.assertEqual(await self.read_uids(), [1, 2, 3])
        self.assertTrue((await session.command("APPEND INBOX", message("appended"))).ok)
        self.assertEqual(await self.read_uids(), [1, 2, 3, 4])

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_large_append_succeeds_even_if_the_reply_to_its_commit_is_lost(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        self.add_fault(INSERT)
        large = message("large", 30_000)
        self.assertTrue((await session.command("APPEND INBOX", large)).ok)
        (line,) = await self.command_ok(session, "UID FETCH 4 (BODY.PEEK[])")
        self.assertIn(large, line)
        self.assertEqual(self.sql("SELECT count(*) FROM discarded_objects"), [(0,)])

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_copy_fails_and_is_not_retried_if_the_database_connection_breaks(self) -> None:
        for direction, copied in ((Direction.TO_CLIENT, 2), (Direction.TO_SERVER, 0)):
            await self.start_with_three_messages() if not hasattr(self, "answers") else None
            before = len(await self.read_uids("Archive"))
            session = await self.open_imap()
            fault = self.add_fault(TRANSFER, direction=direction)
            answer = await session.command("UID COPY 1:2 Archive")
            self.assertTrue(fault.happened.is_done)
            self.assertEqual(answer.status, "NO", answer)
            self.assertEqual(len(await self.read_uids("Archive")), before + copied)
            self.assertEqual(await self.read_uids(), [1, 2, 3])
            self.assertTrue((await session.command("NOOP")).ok)

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_move_leaves_each_message_in_exactly_one_mailbox_if_the_database_connection_breaks(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        self.add_fault(TRANSFER, direction=Direction.TO_SERVER)
        self.assertEqual((await session.command("UID MOVE 1:2 Archive")).status, "NO")
        self.assertEqual((await self.read_uids(), await self.read_uids("Archive")), ([1, 2, 3], []))
        self.add_fault(TRANSFER)
        answer = await session.command("UID MOVE 1:2 Archive")
        self.assertEqual(answer.status, "NO", answer)
        self.assertEqual((await self.read_uids(), await self.read_uids("Archive")), ([3], [1, 2]))
        await self.command_ok(session, "NOOP")
        await self.command_ok(session, "UID FETCH 1:* (UID)")
        self.assertEqual((session.uids, session.contradictions), ([3], []))

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_session_shows_the_same_flags_as_the_database_after_a_failed_store_command(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        for direction, flagged in ((Direction.TO_SERVER, False), (Direction.TO_CLIENT, True)):
            fault = self.add_fault(STORE_FLAGS, direction=direction)
            answer = await session.command("UID STORE 1:2 +FLAGS.SILENT (\\Flagged)")
            self.assertTrue(fault.happened.is_done)
            self.assertEqual(answer.status, "NO", answer)
            await self.command_ok(session, "NOOP")
            lines = await self.command_ok(session, "UID FETCH 1:2 (FLAGS)")
            self.assertEqual([b"Flagged" in line for line in lines], [flagged] * 2)

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_noop_tells_the_client_which_messages_are_gone_after_an_interrupted_expunge(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        await self.command_ok(session, "UID STORE 1:2 +FLAGS.SILENT (\\Deleted)")
        for direction, left in ((Direction.TO_SERVER, [1, 2, 3]), (Direction.TO_CLIENT, [3])):
            fault = self.add_fault(EXPUNGE, direction=direction)
            self.assertEqual((await session.command("EXPUNGE")).status, "NO")
            self.assertTrue(fault.happened.is_done)
            await self.command_ok(session, "NOOP")
            await self.command_ok(session, "UID FETCH 1:* (UID)")
            self.assertEqual((session.uids, session.contradictions), (left, []))
            self.assertEqual(await self.read_uids(), left)

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_database_stays_consistent_when_replies_to_commits_are_lost(self) -> None:
        await self.start_with_three_messages()
        session = await self.open_imap()
        await self.command_ok(session, "UID STORE 1 +FLAGS.SILENT (\\Deleted)")
        for pattern, command in (
            (STORE_FLAGS, "UID STORE 2 +FLAGS (\\Seen)"),
            (TRANSFER, "UID COPY 2 Archive"),
            (TRANSFER, "UID MOVE 3 Trash"),
            (EXPUNGE, "EXPUNGE"),
        ):
            self.add_fault(pattern)
            self.assertEqual((await session.command(command)).status, "NO")
        self.assertEqual(
            (await self.read_uids(), await self.read_uids("Archive"), await self.read_uids("Trash")), ([2], [1], [1])
        )
        self.assertEqual(await self.store.checks.find_contradictions(), [])
