"""The embedded PostgreSQL, with real processes: started, used, stopped, adopted, refused."""

import os
import signal
import subprocess
from pathlib import Path

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.threads import deferToThread

from sora.aio import sleep
from sora.core.errors import ConfigurationInvalid
from sora.embedded import home as homes
from sora.embedded import status
from sora.embedded import status as cluster
from sora.embedded.postgres import find_running_server
from tests.integration.embedded.embedded_states import ROOT, OwnerProcess, StateTests, ask, run
from tests.support.long import long_test
from tests.support.needs import require


class EmbeddedTests(StateTests):
    def test_embedded_postgres_keeps_its_data_across_a_restart_and_opens_no_tcp_port(self) -> Deferred[None]:
        return run(self._data_outlives_a_stop())

    async def _data_outlives_a_stop(self) -> None:
        first = self.server()
        at = await first.start()
        await deferToThread(ask, at, "CREATE TABLE kept AS SELECT 7 AS number")
        settings = await deferToThread(
            ask,
            at,
            "SELECT current_setting('listen_addresses'), current_setting('data_checksums'),"
            " current_setting('server_encoding'), current_setting('fsync'), lower('ÄÖ')",
        )
        self.assertEqual(settings, [("", "on", "UTF8", "on", "äö")])
        self.assertEqual(await deferToThread(ask, at, "SHOW log_min_error_statement"), [("panic",)])
        self.assertEqual(os.stat(at["socket_dir"]).st_mode & 0o777, 0o700)
        self.assertEqual(find_running_server(self.state), at)
        # Another container sees none of its processes.
        hidden = self.patch(status, "is_server_of", lambda *_: False)
        self.assertEqual(find_running_server(self.state), at)
        hidden.restore()
        await first.stop()
        self.assertIsNone(find_running_server(self.state))
        second = self.server()
        at = await second.start()
        self.assertIsNotNone(second._child)
        self.assertEqual(await deferToThread(ask, at, "SELECT number FROM kept"), [(7,)])
        await second.stop()

    @long_test
    def test_embedded_postgres_keeps_a_manually_changed_setting_after_a_restart(self) -> Deferred[None]:
        return run(self._changed_settings())

    async def _changed_settings(self) -> None:
        await self.prepare_state()
        first = self.server()
        at = {**await first.start(), "user": "postgres"}
        self.assertEqual(await deferToThread(ask, at, "SELECT current_setting('shared_buffers')"), [("32MB",)])
        await deferToThread(ask, at, "ALTER SYSTEM SET shared_buffers = '20MB'")
        await first.stop()
        second = self.server()
        at = await second.start()
        self.assertEqual(await deferToThread(ask, at, "SELECT current_setting('shared_buffers')"), [("20MB",)])
        await second.stop()

    @long_test
    def test_embedded_postgres_keeps_its_data_path_when_the_working_directory_changes(self) -> Deferred[None]:
        return run(self._check_relative_path())

    async def _check_relative_path(self) -> None:
        before = os.getcwd()
        self.addCleanup(os.chdir, before)
        os.chdir(self.base)
        server = self.server(Path("var"))
        os.chdir("/")
        at = await server.start()
        self.assertEqual(await deferToThread(ask, at, "SELECT 1"), [(1,)])
        self.assertTrue((self.base / "var" / "postgres").is_dir())
        await server.stop()

    @long_test
    def test_orphaned_embedded_postgres_is_adopted_and_later_stopped(self) -> Deferred[None]:
        return run(self._check_adoption())

    async def _check_adoption(self) -> None:
        await self.prepare_state()
        owner = OwnerProcess(self, self.state)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")
        owner.kill()
        lock = cluster.find_postmaster(self.data())
        assert lock is not None
        server = await self.start_and_check()
        self.assertIsNone(server._child)
        await server.stop()
        self.assertEqual(cluster.find_processes(self.data()), [])

    @long_test
    def test_embedded_postgres_starts_despite_a_stale_lock_file_with_a_reused_pid(self) -> Deferred[None]:
        return run(self._stale_lock())

    async def _stale_lock(self) -> None:
        await self.prepare_state()
        data = self.data()
        account = homes.choose_account(None, self.state)
        # After a reboot the PID may belong to any process, even one of the same account.
        stranger = subprocess.Popen(account.make_command(Path("/"), ["/bin/sleep", "600"]))
        self.addCleanup(stranger.wait)
        self.addCleanup(stranger.kill)
        (data / "postmaster.pid").write_text(f"{stranger.pid}\n{data}\n0\n5432\n/tmp\n\n0 0\nready\n")
        for name in (".s.PGSQL.5432", ".s.PGSQL.5432.lock"):
            (data.parent / "run" / name).write_text(f"{stranger.pid}\n{data}\n0\n5432\n/tmp\n")
        server = await self.start_and_check()
        self.assertIsNotNone(server._child)
        self.assertIsNone(stranger.poll())
        await server.stop()

    @long_test
    def test_second_server_cannot_use_a_state_directory_that_is_already_in_use(self) -> Deferred[None]:
        return run(self._two_servers())

    async def _two_servers(self) -> None:
        await self.prepare_state()
        first = self.server()
        at = await first.start()
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.server().start()
        self.assertIn("already", str(caught.exception))
        self.assertEqual(await deferToThread(ask, at, "SELECT 1"), [(1,)])
        await first.stop()

    def test_embedded_postgres_refuses_data_of_another_major_version(self) -> Deferred[None]:
        return run(self._other_version())

    async def _other_version(self) -> None:
        data = self.state / "postgres" / "data"
        data.mkdir(parents=True)
        if ROOT:
            account = homes.choose_account(None, self.state)
            account.take_ownership(data.parent)
        (data / "PG_VERSION").write_text("9\n")
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.server().start()
        self.assertIn("made by PostgreSQL 9", str(caught.exception))

    @long_test
    def test_embedded_postgres_is_restarted_after_an_unexpected_exit(self) -> Deferred[None]:
        return run(self._unexpected_end())

    async def _unexpected_end(self) -> None:
        await self.prepare_state()
        server = self.server()
        at = await server.start()
        first = server._pid
        assert first is not None
        os.kill(first, signal.SIGINT)
        while server._pid in (first, None):
            await sleep(reactor, 0.05)
        self.assertEqual(await deferToThread(ask, at, "SELECT 1"), [(1,)])
        await server.stop()

    @long_test
    def test_embedded_postgres_puts_its_socket_elsewhere_if_the_state_directory_path_is_too_long(
        self,
    ) -> Deferred[None]:
        return run(self._long_path())

    async def _long_path(self) -> None:
        state = self.base / ("d" * 60) / ("e" * 60)
        server = self.server(state)
        at = await server.start()
        self.assertLess(len(at["socket_dir"]), 90)
        self.assertEqual(os.stat(at["socket_dir"]).st_mode & 0o777, 0o700)
        self.assertEqual(await deferToThread(ask, at, "SELECT 1"), [(1,)])
        await server.stop()
        self.assertFalse(Path(at["socket_dir"]).exists())

    @long_test
    def test_embedded_postgres_uses_another_data_directory_if_the_state_directory_is_inaccessible(
        self,
    ) -> Deferred[None]:
        require("root")
        return run(self._closed_state())

    async def _closed_state(self) -> None:
        closed = self.base / "closed"
        closed.mkdir(mode=0o700)
        state = closed / "var"
        elsewhere = self.base / "lib"
        elsewhere.mkdir(mode=0o755)
        self.patch(homes, "OUTSIDE_DIRECTORIES", (str(elsewhere),))
        server = self.server(state)
        at = await server.start()
        await deferToThread(ask, at, "CREATE TABLE kept AS SELECT 9 AS number")
        self.assertEqual(closed.stat().st_mode & 0o777, 0o700)
        self.assertEqual([entry.stat().st_mode & 0o777 for entry in elsewhere.iterdir()], [0o700])
        await server.stop()
        server = self.server(state)
        at = await server.start()
        self.assertEqual(await deferToThread(ask, at, "SELECT number FROM kept"), [(9,)])
        await server.stop()

    def test_embedded_postgres_reports_that_the_unix_user_does_not_exist(self) -> Deferred[None]:
        return run(self._no_account())

    async def _no_account(self) -> None:
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.server(account="no-such-account").start()
        self.assertIn("no-such-account", str(caught.exception))
        await sleep(reactor, 0)
