"""A host as quickstart makes it, whose clock, name, state directory and backup disk a test can change."""

import contextlib
import ctypes
import os
import signal
import socket
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

import psycopg2

from sora.embedded.postgres import find_data_directory, find_running_server
from sora.embedded.status import find_processes
from tests.support.programs import BIN, die_with_parent, environment, free_ports
from tests.support.server import launch_cold, start_sora, stop_sora
from tests.support.waiting import wait_until
from tests.system import clock

_NEW_HOST_NAMESPACE = 0x04000000
_CONFIGURATION = """
process = {{ workers = 0 }}
embedded = {{ state = "{state}" }}
auth = {{ bcrypt_cost = 10 }}
journal = {{ interval = "1s" }}
storage = {{ staging_max = "16kb" }}
backup = {{ place = "{place}" }}
relay = {{ type = "smtp", smtp_host = "127.0.0.1:{relay}", smtp_tls = false }}
[servers]
lmtp = {{ addr = "127.0.0.1:{lmtp}" }}
web = {{ type = "http_user_api", addr = "127.0.0.1:{web}", webmail = true }}
"""
_FIND_CURRENT_COPY = """
SELECT FROM backup_progress JOIN journal_position USING (position)
 WHERE problem IS NULL AND NOT EXISTS (SELECT FROM journal_notes WHERE noted_at IS NOT NULL)
"""


class SmallHost:
    """It has the embedded PostgreSQL, so a restart stands for a reboot. It needs `cc`, and root for a `name`."""

    def __init__(self, folder: Path, relay_port: int) -> None:
        self.folder, self.name = folder, ""
        self.state, self.place, self.log = folder / "state", folder / "backups", folder / "log"
        self.lmtp, self.web = (("127.0.0.1", port) for port in free_ports(2))
        self.variables = environment(folder) | clock.build_movable_clock(folder)
        self.process: Any = None
        self._relay_port = relay_port
        self._clock_offset = 0

    def _write_configuration(self) -> Path:
        ports = {"relay": self._relay_port, "lmtp": self.lmtp[1], "web": self.web[1]}
        (path := self.folder / "sora.toml").write_text(
            _CONFIGURATION.format(state=self.state, place=self.place, **ports)
        )
        return path

    def _prepare_process(self) -> None:
        die_with_parent()
        if self.name:
            if ctypes.CDLL(None).unshare(_NEW_HOST_NAMESPACE):
                raise PermissionError("the server cannot have a host name of its own")
            socket.sethostname(self.name)

    def start(self, *, waits: bool = True) -> None:
        launch = partial(launch_cold, prepare=self._prepare_process)
        ports = (self.lmtp[1], self.web[1]) if waits else ()
        self.process = start_sora(self._write_configuration(), self.log, ports=ports, env=self.variables, launch=launch)

    def stop(self) -> None:
        if self.process is not None:
            stop_sora(self.process)

    def cut_power(self) -> None:
        self.process.kill()
        self.process.wait()

        def kill_postgres() -> bool:
            for process in (processes := find_processes(find_data_directory(self.state))):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)
            return not processes

        wait_until(kill_postgres, "the end of PostgreSQL")

    def pass_hours(self, hours: int) -> None:
        self._clock_offset += hours * 3_600
        clock.set_clock_offset(self.variables[clock.VARIABLE], self._clock_offset)

    def unplug_disk(self, name: str) -> None:
        """Leave an empty directory, which is the mount point or a new disk."""
        self.place.rename(self.folder / name)
        self.place.mkdir(mode=0o700)

    def plug_in_disk(self, name: str) -> None:
        (self.folder / name).rename(self.place)

    def run_command(self, *words: str, state: Path | None = None, stdin: str = "", may_fail: bool = False) -> str:
        """Return the output of `sora-admin`. With a `state`, it runs as on another host, without a configuration."""
        options = ("--config", self._write_configuration()) if state is None else ("--state", state)
        streams = {"input": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        command = [BIN / "sora-admin", *options, *words]
        done = subprocess.run(command, env=self.variables, cwd=self.folder, check=False, timeout=300, **streams)
        if done.returncode and not may_fail:
            raise AssertionError(f"sora-admin {words[0]} has failed: {done.stdout}")
        return done.stdout

    def wait_for_row(self, query: str, what: str) -> None:
        sockets = find_running_server(self.state)["socket_dir"]
        with contextlib.closing(psycopg2.connect(host=sockets, user="sora", dbname="sora")) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            wait_until(lambda: cursor.execute(query) or cursor.rowcount, what, details=self.log.read_text)

    def wait_for_copy(self) -> None:
        self.wait_for_row(_FIND_CURRENT_COPY, "the copy of all changes")
