"""The ends of a backend's HTTP responses."""

from twisted.trial import unittest

from sora.servers.proxy.http_responses import ResponseBoundaries

_OK = b"HTTP/1.1 200 OK\r\n"


class ResponseBoundariesTests(unittest.SynchronousTestCase):
    def test_proxy_finds_the_end_of_an_http_response_that_arrives_in_pieces(self) -> None:
        cases = (
            (False, _OK + b"content-length: 19\r\n\r\n" + _OK + b"\r\n"),
            (False, _OK + b"Transfer-Encoding: chunked\r\n\r\n5\r\n0\r\n\r\n\r\n0\r\nA: b\r\n\r\n"),
            (False, b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n"),
            (True, _OK + b"Content-Length: 5\r\n\r\n"),
        )
        boundaries = ResponseBoundaries()
        for size in (1, 7, 1_000):
            for is_head, response in cases:
                boundaries.expect_response(is_head=is_head)
                for start in range(0, len(response), size):
                    self.assertFalse(boundaries.is_complete, response)
                    boundaries.follow(response[start : start + size])
                self.assertTrue(boundaries.is_complete, response)

    def test_proxy_never_treats_an_http_response_of_unknown_length_as_complete(self) -> None:
        for start in (b"HTTP/1.1 101 Switching Protocols\r\n\r\n", _OK + b"\r\n", b"no response\r\n"):
            boundaries = ResponseBoundaries()
            boundaries.expect_response(is_head=False)
            boundaries.follow(start + _OK + b"Content-Length: 0\r\n\r\n")
            self.assertFalse(boundaries.is_complete, start)
