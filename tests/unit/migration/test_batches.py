"""Tests the size of batches, and which errors end the work on an account."""

from twisted.trial import unittest

from sora.core.errors import MailboxNameInvalid, ObjectStoreUnavailable, OverQuota
from sora.mail.storing.batches import BATCH_SIZE, is_fatal, raise_over_quota, split_batches


class BatchTests(unittest.SynchronousTestCase):
    def test_import_batch_has_a_maximum_number_of_messages(self) -> None:
        self.assertEqual([len(batch) for batch in split_batches([1] * (BATCH_SIZE + 1), int)], [BATCH_SIZE, 1])

    def test_import_puts_an_oversized_message_in_its_own_batch(self) -> None:
        self.assertEqual(list(split_batches([11, 4, 6, 1, 12, 3], int, 10)), [[11], [4, 6], [1], [12], [3]])

    def test_import_splits_an_empty_list_of_messages_into_zero_batches(self) -> None:
        self.assertEqual(list(split_batches([], int)), [])

    def test_import_treats_a_full_quota_or_an_object_store_outage_as_fatal(self) -> None:
        errors = (OverQuota("full"), ObjectStoreUnavailable("down"), MailboxNameInvalid("empty"))
        self.assertEqual([is_fatal(error) for error in errors], [True, True, False])

    def test_import_aborts_on_a_quota_error_but_not_on_an_invalid_mailbox_name(self) -> None:
        raise_over_quota([MailboxNameInvalid("empty")])
        self.assertRaises(OverQuota, raise_over_quota, [MailboxNameInvalid("empty"), OverQuota("full")])
