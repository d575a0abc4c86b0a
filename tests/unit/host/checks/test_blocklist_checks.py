"""The doctor asks the blocklists through Rspamd's resolver."""

from unittest import mock

from sora.host.checks import blocklist_checks
from sora.host.configuration_check import RemarkSeverity
from sora.host.setup import filter_resolver, spam_filter
from sora.net.dns_client import DnsUnavailable
from tests.unit.host.checks.healthy_service import DoctorTestCase

SPAMHAUS, URIBL = "2.0.0.127.zen.spamhaus.org", "test.uribl.com.multi.uribl.com"


class BlocklistCheckTests(DoctorTestCase):
    def test_each_kind_of_refusal_is_a_warning(self) -> None:
        self.failing_names.add(URIBL)
        for answer in (["127.255.255.254"], ["127.0.0.1"], ["127.0.0.255"], ["192.0.2.9"], []):
            self.records[SPAMHAUS, "A"] = answer
            [finding] = self.examine("dns")
            self.assertIs(finding.severity, RemarkSeverity.WARNING)
            self.assertTrue(finding.text.endswith(": zen.spamhaus.org, multi.uribl.com"), finding)

    def test_lists_are_not_asked_without_rspamd(self) -> None:
        self.failing_names.add(SPAMHAUS)
        self.host.postfix["smtpd_milters"] = []
        self.assertEqual(self.examine("dns"), [])

    def test_list_that_the_operator_has_turned_off_or_replaced_is_not_asked(self) -> None:
        self.failing_names.add(SPAMHAUS)
        self.patch(spam_filter, "_SETTINGS_FOLDER", self.folder)
        (self.folder / "local.d").mkdir()
        for settings, count in (
            ("", 1),
            ("rbls { DBL { enabled = false; } }", 1),
            ("rbls { spamhaus { enabled = false; } }", 0),
            ('rbls { "spamhaus" { rbl = "key.example.net"; } }', 0),
            ("enabled = false;", 0),
            ('  "enabled": False', 0),
            ("rbls {\nnixspam {\nenabled = false;\n}\n}", 1),
            ('rbls { spamhaus { returncodes { X = "127.0.0.2"; } rbl = "key.example.net"; } }', 0),
        ):
            (self.folder / "local.d/rbl.conf").write_text(f"{spam_filter._BLOCKLISTS}{settings}\n")
            self.assertEqual(len(self.examine("dns")), count, settings)

    def test_own_options_that_lack_unbound_are_named_as_the_cause(self) -> None:
        self.failing_names.add(SPAMHAUS)
        self.patch(spam_filter, "_SETTINGS_FOLDER", self.folder)
        self.patch(spam_filter, "RESOLVER_FILE", self.folder / "resolver.inc")
        (self.folder / "local.d").mkdir()
        (self.folder / "local.d/options.inc").write_text("history_rows = 1000;")
        self.assert_next_step("open outgoing port 53", about="blocklists", severity=RemarkSeverity.WARNING)
        spam_filter.RESOLVER_FILE.touch()
        self.assert_next_step("options.inc", about="blocklists", severity=RemarkSeverity.WARNING)

    def test_unbound_is_asked_instead_of_the_systems_resolver(self) -> None:
        self.failing_names.add(SPAMHAUS)
        unbound = mock.AsyncMock(return_value=["127.0.0.2"])
        self.patch(filter_resolver, "find_resolver", lambda: "127.0.0.1:5335")
        self.patch(blocklist_checks, "DnsClient", lambda _, server: {filter_resolver.ADDRESS: unbound}[server])
        self.assertEqual(self.examine("dns"), [])
        unbound.side_effect = DnsUnavailable("no answer")
        self.assert_next_step("quickstart example.org", about="127.0.0.1:5335 does not work")
