"""Tests of `sora-admin` with a complete server: commands in their released forms, and use through the HTTP API."""

import os
import shlex
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import psycopg2

from sora.core.network.listening import TcpAddress
from tests.integration.serving import ANNA, HOST, ServiceTests, in_thread, message
from tests.support import warm
from tests.support.long import long_test

SCRIPT_COMMANDS = """\
./sora-admin accounts create --config config.toml --email user@example.com --password pass
./sora-admin accounts update --config config.toml --email user@example.com --password newpass
./sora-admin import-maildir --config config.toml --email user@example.com --path /path/to/maildir
./sora-admin export-maildir --config config.toml --email user@example.com --path /path/to/export
./sora-admin health --config config.toml                      # Check system health
./sora-admin stats connection --config config.toml            # View connection statistics
./sora-admin cache metrics --config config.toml               # View cache performance
./sora-admin connections kick --config config.toml --user user@example.com  # Kick user connections
./sora-admin health --config config.toml | grep -i cluster
./sora-admin connections --config config.toml
"""
API = f"""
[servers.http_api]
addr = "{HOST}:0"
tls = true
api_key = "the key"
"""


class CommandLineTests(ServiceTests):
    """A working directory with the program and its configuration."""

    timeout = 300

    async def _set_up(self) -> None:
        await super()._set_up()
        self.folder = self.state / "folder"
        self.folder.mkdir()
        (self.folder / "sora-admin").symlink_to(Path(sys.executable).with_name("sora-admin"))
        self.config = self.folder / "config.toml"

    async def run_line(self, line: str, code: int = 0, **environment: str) -> tuple[str, str]:
        """Run a shell command and return its stdout and stderr."""
        words = shlex.split(line, comments=True)
        done: subprocess.CompletedProcess[str]
        if "|" in words:
            run = partial(subprocess.run, ["bash", "-c", line], capture_output=True, text=True, check=False)
            done = await in_thread(partial(run, cwd=self.folder))
            self.assertEqual(done.returncode, code, f"{line}\n{done.stdout}{done.stderr}")
        else:
            self.assertEqual(words[0], "./sora-admin")
            run = partial(warm.run, "sora-admin", *words[1:], cwd=self.folder, expect=code)
            done = await in_thread(partial(run, env={**os.environ, **environment}))
        return done.stdout, done.stderr

    @long_test
    async def test_example_admin_commands_succeed_when_run_in_bash(self) -> None:
        await self.serve()
        self.config.write_text(self.text())
        for name in ("cur", "new", "tmp"):
            (self.folder / "maildir" / name).mkdir(parents=True)
        (self.folder / "maildir/new/1.a").write_bytes(message("from a file"))
        said = []
        for line in SCRIPT_COMMANDS.splitlines():
            # Without a cluster, grep finds nothing.
            code = 1 if "| grep" in line else 0
            said.append((await self.run_line(line.replace("/path/to", str(self.folder)), code))[0])
        self.assertEqual(said[:2], ["created user@example.com\n", "updated user@example.com\n"])
        self.assertEqual(said[4], "ok\n")
        self.assertIn("total", said[5])
        exported = [file.read_bytes() for file in (self.folder / "export").rglob("*") if file.is_file()]
        self.assertTrue(any(b"Subject: from a file" in content for content in exported), exported)

    @long_test
    async def test_remote_administration_needs_trusted_certificate_and_api_key(self) -> None:
        sora, answers = await self.serve(API)
        assert sora.roles.apis is not None
        bound = sora.roles.apis.listeners["http_api"].bound_address
        assert isinstance(bound, TcpAddress)
        table = f'[admin_cli]\naddr = "https://localhost:{bound.port}"\napi_key = "env:SORA_API_KEY"\n'
        self.config.write_text(table)
        _, err = await self.run_line("./sora-admin accounts list -c config.toml", code=2)
        self.assertIn("SORA_API_KEY is not set", err)
        _, err = await self.run_line("./sora-admin accounts list -c config.toml", code=75, SORA_API_KEY="the key")
        self.assertIn("its certificate is not trusted", err)
        self.config.write_text(f'{table}ca_file = "../tls/tls-cert.pem"\n')
        self.assertEqual(await in_thread(answers.deliver, message("one")), {})
        out, _ = await self.run_line("./sora-admin accounts list -c config.toml", SORA_API_KEY="the key")
        self.assertRegex(out, rf"^{ANNA} +active +1 messages")
        _, err = await self.run_line("./sora-admin accounts list -c config.toml", code=1, SORA_API_KEY="a key")
        self.assertIn("the key is unknown or has expired", err)

    @long_test
    async def test_ctrl_c_ends_a_blocked_admin_command_with_status_130(self) -> None:
        self.config.write_text(self.text())
        place = {
            "host": self.settings.socket_dir,
            "port": self.settings.port,
            "user": "sora",
            "dbname": self.settings.name,
        }
        holder = psycopg2.connect(**place)
        self.addCleanup(holder.close)
        holder.cursor().execute("LOCK TABLE accounts IN ACCESS EXCLUSIVE MODE")
        waits = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'sora%' AND wait_event_type = 'Lock'"
        out, err = self.folder / "out", self.folder / "err"
        with out.open("wb") as stdout, err.open("wb") as stderr:
            words = ("sora-admin", "accounts", "list", "-c", str(self.config))
            process = warm.Program(*words, stdout=stdout, stderr=stderr)
        self.addCleanup(process.kill)
        await self.until(lambda: self.sql(waits) == [(1,)], limit=60.0)
        process.send_signal(signal.SIGINT)
        status = await in_thread(process.wait, warm.LIMIT)
        self.assertEqual((status, out.read_text(), err.read_text()), (130, "", "\n"))
