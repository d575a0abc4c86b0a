"""The contract of `DescriptionStore`: outdated descriptions are replaced, and nothing else changes."""

from array import array

import attrs

from sora.core.ids import BodyId, MailboxId, ThreadId, Uid
from sora.core.mailbox.flags import FLAGGED, FlagChangeMode
from sora.core.processes.events import DescriptionsChanged, FeedEvent, MailboxChanged, MailboxFeedEvent
from sora.core.search import criteria as keys
from sora.core.search.ordering import SortKey
from sora.core.search.signature_tables import build_segment
from sora.core.search.signatures import find_needle_places
from sora.mime.description import VERSION, BodyDescription
from sora.storage.interfaces.descriptions import DescribingTurn
from sora.storage.interfaces.model import FetchWant, NewMailbox
from tests.contract.base import HASH
from tests.contract.mail import make_test_description, message, new_body, new_message
from tests.contract.store_cases import BlockingStoreCase
from tests.support.notices import MARK

OLD = VERSION - 1
EVERYTHING = (
    FetchWant.ENVELOPE
    | FetchWant.STRUCTURE
    | FetchWant.PLAIN_STRUCTURE
    | FetchWant.HEADER
    | FetchWant.PREVIEW
    | FetchWant.THREAD
    | FetchWant.EMAIL
    | FetchWant.INTERNAL_DATE
)


class DescriptionsTests(BlockingStoreCase):
    """Bodies in INBOX with descriptions of an earlier version."""

    async def insert_outdated(self, raw: bytes, **changed: object) -> int:
        """Insert a message with a description of an earlier version."""
        inserted = await self.insert(new_message(self.inbox, body=new_body(raw, version=OLD, **changed)))
        return inserted[0].uid

    async def list_outdated_ids(self, after: int = 0, limit: int = 100) -> list[int]:
        """Return the ids of outdated bodies."""
        found = await self.store.descriptions.list_outdated(VERSION, after=BodyId(after), limit=limit)
        return [ref.id for ref in found.bodies]

    async def renew(self, *new: BodyDescription) -> int:
        """Replace the descriptions of the first outdated bodies."""
        return await self.store.descriptions.replace_descriptions(
            list(zip(map(BodyId, await self.list_outdated_ids()), new, strict=False))
        )

    async def search_inbox(self, step: keys.Step) -> list[int]:
        """Search INBOX by one criterion."""
        criteria = keys.SearchCriteria((step,))
        return list((await self.store.messages.search(self.inbox, criteria, recent_from=Uid(1), uid_max=99)).uids)

    async def test_fetch_and_search_return_the_new_data_after_a_message_is_reparsed(self) -> None:
        raw, other = message("m?ller", text="x"), message("n", text="z")
        uid, second = (
            await self.insert_outdated(raw, preview="x", body_text="old words"),
            await self.insert_outdated(other),
        )
        await self.change([uid], FlagChangeMode.ADD, FLAGGED, ["$Mine"])
        before = await self.open_mailbox()
        had = await self.fetch_row(uid, EVERYTHING)
        new = make_test_description(
            raw,
            **{
                "envelope": b'("new")',
                "structure": b'("a" "b")',
                "plain_structure": b'("c")',
                "preview": "ü",
                "subject": "zz",
            },
            **{"base_subject": "zz", "body_text": "new words", "thread": ThreadId(17), "message_id": "m@x"},
            fields={"subject": "müller", "from": "ü"},
        )
        self.assertEqual(await self.renew(new), 1)
        row = await self.fetch_row(uid, EVERYTHING)
        self.assertEqual(
            (row.envelope, row.structure, row.plain_structure), (new.envelope, new.structure, new.plain_structure)
        )
        self.assertEqual((row.preview, row.thread), ("ü", 17))
        self.assertEqual((row.email, row.internal_date, row.header), (had.email, had.internal_date, had.header))
        self.assertEqual(await self.search_inbox(keys.TextCriterion(keys.SearchField.SUBJECT, "müller")), [uid])
        self.assertEqual(await self.search_inbox(keys.TextCriterion(keys.SearchField.BODY, "old words")), [])
        self.assertEqual(await self.search_inbox(keys.TextCriterion(keys.SearchField.BODY, "new words")), [uid])
        self.assertEqual(await self.search_inbox(keys.ObjectIdCriterion(keys.ObjectIdKind.THREAD, 17)), [uid])
        order = await self.store.messages.sort_uids(self.inbox, ((SortKey.SUBJECT, False),), None, uid_max=99)
        self.assertEqual(list(order), [second, uid])
        threading = await self.store.messages.read_thread_rows(self.inbox, None, after=0, uid_max=99, limit=9)
        self.assertTrue(threading.ids.startswith(b"m@x"))
        # UIDs, flags and MODSEQs are unchanged.
        after = await self.open_mailbox()
        self.assertEqual(after.mailbox, before.mailbox)
        self.assertEqual(after.columns, before.columns)

    async def test_only_a_newer_parser_version_may_replace_the_stored_description_of_a_body(self) -> None:
        raw = message("a")
        (done,) = await self.insert(new_message(self.inbox, raw))
        assert done.body is not None
        self.assertEqual(await self.list_outdated_ids(), [])
        worse = make_test_description(raw, preview="worse", version=VERSION)
        self.assertEqual(
            await self.store.descriptions.replace_descriptions([(done.body.id, worse), (BodyId(10**9), worse)]), 0
        )
        self.assertNotEqual((await self.fetch_row(done.uid, FetchWant.PREVIEW)).preview, "worse")
        better = attrs.evolve(worse, preview="better", version=VERSION + 1)
        self.assertEqual(await self.store.descriptions.replace_descriptions([(done.body.id, better)]), 1)
        self.assertEqual((await self.fetch_row(done.uid, FetchWant.PREVIEW)).preview, "better")

    async def test_storing_the_same_body_again_does_not_overwrite_its_preview_and_thread_id(self) -> None:
        raw = message("again")
        first = await self.insert_outdated(raw, preview="old", thread=ThreadId(1))
        new = {"preview": "new", "thread": ThreadId(2)}
        (again,) = await self.insert(new_message(self.work, body=new_body(raw, **new)))
        for preview, thread in (("old", 1), ("new", 2)):
            for mailbox, uid in ((self.inbox, first), (self.work, again.uid)):
                row = await self.fetch_row(uid, FetchWant.PREVIEW | FetchWant.THREAD, mailbox=mailbox)
                self.assertEqual((row.preview, row.thread), (preview, thread))
            await self.renew(make_test_description(raw, **new))
        # A node of the older release inserts its own description, but the newer one stays.
        (third,) = await self.insert(
            new_message(self.work, body=new_body(raw, preview="old", thread=ThreadId(1), version=OLD))
        )
        row = await self.fetch_row(third.uid, FetchWant.PREVIEW | FetchWant.THREAD, mailbox=self.work)
        self.assertEqual((row.preview, row.thread), ("new", 2))
        self.assertEqual(await self.list_outdated_ids(), [])

    async def test_bodies_that_need_reparsing_can_be_listed_page_by_page(self) -> None:
        for number in range(5):
            await self.insert_outdated(message(f"{number}"))
        other = await self.store.accounts.create("bob@example.org", HASH, (NewMailbox("INBOX"),))
        theirs = (await self.store.mailboxes.find(other, "INBOX")).id
        raw = message("shared")
        await self.insert(
            new_message(theirs, body=new_body(raw, version=OLD)),
            new_message(self.inbox, body=new_body(raw, version=OLD)),
        )
        found = await self.list_outdated_ids()
        self.assertEqual((len(found), found), (6, sorted(found)))
        self.assertEqual(await self.list_outdated_ids(limit=2), found[:2])
        self.assertEqual(await self.list_outdated_ids(after=found[1]), found[2:])
        end = await self.store.descriptions.list_outdated(VERSION, after=BodyId(found[-1]), limit=2)
        self.assertEqual((end.bodies, end.upto), ([], None))
        of_account = await self.store.descriptions.list_outdated(VERSION, after=BodyId(0), limit=9, account=other)
        self.assertEqual([ref.id for ref in of_account.bodies], found[-1:])
        self.assertEqual(await self.store.descriptions.count_outdated(VERSION), 6)
        self.assertEqual(await self.store.descriptions.count_outdated(VERSION, account=other), 1)

    async def test_second_node_resumes_reparsing_where_the_first_node_stopped(self) -> None:
        uid = await self.insert_outdated(message("a"))
        (newest,) = await self.list_outdated_ids()
        take = self.store.descriptions.take_turn
        self.assertEqual(
            await take(VERSION, "one", lease=60.0, done=BodyId(0)), DescribingTurn(BodyId(0), BodyId(newest))
        )
        self.assertIsNone(await take(VERSION, "two", lease=60.0, done=BodyId(0)))
        self.assertEqual(
            await take(VERSION, "one", lease=0.0, done=BodyId(7)), DescribingTurn(BodyId(7), BodyId(newest))
        )
        turn = await take(VERSION, "two", lease=60.0, done=BodyId(0))
        self.assertEqual(turn and turn.after, 7)
        self.assertIsNone(await take(VERSION, "one", lease=60.0, done=BodyId(0)))
        self.assertIsNotNone(await take(VERSION, "one", lease=60.0, done=BodyId(0), urgent=True))
        self.assertIsNone(await take(VERSION, "two", lease=60.0, done=BodyId(0)))
        self.assertEqual(uid, 1)

    async def test_reparsing_a_message_sends_a_notification_that_invalidates_caches(self) -> None:
        raw = message("a")
        await self.insert_outdated(raw, body_text="old")
        heard: list[tuple[MailboxId, type[FeedEvent]]] = []

        def record_event(event: FeedEvent) -> None:
            if isinstance(event, MailboxFeedEvent) and event.mailbox != MARK:
                heard.append((event.mailbox, type(event)))

        await self.wait_for_notices()
        self.addCleanup(self.store.feed.subscribe_to_all(record_event))
        await self.renew(make_test_description(raw, body_text="new"))
        other = message("b")
        await self.insert(new_message(self.work, body=new_body(other, version=OLD)))
        # The searchable text is the same, but FETCH results differ.
        await self.renew(make_test_description(other, preview="new"))
        await self.wait_for_notices()
        self.assertEqual(
            heard, [(self.inbox, DescriptionsChanged), (self.work, MailboxChanged), (self.work, DescriptionsChanged)]
        )

    async def add_segment(self, uids: list[int], text: bytes) -> None:
        """Add a segment of messages that all have the same text."""
        bits = build_segment(text * len(uids), [len(text)] * len(uids))
        await self.store.text_indexes.add_segment(self.inbox, uids[0] - 1, array("I", uids), bits)

    async def read_indexed_uids(self, text: str) -> list[int]:
        """Return the UIDs in the index of INBOX."""
        return [
            uid
            for rows in await self.store.text_indexes.read_rows(
                self.inbox, find_needle_places(text), creates_missing=True
            )
            for uid in rows.uids
        ]

    async def test_reparsing_removes_a_message_from_the_search_index_if_its_text_changed(self) -> None:
        raws = [message(f"{number}") for number in range(6)]
        uids = [await self.insert_outdated(raw, body_text="before") for raw in raws]
        await self.read_indexed_uids("any")
        for start in (0, 2, 4):
            await self.add_segment(uids[start : start + 2], b"before")
        self.assertEqual(await self.read_indexed_uids("before"), uids)
        same = [make_test_description(raw, body_text="before") for raw in raws]
        await self.renew(same[0], make_test_description(raws[1], body_text="afterwards"))
        self.assertNotIn(uids[1], await self.read_indexed_uids("afterwards"))

    async def test_text_index_discards_a_pending_update_if_a_message_is_reparsed_during_indexing(self) -> None:
        raws = [message(f"{number}") for number in range(2)]
        uids = [await self.insert_outdated(raw, body_text="before") for raw in raws]
        await self.read_indexed_uids("any")
        self.assertEqual(await self.store.text_indexes.claim_mailbox(messages=2, lease=60.0), (self.inbox, 0))
        await self.renew(make_test_description(raws[1], body_text="afterwards"))
        await self.add_segment(uids, b"before")
        self.assertEqual(await self.read_indexed_uids("afterwards"), [])
