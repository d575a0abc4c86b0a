"""The contract of `MessageStore.search`: all search keys, also for messages whose text is stored incompletely."""

from datetime import UTC, date, datetime
from typing import Any

from sora.core.ids import Uid
from sora.core.language.text import fold_text
from sora.core.mailbox.flags import ANSWERED, DELETED, FLAGGED, SEEN
from sora.core.mailbox.uidset import UidSet
from sora.core.search import criteria as keys
from tests.contract.mail import message, new_body, new_message
from tests.contract.store_cases import BlockingStoreCase

ALL = 2**32 - 1


def text(field: keys.SearchField, needle: str) -> keys.TextCriterion:
    """Return a criterion for a text, folded as the parser does it."""
    return keys.TextCriterion(field, fold_text(needle))


def uids(*ranges: tuple[int, int]) -> keys.UidCriterion:
    """Return a criterion for UIDs."""
    return keys.UidCriterion(UidSet(ranges))


class SearchTests(BlockingStoreCase):
    """Searches of INBOX."""

    async def find_uids(self, *steps: keys.Step, recent_from: int = 1, uid_max: int = ALL) -> list[int]:
        """Return the UIDs that a search finds. It must be able to decide about every message."""
        result = await self.search(*steps, recent_from=recent_from, uid_max=uid_max)
        self.assertEqual(list(result.undecided), [])
        return list(result.uids)

    async def search(self, *steps: keys.Step, recent_from: int = 1, uid_max: int = ALL) -> Any:
        """Search INBOX."""
        criteria = keys.SearchCriteria(tuple(steps))
        return await self.store.messages.search(self.inbox, criteria, recent_from=Uid(recent_from), uid_max=uid_max)

    # ------------------------------------------------------------ keys without text

    async def test_database_search_returns_no_uid_above_the_given_maximum(self) -> None:
        await self.fill(4)
        result = await self.search(keys.AllMessages())
        self.assertEqual((list(result.uids), result.uids.typecode), ([1, 2, 3, 4], "I"))
        self.assertEqual(await self.find_uids(keys.AllMessages(), uid_max=3), [1, 2, 3])
        self.assertEqual(await self.find_uids(keys.AndOperator(0)), [1, 2, 3, 4])

    async def test_search_in_an_empty_mailbox_finds_nothing(self) -> None:
        self.assertEqual(await self.find_uids(keys.AllMessages()), [])

    async def test_search_matches_present_and_absent_flags_and_keywords(self) -> None:
        await self.insert(
            new_message(self.inbox, flags=SEEN | FLAGGED),
            new_message(self.inbox, flags=ANSWERED, keywords=("ToDo",)),
            new_message(self.inbox, flags=DELETED, keywords=("$Junk",)),
        )
        self.assertEqual(await self.find_uids(keys.FlagCriterion(SEEN)), [1])
        self.assertEqual(await self.find_uids(keys.FlagCriterion(SEEN, False)), [2, 3])
        self.assertEqual(await self.find_uids(keys.KeywordCriterion("todo")), [2])
        self.assertEqual(await self.find_uids(keys.KeywordCriterion("todo", False)), [1, 3])
        self.assertEqual(await self.find_uids(keys.KeywordCriterion("unheard-of")), [])

    async def test_search_by_the_recent_flag_finds_only_messages_that_are_recent_in_this_session(self) -> None:
        await self.fill(3)
        self.assertEqual(await self.find_uids(keys.RecentCriterion(), recent_from=3), [3])
        self.assertEqual(await self.find_uids(keys.RecentCriterion(False), recent_from=3), [1, 2])
        self.assertEqual(
            await self.find_uids(
                keys.RecentCriterion(), keys.FlagCriterion(SEEN, False), keys.AndOperator(2), recent_from=2
            ),
            [2, 3],
        )

    async def test_search_by_uid_matches_the_given_ranges(self) -> None:
        await self.fill(5)
        self.assertEqual(await self.find_uids(uids((2, 3), (5, 900))), [2, 3, 5])
        self.assertEqual(await self.find_uids(uids((900, 901))), [])
        self.assertEqual(await self.find_uids(uids((4, 2))), [2, 3, 4])

    async def test_search_can_combine_uid_sets_with_other_criteria_in_any_order(self) -> None:
        await self.fill(9)
        unseen, two = keys.FlagCriterion(SEEN, False), keys.AndOperator(2)
        self.assertEqual(await self.find_uids(uids((2, 7)), unseen, uids((5, 9)), two, two), [5, 6, 7])
        self.assertEqual(await self.find_uids(unseen, uids((8, 9)), two), [8, 9])
        self.assertEqual(await self.find_uids(uids((1, 2)), unseen, keys.OrOperator(2), uids((7, 9)), two), [7, 8, 9])
        self.assertEqual(await self.find_uids(unseen, uids((2, 9)), keys.NotOperator(), two), [1])
        self.assertEqual(await self.find_uids(uids((1, 2)), uids((8, 9)), keys.OrOperator(2)), [1, 2, 8, 9])
        self.assertEqual(await self.find_uids(uids((1, 2)), uids((8, 9)), two), [])
        self.assertEqual(await self.find_uids(uids((1, 2)), keys.AndOperator(0), keys.NotOperator(), two), [])

    async def test_search_by_size_counts_the_headers_that_were_added_at_delivery(self) -> None:
        new = new_message(self.inbox, message(), trace=b"X: y\r\n")
        await self.insert(new)
        size = new.body.size + 6
        self.assertEqual(await self.find_uids(keys.SizeCriterion(keys.SearchRelation.LARGER, size)), [])
        self.assertEqual(await self.find_uids(keys.SizeCriterion(keys.SearchRelation.LARGER, size - 1)), [1])
        self.assertEqual(await self.find_uids(keys.SizeCriterion(keys.SearchRelation.BEFORE, size)), [])
        self.assertEqual(await self.find_uids(keys.SizeCriterion(keys.SearchRelation.BEFORE, size + 1)), [1])

    async def test_search_by_modseq_finds_messages_with_an_equal_or_higher_modseq(self) -> None:
        await self.fill(2)
        (third,) = await self.insert(new_message(self.inbox))
        self.assertEqual(await self.find_uids(keys.ModSeqCriterion(third.modseq)), [3])
        self.assertEqual(await self.find_uids(keys.ModSeqCriterion(third.modseq + 1)), [])
        self.assertEqual(await self.find_uids(keys.ModSeqCriterion(0)), [1, 2, 3])

    # ------------------------------------------------------------ dates

    async def test_search_by_arrival_date_compares_whole_days(self) -> None:
        for moment in (
            datetime(2026, 3, 3, 23, 59, 59, tzinfo=UTC),
            datetime(2026, 3, 4, 0, 0, 0, tzinfo=UTC),
            datetime(2026, 3, 4, 23, 59, 59, tzinfo=UTC),
            datetime(2026, 3, 5, 0, 0, 0, tzinfo=UTC),
        ):
            await self.insert(new_message(self.inbox, internal_date=moment))
        day = date(2026, 3, 4)
        for relation, expected in (
            (keys.SearchRelation.BEFORE, [1]),
            (keys.SearchRelation.ON, [2, 3]),
            (keys.SearchRelation.SINCE, [2, 3, 4]),
        ):
            self.assertEqual(
                await self.find_uids(keys.DateCriterion(keys.SearchDateKind.INTERNAL, relation, day)), expected
            )

    async def test_search_by_sent_date_uses_the_time_zone_of_the_date_header(self) -> None:
        for raw in (
            message(sent=None, Date="Wed, 04 Mar 2026 23:30:00 -0800"),
            message(sent=None, Date="Thu, 05 Mar 2026 00:30:00 +1300"),
            message(sent=None),
        ):
            await self.insert(new_message(self.inbox, raw))
        for relation, expected in (
            (keys.SearchRelation.BEFORE, []),
            (keys.SearchRelation.ON, [1]),
            (keys.SearchRelation.SINCE, [1, 2]),
        ):
            step = keys.DateCriterion(keys.SearchDateKind.SENT, relation, date(2026, 3, 4))
            self.assertEqual(await self.find_uids(step), expected)
        before = keys.DateCriterion(keys.SearchDateKind.SENT, keys.SearchRelation.BEFORE, date(2026, 3, 5))
        self.assertEqual(await self.find_uids(before), [1])

    # ------------------------------------------------------------ text

    async def test_text_search_looks_only_in_the_requested_field_such_as_subject_or_cc(self) -> None:
        await self.insert(
            new_message(self.inbox, message("Budget", sender="bob@example.com", Cc="carol@example.com")),
            new_message(self.inbox, message("Lunch", to="bob@example.com", text="the budget is tight\r\n")),
        )
        for field, needle, expected in (
            (keys.SearchField.SUBJECT, "BUDGET", [1]),
            (keys.SearchField.BODY, "Budget is", [2]),
            (keys.SearchField.TEXT, "budget", [1, 2]),
            (keys.SearchField.FROM, "bob@", [1]),
            (keys.SearchField.TO, "bob@", [2]),
            (keys.SearchField.CC, "carol", [1]),
            (keys.SearchField.BCC, "carol", []),
            (keys.SearchField.SUBJECT, "udge", [1]),
        ):
            self.assertEqual(await self.find_uids(text(field, needle)), expected, f"{field} {needle}")

    async def test_wildcards_and_quotes_in_search_text_are_literal(self) -> None:
        await self.insert(
            new_message(self.inbox, message("100% sure_thing \\ 'quoted'")),
            new_message(self.inbox, message("1000 sureXthing")),
        )
        for needle in ("100%", "sure_thing", "\\", "'quoted'", "% sure"):
            self.assertEqual(await self.find_uids(text(keys.SearchField.SUBJECT, needle)), [1], needle)

    async def test_search_ignores_case_in_latin_greek_and_cyrillic(self) -> None:
        await self.insert(new_message(self.inbox, message("Grüße aus ΑΘΉΝΑ und МОСКВА")))
        for needle in ("grüsse", "GRÜẞE", "αθήνα", "москва", "GRU\u0308SSE"):
            self.assertEqual(await self.find_uids(text(keys.SearchField.SUBJECT, needle)), [1], needle)

    async def test_header_search_looks_only_in_the_named_field(self) -> None:
        await self.insert(
            new_message(self.inbox, message(References="<a@b> <c@d>", X_Empty="")),
            new_message(self.inbox, message(X_Other="<a@b>")),
        )
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("references", "<c@d>")), [1])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("references", "")), [1])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("x-empty", "")), [1])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("x-other", "<a@")), [2])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("nothing", "")), [])

    async def test_search_for_an_empty_string_matches_every_message_that_has_the_header_field(self) -> None:
        await self.insert(new_message(self.inbox, message(Cc="x@y.z")), new_message(self.inbox, message()))
        self.assertEqual(await self.find_uids(text(keys.SearchField.CC, "")), [1])
        self.assertEqual(await self.find_uids(text(keys.SearchField.BODY, "")), [1, 2])
        self.assertEqual(await self.find_uids(text(keys.SearchField.TEXT, "")), [1, 2])

    async def test_header_and_text_searches_include_the_header_fields_added_at_delivery(self) -> None:
        trace = b"Return-Path: <sender@example.com>\r\nDelivered-To: Alice+Shop@example.org\r\n"
        trace += b"X-Original-To: info@example.org\r\n"
        await self.insert(new_message(self.inbox, trace=trace), new_message(self.inbox))
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("x-original-to", "info@")), [1])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("delivered-to", "alice+shop")), [1])
        self.assertEqual(await self.find_uids(keys.HeaderCriterion("return-path", "")), [1])
        self.assertEqual(await self.find_uids(text(keys.SearchField.TEXT, "alice+shop@")), [1])
        self.assertEqual(await self.find_uids(text(keys.SearchField.BODY, "alice+shop@")), [])

    async def test_header_search_matches_folded_fields(self) -> None:
        trace = b"Return-Path: <>\r\nDELIVERED-TO: a@b\r\nReceived: from Peer\r\n\tby mx.example.org\r\n\tfor <a@b>\r\n"
        await self.insert(
            new_message(self.inbox, message("Received: from you"), trace=trace),
            new_message(self.inbox, message("None", Received="from another peer by gate")),
            new_message(self.inbox, message("None")),
        )
        for name, needle, expected in (
            ("received", "peer", [1, 2]),
            ("received", "from peer by mx.example.org for <a@b>", [1]),
            ("received", "gate", [2]),
            ("received", "", [1, 2]),
            ("delivered-to", "a@b", [1]),
            ("return-path", "<>", [1]),
            ("received", "return-path", []),
            ("subject", "received: from", [1]),
            ("subject", "mx.example", []),
            ("from", "peer", []),
        ):
            self.assertEqual(await self.find_uids(keys.HeaderCriterion(name, needle)), expected, f"{name} {needle}")
            if needle:
                # TEXT finds it as well.
                self.assertTrue({*expected} <= {*await self.find_uids(text(keys.SearchField.TEXT, needle))}, needle)
            nots = [uid for uid in (1, 2, 3) if uid not in expected]
            self.assertEqual(
                await self.find_uids(keys.HeaderCriterion(name, needle), keys.NotOperator()),
                nots,
                f"not {name} {needle}",
            )

    # ------------------------------------------------------------ combining

    async def test_boolean_search_operators_can_be_nested(self) -> None:
        await self.insert(
            new_message(self.inbox, message("a"), flags=SEEN),
            new_message(self.inbox, message("b"), flags=SEEN | FLAGGED),
            new_message(self.inbox, message("c"), flags=FLAGGED),
            new_message(self.inbox, message("d")),
        )
        seen, flagged = keys.FlagCriterion(SEEN), keys.FlagCriterion(FLAGGED)
        self.assertEqual(await self.find_uids(seen, flagged, keys.AndOperator(2)), [2])
        self.assertEqual(await self.find_uids(seen, flagged, keys.OrOperator(2)), [1, 2, 3])
        self.assertEqual(await self.find_uids(seen, flagged, keys.OrOperator(2), keys.NotOperator()), [4])
        self.assertEqual(await self.find_uids(seen, keys.NotOperator(), flagged, keys.AndOperator(2)), [3])
        self.assertEqual(await self.find_uids(seen, keys.NotOperator(), keys.NotOperator()), [1, 2])
        subject = text(keys.SearchField.SUBJECT, "d")
        steps = (
            seen,
            flagged,
            keys.AndOperator(2),
            subject,
            keys.OrOperator(2),
            uids((1, 3)),
            keys.NotOperator(),
            keys.AndOperator(2),
        )
        self.assertEqual(await self.find_uids(*steps), [4])

    async def test_search_with_a_thousand_nested_keys_succeeds(self) -> None:
        await self.fill(2)
        steps: list[keys.Step] = [keys.AllMessages()]
        for _ in range(401):
            steps += [keys.NotOperator(), uids((2, 2)), keys.OrOperator(2)]
        self.assertEqual(await self.find_uids(*steps), [2])

    # ------------------------------------------------------------ incomplete text

    async def insert_complete_and_truncated(self) -> None:
        """Insert a complete message (1) and one with incomplete stored text (2), both with "early" in the body."""
        whole = new_body(message("Whole", text="early"))
        cut = new_body(message("Cut", text="early, and then much more"), text_complete=False)
        await self.insert(new_message(self.inbox, body=whole), new_message(self.inbox, body=cut))

    async def test_search_finds_a_word_near_the_start_of_a_message_whose_searchable_text_is_truncated(self) -> None:
        await self.insert_complete_and_truncated()
        self.assertEqual(await self.find_uids(text(keys.SearchField.BODY, "early")), [1, 2])

    async def test_sql_search_cannot_rule_out_a_message_whose_stored_text_is_truncated(self) -> None:
        await self.insert_complete_and_truncated()
        result = await self.search(text(keys.SearchField.BODY, "late"))
        self.assertEqual((list(result.uids), list(result.undecided)), ([], [2]))
        self.assertEqual(result.undecided.typecode, "I")

    async def test_negated_body_search_reports_a_message_as_undecided_if_the_stored_text_is_truncated(self) -> None:
        await self.insert_complete_and_truncated()
        result = await self.search(text(keys.SearchField.BODY, "late"), keys.NotOperator())
        self.assertEqual((list(result.uids), list(result.undecided)), ([1], [2]))

    async def test_search_skips_reading_a_long_body_if_the_uid_or_flags_already_decide_the_match(self) -> None:
        await self.insert_complete_and_truncated()
        late = text(keys.SearchField.BODY, "late")
        self.assertEqual(await self.find_uids(late, uids((1, 1)), keys.AndOperator(2)), [])
        self.assertEqual(await self.find_uids(late, uids((2, 2)), keys.OrOperator(2)), [2])
        self.assertEqual(
            await self.find_uids(late, keys.FlagCriterion(FLAGGED), keys.AndOperator(2), keys.NotOperator()), [1, 2]
        )
        result = await self.search(late, uids((1, 1)), keys.OrOperator(2))
        self.assertEqual((list(result.uids), list(result.undecided)), ([1], [2]))
        result = await self.search(
            keys.HeaderCriterion("x-late", ""), text(keys.SearchField.TEXT, "late"), keys.AndOperator(2)
        )
        self.assertEqual((list(result.uids), list(result.undecided)), ([], [2]))

    async def test_search_by_flag_finds_a_message_whose_indexed_text_is_truncated(self) -> None:
        await self.insert_complete_and_truncated()
        self.assertEqual(await self.find_uids(keys.FlagCriterion(SEEN, False)), [1, 2])
