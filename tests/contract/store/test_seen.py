"""The contract for private \\Seen flags in shared mailboxes (`shared_mailboxes.seen_per_user`)."""

import random
from collections.abc import Sequence
from typing import Any

from twisted.internet.defer import Deferred

from sora.config.sharing import SharedMailboxesSection
from sora.core.errors import LimitReached, NoSuchMailbox
from sora.core.ids import AccountId, MailboxId, ModSeq, Uid
from sora.core.limits import KEYWORDS_PER_MESSAGE_MAX
from sora.core.mailbox.flags import ANSWERED, DELETED, FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.core.processes.events import FeedEvent, MailboxChanged
from sora.core.search import criteria as keys
from sora.mail.mailbox.sharing import MailboxSharing
from sora.mail.selected.mailbox_state_cache import MailboxStateCache, OpenMailbox
from sora.mail.selected.message_changer import MessageChanger
from sora.storage.interfaces.model import (
    FlagChange,
    MailboxByName,
    NewMailbox,
    SeenTransfer,
    StoredFlags,
    TransferResult,
)
from tests.contract.base import HASH
from tests.contract.mail import new_message
from tests.contract.store_cases import BlockingStoreCase

UNSEEN = keys.SearchCriteria((keys.FlagCriterion(SEEN, False),))


class SeenTests(BlockingStoreCase):
    """The account shares Work with Bob and Carol, who have private \\Seen flags there."""

    async def setUp(self) -> None:
        await super().setUp()
        self.bob = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX"), NewMailbox("Kept")])
        self.carol = await self.store.accounts.create("carol@example.org", HASH, [NewMailbox("INBOX")])
        for address in ("bob@example.org", "carol@example.org"):
            await self.store.grants.change_rights(
                self.work, address, RightsEdit.REPLACE, parse_rights("lrsw"), negative=False
            )

    # ------------------------------------------------------------ helpers

    async def store_as_reader(
        self,
        uids: Sequence[int],
        flags: int = SEEN,
        change: FlagChangeMode = FlagChangeMode.ADD,
        *,
        reader: AccountId | None = None,
        **more: Any,
    ) -> StoredFlags:
        """Change flags in Work, by default as Bob."""
        request = FlagChange(tuple(uids), change, flags, more.pop("keywords", ()), **more)
        (stored,) = await self.store.messages.store_flags(self.work, [request], reader=reader or self.bob)
        return stored

    async def list_seen_uids(self, reader: AccountId | None, name: str = "Work") -> list[int]:
        """Return the UIDs with \\Seen in a mailbox of the account, as a reader sees it; None is the owner."""
        opened = await self.store.mailboxes.open(self.account, name, claim_recent=False, reader=reader)
        columns = opened.columns
        found = [uid for uid, bits in zip(columns.uids, columns.flags, strict=True) if bits & SEEN]
        # The unseen counters agree with the columns.
        for row in (opened.mailbox, await self.store.mailboxes.find(self.account, name, reader=reader)):
            self.assertEqual(row.unseen, len(columns.uids) - len(found))
        return found

    async def modseqs(self, reader: AccountId | None) -> dict[int, int]:
        """Return the MODSEQs of the messages in Work, as a reader sees them."""
        opened = await self.store.mailboxes.open(self.account, "Work", claim_recent=False, reader=reader)
        return dict(zip(opened.columns.uids, opened.columns.modseqs, strict=True))

    async def read_changed_flags(self, since: int, reader: AccountId | None) -> dict[int, int]:
        """Return the flags of the messages in Work that changed after a MODSEQ, as a reader sees them."""
        columns = (await self.store.mailboxes.read_changes(self.work, ModSeq(since), reader=reader)).columns
        return dict(zip(columns.uids, columns.flags, strict=True))

    async def read_bobs_mailbox(self, name: str) -> tuple[MailboxId, list[int]]:
        """Return the id and the flags of one of Bob's mailboxes."""
        opened = await self.store.mailboxes.open(self.bob, name, claim_recent=False)
        return opened.mailbox.id, list(opened.columns.flags)

    # ------------------------------------------------------------ flags

    # Covers P7 of docs/develop/test-cases.md.
    async def test_per_user_seen_flag_is_invisible_to_the_owner_and_other_users(self) -> None:
        await self.fill(3, self.work)
        stored = await self.store_as_reader([1, 3])
        self.assertTrue(stored.is_changed)
        self.assertEqual(list(stored.columns.flags), [SEEN, SEEN])
        self.assertEqual(list(stored.columns.modseqs), [stored.modseq] * 2)
        for reader, found in ((self.bob, [1, 3]), (self.carol, []), (None, [])):
            self.assertEqual(await self.list_seen_uids(reader), found)
        await self.change([2], FlagChangeMode.ADD, SEEN, mailbox=self.work)
        for reader, found in ((self.bob, [1, 3]), (self.carol, []), (None, [2])):
            self.assertEqual(await self.list_seen_uids(reader), found)

    async def test_flags_other_than_seen_are_the_same_for_all_users_of_a_shared_mailbox(self) -> None:
        await self.fill(2, self.work)
        stored = await self.store_as_reader([1], SEEN | FLAGGED | DELETED, keywords=("Word",))
        self.assertEqual(list(stored.columns.flags), [SEEN | FLAGGED | DELETED])
        self.assertEqual(stored.columns.keywords, {1: ("Word",)})
        self.assertEqual(await self.read_flags(1, "Work"), (FLAGGED | DELETED, {"Word"}))
        row = await self.read_row("Work")
        self.assertEqual((row.unseen, row.deleted, row.keywords), (2, 1, ("Word",)))
        self.assertGreater(row.deleted_size, 0)

    async def test_only_the_seen_flag_is_stored_per_user_in_a_shared_mailbox(self) -> None:
        await self.fill(1, self.work, flags=SEEN | ANSWERED)
        await self.store_as_reader([1])
        stored = await self.store_as_reader([1], FLAGGED, FlagChangeMode.REPLACE)
        self.assertEqual(list(stored.columns.flags), [FLAGGED])
        self.assertEqual(await self.read_flags(1, "Work"), (SEEN | FLAGGED, set()))
        await self.store_as_reader([1], SEEN, FlagChangeMode.REPLACE)
        stored = await self.store_as_reader([1], SEEN | FLAGGED, FlagChangeMode.REMOVE)
        self.assertEqual(list(stored.columns.flags), [0])
        self.assertEqual((await self.list_seen_uids(self.bob), await self.list_seen_uids(None)), ([], [1]))

    async def test_modseq_stays_the_same_if_a_private_seen_flag_is_set_to_its_current_value(self) -> None:
        await self.fill(2, self.work)
        await self.store_as_reader([1])
        before = await self.read_row("Work")
        for uids, change in (
            ([1], FlagChangeMode.ADD),
            ([2], FlagChangeMode.REMOVE),
            ([9], FlagChangeMode.ADD),
            ([], FlagChangeMode.ADD),
        ):
            stored = await self.store_as_reader(uids, SEEN, change)
            self.assertEqual((stored.is_changed, stored.modseq), (False, before.highest_modseq))
        self.assertEqual(await self.read_row("Work"), before)

    async def test_setting_and_then_clearing_a_private_seen_flag_in_one_batch_leaves_it_cleared(self) -> None:
        await self.fill(2, self.work)
        asked = [
            FlagChange((1, 2), FlagChangeMode.ADD, SEEN, ()),
            FlagChange((1,), FlagChangeMode.REMOVE, SEEN | FLAGGED, ()),
        ]
        first, second = await self.store.messages.store_flags(self.work, asked, reader=self.bob)
        self.assertEqual((list(first.columns.flags), list(second.columns.flags)), ([SEEN, SEEN], [0]))
        self.assertEqual(first.modseq, second.modseq)
        self.assertEqual(await self.list_seen_uids(self.bob), [2])

    async def test_refused_flag_change_leaves_the_per_user_seen_flag_unchanged(self) -> None:
        await self.fill(1, self.work)
        before = await self.read_row("Work")
        many = tuple(f"word{n}" for n in range(KEYWORDS_PER_MESSAGE_MAX + 1))
        with self.assertRaises(LimitReached):
            await self.store_as_reader([1], SEEN, keywords=many)
        self.assertEqual((await self.list_seen_uids(self.bob), await self.read_row("Work")), ([], before))
        with self.assertRaises(NoSuchMailbox):
            await self.store.messages.store_flags(
                MailboxId(10**9), [FlagChange((1,), FlagChangeMode.ADD, SEEN, ())], reader=self.bob
            )

    # ------------------------------------------------------------ modseqs

    async def test_per_user_seen_flag_does_not_raise_the_modseq_for_other_users(self) -> None:
        await self.fill(3, self.work)
        before = await self.modseqs(None)
        highest = (await self.read_row("Work")).highest_modseq
        stored = await self.store_as_reader([2])
        self.assertEqual(stored.modseq, highest + 1)
        self.assertEqual(await self.modseqs(self.bob), {**before, 2: highest + 1})
        self.assertEqual(await self.modseqs(self.carol), before)
        self.assertEqual(await self.modseqs(None), before)
        self.assertEqual(await self.read_changed_flags(highest, self.bob), {2: SEEN})
        self.assertEqual(await self.read_changed_flags(highest, self.carol), {})
        self.assertEqual(await self.read_changed_flags(highest, None), {})
        self.assertEqual((await self.read_row("Work")).highest_modseq, highest + 1)

    async def test_clearing_a_private_seen_flag_is_reported_as_a_flag_change(self) -> None:
        await self.fill(2, self.work)
        seen = await self.store_as_reader([1, 2])
        await self.store_as_reader([1], SEEN, FlagChangeMode.REMOVE)
        self.assertEqual(await self.read_changed_flags(seen.modseq, self.bob), {1: 0})
        self.assertEqual(await self.list_seen_uids(self.bob), [2])

    async def test_reader_of_a_shared_mailbox_sees_changes_of_both_private_and_shared_flags(self) -> None:
        await self.fill(4, self.work)
        since = (await self.read_row("Work")).highest_modseq
        await self.store_as_reader([1, 2])
        await self.change([2, 3], FlagChangeMode.ADD, FLAGGED, mailbox=self.work)
        await self.store_as_reader([3])
        await self.fill(1, self.work)
        told = {1: SEEN, 2: SEEN | FLAGGED, 3: SEEN | FLAGGED, 5: 0}
        self.assertEqual(await self.read_changed_flags(since, self.bob), told)
        self.assertEqual(await self.read_changed_flags(since, None), {2: FLAGGED, 3: FLAGGED, 5: 0})
        answers = [
            await self.store.mailboxes.read_changes(self.work, since, vanished_since=ModSeq(1), reader=self.bob),
            await self.store.mailboxes.read_changes(self.work, since, claim_recent=True, reader=self.bob),
        ]
        for answer in answers:
            self.assertEqual(dict(zip(answer.columns.uids, answer.columns.flags, strict=True)), told)
            self.assertEqual(answer.mailbox.unseen, 2)

    async def test_unchangedsince_in_a_shared_mailbox_uses_per_user_modseqs(self) -> None:
        await self.fill(3, self.work)
        known = (await self.store_as_reader([1])).modseq
        await self.store_as_reader([2])
        await self.store_as_reader([3], reader=self.carol)
        stored = await self.store_as_reader([1, 2, 3], FLAGGED, unchanged_since=known)
        self.assertEqual((list(stored.refused_uids), list(stored.columns.uids)), ([2], [1, 3]))
        self.assertEqual(await self.read_flags(2, "Work"), (0, set()))

    async def test_adding_a_keyword_with_unchangedsince_0_fails_if_the_message_already_has_the_keyword(self) -> None:
        await self.fill(2, self.work)
        await self.store_as_reader([1], 0, keywords=("Word",))
        stored = await self.store_as_reader([1, 2], 0, keywords=("word",), unchanged_since=0)
        self.assertEqual((list(stored.refused_uids), list(stored.columns.uids)), ([1], [2]))
        stored = await self.store_as_reader([1, 2], unchanged_since=0)
        self.assertEqual((list(stored.refused_uids), list(stored.columns.uids)), ([1, 2], []))

    # ------------------------------------------------------------ the feed

    async def test_setting_the_seen_flag_in_a_shared_mailbox_notifies_only_the_user_who_set_it(self) -> None:
        self.assertEqual(len(await self.record_work_events(self.fill(1, self.work))), 1)
        events = await self.record_work_events(self.store_as_reader([1]))
        self.assertEqual([event.reader for event in events], [self.bob])
        self.assertTrue(events[0].concerns(self.bob))
        self.assertFalse(events[0].concerns(self.carol) or events[0].concerns(None))
        self.assertEqual(events[0].modseq, (await self.read_row("Work")).highest_modseq)
        events = await self.record_work_events(self.store_as_reader([1], SEEN | FLAGGED, FlagChangeMode.REPLACE))
        self.assertEqual([event.reader for event in events], [None])

    async def record_work_events(self, doing: Any) -> list[MailboxChanged]:
        """Return the events about Work that `doing` causes."""
        heard: list[FeedEvent] = []
        await self.wait_for_notices()
        cancel = self.store.feed.subscribe(self.work, heard.append)
        await doing
        await self.wait_for_notices()
        cancel()
        return [event for event in heard if isinstance(event, MailboxChanged)]

    # ------------------------------------------------------------ arrivals

    async def test_append_to_a_shared_mailbox_sets_the_seen_flag_only_for_the_appending_user(self) -> None:
        (one,) = await self.insert(new_message(self.work, seen_by=self.bob, flags=FLAGGED))
        self.assertEqual((await self.list_seen_uids(self.bob), await self.list_seen_uids(self.carol)), ([one.uid], []))
        self.assertEqual((await self.modseqs(self.bob))[one.uid], one.modseq)
        self.assertEqual(await self.read_flags(one.uid, "Work"), (FLAGGED, set()))
        two = await self.store.messages.insert_all_or_none(
            [new_message(self.work), new_message(self.work, seen_by=self.bob)]
        )
        self.assertEqual(await self.list_seen_uids(self.bob), [one.uid, two[1].uid])

    async def test_imap_replace_in_a_shared_mailbox_does_not_mark_the_message_as_seen_for_others(self) -> None:
        await self.fill(1, self.work)
        await self.store_as_reader([1])
        new = await self.store.messages.replace(self.work, 1, new_message(self.work, seen_by=self.bob), self.actor)
        self.assertEqual((await self.list_seen_uids(self.bob), await self.list_seen_uids(None)), ([new.uid], []))

    # ------------------------------------------------------------ expunges and deletions

    async def test_private_seen_flags_are_removed_when_a_message_is_expunged_or_moved(self) -> None:
        await self.fill(4, self.work)
        await self.store_as_reader([1, 2, 3])
        await self.store_as_reader([1, 3], reader=self.carol)
        await self.store_as_reader([2, 4], DELETED)
        await self.store.messages.expunge(self.work, None, self.actor)
        self.assertEqual((await self.list_seen_uids(self.bob), await self.list_seen_uids(self.carol)), ([1, 3], [1, 3]))
        await self.store.messages.move(self.work, [1], self.inbox, self.actor)
        self.assertEqual((await self.list_seen_uids(self.bob), await self.list_seen_uids(self.carol)), ([3], [3]))
        self.assertEqual(await self.list_seen_uids(None, "INBOX"), [])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_deleting_a_mailbox_removes_its_per_user_seen_flags(self) -> None:
        await self.fill(2, self.work)
        await self.store_as_reader([1])
        await self.store.mailboxes.delete(self.account, "Work", self.actor)
        await self.store.mailboxes.create(self.account, NewMailbox("Work"))
        self.work = (await self.read_row("Work")).id
        await self.fill(2, self.work)
        self.assertEqual(await self.list_seen_uids(self.bob), [])

    async def test_renaming_a_mailbox_keeps_its_per_user_seen_flags(self) -> None:
        await self.fill(2, self.work)
        await self.store_as_reader([2])
        await self.store.mailboxes.rename(self.account, "Work", "Job")
        self.assertEqual(await self.list_seen_uids(self.bob, "Job"), [2])

    # ------------------------------------------------------------ copies

    async def transfer(
        self, source: MailboxId, uids: Sequence[int], target: Any, sight: SeenTransfer, how: str
    ) -> TransferResult:
        """Copy or move messages as Bob."""
        if how == "copy":
            return await self.store.messages.copy(source, uids, target, seen_transfer=sight)
        return await self.store.messages.move(source, uids, target, self.actor, seen_transfer=sight)

    async def test_copy_from_a_shared_mailbox_keeps_the_users_seen_flag(self) -> None:
        for how in ("copy", "move"):
            uids = await self.fill(3, self.work, flags=SEEN)
            await self.store_as_reader(uids[1:2])
            before = await self.read_bobs_mailbox("Kept")
            copied = await self.transfer(
                self.work, uids, MailboxByName(self.bob, "Kept"), SeenTransfer(self.bob, in_source=True), how
            )
            self.assertEqual(list(copied.source_uids), uids)
            found, flags = await self.read_bobs_mailbox("Kept")
            self.assertEqual((copied.mailbox, flags), (found, [*before[1], 0, SEEN, 0]))
            row = await self.store.mailboxes.find(self.bob, "Kept")
            self.assertEqual(row.unseen, sum(not bits & SEEN for bits in flags))

    async def test_copy_into_a_shared_mailbox_sets_the_seen_flag_only_for_the_copying_user(self) -> None:
        own, _ = await self.read_bobs_mailbox("INBOX")
        for how, kept in (("copy", True), ("move", True), ("move", False)):
            seen = (await self.insert(new_message(own, flags=SEEN | FLAGGED)))[0].uid
            unseen = (await self.insert(new_message(own)))[0].uid
            had = await self.list_seen_uids(self.bob)
            sight = SeenTransfer(self.bob, in_target=True, may_set_seen=kept)
            copied = await self.transfer(own, [seen, unseen], self.work, sight, how)
            self.assertEqual(await self.list_seen_uids(self.bob), [*had, copied.target_uids[0]] if kept else had)
            self.assertEqual((await self.list_seen_uids(None), await self.list_seen_uids(self.carol)), ([], []))
            self.assertEqual((await self.read_flags(copied.target_uids[0], "Work"))[0], FLAGGED)
            modseqs = await self.modseqs(self.bob)
            self.assertEqual(modseqs[copied.target_uids[0]], modseqs[copied.target_uids[1]])

    async def test_copy_and_move_within_an_account_keep_the_seen_flags_of_each_user(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Done"))
        done = (await self.read_row("Done")).id
        for how in ("copy", "move"):
            uids = await self.fill(3, self.work)
            await self.change(uids[:1], FlagChangeMode.ADD, SEEN, mailbox=self.work)
            await self.store_as_reader(uids[1:2])
            had = await self.list_seen_uids(self.bob, "Done"), await self.list_seen_uids(None, "Done")
            sight = SeenTransfer(self.bob, in_source=True, in_target=True)
            target = (await self.transfer(self.work, uids, done, sight, how)).target_uids
            self.assertEqual(await self.list_seen_uids(self.bob, "Done"), [*had[0], target[1]])
            self.assertEqual(await self.list_seen_uids(None, "Done"), [*had[1], target[0]])

    # Covers P7 of docs/develop/test-cases.md.
    async def test_copy_between_shared_mailboxes_drops_the_seen_flag_of_the_owner(self) -> None:
        carols = (await self.store.mailboxes.find(self.carol, "INBOX")).id
        uids = await self.fill(2, self.work, flags=SEEN)
        await self.store_as_reader(uids[1:])
        sight = SeenTransfer(self.bob, in_source=True, in_target=True)
        await self.transfer(self.work, uids, carols, sight, "copy")
        opened = await self.store.mailboxes.open(self.carol, "INBOX", claim_recent=False)
        self.assertEqual((list(opened.columns.flags), opened.mailbox.unseen), ([0, 0], 2))
        opened = await self.store.mailboxes.open(self.carol, "INBOX", claim_recent=False, reader=self.bob)
        self.assertEqual((list(opened.columns.flags), opened.mailbox.unseen), ([0, SEEN], 1))

    async def test_copy_and_move_keep_the_private_seen_flags_of_a_shared_mailbox(self) -> None:
        uids = await self.fill(2, self.work)
        await self.store_as_reader(uids[:1])
        sight = SeenTransfer(self.bob, in_source=True, in_target=True)
        copied = await self.transfer(self.work, uids, self.work, sight, "copy")
        self.assertEqual(await self.list_seen_uids(self.bob), [uids[0], copied.target_uids[0]])
        moved = await self.transfer(self.work, uids, self.work, sight, "move")
        self.assertEqual(await self.list_seen_uids(self.bob), [copied.target_uids[0], moved.target_uids[0]])
        nothing = await self.transfer(self.work, [999], self.work, sight, "move")
        self.assertEqual(list(nothing.source_uids), [])
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    # ------------------------------------------------------------ reading

    async def test_search_in_a_shared_mailbox_uses_the_users_own_seen_flags(self) -> None:
        await self.fill(3, self.work)
        await self.store_as_reader([1])
        highest = (await self.read_row("Work")).highest_modseq
        await self.change([2], FlagChangeMode.ADD, SEEN, mailbox=self.work)
        changed = keys.SearchCriteria((keys.ModSeqCriterion(int(highest)),))
        for reader, unseen, new in ((self.bob, [2, 3], [1, 2]), (self.carol, [1, 2, 3], [2]), (None, [1, 3], [2])):
            for criteria, expected in ((UNSEEN, unseen), (changed, new)):
                found = await self.store.messages.search(
                    self.work, criteria, recent_from=Uid(1), uid_max=9, reader=reader
                )
                self.assertEqual(list(found.uids), expected)

    async def test_unseen_count_of_a_shared_mailbox_uses_the_users_own_seen_flags(self) -> None:
        await self.fill(3, self.work, flags=SEEN)
        await self.store_as_reader([3])
        for own_seen, unseen in ((True, 2), (False, 0)):
            (one,) = await self.store.grants.list_shared_mailboxes(self.bob, own_seen=own_seen)
            self.assertEqual(one.row.unseen, unseen)

    async def test_cache_of_a_shared_mailbox_still_matches_the_database_after_random_changes(self) -> None:
        chance = random.Random(4314)  # noqa: S311  reproducible
        mailbox_states = MailboxStateCache(
            self.store.mailboxes,
            self.store.feed,
            sharing=MailboxSharing(self.store.grants, SharedMailboxesSection(seen_per_user=True)),
        )
        self.addCleanup(lambda: Deferred.fromCoroutine(mailbox_states.stop()))
        await self.fill(8, self.work)
        names = {self.account: "Work", self.bob: "Other Users/alice/Work", self.carol: "Other Users/alice/Work"}
        open_ones = {who: await mailbox_states.open(who, name, claim_recent=False) for who, name in names.items()}
        changer = MessageChanger(self.store.messages)
        known: dict[AccountId, list[tuple[int, dict[int, int]]]] = {who: [] for who in names}
        for step in range(60):
            who, mailbox = chance.choice(list(open_ones.items()))
            await self._step(changer, mailbox, chance, arrives=step % 5 == 0)
            for one, followed in open_ones.items():
                await followed.refresh()
                reader = None if one == self.account else one
                anew = (
                    await self.store.mailboxes.open(self.account, "Work", claim_recent=False, reader=reader)
                ).columns
                version = followed.version
                self.assertEqual(version.uids, anew.uids, (step, who, one))
                self.assertEqual(version.flags, anew.flags, (step, who, one))
                self.assertEqual(version.modseqs, anew.modseqs, (step, who, one))
                # A reconnecting client gets every message whose flags differ from those that it knew.
                since, before = chance.choice([*known[one], (version.modseq, {})])
                told = await self.read_changed_flags(since, reader)
                now = dict(zip(anew.uids, anew.flags, strict=True))
                differs = {uid for uid, flags in before.items() if now.get(uid, flags) != flags}
                self.assertLessEqual(differs, told.keys(), (step, who, one))
                known[one].append((version.modseq, now))
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def _step(
        self, changer: MessageChanger, mailbox: OpenMailbox, chance: random.Random, *, arrives: bool
    ) -> None:
        """Make a random change."""
        if arrives:
            await self.insert(new_message(self.work, seen_by=mailbox.reader))
        uids = tuple(mailbox.version.uids)
        chosen = tuple(uid for uid in uids if chance.random() < 0.3)
        match chance.randrange(8):
            case 0:
                await changer.expunge(mailbox, chosen, self.actor)
            case 1:
                await changer.move(mailbox, chosen[:2], self.work, self.actor)
            case 2:
                await changer.copy(mailbox, chosen[:1], self.work)
            case _:
                change = chance.choice(list(FlagChangeMode))
                bits = chance.choice((SEEN, SEEN, SEEN | FLAGGED, FLAGGED, DELETED))
                since = chance.choice((None, None, mailbox.version.modseq - 2))
                await changer.store(mailbox, [FlagChange(chosen, change, bits, (), since)])
