"""Tests of the autoconfiguration documents, parsed as mail clients parse them."""

import plistlib
from typing import Any
from xml.etree import ElementTree

from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import pkcs7
from twisted.trial import unittest

from sora.core.addressing.address import parse_account_address
from sora.core.network.mail_service import parse_service
from sora.protocols.autoconfig import apple, outlook, page, thunderbird
from sora.protocols.autoconfig.offer import AutoconfigOffer, OAuthClient
from sora.protocols.autoconfig.records import make_records
from tests.unit.net.authorities import LEAF, MIDDLE

NAME_WITH_MARKUP = 'Tom & <Jerry>\'s "Mail"'
OFFER = AutoconfigOffer(
    services=tuple(
        map(
            parse_service,
            (
                "sieve://mail.example.org",
                "submissions://smtp.example.org",
                "pop3://mail.example.org",
                "imaps://mail.example.org",
                "imap://mail.example.org:1143",
            ),
        )
    ),
    display_name=NAME_WITH_MARKUP,
    documentation="https://www.example.org/?a=1&b=2",
)
ANN = "o'neil&co@example.org"
OXDSCLI = "{http://schemas.microsoft.com/exchange/autodiscover/outlook/responseschema/2006a}"


def read(document: bytes) -> ElementTree.Element:
    """Return the root of a document of ours."""
    return ElementTree.fromstring(document)  # noqa: S314


class ThunderbirdTests(unittest.SynchronousTestCase):
    def test_thunderbird_config_lists_the_incoming_servers_before_the_outgoing_server(self) -> None:
        root = read(thunderbird.make_document(OFFER, "example.org"))
        told = [
            (server.tag, server.get("type"), *(server.findtext(name) for name in ("hostname", "port", "socketType")))
            for server in root.iterfind("emailProvider/*[hostname]")
        ]
        self.assertEqual(
            told,
            [
                ("incomingServer", "imap", "mail.example.org", "993", "SSL"),
                ("incomingServer", "imap", "mail.example.org", "1143", "STARTTLS"),
                ("incomingServer", "pop3", "mail.example.org", "110", "STARTTLS"),
                ("outgoingServer", "smtp", "smtp.example.org", "465", "SSL"),
            ],
        )
        self.assertEqual({one.text for one in root.iter("authentication")}, {"password-cleartext"})
        self.assertEqual({one.text for one in root.iter("username")}, {"%EMAILADDRESS%"})
        self.assertIsNone(root.find("oAuth2"))

    def test_thunderbird_config_escapes_special_characters(self) -> None:
        root = read(thunderbird.make_document(OFFER, "example.org"))
        self.assertEqual(root.findtext("emailProvider/displayName"), NAME_WITH_MARKUP)
        documentation = root.find("emailProvider/documentation")
        assert documentation is not None
        self.assertEqual(documentation.get("url"), OFFER.documentation)

    def test_thunderbird_config_lists_oauth2_after_password_authentication(self) -> None:
        client = OAuthClient(
            issuer="https://login.example.org/realms/mail",
            client_id="mail",
            scope="openid email",
            auth_url="https://login.example.org/auth",
            token_url="https://login.example.org/token",
        )
        root = read(thunderbird.make_document(AutoconfigOffer(services=OFFER.services, oauth=client), "example.org"))
        for server in root.iterfind("emailProvider/*[hostname]"):
            self.assertEqual([one.text for one in server.iter("authentication")], ["password-cleartext", "OAuth2"])
        told = root.find("oAuth2")
        assert told is not None
        self.assertEqual(
            {one.tag: one.text for one in told},
            {
                "authURL": client.auth_url,
                "tokenURL": client.token_url,
                "issuer": "login.example.org",
                "scope": client.scope,
                "clientID": "mail",
            },
        )


class OutlookTests(unittest.SynchronousTestCase):
    def test_autodiscover_request_is_parsed_in_utf_8_and_utf_16(self) -> None:
        schema = "http://schemas.microsoft.com/exchange/autodiscover/outlook/"
        text = (
            f'<?xml version="1.0" encoding="ENC"?><a:Autodiscover xmlns:a="{schema}requestschema/2006"><a:Request>'
            f"<a:EMailAddress> {ANN.replace('&', '&amp;')} </a:EMailAddress><a:AcceptableResponseSchema>"
            f"{outlook.RESPONSE_SCHEMA}</a:AcceptableResponseSchema></a:Request></a:Autodiscover>"
        )
        for encoding in ("utf-8", "utf-16"):
            question = outlook.parse_request(text.replace("ENC", encoding).encode(encoding))
            self.assertEqual(question, outlook.AutodiscoverRequest(ANN, outlook.RESPONSE_SCHEMA), encoding)

    def test_malformed_autodiscover_request_is_refused(self) -> None:
        laughs = "".join(f'<!ENTITY l{n} "{f"&l{n - 1};" * 10}">' for n in range(1, 10))
        for body in (
            b"",
            b"ann@example.org",
            b"<a>",
            b"<a/>",
            b"<a><EMailAddress> </EMailAddress></a>",
            b"\xff\xfe<",
            b"<a>" * 2_000,
            f'<!DOCTYPE a [<!ENTITY l0 "x">{laughs}]><a><EMailAddress>&l9;</EMailAddress></a>'.encode(),
            f'<!DOCTYPE a [<!ENTITY l0 "x">{laughs}]><a><EMailAddress>&l9;</EMailAddress></a>'.encode("utf-16"),
            b'<!DOCTYPE a SYSTEM "file:///etc/passwd"><a><EMailAddress>a@example.org</EMailAddress></a>',
        ):
            self.assertRaises(ValueError, outlook.parse_request, body)

    def test_autodiscover_response_lists_each_protocol(self) -> None:
        root = read(outlook.make_document(OFFER, ANN))
        protocols = [
            {one.tag.removeprefix(OXDSCLI): one.text for one in protocol}
            for protocol in root.iter(f"{OXDSCLI}Protocol")
        ]
        self.assertEqual(
            [(one["Type"], one["Server"], one["Port"], one["Encryption"]) for one in protocols],
            [
                ("IMAP", "mail.example.org", "993", "SSL"),
                ("IMAP", "mail.example.org", "1143", "TLS"),
                ("POP3", "mail.example.org", "110", "TLS"),
                ("SMTP", "smtp.example.org", "465", "SSL"),
            ],
        )
        self.assertEqual({(one["LoginName"], one["SPA"], one["SSL"]) for one in protocols}, {(ANN, "off", "on")})
        self.assertEqual(root.findtext(f".//{OXDSCLI}Action"), "settings")


class AppleTests(unittest.SynchronousTestCase):
    def profile(self, data: bytes) -> dict[str, Any]:
        found: dict[str, Any] = plistlib.loads(data)
        return found

    def test_apple_mail_profile_contains_the_email_address_and_the_server_settings(self) -> None:
        data = apple.make_profile(OFFER, parse_account_address(ANN))
        self.assertEqual(data, apple.make_profile(OFFER, parse_account_address(ANN.upper())))
        profile = self.profile(data)
        [account] = profile["PayloadContent"]
        self.assertEqual((profile["PayloadType"], account["PayloadType"]), ("Configuration", "com.apple.mail.managed"))
        self.assertEqual((account["EmailAddress"], account["EmailAccountDescription"]), (ANN, NAME_WITH_MARKUP))
        self.assertEqual(
            (account["IncomingMailServerHostName"], account["IncomingMailServerPortNumber"]), ("mail.example.org", 993)
        )
        self.assertEqual((account["OutgoingMailServerPortNumber"], account["EmailAccountType"]), (465, "EmailTypeIMAP"))
        other = self.profile(apple.make_profile(OFFER, parse_account_address("bob@example.org")))
        for name in ("PayloadIdentifier", "PayloadUUID"):
            self.assertEqual(len({profile[name], account[name], other[name], other["PayloadContent"][0][name]}), 4)

    def test_signing_an_apple_mail_profile_embeds_the_certificate_chain(self) -> None:
        self.assertTrue(apple.can_sign(LEAF.key))
        self.assertFalse(apple.can_sign(ed25519.Ed25519PrivateKey.generate()))
        data, chain = apple.make_profile(OFFER, parse_account_address(ANN)), [LEAF.certificate, MIDDLE.certificate]
        signed = apple.sign_profile(data, chain, LEAF.key)
        self.assertIn(data, signed)
        self.assertEqual(set(pkcs7.load_der_pkcs7_certificates(signed)), set(chain))


class PageTests(unittest.SynchronousTestCase):
    def test_autoconfig_html_page_escapes_special_characters(self) -> None:
        text = page.make_page(OFFER).decode()
        self.assertIn("Tom &amp; &lt;Jerry&gt;&#x27;s &quot;Mail&quot;", text)
        self.assertIn('href="https://www.example.org/?a=1&amp;b=2"', text)
        self.assertNotIn("<Jerry>", text)


class RecordTests(unittest.SynchronousTestCase):
    def test_autoconfig_generates_an_srv_record_with_a_priority_for_each_service(self) -> None:
        lines = [" ".join(line.split()) for line in make_records(OFFER, "example.net", "autoconfig.example.net")]
        self.assertEqual(
            lines,
            [
                "_imaps._tcp.example.net. 3600 IN SRV 0 1 993 mail.example.org.",
                "_imap._tcp.example.net. 3600 IN SRV 10 1 1143 mail.example.org.",
                "_pop3._tcp.example.net. 3600 IN SRV 20 1 110 mail.example.org.",
                "_submissions._tcp.example.net. 3600 IN SRV 0 1 465 smtp.example.org.",
                "_sieve._tcp.example.net. 3600 IN SRV 0 1 4190 mail.example.org.",
                "autodiscover.example.net. 3600 IN CNAME autoconfig.example.net.",
                "_autodiscover._tcp.example.net. 3600 IN SRV 0 1 443 autoconfig.example.net.",
            ],
        )
        self.assertEqual(len(list(make_records(OFFER, "example.net", None))), 5)

    def test_autoconfig_advertises_jmap_in_both_the_srv_records_and_the_thunderbird_xml(self) -> None:
        offer = AutoconfigOffer(services=(parse_service("jmap://mail.example.org:8443"),))
        [line] = make_records(offer, "example.net", None)
        self.assertEqual(line.split()[-1:], ["mail.example.org."])
        self.assertTrue(line.startswith("_jmap._tcp.example.net."))
        [server] = read(thunderbird.make_document(offer, "example.net")).iterfind("emailProvider/incomingServer")
        url = "https://mail.example.org:8443/.well-known/jmap"
        self.assertEqual((server.get("type"), server.findtext("url")), ("jmap", url))
