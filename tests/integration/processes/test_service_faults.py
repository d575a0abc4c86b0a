"""While PostgreSQL is down the server gives temporary errors; afterwards it serves again."""

import imaplib
import signal
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred

from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.postgres.store import PostgresStore
from tests.integration import database
from tests.integration.serving import ANNA, PASSWORD_HASH, RunningServer, ServiceTests, fetched, in_thread, message
from tests.support.long import long_test


# Covers P8 of docs/develop/test-cases.md.
class DatabaseLossTests(ServiceTests):
    """On a PostgreSQL of its own, which the test ends as it likes."""

    async def _set_up(self) -> None:
        # What was committed must be there after a crash.
        self.patch(database, "SETTINGS", {**database.SETTINGS, "synchronous_commit": "on"})
        self.postgres = await in_thread(database.Server)
        self.addCleanup(self.postgres.stop)
        name = self.postgres.create(database.TEMPLATE)
        self.settings = self.postgres.settings(name)
        store = PostgresStore(self.settings, reactor)
        await store.start()
        await store.accounts.create(ANNA, PASSWORD_HASH, DEFAULT_MAILBOXES)
        await store.stop()
        made = self.mktemp()
        self.state = type(self.postgres.directory)(made).absolute()
        self.state.mkdir(parents=True)

    async def kill(self) -> None:
        """End PostgreSQL as a crash does."""
        await in_thread(self.postgres.halt, signal.SIGQUIT)
        await in_thread((self.postgres.directory / "data" / "postmaster.pid").unlink, True)

    @long_test
    async def test_service_resumes_when_postgresql_is_back(self) -> None:
        sora, answers = await self.serve("[local_cache]\nmemory = 0\n")
        assert sora.roles.servers is not None
        feed = sora.roles.servers.services.store.feed
        self.assertEqual(await in_thread(answers.deliver, message("before")), {})
        await self.until(lambda: self.postgres.execute(self.settings.name, "SELECT 1 FROM staged_bodies") == [])
        idler = await self.idle(answers)
        reader = await in_thread(answers.connect)
        self.addCleanup(reader.shutdown)
        await in_thread(reader.select, "INBOX")
        for round_ in range(2):
            await self.kill()
            refused = await in_thread(answers.deliver, message(f"meanwhile {round_}"))
            self.assertEqual(refused[ANNA][0] // 100, 4, refused)
            self.assertEqual(await in_thread(_code, reader, "STATUS"), "UNAVAILABLE")
            # Until the server notices the loss, it signs in from its cache.
            await self.until(lambda: not feed.is_current)
            self.assertEqual(await in_thread(_sign_in_code, answers), "UNAVAILABLE")
            await in_thread(self.postgres.start)
            await self.until_delivered(answers, message(f"after {round_}"))
            # The client in IDLE is notified, although it was connected when the feed was lost.
            self.assertEqual(await in_thread(idler.next_exists), round_ + 2)
            # The session that was there all the time goes on, too.
            self.assertEqual(await in_thread(_messages, reader), round_ + 2)
        self.assertEqual(await in_thread(answers.inbox), [message("before"), message("after 0"), message("after 1")])

    async def until_delivered(self, answers: RunningServer, data: bytes) -> None:
        """Deliver again and again, as a mail server does with its queue."""
        deadline = reactor.seconds() + 60  # type: ignore[attr-defined]
        while await in_thread(answers.deliver, data):
            self.assertLess(reactor.seconds(), deadline, "no service")  # type: ignore[attr-defined]
            await self.pause(0.05)

    @long_test
    async def test_server_shuts_down_promptly_while_the_database_is_down(self) -> None:
        # A shutdown that waited for its time limit would not end within the test's.
        self.assertIn('shutdown_timeout = "5s"', self.text())
        sora, answers = await self.start(self.text().replace('shutdown_timeout = "5s"', 'shutdown_timeout = "5m"'))
        idler = await self.idle(answers)
        await self.kill()
        await sora.stopService()
        self.assertRegex((await in_thread(idler.rest))[-1].decode(), r"\* BYE ")

    # Covers P1 of docs/develop/test-cases.md.
    @long_test
    async def test_delivery_during_a_database_crash_is_either_stored_or_gets_4xx(self) -> None:
        _, answers = await self.serve()
        waiting: list[Deferred[Any]] = [in_thread(answers.deliver, message(f"number {number}")) for number in range(8)]
        await self.pause(0.02)
        await self.kill()
        outcomes = [await one for one in waiting]
        await in_thread(self.postgres.start)
        await self.until_delivered(answers, message("last"))
        kept = await in_thread(answers.inbox)
        for number, refused in enumerate(outcomes):
            if not refused:
                self.assertEqual(kept.count(message(f"number {number}")), 1)
            else:
                self.assertEqual(refused[ANNA][0] // 100, 4, refused)


def _code(client: imaplib.IMAP4, command: str) -> str:
    """Return the response code of a command that is refused."""
    status, data = client.status("INBOX", "(MESSAGES)") if command == "STATUS" else client.noop()
    assert status == "NO", (status, data)
    return data[0].decode().partition("[")[2].partition("]")[0]


def _sign_in_code(answers: RunningServer) -> str:
    """Return the response code of a refused LOGIN."""
    try:
        answers.connect().shutdown()
    except imaplib.IMAP4.error as error:
        return str(error).partition("[")[2].partition("]")[0]
    return "signed in"


def _messages(client: imaplib.IMAP4) -> int:
    client.noop()
    return len(fetched(client))
