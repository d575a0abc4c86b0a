"""Tests of reading and writing PROXY protocol headers (T5)."""

from collections.abc import Sequence

import attrs
from twisted.trial.unittest import SynchronousTestCase

from sora.core import limits
from sora.core.network.origin import ForwardedOrigin
from sora.protocols.wire.proxy_header import (
    ProxyHeaderMalformed,
    ProxyHeaderMissing,
    ProxyHeaderReader,
    crc32c,
    encode_header,
)
from tests.unit.protocols.wire.headers import CLIENT, CLIENT_6, JA4, SERVER_6, binary, line, raw, value


class HeaderTests(SynchronousTestCase):
    def read(self, data: bytes) -> tuple[ForwardedOrigin, bytes] | None:
        return ProxyHeaderReader().feed(data)

    def refused(self, headers: Sequence[bytes], words: str) -> None:
        for header in headers:
            error = self.assertRaises(ProxyHeaderMalformed, self.read, header)
            self.assertIn(words, str(error), header)

    # Covers T5 of docs/develop/test-cases.md.
    def test_proxy_protocol_v1_header_gives_the_client_address(self) -> None:
        self.assertEqual(self.read(line() + b"a1 NOOP"), (ForwardedOrigin(address=CLIENT, port=56324), b"a1 NOOP"))
        self.assertEqual(self.read(line(CLIENT_6, SERVER_6)), (ForwardedOrigin(address=CLIENT_6, port=56324), b""))

    # Covers T5 of docs/develop/test-cases.md.
    def test_proxy_protocol_header_that_says_unknown_or_local_gives_no_client_address(self) -> None:
        longest = b"PROXY UNKNOWN " + b"f" * 91 + b"\r\n"
        self.assertEqual(len(longest), 107)
        for header in (
            b"PROXY UNKNOWN\r\n",
            b"PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n",
            b"PROXY UNKNOWN \r \0\xff\r\n",
            longest,
            raw(0x00, b"", command=0x20),
            raw(0x11, b"whatever", command=0x20),
            raw(0x00, b"whatever"),
            raw(0x10, b""),
            raw(0x31, bytes(216)),
        ):
            self.assertEqual(self.read(header + b"x"), (ForwardedOrigin(), b"x"), header)

    # Covers T5 of docs/develop/test-cases.md.
    def test_malformed_proxy_protocol_v1_header_is_refused(self) -> None:
        good = line().decode()
        for old, new, why in (
            ("PROXY ", "PROXY  ", "line"),
            ("TCP4", "TCP5", "line"),
            ("TCP4", "UNKNOWNS", "line"),
            ("TCP4", "TCP6", "address"),
            ("203.0", "203.00", "address"),
            ("203.", "", "address"),
            ("203.", "303.", "address"),
            ("203.0.113.7", "mail.example.org", "line"),
            (" 993", " 0993", "line"),
            (" 993", " 99399", "port"),
            (" 993", "", "line"),
            ("\r\n", " \r\n", "line"),
            ("\r\n", "\n", "without CR"),
        ):
            self.refused([good.replace(old, new, 1).encode()], why)
        self.refused([b"PROXY TCP6 fe80::1%eth0 ::1 1 2\r\n"], "line")
        self.refused([b"PROXY UNKNOWN " + b"f" * 93, b"PROXY UNKNOWN " + b"f" * 92 + b"\r\n"], "no line end")

    # Covers T5 of docs/develop/test-cases.md.
    def test_proxy_protocol_v2_header_gives_the_client_address_and_tlvs(self) -> None:
        tls = value(0x20, b"\x01\0\0\0\0" + value(0x21, b"TLSv1.3"))
        values = (value(0x02, b"mail.example.org"), value(0x05, b"id-1"), tls, value(0xE0, JA4.encode()))
        wanted = ForwardedOrigin(
            address=CLIENT, port=56324, tls=True, session="id-1", ja4=JA4, authority="mail.example.org"
        )
        for checksum in (False, True):
            header = binary(CLIENT, "192.0.2.1", value(0x04, bytes(9)), *values, checksum=checksum)
            self.assertEqual(self.read(header + b"\x16\x03"), (wanted, b"\x16\x03"))
        self.assertEqual(self.read(binary(CLIENT_6, SERVER_6)), (ForwardedOrigin(address=CLIENT_6, port=56324), b""))

    def test_proxy_protocol_header_is_encoded_and_parsed_back(self) -> None:
        known = ForwardedOrigin(port=56324, tls=True, session="id-1", ja4=JA4, authority="mail.example.org")
        for address, server in (
            (CLIENT, "192.0.2.1"),
            (CLIENT_6, SERVER_6),
            (CLIENT, SERVER_6),
            (CLIENT_6, "192.0.2.1"),
        ):
            origin = attrs.evolve(known, address=address)
            self.assertEqual(self.read(encode_header(origin, server, 143) + b"x"), (origin, b"x"))
        self.assertEqual(
            self.read(encode_header(ForwardedOrigin(session="id-1"), "192.0.2.1", 143) + b"x"),
            (ForwardedOrigin(), b"x"),
        )

    # Covers T5 of docs/develop/test-cases.md.
    def test_unknown_or_unusual_tlvs_in_a_proxy_protocol_header_are_tolerated(self) -> None:
        odd = (
            value(0xE1, b"a\r\nb"),
            value(0x20, b"\0" * 5),
            value(0x05, b""),
            value(0xEF, b"x"),
            value(0x01, b"imap"),
        )
        self.assertEqual(
            self.read(binary(CLIENT, "192.0.2.1", *odd)),
            (ForwardedOrigin(address=CLIENT, port=56324, session="610d0a62"), b""),
        )

    # Covers T5 of docs/develop/test-cases.md.
    def test_malformed_proxy_protocol_v2_header_is_refused(self) -> None:
        spoilt = bytearray(binary(checksum=True))
        spoilt[20] ^= 1
        self.refused([bytes(spoilt), binary(CLIENT, "192.0.2.1", value(0x03, b"1"))], "checksum")
        self.refused([binary(command=0x22), binary(command=0x11)], "version or command")
        self.refused([raw(0x41, bytes(12)), raw(0x13, bytes(12))], "family or transport")
        self.refused([raw(0x11, bytes(11)), raw(0x21, bytes(35)), raw(0x31, bytes(215))], "addresses are cut off")
        cut = (value(0x05, b"name")[:-1], b"\x05", b"\x05\0")
        self.refused([binary(CLIENT, "192.0.2.1", one) for one in cut], "values is cut off")
        self.refused([binary(CLIENT, "192.0.2.1", value(0x20, b"\x01"))], "TLS information")

    # Covers T5 of docs/develop/test-cases.md.
    def test_oversized_proxy_protocol_header_is_refused_as_soon_as_its_length_is_known(self) -> None:
        fits = limits.PROXY_HEADER_MAX - 16 - 12 - 3
        self.assertIsNotNone(self.read(binary(CLIENT, "192.0.2.1", value(0x04, bytes(fits)))))
        # It is refused when its length is known, not when all of it is there.
        self.refused([binary(CLIENT, "192.0.2.1", value(0x04, bytes(fits + 1)))[:16]], "but the limit is")

    def test_proxy_protocol_parser_reports_a_missing_header_if_the_input_is_another_protocol(self) -> None:
        for data in (b"\x16\x03\x01", b"a1 NOOP\r\n", b"PROXIMITY", b"PASS x", b"\r\n\r\n\r\n", b"\n"):
            self.assertRaises(ProxyHeaderMissing, self.read, data)

    def test_crc32c_matches_the_rfc_3720_vectors(self) -> None:
        # RFC 3720 B.4
        self.assertEqual(crc32c(bytes(32)), 0x8A9136AA)
        self.assertEqual(crc32c(bytes(range(32))), 0x46DD794E)
