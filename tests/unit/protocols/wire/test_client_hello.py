"""Tests of parsing a TLS ClientHello and computing its JA4 fingerprint."""

import ssl

from twisted.trial import unittest

from sora.protocols.wire import client_hello
from tests.unit.protocols.wire.hello_samples import EXTENSIONS, hello, vector


class ClientHelloTests(unittest.SynchronousTestCase):
    def ja4(self, data: bytes) -> str:
        """Read and hash."""
        found = client_hello.parse(data)
        assert found is not None
        return found.ja4

    def test_tls_client_hello_of_a_browser_has_the_documented_ja4_fingerprint(self) -> None:
        self.assertEqual(self.ja4(hello()), "t13d1516h2_8daaf6152771_e5627efa2ab1")

    def test_order_of_tls_extensions_does_not_change_the_ja4_fingerprint(self) -> None:
        self.assertEqual(self.ja4(hello(extensions=EXTENSIONS[::-1])), self.ja4(hello()))

    def test_tls_client_hello_split_over_several_records_is_parsed(self) -> None:
        for records in (2, 3, 10):
            self.assertEqual(self.ja4(hello(records=records)), self.ja4(hello()))

    def test_parsing_an_incomplete_tls_client_hello_gives_none(self) -> None:
        whole = hello(records=2)
        for size in range(len(whole)):
            self.assertIsNone(client_hello.parse(whole[:size]))
        self.assertIsNotNone(client_hello.parse(whole + b"more"))

    def test_ja4_fingerprint_reflects_an_unusual_or_missing_alpn_value(self) -> None:
        self.assertTrue(self.ja4(hello(alpn=b"imap")).startswith("t13d1516ip_"))
        self.assertTrue(self.ja4(hello(alpn=b"\xab\xcd")).startswith("t13d1516ad_"))
        without = tuple(number for number in EXTENSIONS if number not in (0x0010, 0x0000))
        self.assertTrue(self.ja4(hello(extensions=without)).startswith("t13i151400_8daaf6152771_e5627efa2ab1"))

    def test_tls_client_hello_from_openssl_is_parsed(self) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = context.wrap_bio(incoming, outgoing, server_hostname="mail.example.org")
        self.assertRaises(ssl.SSLWantReadError, client.do_handshake)
        data = outgoing.read()
        self.assertRegex(self.ja4(data), r"\At13d[0-9]{4}00_[0-9a-f]{12}_[0-9a-f]{12}\Z")

    def test_tls_clienthello_parser_refuses_input_that_is_not_a_clienthello(self) -> None:
        for data in (b"a LOGIN x y\r\n", b"\x16\x03\x01\x00\x00", b"\x16\x03\x01\x00\x04\x02\x00\x00\x00"):
            self.assertRaises(ValueError, client_hello.parse, data)

    def test_oversized_tls_client_hello_raises_value_error(self) -> None:
        endless = (
            b"\x16\x03\x01"
            + vector(2, b"\x01\xff\xff\xff" + bytes(4_000))
            + 10 * (b"\x16\x03\x01" + vector(2, bytes(4_000)))
        )
        self.assertRaises(ValueError, client_hello.parse, endless)
