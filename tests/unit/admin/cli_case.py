"""The base of tests that run `sora-admin` in the test's process."""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import attrs
from click.testing import CliRunner, Result
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.admin.cli import main
from sora.admin.invocation import Invocation
from sora.auth import new_password
from sora.config.model import Configuration
from sora.core.errors import DatabaseUnavailable
from sora.host.setup import host
from sora.mail.reading.body_reader import CachedBodyReader
from sora.protocols.sasl.passwords import hash_password
from sora.storage.interfaces.journal import JournalRecord
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects
from tests.support.uncached_reader import UncachedBodyReader

USER = "user@example.com"
CONFIG = "[auth]\nbcrypt_cost = 10\n"
RELAY = '[relay]\ntype = "smtp"\nsmtp_host = "127.0.0.1:25"\n'


@attrs.define
class MemoryStorage:
    """What commands work on."""

    store: BlockingStore
    objects: MemoryObjects
    remarked: tuple[str, ...] = ()
    closed: int = 0
    user_directory: None = None
    cell_router: None = None
    on_outage: Callable[[str], None] | None = None

    @property
    def bodies(self) -> UncachedBodyReader:
        return UncachedBodyReader(self.store.bodies, self.objects)

    def make_bulk_reader(self) -> CachedBodyReader:
        return CachedBodyReader(self.store.bodies, self.objects, clock=Clock(), memory_max=0)

    async def compare_with_journal(self) -> JournalRecord:
        return await self.store.journal.read_record()

    def doubt_addresses(self) -> None:
        """The store of a test is never a copy."""

    async def try_abort(self, key: str) -> None:
        await self.objects.read_size(key)

    async def list_remarks(self) -> list[str]:
        return list(self.remarked)

    async def close(self) -> None:
        self.closed += 1


class CliTestCase(unittest.SynchronousTestCase):
    """Runs commands."""

    reactor_runs = 0
    """How often the last command has started the reactor. A real one starts only once."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(10 * 86_400)
        self.storage = MemoryStorage(BlockingStore(self.clock), MemoryObjects(self.clock))
        self.opened: list[Configuration] = []
        self.is_database_down = False
        folder = Path(self.mktemp())
        folder.mkdir()
        self.folder = folder.absolute()
        self.config = self.folder / "sora.toml"
        self.config.write_text(CONFIG)
        # Commands would ask the Postfix of this host.
        self.no_postfix = self.patch(host, "read_postfix_list", lambda name: [])
        # Hashing at production cost takes a tenth of a second or more.
        self.patch(new_password, "hash_password", lambda password, cost: hash_password(password, cost=4))

    async def _open(self, configuration: Configuration, _: Any) -> MemoryStorage:
        self.opened.append(configuration)
        if self.is_database_down:
            raise DatabaseUnavailable("the database is away")
        return self.storage

    def _run_now(self, work: Callable[[Any], Coroutine[Deferred[Any], Any, Any]]) -> Any:
        result: list[Any] = []
        Deferred.fromCoroutine(work(self.clock)).addBoth(result.append)
        (value,) = result
        if hasattr(value, "raiseException"):
            value.raiseException()
        return value

    def admin(self, *arguments: str, stdin: str | bytes | None = None) -> Result:
        def run(work: Any) -> Any:
            self.reactor_runs += 1
            return self._run_now(work)

        self.reactor_runs = 0
        invocation = Invocation(
            open_storage=self._open,
            run=run,
        )
        return CliRunner().invoke(main, list(arguments), input=stdin, obj=invocation)

    def run_ok(self, *arguments: str, stdin: str | None = None) -> str:
        result = self.admin(*arguments, stdin=stdin)
        self.assertEqual(result.exit_code, 0, result.output)
        return result.stdout

    def create(self, address: str = USER) -> None:
        self.run_ok(
            "accounts", "create", "-c", str(self.config), "--email", address, "--password-stdin", stdin="first\n"
        )

    def hash_of(self, address: str = USER) -> str:
        login = self.successResultOf(self.storage.store.accounts.find_login_account(address))
        assert login is not None
        return login.credentials[0].hash
