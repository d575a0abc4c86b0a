"""JMAP's counts and lists, which follow from what changed, equal those that are computed from all messages."""

import random
from typing import Any

import attrs

from sora.core.mailbox import version
from sora.core.mailbox.flags import DRAFT, FLAGGED, SEEN, FlagChangeMode
from sora.mail.emails import account_view_cache, email_columns, email_list, view_changes
from sora.mail.emails.account_view_cache import AccountViewCache
from sora.servers.jmap.calls.kept_queries import KeptQueries
from sora.servers.jmap.email import email_query
from sora.storage.interfaces.model import FlagChange
from tests.support.long import long_test
from tests.unit.servers.jmap.random_changes import HIDING_ACTIONS, RandomChanges
from tests.unit.servers.user_api.user_api_case import ANN

SORTS = (
    None,
    [{"property": "receivedAt"}],
    [{"property": "size", "isAscending": False}],
    [{"property": "subject"}, {"property": "receivedAt", "isAscending": False}],
    [{"property": "hasKeyword", "keyword": "a"}, {"property": "size"}],
    [{"property": "someInThreadHaveKeyword", "keyword": "$flagged"}],
    [{"property": "allInThreadHaveKeyword", "keyword": "$seen", "isAscending": False}, {"property": "subject"}],
)


class FollowedListsTests(RandomChanges):
    """Other programs change an account at random, while a client asks for some of its lists."""

    round_count = 8
    actions = [*RandomChanges.actions, *HIDING_ACTIONS, "converse", "converse", "converse", "mark", "mark", "rename"]
    seed = 1

    def setUp(self) -> None:
        super().setUp()
        self.chance = random.Random(self.seed)  # noqa: S311  no secret
        self.patch(email_list, "CHUNK_SIZE", 2)
        self.patch(email_query, "_SAMPLES", 1)
        self.patch(email_columns, "_ADDED_MAX", 3)
        self.patch(view_changes, "_BLOCK_SIZE", 3)
        self.patch(version, "_BLOCK_SIZE", 2)

    def act(self, action: str, name: str, uids: list[int]) -> None:
        chance = self.chance
        if action == "converse":
            # A message with two references joins their threads.
            self.count += 1
            references = b" ".join(b"<%d@y>" % chance.randint(1, 25) for _ in range(chance.choice((1, 1, 2))))
            header = b"Message-ID: <m%d@y>\r\nReferences: %b\r\n" % (self.count, references)
            self.upload(header + b"Subject: s%d\r\n\r\n" % chance.randrange(5) + b"x" * chance.randint(1, 4), name)
        elif action == "mark" and uids:
            mailbox = self.wait(self.store.mailboxes.find(self.ids[ANN], name)).id
            bits, keywords = chance.choice(((FLAGGED, ()), (DRAFT, ()), (SEEN, ()), (0, ("a",))))
            change = FlagChange(tuple(uids), chance.choice(list(FlagChangeMode)), bits, keywords)
            self.wait(self.store.messages.store_flags(mailbox, [change]))
        elif action == "rename" and name.startswith("new"):
            self.count += 1
            id = f"F{self.wait(self.store.mailboxes.find(self.ids[ANN], name)).id}"
            self.method("Mailbox/set", update={id: {"name": f"new{chance.randrange(9)}-{self.count}"}})
        else:
            super().act(action, name, uids)

    def make_queries(self) -> list[dict[str, Any]]:
        inbox, trash = self.mailbox("inbox"), self.mailbox("trash")
        filters = (
            None,
            {"inMailbox": inbox},
            {"inMailbox": inbox, "notKeyword": "$seen"},
            {"inMailboxOtherThan": [trash], "hasKeyword": "a"},
            {"operator": "NOT", "conditions": [{"inMailbox": trash}, {"minSize": 200}]},
            {"operator": "OR", "conditions": [{"someInThreadHaveKeyword": "$flagged"}, {"subject": "s1"}]},
            {"allInThreadHaveKeyword": "$seen"},
            {"noneInThreadHaveKeyword": "a", "hasAttachment": False},
        )
        return [
            {"filter": filter, "sort": sort, "collapseThreads": collapses}
            for at, sort in enumerate(SORTS)
            for collapses in (False, True)
            for filter in (None, filters[1 + (at + self.seed + collapses) % 7])
        ]

    def read_answers(self, queries: list[dict[str, Any]]) -> Any:
        return self.query_all(queries), self.method("Mailbox/get")["list"], self.method("Email/get", ids=[])["state"]

    def compute_answers(self, queries: list[dict[str, Any]]) -> Any:
        """Return the answers of a process that has no earlier views and lists."""
        following, services = self.jmap, self.services
        views = AccountViewCache(
            self.store.mailboxes,
            services.mailbox_states,
            services.reader,
            self.store.thread_links,
            self.store.mailbox_contents,
            clock=self.clock,
            find_key=services.sessions.get_signing_key,
        )
        self.jmap = attrs.evolve(following, views=views, queries=KeptQueries())
        self.make_responder()
        answers = self.read_answers(queries)
        self.jmap = following
        self.make_responder()
        return answers

    def test_followed_counts_and_lists_equal_the_full_computation(self) -> None:
        queries = self.make_queries()
        for round in range(self.round_count):
            for _ in range(self.chance.randint(1, 5)):
                self.change()
                if self.chance.random() < 0.3:
                    self.method("Email/get", ids=[])
            asked = self.chance.sample(queries, 10)
            self.assertEqual(self.read_answers(asked), self.compute_answers(asked), f"round {round}")

    def test_sorting_only_the_matches_gives_the_same_lists_as_reading_all_messages(self) -> None:
        for _ in range(40):
            self.change()
        answers = []
        for cost in (0, 1_000_000):
            self.patch(email_query, "LOOKUP_COST", cost)
            answers.append(self.compute_answers(self.make_queries()))
        self.assertEqual(*answers)


class WithoutHistoryTests(FollowedListsTests):
    """The same if the versions of mailboxes must be compared, and mailboxes are not opened one by one."""

    seed = 2

    def setUp(self) -> None:
        super().setUp()
        self.patch(version, "HISTORY_MAX", 0)
        self.patch(account_view_cache, "_OPENED_MAX", 2)


class ShortLogTests(FollowedListsTests):
    """The same if logs soon forget, and many changes are too large to be followed."""

    seed = 3

    def setUp(self) -> None:
        super().setUp()
        self.patch(view_changes, "LOGGED_MAX", 4)
        self.patch(view_changes, "_FOLLOWED_MIN", 8)


@long_test
class LongFollowedListsTests(FollowedListsTests):
    round_count = 45


@long_test
class LongWithoutHistoryTests(WithoutHistoryTests):
    round_count = 45


@long_test
class LongShortLogTests(ShortLogTests):
    round_count = 45
