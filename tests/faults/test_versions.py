"""A major version upgrade of the embedded PostgreSQL, with a server that is killed during it."""

import signal
from typing import Any

from twisted.internet import reactor

from sora import aio
from sora.embedded import status as cluster
from tests.integration.embedded.embedded_states import SKIP, OwnerProcess, run
from tests.integration.embedded.embedded_versions import VersionTests
from tests.support.long import long_test


@long_test
class KilledUpgradeTests(VersionTests):
    """The kill between the last steps is in `tests/integration/embedded/test_embedded_versions.py`."""

    if SKIP:
        skip = SKIP

    def test_major_upgrade_of_embedded_postgresql_survives_a_kill_at_any_step(self) -> Any:
        return run(self._kill_at_each_step())

    async def _kill_at_each_step(self) -> None:
        await self.prepare_old_data()
        home = self.data().parent
        steps = (
            (home / "data.new").is_dir,
            lambda: cluster.find_postmaster(home / "data") is not None,
            lambda: cluster.find_postmaster(home / "data.new") is not None,
            lambda: len(list((home / "data.new" / "base").glob("*"))) > 3,
        )
        for number, there in enumerate(steps):
            owner = OwnerProcess(self, self.state, str(self.new))
            while not there() and owner.process.poll() is None:
                await aio.sleep(reactor, 0.005)  # type: ignore[arg-type]
            self.assertIsNone(owner.process.poll(), number)
            owner.process.send_signal(signal.SIGKILL)
            owner.process.wait()
            self.assertEqual(cluster.read_major_version(home / "data"), self.older)
        await self.start_new_version()
