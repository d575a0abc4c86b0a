"""Tests of the HTTP server for mail client autoconfiguration."""

import plistlib
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.error import ConnectionDone
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.logger import globalLogPublisher
from twisted.python.failure import Failure
from twisted.trial import unittest

from sora.core.errors import DatabaseUnavailable
from sora.core.network.mail_service import parse_service
from sora.protocols.autoconfig import outlook
from sora.protocols.autoconfig.offer import AutoconfigOffer
from sora.servers.http.autoconfig import (
    ANSWER_TIMEOUT,
    BODY_MAX,
    FIELDS_MAX,
    SERVER_LIMITS,
    URI_MAX,
    AutoconfigResponder,
    SharedPortResponder,
)
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.server import ApiFactory
from tests.unit.servers.admin_api.api_case import HttpResponse, parse_responses

REMOTE_PEER = IPv4Address("TCP", "192.0.2.7", 40_000)
GONE = Failure(ConnectionDone())  # type: ignore[no-untyped-call]
OFFER = AutoconfigOffer(
    services=tuple(map(parse_service, ("imaps://imap.example.org", "submissions://smtp.example.org")))
)
THUNDERBIRD = "/mail/config-v1.1.xml"
OUTLOOK = "/autodiscover/autodiscover.xml"


class AutoconfigTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.asked: list[str] = []
        self.serve()

    def has_domain(self, domain: str) -> Deferred[bool]:
        self.asked.append(domain)
        return succeed(domain == "example.org")

    def serve(self, *, has_domain: Any = None, sign: Any = None, per_address_max: int | None = None) -> None:
        answering = AutoconfigResponder(OFFER, has_domain or self.has_domain, sign=sign, clock=self.clock)
        connection_limits = HttpConnectionLimits(None, 5, per_address_max=per_address_max)
        self.factory = ApiFactory(
            answering, reactor=self.clock, connection_limits=connection_limits, bounds=SERVER_LIMITS
        )

    def connect(self, peer: IPv4Address = REMOTE_PEER) -> tuple[Any, StringTransport]:
        protocol = self.factory.buildProtocol(peer)
        transport = StringTransport(peerAddress=peer)
        protocol.makeConnection(transport)
        return protocol, transport

    def ask(self, uri: str, *, method: str = "GET", host: str = "x", body: bytes = b"") -> HttpResponse:
        protocol, transport = self.connect()
        head = f"{method} {uri} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(body)}\r\n\r\n"
        protocol.dataReceived(head.encode("latin-1") + body)
        said = bytes(transport.value())
        protocol.connectionLost(GONE)
        if method == "HEAD":
            return HttpResponse(int(said.split()[1]), {}, said.partition(b"\r\n\r\n")[2])
        [answer] = parse_responses(said)
        return answer

    def outlook(self, address: str, schema: str = outlook.RESPONSE_SCHEMA, uri: str = OUTLOOK) -> HttpResponse:
        wanted = f"<AcceptableResponseSchema>{schema}</AcceptableResponseSchema>"
        return self.ask(uri, method="POST", body=f"<A><EMailAddress>{address}</EMailAddress>{wanted}</A>".encode())

    def test_autoconfig_server_returns_mail_settings_at_the_thunderbird_and_outlook_urls(self) -> None:
        for uri in (
            f"{THUNDERBIRD}?emailaddress=ann%40example.org",
            f"{THUNDERBIRD}?emailaddress=ann+shop@example.org",
            "/.well-known/autoconfig/mail/config-v1.1.xml?emailaddress=ann@Example.org.",
            "/AutoDiscover/AutoDiscover.xml?Email=ann@example.org",
        ):
            answer = self.ask(uri)
            self.assertEqual((answer.status, answer.headers["content-type"]), (200, "text/xml; charset=utf-8"), uri)
            self.assertIn(b">imap.example.org<", answer.body)
        self.assertIn(
            b"<LoginName>ann@example.org<", self.outlook("ann@example.org", uri="/Autodiscover/Autodiscover.xml").body
        )

    def test_autoconfig_and_webmail_can_share_one_port(self) -> None:
        class Webmail:
            body_max = 100_000

            async def find_sender(self, _: HttpRequestData) -> str:
                return "ann@example.org"

            async def answer(self, request: HttpRequestData) -> HttpAnswer:
                return HttpAnswer(HTTPStatus.OK, f"webmail {request.uri}".encode())

        settings = AutoconfigResponder(OFFER, self.has_domain, sign=None, clock=self.clock)
        shared = SharedPortResponder(settings, Webmail())
        self.factory.adopt(shared, HttpConnectionLimits(None, 5), SERVER_LIMITS)
        self.assertIn(b"<LoginName>ann@example.org<", self.outlook("ann@example.org").body)
        self.assertEqual(self.ask("/").body, b"webmail /")

    def test_autoconfig_gives_the_same_response_for_existing_and_unknown_users(self) -> None:
        one, other = (self.ask(f"{THUNDERBIRD}?emailaddress={name}@example.org") for name in ("ann", "nobody"))
        for told in (one, other):
            del told.headers["date"]
        self.assertEqual(one, other)
        self.assertEqual(
            self.outlook("ann@example.org").body.replace(b"ann", b"nobody"), self.outlook("nobody@example.org").body
        )
        self.assertEqual(set(self.asked), {"example.org"})

    def test_autoconfig_takes_the_domain_from_the_host_header_if_no_address_is_given(self) -> None:
        for host, status in (
            ("autoconfig.example.org", 200),
            ("example.org:8080", 200),
            ("autoconfig.example.net", 404),
            ("[::1]:80", 400),
            ("", 400),
        ):
            self.assertEqual(self.ask(THUNDERBIRD, host=host).status, status, host)

    def test_autoconfig_answers_404_for_an_unknown_domain(self) -> None:
        for answer in (
            self.ask(f"{THUNDERBIRD}?emailaddress=ann@example.net"),
            self.ask("/apple.mobileconfig?email=ann@example.net"),
            self.outlook("ann@example.net"),
        ):
            self.assertEqual((answer.status, answer.body), (404, b"this server does not host mail for this domain\n"))

    def test_invalid_autodiscover_request_gets_an_outlook_error_code(self) -> None:
        for body, code in (
            (b"", b"600"),
            (b"<a", b"600"),
            (b'<!DOCTYPE a [<!ENTITY b "a@example.org">]><a><EMailAddress>&b;</EMailAddress></a>', b"600"),
        ):
            answer = self.ask(OUTLOOK, method="POST", body=body)
            self.assertEqual(answer.status, 200)
            self.assertIn(b"<ErrorCode>%s<" % code, answer.body)
        self.assertIn(b"<ErrorCode>600<", self.ask(OUTLOOK).body)
        exchange = self.outlook("ann@example.org", "http://schemas.microsoft.com/exchange/autodiscover/mobilesync/x")
        self.assertIn(b"<ErrorCode>601<", exchange.body)
        self.assertEqual(self.asked, [])

    def test_autoconfig_signs_the_apple_mobileconfig_file_if_signing_is_configured(self) -> None:
        answer = self.ask(f"/apple.mobileconfig?email={quote('ann&co@example.org')}")
        self.assertEqual(answer.headers["content-type"], "application/x-apple-aspen-config")
        self.assertEqual(plistlib.loads(answer.body)["PayloadContent"][0]["EmailAddress"], "ann&co@example.org")
        self.serve(sign=lambda data: b"signed " + data)
        self.assertTrue(self.ask("/apple.mobileconfig?email=ann@example.org").body.startswith(b"signed <?xml"))

    def test_autoconfig_html_page_does_not_echo_input_from_the_request(self) -> None:
        for uri in ("/", "/apple.mobileconfig", "/?x=<script>", "/apple.mobileconfig?email="):
            answer = self.ask(uri, host="<script>")
            self.assertEqual((answer.status, answer.headers["content-type"]), (200, "text/html; charset=utf-8"))
            self.assertIn(b'name="email"', answer.body)
            self.assertNotIn(b"<script>", answer.body)
            self.assertIn("default-src 'none'", answer.headers["content-security-policy"])

    def test_autoconfig_answers_an_invalid_address_with_a_plain_text_400(self) -> None:
        for address in (
            "ann",
            "@example.org",
            "<b>@example.org",
            "a\0@example.org",
            "a\ufffe@example.org",
            "a@b c",
            "a@",
        ):
            for uri in (THUNDERBIRD, "/apple.mobileconfig"):
                answer = self.ask(f"{uri}?email={quote(address)}")
                self.assertEqual((answer.status, answer.headers["content-type"]), (400, "text/plain; charset=utf-8"))
                self.assertEqual(answer.headers["x-content-type-options"], "nosniff")
        self.assertEqual(self.asked, [])

    def test_autoconfig_refuses_an_overlong_uri_or_body_and_too_many_query_parameters(self) -> None:
        self.assertEqual(self.ask("/?" + "a" * URI_MAX).status, HTTPStatus.REQUEST_URI_TOO_LONG)
        self.assertEqual(self.ask("/?" + "a=b&" * (FIELDS_MAX + 1)).status, HTTPStatus.BAD_REQUEST)
        long = self.ask(OUTLOOK, method="POST", body=b"a" * (BODY_MAX + 1))
        self.assertEqual(long.status, HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
        self.assertEqual(self.ask("/", method="POST").headers["allow"], "GET, HEAD")
        self.assertEqual(self.ask("/etc/passwd").status, 404)
        self.assertEqual(self.ask("/", method="HEAD").body, b"")

    def test_autoconfig_disconnects_a_slow_client_without_logging(self) -> None:
        heard: list[object] = []
        globalLogPublisher.addObserver(heard.append)
        self.addCleanup(globalLogPublisher.removeObserver, heard.append)
        protocol, transport = self.connect()
        protocol.dataReceived(b"GET / HTTP/1.1\r\n")
        for _ in range(int(SERVER_LIMITS.receive_timeout)):
            protocol.dataReceived(b"X-A: b\r\n")
            self.clock.advance(1)
        self.assertTrue(transport.disconnected)
        self.assertEqual(heard, [])

    def test_autoconfig_limits_the_connections_per_ip_address(self) -> None:
        self.serve(per_address_max=2)
        first, _ = self.connect()
        self.connect()
        self.assertTrue(self.connect()[1].disconnected)
        self.assertFalse(self.connect(IPv4Address("TCP", "192.0.2.8", 1))[1].disconnected)
        first.connectionLost(GONE)
        self.assertFalse(self.connect()[1].disconnected)

    def test_autoconfig_answers_503_if_the_database_is_down_or_slow(self) -> None:
        self.serve(has_domain=lambda _: fail(DatabaseUnavailable("secret.example.org is away")))
        answer = self.ask(f"{THUNDERBIRD}?emailaddress=ann@example.org")
        self.assertEqual((answer.status, answer.headers["retry-after"]), (503, "5"))
        self.assertNotIn(b"secret", answer.body)
        self.serve(has_domain=lambda _: Deferred())
        protocol, transport = self.connect()
        protocol.dataReceived(f"GET {THUNDERBIRD} HTTP/1.1\r\nHost: example.org\r\n\r\n".encode())
        self.clock.advance(ANSWER_TIMEOUT)
        [late] = parse_responses(transport.value())
        self.assertEqual(late.status, 503)
        self.serve(has_domain=lambda _: fail(RuntimeError("a bug")))
        self.assertEqual(self.ask(f"{THUNDERBIRD}?email=ann@example.org").body, b"internal error\n")
        self.assertEqual(len(self.flushLoggedErrors(RuntimeError)), 1)
