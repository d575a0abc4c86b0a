"""The contract of `MailboxStore`."""

from sora.core import limits
from sora.core.errors import (
    LimitReached,
    MailboxExists,
    MailboxHasChildren,
    MailboxNameInvalid,
    NoSuchMailbox,
    SpecialUseTaken,
)
from sora.core.ids import MailboxId, ModSeq
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.processes.events import FeedEvent, MailboxInvalidated
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import FIRST, HASH
from tests.contract.mail import message, new_message
from tests.contract.store_cases import BlockingStoreCase


class MailboxesTests(BlockingStoreCase):
    """The tree of mailboxes, subscriptions, opening, and changes."""

    async def list_names(self) -> list[str]:
        """Return the names of the account's mailboxes."""
        return [row.name for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes]

    # ------------------------------------------------------------ rows

    async def test_new_mailbox_is_empty_and_has_uidnext_1(self) -> None:
        row = await self.read_row()
        self.assertEqual((row.messages, row.unseen, row.deleted, row.size, row.deleted_size, row.recent), (0,) * 6)
        self.assertEqual((row.uid_next, row.keywords, row.subscribed), (1, (), True))
        self.assertGreaterEqual(row.highest_modseq, 1)
        self.assertGreaterEqual(row.uid_validity, 1)

    async def test_list_of_mailboxes_is_sorted_by_name_and_includes_the_number_of_messages(self) -> None:
        new = new_message(self.inbox, message(text="x" * 50))
        await self.insert(new, new_message(self.inbox, flags=SEEN | DELETED))
        listing = await self.store.mailboxes.read_listing(self.account)
        self.assertEqual([row.name for row in listing.mailboxes], ["INBOX", "Sent", "Work"])
        inbox = listing.mailboxes[0]
        self.assertEqual((inbox.messages, inbox.unseen, inbox.deleted), (2, 1, 1))
        self.assertEqual(inbox.size - inbox.deleted_size, new.body.size)
        self.assertEqual(listing.mailboxes[1].special_use, "\\Sent")

    async def test_accounts_do_not_see_each_others_mailboxes(self) -> None:
        bob = await self.store.accounts.create("bob@example.org", HASH, FIRST[:1])
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.find(bob, "Work")
        self.assertEqual(len((await self.store.mailboxes.read_listing(bob)).mailboxes), 1)

    async def test_finding_or_opening_an_unknown_mailbox_raises_no_such_mailbox(self) -> None:
        for attempt in (self.store.mailboxes.find, self.open_without_claim):
            with self.assertRaises(NoSuchMailbox):
                await attempt(self.account, "Nowhere")

    async def test_cached_mailbox_row_is_never_stale_after_a_delivery(self) -> None:
        mailboxes = self.store.mailboxes
        self.assertIsNone(mailboxes.find_cached_row(self.account, "Nowhere"))
        for flags in (SEEN, 0):
            await self.insert(new_message(self.inbox, flags=flags))
            self.assertIn(mailboxes.find_cached_row(self.account, "INBOX"), (None, await self.read_row()))
            for _ in range(2):
                found = await self.read_row()
            self.assertIn(mailboxes.find_cached_row(self.account, "INBOX"), (None, found))

    def open_without_claim(self, account, name):
        """Open a mailbox without claiming its recent messages."""
        return self.store.mailboxes.open(account, name, claim_recent=False)

    # ------------------------------------------------------------ UIDs adopted from another server

    async def test_import_can_set_the_uidvalidity_and_uidnext_of_an_empty_mailbox(self) -> None:
        before = await self.read_row()
        heard: list[FeedEvent] = []
        self.addCleanup(self.store.feed.subscribe(self.inbox, heard.append))
        self.assertTrue(await self.store.mailboxes.adopt_uid_numbering(self.inbox, 1_234, 40))
        await self.wait_for_notices()
        self.assertIn(MailboxInvalidated(self.inbox), heard)
        row = await self.read_row()
        self.assertEqual((row.uid_validity, row.uid_next, row.recent, row.id), (1_234, 40, 0, before.id))
        self.assertGreater(row.highest_modseq, before.highest_modseq)
        (first,) = await self.insert(new_message(self.inbox))
        self.assertEqual((first.uid_validity, first.uid, first.mailbox), (1_234, 40, self.inbox))
        self.assertEqual((await self.read_row()).recent, 1)

    async def test_import_never_changes_uidvalidity_of_a_non_empty_mailbox(self) -> None:
        await self.fill(2)
        before = await self.read_row()
        self.assertFalse(await self.store.mailboxes.adopt_uid_numbering(self.inbox, before.uid_validity + 5, 100))
        self.assertEqual(await self.read_row(), before)
        self.assertTrue(await self.store.mailboxes.adopt_uid_numbering(self.inbox, before.uid_validity, 100))
        self.assertTrue(await self.store.mailboxes.adopt_uid_numbering(self.inbox, before.uid_validity, 50))
        after = await self.read_row()
        self.assertEqual(after.uid_next, 100)
        # MODSEQs have advanced on the other server.
        self.assertGreater(after.highest_modseq, before.highest_modseq)
        uids = (await self.insert(new_message(self.inbox)))[0].uid
        self.assertGreater((await self.open_mailbox()).columns.modseqs[-1], after.highest_modseq, uids)
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.adopt_uid_numbering(MailboxId(987_654), 7, 1)

    async def test_replacing_the_uidvalidity_is_refused_if_new_mail_has_arrived_meanwhile(self) -> None:
        outdated = await self.read_row()
        await self.fill(2)
        validity = outdated.uid_validity + 5_000
        self.assertFalse(await self.store.mailboxes.replace_uid_validity(outdated, validity, 100))
        self.assertTrue(await self.store.mailboxes.replace_uid_validity(await self.read_row(), validity, 100))
        (new,) = await self.insert(new_message(self.inbox))
        self.assertEqual((new.uid_validity, list((await self.open_mailbox()).columns.uids)), (validity, [1, 2, 100]))
        self.assertGreater((await self.store.mailboxes.create(self.account, NewMailbox("Next"))).uid_validity, validity)

    async def import_mailboxes(self, *names: str) -> None:
        """Create mailboxes that all have the UIDVALIDITY 14."""
        for name in names:
            row = await self.store.mailboxes.create(self.account, NewMailbox(name))
            await self.store.mailboxes.adopt_uid_numbering(row.id, 14, 1)

    async def assert_rename_is_refused(self, old: str, new: str) -> None:
        with self.assertRaises(MailboxNameInvalid) as refusal:
            await self.store.mailboxes.rename(self.account, old, new)
        self.assertIn("mail programs would confuse", str(refusal.exception))
        self.assertEqual((await self.read_row(old)).name, old)

    async def test_imported_mailbox_can_take_its_own_former_name_but_not_that_of_another(self) -> None:
        await self.import_mailboxes("A", "B")
        for old, new in (("A", "C"), ("C", "A"), ("A", "D")):
            await self.store.mailboxes.rename(self.account, old, new)
        await self.assert_rename_is_refused("B", "A")
        await self.assert_rename_is_refused("B", "C")
        await self.store.mailboxes.rename(self.account, "Work", "A")

    async def test_rename_is_refused_if_a_mailbox_below_would_be_confused_with_a_deleted_one(self) -> None:
        await self.import_mailboxes("A/Sub", "Work/Sub")
        for name in ("A/Sub", "A"):
            await self.store.mailboxes.delete(self.account, name, self.actor)
        await self.assert_rename_is_refused("Work", "A")

    async def test_name_that_was_given_up_while_the_other_imported_mailbox_was_deleted_counts_too(self) -> None:
        await self.import_mailboxes("A", "B")
        await self.store.mailboxes.delete(self.account, "B", self.actor)
        await self.store.mailboxes.rename(self.account, "A", "Old")
        await self.import_mailboxes("B")
        await self.assert_rename_is_refused("B", "A")
        # The second B has taken the place of the first.
        for old, new in (("B", "C"), ("C", "B")):
            await self.store.mailboxes.rename(self.account, old, new)

    # Covers V9 of docs/develop/test-cases.md.
    async def test_recreating_an_imported_mailbox_gives_it_a_greater_uidvalidity(self) -> None:
        validity = (await self.read_row()).uid_validity + 100_000_000
        self.assertTrue(await self.store.mailboxes.adopt_uid_numbering(self.work, validity, 1))
        self.assertFalse(
            await self.store.mailboxes.adopt_uid_numbering(self.work, limits.UID_VALIDITY_ADOPTED_MAX + 1, 1)
        )
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        again = await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        self.assertGreater(again.uid_validity, validity)

    # ------------------------------------------------------------ create and delete

    async def test_creating_a_mailbox_creates_its_missing_parents(self) -> None:
        row = await self.store.mailboxes.create(self.account, NewMailbox("A/B/C", subscribed=True))
        self.assertEqual((row.name, row.subscribed), ("A/B/C", True))
        self.assertEqual(await self.list_names(), ["A", "A/B", "A/B/C", "INBOX", "Sent", "Work"])
        self.assertFalse((await self.read_row("A/B")).subscribed)

    async def test_special_use_attribute_is_held_by_only_one_mailbox(self) -> None:
        before = await self.list_names()
        with self.assertRaises(SpecialUseTaken):
            await self.store.mailboxes.create(self.account, NewMailbox("Post/Sent", "\\Sent"))
        self.assertEqual(await self.list_names(), before)
        row = await self.store.mailboxes.create(self.account, NewMailbox("Old", "\\Archive"))
        self.assertEqual(row.special_use, "\\Archive")
        await self.store.mailboxes.delete(self.account, "Old", self.actor)
        await self.store.mailboxes.create(self.account, NewMailbox("New", "\\Archive"))

    async def test_special_use_attribute_can_be_moved_from_one_mailbox_to_another(self) -> None:
        use = self.store.mailboxes.set_special_use
        with self.assertRaises(SpecialUseTaken):
            await use(self.work, "\\Sent")
        await use((await self.read_row("Sent")).id, None)
        await use(self.work, "\\Sent")
        await use(self.work, "\\Sent")
        self.assertEqual(
            ((await self.read_row("Sent")).special_use, (await self.read_row("Work")).special_use), (None, "\\Sent")
        )
        with self.assertRaises(NoSuchMailbox):
            await use(MailboxId(987_654), "\\Junk")

    async def test_list_of_mailboxes_includes_the_jmap_sortorder_of_each_mailbox(self) -> None:
        for order in (7, 0, None):
            await self.store.mailboxes.set_sort_order(self.work, order)
            rows = (await self.store.mailboxes.read_listing(self.account)).mailboxes
            self.assertEqual(
                {row.id: row.sort_order for row in rows}, {row.id: None for row in rows} | {self.work: order}
            )
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.set_sort_order(MailboxId(987_654), 1)

    async def test_default_mailboxes_are_created_only_if_inbox_is_the_only_mailbox(self) -> None:
        account = await self.store.accounts.create("new@example.org", HASH, FIRST[:1])
        self.assertTrue((await self.store.accounts.find_login_account("new@example.org")).has_only_inbox)
        wanted = [NewMailbox("INBOX", subscribed=True), NewMailbox("Sent", "\\Sent", subscribed=True), NewMailbox("X")]
        await self.store.mailboxes.create_first_mailboxes(account, wanted)
        found = await self.store.mailboxes.read_listing(account)
        shown = [(row.name, row.special_use, row.subscribed) for row in found.mailboxes]
        self.assertEqual(shown, [("INBOX", None, True), ("Sent", "\\Sent", True), ("X", None, False)])
        self.assertFalse((await self.store.accounts.find_login_account("new@example.org")).has_only_inbox)
        await self.store.mailboxes.delete(account, "X", self.actor)
        await self.store.mailboxes.create_first_mailboxes(account, wanted)
        self.assertEqual(len((await self.store.mailboxes.read_listing(account)).mailboxes), 2)

    async def test_creating_an_existing_mailbox_is_refused(self) -> None:
        with self.assertRaises(MailboxExists):
            await self.store.mailboxes.create(self.account, NewMailbox("Work"))

    async def test_mailbox_names_are_case_sensitive(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("work"))
        self.assertNotEqual((await self.read_row("work")).id, (await self.read_row("Work")).id)

    # Covers L14 of docs/develop/test-cases.md.
    async def test_limit_on_the_number_of_mailboxes_applies_to_create_and_rename(self) -> None:
        mailboxes = self.store.mailboxes
        self.patch(limits, "MAILBOXES_MAX", 4)
        with self.assertRaises(LimitReached):
            await mailboxes.create(self.account, NewMailbox("One/Two"))
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "Work"])
        await mailboxes.create(self.account, NewMailbox("One"))
        with self.assertRaises(LimitReached):
            await mailboxes.create(self.account, NewMailbox("Two"))
        with self.assertRaises(LimitReached):
            await mailboxes.rename_inbox(self.account, "Two", self.actor)
        with self.assertRaises(LimitReached):
            await mailboxes.rename(self.account, "One", "Two/One")
        await mailboxes.rename(self.account, "One", "Two")
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "Two", "Work"])

    # Covers L14 of docs/develop/test-cases.md.
    async def test_account_cannot_subscribe_to_more_mailboxes_than_the_limit(self) -> None:
        mailboxes = self.store.mailboxes
        had = len((await mailboxes.read_listing(self.account)).subscriptions)
        self.patch(limits, "SUBSCRIPTIONS_MAX", had + 1)
        await mailboxes.subscribe(self.account, "one")
        await mailboxes.subscribe(self.account, "one")
        with self.assertRaises(LimitReached):
            await mailboxes.subscribe(self.account, "two")
        await mailboxes.unsubscribe(self.account, "one")
        await mailboxes.subscribe(self.account, "two")

    async def test_mailbox_names_may_contain_sql_and_imap_wildcards_as_ordinary_characters(self) -> None:
        for name in ("50%", "a_b", "a*", "back\\slash", "Entwürfe", "日本"):
            await self.store.mailboxes.create(self.account, NewMailbox(name))
        await self.store.mailboxes.create(self.account, NewMailbox("axb/child"))
        await self.store.mailboxes.delete(self.account, "a_b", self.actor)
        self.assertIn("axb/child", await self.list_names())
        self.assertEqual((await self.read_row("日本")).name, "日本")

    async def test_mailbox_with_children_cannot_be_deleted(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("A/B"))
        with self.assertRaises(MailboxHasChildren):
            await self.store.mailboxes.delete(self.account, "A", self.actor)
        await self.store.mailboxes.delete(self.account, "A/B", self.actor)
        await self.store.mailboxes.delete(self.account, "A", self.actor)
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "Work"])

    async def test_deleted_mailbox_cannot_be_read_or_changed(self) -> None:
        uids = await self.fill(2, self.work)
        self.assertEqual(await self.store.mailboxes.delete(self.account, "Work", self.actor), self.work)
        with self.assertRaises(NoSuchMailbox):
            await self.read_row("Work")
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.read_changes(self.work, ModSeq(0))
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.delete(self.account, "Work", self.actor)
        with self.assertRaises(NoSuchMailbox):
            await self.change(uids, FlagChangeMode.ADD, SEEN, mailbox=self.work)

    # Covers V9 of docs/develop/test-cases.md.
    async def test_recreated_mailbox_has_a_greater_uidvalidity(self) -> None:
        earlier = [(await self.read_row("Work")).uid_validity]
        for _ in range(3):
            await self.store.mailboxes.delete(self.account, "Work", self.actor)
            row = await self.store.mailboxes.create(self.account, NewMailbox("Work"))
            self.assertGreater(row.uid_validity, max(earlier))
            earlier.append(row.uid_validity)
        self.assertNotEqual(row.id, self.work)
        self.assertLess(row.uid_validity, 2**32)

    # ------------------------------------------------------------ rename

    async def test_renaming_a_mailbox_also_renames_its_children_and_keeps_the_messages(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Work/2026/March"))
        await self.store.mailboxes.create(self.account, NewMailbox("Workshop"))
        (uid,) = await self.fill(1, self.work)
        await self.store.mailboxes.rename(self.account, "Work", "Archive/Old")
        names = ["Archive", "Archive/Old", "Archive/Old/2026", "Archive/Old/2026/March", "INBOX", "Sent", "Workshop"]
        self.assertEqual(await self.list_names(), names)
        self.assertEqual((await self.read_row("Archive/Old")).id, self.work)
        self.assertEqual(await self.read_uids("Archive/Old"), [uid])

    async def test_mailbox_can_be_renamed_from_mixed_case_to_upper_case(self) -> None:
        await self.store.mailboxes.rename(self.account, "Work", "WORK")
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "WORK"])

    async def test_mailbox_cannot_be_renamed_to_the_name_of_another_mailbox(self) -> None:
        with self.assertRaises(MailboxExists):
            await self.store.mailboxes.rename(self.account, "Work", "Sent")
        with self.assertRaises(NoSuchMailbox):
            await self.store.mailboxes.rename(self.account, "Nowhere", "Somewhere")
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "Work"])

    async def test_mailbox_cannot_be_moved_below_itself(self) -> None:
        with self.assertRaises(MailboxNameInvalid):
            await self.store.mailboxes.rename(self.account, "Work", "Work/Below")
        self.assertEqual(await self.list_names(), ["INBOX", "Sent", "Work"])

    async def test_old_mailbox_name_stays_subscribed_after_the_mailbox_is_renamed_or_deleted(self) -> None:
        await self.store.mailboxes.rename(self.account, "Sent", "Posted")
        self.assertFalse((await self.read_row("Posted")).subscribed)
        await self.store.mailboxes.subscribe(self.account, "Posted")
        await self.store.mailboxes.delete(self.account, "Posted", self.actor)
        listing = await self.store.mailboxes.read_listing(self.account)
        self.assertEqual(listing.subscriptions, ("INBOX", "Posted", "Sent"))

    async def test_renaming_inbox_moves_its_messages_and_leaves_it_empty(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("INBOX/Child"))
        await self.insert(new_message(self.inbox, flags=SEEN, keywords=("$Label",)), new_message(self.inbox))
        before = await self.read_row()
        await self.store.mailboxes.rename_inbox(self.account, "Old/Inbox", self.actor)
        inbox, old = await self.read_row(), await self.read_row("Old/Inbox")
        self.assertEqual((inbox.id, inbox.messages, inbox.uid_next), (self.inbox, 0, before.uid_next))
        self.assertEqual((old.messages, old.unseen), (2, 1))
        self.assertEqual(await self.read_flags((await self.read_uids("Old/Inbox"))[0], "Old/Inbox"), (SEEN, {"$Label"}))
        self.assertIn("INBOX/Child", await self.list_names())
        with self.assertRaises(MailboxExists):
            await self.store.mailboxes.rename_inbox(self.account, "Work", self.actor)

    # ------------------------------------------------------------ subscriptions

    async def test_nonexistent_mailbox_can_be_subscribed(self) -> None:
        await self.store.mailboxes.subscribe(self.account, "Ghost")
        await self.store.mailboxes.subscribe(self.account, "Ghost")
        self.assertEqual(
            (await self.store.mailboxes.read_listing(self.account)).subscriptions, ("Ghost", "INBOX", "Sent")
        )
        await self.store.mailboxes.unsubscribe(self.account, "Ghost")
        await self.store.mailboxes.unsubscribe(self.account, "Ghost")
        self.assertEqual((await self.store.mailboxes.read_listing(self.account)).subscriptions, ("INBOX", "Sent"))

    # ------------------------------------------------------------ opening

    async def test_opening_a_mailbox_returns_flags_and_modseqs_in_uid_order(self) -> None:
        await self.insert(
            new_message(self.inbox, flags=SEEN),
            new_message(self.inbox, keywords=("$Forwarded", "Important")),
            new_message(self.inbox, flags=FLAGGED | DELETED),
        )
        opened = await self.open_mailbox()
        columns = opened.columns
        self.assertEqual((columns.uids.typecode, columns.flags.typecode, columns.modseqs.typecode), ("I", "B", "Q"))
        self.assertEqual(list(columns.uids), [1, 2, 3])
        self.assertEqual(list(columns.flags), [SEEN, 0, FLAGGED | DELETED])
        self.assertEqual({uid: set(words) for uid, words in columns.keywords.items()}, {2: {"$Forwarded", "Important"}})
        self.assertEqual(max(columns.modseqs), opened.mailbox.highest_modseq)
        self.assertEqual((opened.mailbox.messages, opened.mailbox.uid_next), (3, 4))

    async def test_only_the_first_session_that_selects_a_mailbox_sees_its_messages_as_recent(self) -> None:
        await self.fill(2)
        self.assertEqual((await self.read_row()).recent, 2)
        examined = await self.open_mailbox()
        self.assertEqual(examined.recent_from, 1)
        selected = await self.open_mailbox(claim_recent=True)
        self.assertEqual((selected.recent_from, selected.mailbox.recent), (1, 2))
        await self.fill(1)
        again = await self.open_mailbox(claim_recent=True)
        self.assertEqual((again.recent_from, again.mailbox.recent), (3, 1))
        self.assertEqual((await self.open_mailbox(claim_recent=True)).recent_from, 4)

    async def test_only_one_session_gets_the_recent_flag_of_new_messages(self) -> None:
        await self.fill(3)
        since = (await self.read_row()).highest_modseq
        seen = [
            await self.store.mailboxes.read_changes(self.inbox, since, claim_recent=claim)
            for claim in (False, True, True)
        ]
        self.assertEqual([(one.recent_from, one.mailbox.recent) for one in seen], [(1, 3), (1, 3), (4, 0)])
        self.assertEqual((await self.open_mailbox()).recent_from, 4)
        self.assertEqual((await self.read_row()).recent, 0)

    async def test_message_is_no_longer_recent_once_a_client_has_been_told_of_it(self) -> None:
        await self.fill(2)
        since = (await self.read_row()).highest_modseq
        others = await self.store.mailboxes.read_changes(self.work, ModSeq(0), tells_clients=True)
        self.assertEqual((others.mailbox.id, (await self.read_row()).recent), (self.work, 2))
        await self.store.mailboxes.read_changes(self.inbox, since)
        self.assertEqual((await self.read_row()).recent, 2)
        changes = await self.store.mailboxes.read_changes(self.inbox, since, tells_clients=True)
        self.assertEqual((list(changes.columns.uids), changes.mailbox.highest_modseq), ([], since))
        self.assertEqual(((await self.read_row()).recent, (await self.open_mailbox()).recent_from), (0, 3))

    # ------------------------------------------------------------ changes

    async def test_database_returns_only_the_mailbox_changes_since_the_given_modseq(self) -> None:
        kept, changed, gone = await self.fill(3)
        since = (await self.read_row()).highest_modseq
        await self.change([changed], FlagChangeMode.ADD, FLAGGED)
        await self.change([gone], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        (new,) = await self.fill(1)
        changes = await self.store.mailboxes.read_changes(self.inbox, since)
        self.assertEqual(list(changes.columns.uids), [changed, new])
        self.assertEqual(list(changes.columns.flags), [FLAGGED, 0])
        self.assertEqual((list(changes.vanished), changes.vanished.typecode), ([gone], "I"))
        self.assertEqual(changes.mailbox.highest_modseq, (await self.read_row()).highest_modseq)
        self.assertNotIn(kept, changes.columns.uids)

    async def test_list_of_mailbox_changes_since_the_highest_modseq_is_empty(self) -> None:
        await self.fill(2)
        changes = await self.store.mailboxes.read_changes(self.inbox, (await self.read_row()).highest_modseq)
        self.assertEqual((list(changes.columns.uids), list(changes.vanished)), ([], []))

    async def test_message_is_reported_only_as_vanished_if_it_was_added_and_expunged_since_the_last_sync(self) -> None:
        since = (await self.read_row()).highest_modseq
        uids = await self.fill(2, flags=DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        changes = await self.store.mailboxes.read_changes(self.inbox, since)
        self.assertEqual((list(changes.columns.uids), list(changes.vanished)), ([], uids))

    # ------------------------------------------------------------ vanished messages

    # Covers V6 of docs/develop/test-cases.md.
    async def test_opening_a_mailbox_reports_vanished_uids_since_a_given_modseq(self) -> None:
        uids = await self.fill(5)
        before = (await self.read_row()).highest_modseq
        await self.change(uids[:2], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, uids[:1], self.actor)
        between = (await self.read_row()).highest_modseq
        await self.store.messages.expunge(self.inbox, None, self.actor)
        await self.store.messages.move(self.inbox, uids[3:4], self.work, self.actor)
        for since, gone in ((before, [*uids[:2], uids[3]]), (between, [uids[1], uids[3]])):
            opened = await self.store.mailboxes.open(
                self.account, "INBOX", claim_recent=False, vanished_since=ModSeq(since)
            )
            self.assertEqual(list(opened.earlier_vanished), gone)
            now = opened.mailbox.highest_modseq
            changes = await self.store.mailboxes.read_changes(self.inbox, now, vanished_since=ModSeq(since))
            self.assertEqual((list(changes.earlier_vanished), list(changes.vanished)), (gone, []))
            self.assertTrue(changes.reach.covers_expunges(since))
        self.assertIsNone((await self.open_mailbox()).earlier_vanished)

    async def test_flags_of_a_large_mailbox_are_loaded_page_by_page(self) -> None:
        uids = await self.fill(5)
        await self.change(uids[3:4], FlagChangeMode.ADD, DELETED)
        for most, expected in ((5, uids), (4, [])):
            opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False, messages_max=most)
            self.assertEqual((list(opened.columns.uids), opened.mailbox.messages), (expected, 5))
        page = await self.store.mailboxes.read_flags(self.inbox, after=uids[0], uid_next=uids[4], limit=2)
        self.assertEqual((list(page.uids), list(page.flags)), (uids[1:3], [0, 0]))
        page = await self.store.mailboxes.read_flags(self.inbox, after=uids[2], uid_next=uids[4], limit=2)
        self.assertEqual((list(page.uids), list(page.flags)), (uids[3:4], [DELETED]))
        self.assertEqual(page.modseqs[0], opened.mailbox.highest_modseq)

    # Covers V6 of docs/develop/test-cases.md.
    async def test_query_for_mailbox_changes_returns_all_messages_after_tombstones_are_purged(self) -> None:
        uids = await self.fill(3)
        known = (await self.read_row()).highest_modseq
        await self.change(uids[:1], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        now = (await self.read_row()).highest_modseq
        await self.store.bodies.collect_garbage(grace=0.0, generation=3600.0, limit=100)
        changes = await self.store.mailboxes.read_changes(self.inbox, known, vanished_since=known)
        self.assertEqual((changes.is_complete, list(changes.columns.uids)), (True, uids[1:]))
        self.assertFalse(changes.reach.covers_expunges(known))
        self.assertTrue(changes.reach.covers_changes(known))
        self.assertTrue(changes.reach.covers_expunges(now))
        self.assertFalse((await self.store.mailboxes.read_changes(self.inbox, now)).is_complete)

    async def test_only_imported_mailboxes_have_a_limited_number_of_former_names(self) -> None:
        await self.import_mailboxes("0", "Other")
        count = len((await self.store.mailboxes.read_listing(self.account)).mailboxes)
        self.patch(limits, "MAILBOXES_MAX", count)
        for number in range(count):
            await self.store.mailboxes.rename(self.account, str(number), str(number + 1))
        with self.assertRaises(LimitReached):
            await self.store.mailboxes.rename(self.account, str(count), "Last")
        await self.store.mailboxes.delete(self.account, "Other", self.actor)
        await self.store.mailboxes.rename(self.account, "Work", "Done")
