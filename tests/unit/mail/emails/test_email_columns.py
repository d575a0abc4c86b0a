"""Lookups in the columns of a mailbox, also of messages that are newer than its indexes."""

from twisted.trial import unittest

from tests.unit.mail.emails.sample_columns import make_columns


class EmailColumnsTests(unittest.SynchronousTestCase):
    """Finding Emails and threads."""

    def test_newly_added_messages_are_found_by_email_id_and_by_thread_id(self) -> None:
        first = make_columns([1, 2], [20, 10], [7, 8])
        self.assertEqual((first.find_email(10), first.find_thread(7)), ([1], [0]))
        second = first.extended(make_columns([5, 6, 9], [30, 10, 10], [7, 8, 8]))
        for _ in range(2):
            self.assertEqual((second.find_email(10), second.find_thread(7)), ([1, 3, 4], [0, 2]))
        third = second.extended(make_columns([10], [30], [7]))
        self.assertEqual((third.find_email(30), third.find_thread(7), third.find_email(7)), ([2, 5], [0, 2, 5], []))
        self.assertEqual(first.find_email(30), [])
