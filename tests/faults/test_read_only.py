"""P10: while the database is read-only, for example with a nearly full disk, reads work; writes resume later."""

from typing import Any

from tests.faults.database_fault_case import RECOVERY_TIMEOUT, DatabaseFaultCase
from tests.faults.standby import PRIMARY_SETTINGS
from tests.integration.database import Server
from tests.integration.serving import in_thread, message
from tests.support.long import long_test

WRITES = (
    "UID STORE 1 +FLAGS (\\Flagged)",
    "UID COPY 1 INBOX",
    "UID MOVE 1 Trash",
    "UID EXPUNGE 1",
    "CREATE New",
    "SUBSCRIBE New",
    "RENAME Trash New",
    "DELETE Trash",
)


# Covers P8 of docs/develop/test-cases.md.
class ReadOnlyTests(DatabaseFaultCase):
    """PostgreSQL with default_transaction_read_only, as managed services set it."""

    async def _set_up(self) -> None:
        self.primary: Server = await in_thread(lambda: Server(**PRIMARY_SETTINGS))
        self.addCleanup(self.primary.stop)
        await self.set_up_on(self.primary)

    def refuse(self, *, changes: bool) -> None:
        """Make PostgreSQL read-only, or writable again."""
        setting = "on" if changes else "off"
        self.primary.execute("postgres", f"ALTER SYSTEM SET default_transaction_read_only = {setting}")
        self.primary.execute("postgres", "SELECT pg_reload_conf()")

    async def assert_reads_work(self, session: Any, uids: list[int]) -> None:
        """Check that a session can still fetch, search and list."""
        await self.command_ok(session, "NOOP")
        (line,) = await self.command_ok(session, "UID FETCH 1 (BODY[])")
        self.assertIn(message("before"), line)
        await self.command_ok(session, "UID SEARCH UNSEEN TEXT before")
        await self.command_ok(session, 'LIST "" *')
        await self.command_ok(session, "STATUS INBOX (MESSAGES UNSEEN)")
        self.assertEqual(await self.read_uids(), uids)

    # Covers P10 of docs/develop/test-cases.md.
    @long_test
    async def test_server_defers_deliveries_but_allows_imap_reads_while_the_database_is_read_only(self) -> None:
        await self.start_server()
        self.assertEqual(await self.deliver(message("before")), 250)
        session = await self.open_imap()
        self.refuse(changes=True)
        while await self.deliver(message("while it is told")) != 452:
            pass
        known = await self.read_uids()
        # More deliveries than the pool has connections.
        for number in range(12):
            self.assertEqual(await self.deliver(message(f"refused {number}")), 452)
        for command in WRITES:
            answer = await session.command(command)
            self.assertEqual((answer.status, b"[UNAVAILABLE]" in answer.text), ("NO", True), (command, answer))
        self.assertEqual((await session.command("APPEND INBOX", message("appended"))).status, "NO")
        await self.assert_reads_work(session, known)
        # The pool replaces its connections meanwhile.
        await self.pause(2.5)
        await self.assert_reads_work(session, known)
        self.refuse(changes=False)
        await self.wait_for_delivery(message("after"))
        # The pool may still have a read-only connection, which it replaces within seconds.
        for _ in range(int(RECOVERY_TIMEOUT / 0.1)):
            answer = await session.command("UID STORE 1 +FLAGS (\\Flagged)")
            if answer.ok:
                break
            self.assertIn(b"[UNAVAILABLE]", answer.text)
            await self.pause(0.1)
        self.assertTrue(answer.ok, answer.text)
        await self.check_session(session, [*known, known[-1] + 1])

    # Covers P10 of docs/develop/test-cases.md.
    @long_test
    async def test_delivery_gets_452_if_new_database_connections_default_to_read_only(self) -> None:
        await self.start_server()
        self.assertEqual(await self.deliver(message("before")), 250)
        database = f"ALTER DATABASE {self.settings.name}"
        self.primary.execute("postgres", f"{database} SET default_transaction_read_only = on")
        end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = %s"
        self.primary.execute("postgres", end, (self.settings.name,))
        while await self.deliver(message("refused")) != 452:
            pass
        self.assertEqual(await self.read_uids(), [1])
        self.primary.execute("postgres", f"{database} RESET ALL")
        await self.wait_for_delivery(message("after"))

    # Covers P10 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_clients_can_read_mail_if_the_database_is_read_only_after_a_crash(self) -> None:
        await self.start_server()
        self.assertEqual(await self.deliver(message("before")), 250)
        self.refuse(changes=True)
        # This is the state after crash recovery.
        self.primary.execute(self.settings.name, "SET transaction_read_only = off; TRUNCATE unbroken")
        _, self.answers = await self.serve()
        session = await self.open_imap()
        await self.assert_reads_work(session, [1])
        self.assertEqual(await self.deliver(message("refused")), 452)
        self.refuse(changes=False)
        await self.wait_for_delivery(message("after"))
        await self.check_session(session, [1, 100_002])
