"""Tests of the warnings about a configuration, and the files that it refers to."""

from datetime import timedelta
from pathlib import Path

from twisted.trial import unittest

from sora.config.load import parse_configuration
from sora.host.configuration_check import RemarkSeverity, check_configuration
from tests.unit.net.authorities import Authority


class CertificateTests(unittest.SynchronousTestCase):
    """A certificate that expires some day."""

    def list_warnings(self, since: timedelta, left: timedelta) -> list[str]:
        """Return the warnings for a certificate with the given age and remaining lifetime."""
        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        one = Authority("mail.example.org", since=since, left=left)
        (folder / "one.pem").write_bytes(one.pem)
        (folder / "one.key").write_bytes(one.private())
        (folder / "one.key").chmod(0o600)
        text = f'[embedded]\nstate = "{folder}"\n[tls]\ncert_file = "one.pem"\nkey_file = "one.key"\n'
        return [
            one.text
            for one in check_configuration(parse_configuration(text, folder / "sora.toml"))
            if one.where == "tls"
        ]

    def test_config_check_warns_before_a_certificate_expires(self) -> None:
        day, hour = timedelta(days=1), timedelta(hours=1)
        for since, left, is_warned in (
            (77 * day, 13 * day, True),
            (75 * day, 15 * day, False),
            (hour, 23 * hour, False),
            (21 * hour, 3 * hour, True),
            (day, 5 * day, False),
        ):
            with self.subTest(since=since, left=left):
                self.assertEqual(any("expires on" in one for one in self.list_warnings(since, left)), is_warned)


class QuotaTests(unittest.SynchronousTestCase):
    def test_config_check_warns_of_a_quota_that_probably_lacks_its_unit(self) -> None:
        for size, expected in (("2048", [RemarkSeverity.WARNING]), ('"2048mb"', []), ("1073741824", [])):
            remarks = check_configuration(parse_configuration(f"[quota]\nstorage = {size}\n", None))
            self.assertEqual([one.weight for one in remarks if one.where == "quota.storage"], expected, size)
