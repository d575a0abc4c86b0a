"""Quickstart keeps what the operator has changed, or stops and says why."""

import attrs

from sora.core.errors import ConfigurationInvalid
from sora.host.setup import certificate, configuration, host, plan, postfix, unit
from sora.host.setup.certificate import OperatorCertificate
from sora.host.setup.configuration import ServiceParts
from sora.host.setup.files import keep_copy
from tests.unit.admin.quickstart.host_case import SMTP, SOCKETS, STOCK, PackageHostCase, make_postfix_settings


class ChangedConfigurationTests(PackageHostCase):
    def make_former_text(self) -> str:
        return configuration.make_text(attrs.evolve(self.site, hostname="former.example.org"), SOCKETS)

    def test_quickstart_renames_the_host_in_a_list_of_several_lines(self) -> None:
        self.config.write_text(self.make_former_text().replace('services = ["', 'services = [ # mine\n"'))
        self.assertIn('services = [ # mine\n"submissions://mail.example.org', self.make_plan().files[0].text)

    def test_quickstart_stops_instead_of_replacing_a_changed_configuration(self) -> None:
        own, former = configuration.make_text(self.site, SOCKETS), self.make_former_text()
        for text, reason in (
            (former.replace("/policy", "/other"), "add that yourself"),
            (f'embedded.state = "{self.site.state}"\ndatabase.hosts = ["db"]\n', "add that yourself"),
            (f"{own}[quota]\nstorrage = 1\n", "unknown key"),
            (f"{own}[quota\n", str(self.config)),
        ):
            self.config.write_text(text)
            self.assertIn(reason, str(self.assertRaises(ConfigurationInvalid, self.make_plan)))

    def test_quickstart_updates_the_host_name_if_the_operator_has_not_edited_the_config(self) -> None:
        self.config.write_text(self.make_former_text())
        self.assertEqual(self.make_plan().configuration.process.hostname, self.site.hostname)

    def test_quickstart_sets_and_replaces_the_address_for_reports_in_its_own_and_in_a_changed_file(self) -> None:
        own = configuration.make_text(self.site, SOCKETS)
        for text in (own, f"{own}# mine\n"):
            self.config.write_text(text)
            for address in ("you@example.net", "other@example.net"):
                self.site = attrs.evolve(self.site, report_to=address)
                planned = self.make_plan()
                self.assertEqual(planned.configuration.doctor.report_to, address)
                [file] = [file for file in planned.files if file.path == self.config]
                self.assertEqual(configuration.is_own_text(file.text, self.site, SOCKETS), text == own)
                self.config.write_text(file.text)

    def test_quickstart_stops_if_the_installed_service_uses_another_configuration_file(self) -> None:
        other = self.folder / "other.toml"
        other.touch()
        (self.folder / unit.SERVICE).write_text(unit.make_unit(config=other))
        self.assertIn(f"--config {other}", str(self.assertRaises(ConfigurationInvalid, self.make_plan)))
        other.unlink()
        self.assertIn(self.config, [file.path for file in self.make_plan().files])

    def test_quickstart_warns_that_letsencrypt_overrides_the_given_certificate(self) -> None:
        text = configuration.make_text(self.site, SOCKETS, ServiceParts(has_letsencrypt=True))
        self.config.write_text(f"{text}# mine\n")
        given = OperatorCertificate(self.folder / "own.pem", self.folder / "own.key")
        planned = plan.make_plan(self.site, given, unit.PACKAGE_PROGRAMS)
        self.assertIsNone(planned.certificate)
        self.assertIn("own.pem is not used", "".join(planned.remarks))


class RenewalHookTests(PackageHostCase):
    def test_a_container_writes_no_hook_into_the_folder_of_certbot(self) -> None:
        self.patch(host, "is_container_host", lambda: True)
        folder = certificate.LETSENCRYPT / "live/mail.example.org"
        hook = certificate.make_renewal_hook(OperatorCertificate(folder / "chain.pem", folder / "key.pem"))
        assert hook is not None
        self.assertEqual(str(hook.path), "/etc/sora-host/certbot-hook")

    def test_quickstart_replaces_its_certbot_hook_only_if_the_operator_has_not_edited_it(self) -> None:
        folders = [certificate.LETSENCRYPT / "live" / name for name in ("former", "new")]
        former, new = (OperatorCertificate(folder / "chain.pem", folder / "key.pem") for folder in folders)
        hook = certificate.make_renewal_hook(former)
        assert hook is not None
        hook.write_file()
        self.assertIn(hook.path, [file.path for file in plan.make_plan(self.site, new, unit.PROGRAMS).files])
        hook.path.write_text(f"{hook.text}systemctl reload nginx\n")
        planned = plan.make_plan(self.site, new, unit.PROGRAMS)
        self.assertNotIn(hook.path, [file.path for file in planned.files])
        self.assertIn(f"{hook.path} stays as it is", "".join(planned.remarks))

    def test_quickstart_makes_its_backup_copy_of_a_certbot_hook_non_executable(self) -> None:
        hook = self.folder / "hook"
        hook.touch()
        hook.chmod(0o750)
        self.assertEqual(keep_copy(hook).stat().st_mode & 0o777, 0o640)


class ChangedPostfixServiceTests(PackageHostCase):
    def test_quickstart_keeps_options_that_the_operator_added_to_postfix_submission_services(self) -> None:
        own = " -o smtpd_client_connection_rate_limit=9 -o {smtpd_banner=my host}"
        services = SMTP | {
            change.name: (change.new or "").replace("- smtpd ", "20 smtpd ") + own
            for change in postfix.plan_services(make_postfix_settings(STOCK))
        }
        present = make_postfix_settings(STOCK, services)
        self.assertEqual(postfix.plan_services(present), [])
        changes = postfix.plan_services(present, has_spam_filter=True)
        self.assertEqual(len(changes), 2)
        for change in changes:
            self.assertRegex(change.new or "", f" 20 smtpd .*11332.*{own}")
            self.assertEqual((change.new or "").count("smtpd_milters="), 1)

    def test_quickstart_removes_the_postfix_option_that_disables_milters_for_submission(self) -> None:
        services = {"submission/inet": "submission inet n - y - - smtpd -o receive_override_options=no_milters"}
        changes = postfix.plan_services(make_postfix_settings(STOCK, SMTP | services))
        self.assertNotIn("no_milters", changes[-1].new or "no_milters")

    def test_quickstart_keeps_custom_options_when_updating_the_postfix_relay_service(self) -> None:
        port, _ = postfix.plan_relay_services(make_postfix_settings(STOCK), rewrites_senders=True)
        present = make_postfix_settings(STOCK, SMTP | {port.name: f"{port.new} -o message_size_limit=9"})
        [change] = postfix.plan_relay_services(present, rewrites_senders=False)
        self.assertEqual(
            (change.new or "").split(" -o ")[1:],
            ["syslog_name=postfix/sora", "milter_macro_daemon_name=sora-relay", "message_size_limit=9"],
        )
