"""Tests of certificate expiry metrics, placeholder certificates and reload detection."""

import os
from pathlib import Path

from twisted.trial import unittest

from sora.app.wiring.certificates import CertificateExpiryMetrics, get_certificate_settings, load_certificates
from sora.config.load import parse_configuration
from sora.config.model import Configuration
from sora.net import key_pair
from sora.observe import metrics
from sora.observe.meters import read_value
from tests.unit.net.authorities import LEAF, MIDDLE, Authority


class CertificateFilesTests(unittest.SynchronousTestCase):
    """Files that are named, and those of an authority."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()

    def configuration(self, text: str) -> Configuration:
        return parse_configuration(f'[embedded]\nstate = "{self.folder}"\n{text}', self.folder / "sora.toml", {})

    def test_certificate_expiry_metrics_follow_changes_of_the_certificate_file(self) -> None:
        file = self.folder / "one.pem"
        file.write_bytes(MIDDLE.pem + LEAF.pem)
        configuration = self.configuration('[tls]\ncert_file = "one.pem"\nkey_file = "one.key"\n')
        ends, told = CertificateExpiryMetrics(), metrics.CERTIFICATE_END.labels("mail.example.org")
        ends.update_metrics(configuration)
        self.assertEqual(read_value(told), LEAF.certificate.not_valid_after_utc.timestamp())
        began = metrics.CERTIFICATE_START.labels("mail.example.org")
        self.assertEqual(read_value(began), LEAF.certificate.not_valid_before_utc.timestamp())
        told.set(0)
        ends.update_metrics(configuration)
        self.assertEqual(read_value(told), 0)
        file.write_bytes(Authority("mail.example.org", MIDDLE).pem)
        os.utime(file, (1, 1))
        ends.update_metrics(configuration)
        self.assertNotEqual(read_value(told), 0)
        file.unlink()
        ends.update_metrics(configuration)

    def test_each_host_gets_a_self_signed_certificate_until_acme_issues_one(self) -> None:
        section = '[tls]\nprovider = "letsencrypt"\n[tls.letsencrypt]\ndomains = ["a.example", "b.example"]\n'
        configuration = self.configuration(
            section + 'default_domain = "b.example"\n[servers.imaps]\ntype = "imap"\naddr = ":0"\n'
        )
        found = load_certificates(configuration, configuration.servers["imaps"], "host.example")
        self.assertIn("b.example", found.pair.hostnames)
        self.assertIs(found.find_for_host("a.example"), found.other_certificates[0])
        file = self.folder / "tls" / "issued" / "a.example.pem"
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        before = file.read_bytes()
        load_certificates(configuration, configuration.servers["imaps"], "host.example")
        self.assertEqual(file.read_bytes(), before)
        key_pair.read_key_pair(file, file)

    def test_comparing_two_configurations_detects_a_change_in_any_certificate_setting(self) -> None:
        server = '[servers.imaps]\ntype = "imap"\naddr = ":0"\n'
        own = 'tls_cert_file = "one.pem"\ntls_key_file = "one.key"\n'
        others = "[[servers.imaps.tls_certificates]]\ncert_file = 'b.pem'\nkey_file = 'b.key'\n"
        texts = (
            server,
            server + own,
            server + own.replace("one.pem", "two.pem"),
            server + own.replace("one.key", "two.key"),
            server + own + 'tls_key_password = "hush"\n',
            server + own + others,
            server + own + 'tls_verify = "optional"\ntls_ca_file = "ca.pem"\n',
            server + own + 'tls_verify = "optional"\ntls_ca_file = "other-ca.pem"\n',
            server + own + 'tls_verify = "required"\ntls_ca_file = "ca.pem"\n',
            '[tls]\ncert_file = "one.pem"\nkey_file = "one.key"\n' + server,
            '[tls]\ncert_file = "two.pem"\nkey_file = "one.key"\n' + server,
        )
        found = [get_certificate_settings(self.configuration(text), "imaps") for text in texts]
        for number, one in enumerate(found):
            self.assertNotIn(one, found[:number], texts[number])
            self.assertEqual(one, get_certificate_settings(self.configuration(texts[number]), "imaps"))
