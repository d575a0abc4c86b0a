"""Tests of one-click unsubscribe requests."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.relay import list_unsubscriber
from sora.relay.list_unsubscriber import ListUnsubscriber, UnsubscribingFailed, find_one_click_url
from sora.transport.web_client import WebAnswer

URL = "https://list.example.org/leave?id=5"


class Poster:
    """Remembers what would be sent."""

    answer = 200
    sent: list[Any]

    def __init__(self, *_: Any, **__: Any) -> None:
        """Ignore how connections are made."""

    async def exchange(self, url: str, headers: dict[str, str], **body: Any) -> WebAnswer:
        Poster.sent.append((url, headers, body))
        return WebAnswer(Poster.answer)

    async def close(self) -> None:
        """Have nothing open."""


class UnsubscribingTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        Poster.sent = []
        self.patch(list_unsubscriber, "MessagePoster", Poster)

    def unsubscribe(self, url: str) -> Deferred[None]:
        return Deferred.fromCoroutine(ListUnsubscriber(object()).unsubscribe(url))

    def test_one_click_unsubscribe_posts_only_the_standard_form_body(self) -> None:
        self.successResultOf(self.unsubscribe(URL))
        [(url, headers, body)] = Poster.sent
        self.assertEqual((url, headers), (URL, {"Content-Type": "application/x-www-form-urlencoded"}))
        self.assertEqual(body, {"data": b"List-Unsubscribe=One-Click", "allow_redirects": False})

    def test_one_click_unsubscribe_fails_on_an_http_redirect_or_error(self) -> None:
        for code in (302, 404, 500):
            self.patch(Poster, "answer", code)
            error = self.failureResultOf(self.unsubscribe(URL), UnsubscribingFailed)
            self.assertIn(str(code), error.getErrorMessage())

    def test_unsubscribe_url_must_be_https_on_the_default_port(self) -> None:
        for url in ("http://list.example.org/", "https://list.example.org:8443/", "https://a@list.example.org/", "x"):
            self.failureResultOf(self.unsubscribe(url), UnsubscribingFailed)
        self.assertEqual(Poster.sent, [])

    def test_unsubscribing_with_one_click_needs_an_https_url_and_the_header_of_rfc_8058(self) -> None:
        wish = "List-Unsubscribe=One-Click"
        self.assertEqual(find_one_click_url(["mailto:a@example.org", URL], wish), URL)
        for targets, given in (([URL], None), ([URL], "x"), (None, wish), (["http://a.example/"], wish)):
            self.assertIsNone(find_one_click_url(targets, given))
