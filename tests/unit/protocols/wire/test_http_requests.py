"""Tests of finding the boundaries of HTTP requests, as a proxy must."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.wire.http_requests import (
    HEAD_MAX,
    HttpRequestContent,
    HttpRequestHead,
    HttpRequestMalformed,
    HttpRequestReader,
)
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText

FIRST = b"POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"
SECOND = (
    b"PUT /b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n10\r\n0123456789abcdef\r\n0\r\nT: 1\r\n\r\n"
)
THIRD = b"GET /c HTTP/1.1\r\nhost:x\r\n\r\n"


class RequestsTests(SynchronousTestCase):
    """Pipelined requests and malformed requests."""

    @given(st.sets(st.integers(0, len(FIRST + SECOND + THIRD))))
    def test_splitting_the_input_does_not_change_the_requests_that_the_http_parser_returns(
        self, cuts: set[int]
    ) -> None:
        stream, requests, at = FIRST + SECOND + THIRD, HttpRequestReader(), 0
        seen: list[tuple[bytes, bytes]] = []
        for cut in sorted({*cuts, len(stream)}):
            for event in requests.feed(stream[at:cut]):
                if isinstance(event, HttpRequestHead):
                    seen.append((event.line, b""))
                else:
                    assert isinstance(event, HttpRequestContent)
                    seen[-1] = seen[-1][0], seen[-1][1] + event.data
            at = cut
        ends = [one.partition(b"\r\n\r\n")[2] for one in (FIRST, SECOND, THIRD)]
        self.assertEqual(
            seen, list(zip((b"POST /a HTTP/1.1", b"PUT /b HTTP/1.1", b"GET /c HTTP/1.1"), ends, strict=True))
        )

    def test_http_request_with_ambiguous_framing_is_refused(self) -> None:
        for fields in (
            b"Content-Length: 5\r\nTransfer-Encoding: chunked",
            b"Content-Length: 5\r\nContent-Length: 6",
            b"Content-Length: +5",
            b"Content-Length: 5, 5",
            b"Transfer-Encoding: gzip, chunked",
            b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
            b"Transfer-Encoding : chunked",
            b"A: b\r\n Transfer-Encoding: chunked",
            b"A: b\nTransfer-Encoding: chunked",
            b"A: b\rTransfer-Encoding: chunked",
            b"A: \0",
        ):
            events = HttpRequestReader().feed(b"POST / HTTP/1.1\r\n" + fields + b"\r\n\r\nGET / HTTP/1.1\r\n\r\n")
            self.assertEqual([type(event) for event in events], [HttpRequestMalformed], fields)
        requests = HttpRequestReader()
        self.assertIsInstance(requests.feed(b"x" * (HEAD_MAX + 1))[0], HttpRequestMalformed)
        self.assertEqual(requests.feed(THIRD), [])
        for wrong in (b"x\r\n", b"-1\r\n", b"1 \r\nx", b"5" * 5_000):
            events = HttpRequestReader().feed(b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n" + wrong)
            self.assertIsInstance(events[-1], HttpRequestMalformed, wrong)

    def test_http_chunk_that_is_not_followed_by_crlf_is_refused(self) -> None:
        for ending in (b"YY", b"\n\n", b"y\r\n"):
            request = b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx" + ending + b"0\r\n\r\n"
            *_, content, last = HttpRequestReader().feed(request + THIRD)
            self.assertEqual((content, type(last)), (HttpRequestContent(b"x"), HttpRequestMalformed), ending)

    def test_http_requests_are_parsed_in_linear_time(self) -> None:
        for text in (
            HostileText("GET / HTTP/1.1\r\nA: b", (" ",), "c\r\n\r\n"),
            HostileText("GET / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n", ("1\r\na\r\n",), ""),
            HostileText("", ("\r\n",), ""),
        ):
            self.assertIsNone(measure_growth(lambda text: HttpRequestReader().feed(text.encode()), text), text)

    def test_http_parser_passes_bytes_through_after_a_protocol_upgrade(self) -> None:
        requests = HttpRequestReader()
        requests.feed(THIRD)
        requests.start_tunnel()
        pieces = [THIRD[:9], THIRD[9:], b"\x81\x00"]
        self.assertEqual([requests.feed(one) for one in pieces], [[HttpRequestContent(one)] for one in pieces])
