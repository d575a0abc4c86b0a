"""Everyday commands read a few values of a mailbox's columns, not those of all its messages."""

from array import array
from collections.abc import Iterator
from typing import Any, ClassVar

from sora.core.mailbox import version
from sora.core.mailbox.version import MailboxVersion
from sora.mail.emails import email_columns, email_list
from sora.mail.emails.email_columns import EmailColumns
from tests.budget.counting import MESSAGES
from tests.budget.jmap_budget_case import JmapBudgetTestCase
from tests.budget.round_trip_case import append
from tests.support.long import long_test

ITERATED_MAX = MESSAGES // 3
INDEXED_MAX = MESSAGES
"""Each binary search takes ten of them. Placing an Email by its subject takes several rounds of those."""


class CountingArray(array):
    """An array that counts how many values Python takes from it. Copying a range is no reading."""

    reads: ClassVar[dict[str, int]] = {"iterated": 0, "indexed": 0}

    def __iter__(self) -> Iterator[int]:
        for value in super().__iter__():
            self.reads["iterated"] += 1
            yield value

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return CountingArray(self.typecode, super().__getitem__(index).tobytes())
        self.reads["indexed"] += 1
        return super().__getitem__(index)


def make_counting(value: Any) -> Any:
    return CountingArray(value.typecode, value.tobytes()) if type(value) is array else value


class LargeMailboxTests(JmapBudgetTestCase):
    """The inbox has many blocks and chunks, because these are made small."""

    async def _set_up(self) -> None:
        self.patch(version, "_BLOCK_SIZE", 8)
        self.patch(email_list, "CHUNK_SIZE", 8)
        self.patch(email_columns, "_DEPARTED_MAX", 8)
        self.patch(email_list, "array", CountingArray)
        for kind in (MailboxVersion, EmailColumns):
            self.count_arrays_of(kind)
        await super()._set_up()

    def count_arrays_of(self, kind: Any) -> None:
        original = kind.__init__

        def initialize(instance: Any, *given: Any, **named: Any) -> None:
            original(instance, *map(make_counting, given), **{name: make_counting(named[name]) for name in named})

        self.patch(kind, "__init__", initialize)

    def check_reads(self, what: str, *, is_warm: bool = True) -> None:
        """Check the values that were read since the last call."""
        reads = dict(CountingArray.reads)
        CountingArray.reads.update(iterated=0, indexed=0)
        if is_warm:
            self.assertLess(reads["iterated"], ITERATED_MAX, what)
            self.assertLess(reads["indexed"], INDEXED_MAX * (2 if "subject" in what else 1), what)

    @long_test
    async def test_jmap_counts_and_lists_and_their_changes_do_not_read_all_messages_after_a_change(self) -> None:
        await self.jmap.views._linker._link_remaining_pages(self.world.ids["anna@example.org"])
        _, [mailboxes] = await self.call(("Mailbox/get", {}))
        boxes = {one["name"]: one["id"] for one in mailboxes["list"]}
        inbox = {"filter": {"inMailbox": boxes["INBOX"]}}
        queries = [
            inbox | {"collapseThreads": True},
            {"filter": {"inMailbox": boxes["INBOX"], "notKeyword": "$seen"}, "sort": [{"property": "subject"}]},
        ]
        # The first turn makes the lists and the indexes.
        for turn, changes in enumerate((["arrive"], ["flag", "arrive", "move", "destroy"])):
            for number, query in enumerate(queries):
                for change in changes:
                    _, [page] = await self.call(("Email/query", query | {"limit": 5}))
                    self.check_reads(f"page before {change} in {query}", is_warm=turn > 0 and change != "flag")
                    id = page["ids"][0]
                    if change == "arrive":
                        await self.fill([MESSAGES + 2 * turn + number])
                    elif change == "destroy":
                        await self.call(("Email/set", {"destroy": [id]}))
                    else:
                        patch = (
                            {"keywords/$seen": True} if change == "flag" else {"mailboxIds": {boxes["Archive"]: True}}
                        )
                        await self.call(("Email/set", {"update": {id: patch}}))
                    self.check_reads(change, is_warm=turn > 0)
                    for name, given in (
                        ("Mailbox/get", {}),
                        ("Email/query", query | {"anchor": page["ids"][4], "limit": 5}),
                        ("Email/queryChanges", query | {"sinceQueryState": page["queryState"]}),
                    ):
                        await self.call((name, given))
                        self.check_reads(f"{name} after {change} in {query}", is_warm=turn > 0)

    @long_test
    async def test_changedsince_and_the_expunge_of_one_message_do_not_read_all_messages(self) -> None:
        client = await self.signed_in("SELECT INBOX (CONDSTORE)")
        for turn in range(2):
            answer = b"".join(await client.ask(f"STORE {500 + turn} +FLAGS (\\Flagged)"))
            modseq = int(answer.split(b"MODSEQ (")[1].split(b")")[0])
            lines = await client.ask(f"UID FETCH 1:* (FLAGS) (CHANGEDSINCE {modseq - 1})")
            self.assertEqual(len(lines), 2)
            self.check_reads("CHANGEDSINCE", is_warm=turn > 0)
            await client.ask("STORE 900 +FLAGS.SILENT (\\Deleted)")
            self.assertEqual((await client.ask("EXPUNGE"))[0].strip(), b"* 900 EXPUNGE")
            self.check_reads("EXPUNGE")

    async def test_search_and_fetch_of_flags_look_up_few_messages_after_unannounced_changes(self) -> None:
        client, other = await self.signed_in("SELECT INBOX"), await self.signed_in("SELECT INBOX")
        await other.ask("STORE 500 +FLAGS (\\Flagged \\Deleted Work)")
        await client.ask("NOOP")
        for change in (append(MESSAGES, "INBOX"), "EXPUNGE"):
            await other.ask(change)
            self.check_reads(change, is_warm=False)
            self.assertEqual((await client.ask("SEARCH FLAGGED KEYWORD Work"))[0].strip(), b"* SEARCH 500")
            self.check_reads(f"SEARCH after {change}")
        lines = await client.ask("FETCH 1:* (FLAGS MODSEQ)")
        self.assertIn(b"Work", next(line for line in lines if line.startswith(b"* 500 FETCH")))
        self.assertLess(CountingArray.reads["indexed"], INDEXED_MAX)
