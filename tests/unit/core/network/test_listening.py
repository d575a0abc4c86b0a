"""Addresses as the configuration writes them."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.network.listening import UNIX_PATH_MAX, TcpAddress, UnixAddress, do_addresses_overlap, parse_address


class AddressTests(SynchronousTestCase):
    def test_listen_address_is_parsed_and_formatted_back_to_the_same_text(self) -> None:
        for text, address in (
            (":143", TcpAddress("", 143)),
            ("127.0.0.1:1143", TcpAddress("127.0.0.1", 1143)),
            ("[::1]:143", TcpAddress("::1", 143)),
            ("[fe80::1%eth0]:143", TcpAddress("fe80::1%eth0", 143)),
            ("[::]:0", TcpAddress("::", 0)),
            ("unix:/run/sora/lmtp", UnixAddress("/run/sora/lmtp")),
        ):
            self.assertEqual(parse_address(text), address)
            self.assertEqual(str(address), text)
        self.assertEqual(parse_address("localhost:24"), TcpAddress("127.0.0.1", 24))
        self.assertEqual(parse_address("*:24"), TcpAddress("", 24))

    def test_invalid_listen_address_is_refused_and_named_in_the_error(self) -> None:
        for text in ("", "143", "::1:143", ":x", ":65536", "mail.example.org:143", "unix:relative", "[::1]", "unix:"):
            error = self.assertRaises(ValueError, parse_address, text)
            self.assertIn(f"not {text!r}", str(error))
        self.assertRaises(ValueError, parse_address, "unix:/a\0b")

    def test_unix_socket_path_is_limited_to_107_octets(self) -> None:
        longest = "/" + "ü" * (UNIX_PATH_MAX // 2)
        self.assertEqual(parse_address(f"unix:{longest}"), UnixAddress(longest))
        error = self.assertRaises(ValueError, parse_address, f"unix:{longest}x")
        self.assertEqual(str(error), "has a path of 108 bytes; the limit for a unix socket is 107")

    def test_listen_addresses_that_share_a_port_are_detected_as_overlapping(self) -> None:
        for one, other, wanted in (
            (":143", "127.0.0.1:143", True),
            ("[::1]:143", "127.0.0.1:143", False),
            (":143", ":993", False),
            (":0", ":0", False),
            ("unix:/a", "unix:/a", True),
            ("unix:/a", ":143", False),
        ):
            self.assertEqual(do_addresses_overlap(parse_address(one), parse_address(other)), wanted, (one, other))
