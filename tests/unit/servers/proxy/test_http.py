"""Tests of how the HTTP proxy finds the user of a request."""

from base64 import b64encode

from twisted.trial import unittest

from sora.protocols.wire.http_requests import HttpRequestHead
from sora.servers.proxy.http import _find_token_user


class UserTests(unittest.SynchronousTestCase):
    """JMAP clients send a password with each request."""

    def user(self, authorization: bytes) -> str:
        """Return the user of a request with this Authorization header."""
        return _find_token_user(HttpRequestHead(b"GET / HTTP/1.1", ((b"Authorization", authorization),)))

    def test_http_proxy_takes_the_user_from_the_basic_authorization_header(self) -> None:
        self.assertEqual(self.user(b"Basic " + b64encode(b"Ann@example.org:a:b")), "ann@example.org")

    def test_http_proxy_routes_a_master_by_the_account_that_it_opens(self) -> None:
        self.assertEqual(self.user(b"Basic " + b64encode(b"Ann@example.org*desk:a")), "ann@example.org")

    def test_http_proxy_extracts_an_empty_user_name_from_a_malformed_authorization_header(self) -> None:
        for value in (b"Basic %%%", b"Basic " + b64encode(b"\xff:x"), b"Basic", b"Bearer a.b.c"):
            self.assertEqual(self.user(value), "", value)
