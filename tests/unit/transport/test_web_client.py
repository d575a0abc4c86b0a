"""Answers of other HTTP servers are read only up to a limit."""

import gzip
import socket
import threading
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTCP
from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import TestCase
from twisted.web.client import ResponseFailed

from sora.aio import gather, resolve_host, start
from sora.transport.web_client import LimitedWebClient, WebAnswer, parse_retry_after, separate_lookups

OK = b"HTTP/1.1 200 OK\r\n"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
EMPTY_BODY = b"Content-Length: 0\r\n\r\n"


class WebClientTests(TestCase):
    def ask(self, answer: bytes) -> Deferred[WebAnswer]:
        """Send a request to a server that writes `answer` and leaves the connection open."""
        test = self
        self.request, self.answered, self.closed = b"", Deferred[None](), Deferred[None]()

        class Answering(Protocol):
            transport: Any

            def dataReceived(self, data: bytes) -> None:
                test.request += data
                if test.request.endswith(b"\r\n\r\n"):
                    self.transport.write(answer)
                    test.answered.callback(None)

            def connectionLost(self, reason: Any = None) -> None:
                test.closed.callback(None)

        port = IReactorTCP(reactor).listenTCP(0, Factory.forProtocol(Answering), interface="127.0.0.1")
        self.addCleanup(port.stopListening)
        self.addCleanup(lambda: self.closed)
        client = LimitedWebClient(reactor, body_max=1_000, persistent=False)
        return start(client.send_request("GET", f"http://127.0.0.1:{port.getHost().port}/", {}))

    async def test_short_http_response_is_read_completely(self) -> None:
        answer = await self.ask(b"HTTP/1.1 429 Slow\r\nRetry-After: 7\r\nContent-Length: 5\r\n\r\na\r\n\xffb")
        self.assertEqual((answer.summary, answer.is_cut, answer.retry_after), ("429 a \ufffdb", False, 7.0))

    async def test_http_client_neither_requests_nor_decompresses_gzip_responses(self) -> None:
        packed = gzip.compress(bytes(500_000))
        answer = await self.ask(OK + b"Content-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%b" % (len(packed), packed))
        self.assertEqual(answer.body, packed)
        self.assertIn(b"Accept-Encoding: identity\r\n", self.request)

    async def test_http_client_truncates_an_endless_body_at_its_size_limit(self) -> None:
        answer = await self.ask(OK + b"\r\n" + b"x" * 2_000_000)
        self.assertEqual((answer.body, answer.is_cut), (b"x" * 1_000, True))

    async def test_http_client_disconnects_if_the_response_header_never_ends(self) -> None:
        await self.assertFailure(self.ask(OK + b"X-Field: %b\r\n" % (b"x" * 10_000) * 80), ResponseFailed)

    async def test_http_client_refuses_a_thousand_header_fields(self) -> None:
        await self.assertFailure(self.ask(OK + b"a:\r\n" * 1_000 + EMPTY_BODY), ResponseFailed)

    async def test_http_client_refuses_a_thousand_interim_responses(self) -> None:
        await self.assertFailure(self.ask(CONTINUE * 1_000 + OK + EMPTY_BODY), ResponseFailed)

    async def test_http_client_reads_some_interim_responses_a_hundred_fields_and_a_body_of_many_lines(self) -> None:
        head = CONTINUE * 20 + OK + b"X-Field: value\r\n" * 100 + b"Content-Length: 1000\r\n\r\n"
        self.assertEqual((await self.ask(head + b"\n" * 1_000)).body, b"\n" * 1_000)

    async def test_http_client_disconnects_after_endless_100_continue_responses(self) -> None:
        await self.assertFailure(self.ask(CONTINUE * 20_000), ResponseFailed)

    async def test_cancelling_a_slow_http_request_closes_its_connection(self) -> None:
        asked = self.ask(OK + b"Content-Length: 9\r\n\r\nx")
        await self.answered
        asked.cancel()
        with self.assertRaises((CancelledError, ResponseFailed)):
            await asked

    def test_http_retry_after_header_is_parsed_as_seconds_or_as_a_date(self) -> None:
        texts = ("120", "Sun, 06 Nov 1994 08:49:37 GMT", "soon", "", "²", None)
        self.assertEqual([parse_retry_after(text) for text in texts], [120.0, 0.0, None, None, None, None])
        later = format_datetime(datetime.now(UTC) + timedelta(hours=1), usegmt=True)
        self.assertApproximates(parse_retry_after(later), 3_600.0, 600.0)

    def test_http_retry_after_header_in_the_form_of_asctime_is_in_utc(self) -> None:
        self.assertApproximates(parse_retry_after((datetime.now(UTC) + timedelta(hours=1)).ctime()), 3_600.0, 600.0)


class LookupTests(TestCase):
    async def test_simultaneous_lookups_share_an_answer_only_for_the_same_name_and_later_ones_ask_again(self) -> None:
        addresses, asked, may_answer = {"a.invalid": "127.0.0.1", "b.invalid": "127.0.0.2"}, [], threading.Event()

        def look_up(host: str, *_: Any) -> Any:
            asked.append(host)
            may_answer.wait()
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (addresses[host], 0))]

        self.patch(socket._socket, "getaddrinfo", look_up)
        own = separate_lookups(reactor)
        lookups = [resolve_host(host, own) for host in ("a.invalid", "b.invalid", "a.invalid")]
        may_answer.set()
        self.assertEqual(await gather(lookups), [["127.0.0.1"], ["127.0.0.2"], ["127.0.0.1"]])
        await resolve_host("b.invalid", own)
        self.assertEqual(sorted(asked), ["a.invalid", "b.invalid", "b.invalid"])
