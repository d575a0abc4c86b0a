"""Tests of the client details that Postfix and Dovecot proxies forward by XCLIENT and ID."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.network.origin import ForwardedOrigin
from sora.protocols.wire.xclient import (
    XclientMalformed,
    format_attributes,
    make_id_fields,
    parse_attributes,
    parse_id_fields,
)


class XclientTests(SynchronousTestCase):
    def test_attributes_of_several_xclient_commands_are_merged(self) -> None:
        first = parse_attributes("helo=mx.example.com LOGIN=ann+2Bwork@example.com PROTO=ESMTP", ForwardedOrigin())
        second = parse_attributes("ADDR=IPV6:2001:db8::7 PORT=25 TIMEOUT=30 HELO=[UNAVAILABLE]", first)
        wanted = ForwardedOrigin(
            helo="mx.example.com", login="ann+work@example.com", proto="ESMTP", address="2001:db8::7", port=25
        )
        self.assertEqual(second, wanted)

    def test_xclient_value_that_is_not_xtext_is_taken_literally(self) -> None:
        self.assertEqual(
            parse_attributes("LOGIN=ann+work@example.com ADDR=2001:db8::7", ForwardedOrigin()).login,
            "ann+work@example.com",
        )

    def test_xclient_command_can_mark_a_connection_as_using_tls(self) -> None:
        for said, tls in (("TLS", True), ("insecure", False)):
            self.assertEqual(parse_attributes(f"CLIENT-TRANSPORT={said}", ForwardedOrigin()).tls, tls)

    def test_imap_id_fields_from_a_proxy_give_the_address_of_the_original_client(self) -> None:
        fields = (
            ("X-Originating-IP", "192.0.2.7"),
            ("x-originating-port", "4143"),
            ("x-session-ext-id", "abc"),
            ("x-client-transport", "TLS"),
            ("x-forward-ja4-fingerprint", "t13d1516h2_8daaf6152771_e5627efa2ab1"),
            ("x-connected-ip", None),
            ("name", "Thunderbird"),
        )
        wanted = ForwardedOrigin(
            address="192.0.2.7", port=4143, session="abc", tls=True, ja4="t13d1516h2_8daaf6152771_e5627efa2ab1"
        )
        self.assertEqual(parse_id_fields(fields, ForwardedOrigin()), wanted)
        self.assertRaises(XclientMalformed, parse_id_fields, (("x-session-id", "a\r\nb"),), ForwardedOrigin())

    def test_xclient_and_imap_id_carry_the_original_client_details_unchanged(self) -> None:
        for address in ("192.0.2.7", "2001:db8::7"):
            client = ForwardedOrigin(address=address, port=4143, session="a+b=c", tls=True, hops=3)
            self.assertEqual(parse_attributes(format_attributes(client).decode(), ForwardedOrigin()), client)
            self.assertEqual(parse_id_fields(make_id_fields(client), ForwardedOrigin()), client)
            peer = ForwardedOrigin(
                address=address, port=25, helo="mx.example.com", proto="ESMTP", login="ann", host="mx"
            )
            self.assertEqual(
                parse_attributes(format_attributes(peer, mail_server=True).decode(), ForwardedOrigin()), peer
            )
        self.assertRaises(XclientMalformed, parse_attributes, "TTL=many", ForwardedOrigin())
