"""Tests of the threading algorithms of RFC 5256 3, including hostile input."""

from collections.abc import Sequence

from twisted.trial import unittest

from sora.core.mailbox.threads import BREAKS_MAX, ThreadColumns, ThreadForest, ordered_subject, references, refs
from sora.protocols.imap import search_parse as responses

Mail = tuple[str, Sequence[str], int, str]
"""Its id, what it refers to, when it was sent, its subject."""


def columns(mails: Sequence[Mail], *, arrived: Sequence[int] | None = None) -> ThreadColumns:
    """Write mails as columns."""
    return ThreadColumns(
        ids="\0".join(["<".join((*others, own)) for own, others, _, _ in mails]).encode(),
        sent=[sent for _, _, sent, _ in mails],
        arrived=arrived or [sent for _, _, sent, _ in mails],
        subjects=[text.removeprefix("re: ").encode() for _, _, _, text in mails],
        is_reply=lambda number: mails[number][3].startswith("re: "),
    )


def format_forest(forest: ThreadForest) -> str:
    """Write a forest with the mails counted from 1."""
    return responses.format_threads(forest, range(1, forest.count + 1)).decode()


class ReferencesTests(unittest.SynchronousTestCase):
    """REFERENCES."""

    def check(self, expected: str, *mails: Mail) -> None:
        self.assertEqual(format_forest(references(columns(mails))), expected)

    def test_empty_mailbox_has_no_threads(self) -> None:
        self.check("")

    def test_threading_by_references_builds_chains_and_branches(self) -> None:
        self.check("(1 2 3)", ("a", [], 1, "x"), ("b", ["a"], 2, "re: x"), ("c", ["a", "b"], 3, "re: x"))
        self.check("(1 (2)(3))", ("a", [], 1, "x"), ("b", ["a"], 2, "re: x"), ("c", ["a"], 3, "re: x"))

    def test_threading_does_not_depend_on_arrival_order(self) -> None:
        self.check("(3 2 1)", ("c", ["a", "b"], 3, "re: x"), ("b", ["a"], 2, "re: x"), ("a", [], 1, "x"))

    def test_threading_handles_a_missing_parent_message(self) -> None:
        self.check("(1 2)", ("a", [], 1, "x"), ("c", ["a", "gone"], 2, "y"))
        self.check("((1)(2))", ("a", ["gone"], 1, "x"), ("b", ["gone"], 2, "y"))
        self.check("((1)(2))", ("a", ["gone", "too"], 1, "x"), ("b", ["gone", "also"], 2, "y"))
        self.check("(1)", ("a", ["gone", "too"], 1, "x"))

    def test_threading_sorts_threads_and_siblings_by_sent_date_and_then_by_message_number(self) -> None:
        self.check("(3)(1)(2)", ("a", [], 5, "x"), ("b", [], 5, "y"), ("c", [], 1, "z"))
        self.check("(1 (3)(2))", ("a", [], 1, "x"), ("b", ["a"], 9, "x"), ("c", ["a"], 2, "x"))

    def test_thread_whose_first_message_is_missing_is_sorted_by_its_earliest_reply(self) -> None:
        self.check("((3)(1))(2)", ("a", ["q"], 9, "x"), ("b", [], 5, "y"), ("c", ["q"], 1, "z"))

    def test_reply_is_threaded_under_the_first_of_two_messages_with_the_same_message_id(self) -> None:
        self.check("(1 3)(2)", ("a", [], 1, "x"), ("a", [], 2, "y"), ("b", ["a"], 3, "z"))

    def test_reply_without_references_is_threaded_by_subject(self) -> None:
        self.check("(1 2)", ("a", [], 1, "x"), ("b", [], 2, "re: x"))
        self.check("(2 1)", ("a", [], 1, "re: x"), ("b", [], 2, "x"))

    def test_threading_groups_parentless_messages_by_subject(self) -> None:
        self.check("((1)(2)(3))", ("a", [], 1, "x"), ("b", [], 2, "x"), ("c", [], 3, "x"))
        self.check("((1)(2))", ("a", [], 1, "re: x"), ("b", [], 2, "re: x"))

    def test_messages_with_empty_subjects_are_not_threaded_together(self) -> None:
        self.check("(1)(2)", ("a", [], 1, ""), ("b", [], 2, ""))

    def test_threading_merges_orphaned_replies_that_have_the_same_subject(self) -> None:
        self.check(
            "((1)(2)(3)(4))", ("a", ["p"], 1, "x"), ("b", ["p"], 2, "x"), ("c", ["q"], 3, "x"), ("d", ["q"], 4, "x")
        )
        self.check("((1)(2)(3))", ("a", ["p"], 1, "x"), ("b", ["p"], 2, "x"), ("c", [], 3, "x"))

    def test_threading_trusts_the_references_header_of_a_message_more_than_that_of_its_reply(self) -> None:
        self.check("(1)(3 4 2)", ("x", [], 0, "1"), ("w", ["x", "a"], 1, "2"), ("y", [], 2, "3"), ("a", ["y"], 3, "4"))

    def test_threading_creates_no_cycle_if_messages_refer_to_each_other(self) -> None:
        self.check("(1)", ("a", ["a"], 1, "x"))
        self.check("(2 1)", ("a", ["b"], 1, "x"), ("b", ["a"], 2, "y"))
        self.check("(3 2 1)", ("a", ["b"], 1, "x"), ("b", ["c"], 2, "y"), ("c", ["a"], 3, "z"))


class OtherAlgorithmsTests(unittest.SynchronousTestCase):
    """ORDEREDSUBJECT and REFS."""

    def test_orderedsubject_threads_have_only_two_levels(self) -> None:
        mails = [("a", [], 4, "x"), ("b", [], 2, "y"), ("c", [], 1, "re: x"), ("d", [], 3, "x")]
        self.assertEqual(format_forest(ordered_subject(columns(mails))), "(3 (4)(1))(2)")
        self.assertEqual(format_forest(ordered_subject(columns(mails[:2]))), "(2)(1)")

    def test_refs_threading_algorithm_ignores_subjects_and_sorts_threads_by_their_newest_message(self) -> None:
        mails = [("a", [], 1, "x"), ("b", [], 2, "re: x"), ("c", ["a"], 3, "re: x")]
        self.assertEqual(format_forest(refs(columns(mails))), "(2)(1 3)")
        self.assertEqual(format_forest(refs(columns(mails, arrived=[1, 9, 3]))), "(1 3)(2)")


class HostileTests(unittest.SynchronousTestCase):
    """Depth and cycles cost no more than their number."""

    def test_deep_thread_is_formatted_without_recursion(self) -> None:
        count = 20_000
        forest = references(columns([(f"{n}", [f"{n - 1}"] if n else [], n, "") for n in range(count)]))
        self.assertEqual(format_forest(forest), "(" + " ".join(str(n + 1) for n in range(count)) + ")")

    def test_deeply_branched_thread_is_formatted_without_recursion(self) -> None:
        count = 10_000
        mails = [(f"{n}", [f"{(n - 1) // 2 * 2}"] if n else [], n, "") for n in range(count)]
        text = format_forest(references(columns(mails)))
        self.assertEqual(text.count("("), text.count(")"))
        self.assertGreater(text.count("("), count // 2)

    def test_threading_limits_how_often_it_reparents_messages(self) -> None:
        """Each relinking takes linear time. Beyond the limit the first link stays."""
        count = BREAKS_MAX + 1
        mails: list[Mail] = [(f"top{n}", [], 0, f"{n}") for n in range(count)]
        mails += [(f"claims{n}", [f"top{n}", f"child{n}"], 1, f"{n}a") for n in range(count)]
        mails += [(f"child{n}", [f"other{n}"], 2, f"{n}b") for n in range(count)]
        forest = references(columns(mails))
        children = [2 * count + n in forest.children.get(n, []) for n in range(count)]
        self.assertEqual(children, [False] * BREAKS_MAX + [True])

    def test_threading_loses_no_message_despite_many_circular_references(self) -> None:
        count = 2_000
        mails = [(f"{n}", [f"{(n * k + 1) % count}" for k in range(1, 20)], n % 7, "x") for n in range(count)]
        for make in (references, refs):
            numbers = sorted(
                int(word) for word in format_forest(make(columns(mails))).replace("(", " ").replace(")", " ").split()
            )
            self.assertEqual(numbers, list(range(1, count + 1)))
