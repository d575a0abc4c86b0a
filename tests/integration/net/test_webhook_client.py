"""Requests to real receivers of webhooks, which answer in good and bad ways."""

import os
import socket
import ssl
import threading
from base64 import b64encode
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from standardwebhooks import Webhook, WebhookVerificationError
from twisted.internet import reactor
from twisted.internet.defer import CancelledError
from twisted.internet.error import ConnectionDone
from twisted.internet.threads import deferToThread
from twisted.python.failure import Failure
from twisted.trial import unittest
from twisted.web.client import RequestTransmissionFailed

from sora import aio
from sora.core.network.tls_context import make_client_context
from sora.net.tls import _make_self_signed
from sora.relay import webhook_client
from sora.relay.webhook_client import REQUESTS_AT_ONCE, WebhookClient
from sora.storage.interfaces.webhooks import WebhookEvent
from sora.transport import tls_client
from sora.transport.web_client import LimitedWebClient, WebAnswer
from tests.support.needs import require
from tests.support.programs import free_ports
from tests.support.waiting import poll_until
from tests.support.webhook_sink import WebhookSink

SECRETS = tuple(f"whsec_{b64encode(bytes([number]) * 32).decode()}" for number in range(3))
EVENT = WebhookEvent("one", "account.changed", datetime(2030, 1, 2, tzinfo=UTC), {"email": "jörg@example.org"})


class WebhookClientTests(unittest.TestCase):
    def setUp(self) -> None:
        self.sink = self.enterContext(WebhookSink())
        self.client = WebhookClient(reactor)
        self.addCleanup(lambda: aio.start(self.close_client()))

    async def close_client(self) -> None:
        await self.client.close()
        # An aborted connection ends in the next turn of the reactor.
        await aio.sleep(reactor, 0)

    async def post_event(self, url: str | None = None) -> str | None:
        failure = await self.client.post_event(SimpleNamespace(url=url or self.sink.url, secrets=SECRETS[:2]), EVENT)
        return failure and failure.text

    def answer_with(self, octets: bytes) -> None:
        self.sink.write_answer = lambda request: request.wfile.write(octets)

    async def test_library_of_the_standard_verifies_with_both_secrets_and_refuses_any_change(self) -> None:
        self.assertIsNone(await self.post_event())
        [(_, headers, body, _)] = self.sink.requests
        expected = {"type": EVENT.type, "timestamp": "2030-01-02T00:00:00.000000Z", "data": EVENT.data}
        for secret in SECRETS[:2]:
            self.assertEqual(Webhook(secret).verify(body, headers), expected)
        verify = Webhook(SECRETS[0]).verify
        self.assertRaises(WebhookVerificationError, verify, body.replace(b".org", b".com"), headers)
        self.assertRaises(WebhookVerificationError, verify, body, headers | {"webhook-id": "two"})
        self.assertRaises(WebhookVerificationError, Webhook(SECRETS[2]).verify, body, headers)

    async def test_credentials_of_the_url_become_a_header_and_its_query_stays_as_it_is(self) -> None:
        await self.post_event(self.sink.url.replace("//", "//ann:a%40b@") + "/a%2Fb?sig=c%2B+d==&e")
        [request] = self.sink.requests
        self.assertEqual(request.path, "/events/a%2Fb?sig=c%2B+d==&e")
        self.assertEqual(request.headers["authorization"], f"Basic {b64encode(b'ann:a@b').decode()}")

    async def test_receiver_at_an_ipv6_address_gets_its_event(self) -> None:
        require("IPv6")
        sink = self.enterContext(WebhookSink("::1"))
        self.assertIsNone(await self.post_event(sink.url))
        self.assertEqual([request.headers["host"] for request in sink.requests], [f"[::1]:{sink.server_address[1]}"])

    async def test_redirect_is_a_failure_and_is_not_followed(self) -> None:
        self.answer_with(b"HTTP/1.1 303 See Other\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n")
        self.assertEqual(await self.post_event(), "the answer has the status 303, and redirects are not followed")

    async def test_failure_repeats_neither_the_answer_nor_the_url(self) -> None:
        self.answer_with(b"HTTP/1.1 404 /events\r\nContent-Length: 7\r\n\r\n/events")
        self.assertEqual(await self.post_event(), "the answer has the status 404")
        self.answer_with(b"POST /events HTTP/1.1\r\n\r\n")
        self.assertEqual(await self.post_event(), "no valid answer (ParseError)")
        [port] = free_ports(1)
        self.assertEqual(await self.post_event(f"http://127.0.0.1:{port}/events"), "cannot connect: Connection refused")

    async def test_endless_answer_is_cut_off_and_its_status_counts(self) -> None:
        def answer_endlessly(request: Any) -> None:
            request.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            while True:
                request.wfile.write(bytes(10_000))

        self.sink.write_answer = answer_endlessly
        self.assertIsNone(await self.post_event())

    async def test_status_200_is_a_success_whatever_follows_it(self) -> None:
        self.patch(webhook_client, "_REST_TIMEOUT", 0.05)
        for rest in (
            b"Set-Cookie: n\xe4me=\xff\r\nContent-Length: 0\r\n\r\n",
            b"X-Long: " + b"x" * 17_000 + b"\r\n\r\n",
            b"X-Field: value\r\n" * 300,
            b"no field\r\n\r\n",
            b"Content-Length: 9\r\n\r\n",
            b"",
        ):
            self.answer_with(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n" + rest)
            self.assertIsNone(await self.post_event(), rest[:20])
        self.assertEqual(len(self.sink.requests), 6)

    async def test_status_does_not_count_for_the_next_event_on_the_connection(self) -> None:
        self.answer_with(b"HTTP/1.1 204 No Content\r\n\r\n")
        self.assertIsNone(await self.post_event())
        self.answer_with(b"no status\r\n\r\n")
        self.assertEqual(await self.post_event(), "no valid answer (ParseError)")

    async def test_failure_has_the_status_and_retry_after(self) -> None:
        self.answer_with(b"HTTP/1.1 429 Slow Down\r\nRetry-After: 7\r\nContent-Length: 0\r\n\r\n")
        failure = await self.client.post_event(SimpleNamespace(url=self.sink.url, secrets=SECRETS), EVENT)
        self.assertEqual((failure.status, failure.retry_after), (429, 7.0))

    async def test_retry_after_counts_although_the_body_does_not_arrive(self) -> None:
        self.patch(webhook_client, "_REST_TIMEOUT", 0.05)
        self.answer_with(b"HTTP/1.1 429 Slow Down\r\nRetry-After: 7\r\nContent-Length: 9\r\n\r\n")
        failure = await self.client.post_event(SimpleNamespace(url=self.sink.url, secrets=SECRETS), EVENT)
        self.assertEqual((failure.status, failure.retry_after), (429, 7.0))

    async def test_limit_of_header_lines_begins_anew_with_each_answer_of_a_kept_connection(self) -> None:
        self.answer_with(b"HTTP/1.1 204 No Content\r\n" + b"X-Field: value\r\n" * 100 + b"\r\n")
        self.assertEqual([await self.post_event() for _ in range(5)], [None] * 5)

    async def test_silent_receiver_is_given_up(self) -> None:
        self.patch(webhook_client, "REQUEST_TIMEOUT", 0.05)
        self.answer_with(b"")
        self.assertEqual(await self.post_event(), "no answer in 0.05 seconds")

    async def test_silent_name_server_holds_up_neither_another_receiver_nor_other_threads(self) -> None:
        look_up, answers, asked = socket._socket.getaddrinfo, threading.Event(), []

        def look_up_slowly(host: str, *arguments: Any) -> Any:
            if host != "silent.invalid":
                return look_up(host, *arguments)
            asked.append(host)
            answers.wait()
            raise socket.gaierror

        self.patch(socket._socket, "getaddrinfo", look_up_slowly)
        receiver = SimpleNamespace(url="http://silent.invalid/", secrets=SECRETS[:1])
        clients = [WebhookClient(reactor) for _ in range(5)] * REQUESTS_AT_ONCE
        requests = [aio.start(client.post_event(receiver, EVENT)) for client in clients]
        try:
            await poll_until(lambda: len(asked) == len(set(clients)))
            self.assertIsNone(await self.post_event())
            self.assertEqual(await deferToThread(len, asked), len(set(clients)))
        finally:
            answers.set()
        self.assertEqual({failure.text for failure in await aio.gather(requests)}, {"the host name has no address"})

    async def test_cancelled_request_is_no_failure_of_the_receiver(self) -> None:
        self.answer_with(b"")
        posting = aio.start(self.post_event())
        await poll_until(lambda: self.sink.requests)
        posting.cancel()
        with self.assertRaises(CancelledError):
            await posting

    async def test_request_is_repeated_if_the_receiver_closes_a_kept_connection(self) -> None:
        def close_once(request: Any) -> None:
            del self.sink.write_answer
            request.close_connection = True

        await self.post_event()
        self.sink.write_answer = close_once
        self.assertIsNone(await self.post_event())
        self.assertEqual(len(self.sink.requests), 3)

    async def test_request_is_repeated_if_its_connection_ends_while_it_is_written(self) -> None:
        outcomes = [RequestTransmissionFailed([Failure(ConnectionDone())]), WebAnswer(204)]
        self.patch(LimitedWebClient, "send_request", mock.AsyncMock(side_effect=outcomes))
        self.assertIsNone(await self.post_event())

    async def test_certificate_must_be_trusted_and_name_the_host(self) -> None:
        file, context = Path(self.mktemp()).absolute(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        file.write_bytes(b"".join(_make_self_signed("localhost")))
        context.load_cert_chain(file)
        named, other = (self.enterContext(WebhookSink(host, context)) for host in ("127.0.0.1", "127.0.0.2"))
        self.assertEqual(
            await self.post_event(named.url), "TLS failed: certificate verify failed: self-signed certificate"
        )
        self.enterContext(mock.patch.dict(os.environ, SSL_CERT_FILE=str(file)))
        # A process reads the system's authorities once.
        self.patch(tls_client, "_make_system_context", make_client_context)
        self.client = WebhookClient(reactor)
        self.assertEqual(await self.post_event(other.url), "TLS failed: the certificate is for another host")
        self.assertIsNone(await self.post_event(named.url))
        self.assertEqual((len(named.requests), other.requests), (1, []))
