"""An existing host follows changes of `.env`."""

import os
from pathlib import Path
from unittest import mock

from twisted.trial import unittest

from sora.auth.build import make_rules
from sora.config.load import SecretRequirement, load_configuration
from sora.core.errors import Impossible
from sora.host.container.variables import follow_variables, read_variables
from sora.host.setup import host
from sora.storage.disk.root_access import FileOwner
from tests.unit.host.container.example_host import make_host_text

NAMES = {"SORA_DOMAIN": "example.org", "SORA_HOSTNAME": "mail.example.org"}


class ChangedVariableTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.root = Path(self.mktemp()).absolute()
        self.config, self.backups = self.root / "etc/sora.toml", self.root / "var/backups/sora"
        (self.backups / "objects/backups+").mkdir(parents=True)
        self.config.parent.mkdir()
        self.config.write_text(make_host_text(has_web_server=False))
        self.loopback_text = make_host_text(has_web_server=True)
        self.is_writable, self.refuses_owner = True, False
        self.patch(host, "is_container_host", lambda: True)
        self.patch(host, "find_owner", lambda *_: FileOwner(os.getuid(), os.getgid()))
        self.patch(host, "run_program", self.try_writing)
        self.patch(host, "give_backups_to_server", self.hand_over)

    def try_writing(self, *_: object) -> None:
        if not self.is_writable:
            raise host.HostCommandFailed("ended with 1")

    def hand_over(self, _: Path) -> None:
        if self.refuses_owner:
            raise PermissionError
        self.is_writable = True

    def start(self, **variables: str) -> str:
        return "\n".join(follow_variables(read_variables(NAMES | variables), self.root))

    def test_unchanged_variables_need_no_step(self) -> None:
        self.assertEqual([self.start(SORA_EMAIL="ann"), self.start(SORA_EMAIL="ann")], ["", ""])

    def test_web_server_comes_and_goes_as_on_a_new_host_and_other_changes_stay(self) -> None:
        self.config.write_text(f"# mine\n{self.config.read_text()}")
        self.assertIn("web-server nginx", self.start(SORA_WEB_SERVER="machine"))
        self.assertEqual(self.config.read_text(), f"# mine\n{make_host_text(has_web_server=True)}")
        self.assertEqual(self.start(), "")
        self.assertEqual(self.config.read_text(), f"# mine\n{make_host_text(has_web_server=False)}")

    def test_webmail_on_loopback_is_opened_only_by_the_variable(self) -> None:
        self.config.write_text(self.loopback_text)
        self.assertIn("SORA_WEB_SERVER=machine", self.start())
        self.assertEqual(self.config.read_text(), self.loopback_text)
        self.start(SORA_WEB_SERVER="container")
        self.assertEqual(self.config.read_text(), make_host_text(has_web_server=True))

    def test_restricted_webmail_is_not_opened(self) -> None:
        text = self.config.read_text().replace("0.0.0.0/0", "192.0.2.0/24")
        self.config.write_text(text)
        self.assertIn('addr = ":8444"', self.start(SORA_WEB_SERVER="machine"))
        self.assertEqual(self.config.read_text(), text)

    def test_no_server_exempts_the_gateway_from_throttling(self) -> None:
        self.start(SORA_WEB_SERVER="machine")
        settings = load_configuration(self.config, secrets=SecretRequirement.WHEN_NEEDED)
        for server in settings.list_started_servers():
            rules = make_rules(settings.auth, server.auth_rate_limit, proxies=settings.trusted_networks(server))
            self.assertFalse(rules.exempt_networks, server.name)

    def test_unknown_place_of_the_web_server_is_refused(self) -> None:
        self.assertRaisesRegex(Impossible, "SORA_WEB_SERVER.*machine, container", self.start, SORA_WEB_SERVER="yes")

    def test_changed_options_and_account_get_their_commands(self) -> None:
        self.start()
        steps = self.start(SORA_EMAIL="bob", SORA_QUICKSTART_OPTIONS="--smarthost-user 'a b'")
        self.assertIn("quickstart example.org --email bob@example.org --smarthost-user 'a b' --yes`", steps)
        self.assertIn("administrators set --email bob@example.org", steps)

    def test_empty_backup_directory_is_handed_over_but_not_begun(self) -> None:
        (self.backups / "objects").rename(self.root / "unmounted")
        self.is_writable = False
        self.assertRegex(self.start(), "mount its disk.*--new-place")
        self.assertEqual((self.is_writable, list(self.backups.iterdir())), (True, []))

    def test_share_that_keeps_its_owner_is_reported_only_if_the_server_cannot_write(self) -> None:
        self.patch(host, "find_owner", lambda *_: FileOwner(os.getuid() + 1, 0))
        self.refuses_owner = True
        self.assertEqual(self.start(), "")
        self.is_writable = False
        self.assertIn("cannot write", self.start())

    def test_writable_backups_are_handed_over_only_if_they_have_another_owner(self) -> None:
        self.patch(host, "give_backups_to_server", hand_over := mock.Mock())
        self.assertEqual((self.start(), hand_over.called), ("", False))
        self.patch(host, "find_owner", lambda *_: FileOwner(os.getuid() + 1, 0))
        self.assertEqual((self.start(), hand_over.called), ("", True))

    def test_server_need_not_write_beside_existing_backups(self) -> None:
        self.is_writable, self.refuses_owner = False, True
        self.patch(host, "run_program", lambda *words: self.try_writing() if words[-1] == self.backups else "")
        self.assertEqual(self.start(), "")
