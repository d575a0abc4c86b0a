"""Tests of the embedded PostgreSQL after kills at any moment, signals, copies and changes of owner."""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from sora import aio
from sora.core.errors import ConfigurationInvalid
from sora.embedded import home as homes
from sora.embedded import shutdown
from sora.embedded import status as cluster
from tests.integration.embedded.embedded_states import NOBODY, OwnerProcess, StateTests, ask, run
from tests.support.long import long_test
from tests.support.needs import require
from tests.support.waiting import poll_until

FILE_EVENTS = ("open", "os.chmod", "os.chown", "os.mkdir", "os.remove", "os.rename", "os.symlink", "shutil.rmtree")


class KillTests(StateTests):
    """After any process is killed, the next start succeeds quickly and has all committed data."""

    async def start_orphaned_server(self) -> cluster.PostmasterLock:
        """Return a server with a table, whose owner was killed."""
        await self.prepare_state()
        owner = OwnerProcess(self, self.state)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")
        owner.kill()
        lock = cluster.find_postmaster(self.data())
        assert lock is not None
        return lock

    async def until(self, true: Any, limit: float = 60.0) -> None:
        """Wait until something is true."""
        await poll_until(true, timeout=limit, pause=0.005)

    async def start_recovering_server(self) -> cluster.PostmasterLock:
        """Return a server that is stuck in crash recovery, because it reads from a FIFO that stays empty."""
        lock = await self.start_orphaned_server()
        file, owner = self.data() / "pg_logical" / "replorigin_checkpoint", self.data().stat()
        file.unlink(missing_ok=True)
        os.mkfifo(file)
        os.chown(file, owner.st_uid, owner.st_gid)
        (checkpointer,) = cluster.find_by_title(self.data(), (b"postgres: checkpointer",))
        os.kill(checkpointer.pid, signal.SIGKILL)

        def read() -> bool:
            with contextlib.suppress(OSError):  # no reader yet
                self.addCleanup(os.close, os.open(file, os.O_WRONLY | os.O_NONBLOCK))
                return True
            return False

        await self.until(read)
        # The next server must not find the FIFO.
        file.unlink()
        self.assertTrue(cluster.is_recovering(self.data()))
        return lock

    @long_test
    def test_embedded_postgres_is_restarted_if_crash_recovery_hangs(self) -> Any:
        return run(self._check_interrupted_recovery())

    async def _check_interrupted_recovery(self) -> None:
        lock = await self.start_recovering_server()
        # PostgreSQL 18 neither ends nor answers after that.
        os.kill(lock.pid, signal.SIGINT)
        server = await self.start_and_check()
        self.assertIsNotNone(server._child)

    @long_test
    def test_server_startup_waits_for_embedded_postgres_to_finish_crash_recovery(self) -> Any:
        return run(self._check_wait_for_recovery())

    async def _check_wait_for_recovery(self) -> None:
        lock = await self.start_orphaned_server()
        (checkpointer,) = cluster.find_by_title(self.data(), (b"postgres: checkpointer",))
        os.kill(checkpointer.pid, signal.SIGKILL)
        server = await self.start_and_check()
        self.assertIsNone(server._child)
        self.assertEqual(cluster.read_lock(self.data()), lock)

    @long_test
    def test_embedded_postgres_can_be_stopped_immediately_during_crash_recovery(self) -> Any:
        return run(self._check_immediate_stop())

    async def _check_immediate_stop(self) -> None:
        await self.start_recovering_server()
        self.assertTrue(await shutdown.stop_server(reactor, self.data()))
        self.assertEqual(cluster.find_processes(self.data()), [])
        await self.start_and_check()

    @long_test
    def test_embedded_postgres_starts_despite_leftover_children_of_a_killed_postmaster(self) -> Any:
        return run(self._check_orphaned_children())

    async def _check_orphaned_children(self) -> None:
        lock = await self.start_orphaned_server()
        (writer,) = cluster.find_by_title(self.data(), (b"postgres: background writer",))
        os.kill(writer.pid, signal.SIGSTOP)
        os.kill(lock.pid, signal.SIGKILL)
        await self.start_and_check()

    @long_test
    def test_embedded_postgres_is_resumed_if_it_was_suspended_by_sigstop(self) -> Any:
        return run(self._check_sigstop())

    async def _check_sigstop(self) -> None:
        lock = await self.start_orphaned_server()
        os.kill(lock.pid, signal.SIGSTOP)
        server = await self.start_and_check()
        self.assertIsNone(server._child)
        os.kill(lock.pid, signal.SIGSTOP)
        await self.until(lambda: cluster.read_process_state(lock.pid) == "T")
        await self.until(lambda: cluster.read_process_state(lock.pid) != "T")
        os.kill(lock.pid, signal.SIGSTOP)
        await server.stop()
        self.assertEqual(cluster.find_processes(self.data()), [])

    @long_test
    def test_embedded_postgres_repeats_an_interrupted_initdb(self) -> Any:
        return run(self._check_interrupted_initdb())

    async def _check_interrupted_initdb(self) -> None:
        owner = OwnerProcess(self, self.state)
        draft = self.state / "postgres" / "data.new"
        await self.until((draft / "global").is_dir)
        owner.kill()
        server = self.server()
        at = await server.start()
        self.assertEqual(ask(at, "SELECT 1"), [(1,)])
        self.assertEqual(cluster.find_initdb_processes(draft.parent), [])
        self.assertFalse(draft.exists())

    @long_test
    def test_startup_fails_while_postgres_runs_in_single_user_mode(self) -> Any:
        return run(self._check_single_user_backend())

    async def _check_single_user_backend(self) -> None:
        await self.prepare_state()
        data = self.data()
        binaries = next(data.parent.glob("binaries-*/*/pginstall/bin"), None)
        if binaries is None:
            return
        account = homes.choose_account(None, self.state)
        command = account.make_command(data, [str(binaries / "postgres"), "--single", "-D", str(data), "postgres"])
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as alone:
            await self.until(lambda: cluster.read_lock(data) is not None)
            with self.assertRaises(ConfigurationInvalid) as caught:
                await self.server().start()
            self.assertIn(f"process {alone.pid} runs PostgreSQL in single-user mode", str(caught.exception))
            self.assertIsNone(alone.poll())
        await self.start_and_check()


class CopyTests(StateTests):
    """A state directory that was copied or belongs to another user."""

    @long_test
    def test_embedded_postgres_starts_despite_a_stale_pid_file_and_missing_empty_directories(self) -> Any:
        return run(self._check_copy())

    async def _check_copy(self) -> None:
        await self.prepare_state()
        copy = self.base / "copy of var"
        # Copy only the files, as an object store would, and add the lock file of the running original.
        for path in sorted(self.state.glob("**/*")):
            if path.is_file() and not path.is_symlink():
                (copy / path.relative_to(self.state)).parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, copy / path.relative_to(self.state))
        for program in copy.glob("**/bin/*"):
            program.chmod(0o755)
        original = await self.start_and_check()
        shutil.copyfile(self.data() / "postmaster.pid", copy / "postgres" / "data" / "postmaster.pid")
        other = await self.start_and_check(state=copy)
        self.assertIsNotNone(other._child)
        await other.stop()
        self.assertIsNotNone(cluster.find_postmaster(self.data()))
        await original.stop()

    @long_test
    def test_server_started_as_root_runs_postgres_as_the_owner_of_the_state_directory(self) -> Any:
        return run(self._check_state_owner())

    async def _check_state_owner(self) -> None:
        require("root")
        self.state.mkdir()
        os.chown(self.state, NOBODY, NOBODY)
        owner = OwnerProcess(self, self.state, nobody=True)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")
        owner.process.terminate()
        await deferToThread(owner.process.wait)
        await self.prepare_state()
        self.assertEqual({path.stat().st_uid for path in (self.data(), *self.state.iterdir())}, {NOBODY})
        owner = OwnerProcess(self, self.state, nobody=True)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")

    @long_test
    async def test_server_started_as_root_accesses_the_state_directory_with_the_uid_of_the_owner(self) -> None:
        require("root")
        self.state.mkdir()
        os.chown(self.state, NOBODY, NOBODY)
        library, watched, uses = ctypes.CDLL(None), [str(self.state)], []

        def record(event: str, arguments: tuple[Any, ...]) -> None:
            if watched and event in FILE_EVENTS and str(arguments[0]).startswith(f"{watched[0]}/"):
                uses.append((library.setfsuid(-1), event, str(arguments[0])))

        # A hook cannot be removed.
        sys.addaudithook(record)
        self.addCleanup(watched.clear)
        for _ in range(2):
            server = self.server()
            await server.start()
            await server.remove_former_versions()
            await server.stop()
        watched.clear()
        self.assertTrue(uses)
        self.assertEqual([use for use in uses if use[0] != NOBODY], [])

    @long_test
    def test_unprivileged_server_refuses_a_root_owned_state_directory(self) -> Any:
        return run(self._check_state_owned_by_root())

    async def _check_state_owned_by_root(self) -> None:
        require("root")
        await self.prepare_state()
        owner = OwnerProcess(self, self.state, nobody=True)
        said = await deferToThread(owner.read_status)
        self.assertIn(f"chown -R nobody: {self.state}", said)
        subprocess.run(["chown", "-R", "nobody:", self.state], check=True)
        owner = OwnerProcess(self, self.state, nobody=True)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")

    @long_test
    def test_embedded_postgres_reports_the_path_of_a_missing_data_directory(self) -> Any:
        return run(self._check_missing_data())

    async def _check_missing_data(self) -> None:
        self.state.mkdir()
        pointer = self.state / "postgres.location"
        pointer.write_text(f"{self.base / 'elsewhere'}\n")
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.server().start()
        self.assertIn(f"{pointer} names {self.base / 'elsewhere'}, which has the data", str(caught.exception))


class FullDiskTests(StateTests):
    """A state directory on a disk of its own, which is full."""

    @long_test
    def test_embedded_postgres_starts_once_disk_space_is_freed(self) -> Any:
        return run(self._check_full_disk())

    async def _check_full_disk(self) -> None:
        self.state.mkdir()
        require("mount", "root")
        mount = ["mount", "-t", "tmpfs", "-o", "size=200m,mode=755", "tmpfs", str(self.state)]
        if subprocess.run(mount, capture_output=True, check=False).returncode:
            raise unittest.SkipTest("no disk can be mounted here")
        self.addCleanup(subprocess.run, ["umount", "-l", str(self.state)], check=False)
        ballast = self.state / "ballast"
        self.fill(ballast)
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.server().start()
        self.assertIn("No space left on device", str(caught.exception))
        ballast.unlink()
        await self.prepare_state()
        self.fill(ballast)
        with self.assertRaises(ConfigurationInvalid) as caught:
            await self.start_and_check()
        self.assertIn("No space left on device", str(caught.exception))
        ballast.unlink()
        await self.start_and_check()

    def fill(self, ballast: Path) -> None:
        """Fill the disk completely."""
        room = os.statvfs(self.state)
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, room.f_bavail * room.f_bsize)


class LockTests(StateTests):
    """Locking of a state directory between servers and commands."""

    @long_test
    def test_server_startup_waits_while_an_admin_command_is_using_the_embedded_postgres(self) -> Any:
        return run(self._commands())

    async def _commands(self) -> None:
        await self.prepare_state()
        command = self.server(serving=False)
        await command.start()
        server = self.server()
        starting = aio.start(server.start())
        await aio.sleep(reactor, 0)  # type: ignore[arg-type]
        self.assertFalse(starting.called)
        await command.stop()
        at = await starting
        other = self.server(serving=False)
        self.assertEqual(await other.start(), at)
        await other.stop()
        self.assertEqual(ask(at, "SELECT number FROM kept"), [(7,)])

    @long_test
    def test_owner_of_the_state_directory_can_replace_a_lock_file_left_by_root(self) -> Any:
        return run(self._foreign_lock())

    async def _foreign_lock(self) -> None:
        require("root")
        self.state.mkdir()
        os.chown(self.state, NOBODY, NOBODY)
        Path(self.state / "postgres.lock").write_text("1\n")
        owner = OwnerProcess(self, self.state, nobody=True)
        self.assertEqual((await deferToThread(owner.read_status)).split()[0], "started")
