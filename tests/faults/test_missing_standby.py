"""D5: a commit whose wait for the standby is cancelled is not a success, although PostgreSQL reports one.

The change is committed and readable, but a fail-over would lose it. The client gets a temporary failure.
"""

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from sora import aio
from sora.storage.postgres.connection.database_client import DatabaseClient
from tests.faults.database_fault_case import DatabaseFaultCase
from tests.faults.standby import PRIMARY_SETTINGS
from tests.integration.database import Server
from tests.integration.serving import in_thread, message
from tests.support.long import long_test

CANCEL = "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


# Covers P1 of docs/develop/test-cases.md.
class StandbyAwayTests(DatabaseFaultCase):
    """A primary that waits for a synchronous standby which never connects."""

    async def _set_up(self) -> None:
        self.primary: Server = await in_thread(lambda: Server(**PRIMARY_SETTINGS))
        self.addCleanup(self.primary.stop)
        await self.set_up_on(self.primary)

    def _name(self, standby: str) -> None:
        self.primary.execute("postgres", f"ALTER SYSTEM SET synchronous_standby_names = '{standby}'")
        self.primary.execute("postgres", "SELECT pg_reload_conf()")

    async def require_missing_standby(self) -> None:
        """Make commits wait for a missing standby; return once they do."""
        self._name("away")
        # Otherwise the server's last writes would wait for the standby when it stops.
        self.addCleanup(self.require_no_standby)
        write = "SELECT pg_logical_emit_message(true, 'test', '')"
        while not (await self._cancelled(in_thread(self.primary.execute, "postgres", write)))[1]:
            pass

    def require_no_standby(self) -> None:
        """Make commits wait for no standby."""
        self._name("")

    async def _cancelled(self, waiting: Deferred[Any]) -> tuple[Any, int]:
        """Cancel waits for the standby until `waiting` fires; return its result and the number of cancels."""
        cancelled = 0
        while not waiting.called:
            cancelled += self.primary.execute("postgres", CANCEL)[0][0]
            await self.pause(0.02)
        return await waiting, cancelled

    async def run_with_cancelled_wait(self, doing: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine whose wait for the standby is cancelled, and return its result."""
        result, cancelled = await self._cancelled(aio.start(doing))
        self.assertGreater(cancelled, 0, result)
        return result

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_delivery_gets_451_while_the_synchronous_standby_does_not_confirm_it(self) -> None:
        await self.start_server()
        # The first statement is sent as text, the later ones in binary.
        for number in range(3):
            await self.require_missing_standby()
            letter = message(f"number {number}")
            self.assertEqual(await self.run_with_cancelled_wait(self.deliver(letter)), 451)
            self.assertEqual(
                await self.run_with_cancelled_wait(self.deliver(letter)), 451, "its repetition is no better"
            )
            self.require_no_standby()
            self.assertEqual(await self.deliver(letter), 250)
        self.assertEqual(await self.read_uids(), [1, 2, 3])

    @long_test
    async def test_lmtp_defers_even_a_duplicate_message_while_the_synchronous_standby_is_down(self) -> None:
        script = self.state / "before.sieve"
        script.write_text('require "duplicate"; if duplicate :header "subject" { discard; stop; }')
        await self.start_server(f'[sieve]\nbefore = ["{script}"]\n')
        await self.require_missing_standby()
        for _ in range(2):
            self.assertEqual(await self.run_with_cancelled_wait(self.deliver(message("once"))), 451)
        self.require_no_standby()
        self.assertEqual(await self.deliver(message("once")), 250)
        self.assertEqual(await self.read_uids(), [1])

    # Covers D5 of docs/develop/test-cases.md.
    @long_test
    async def test_imap_answers_unavailable_to_write_commands_while_the_database_standby_is_down(self) -> None:
        await self.start_server()
        for number in range(2):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)
        session = await self.open_imap()
        await self.require_missing_standby()
        self.assertEqual((await self.run_with_cancelled_wait(session.command("UID FETCH 1 BODY[]"))).status, "OK")
        for command in (
            "UID STORE 1 +FLAGS (\\Deleted)",
            "UID COPY 2 INBOX",
            "UID MOVE 2 Trash",
            "UID EXPUNGE 1",
            "CREATE New",
            "RENAME New Newer",
            "SUBSCRIBE Newer",
            "DELETE Newer",
        ):
            answer = await self.run_with_cancelled_wait(session.command(command))
            self.assertEqual((answer.status, b"[UNAVAILABLE]" in answer.text), ("NO", True), (command, answer))
        answer = await self.run_with_cancelled_wait(session.command("APPEND INBOX", message("appended")))
        self.assertEqual(answer.status, "NO", answer)
        # Reads still work, even if they cause writes on the side.
        self.assertEqual((await self._cancelled(aio.start(self.read_uids())))[0], [3, 4])
        self.require_no_standby()
        await self.check_session(session, [3, 4])

    @long_test
    async def test_even_a_redundant_imap_subscribe_fails_while_the_synchronous_standby_is_down(self) -> None:
        # A server learns this from a commit that waits longer than those here.
        self.patch(DatabaseClient, "needs_standby", True)
        await self.start_server()
        session = await self.open_imap()
        await self.require_missing_standby()
        for command in ("SUBSCRIBE New", "SUBSCRIBE New", "UNSUBSCRIBE Never"):
            self.assertEqual((await self.run_with_cancelled_wait(session.command(command))).status, "NO", command)
