"""Tests of restoring one account from a backup: missing data is added and nothing else changes."""

from collections.abc import Awaitable
from datetime import UTC, datetime
from typing import Any

from twisted.internet.defer import fail
from twisted.trial import unittest

from sora import aio
from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.organisation_states import OrganisationState
from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.errors import DatabaseUnavailable
from sora.core.ids import AccountId
from sora.core.mailbox.flags import DELETED, FLAGGED, SEEN
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.mail.filtering.compiled_scripts import NAME_MAX, validate_script_name
from sora.mail.mailbox.mailbox_rules import find_or_create_mailbox
from sora.mail.storing.append import Appender
from sora.recovery.errors import BackupFailed
from sora.recovery.restore.account_restore import AccountRestore
from sora.recovery.restore.mail_restore import AccountRestoreResult
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.contacts import FIRST_BOOK, AddressBookSettings, CardContent
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.grants import parse_identifier
from sora.storage.interfaces.mail_store import BodyReader, MailStore
from sora.storage.interfaces.masters import NewMaster
from sora.storage.interfaces.model import FetchWant, MailboxRow, NewMailbox
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from tests.contract.mail import message, new_message
from tests.support.inline_threads import InlineThreads
from tests.unit.auth.issuer import LINK
from tests.unit.recovery.sample_accounts import ACTOR, ANN, BOB, DATE, HASH, describe, make_empty_store, make_id


class AccountRestoreTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.reactor = InlineThreads()
        self.age = 0
        self.backup, self.bodies = self.make_store(database="other")
        self.live, self.live_bodies = self.make_store()

    def wait[T](self, work: Awaitable[T]) -> T:
        return self.successResultOf(aio.start(work))

    def make_store(self, database: str = "main") -> tuple[MailStore, BodyReader]:
        """Return a store where Ann has three messages in INBOX and one in Work."""
        store, reader = make_empty_store(self.reactor, database)
        self.wait(self.fill(store))
        return store, reader

    async def fill(self, store: MailStore) -> None:
        account = await store.accounts.create(
            ANN,
            HASH,
            [NewMailbox("INBOX", subscribed=True), NewMailbox("Work")],
            aliases=["a@example.org"],
            permanent_id=make_id(1),
        )
        await store.credentials.add(account, NewCredential(hash=HASH, name="phone"), count_max=9)
        await store.scripts.store_script(account, "main", b"keep;", count_max=9)
        await store.scripts.activate(account, "main")
        inbox, work = [(await store.mailboxes.find(account, name)).id for name in ("INBOX", "Work")]
        for number in range(3):
            trace = b"Return-Path: <c@example.net>\r\n" if number else b""
            keywords = ("kept",) if number == 1 else ()
            raw = message(f"number {number}")
            new = new_message(inbox, raw, flags=SEEN * number, keywords=keywords, internal_date=DATE, trace=trace)
            await store.messages.insert([new])
        await store.messages.insert([new_message(work, message("plan"), flags=FLAGGED, internal_date=DATE)])
        await store.accounts.create(BOB, HASH, [NewMailbox("INBOX")], permanent_id=make_id(2))

    def restore(self, address: str = ANN, into: str | None = None) -> AccountRestoreResult:
        return self.wait(self.start_restore(address, into))

    def test_interrupted_restore_leaves_no_password_without_its_second_factor(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        phone = NewFactor(id="phone", kind=FactorKind.PASSKEY)
        self.wait(self.backup.second_factors.add_factors(former, [phone], are_first=True))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        outage = self.patch(self.live.second_factors, "add_factors", lambda *_, **__: fail(DatabaseUnavailable("down")))
        self.failureResultOf(aio.start(self.start_restore(ANN, None)), DatabaseUnavailable)
        account = self.wait(self.live.accounts.read_account(ANN)).id
        self.assertEqual(self.wait(self.live.credentials.list_credentials(account)), [])
        outage.restore()
        self.restore()
        self.assertEqual(self.wait(self.live.credentials.find_main_hash(account)), HASH)

    def test_restoring_an_account_adds_only_the_contacts_that_are_missing(self) -> None:
        former, account = [self.wait(store.accounts.read_account(ANN)).id for store in (self.backup, self.live)]
        club = self.wait(self.backup.contacts.add_book(former, AddressBookSettings("Club"), count_max=9))
        lost = [CardContent(FIRST_BOOK, "lost", "{}", '{"p":1}'), CardContent(club, "member", "{}")]
        changed = CardContent(FIRST_BOOK, "changed", '{"new":1}')
        cards = [*lost, CardContent(FIRST_BOOK, "changed", "{}")]
        self.wait(self.backup.contacts.add_cards(former, cards, count_max=9, size_max=999))
        self.wait(self.live.contacts.add_book(account, AddressBookSettings("Newer"), count_max=9))
        self.wait(self.live.contacts.add_cards(account, [changed], count_max=9, size_max=999))
        for _ in range(2):
            self.restore()
            books = self.wait(self.live.contacts.list_books(account))
            self.assertEqual([book.settings.name for book in books], ["Contacts", "Newer", "Club"])
            restored = [card.content for card in self.wait(self.live.contacts.read_cards(account, None))]
            self.assertEqual(restored, [changed, lost[0], CardContent(books[2].id, "member", "{}")])

    def test_account_does_not_come_back_to_the_next_owner_of_its_domain(self) -> None:
        self.lose_everything()
        carl = self.wait(self.live.accounts.read_account("carl@example.org")).id
        self.wait(self.live.administrators.set_rights(carl, ["example.org"]))
        refusal = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("another owner", str(refusal.value))
        # After a link or a move, the same people have another organisation.
        self.wait(self.live.accounts.create(BOB, HASH, [NewMailbox("INBOX")], permanent_id=make_id(2)))
        self.assertTrue(self.restore().created)

    def test_account_does_not_activate_the_erased_domain_of_its_address_or_alias(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        self.wait(self.backup.accounts.add_alias(former, "ann@shop.example"))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.patch(self.live.accounts, "read_salt_key", self.backup.accounts.read_salt_key)
        refusal = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("organisations set example.org", str(refusal.value))
        self.wait(self.live.domains.set_terms("example.org", {"state": OrganisationState.PREPARED}))
        self.assertIn("organisations set shop.example", self.restore().problems[0])
        self.assertIsNone(self.wait(self.live.domains.find_organisation("shop.example")))
        self.assertFalse(self.wait(self.live.accounts.has_domain("example.org")))

    def erase_domains(self) -> None:
        """Give Ann and Bob aliases in the backup. In the same database, both domains then begin anew."""
        for address in (ANN, BOB):
            former = self.wait(self.backup.accounts.read_account(address)).id
            self.wait(self.backup.accounts.add_alias(former, address.replace("example.org", "shop.example")))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.patch(self.live.accounts, "read_salt_key", self.backup.accounts.read_salt_key)
        for domain in ("example.org", "shop.example"):
            self.wait(self.live.domains.set_terms(domain, {}))

    def assert_alias_is_withheld(self) -> None:
        problems = self.restore().problems
        self.assertEqual(self.wait(self.live.accounts.read_account(ANN)).aliases, ("a@example.org",))
        self.assertIn("shop.example may have another owner", problems[0])

    def test_alias_does_not_return_to_a_domain_with_the_accounts_of_its_next_owner(self) -> None:
        self.erase_domains()
        self.wait(self.live.accounts.create(BOB, HASH, [], aliases=["bob@shop.example"], permanent_id=make_id(2)))
        self.wait(self.live.accounts.create("zoe@shop.example", HASH, []))
        self.assert_alias_is_withheld()

    def test_alias_does_not_return_to_a_domain_with_the_aliases_of_its_next_owner(self) -> None:
        self.erase_domains()
        self.wait(self.live.accounts.create("zoe@next.example", HASH, [], aliases=["zoe@shop.example"]))
        self.assert_alias_is_withheld()

    def test_account_restore_accepts_aliases_in_a_domain_without_another_owner(self) -> None:
        self.erase_domains()
        self.assertEqual([self.restore(address).problems for address in (ANN, BOB)], [[], []])

    def test_alias_returns_to_a_domain_that_was_linked_later(self) -> None:
        self.erase_domains()
        self.wait(self.live.domains.link_domains("example.org", "shop.example"))
        self.assertEqual(self.restore().problems, [])

    def test_account_does_not_join_a_next_owner_who_has_no_key(self) -> None:
        self.erase_domains()
        self.wait(self.live.accounts.create("zoe@next.example", HASH, []))
        self.wait(self.live.domains.link_domains("next.example", "example.org"))
        refusal = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("another owner", str(refusal.value))

    def test_account_does_not_come_back_to_the_master_of_another_owner(self) -> None:
        self.erase_domains()
        self.wait(self.live.masters.add(NewMaster(name="next", hash=HASH, domains=("example.org",))))
        refusal = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("another owner", str(refusal.value))

    def test_new_server_gets_a_domain_only_if_that_was_active(self) -> None:
        self.live, self.live_bodies = make_empty_store(self.reactor)
        for state in (OrganisationState.PREPARED, OrganisationState.LOCKED, OrganisationState.ENDED):
            self.wait(self.backup.domains.set_terms("example.org", {"state": state}))
            refusal = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
            self.assertIn(f"example.org was {state.value}", str(refusal.value))
        self.wait(self.backup.domains.set_terms("example.org", {"state": OrganisationState.ACTIVE}))
        self.assertTrue(self.restore().created)

    def test_limit_of_an_organisation_is_a_problem_of_the_account_that_exceeds_it(self) -> None:
        self.lose_everything()
        self.wait(self.live.domains.set_terms("example.org", {"max_accounts": 2}))
        ann, bob = self.wait(self.make_restore().run_each([ANN, BOB]))
        self.assertTrue(ann.created)
        self.assertIn("max_accounts", bob.problems[0])

    def test_only_a_locked_account_comes_back_locked(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        self.wait(self.backup.accounts.set_lock(former, is_locked=True))
        self.lose_everything()
        for address in (ANN, BOB):
            self.restore(address)
            self.assertEqual(self.wait(self.live.accounts.read_account(address)).is_locked, address == ANN)

    def start_restore(self, address: str, into: str | None = None) -> Awaitable[AccountRestoreResult]:
        return self.make_restore().run(address, into=into)

    def make_restore(self) -> AccountRestore:
        objects: Any = None
        appender = Appender(self.live.messages, self.live.mailboxes, objects=objects, background=describe)
        return AccountRestore(
            self.backup, self.bodies, self.live, appender, describe, lambda *_: None, skipped=self.age
        )

    async def read(self, store: MailStore, reader: BodyReader, address: str = ANN) -> dict[str, Any]:
        """Return an account's mailboxes with their numbers and messages."""
        row = await store.accounts.read_account(address)
        found: dict[str, Any] = {"aliases": row.aliases}
        for mailbox in (await store.mailboxes.read_listing(row.id)).mailboxes:
            columns = (await store.mailboxes.open(row.id, mailbox.name, claim_recent=False)).columns
            rows = await store.messages.fetch(mailbox.id, columns.uids, FetchWant.BODY_REF | FetchWant.INTERNAL_DATE)
            bodies = await reader.read_bodies([one.ref for one in rows if one.ref is not None])
            found[mailbox.name] = (
                *(mailbox.uid_validity, mailbox.subscribed, list(columns.uids), list(columns.flags), columns.keywords),
                [(one.trace, one.internal_date, bodies[one.ref.id] if one.ref else None) for one in rows],
            )
        return found

    async def find(self, name: str) -> tuple[AccountId, Any]:
        account = (await self.live.accounts.read_account(ANN)).id
        return account, await self.live.mailboxes.find(account, name)

    def share(self, store: MailStore, name: str, identifier: str = BOB, *, negative: bool = False) -> None:
        """Create a mailbox of Ann if it is missing, and grant or deny the right to read it."""
        account = self.wait(store.accounts.read_account(ANN)).id
        row, _ = self.wait(find_or_create_mailbox(store.mailboxes, account, NewMailbox(name)))
        rights = parse_rights("lr")
        self.wait(store.grants.change_rights(row.id, identifier, RightsEdit.REPLACE, rights, negative=negative))

    def lose_everything(self) -> None:
        """Replace the live store by an empty one, which assigns other values of UIDVALIDITY than the backup has."""
        self.live, self.live_bodies = make_empty_store(self.reactor)
        mailboxes = [NewMailbox(str(n)) for n in range(9)]
        self.wait(self.live.accounts.create("carl@example.org", HASH, mailboxes, created_at=DATE.replace(year=2021)))

    def interrupt_restore(self, owner: object, name: str) -> None:
        """Run a restore that fails when it calls a function."""
        patch = self.patch(owner, name, lambda *_, **__: fail(DatabaseUnavailable("gone")))
        self.failureResultOf(aio.start(self.start_restore(ANN)), DatabaseUnavailable)
        patch.restore()

    def has_former_uid_validity(self, name: str) -> bool:
        former = self.wait(self.read(self.backup, self.bodies))[name][0]
        return bool(self.wait(self.find(name))[1].uid_validity == former)

    def test_restored_mailbox_gets_new_uidvalidity_if_mail_arrives_during_the_restore(self) -> None:
        account, _ = self.wait(self.find("Work"))
        self.wait(self.live.mailboxes.delete(account, "Work", ACTOR))
        insert = self.live.messages.insert

        def deliver_first(messages: Any) -> Any:
            self.wait(insert([new_message(messages[0].mailbox, message("new"))]))
            return insert(messages)

        self.patch(self.live.messages, "insert", deliver_first)
        result = self.restore()
        self.assertEqual((result.messages, result.problems, self.has_former_uid_validity("Work")), (1, [], False))

    def test_resumed_restore_changes_uidvalidity_if_new_mail_has_arrived(self) -> None:
        self.lose_everything()
        self.interrupt_restore(self.live.mailboxes, "replace_uid_validity")
        self.wait(self.live.messages.insert([new_message(self.wait(self.find("INBOX"))[1].id, message("new"))]))
        self.assertEqual((self.restore().messages, self.wait(self.find("INBOX"))[1].messages), (1, 4))
        self.assertEqual([self.has_former_uid_validity(name) for name in ("INBOX", "Work")], [False, True])

    def test_second_run_completes_an_interrupted_account_restore(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        self.wait(self.backup.accounts.set_status(former, AccountStatus.SUSPENDED))
        steps = ("accounts.set_status", "scripts.activate", "credentials.add", "mailboxes.delete", "messages.insert")
        for step in (*steps, "mailboxes.replace_uid_validity"):
            self.lose_everything()
            part, name = step.split(".")
            self.interrupt_restore(getattr(self.live, part), name)
            self.assertEqual(self.restore().problems, [], step)
            expected = self.wait(self.read(self.backup, self.bodies))
            self.assertEqual(self.wait(self.read(self.live, self.live_bodies)), expected, step)
            account = self.wait(self.live.accounts.read_account(ANN))
            [script] = self.wait(self.live.scripts.list_script_rows(account.id))
            passwords = len(self.wait(self.live.credentials.list_credentials(account.id)))
            self.assertEqual((account.status, script.active, passwords), (AccountStatus.SUSPENDED, True, 2), step)

    def test_deleted_sieve_script_is_restored_as_inactive_even_if_the_account_was_restored_before(self) -> None:
        self.lose_everything()
        self.restore()
        self.test_deleted_sieve_script_is_restored_as_inactive()

    def test_messages_that_a_backup_has_brought_back_are_no_longer_offered_as_deleted(self) -> None:
        for store in (self.backup, self.live):
            work = self.wait(store.mailboxes.find(self.wait(store.accounts.read_account(ANN)).id, "Work"))
            self.wait(
                store.messages.insert([new_message(work.id, message(f"{n}"), internal_date=DATE) for n in range(40)])
            )
        account, inbox = self.wait(self.find("INBOX"))
        self.wait(self.live.messages.insert([new_message(inbox.id, message("later"))]))
        self.wait(self.live.messages.remove(inbox.id, [1, 4], ACTOR))
        # So many messages leave one bulk tombstone.
        self.wait(self.live.messages.remove(work.id, list(range(1, 42)), ACTOR))
        self.assertEqual(self.restore().messages, 42)
        left = self.wait(self.live.recoveries.list_expunged_messages(account, limit=99))
        self.assertEqual([(one.name, one.uid) for one in left], [("INBOX", 4)])

    def test_restore_skips_a_mailbox_that_became_shared_after_the_backup(self) -> None:
        self.wait(self.live.messages.remove(self.wait(self.find("Work"))[1].id, [1], ACTOR))
        self.share(self.live, "Work")
        result = self.restore()
        self.assertEqual(result.messages, 0)
        self.assertIn(f"is shared with {BOB}", result.problems[0])
        self.share(self.backup, "Work")
        self.assertEqual(self.restore().messages, 1)

    def test_message_that_is_moved_during_a_restore_is_not_duplicated(self) -> None:
        inbox, work = (self.wait(self.find(name))[1].id for name in ("INBOX", "Work"))
        fetch = self.live.messages.fetch

        def move_first(*arguments: Any) -> Any:
            patch.restore()
            self.wait(self.live.messages.move(work, [1], inbox, ACTOR))
            return fetch(*arguments)

        patch = self.patch(self.live.messages, "fetch", move_first)
        self.assertEqual(self.restore().messages, 0)

    def test_restored_mailbox_does_not_inherit_the_acl_of_its_parent(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        self.wait(self.backup.mailboxes.create(former, NewMailbox("Work/Private")))
        self.share(self.backup, "Work/Open", "anyone")
        self.share(self.backup, "Work/Party", "anyone")
        self.share(self.backup, "Work/Party", negative=True)
        self.share(self.live, "Work", "anyone")
        self.restore()
        for name, expected in (("Private", []), ("Open", []), ("Party", [])):
            entries = self.wait(self.live.grants.read_acl_entries(self.wait(self.find(f"Work/{name}"))[1].id))
            self.assertEqual([entry.identifier for entry in entries], expected, name)

    def test_restored_mailbox_inherits_no_acl_entry_for_a_deleted_user(self) -> None:
        self.share(self.backup, "Work/Plans")
        self.share(self.live, "Work")
        bob = self.wait(self.live.accounts.read_account(BOB)).id
        self.wait(self.live.accounts.set_status(bob, AccountStatus.DELETED))
        self.assertEqual(self.restore().problems, [])
        self.assertEqual(self.wait(self.live.grants.read_acl_entries(self.wait(self.find("Work/Plans"))[1].id)), [])

    def test_restore_puts_no_mail_into_a_newer_shared_mailbox_of_the_same_name(self) -> None:
        account, _ = self.wait(self.find("Work"))
        self.wait(self.live.mailboxes.delete(account, "Work", ACTOR))
        self.share(self.live, "Work")
        result = self.restore()
        self.assertEqual((result.messages, len(result.problems)), (0, 1))
        self.assertIn(f"shared with {BOB}", result.problems[0])
        self.wait(self.live.mailboxes.rename(account, "Work", "Team"))
        self.assertEqual(self.restore().messages, 1)

    def test_restore_recreates_a_lost_account_with_the_same_uids_and_passwords(self) -> None:
        self.lose_everything()
        result = self.restore()
        self.assertEqual((result.created, result.messages, result.present, result.problems), (True, 4, 0, []))
        expected = self.wait(self.read(self.backup, self.bodies))
        self.assertEqual(self.wait(self.read(self.live, self.live_bodies)), expected)
        login = self.wait(self.live.accounts.find_login_account(ANN))
        assert login is not None
        self.assertEqual([(one.name, one.hash) for one in login.credentials], [("", HASH), ("phone", HASH)])
        [script] = self.wait(self.live.scripts.list_script_rows(login.account))
        self.assertEqual((script.name, script.active), ("main", True))
        # Clients may have seen later messages, also after many fail-overs.
        _, inbox = self.wait(self.find("INBOX"))
        self.assertGreater(inbox.uid_next, 10_100_000)

    def test_restore_suspends_an_account_if_the_backup_marks_it_as_suspended_or_deleted(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        for status in (AccountStatus.SUSPENDED, AccountStatus.DELETED):
            self.wait(self.backup.accounts.set_status(former, status))
            self.live, self.live_bodies = make_empty_store(self.reactor)
            self.assertTrue(self.restore().suspended)
            self.assertIs(self.wait(self.live.accounts.read_account(ANN)).status, AccountStatus.SUSPENDED)

    def test_restored_account_is_a_team_or_a_leaver_again(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        for kind, state, addresses in (
            (AccountKind.TEAM, "team", ()),
            (AccountKind.LEAVER, "left", ("maiden@example.org",)),
        ):
            self.wait(self.backup.accounts.set_kind(former, kind, refuses_mail=True, former_addresses=addresses))
            self.live, self.live_bodies = make_empty_store(self.reactor)
            self.restore()
            row = self.wait(self.live.accounts.read_account(ANN))
            self.assertEqual((row.state.value, row.former_addresses), (state, addresses))
            self.assertEqual(row.refuses_mail, kind is AccountKind.LEAVER)

    def test_restored_team_keeps_its_link_to_the_user_directory(self) -> None:
        former, marker = self.wait(self.backup.accounts.read_account(ANN)).id, make_marker("ann", UNKNOWN_STAMP)
        self.wait(self.backup.accounts.set_password(former, marker))
        self.wait(self.backup.accounts.set_kind(former, AccountKind.TEAM))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.restore()
        restored = self.wait(self.live.accounts.read_account(ANN)).id
        self.assertEqual(self.wait(self.live.credentials.find_main_hash(restored)), marker)

    def free_address(self) -> AccountId:
        """Delete Ann's live account, and free its address."""
        self.reactor.advance(1)  # A deletion at the time 0 counts as a purge.
        account = self.wait(self.live.accounts.read_account(ANN)).id
        self.wait(self.live.accounts.set_status(account, AccountStatus.DELETED))
        self.wait(self.live.accounts.release_addresses([ANN]))
        return account

    def test_deleted_account_with_a_freed_address_returns_with_the_status_of_the_backup(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        for status in (AccountStatus.ACTIVE, AccountStatus.SUSPENDED):
            self.wait(self.backup.accounts.set_status(former, status))
            account = self.free_address()
            self.assertEqual(self.restore().messages, 0)
            row = self.wait(self.live.accounts.read_account(ANN))
            self.assertEqual((row.id, row.status), (account, status))

    def test_deleted_account_with_a_freed_address_keeps_a_suspension_from_after_the_backup(self) -> None:
        account = self.wait(self.live.accounts.read_account(ANN)).id
        self.wait(self.live.accounts.set_status(account, AccountStatus.SUSPENDED))
        self.free_address()
        self.assertTrue(self.restore().suspended)
        self.assertIs(self.wait(self.live.accounts.read_account(ANN)).status, AccountStatus.SUSPENDED)

    def test_lifting_a_restored_lock_leads_to_the_status_from_before_the_lock(self) -> None:
        statuses = {ANN: AccountStatus.SUSPENDED, BOB: AccountStatus.ACTIVE}
        self.lose_everything()
        for address, status in statuses.items():
            former = self.wait(self.backup.accounts.read_account(address)).id
            self.wait(self.backup.accounts.set_status(former, status))
            self.wait(self.backup.accounts.set_lock(former, is_locked=True))
            self.wait(self.backup.accounts.set_status(former, AccountStatus.SUSPENDED))
            self.restore(address)
            account = self.wait(self.live.accounts.read_account(address)).id
            self.assertIs(self.wait(self.live.accounts.set_lock(account, is_locked=False)), status)

    def test_deleted_account_stays_deleted_if_its_address_has_a_new_holder(self) -> None:
        self.free_address()
        self.wait(self.live.accounts.create(ANN, HASH, [NewMailbox("INBOX")]))
        self.assertIn("--into", self.failureResultOf(aio.start(self.start_restore(ANN, None))).getErrorMessage())
        self.assertIs(self.wait(self.live.accounts.find_account(make_id(1))).status, AccountStatus.DELETED)

    def test_restoring_an_account_brings_back_its_two_factor_settings(self) -> None:
        former, factors = self.wait(self.backup.accounts.read_account(ANN)).id, self.backup.second_factors
        self.wait(factors.read_key(former, b"her key"))
        self.wait(factors.add_factors(former, [NewFactor(id="t", kind=FactorKind.TOTP, data="sealed")], are_first=True))
        self.wait(factors.set_required("example.org", is_required=True))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.restore()
        account, factors = self.wait(self.live.accounts.read_account(ANN)).id, self.live.second_factors
        self.assertEqual([row.data for row in self.wait(factors.list_factors(account))], ["sealed"])
        self.assertEqual(self.wait(factors.read_key(account, b"another")), b"her key")
        self.assertTrue(self.wait(factors.is_required("example.org")))

    def test_restored_account_keeps_its_link_with_a_provider_and_main_passwords_stay_off(self) -> None:
        self.wait(self.backup.accounts.link_provider(self.wait(self.backup.accounts.find_login_account(ANN)), LINK))
        self.wait(self.backup.single_sign_on.set_passwordless("example.org", is_passwordless=True))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.restore()
        login = self.wait(self.live.accounts.find_login_account(ANN))
        self.assertEqual((login.provider_links, login.credentials[0].is_turned_off), ((LINK,), True))

    def test_restored_account_keeps_its_hold_and_the_expiry_dates_of_its_app_passwords(self) -> None:
        former, end = self.wait(self.backup.accounts.read_account(ANN)).id, datetime(2999, 1, 1, tzinfo=UTC)
        self.wait(self.backup.recoveries.set_hold(former, "case 7"))
        self.wait(self.backup.credentials.add(former, NewCredential(hash=HASH, name="a", expires_at=end), count_max=9))
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.restore()
        account = self.wait(self.live.accounts.read_account(ANN))
        self.assertEqual(account.held_for, "case 7")
        self.assertIn(end, [row.expires_at for row in self.wait(self.live.credentials.list_credentials(account.id))])

    def test_account_restore_brings_back_deleted_messages_but_not_moved_ones(self) -> None:
        async def change() -> None:
            _, inbox = await self.find("INBOX")
            _account, work = await self.find("Work")
            await self.live.messages.remove(inbox.id, [2], ACTOR)
            await self.live.messages.move(inbox.id, [3], work.id, ACTOR)

        self.wait(change())
        others = self.wait(self.read(self.live, self.live_bodies, BOB))
        result = self.restore()
        self.assertEqual((result.created, result.messages, result.present), (False, 1, 3))
        found = self.wait(self.read(self.live, self.live_bodies))
        self.assertEqual(found["INBOX"][2], [1, 4])
        self.assertIn(b"number 1", found["INBOX"][-1][1][-1])
        self.assertEqual(len(found["Work"][2]), 2)
        self.assertEqual(self.wait(self.read(self.live, self.live_bodies, BOB)), others)
        self.assertEqual(self.restore().messages, 0)

    def test_expunged_message_is_restored_without_deleted_flag(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        work = self.wait(self.backup.mailboxes.find(former, "Work"))
        marked = new_message(work.id, message("marked"), flags=DELETED | SEEN, internal_date=DATE)
        self.wait(self.backup.messages.insert([marked]))
        _, work = self.wait(self.find("Work"))
        self.wait(self.live.messages.insert([new_message(work.id, message("marked"), internal_date=DATE)]))
        self.wait(self.live.messages.remove(work.id, [2], ACTOR))
        self.restore()
        self.assertEqual(self.wait(self.read(self.live, self.live_bodies))["Work"][3], [FLAGGED, SEEN])

    def test_restore_from_a_backup_brings_back_a_deleted_mailbox_unchanged(self) -> None:
        before = self.wait(self.read(self.live, self.live_bodies))

        async def change() -> None:
            account, _ = await self.find("Work")
            await self.live.mailboxes.delete(account, "Work", ACTOR)

        self.wait(change())
        self.restore()
        self.assertEqual(self.wait(self.read(self.live, self.live_bodies)), before)

    def test_deleted_sieve_script_is_restored_as_inactive(self) -> None:
        account, _ = self.wait(self.find("INBOX"))
        self.wait(self.live.scripts.activate(account, None))
        self.wait(self.live.scripts.delete(account, "main"))
        self.restore()
        [script] = self.wait(self.live.scripts.list_script_rows(account))
        self.assertEqual((script.name, script.active), ("main (restored)", False))

    def test_restore_puts_messages_back_into_a_mailbox_that_was_renamed_after_the_backup(self) -> None:
        account, work = self.wait(self.find("Work"))
        self.wait(self.live.messages.remove(work.id, [1], ACTOR))
        self.wait(self.live.mailboxes.rename(account, "Work", "Done"))
        self.restore()
        found = self.wait(self.read(self.live, self.live_bodies))
        self.assertEqual((sorted(found), found["Done"][2]), (["Done", "INBOX", "aliases"], [2]))

    def test_second_restore_of_a_deleted_mailbox_assigns_a_greater_uidvalidity(self) -> None:
        validities = []
        for _ in range(2):
            account, work = self.wait(self.find("Work"))
            self.wait(self.live.mailboxes.delete(account, "Work", ACTOR))
            self.assertEqual(self.restore().messages, 1)
            validities.append(self.wait(self.find("Work"))[1].uid_validity)
        self.assertEqual(validities[0], work.uid_validity)
        self.assertGreater(validities[1], validities[0])

    def test_restore_raises_uidnext_by_one_for_each_second_since_the_backup(self) -> None:
        uids = []
        for self.age in (60, 3_600):
            self.live, self.live_bodies = make_empty_store(self.reactor)
            self.restore()
            uids.append(self.wait(self.find("INBOX"))[1].uid_next)
        self.assertEqual(uids[1] - uids[0], 3_540)

    def test_restored_mailbox_exceeds_the_numbers_that_it_has_skipped_since_the_backup(self) -> None:
        for name in ("INBOX", "Work"):
            _, row = self.wait(self.find(name))
            self.wait(self.live.mailboxes.adopt_uid_numbering(row.id, row.uid_validity, row.uid_next + 300_000))
            self.wait(self.live.mailboxes.raise_highest_modseq(row.id, 2**50))
        account, known = self.wait(self.find("Work"))
        self.wait(self.live.mailboxes.delete(account, "Work", ACTOR))
        self.restore()
        _, restored = self.wait(self.find("Work"))
        self.assertEqual((restored.uid_validity, restored.uid_next), (known.uid_validity, known.uid_next + 100_000))
        self.assertGreater(restored.highest_modseq, known.highest_modseq)

    def test_restoring_a_deleted_account_from_backup_fails_and_suggests_undeleting_it(self) -> None:
        async def delete() -> None:
            account = (await self.live.accounts.read_account(ANN)).id
            await self.live.accounts.set_status(account, AccountStatus.DELETED)

        self.wait(delete())
        error = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("sora-admin accounts restore", str(error.value))

    def test_restore_is_refused_if_the_address_is_now_an_alias_of_another_account(self) -> None:
        self.live, self.live_bodies = make_empty_store(self.reactor)
        self.wait(self.live.accounts.create(BOB, HASH, [NewMailbox("INBOX")], aliases=[ANN], created_at=DATE))
        error = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("is an alias of bob@example.org", str(error.value))

    def test_restore_refuses_by_default_if_the_address_now_belongs_to_another_account(self) -> None:
        self.lose_everything()
        self.wait(self.live.accounts.create(ANN, HASH, [NewMailbox("INBOX")], created_at=DATE))
        error = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("belongs to another account", str(error.value))
        account = self.wait(self.live.accounts.read_account(ANN))
        self.assertEqual((account.messages, list(self.wait(self.live.scripts.list_script_rows(account.id)))), (0, []))
        self.assertEqual(self.restore(into=ANN).messages, 4)

    def test_second_restore_does_not_create_the_account_again(self) -> None:
        self.wait(self.backup.accounts.create("eve@example.org", HASH, [NewMailbox("INBOX")], created_at=DATE))
        self.assertEqual([self.restore("eve@example.org").created for _ in range(2)], [True, False])

    def test_restore_refuses_the_former_address_of_a_renamed_account_and_reports_the_new_one(self) -> None:
        account, work = self.wait(self.find("Work"))
        self.wait(self.live.accounts.make_primary(account, "a@example.org"))
        self.wait(self.live.messages.remove(work.id, [1], ACTOR))
        result = self.restore()
        self.assertEqual((result.account, result.created, result.messages), ("a@example.org", False, 1))
        self.wait(self.live.accounts.remove_alias(account, ANN))
        self.wait(self.live.messages.remove(work.id, [2], ACTOR))
        error = self.failureResultOf(aio.start(self.start_restore(ANN)), BackupFailed)
        self.assertIn("is called a@example.org now", str(error.value))
        self.assertIsNone(self.wait(self.live.accounts.find_login_account(ANN)))
        self.assertEqual(self.restore(into="a@example.org").messages, 1)

    def purge_bob(self) -> None:
        bob = self.wait(self.live.accounts.read_account(BOB)).id
        self.wait(self.live.accounts.set_status(bob, AccountStatus.DELETED))
        for _ in range(3):
            self.wait(self.live.bodies.collect_garbage(grace=-1.0, generation=1.0, limit=10))

    def restore_bob_and_list_readable(self) -> list[str]:
        """Restore Bob as a lost account, and return the mailboxes of Ann that he can read."""
        self.purge_bob()
        result = self.restore(BOB)
        self.assertEqual((result.created, result.problems), (True, []))
        bob = self.wait(self.live.accounts.read_account(BOB)).id
        return [one.row.name for one in self.wait(self.live.grants.list_shared_mailboxes(bob)) if "r" in one.rights]

    def test_restored_account_is_still_locked_out_of_a_mailbox_by_a_negative_acl_entry(self) -> None:
        for store in (self.backup, self.live):
            self.share(store, "Work", "anyone")
            self.share(store, "INBOX", "anyone")
            self.share(store, "Work", negative=True)
        self.assertEqual(self.restore_bob_and_list_readable(), ["INBOX"])

    def test_restore_stops_if_a_denial_cannot_be_written_for_now(self) -> None:
        for store in (self.backup, self.live):
            self.share(store, "Work", "anyone")
            self.share(store, "Work", negative=True)
        self.patch(self.live.grants, "change_rights", lambda *_, **__: fail(DatabaseUnavailable("away")))
        self.purge_bob()
        self.failureResultOf(aio.start(self.start_restore(BOB, None)), DatabaseUnavailable)

    def test_restored_group_member_is_still_denied_access_by_a_negative_acl_entry(self) -> None:
        for store in (self.backup, self.live):
            self.wait(store.grants.create_group("$guests@example.org"))
            self.wait(store.grants.set_group_membership("$guests@example.org", BOB, member=True))
            self.share(store, "Work", "anyone")
            self.share(store, "Work", "$guests@example.org", negative=True)
        self.assertEqual(self.restore_bob_and_list_readable(), [])

    def test_restored_user_stays_locked_out_of_a_mailbox_even_if_the_mailbox_was_renamed(self) -> None:
        for store in (self.backup, self.live):
            self.share(store, "Work", "anyone")
            self.share(store, "Work/Open", "anyone")
            self.share(store, "Work", negative=True)
        self.wait(self.live.mailboxes.rename(self.wait(self.find("Work"))[0], "Work", "Done"))
        self.share(self.live, "Done/New", "anyone")
        self.assertEqual(self.restore_bob_and_list_readable(), ["Done/Open"])

    def test_restore_renames_a_sieve_script_if_the_active_script_would_otherwise_include_it(self) -> None:
        for address in (ANN, BOB):
            account = self.wait(self.live.accounts.read_account(address)).id
            text = b'require "include"; include :optional "main";'
            self.wait(self.live.scripts.store_script(account, "all", text, count_max=9))
            self.wait(self.live.scripts.activate(account, "all"))
            if address == ANN:
                self.wait(self.live.scripts.delete(account, "main"))
            for _ in range(2):
                self.restore(into=None if address == ANN else address)
                scripts = [(row.name, row.active) for row in self.wait(self.live.scripts.list_script_rows(account))]
                self.assertEqual(scripts, [("all", True), ("main (restored)", False)])

    def test_restore_respects_the_name_length_limit_when_it_renames_a_sieve_script(self) -> None:
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        for end in "ab":
            name = "\u00e4" * (NAME_MAX // 2 - 1) + end
            self.wait(self.backup.scripts.store_script(former, name, b"discard;", count_max=9))
        for _ in range(2):
            self.restore()
            names = [row.name for row in self.wait(self.live.scripts.list_script_rows(self.wait(self.find("Work"))[0]))]
            self.assertEqual(len({validate_script_name(name) for name in names}), 3)

    def test_repeating_a_restore_does_not_undo_a_mailbox_rename(self) -> None:
        self.lose_everything()
        self.restore()
        account, work = self.wait(self.find("Work"))
        self.wait(self.live.mailboxes.rename(account, "Work", "Done"))
        self.wait(self.live.messages.remove(work.id, [1], ACTOR))
        self.assertEqual(self.restore().messages, 1)
        found = self.wait(self.read(self.live, self.live_bodies))
        self.assertEqual((sorted(found), len(found["Done"][2])), (["Done", "INBOX", "aliases"], 1))

    def import_mailbox(self, store: MailStore, name: str, address: str = ANN) -> MailboxRow:
        """Create a mailbox as if it came from a server that gives all mailboxes the same UIDVALIDITY."""
        account = self.wait(store.accounts.read_account(address)).id
        row, _ = self.wait(find_or_create_mailbox(store.mailboxes, account, NewMailbox(name)))
        self.assertTrue(self.wait(store.mailboxes.adopt_uid_numbering(row.id, 14, 1)))
        return row

    def test_restore_assigns_acls_correctly_even_if_several_mailboxes_have_the_same_uidvalidity(self) -> None:
        for store in (self.backup, self.live):
            for name in ("A", "B", "C"):
                self.import_mailbox(store, name)
                self.share(store, name, "anyone")
            self.share(store, "B", negative=True)
        self.assertEqual(self.restore_bob_and_list_readable(), ["A", "C"])

    def test_restore_into_another_account_writes_no_mail_into_a_public_mailbox(self) -> None:
        former = self.import_mailbox(self.backup, "Team")
        self.wait(self.backup.messages.insert([new_message(former.id, message("secret"))]))
        self.share(self.backup, "Team")
        other = self.import_mailbox(self.live, "Team", BOB)
        self.wait(self.live.grants.change_rights(other.id, "anyone", RightsEdit.ADD, parse_rights("r"), negative=False))
        result = self.restore(into=BOB)
        self.assertEqual((result.messages, len(result.problems)), (4, 1))
        self.assertIn("shared with anyone", result.problems[0])

    def grant(self, mailbox: MailboxRow, identifier: str, rights: str) -> None:
        edit = RightsEdit.REPLACE
        self.wait(self.live.grants.change_rights(mailbox.id, identifier, edit, parse_rights(rights), negative=False))

    def assert_refused(self, result: AccountRestoreResult, mailbox: MailboxRow, identifier: str) -> None:
        [problem] = result.problems
        self.assertIn(f"shared with {identifier}", problem)
        self.assertEqual(self.wait(self.live.mailboxes.read_changes(mailbox.id, 0)).mailbox.messages, 0)

    def lose_imported_mailbox(self, successor: str) -> MailboxRow:
        """Give only the backup a mailbox Board, which Bob reads. Return a public live one with its UIDVALIDITY."""
        former = self.import_mailbox(self.backup, "Board")
        self.wait(self.backup.messages.insert([new_message(former.id, message("secret"))]))
        self.share(self.backup, "Board")
        self.share(self.live, "Other")
        public = self.import_mailbox(self.live, successor)
        self.grant(public, "anyone", "lr")
        return public

    def test_restore_puts_no_private_mail_into_a_mailbox_that_has_become_public(self) -> None:
        public = self.lose_imported_mailbox("Board")
        self.assert_refused(self.restore(), public, "anyone")
        self.grant(public, "anyone", "")
        self.assertEqual(self.restore().messages, 1)

    def test_restore_does_not_mistake_a_public_mailbox_for_a_lost_one_with_the_same_uidvalidity(self) -> None:
        public = self.lose_imported_mailbox("News")
        self.assert_refused(self.restore(), public, "anyone")

    def create_public_mailbox_in_other_domain(self, name: str) -> MailboxRow:
        created_at = DATE.replace(year=2019)
        account = self.wait(self.live.accounts.create("x@example.net", HASH, [NewMailbox(name)], created_at=created_at))
        public = self.wait(self.live.mailboxes.find(account, name))
        self.grant(public, "anyone", "lr")
        return public

    def test_restore_puts_no_mail_into_a_public_mailbox_of_another_domain(self) -> None:
        self.share(self.backup, "Work", "anyone")
        public = self.create_public_mailbox_in_other_domain("Work")
        self.assert_refused(self.restore(into="x@example.net"), public, "anyone")

    def test_restore_into_another_domain_drops_acl_entries_that_grant_access_to_everyone(self) -> None:
        self.share(self.backup, "Team/Plans", "anyone")
        self.create_public_mailbox_in_other_domain("Team")
        self.assertEqual(self.restore(into="x@example.net").problems, [])
        account = self.wait(self.live.accounts.read_account("x@example.net")).id
        created = self.wait(self.live.mailboxes.find(account, "Team/Plans"))
        self.assertEqual(list(self.wait(self.live.grants.read_acl_entries(created.id))), [])

    def empty_work(self) -> MailboxRow:
        work: MailboxRow = self.wait(self.find("Work"))[1]
        self.wait(self.live.messages.remove(work.id, [1], ACTOR))
        return work

    def test_restore_skips_a_mailbox_if_more_users_can_read_it_now_than_at_backup_time(self) -> None:
        for store in (self.backup, self.live):
            self.share(store, "Work")
        work = self.empty_work()
        self.share(self.live, "Work", "anyone")
        self.assert_refused(self.restore(), work, "anyone")

    def test_restore_skips_a_mailbox_if_a_group_in_its_acl_has_gained_a_member_since_the_backup(self) -> None:
        team = "$team@example.org"
        for store in (self.backup, self.live):
            self.wait(store.grants.create_group(team))
            self.share(store, "Work", team)
        work = self.empty_work()
        self.wait(self.live.grants.set_group_membership(team, BOB, member=True))
        self.assert_refused(self.restore(), work, team)
        self.wait(self.backup.grants.set_group_membership(team, BOB, member=True))
        self.assertEqual(self.restore().messages, 1)

    def test_restore_skips_a_shared_mailbox_if_the_grantees_address_has_a_new_owner(self) -> None:
        for store, year in ((self.backup, 2021), (self.live, 2022)):
            self.wait(store.accounts.create("cy@example.org", HASH, [], permanent_id=make_id(year)))
            self.share(store, "Work", "cy@example.org")
        work = self.empty_work()
        self.assert_refused(self.restore(), work, "cy@example.org")

    def test_restore_recovers_mail_in_a_mailbox_that_is_shared_only_with_a_deleted_account(self) -> None:
        for store, address in ((self.backup, "cy@example.org"), (self.live, "(deleted-3)cy@example.org")):
            self.wait(store.accounts.create(address, HASH, [], permanent_id=make_id(3)))
            self.share(store, "Work", address)
        self.empty_work()
        self.assertEqual(self.restore().messages, 1)

    def test_restore_skips_a_mailbox_that_is_now_shared_with_a_deleted_account(self) -> None:
        address = "(deleted-3)cy@example.org"
        reader = self.wait(self.live.accounts.create(address, HASH, [], created_at=DATE))
        self.share(self.live, "Work", address)
        self.wait(self.live.accounts.set_status(reader, AccountStatus.DELETED))
        work = self.empty_work()
        self.assert_refused(self.restore(), work, address)
        self.grant(work, parse_identifier(address), "")
        self.assertEqual(self.restore().messages, 1)

    def test_restore_skips_a_mailbox_if_a_negative_acl_entry_was_removed_since_the_backup(self) -> None:
        for store in (self.backup, self.live):
            self.share(store, "Work", "anyone")
        self.share(self.backup, "Work", negative=True)
        work = self.empty_work()
        self.assert_refused(self.restore(), work, "anyone")
        self.share(self.live, "Work", negative=True)
        self.assertEqual(self.restore().messages, 1)

    def test_restore_skips_a_mailbox_that_another_user_may_now_administer(self) -> None:
        _, work = self.wait(self.find("Work"))
        self.wait(self.live.messages.remove(work.id, [1], ACTOR))
        self.grant(work, BOB, "la")
        self.assert_refused(self.restore(), work, BOB)

    def test_restore_sets_special_use_only_on_mailboxes_that_it_creates(self) -> None:
        # Later mailboxes of the two stores must not have the same numbers.
        self.wait(self.backup.accounts.create("eve@example.org", HASH, [NewMailbox(str(n)) for n in range(20)]))
        former = self.wait(self.backup.accounts.read_account(ANN)).id
        for name, use in (("Old", "\\Trash"), ("Spam", "\\Junk")):
            self.wait(self.backup.mailboxes.create(former, NewMailbox(name, use)))
        for address in (ANN, BOB):
            account = self.wait(self.live.accounts.read_account(address)).id
            for mailbox in (NewMailbox("Trash", "\\Trash"), NewMailbox("Old")):
                self.wait(self.live.mailboxes.create(account, mailbox))
            self.restore(into=None if address == ANN else address)
            rows = self.wait(self.live.mailboxes.read_listing(account)).mailboxes
            uses = {row.name: row.special_use for row in rows if row.special_use}
            self.assertEqual(uses, {"Trash": "\\Trash", "Spam": "\\Junk"})

    def test_restore_of_several_accounts_continues_after_one_is_refused(self) -> None:
        self.lose_everything()
        results = self.wait(self.make_restore().run_each([ANN, "eve@example.org", BOB]))
        self.assertEqual([(one.created, len(one.problems)) for one in results], [(True, 0), (False, 1), (True, 0)])

    def test_restore_into_an_unknown_account_fails_and_names_the_address(self) -> None:
        error = self.failureResultOf(aio.start(self.start_restore(ANN, "eve@example.org")), BackupFailed)
        self.assertIn("no account has the address eve@example.org", str(error.value))

    def test_restoring_an_account_fails_if_the_backup_does_not_contain_it(self) -> None:
        error = self.failureResultOf(aio.start(self.start_restore("eve@example.org")), BackupFailed)
        self.assertEqual(str(error.value), "the saved state has no account eve@example.org")
