"""JMAP: SearchSuggestion/get offers similar words from the mail that the user may read."""

from typing import Any

import attrs

from sora.servers.jmap.calls.context import CORE, MAIL
from tests.unit.servers.jmap.jmap_case import JmapTestCase
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase


class SuggestionTests(JmapTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.jmap = attrs.evolve(self.jmap, texts=self.store.texts)
        self.make_responder()
        for text in ("Kündigung receive", "receive house", "mouse", "mouse"):
            self.upload(f"Subject: note\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n{text}".encode())

    def suggest(self, filter: Any) -> dict[str, str]:
        return self.method("SearchSuggestion/get", filter=filter)["replacements"]

    def test_word_with_one_mistake_is_replaced_as_messages_write_it(self) -> None:
        for typed in ("Recieve", "eceive", "xreceive", "reccive", "receeive"):
            self.assertEqual(self.suggest({"text": f'"{typed}?"'}), {typed: "receive"})
        self.assertEqual(self.suggest({"text": "kundgung recieve"}), {"kundgung": "kündigung", "recieve": "receive"})

    def test_most_frequent_word_is_offered_that_fits_the_rest_of_the_filter(self) -> None:
        self.assertEqual(self.suggest({"text": "louse"}), {"louse": "mouse"})
        self.assertEqual(self.suggest({"text": "louse receive"}), {"louse": "house"})

    def test_word_that_is_found_with_a_hyphen_is_not_replaced(self) -> None:
        self.upload(b"Subject: note\r\n\r\nreceive e-mail")
        self.assertEqual(self.suggest({"text": "email recieve"}), {"recieve": "receive"})

    def test_nothing_is_offered_for_found_short_excluded_or_distant_words(self) -> None:
        excluded = {"operator": "NOT", "conditions": [{"text": "louse"}]}
        for filter in ({"text": "house"}, {"text": "nte"}, {"text": "rcieve"}, {"subject": "louse"}, excluded, None):
            self.assertEqual(self.suggest(filter), {}, filter)

    def test_method_is_unknown_without_its_own_capability(self) -> None:
        [[_, error, _]] = self.post(["SearchSuggestion/get", {}, "c"], using=(CORE, MAIL))["methodResponses"]
        self.assertEqual(error["type"], "unknownMethod")


class SharedSuggestionTests(SharedAccountTestCase):
    def test_word_of_a_mailbox_that_the_user_may_not_read_is_never_offered(self) -> None:
        self.jmap = attrs.evolve(self.jmap, texts=self.store.texts)
        self.make_responder()
        call = ["SearchSuggestion/get", {"accountId": self.bob, "filter": {"text": "hellp"}}, "c"]
        for rights, expected in (("lr", {"hellp": "hello"}), ("l", {})):
            self.share(rights)
            [[_, found, _]] = self.post(call)["methodResponses"]
            self.assertEqual(found.get("replacements", {}), expected, rights)
