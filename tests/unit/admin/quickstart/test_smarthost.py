"""Quickstart with a smarthost."""

from pathlib import Path

import attrs

from sora.admin.quickstart import run
from sora.core.errors import ConfigurationInvalid
from sora.host.setup import host, plan, postfix, smarthost
from sora.host.setup.smarthost import Smarthost, SmarthostChoice, parse_smarthost, read_smarthost
from tests.unit.admin.quickstart.host_case import SITE, STOCK, QuickstartHostCase, make_postfix_settings

ACCOUNT = Smarthost(name="smtp.example.net", user="ann@example.net", password="sé: $cret #1")


class SmarthostTests(QuickstartHostCase):
    def setUp(self) -> None:
        super().setUp()
        self.patch(host, "write_secret", lambda path, text, group: path.write_text(text))
        self.command = ("quickstart", "example.org", "--dry-run", "-c", str(self.config))

    def test_plan_verifies_tls_and_never_shows_the_password(self) -> None:
        (password := self.folder / "password").write_text(f"{ACCOUNT.password}\n")
        options = ("--smarthost-user", ACCOUNT.user, "--smarthost-password-file", str(password))
        for port in (587, 465):
            shown = self.run_ok(*self.command, "--smarthost", f"smtp.example.net:{port}", *options)
            self.assertIn(f"+relayhost = [smtp.example.net]:{port}\n", shown)
            self.assertIn("+smtp_tls_security_level = secure\n", shown)
            self.assertIn(f"+smtp_sasl_password_maps = texthash:{smarthost.FILE}\n", shown)
            self.assertEqual("+smtp_tls_wrappermode = yes" in shown, port == 465)
            self.assertIn("; mail leaves through [smtp.example.net]", shown)
            self.assertNotRegex(shown, "cret #1|reverse DNS")
        self.assertNotIn("cret", repr(ACCOUNT))

    def test_later_run_sets_postfix_up_from_the_saved_smarthost(self) -> None:
        SmarthostChoice(ACCOUNT).write_file()
        self.assertEqual(read_smarthost(), ACCOUNT)
        planned = plan.make_plan(attrs.evolve(SITE, config=self.config), None, Path("/opt/sora/bin"))
        self.assertIn("[smtp.example.net]:587", [change.new for change in planned.main_changes])
        self.assertFalse(planned.changes_smarthost)
        self.assertTrue(SmarthostChoice(attrs.evolve(ACCOUNT, password="new")).has_changes())

    def test_plan_for_a_sending_service_uses_own_senders_and_keeps_refused_reports(self) -> None:
        shown = self.run_ok(*self.command, "--smarthost", "smtp.example.net", "--smarthost-senders", "own")
        self.assertIn("own_senders_only = true\n", shown)
        self.assertIn("+notify_classes = resource, software, 2bounce\n", shown)
        self.assertIn("cleanup_service_name=sora-reports", shown)

    def test_smarthost_that_refuses_the_empty_sender_counts_as_a_sending_service(self) -> None:
        answers = [True, False]
        self.patch(run, "try_smarthost", lambda *_: answers.pop())
        self.assertEqual([run._find_smarthost_senders(ACCOUNT, "h", asks=False) for _ in range(2)], ["own", None])

    def test_own_senders_stay_until_the_smarthost_is_removed(self) -> None:
        site = attrs.evolve(SITE, config=self.config)
        first = plan.make_plan(site, None, Path("/opt/sora/bin"), smarthost=SmarthostChoice(ACCOUNT, True))
        for addition in ("", "# changed\n"):
            self.config.write_text(first.files[0].text + addition)
            self.assertTrue(plan.make_plan(site, None, Path("/opt/sora/bin")).configuration.relay.own_senders_only)
            self.assertIn("-own_senders_only = true", self.run_ok(*self.command, "--no-smarthost"))

    def test_smarthost_without_a_user_gets_no_sign_in(self) -> None:
        choice = SmarthostChoice(parse_smarthost("[SMTP.example.net]:2525"))
        choice.write_file()
        self.assertEqual(read_smarthost(), Smarthost(name="smtp.example.net", port=2525))
        self.assertIsNone(choice.plan_settings({})["smtp_sasl_auth_enable"])

    def test_no_smarthost_removes_the_settings_and_the_password(self) -> None:
        choice = SmarthostChoice(attrs.evolve(ACCOUNT, port=465))
        choice.write_file()
        now = STOCK | {name: value for name, value in choice.plan_settings(STOCK).items() if value}
        changes = postfix.merge_settings(make_postfix_settings(now), [], SmarthostChoice(None).plan_settings(now))
        left = {name: value for name, value in (now | {one.name: one.new for one in changes}).items() if value}
        self.assertEqual(left, STOCK | {"smtp_tls_CAfile": now["smtp_tls_CAfile"]})
        SmarthostChoice(None).write_file()
        self.assertFalse(smarthost.FILE.exists())

    def test_no_smarthost_keeps_the_tls_level_of_the_operator(self) -> None:
        settings = SmarthostChoice(None).plan_settings({"smtp_tls_security_level": "dane"})
        self.assertNotIn("smtp_tls_security_level", settings)

    def test_plan_warns_that_the_demands_on_tls_also_hit_other_routes(self) -> None:
        now = STOCK | {"content_filter": "smtp:[127.0.0.1]:10024", "transport_maps": ""}
        [remark] = SmarthostChoice(ACCOUNT).list_other_routes(now)
        self.assertIn("content_filter", remark)
        self.assertEqual(SmarthostChoice(None).list_other_routes(now), [])

    def test_damaged_file_is_reported_without_its_content_and_can_be_replaced(self) -> None:
        smarthost.FILE.write_text("[smtp.example.net]:587 ann:secret\nother = 1\n")
        self.assertNotIn("secret", str(self.assertRaises(ConfigurationInvalid, read_smarthost)))
        self.assertIn(f"{smarthost.FILE}: removed", self.run_ok(*self.command, "--no-smarthost"))

    def test_invalid_options_are_refused_without_repeating_a_password(self) -> None:
        for name, text in (("lines", "secret\nsecret\n"), ("empty", "\n")):
            (self.folder / name).write_text(text)
        account = ("--smarthost", "smtp.example.net", "--smarthost-user", "ann", "--smarthost-password-file")
        for options, reason in (
            (("--smarthost", "ann:secret@smtp.example.net"), "write the smarthost as"),
            (("--smarthost", "smtp.example.net:70000"), "write the smarthost as"),
            (("--smarthost", "192.0.2.1"), "not a full host name"),
            (("--smarthost", "smtp.example.net", "--smarthost-user", "ann:secret"), "with a colon"),
            (("--smarthost", "smtp.example.net", "--no-smarthost"), "either"),
            (("--smarthost-user", "ann"), "needs --smarthost"),
            (("--smarthost-password-file", __file__), "needs --smarthost-user"),
            ((*account, str(self.folder / "lines")), "one line"),
            ((*account, str(self.folder / "empty")), "has no password"),
        ):
            result = self.admin(*self.command, *options)
            self.assertEqual(result.exit_code, 2, result.output)
            self.assertIn(reason, result.stderr)
            self.assertNotIn("secret", result.stderr)
