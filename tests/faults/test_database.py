"""D7, P8: PostgreSQL becomes unreachable, returns or fails over, and service resumes without an operator."""

import contextlib
import signal
from functools import partial
from typing import Any

from twisted.internet import reactor

from sora import aio
from sora.recovery.storage_check import ORPHAN_AGE, StorageCheck
from sora.storage.postgres.store import PostgresStore
from tests.faults.database_fault_case import RECOVERY_TIMEOUT, DatabaseFaultCase
from tests.faults.faulty_proxy import Direction, FaultAction
from tests.faults.standby import start_pair
from tests.integration.serving import in_thread, message
from tests.support.async_clients import NoAnswer
from tests.support.findings import iterate_findings
from tests.support.long import long_test


class _FutureClock:
    """A clock that is ahead by more than the age at which objects count as orphans."""

    def seconds(self) -> float:
        """Return the time."""
        return float(reactor.seconds()) + ORPHAN_AGE + 60  # type: ignore[attr-defined]


class DatabaseOutageTests(DatabaseFaultCase):
    """The server cannot reach the database, but the test can."""

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_service_and_sessions_recover_soon_after_a_database_outage(self) -> None:
        await self.start_server()
        self.assertEqual(await self.deliver(message("before")), 250)
        session, idler = await self.open_imap(), await self.open_imap()
        idling = aio.start(idler.command("IDLE"))
        self.proxy.resets_new_connections = True
        self.proxy.reset_connections()
        self.assertEqual(await self.deliver(message("meanwhile")), 451)
        refused = await session.command("UID STORE 1 +FLAGS (\\Seen)")
        self.assertEqual(refused.status, "NO", refused)
        # Long enough for every reconnect delay to reach its maximum.
        await self.pause(3.0)
        self.proxy.resets_new_connections = False
        await self.wait_for_delivery(message("after"))
        await self.check_session(session, [1, 2])
        await self.until(lambda: len(idler.uids) == 2, RECOVERY_TIMEOUT)
        self.assertFalse(idling.called and idler.got_bye)
        idler.close()
        with contextlib.suppress(NoAnswer):
            await idling

    # Covers D7 of docs/develop/test-cases.md.
    @long_test
    async def test_large_delivery_gets_451_if_the_database_insert_fails(self) -> None:
        sora = await self.start_server("[storage]\nstaging_max = 1000\n")
        large = message("large", 5_000)
        self.add_fault(rb"add_messages?\(", direction=Direction.TO_SERVER)
        self.assertEqual(await self.deliver(large), 451)
        assert sora.roles.storage is not None
        left = await sora.roles.storage.objects.list_keys(prefix="domain/")
        self.assertEqual(len(left), 1, "it is not certain that nothing refers to it, so it stays")
        clock: Any = _FutureClock()
        check = StorageCheck(self.store.checks, sora.roles.storage.objects, now=clock.seconds)
        self.assertEqual([finding.kind async for finding in iterate_findings(check)], ["object-orphan"])
        self.assertEqual(await self.deliver(large), 250)
        check = StorageCheck(self.store.checks, sora.roles.storage.objects, now=clock.seconds)
        self.assertEqual([finding.where async for finding in iterate_findings(check)], [left[0][0]])

    # Covers D7 of docs/develop/test-cases.md.
    @long_test
    async def test_large_message_stays_readable_if_the_reply_to_its_database_commit_is_lost(self) -> None:
        sora = await self.start_server("[storage]\nstaging_max = 1000\n")
        large = message("large", 5_000)
        self.add_fault(rb"add_messages?\(")
        self.assertEqual(await self.deliver(large), 451)
        session = await self.open_imap()
        (line,) = await self.command_ok(session, "UID FETCH 1 (BODY.PEEK[])")
        self.assertIn(large, line)
        clock: Any = _FutureClock()
        assert sora.roles.storage is not None
        check = StorageCheck(self.store.checks, sora.roles.storage.objects, now=clock.seconds)
        self.assertEqual([finding async for finding in iterate_findings(check)], [])

    # Covers P10 of docs/develop/test-cases.md.
    @long_test
    async def test_stalled_sql_statement_does_not_block_other_sessions(self) -> None:
        await self.start_server()
        session = await self.open_imap()
        stalled = self.add_fault(rb"add_messages?\(", action=FaultAction.HOLD)
        delivery = aio.start(self.deliver(message("stalled")))
        await stalled.happened.wait()
        self.assertEqual(await self.read_uids(), [1])
        await self.command_ok(session, "NOOP")
        stalled.release()
        self.assertEqual(await delivery, 250)


class FailoverTests(DatabaseFaultCase):
    """A primary with a synchronous standby; `[database].hosts` names both."""

    timeout = 120

    async def _set_up(self) -> None:
        self.primary, self.standby = await in_thread(start_pair)
        self.addCleanup(self.primary.stop)
        self.addCleanup(self.standby.stop)
        await self.set_up_on(self.primary)

    def text(self, *tables: str, state: Any = None) -> str:
        hosts = f'hosts = ["{self.primary.directory}", "{self.standby.directory}"]'
        return super().text(*tables, state=state).replace(f'hosts = ["127.0.0.1"]\nport = {self.proxy.port}', hosts)

    # Covers P8 of docs/develop/test-cases.md.
    @long_test
    async def test_failover_to_the_standby_loses_no_acknowledged_mail(self) -> None:
        await self.start_server()
        session = await self.open_imap()
        for number in range(5):
            self.assertEqual(await self.deliver(message(f"number {number}")), 250)
        await self.check_session(session, [1, 2, 3, 4, 5])
        await in_thread(self.primary.halt, signal.SIGKILL)
        self.assertEqual(await self.deliver(message("meanwhile")), 451)
        self.assertEqual((await session.command("STATUS INBOX (MESSAGES)")).status, "NO")
        await in_thread(self.standby.promote)
        await self.wait_for_delivery(message("after"))
        # The standby cannot know which further UIDs the primary assigned, so it skips a range.
        await self.check_session(session, [1, 2, 3, 4, 5, 500_006])
        self.assertEqual(await self.read_uids(), [1, 2, 3, 4, 5, 500_006])
        store = PostgresStore(self.standby.settings(self.settings.name), reactor)
        await store.start()
        findings = await store.checks.find_contradictions()
        await store.stop()
        self.assertEqual(findings, [])

    # Covers P3 of docs/develop/test-cases.md.
    @long_test
    async def test_database_failover_does_not_reuse_the_uids_of_lost_messages(self) -> None:
        ask = partial(self.primary.execute, self.settings.name)
        await self.start_server()
        self.assertEqual(await self.deliver(message("known to both")), 250)
        session = await self.open_imap()
        # A standby that lacks the beginning of the journal would wait for the operator.
        await self.until(lambda: ask("SELECT FROM journal_watch WHERE base_at IS NOT NULL") == [()])
        await in_thread(self.standby.halt)
        self.primary.execute("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''")
        self.primary.execute("postgres", "SELECT pg_reload_conf()")
        for number in range(2):
            self.assertEqual(await self.deliver(message(f"lost {number}")), 250)
        await self.check_session(session, [1, 2, 3])
        # The journal gets ahead of the standby.
        await self.until(lambda: not ask("SELECT FROM journal_notes WHERE relation = 'messages'"), 30.0)
        await in_thread(self.primary.halt, signal.SIGKILL)
        await in_thread(self.standby.start)
        await in_thread(self.standby.promote)
        self.standby.execute("postgres", "ALTER SYSTEM SET synchronous_standby_names = ''")
        self.standby.execute("postgres", "SELECT pg_reload_conf()")
        await self.wait_for_delivery(message("after"))
        *replayed, new = await self.read_uids()
        self.assertEqual((replayed, new > 100_000), ([1, 2, 3], True))
        await self.check_session(session, [*replayed, new])
