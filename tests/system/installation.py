"""The servers of one run: a node or two cells behind a proxy, PostgreSQL, buckets, a relay, and perhaps slapd."""

import contextlib
import functools
import itertools
import json
import random
import shutil
import socket
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Self

import attrs
from twisted.internet import reactor
from twisted.internet.threads import blockingCallFromThread

from tests.integration import database
from tests.integration.s3 import fake_s3
from tests.integration.servers import ldap_server
from tests.support import warm
from tests.support.blocking_clients import eventually, expect, request
from tests.support.programs import free_ports
from tests.support.server import start_sora
from tests.support.webhook_sink import WebhookSink
from tests.system.model import DOMAIN, SECOND_DOMAIN
from tests.system.relay import RecordingRelay

API_KEY = "the-key-of-the-system-test"
PEOPLE, GROUPS = (f"ou={unit},{ldap_server.SUFFIX}" for unit in ("people", "groups"))
SPARE = "spare"
"""The name of a further host and its database, which have the object store and the backups of a cell."""
_HOSTS = {"one": "127.0.0.1", "two": "127.0.0.2", "proxy": "127.0.0.3", SPARE: "127.0.0.4"}
_PROXIES = {kind: f"{kind}_proxy" for kind in ("lmtp", "imap", "pop3", "managesieve")}
_PROXIES["http_user_api"] = "user_api_proxy"
PORT_COUNT = len(_PROXIES) + 1


@attrs.frozen
class SystemSettings:
    """What a seed chooses about the installation."""

    cells: tuple[str, ...]
    has_directory: bool
    workers: int
    dedup_scope: str
    staging_max: str
    is_sealed: bool
    has_packs: bool
    has_text_packs: bool
    has_cache: bool
    expires_trash: bool
    text_pack_delay: str
    has_backup_key: bool
    has_bucket: bool = True
    """False: the objects are in a directory."""

    @classmethod
    def draw(cls, seed: int) -> Self:
        """Odd seeds have two cells."""
        dice = random.Random(f"{seed}/settings")
        return cls(
            cells=("one", "two") if seed % 2 else ("one",),
            has_directory=dice.random() < 0.5,
            workers=2 if dice.random() < 0.15 and not seed % 2 else 0,
            dedup_scope=dice.choice(("account", "domain", "global")),
            staging_max=dice.choice(("100kb", "100kb", "1mb")),
            is_sealed=dice.random() < 0.5,
            has_packs=dice.random() < 0.8,
            has_text_packs=dice.random() < 0.8,
            has_cache=dice.random() < 0.5,
            expires_trash=dice.random() < 0.3,
            text_pack_delay=dice.choice(("2s", "30m")),
            has_backup_key=dice.random() < 0.25,
        )


@functools.cache
def _start_shared_services() -> database.Server:
    """Start the reactor of the buckets, and the PostgreSQL for all runs of this process."""
    threading.Thread(target=reactor.run, args=[False], daemon=True).start()
    return database.Server(full_page_writes="on", synchronous_commit="on", max_connections="200", jit="off")


def _write_toml(tables: list[tuple[str, dict[str, Any]]]) -> str:
    return "".join(
        f"[{name}]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items())
        for name, table in tables
    )


class Installation:
    """Starts and stops the servers, and knows their addresses."""

    def __init__(self, settings: SystemSettings, first_port: int | None) -> None:
        self.settings = settings
        self.folder = Path(tempfile.mkdtemp(prefix="sora-system-"))
        self.postgres = _start_shared_services()
        ports = free_ports(PORT_COUNT) if first_port is None else itertools.count(first_port)
        self._ports = dict(zip((*_PROXIES, "http_api"), ports, strict=False))
        self.has_cells = len(settings.cells) > 1
        self.buckets = {cell: blockingCallFromThread(reactor, fake_s3.Server, reactor) for cell in settings.cells}
        self.relay = RecordingRelay(DOMAIN, self.find_door("lmtp"))
        self.receiver = WebhookSink()
        self.keys = [bytes([1]) * 32]
        """The sealing keys. The last one is active."""
        self.slapd = ldap_server.get_slapd() if settings.has_directory else None
        self._connections: dict[str, Any] = {}
        self._nodes: dict[str, warm.Program] = {}

    def start(self) -> None:
        """Set everything up as the guides say."""
        for name in (*self.settings.cells, "directory"):
            self.empty_database(name)
        if self.slapd is not None:
            self._empty_directory(self.slapd)
        self.write_configurations()
        if self.has_cells:
            for words in ("cells init one", "cells add two"):
                warm.run(*self.make_command("one", words.split()))
        self.start_nodes(*self.settings.cells, *["proxy"] * self.has_cells)

    def stop(self) -> None:
        for name in list(self._nodes):
            self.stop_node(name, kills=True)
        for bucket in self.buckets.values():
            blockingCallFromThread(reactor, bucket.stop)
        self.relay.close()
        self.receiver.close()
        shutil.rmtree(self.folder, ignore_errors=True)

    def empty_database(self, name: str) -> None:
        self.postgres.drop(name)
        self.postgres.execute("postgres", f"CREATE DATABASE {name}")

    def copy_database(self, source: str, target: str) -> None:
        """Replace a database by a copy of another one, to which nobody may be connected."""
        self.postgres.drop(target)
        self.postgres.execute("postgres", f"CREATE DATABASE {target} TEMPLATE {source}")

    def has_backups(self, cell: str) -> bool:
        return (self.folder / f"backups-{cell}").exists()

    def forget_backups(self, cell: str) -> None:
        shutil.rmtree(self.folder / f"backups-{cell}", ignore_errors=True)

    @contextlib.contextmanager
    def add_spare_host(self, cell: str) -> Iterator[list[tuple[str, str]]]:
        """Configure `SPARE` with an empty database, and yield its requests to the bucket of a cell."""
        entrance = blockingCallFromThread(reactor, fake_s3.Server, reactor)
        entrance.s3.objects = self.buckets[cell].s3.objects
        tables = dict(self._list_node_tables(cell, SPARE))
        tables["s3"]["endpoint"] = entrance.endpoint
        (self.folder / f"{SPARE}.toml").write_text(_write_toml(list(tables.items())))
        self.empty_database(SPARE)
        try:
            yield entrance.s3.requests
        finally:
            if SPARE in self._nodes:
                self.stop_node(SPARE)
            blockingCallFromThread(reactor, entrance.stop)
            shutil.rmtree(self.folder / SPARE, ignore_errors=True)

    def forget_recorded_time(self, name: str) -> None:
        """Delete a database's record of the clock. No connection stays open, because a restore may follow."""
        with contextlib.closing(self.postgres.connect(name)) as connection, connection.cursor() as cursor:
            # A step may have emptied the database, and an earlier release has no such table.
            cursor.execute("DO $$ BEGIN DELETE FROM clock_watch; EXCEPTION WHEN undefined_table THEN NULL; END $$")

    def query(self, name: str, sql: str) -> list[tuple[Any, ...]]:
        """Read from a database. The test does so only to wait for background jobs, and to look for leftovers."""
        if name not in self._connections:
            self._connections[name] = self.postgres.connect(name)
        with self._connections[name].cursor() as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall())

    def _empty_directory(self, slapd: ldap_server.Slapd) -> None:
        entries = [name for name, _ in slapd.admin.search_s(ldap_server.SUFFIX, 2) if "ou=" in name]
        for name in sorted(entries, key=len, reverse=True):
            slapd.admin.delete_s(name)
        for unit in (PEOPLE, GROUPS):
            slapd.add(unit, objectClass="organizationalUnit")

    def find_door(self, kind: str, node: str | None = None) -> tuple[str, int]:
        """Return where users and the mail server connect, or where a certain node listens."""
        return _HOSTS[node or ("proxy" if self.has_cells else "one")], self._ports[kind]

    def call_api(self, cell: str, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        address = _HOSTS[cell], self._ports["http_api"]
        return request(address, method, f"/api/v1{path}", {"Authorization": f"Bearer {API_KEY}"}, body)[:2]

    def make_command(self, cell: str, words: list[str]) -> list[str]:
        return ["sora-admin", "--config", str(self.folder / f"{cell}.toml"), *words]

    def start_nodes(self, *names: str) -> None:
        for name in names:
            self._nodes[name] = start_sora(self.folder / f"{name}.toml", self.folder / f"{name}.log")
        for name in names:
            deadline = time.monotonic() + warm.LIMIT
            while not self._is_listening(name):
                is_starting = self._nodes[name].poll() is None and time.monotonic() < deadline
                expect(is_starting, f"a node does not start: {name}: {self.read_log(name)[-1_000:]}")
                time.sleep(0.03)
            if name != "proxy":
                eventually(lambda: expect(self.call_api(name, "GET", "/schema")[0] == 200, "no answer"), 60)  # noqa: B023

    def _is_listening(self, name: str) -> bool:
        with socket.socket() as probe:
            return (
                probe.connect_ex((_HOSTS[name], self._ports["http_user_api" if name == "proxy" else "http_api"])) == 0
            )

    def stop_node(self, name: str, *, kills: bool = False) -> None:
        node = self._nodes.pop(name)
        # A restore refuses a database that has other connections.
        while self._connections:
            self._connections.popitem()[1].close()
        node.kill() if kills else node.terminate()
        node.wait(warm.LIMIT)
        eventually(lambda: expect(not self._is_listening(name), f"a node does not stop: {name}"), 60)

    def read_log(self, name: str) -> str:
        path = self.folder / f"{name}.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def write_configurations(self) -> None:
        for cell in self.settings.cells:
            (self.folder / f"{cell}.toml").write_text(_write_toml(list(self._list_node_tables(cell, cell))))
        tables = [
            ("process", {"workers": 0}),
            ("auth", {"throttle": False}),
            *self._list_cell_tables(has_storage=False),
        ]
        for kind, proxy in _PROXIES.items():
            port = self._ports[kind]
            tables.append((f"servers.{proxy}", {"addr": f"{_HOSTS['proxy']}:{port}", "remote_port": port}))
        (self.folder / "proxy.toml").write_text(_write_toml(tables))

    def _describe_database(self, name: str) -> dict[str, Any]:
        return {"hosts": [str(self.postgres.directory)], "name": name, "allow_unsafe": True}

    def _describe_bucket(self, cell: str) -> dict[str, Any]:
        access = {"access_key": fake_s3.ACCESS, "secret_key": fake_s3.SECRET, "region": fake_s3.REGION}
        place = {"endpoint": self.buckets[cell].endpoint, "bucket": "mail", "prefix": f"{cell}/"}
        return {**place, **access, "disable_tls": True, "path_style": True, "attempts_max": 2}

    def _list_cell_tables(self, *, has_storage: bool) -> Iterator[tuple[str, dict[str, Any]]]:
        yield "cells.directory", self._describe_database("directory")
        for cell in self.settings.cells:
            yield "[pool]", {"name": cell, "backends": [_HOSTS[cell]]}
            if has_storage:
                yield "pool.database", self._describe_database(cell)
                yield "pool.s3", self._describe_bucket(cell)

    def _list_node_tables(self, cell: str, node: str) -> Iterator[tuple[str, dict[str, Any]]]:
        chosen = self.settings
        yield "process", {"workers": chosen.workers, "hostname": f"{node}.{DOMAIN}"}
        yield "auth", {"bcrypt_cost": 10, "throttle": False}
        yield "embedded", {"state": str(self.folder / node)}
        yield "database", self._describe_database(node)
        if chosen.has_bucket:
            yield "s3", self._describe_bucket(cell)
        packs = {
            "packs": chosen.has_packs,
            "text_packs": chosen.has_text_packs,
            "text_pack_delay": chosen.text_pack_delay,
        }
        yield "storage", {"dedup_scope": chosen.dedup_scope, "staging_max": chosen.staging_max, **packs}
        if chosen.is_sealed:
            yield "storage.sealing", {"enabled": True, "active": f"key{len(self.keys)}"}
            yield "storage.sealing.keys", {f"key{number}": key.hex() for number, key in enumerate(self.keys, 1)}
        yield "local_cache", {} if chosen.has_cache else {"enabled": False, "memory": "1kb"}
        waits = {"wake_delay": "300ms", "wake_interval": "3s", "pack_delay": "2s"}
        yield "uploader", {**waits, "retry_max": "1s", "lease": "5s"}
        yield "cleanup", {"wake_interval": "1s"}
        yield "cleanup.mailbox_max_age", {"Trash": "1d"} if chosen.expires_trash else {}
        yield "catalogue", {"interval": "1s"}
        # The model knows only the mail that steps have sent.
        yield "quota", {"notify": False}
        backup_key = {"key": "ba" * 32} if chosen.has_backup_key else {}
        yield "backup", {"place": str(self.folder / f"backups-{cell}"), **backup_key}
        yield "shared_mailboxes", {"enabled": True}
        yield "relay", {"type": "smtp", "smtp_host": f"127.0.0.1:{self.relay.port}", "smtp_tls": False}
        yield "relay_queue", {"worker_interval": "3s", "retry_backoff": ["1s"], "max_attempts": 1_000, "lease": "5s"}
        extras = {"http_user_api": {"webmail": True}, "http_api": {"api_key": API_KEY}}
        for kind, port in self._ports.items():
            yield f"servers.{kind}", {"addr": f"{_HOSTS[node]}:{port}", **extras.get(kind, {})}
        if self.has_cells and node == cell:
            yield from self._list_cell_tables(has_storage=True)
        if self.slapd is not None:
            domains = [DOMAIN] if self.has_cells else [DOMAIN, SECOND_DOMAIN]
            yield "directory", {"domains": domains, "sync_interval": "1d", "create_all": True, "unknown_ttl": "0s"}
            searcher = {"bind_dn": ldap_server.SEARCHER, "bind_password": ldap_server.SECRET}
            places = {"urls": [self.slapd.url], "base": PEOPLE, "group_base": GROUPS}
            yield "directory.ldap", {**places, **searcher, "password_time_attribute": "description"}
