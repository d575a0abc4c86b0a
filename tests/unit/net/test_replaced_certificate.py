"""Workers that start together may each write a certificate file while another one reads it."""

from pathlib import Path

from twisted.trial import unittest

from sora.net import key_pair
from sora.net.tls import ServerCertificates, write_self_signed


class ReplacedCertificateTests(unittest.SynchronousTestCase):
    def test_server_rereads_a_certificate_file_that_is_replaced_while_it_is_being_loaded(self) -> None:
        file, parse = Path(self.mktemp()), key_pair._parse_certificates
        write_self_signed("first.example.org", file)
        replacements = ["second.example.org"]

        def parse_and_replace(data: bytes) -> object:
            if replacements:
                write_self_signed(replacements.pop(), file)
            return parse(data)

        self.patch(key_pair, "_parse_certificates", parse_and_replace)
        self.assertIn("second.example.org", ServerCertificates(file, file).pair.hostnames)
