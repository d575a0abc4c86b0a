"""Work for each message that would take seconds in a large folder. The counts show it in a small one."""

from array import array
from functools import partial
from unittest import mock

from twisted.trial import unittest

from sora.core.mailbox.view import SessionView
from sora.core.search import criteria as keys
from sora.mail.searching.columns import SearchColumnCache
from sora.mail.searching.in_view import search_view, select_masked
from sora.mail.searching.shared_search_cache import MailboxEdition
from sora.mime.describe import make_description
from sora.servers.jmap.email.email_sorting import ENVELOPE_PROPERTIES, _make_sort_key
from sora.storage.interfaces.model import Actor
from tests.budget.call_counting import count_calls
from tests.integration.postgres.text_pack_case import TextPackCase
from tests.unit.mail.fixture import MailFixture
from tests.unit.servers.jmap.sharing_case import BOB, SharedAccountTestCase

FIELDS = (keys.SearchField.FROM, keys.SearchField.TO, keys.SearchField.CC, keys.SearchField.SUBJECT)


class HeaderFieldTests(TextPackCase):
    async def test_four_header_fields_are_cached_and_extended_in_one_pass_over_the_texts(self) -> None:
        cache, edition = SearchColumnCache(self.store.messages), MailboxEdition(self.inbox, 1, 0)
        steps = [keys.TextCriterion(field, "tulip") for field in FIELDS]
        passes = self.enterContext(mock.patch.object(self.reader, "map_texts", wraps=self.reader.map_texts))
        for count in (1, 2):
            mail = [f"{field.header}: tulip@example.org\r\n\r\n{count}\r\n".encode() for field in FIELDS]
            await self.add(self.inbox, mail, packed=True)
            uids = array("I", range(1, 4 * count + 1))
            await cache.load_columns(edition, steps, uids)
            self.assertEqual(passes.call_count, count)
        found = [select_masked(uids, (await cache.compute_masks(edition, step, uids))[0]) for step in steps]
        self.assertEqual(found, [[1, 5], [2, 6], [3, 7], [4, 8]])


class MessageWorkTests(unittest.SynchronousTestCase):
    def test_sort_key_costs_the_same_however_many_people_get_a_copy(self) -> None:
        header = b"From: kim@example.net\r\nTo: ann@example.org\r\nSubject: order\r\n"
        copies = b"Cc: " + b", ".join([b"Lee <lee@example.net>"] * 10) + b"\r\n"
        plain, copied = (make_description(header + more + b"\r\n").envelope for more in (b"", copies))
        for name in ENVELOPE_PROPERTIES:
            usual = count_calls(partial(_make_sort_key, plain, name, 0))
            self.assertLessEqual(count_calls(partial(_make_sort_key, copied, name, 0)), usual, name)

    def test_search_for_a_keyword_calls_no_function_for_each_message(self) -> None:
        fixture = MailFixture(self)
        uids = fixture.deliver(*[None] * 100, keywords=("NonJunk",))
        version = fixture.open().version
        columns = SessionView(version, recent_from=1).make_columns(version)
        search = partial(search_view, keys.SearchCriteria((keys.KeywordCriterion("nonjunk"),)), columns)
        self.assertEqual(search(), uids)
        self.assertLess(count_calls(search), 50)


class SharedFolderTests(SharedAccountTestCase):
    def test_colleagues_update_after_a_deletion_reads_only_the_shared_folders(self) -> None:
        state, departures = self.call_as_sharee("Email/get", ids=[])["state"], self.store.departures
        plans = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "Plans")).id
        self.successResultOf(self.store.messages.remove(plans, [1], Actor(None, "", "test", "")))
        with mock.patch.object(departures, "list_destinations", wraps=departures.list_destinations) as query:
            self.assertEqual(len(self.call_as_sharee("Email/changes", sinceState=state)["destroyed"]), 1)
        query.assert_called_once_with(self.ids[BOB], {plans: mock.ANY}, mock.ANY, by_thread=False, only_named=True)
