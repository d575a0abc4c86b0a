"""Tests of the server process: acknowledged mail survives a restart, and shutdown is clean."""

import secrets
import signal

from twisted.trial import unittest

from tests.integration.clients import corpus, oracle
from tests.support.lab import Account, Lab, shared_lab
from tests.support.long import long_test


class RestartTests(unittest.SynchronousTestCase):
    @long_test
    def test_account_created_while_server_runs_receives_mail(self) -> None:
        lab = shared_lab()
        account = Account(f"beside-{secrets.token_hex(4)}@example.org", "a secret, with spaces")
        create = ("accounts", "create", "--config", str(lab.config), "--email", account.address, "--password-stdin")
        self.assertEqual(lab.admin(*create, stdin=account.password + "\n"), f"created {account.address}\n")
        oracle.deliver(lab, account, corpus.messages(1))
        self.assertEqual(len(oracle.fetch_messages(lab, account)), 1)

    @long_test
    def test_storage_check_finds_no_problem_on_a_running_server(self) -> None:
        lab = shared_lab()
        account = lab.account()
        oracle.deliver(lab, account, corpus.messages(7))
        oracle.expunge(lab, account, [2, 3])
        self.assertIn("nothing is wrong", lab.admin("check", "--config", str(lab.config)))

    @long_test
    def test_server_restart_leaves_delivered_and_appended_messages_unchanged(self) -> None:
        sent = corpus.messages(7)
        with Lab() as lab:
            account = lab.account()
            oracle.deliver(lab, account, sent)
            oracle.append(lab, account, corpus.messages(3, first=100), flags="(\\Seen $Later)")
            before = oracle.fetch_messages(lab, account)
            self.assertIn(lab.stop(), (0, -signal.SIGTERM))
            self.assertNotIn("Traceback", lab.log.read_text())
            lab.start()
            self.assertEqual(oracle.fetch_messages(lab, account), before)
            oracle.deliver(lab, account, corpus.messages(1, first=200))
            self.assertEqual([one.uid for one in oracle.fetch_messages(lab, account)], list(range(1, 12)))
        self.assertEqual([oracle.without_trace(one.data) for one in before[:7]], sent)
        self.assertEqual({one.flags for one in before[7:]}, {frozenset({"\\Seen", "$Later"})})
