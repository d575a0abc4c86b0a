"""The choice of Rspamd's resolver, on an imitated host."""

from pathlib import Path
from unittest import mock

from twisted.names import dns
from twisted.trial import unittest

from sora.host.setup import filter_resolver, host, spam_filter


class FilterResolverTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.programs: list[str] = []
        self.remarks: list[str] = []
        self.is_port_open = True
        self.start_service = mock.Mock()
        self.patch(spam_filter, "_SETTINGS_FOLDER", self.folder)
        self.patch(spam_filter, "RESOLVER_FILE", self.folder / spam_filter.RESOLVER_FILE.name)
        self.patch(filter_resolver, "SETTINGS_FILE", self.folder / "unbound.conf")
        self.patch(filter_resolver, "_DEFAULTS_FILE", self.folder / "defaults")
        self.patch(filter_resolver, "can_resolve", lambda: self.is_port_open)
        self.patch(host, "has_program", self.programs.__contains__)
        self.patch(host, "install_packages", self.programs.extend)
        self.patch(host, "can_install", lambda _: True)
        self.patch(host, "is_port_used", lambda *_: False)
        self.patch(host, "start_service", self.start_service)
        for file in spam_filter.make_files():
            file.write_file()
        self.options = self.folder / "local.d/options.inc"

    def set_up_resolver(self) -> tuple[bool, str | None]:
        return filter_resolver.set_up_resolver(self.remarks.append), filter_resolver.find_resolver()

    def test_rspamd_uses_unbound_only_while_port_53_is_open(self) -> None:
        self.assertEqual(self.set_up_resolver(), (True, "127.0.0.1:5335"))
        self.assertEqual(self.set_up_resolver(), (False, "127.0.0.1:5335"))
        self.assertEqual((self.programs, self.remarks), (["unbound"], []))
        self.is_port_open = False
        self.assertEqual(self.set_up_resolver(), (True, None))
        self.assertIn("port 53", self.remarks[0])

    def test_unbound_that_does_not_start_is_only_a_remark(self) -> None:
        self.start_service.side_effect = host.HostCommandFailed("unit is masked")
        self.assertEqual(self.set_up_resolver(), (False, None))
        self.assertIn("unit is masked", self.remarks[0])

    def test_unbound_of_the_operator_is_left_alone(self) -> None:
        self.programs.append("unbound")
        self.assertEqual(self.set_up_resolver(), (False, None))
        self.assertFalse(filter_resolver.SETTINGS_FILE.exists() or self.start_service.called)

    def test_resolver_of_the_operator_stays(self) -> None:
        for value, first in (
            ('["192.0.2.1", "192.0.2.2"]', "192.0.2.1"),
            ('"master-slave:192.0.2.1:53:10,192.0.2.2:53:1"', "192.0.2.1:53:10"),
            ('[\n"resolver:53"]', "resolver:53"),
        ):
            self.options.write_text(f"dns {{ nameserver = {value}; }}")
            self.assertEqual((self.set_up_resolver(), self.programs), ((False, first), []))

    def test_resolver_in_a_comment_does_not_count(self) -> None:
        self.options.write_text(self.options.read_text() + '# dns { nameserver = ["192.0.2.1"]; }\n')
        self.assertEqual(self.set_up_resolver(), (True, "127.0.0.1:5335"))

    def test_container_updates_only_unchanged_settings_for_incoming_mail(self) -> None:
        learning, redis = self.folder / "local.d/classifier-bayes.conf", self.folder / "local.d/redis.conf"
        learning.write_text(spam_filter._FORMER_LEARNING)
        self.options.write_text("")
        redis.unlink()
        spam_filter.update_checks()
        self.assertIn("SPAMHAUS_FAIL", learning.read_text())
        self.assertEqual((self.options.read_text(), redis.exists()), ("", False))

    def test_container_removes_the_rule_against_forgeries_unless_the_operator_has_changed_it(self) -> None:
        rules = self.folder / "local.d/force_actions.conf"
        for addition, has_rule in (("", False), ("# We want this.\n", True)):
            rules.write_text(spam_filter._FORMER_FORCED_ACTIONS + addition)
            spam_filter.update_checks()
            self.assertEqual("DMARC" in rules.read_text(), has_rule)


class UnboundProbeTests(unittest.SynchronousTestCase):
    def test_only_a_successful_answer_counts(self) -> None:
        self.patch(filter_resolver, "socket", sockets := mock.MagicMock())
        for answers, expected in (
            ([TimeoutError, dns.Message(rCode=dns.OK).toStr()], True),
            ([dns.Message(rCode=dns.ESERVER).toStr()], False),
            (TimeoutError, False),
        ):
            with sockets.socket() as client:
                client.recv.side_effect = answers
            self.assertEqual(filter_resolver.can_resolve(), expected)
