"""Tests of replacing the fork server during a restart."""

import importlib.util
from typing import Any

from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial import unittest

from sora import aio
from sora.app.processes.child_starter import JOBS_MODULES, ChildStarter, list_child_modules
from sora.app.processes.supervisor import START_TIMEOUT, ChildFailed
from sora.config.load import parse_configuration


class FakeForkServer:
    """A fork server without a process."""

    def __init__(self) -> None:
        self.ready: aio.SharedResult[None] = aio.SharedResult()
        self.exit_reason: aio.SharedResult[str] = aio.SharedResult()
        self.killed = self.retired = False

    def kill(self) -> None:
        self.killed = True

    def retire(self) -> None:
        self.retired = True


class RenewTests(unittest.SynchronousTestCase):
    """A starter with one fork server that is to be replaced."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.starter: Any = ChildStarter(self.clock, [])
        self.old, self.new = FakeForkServer(), FakeForkServer()
        templates = [self.old, self.new]
        self.starter._start_fork_server = lambda tried=(): templates.pop(0)
        self.assertIs(self.starter.ensure_fork_server(), self.old)
        self.renewed = aio.start(self.starter.replace_fork_server(["more"]))

    def test_old_fork_server_stays_in_use_until_its_replacement_is_ready(self) -> None:
        self.assertNoResult(self.renewed)
        self.assertIs(self.starter.ensure_fork_server(), self.old)
        self.new.ready.fire(None)
        self.assertIs(self.successResultOf(self.renewed), True)
        self.assertIs(self.starter.ensure_fork_server(), self.new)
        self.assertEqual((self.old.retired, self.new.killed), (True, False))

    def test_old_fork_server_stays_in_use_if_the_new_fork_server_fails_to_start(self) -> None:
        self.new.ready.fail(Failure(ChildFailed("it ended with status 1")))
        self.check_old_stays()

    def test_old_fork_server_is_kept_if_its_replacement_starts_too_slowly(self) -> None:
        self.clock.advance(START_TIMEOUT)
        self.check_old_stays()

    def check_old_stays(self) -> None:
        """Check that the restart counts as failed."""
        self.assertIs(self.successResultOf(self.renewed), False)
        self.assertIs(self.starter.ensure_fork_server(), self.old)
        self.assertEqual((self.old.retired, self.new.killed), (False, True))


class ModulesTests(unittest.SynchronousTestCase):
    """Modules that the fork server imports in advance."""

    def test_preload_list_of_the_jobs_process_contains_only_existing_modules(self) -> None:
        for name in JOBS_MODULES:
            self.assertIsNotNone(importlib.util.find_spec(name), name)

    def test_fork_server_preloads_only_the_modules_that_the_configuration_needs(self) -> None:
        imap, api = '[servers.imap]\naddr = ":143"\n', '[servers.http_user_api]\naddr = ":81"\n'
        proxy = '[servers.one]\ntype = "imap_proxy"\naddr = ":143"\nremote_addrs = ["127.0.0.1:144"]\n'
        s3 = '[s3]\nendpoint = "https://127.0.0.1:9"\nbucket = "mail"\n'
        self.assertEqual(list_child_modules(parse_configuration(proxy), None), [])
        plain = list_child_modules(parse_configuration(imap), None)
        self.assertIn("sora.app.wiring.storage", plain)
        self.assertEqual(list_child_modules(parse_configuration(imap + s3), None), [*plain, "sora.storage.s3.client"])
        self.assertEqual(
            list_child_modules(parse_configuration(imap + api), None), [*plain, "sora.app.wiring.user_api"]
        )
