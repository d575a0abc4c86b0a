"""The contract of `MessageStore` for sorting, threads, cached columns, and searches of several mailboxes."""

from datetime import UTC, date, datetime, timedelta
from typing import Any

from sora.core.ids import MailboxId, Uid
from sora.core.search import criteria as keys
from sora.core.search.ordering import SortKey
from sora.storage.interfaces.model import FetchWant
from sora.storage.interfaces.search_columns import (
    ABSENT,
    NO_SENT_DAY,
    PARTLY_PRESENT,
    PRESENT,
    UNSURE,
    ColumnName,
    NumberColumn,
)
from sora.storage.interfaces.threads import REFERENCES_MAX
from tests.contract.mail import message, new_body, new_message
from tests.contract.store_cases import BlockingStoreCase

ALL = 2**32 - 1
NOON = datetime(2026, 3, 4, 12, tzinfo=UTC)
TEXT_KEYS = (SortKey.SUBJECT, SortKey.FROM, SortKey.TO, SortKey.CC, SortKey.DISPLAYFROM, SortKey.DISPLAYTO)


class OrderTests(BlockingStoreCase):
    """Sort orders, data for threads, and searches of several mailboxes."""

    async def insert_numbered(self, number: int, **described: Any) -> None:
        """Insert a message. One with a higher number is larger and later."""
        raw = message(f"Number {number}", text="x" * number)
        arrived = NOON + timedelta(hours=number)
        await self.insert(new_message(self.inbox, body=new_body(raw, **described), internal_date=arrived))

    async def sort_inbox(self, *order: tuple[SortKey, bool], uids: list[int] | None = None) -> list[int]:
        """Sort INBOX."""
        found = await self.store.messages.sort_uids(self.inbox, order, uids, uid_max=ALL)
        self.assertEqual(found.typecode, "I")
        return list(found)

    # ------------------------------------------------------------ orders

    async def test_sort_orders_messages_by_each_key_and_breaks_ties_by_uid(self) -> None:
        texts = ("base_subject", "sort_from", "sort_to", "sort_cc", "display_from", "display_to")
        for number, word in enumerate(("b", "", "a", "b"), 1):
            await self.insert_numbered(number, sent_at=NOON - timedelta(hours=number), **dict.fromkeys(texts, word))
        for key in TEXT_KEYS:
            self.assertEqual(await self.sort_inbox((key, False)), [2, 3, 1, 4], key)
            self.assertEqual(await self.sort_inbox((key, True)), [1, 4, 3, 2], key)
        self.assertEqual(await self.sort_inbox((SortKey.SIZE, True)), [4, 3, 2, 1])
        self.assertEqual(await self.sort_inbox((SortKey.ARRIVAL, False)), [1, 2, 3, 4])
        self.assertEqual(await self.sort_inbox((SortKey.DATE, False)), [4, 3, 2, 1])
        self.assertEqual(await self.sort_inbox((SortKey.SUBJECT, False), (SortKey.DATE, False)), [2, 3, 4, 1])

    async def test_sort_by_date_uses_the_arrival_time_if_the_date_header_is_missing(self) -> None:
        await self.insert_numbered(1, sent_at=None)
        await self.insert_numbered(2, sent_at=NOON)
        self.assertEqual(await self.sort_inbox((SortKey.DATE, False)), [2, 1])

    async def test_sort_by_subject_uses_the_ascii_casemap_order(self) -> None:
        for number, word in enumerate(("б", "a_", "ab", "a[", "ä", "Z".lower(), "9"), 1):
            await self.insert_numbered(number, base_subject=word)
        self.assertEqual(await self.sort_inbox((SortKey.SUBJECT, False)), [7, 3, 4, 2, 6, 5, 1])

    async def test_sorting_a_list_of_uids_skips_those_that_do_not_exist(self) -> None:
        for number in (1, 2, 3):
            await self.insert_numbered(number)
        self.assertEqual(await self.sort_inbox((SortKey.SIZE, True), uids=[1, 3, 900]), [3, 1])
        self.assertEqual(await self.sort_inbox((SortKey.SIZE, True), uids=[]), [])
        found = await self.store.messages.sort_uids(self.inbox, ((SortKey.SIZE, True),), None, uid_max=2)
        self.assertEqual(list(found), [2, 1])
        found = await self.store.messages.sort_uids(MailboxId(9999), ((SortKey.SUBJECT, True),), None, uid_max=2)
        self.assertEqual(list(found), [])

    # ------------------------------------------------------------ threads

    async def read_thread_rows(self, uids: list[int] | None = None, *, after: int = 0, limit: int = 100) -> Any:
        """Return the data for threads of INBOX."""
        return await self.store.messages.read_thread_rows(self.inbox, uids, after=after, uid_max=ALL, limit=limit)

    async def test_database_returns_the_header_fields_that_threading_needs(self) -> None:
        await self.insert_numbered(1, message_id="a@b", sent_at=NOON, subject="x", base_subject="x")
        await self.insert_numbered(
            2, message_id=None, references=("a@b", "c@d"), sent_at=None, subject="Re: X\ty", base_subject="x y"
        )
        rows = await self.read_thread_rows()
        second = NOON + timedelta(hours=2)
        self.assertEqual(list(rows.uids), [1, 2])
        self.assertEqual(rows.ids, b"a@b\0a@b<c@d<")
        self.assertEqual(rows.subjects, b"x\0x y")
        self.assertEqual(rows.marked_subjects, b"\0Re: X\ty")
        self.assertEqual(rows.sent_times[1] - rows.sent_times[0], 7_200_000_000)
        self.assertEqual(rows.arrival_times[1], rows.sent_times[1])
        self.assertEqual(rows.arrival_times[1] - rows.arrival_times[0], 3_600_000_000)
        self.assertEqual((second - NOON).seconds * 1_000_000, rows.arrival_times[1] - rows.sent_times[0])

    async def test_database_paginates_the_message_data_that_threading_needs(self) -> None:
        for number in range(1, 6):
            await self.insert_numbered(number)
        self.assertEqual(list((await self.read_thread_rows(after=1, limit=2)).uids), [2, 3])
        self.assertEqual(list((await self.read_thread_rows([1, 4, 900])).uids), [1, 4])
        nothing = await self.read_thread_rows(after=5)
        self.assertEqual((list(nothing.uids), nothing.ids, list(nothing.sent_times)), ([], b"", []))

    async def test_threading_uses_only_the_first_and_last_ids_of_a_long_references_header(self) -> None:
        await self.insert_numbered(1, message_id="m@x", references=tuple(f"{n}@x" for n in range(500)))
        *ids, own = (await self.read_thread_rows()).ids.decode().split("<")
        self.assertEqual(own, "m@x")
        self.assertEqual((ids[0], ids[1], ids[-1], len(ids)), ("0@x", "401@x", "499@x", REFERENCES_MAX))

    # ------------------------------------------------------------ several mailboxes

    async def search_mailboxes(self, *steps: keys.Step) -> dict[MailboxId, list[int]]:
        """Search INBOX and Work."""
        matches = {}
        for mailbox in (self.inbox, self.work):
            found = await self.store.messages.search(
                mailbox, keys.SearchCriteria(steps), recent_from=Uid(1), uid_max=99
            )
            self.assertEqual(list(found.undecided), [])
            matches[mailbox] = list(found.uids)
        return {mailbox: uids for mailbox, uids in matches.items() if uids}

    async def test_database_search_can_match_by_timestamp_and_by_object_id(self) -> None:
        await self.insert_numbered(1)
        await self.insert_numbered(2)
        arrived = NOON + timedelta(hours=2)
        self.assertEqual(await self.search_mailboxes(keys.ArrivalCriterion(arrived, later=True)), {self.inbox: [2]})
        self.assertEqual(await self.search_mailboxes(keys.ArrivalCriterion(arrived, later=False)), {self.inbox: [1, 2]})
        second = timedelta(seconds=1)
        self.assertEqual(
            await self.search_mailboxes(keys.ArrivalCriterion(arrived - second, later=False)), {self.inbox: [1]}
        )
        saved = keys.DateCriterion(keys.SearchDateKind.SAVED, keys.SearchRelation.BEFORE, NOON.date())
        self.assertEqual(
            await self.search_mailboxes(saved, keys.NotOperator(), saved, keys.OrOperator(2)), {self.inbox: [1, 2]}
        )
        rows = await self.store.messages.fetch(self.inbox, [1], FetchWant.EMAIL | FetchWant.THREAD)
        email, thread = rows[0].email, rows[0].thread
        self.assertEqual(
            await self.search_mailboxes(keys.ObjectIdCriterion(keys.ObjectIdKind.EMAIL, email)), {self.inbox: [1]}
        )
        self.assertEqual(
            await self.search_mailboxes(keys.ObjectIdCriterion(keys.ObjectIdKind.THREAD, thread)), {self.inbox: [1]}
        )
        self.assertEqual(await self.search_mailboxes(keys.ObjectIdCriterion(keys.ObjectIdKind.THREAD, None)), {})

    # ------------------------------------------------------------ cached columns

    async def read_column(self, name: ColumnName, *, after: int = 0, limit: int = 100) -> Any:
        """Return a cached column of INBOX."""
        return await self.store.messages.read_search_column(self.inbox, name, after=after, uid_max=ALL, limit=limit)

    async def test_database_distinguishes_a_complete_cc_header_from_a_truncated_or_missing_one(self) -> None:
        await self.insert_numbered(1, fields={"cc": "zoë\nann", "x": ""})
        await self.insert_numbered(2, fields={})
        await self.insert_numbered(3, fields={"cc": "cut"}, text_complete=False)
        await self.insert_numbered(4, fields={}, text_complete=False)
        found = await self.read_column("cc")
        self.assertEqual(list(found.uids), [1, 2, 3, 4])
        self.assertEqual(found.kinds, bytes((PRESENT, ABSENT, PARTLY_PRESENT, UNSURE)))
        self.assertEqual([text.decode() for text in found.texts], ["zoë\nann", "", "cut", ""])
        self.assertEqual((await self.read_column("x")).kinds[:2], bytes((PRESENT, ABSENT)))

    async def test_database_returns_the_dates_or_sizes_of_all_messages_of_a_mailbox_in_one_call(self) -> None:
        await self.insert_numbered(1, sent_day=date(2026, 3, 4))
        await self.insert_numbered(2, sent_day=None)
        arrived = [int((NOON + timedelta(hours=n)).timestamp()) * 1_000_000 for n in (1, 2)]
        self.assertEqual(list((await self.read_column(NumberColumn.ARRIVAL_TIME)).values), arrived)
        day = (date(2026, 3, 4) - date(1970, 1, 1)).days
        self.assertEqual(list((await self.read_column(NumberColumn.SENT_DAY)).values), [day, NO_SENT_DAY])
        rows = await self.store.messages.fetch(self.inbox, [1, 2], FetchWant.SIZE | FetchWant.SAVE_DATE)
        self.assertEqual(list((await self.read_column(NumberColumn.SIZE)).values), [row.size for row in rows])
        saved = [row.save_date.timestamp() for row in rows if row.save_date is not None]
        for got, expected in zip((await self.read_column(NumberColumn.SAVE_TIME)).values, saved, strict=True):
            self.assertAlmostEqual(got / 1_000_000, expected, places=3)

    async def test_database_returns_the_subjects_or_other_sort_keys_of_all_messages_in_one_call(self) -> None:
        texts = ("base_subject", "sort_from", "sort_to", "sort_cc", "display_from", "display_to")
        await self.insert_numbered(1, sent_at=NOON, **{text: f"{text} é" for text in texts})
        await self.insert_numbered(2, sent_at=None, **dict.fromkeys(texts, ""))
        for key, text in zip(TEXT_KEYS, texts, strict=True):
            found = await self.read_column(key)
            self.assertEqual((list(found.uids), list(found.texts)), ([1, 2], [f"{text} é".encode(), b""]), key)
            self.assertEqual(found.kinds, bytes((PRESENT, PRESENT)))
            self.assertEqual(list((await self.read_column(key, after=2)).uids), [])
        moments = [int(at.timestamp()) * 1_000_000 for at in (NOON, NOON + timedelta(hours=2))]
        self.assertEqual(list((await self.read_column(NumberColumn.SENT_TIME)).values), moments)

    async def test_database_returns_the_subjects_and_sizes_of_messages_page_by_page(self) -> None:
        for number in (1, 2, 3):
            await self.insert_numbered(number)
        for name in ("subject", NumberColumn.SIZE):
            self.assertEqual(list((await self.read_column(name, after=1, limit=1)).uids), [2])
            self.assertEqual(list((await self.read_column(name, after=3)).uids), [])
