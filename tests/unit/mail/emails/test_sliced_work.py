"""Work in slices gives the results of work in one piece."""

import random
from array import array
from collections.abc import Coroutine
from operator import itemgetter
from typing import Any

from twisted.trial import unittest

from sora.aio import start
from sora.core.toolkit import sliced_work
from sora.core.toolkit.sliced_work import sort_in_slices
from sora.mail.emails import email_columns
from sora.mail.emails.email_columns import MISSING_ID, EmailColumns

SLICE_SIZE = 4


class SlicedTestCase(unittest.SynchronousTestCase):
    """A test with small slices that counts the pauses."""

    def setUp(self) -> None:
        for module in (sliced_work, email_columns):
            self.patch(module, "SLICE_SIZE", SLICE_SIZE)
        self.random = random.Random(1)  # noqa: S311
        self.pause_count = 0

    async def pause(self) -> None:
        self.pause_count += 1

    def finish(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self.successResultOf(start(work))


class SortTests(SlicedTestCase):
    def test_incremental_sort_keeps_items_with_equal_keys_in_their_original_order(self) -> None:
        for length in range(70):
            for different in (1, 2, 5, 1_000):
                items = [(self.random.randrange(different), number) for number in range(length)]
                self.assertEqual(self.finish(sort_in_slices(items, itemgetter(0), self.pause)), sorted(items))

    def test_incremental_sort_computes_only_a_limited_number_of_keys_between_pauses(self) -> None:
        pauses_before_each_key = []

        def key(item: float) -> float:
            pauses_before_each_key.append(self.pause_count)
            return item

        self.finish(sort_in_slices([self.random.random() for _ in range(200)], key, self.pause))
        self.assertLessEqual(max(map(pauses_before_each_key.count, range(self.pause_count + 1))), 4 * SLICE_SIZE)


class ColumnTests(SlicedTestCase):
    def make_columns(self, uids: list[int]) -> EmailColumns:
        """Return columns in which UID 7 is Email 107 of thread 2, and arrived at second 1."""
        values = [[100 + uid, 1 + uid % 3, uid % 2, uid] for uid in uids]
        return EmailColumns(array("I", uids), *(array("q", [row[at] for row in values]) for at in range(4)))

    def test_jmap_removes_expunged_messages_from_its_metadata_cache(self) -> None:
        for staying_count in range(30):
            staying = sorted(self.random.sample(range(1, 30), staying_count))
            columns = self.make_columns(list(range(1, 30)))
            kept = self.finish(columns.without_departed(array("I", [*staying, 40]), self.pause))
            self.assertEqual((list(kept.uids), list(kept.sizes)), (staying, staying))

    def test_cached_messages_of_a_mailbox_can_be_looked_up_by_email_id_and_by_thread_id(self) -> None:
        columns = self.make_columns(list(range(1, 12)))
        self.finish(columns.prepare_lookups(self.pause))
        self.assertGreater(self.pause_count, 0)
        self.assertEqual((columns.find_email(107), columns.find_thread(2)), ([6], [0, 3, 6, 9]))

    def test_account_view_omits_a_message_that_is_expunged_while_the_view_is_loading(self) -> None:
        columns = self.finish(self.make_columns([1, 2, 4, 5, 6]).with_missing(array("I", range(1, 7)), self.pause))
        self.assertEqual(list(columns.emails), [101, 102, MISSING_ID, 104, 105, 106])
