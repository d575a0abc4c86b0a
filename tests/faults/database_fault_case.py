"""The base class of tests in which single SQL statements fail: a server, with a proxy before PostgreSQL."""

from pathlib import Path
from typing import Any

from twisted.internet import reactor

from sora.app.single_process import SingleProcessServer
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.postgres.store import PostgresStore
from tests.faults.faulty_proxy import HOST, Direction, FaultAction, FaultyProxy, PostgresFraming, ProxyFault
from tests.faults.faulty_s3 import FaultyS3Server, make_s3_settings
from tests.integration.database import PORT, TEMPLATE, Server, server
from tests.integration.serving import ANNA, PASSWORD, PASSWORD_HASH, RunningServer, ServiceTests
from tests.support.async_clients import ImapClientSession, LmtpClientSession, open_imap, open_lmtp

RECOVERY_TIMEOUT = 60.0
"""Seconds after which a test stops waiting for a recovery. `tests.faults.kill` measures how long recoveries take."""
_TIMEOUTS = 'standby_removal_pause = "0.1s"\n'


class DatabaseFaultCase(ServiceTests):
    """`self.proxy` is before PostgreSQL. `start_s3` starts a `FaultyS3Server` as `self.s3`."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.start_proxy(str(server().directory))

    async def set_up_on(self, postgres: Server) -> None:
        """Create the database on a PostgreSQL server of the test, instead of `_set_up`."""
        self.settings = postgres.settings(postgres.create(TEMPLATE))
        store = PostgresStore(self.settings, reactor)
        await store.start()
        await store.accounts.create(ANNA, PASSWORD_HASH, DEFAULT_MAILBOXES)
        await store.stop()
        self.state = Path(self.mktemp()).absolute()
        self.state.mkdir(parents=True)
        self.start_proxy(str(postgres.directory))

    def start_proxy(self, directory: str) -> None:
        """Start the proxy for the PostgreSQL server whose socket is in a directory."""
        self.proxy = FaultyProxy(reactor, f"{directory}/.s.PGSQL.{PORT}", framing=PostgresFraming)
        self.proxy.start()
        self.addCleanup(self.proxy.stop)

    def text(self, *tables: str, state: Any = None) -> str:
        """Return a configuration in which the server connects to the proxy."""
        text = super().text(*tables, state=state)
        direct = f'hosts = ["{self.settings.socket_dir}"]\nport = {self.settings.port}\n'
        assert direct in text
        proxied = f'hosts = ["{HOST}"]\nport = {self.proxy.port}\nsslmode = "disable"\n{_TIMEOUTS}'
        return text.replace(direct, proxied)

    async def start_server(self, *tables: str) -> SingleProcessServer:
        """Start a server, to which `open_imap` and `open_lmtp` connect."""
        sora, answers = await self.serve(*tables)
        self.answers: RunningServer = answers
        return sora

    def start_s3(self, *, stalls: bool = False) -> str:
        """Start an S3 server and return the table `[s3]` for the configuration. `stalls`: see `make_s3_settings`."""
        self.s3 = FaultyS3Server(reactor)
        self.addCleanup(self.s3.stop)
        return make_s3_settings(self.s3, stalls=stalls)

    async def open_imap(self, mailbox: str = "INBOX") -> ImapClientSession:
        """Return an IMAP session with a selected mailbox."""
        session = await open_imap(reactor, self.answers.ports["imap"], ANNA, PASSWORD)
        self.addCleanup(session.close)
        await self.command_ok(session, f"SELECT {mailbox}")
        return session

    async def open_lmtp(self) -> LmtpClientSession:
        """Return an LMTP session."""
        session = await open_lmtp(reactor, self.answers.ports["lmtp"])
        self.addCleanup(session.close)
        return session

    async def command_ok(self, session: ImapClientSession, text: str, *literal: bytes) -> list[bytes]:
        """Send a command that must succeed, and return the untagged responses."""
        answer = await session.command(text, *literal)
        self.assertTrue(answer.ok, answer)
        return answer.untagged

    async def deliver(self, message: bytes) -> int:
        """Deliver a message to the account and return the last code."""
        codes: dict[str, int] = {}
        session = await self.open_lmtp()
        await session.deliver([ANNA], message, codes)
        session.close()
        return codes[ANNA]

    def add_fault(
        self,
        pattern: bytes,
        *,
        direction: Direction = Direction.TO_CLIENT,
        action: FaultAction = FaultAction.RESET,
    ) -> ProxyFault:
        """Add a fault at the next matching statement. The default executes the statement and loses the answer."""
        return self.proxy.add_fault(ProxyFault(action, direction, pattern))

    async def read_uids(self, mailbox: str = "INBOX") -> list[int]:
        """Return the UIDs that a new session sees."""
        session = await self.open_imap(mailbox)
        lines = await self.command_ok(session, "UID SEARCH ALL")
        session.close()
        return [int(uid) for line in lines if line.startswith(b"* SEARCH") for uid in line.split()[2:]]

    async def check_session(self, session: ImapClientSession, expected: list[int]) -> None:
        """Check that a session from before the fault knows the messages with the expected UIDs, and no others."""
        await self.command_ok(session, "NOOP")
        await self.command_ok(session, "UID FETCH 1:* (UID)")
        self.assertEqual((session.uids, session.contradictions, session.got_bye), (expected, [], False))

    async def wait_for_delivery(self, message: bytes) -> None:
        """Deliver a message until it is accepted."""
        start = reactor.seconds()  # type: ignore[attr-defined]
        while await self.deliver(message) != 250:
            self.assertLess(reactor.seconds() - start, RECOVERY_TIMEOUT)  # type: ignore[attr-defined]
            await self.pause(0.05)
