"""Real nodes with a database, a bucket and a relay, which a test operates as the manual says."""

import json
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import toml
from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.trial import unittest

from tests.integration import database
from tests.integration.s3 import fake_s3
from tests.support import warm
from tests.support.blocking_clients import send_by_lmtp
from tests.support.programs import free_ports
from tests.support.server import start_sora, stop_sora
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

PASSWORD: Final = "a long password"


def merge_settings(settings: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    """Return settings with some lines added or replaced."""
    return settings | {
        name: merge_settings(settings.get(name, {}), value) if isinstance(value, dict) else value
        for name, value in changes.items()
    }


class OperatedNode:
    """A server whose listeners are on free ports of loopback. Its methods block."""

    def __init__(self, folder: Path, settings: dict[str, Any]) -> None:
        folder.mkdir()
        self.config, self.log = folder / "sora.toml", folder / "log"
        self.ports = dict(zip(settings["servers"], free_ports(len(settings["servers"])), strict=True))
        self.settings, self._process = settings, None
        servers = {name: {"addr": f"127.0.0.1:{port}"} for name, port in self.ports.items()}
        self.change_settings(embedded={"state": str(folder / "state")}, process={"workers": 0}, servers=servers)

    def change_settings(self, **tables: Any) -> None:
        self.settings = merge_settings(self.settings, tables)
        self.config.write_text(toml.dumps(self.settings))

    def start(self) -> None:
        self._process = start_sora(self.config, self.log, ports=self.ports.values())
        self.wait_for(lambda: self.run_command("health", expect=None).startswith("ok"), "the start")

    def stop(self) -> None:
        if self._process is not None:
            stop_sora(self._process)
            self._process = None

    def send_signal(self, number: int) -> None:
        assert self._process is not None
        self._process.send_signal(number)

    def wait_for(self, condition: Callable[[], Any], what: str) -> Any:
        return wait_until(condition, what, timeout=120, details=self.log.read_text)

    def run_command(self, words: str, *, expect: int | None = 0) -> str:
        """Return both outputs of `sora-admin`, whose input is the password."""
        done = warm.run("sora-admin", "--config", str(self.config), *words.split(), stdin=PASSWORD, expect=expect)
        return done.stdout + done.stderr

    def list_findings(self, checks: str) -> list[dict[str, str]]:
        """Return the warnings and errors of `doctor`."""
        lines = self.run_command(f"doctor {checks} --json", expect=None).splitlines()
        findings = [json.loads(line) for line in lines if line.startswith("{")]
        if not findings:
            raise AssertionError(f"doctor has checked nothing: {lines}")
        return [finding for finding in findings if finding["severity"] != "info"]

    def deliver(self, recipient: str, subject: str) -> str:
        message = f"From: zoe@example.net\r\nSubject: {subject}\r\n\r\nConfidential {subject}\r\n".encode()
        return send_by_lmtp(("127.0.0.1", self.ports["lmtp"]), "zoe@example.net", recipient, message)


class OperatedCase(unittest.TestCase):
    """The reactor serves the buckets, so a test does its work in a thread."""

    timeout = 900

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.relay = self.enterContext(SmtpSink())
        self.postgres = database.server()
        self.database = self.postgres.create(database.TEMPLATE)
        self.addCleanup(self.postgres.drop, self.database)
        self.bucket, section = self.add_bucket()
        self.stores = {
            "database": {"hosts": [str(self.postgres.directory)], "name": self.database, "allow_unsafe": True},
            "s3": section,
            "relay": {"type": "smtp", "smtp_host": f"127.0.0.1:{self.relay.port}", "smtp_tls": False},
            "auth": {"bcrypt_cost": 10},
        }

    def add_bucket(self) -> tuple[fake_s3.FakeS3, dict[str, Any]]:
        server = fake_s3.Server(reactor)
        self.addCleanup(server.stop)
        keys = {"access_key": fake_s3.ACCESS, "secret_key": fake_s3.SECRET, "region": fake_s3.REGION}
        return server.s3, {"endpoint": server.endpoint, "bucket": "mail", "disable_tls": True, **keys}

    def add_node(self, name: str, settings: dict[str, Any]) -> OperatedNode:
        node = OperatedNode(self.folder / name, settings)
        self.addCleanup(deferToThread, node.stop)
        return node

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        return self.postgres.execute(self.database, statement)
