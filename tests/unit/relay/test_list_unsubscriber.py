"""Leaving lists: what is sent, and where to."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial import unittest

from sora.relay import list_unsubscriber
from sora.relay.list_unsubscriber import ListUnsubscriber, UnsubscribingFailed, find_one_click_url
from sora.web_client import WebAnswer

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

    def unsubscribe(self, url: str) -> "Deferred[None]":
        return Deferred.fromCoroutine(ListUnsubscriber(object()).unsubscribe(url))

    def test_the_request_says_what_it_is_for_and_nothing_else(self) -> None:
        self.successResultOf(self.unsubscribe(URL))
        [(url, headers, body)] = Poster.sent
        self.assertEqual((url, headers), (URL, {"Content-Type": "application/x-www-form-urlencoded"}))
        self.assertEqual(body, {"data": b"List-Unsubscribe=One-Click", "allow_redirects": False})

    def test_an_answer_that_is_no_success_is_told(self) -> None:
        for code in (302, 404, 500):
            self.patch(Poster, "answer", code)
            error = self.failureResultOf(self.unsubscribe(URL), UnsubscribingFailed)
            self.assertIn(str(code), error.getErrorMessage())

    def test_only_https_on_its_own_port_is_asked(self) -> None:
        for url in ("http://list.example.org/", "https://list.example.org:8443/", "https://a@list.example.org/", "x"):
            self.failureResultOf(self.unsubscribe(url), UnsubscribingFailed)
        self.assertEqual(Poster.sent, [])

    def test_only_messages_that_offer_it_have_such_a_url(self) -> None:
        wish = "List-Unsubscribe=One-Click"
        self.assertEqual(find_one_click_url(["mailto:a@example.org", URL], wish), URL)
        for targets, given in (([URL], None), ([URL], "x"), (None, wish), (["http://a.example/"], wish)):
            self.assertIsNone(find_one_click_url(targets, given))
