"""Differences between views that the history of the mailbox's versions does not show."""

from array import array

from twisted.trial import unittest

from sora.aio import start
from sora.core.mailbox.version import Keywords, MailboxVersion
from sora.mail.emails.view_changes import MailboxMessages, find_different_uids
from tests.unit.mail.emails.sample_columns import make_columns


def make_version(keywords: Keywords) -> MailboxVersion:
    """Return a version of two messages that has a history of its own."""
    return MailboxVersion(
        1, uids=array("I", [1, 2]), flags=array("B", [0, 0]), modseqs=array("Q", [1, 1]), keywords=keywords
    )


async def pause() -> None:
    """Continue at once."""


class DifferenceTests(unittest.SynchronousTestCase):
    def compare(self, old: MailboxMessages, new: MailboxMessages) -> set[int] | None:
        return self.successResultOf(start(find_different_uids(old, new, pause)))

    def test_message_with_another_thread_differs_even_in_the_same_version(self) -> None:
        old = MailboxMessages(make_version({}), make_columns([1, 2], [10, 20], [7, 8]))
        self.assertEqual(self.compare(old, old._replace(columns=old.columns.with_threads({2: 7}))), {2})

    def test_message_with_other_keywords_differs_in_a_version_that_was_read_again(self) -> None:
        old = MailboxMessages(make_version({1: ("a",)}), make_columns([1, 2], [10, 20], [7, 8]))
        self.assertEqual(self.compare(old, old._replace(version=make_version({1: ("a",), 2: ("b",)}))), {2})
