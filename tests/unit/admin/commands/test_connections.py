"""Tests of `sora-admin connections`."""

from sora.core.processes.events import SignInsEnded
from tests.unit.admin.cli_case import USER, CliTestCase


class KickTests(CliTestCase):
    """`sora-admin connections kick`."""

    def test_kicking_a_user_with_the_cli_tells_all_nodes_to_close_the_connections(self) -> None:
        self.create()
        heard: list[object] = []
        self.storage.store.feed.subscribe_to_all(heard.append)
        self.run_ok("connections", "kick", "--user", USER)
        account = self.successResultOf(self.storage.store.accounts.read_account(USER)).id
        generation = self.successResultOf(self.storage.store.accounts.find_login_account(USER)).generation
        self.assertEqual(heard, [SignInsEnded(account, generation)])
        self.assertEqual(self.admin("connections", "kick", "--user", "nobody@example.org").exit_code, 1)
