"""Tests of the cache of SORT and THREAD results: correct after changes, and bounded."""

from array import array
from collections.abc import Sequence

from twisted.internet.defer import succeed
from twisted.trial import unittest

from sora.aio import start
from sora.core.errors import LimitReached
from sora.core.mailbox.flags import SEEN
from sora.core.mailbox.threads import ThreadAlgorithm
from sora.core.search.ordering import SortKey
from sora.mail.searching import order
from sora.mail.searching.order import MessageOrders
from sora.protocols.imap import search_parse
from sora.storage.interfaces.search_columns import FieldColumn, NumberValues
from tests.contract.mail import message, new_body
from tests.unit.mail.fixture import MailFixture

BY_SUBJECT = ((SortKey.SUBJECT, False),)


class OrdersTests(unittest.SynchronousTestCase):
    """Orders."""

    def setUp(self) -> None:
        self.fixture = MailFixture(self)
        for subject in ("c", "a", "b", "d", "e"):
            self.fixture.deliver(message(subject), flags=SEEN)
        self.orders = MessageOrders(self.fixture.messages)
        self.inbox = self.fixture.row("INBOX")
        self.session_uids = [1, 2, 3, 4, 5]
        self.fixture.messages.calls.clear()

    def order(self, *uids: int) -> list[int]:
        answer = start(
            self.orders.order_uids(self.inbox, BY_SUBJECT, uids or self.session_uids, view_uids=self.session_uids)
        )
        return self.successResultOf(answer)

    def test_sorting_a_subset_of_a_mailbox_reuses_the_cached_order_of_the_whole_mailbox(self) -> None:
        self.assertEqual(self.order(), [2, 3, 1, 4, 5])
        self.assertEqual(self.order(1, 2), [2, 1])
        self.session_uids = [1, 3, 4, 5]
        self.assertEqual(self.order(), [3, 1, 4, 5])
        self.assertEqual(self.fixture.messages.calls, ["read_search_column"])

    def test_cached_sort_order_contains_only_messages_known_to_the_session(self) -> None:
        self.order()
        # The same count with other messages: this session lacks the last message and still has an expunged one.
        self.session_uids = [0, 1, 2, 3, 4]
        self.assertEqual(self.order(), [2, 3, 1, 4])

    def test_cached_sort_order_is_updated_for_new_and_expunged_messages(self) -> None:
        self.order()
        self.fixture.deliver(message("aa"))
        self.fixture.messages.calls.clear()
        self.session_uids.append(6)
        self.assertEqual(self.order(), [2, 6, 3, 1, 4, 5])
        self.assertEqual(self.fixture.messages.calls, ["read_search_column"])
        self.fixture.deliver(message("B"))
        self.session_uids = [1, 3, 4, 5, 6, 7]
        self.assertEqual(self.order(), [6, 3, 7, 1, 4, 5])
        self.assertEqual(self.orders._orders.get(next(iter(self.orders._orders))).source_uids, self.session_uids)

    def test_cached_sort_order_equals_the_database_order_for_every_sort_key(self) -> None:
        for number, subject in enumerate(("B", "Re: a", "É", "", "b"), 1):
            self.fixture.deliver(message(subject, text="x" * (number % 3)))
            self.session_uids.append(5 + number)
        keys = [key for key in SortKey if key is not SortKey.RELEVANCY]
        orders = [((one, back),) for one in keys for back in (False, True)]
        orders += [((one, back), (other, False)) for one in keys for other in keys for back in (False, True)]
        for by in orders:
            found = self.successResultOf(
                start(self.orders.order_uids(self.inbox, by, self.session_uids, view_uids=self.session_uids))
            )
            stored = self.successResultOf(
                self.fixture.messages.sort_uids(self.inbox.id, by, None, uid_max=self.session_uids[-1])
            )
            self.assertEqual(found, list(stored), by)

    def test_large_sort_runs_in_the_background(self) -> None:
        self.patch(order, "_SORTED", 2)
        elsewhere = []

        def background(work, data, *arguments):
            elsewhere.append(work)
            return succeed(work(data, *arguments))

        self.orders = MessageOrders(self.fixture.messages, background=background)
        self.session_uids = [1, 3, 4, 5, 9]
        self.assertEqual(self.order(), [3, 1, 4, 5])
        self.assertEqual(self.order(1, 3, 5), [3, 1, 5])
        text = self.orders.write_ordered(
            self.inbox,
            BY_SUBJECT,
            self.session_uids,
            view_uids=self.session_uids,
            by_uid=False,
            write=search_parse.join_numbers,
        )
        self.assertEqual(self.successResultOf(start(text)), b"2 1 3 4")
        self.assertEqual(set(elsewhere), {order.sort_pages, order.select_messages, order.write_order})

    def test_sorting_by_two_keys_gives_the_right_order_across_several_batches_of_messages(self) -> None:
        uids = array("I", [1, 2]), array("I", [3])
        texts = [FieldColumn(uids[0], b"yy", [b"b", b"a"]), FieldColumn(uids[1], b"y", [b"a"])]
        numbers = [NumberValues(uids[0], [1, 2]), NumberValues(uids[1], [3])]
        found = order.sort_pages(array("I", [1, 2, 3]).tobytes(), (False, True), *texts, *numbers)
        self.assertEqual(list(array("I", found)), [3, 2, 1])

    def test_sort_omits_messages_that_have_no_value_for_one_of_the_sort_keys(self) -> None:
        columns = [([1, 2, 3, 5], [b"b", b"a", b"a", b"b"]), ([1, 3, 4, 5], [7, 7, 7, 8])]
        self.assertEqual(list(order.sort_messages([1, 2, 3, 4, 5], columns, (False, True))), [3, 5, 1])

    def test_reparsing_messages_invalidates_cached_sort_orders(self) -> None:
        self.order()
        self.orders.forget(self.fixture.id("Sent"))
        self.order()
        self.assertEqual(self.fixture.messages.calls, ["read_search_column"])
        self.orders.forget(self.inbox.id)
        self.fixture.messages.holding = {"read_search_column"}
        under_way = start(
            self.orders.order_uids(self.inbox, BY_SUBJECT, self.session_uids, view_uids=self.session_uids)
        )
        self.orders.forget(None)
        self.fixture.messages.holding = set()
        self.fixture.messages.release()
        self.assertEqual(self.successResultOf(under_way), [2, 3, 1, 4, 5])
        self.order()
        # What was read meanwhile is not trusted: the store is asked for the order.
        self.assertEqual(
            self.fixture.messages.calls, ["read_search_column", "read_search_column", "sort_uids", "read_search_column"]
        )

    def test_small_search_results_are_sorted_by_the_database(self) -> None:
        self.session_uids += range(6, 40)
        self.assertEqual(self.order(1, 2), [2, 1])
        self.assertEqual(self.order(1, 2), [2, 1])
        self.assertEqual(self.fixture.messages.calls, ["sort_uids", "sort_uids"])
        self.assertEqual(self.order(3), [3])
        self.assertEqual(len(self.fixture.messages.calls), 2)

    def test_cache_of_sort_orders_stays_within_its_size_limit(self) -> None:
        self.orders._orders.weight_max = 4 * 12
        for key in (SortKey.SUBJECT, SortKey.DATE, SortKey.SIZE):
            self.successResultOf(
                start(
                    self.orders.order_uids(self.inbox, ((key, False),), self.session_uids, view_uids=self.session_uids)
                )
            )
        self.assertNotIn(BY_SUBJECT, [keys for _, keys in self.orders._orders])
        self.assertEqual(self.order(), [2, 3, 1, 4, 5])
        self.assertLessEqual(self.orders._orders.weight, 4 * 12)

    def test_formatted_sort_response_for_a_whole_mailbox_is_cached(self) -> None:
        asked: list[tuple[int, ...]] = []

        def written(*uids: int, by_uid: bool = True) -> bytes:
            def write(found: Sequence[int]) -> bytes:
                asked.append(tuple(found))
                return search_parse.join_numbers(found)

            chosen = uids or self.session_uids
            return self.successResultOf(
                start(
                    self.orders.write_ordered(
                        self.inbox, BY_SUBJECT, chosen, view_uids=self.session_uids, by_uid=by_uid, write=write
                    )
                )
            )

        for _ in range(2):
            self.assertEqual(written(), b"2 3 1 4 5")
            self.assertEqual(written(by_uid=False), b"2 3 1 4 5")
        self.assertEqual(len(asked), 2)
        self.assertEqual(written(1, 2), b"2 1")
        self.session_uids = [1, 2, 3, 4]
        self.assertEqual(written(), b"2 3 1 4")
        self.orders._orders.weight_max = 20
        self.session_uids = [1, 2, 3, 4, 5]
        self.orders.forget(self.inbox.id)
        self.assertEqual([written(), written()], [b"2 3 1 4 5"] * 2)
        self.assertEqual((self.orders._orders.weight, len(self.orders._orders)), (0, 0))


class ThreadsTests(unittest.SynchronousTestCase):
    """Threads."""

    def setUp(self) -> None:
        self.fixture = MailFixture(self)
        self.put("a")
        self.put("b", "a")
        self.put("c", "b")
        self.orders = MessageOrders(self.fixture.messages)
        self.inbox = self.fixture.row("INBOX")
        self.session_uids = [1, 2, 3]
        self.fixture.messages.calls.clear()

    def put(self, own: str, *references: str) -> None:
        raw = message(own)
        body = new_body(raw, message_id=f"{own}@x", references=tuple(f"{one}@x" for one in references))
        self.fixture.deliver(body=body)

    def threads(self, *uids: int, how: ThreadAlgorithm = ThreadAlgorithm.REFERENCES) -> bytes:
        chosen = list(uids or self.session_uids)
        return self.successResultOf(
            start(
                self.orders.thread_uids(
                    self.inbox, how, chosen, view_uids=self.session_uids, by_uid=True, write=search_parse.format_threads
                )
            )
        )

    def test_threading_reads_a_mailbox_once_and_then_only_new_messages(self) -> None:
        self.assertEqual(self.threads(), b"(1 2 3)")
        self.assertEqual(self.threads(), b"(1 2 3)")
        self.assertEqual(self.threads(2, 3), b"(2 3)")
        self.assertEqual(self.threads(1, 3), b"(1)(3)")
        self.assertEqual(self.threads(how=ThreadAlgorithm.REFS), b"(1 2 3)")
        self.assertEqual(self.fixture.messages.calls, ["read_thread_rows"])
        self.put("d", "b")
        self.session_uids.append(4)
        self.assertEqual(self.threads(), b"(1 2 (3)(4))")

    def test_threading_of_a_large_mailbox_reads_only_the_needed_uid_ranges(self) -> None:
        self.patch(order, "UIDS_IN_PAGE", 2)
        for own in ("d", "e"):
            self.put(own, "b")
        self.session_uids = [1, 2, 3, 4, 5]
        self.assertEqual(self.threads(), b"(1 2 (3)(4)(5))")
        self.assertEqual(self.fixture.messages.calls, ["read_thread_rows"] * 3)
        self.patch(order, "CACHED_THREAD_MESSAGES", 0)
        self.orders.forget(None)
        self.assertEqual(self.threads(4), b"(4)")
        self.assertEqual(self.fixture.messages.calls, ["read_thread_rows"] * 4)
        self.assertEqual(self.threads(2, 4, 5), b"(2 (4)(5))")
        self.assertEqual(self.fixture.messages.calls, ["read_thread_rows"] * 7)

    def test_threading_omits_expunged_messages(self) -> None:
        self.session_uids.append(9)
        self.assertEqual(self.threads(), b"(1 2 3)")
        self.assertEqual(self.threads(9), b"")

    # Covers L4 of docs/develop/test-cases.md.
    def test_threading_refuses_more_messages_than_its_limit(self) -> None:
        self.orders = MessageOrders(self.fixture.messages, thread_messages_max=2)
        self.failureResultOf(
            start(
                self.orders.thread_uids(
                    self.inbox,
                    ThreadAlgorithm.REFS,
                    self.session_uids,
                    view_uids=self.session_uids,
                    by_uid=True,
                    write=search_parse.format_threads,
                )
            ),
            LimitReached,
        )
        self.assertEqual(self.threads(1, 2), b"(1 2)")

    def test_threading_of_many_messages_runs_in_the_background(self) -> None:
        self.patch(order, "_AT_ONCE", 2)
        elsewhere = []

        def background(work, data, *arguments):
            elsewhere.append(work)
            return succeed(work(data, *arguments))

        self.orders = MessageOrders(self.fixture.messages, background=background)
        self.assertEqual(self.threads(), b"(1 2 3)")
        self.assertEqual(len(elsewhere), 1)
        self.assertEqual(self.threads(1, 2), b"(1 2)")
        self.assertEqual(len(elsewhere), 1)
