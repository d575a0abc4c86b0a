"""Tests of the messages that a worker exchanges with its parent and the other workers."""

import json
import os
from functools import partial
from types import SimpleNamespace
from typing import Any

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.aio import start
from sora.app.child import ChildServer
from sora.app.processes import process_channel
from sora.app.wiring.proxy_listeners import ProxyListeners
from sora.auth.build import make_authenticator
from sora.auth.shared_login_cache import SharedLoginCache, compute_size
from sora.config.auth import AuthSection
from sora.core.processes.process_requests import RUN_OPERATION
from sora.protocols.sasl.passwords import hash_password
from sora.storage.postgres.connection.change_page import ChangePage, create_page
from tests.support.blocking_store import BlockingStore
from tests.unit.auth.login_case import FakeHashing

PEER = "192.0.2.7"


class SignInTests(unittest.SynchronousTestCase):
    """Two workers, each with an authenticator of its own, and a parent that passes on what they say."""

    def setUp(self) -> None:
        self.clock: Any = Clock()
        self.store = BlockingStore(self.clock)
        self.messages: list[bytes] = []
        self.page = create_page(compute_size(10))
        self.addCleanup(os.close, self.page)
        self.here, self.there = self.worker(), self.worker()
        self.patch(self.here.channel, "send_message", self.pass_on)

    def worker(self) -> ChildServer:
        child = ChildServer(self.clock)
        made = make_authenticator(
            AuthSection(),
            self.store.accounts,
            self.clock,
            tell=child._send_sign_in,
            key=b"shared by all of them",
            shared_cache=SharedLoginCache(ChangePage(self.page).shared_memory),
        )
        made.set_shared_key(b"the database's")
        servers: Any = SimpleNamespace(authenticator=made)
        servers.apply_fact = partial(ProxyListeners.apply_fact, servers)
        child.roles.servers = servers
        return child

    def pass_on(self, word: bytes, content: bytes) -> None:
        self.assertEqual(word, process_channel.SIGN_IN)
        self.messages.append(content)
        self.there.handle_message(word, content)

    def throttle(self, child: ChildServer) -> Any:
        servers: Any = child.roles.servers
        return servers.authenticator.throttle

    def test_failed_logins_on_one_worker_delay_logins_on_another(self) -> None:
        here, there = self.throttle(self.here), self.throttle(self.there)
        for password in (b"one", b"two", b"three"):
            here.record_failure("ann@example.org", PEER, here.make_digest(password))
        self.assertEqual(there.find_delay("ann@example.org", PEER, there.make_digest(b"four")), 2.0)
        here.record_success("ann@example.org", PEER)
        self.assertEqual(there.find_delay("ann@example.org", PEER, there.make_digest(b"four")), 0.0)

    def test_worker_reports_a_failed_login_to_other_workers_without_revealing_the_password(self) -> None:
        here = self.throttle(self.here)
        here.record_failure("ann@example.org", PEER, here.make_digest(b"sesame"))
        [content] = self.messages
        self.assertEqual(json.loads(content)[:3], ["failed", "ann@example.org", PEER])
        self.assertNotIn(b"sesame", content)

    # Covers L13 of docs/develop/test-cases.md.
    def test_login_verified_by_one_worker_is_cached_for_the_other(self) -> None:
        hash = hash_password("sesame", cost=4)
        self.successResultOf(self.store.accounts.create("ann@example.org", hash, ()))
        hashing = FakeHashing()
        for child in (self.here, self.there):
            servers: Any = child.roles.servers
            self.patch(servers.authenticator._passwords, "_hashing", hashing)
            self.patch(servers.authenticator._passwords, "bcrypt_cost", 4)
            how = {"mechanism": "PLAIN", "protocol": "imap", "peer": PEER}
            self.successResultOf(start(servers.authenticator.sign_in("ann@example.org", "sesame", **how)))
        self.assertEqual(hashing.verified, 1)
        self.assertNotIn(b"sesame", ChangePage(self.page).shared_memory)


class OperationTests(unittest.SynchronousTestCase):
    def test_worker_sends_the_parent_an_error_if_the_result_of_an_admin_operation_is_too_large(self) -> None:
        async def run_operation(request: dict[str, Any]) -> dict[str, Any]:
            return {"status": 200, "value": "x" * request["size"]}

        child = ChildServer(Clock())  # type: ignore[arg-type]
        sent: list[tuple[bytes, bytes]] = []
        self.patch(child.roles, "apis", SimpleNamespace(run_operation=run_operation))
        self.patch(child.channel, "send_message", lambda word, content: sent.append((word, content)))
        for number, size in enumerate((1, process_channel.MESSAGE_MAX)):
            request = RUN_OPERATION.make_message({"number": number, "size": size})
            child.handle_message(process_channel.REQUEST, json.dumps(request).encode())
        outcomes = [json.loads(content) for _, content in sent]
        self.assertEqual(outcomes[0], {"number": 0, "answer": {"status": 200, "value": "x"}})
        self.assertEqual(outcomes[1], {"number": 1, "error": "the answer is too long: ask for less at once"})
