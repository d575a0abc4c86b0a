"""The oracle reports every kind of damage to an account, and nothing that is permitted."""

import attrs
from twisted.trial import unittest

from tests.faults.expected_account import (
    MAILBOXES,
    AccountChange,
    ExpectedAccount,
    ExpectedMessage,
    MessageWriter,
)
from tests.faults.oracle import (
    ActualAccount,
    ActualMessage,
    compute_digest,
    find_problems,
    parse_appenduid,
    parse_copyuid,
    parse_fetch,
)

SEEN = frozenset({"\\Seen"})
NONE: frozenset[str] = frozenset()


class FindProblemsTests(unittest.SynchronousTestCase):
    """An account with two messages in INBOX, one in Archive, and a new one that no client has seen yet."""

    def setUp(self) -> None:
        self.writer = MessageWriter(1)
        for _ in range(9):
            self.writer.write()
        self.expected = ExpectedAccount("anna")
        for mailbox, uid, number in (("INBOX", 3, 1), ("INBOX", 4, 2), ("Archive", 1, 3)):
            self.expected.add_message(mailbox, uid, ExpectedMessage(number, SEEN))
        self.expected.highest_uids["INBOX"] = 4
        self.expected.record_sending(5)
        self.expected.record_acknowledgement(5)
        self.actual = {"INBOX": [(3, 1, SEEN), (4, 2, SEEN), (5, 5, NONE)], "Archive": [(1, 3, SEEN)], "Trash": []}

    def find_kinds(self, **numbers: int) -> list[str]:
        """Return the kinds of problems; `numbers` replace those that EXAMINE returns."""
        mailboxes = {
            name: [ActualMessage(uid, number, flags, self.writer.digests[number]) for uid, number, flags in messages]
            for name, messages in self.actual.items()
        }
        actual = ActualAccount(mailboxes, {name: {"UIDVALIDITY": 7, "UIDNEXT": 100} | numbers for name in MAILBOXES})
        problems = find_problems(self.expected, actual, self.writer)
        return [problem.kind for problem in problems]

    def test_crash_test_reports_no_problem_if_all_acknowledged_messages_are_present(self) -> None:
        self.assertEqual(self.find_kinds(), [])
        self.assertEqual(self.expected.mailboxes["INBOX"][5].number, 5)
        self.assertEqual(self.find_kinds(), [], "the second comparison starts with the new state")

    def test_crash_test_reports_a_missing_message_as_lost(self) -> None:
        self.actual["INBOX"].pop(0)
        self.assertEqual(self.find_kinds(), ["lost"])

    def test_crash_test_reports_an_acknowledged_message_as_lost_if_it_is_missing(self) -> None:
        self.actual["INBOX"].pop()
        self.assertEqual(self.find_kinds(), ["lost"])

    def test_crash_test_detects_a_delivery_that_was_stored_twice(self) -> None:
        self.actual["INBOX"].append((6, 5, NONE))
        self.assertEqual(self.find_kinds(), ["doubled"])

    def test_crash_test_allows_zero_or_one_copy_of_an_unacknowledged_message_but_not_two(self) -> None:
        self.expected.record_sending(6)
        self.assertEqual(self.find_kinds(), [])
        self.actual["INBOX"].append((6, 6, NONE))
        self.assertEqual(self.find_kinds(), [])
        self.actual["INBOX"].append((7, 6, NONE))
        self.assertEqual(self.find_kinds(), ["doubled"])

    def test_crash_test_reports_an_unexpected_message_as_a_duplicate(self) -> None:
        self.actual["Trash"].append((1, 9, NONE))
        self.assertEqual(self.find_kinds(), ["doubled"])

    def test_crash_test_detects_a_new_message_whose_uid_is_too_low(self) -> None:
        self.actual["INBOX"][2] = (2, 5, NONE)
        self.assertEqual(self.find_kinds(), ["numbers"])

    def test_crash_test_reports_a_wrong_uidvalidity_or_uidnext(self) -> None:
        self.assertEqual(self.find_kinds(), [])
        self.assertEqual(self.find_kinds(UIDVALIDITY=8), ["numbers"] * 3)
        self.assertEqual(self.find_kinds(UIDNEXT=1).count("numbers"), 2)

    def test_crash_test_reports_a_message_with_altered_content(self) -> None:
        self.assertEqual(self.count_octet_problems(ActualMessage(4, 2, SEEN, b"another digest")), 1)

    def test_crash_test_reports_an_error_if_a_message_has_no_content(self) -> None:
        self.assertEqual(self.count_octet_problems(ActualMessage(4, 2, SEEN)), 1)

    def count_octet_problems(self, message: ActualMessage) -> int:
        """Return the number of problems with octets if INBOX has only this message."""
        actual = ActualAccount({"INBOX": [message], "Archive": [], "Trash": []})
        problems = find_problems(self.expected, actual, self.writer)
        return sum(problem.kind == "octets" for problem in problems)

    def test_crash_test_detects_a_lost_flag_change(self) -> None:
        self.expected.mailboxes["INBOX"][3].flags = SEEN | {"\\Flagged"}
        self.assertEqual(self.find_kinds(), ["flags"])

    def set_pending(self, kind: str, **fields: object) -> None:
        """Set a change without an answer."""
        self.expected.pending = attrs.evolve(AccountChange(kind=kind, mailbox="INBOX"), **fields)

    def test_crash_test_reports_lost_mail_if_an_imap_move_moved_only_some_of_the_messages(self) -> None:
        before = dict(self.actual)
        for made, expected in ((0, []), (1, ["lost"]), (2, [])):
            self.setUp()
            self.set_pending("move", uids=(3, 4), target="Trash")
            self.actual = {**before, "INBOX": before["INBOX"][made:]}
            self.actual["Trash"] = [(1 + n, 1 + n, SEEN) for n in range(made)]
            self.assertEqual(self.find_kinds()[:1], expected, made)

    def test_crash_test_detects_a_message_that_an_interrupted_move_left_in_both_mailboxes(self) -> None:
        self.set_pending("move", uids=(3,), target="Trash")
        self.actual["Trash"] = [(1, 1, SEEN)]
        self.assertEqual(self.find_kinds(), ["doubled"])

    def test_crash_test_detects_a_copy_command_that_copied_only_some_messages(self) -> None:
        for made, wrong in ((0, False), (1, True), (2, False), (3, True)):
            self.setUp()
            self.set_pending("copy", uids=(3, 4), target="Trash")
            self.actual["Trash"] = [(1 + n, 1 + n % 2, SEEN) for n in range(made)]
            self.assertEqual(bool(self.find_kinds()), wrong, made)

    def test_crash_test_reports_an_error_if_an_interrupted_append_leaves_two_copies(self) -> None:
        for made, wrong in ((0, False), (1, False), (2, True)):
            self.setUp()
            self.set_pending("append", number=8, flags=SEEN)
            self.actual["INBOX"] += [(6 + n, 8, SEEN) for n in range(made)]
            self.assertEqual(bool(self.find_kinds()), wrong, made)

    def test_crash_test_detects_a_flag_change_that_reached_only_some_messages(self) -> None:
        for changed, wrong in ((0, False), (1, True), (2, False)):
            self.setUp()
            self.set_pending("store", uids=(3, 4), flags=frozenset({"\\Flagged"}))
            rows = self.actual["INBOX"]
            self.actual["INBOX"] = [
                (uid, number, flags | {"\\Flagged"} if n < changed else flags)
                for n, (uid, number, flags) in enumerate(rows)
            ]
            self.assertEqual(bool(self.find_kinds()), wrong, changed)

    def test_crash_test_reports_an_error_if_an_expunge_removed_only_one_of_two_messages(self) -> None:
        before = self.actual["INBOX"]
        for gone, wrong in ((0, False), (1, True), (2, False)):
            self.setUp()
            self.set_pending("expunge", uids=(3, 4))
            self.actual["INBOX"] = before[gone:]
            self.assertEqual(bool(self.find_kinds()), wrong, gone)


class ReadingTests(unittest.SynchronousTestCase):
    """The responses that the oracle parses."""

    def test_crash_test_can_extract_uids_from_imap_responses(self) -> None:
        line = b"* 3 FETCH (UID 9 FLAGS (\\Seen \\Recent) BODY[HEADER.FIELDS (X-Letter)] {16}\r\nX-Letter: 12\r\n\r\n)"
        self.assertEqual(parse_fetch(line), ActualMessage(9, 12, SEEN))
        self.assertIsNone(parse_fetch(b"* 3 EXISTS"))
        self.assertEqual(parse_appenduid(b"[APPENDUID 7 12] done"), [12])
        self.assertEqual(parse_copyuid(b"[COPYUID 7 1:3,9 4:6,8] done"), ([1, 2, 3, 9], [4, 5, 6, 8]))

    def test_crash_test_ignores_the_trace_header_when_it_compares_messages(self) -> None:
        message = MessageWriter(1).write()
        self.assertEqual(compute_digest(b"Return-Path: <>\r\n" + message.data), message.digest)
        self.assertNotEqual(compute_digest(message.data + b"x"), message.digest)

    def test_generator_of_test_messages_gives_the_same_messages_for_the_same_seed(self) -> None:
        first, second, other = MessageWriter(1), MessageWriter(1), MessageWriter(2)
        self.assertEqual([first.write() for _ in range(5)], [second.write() for _ in range(5)])
        self.assertNotEqual(first.write(), other.write())
