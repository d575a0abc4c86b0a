"""Tests of the job that writes the catalogue of changed accounts and removes deleted ones."""

from typing import Any

import attrs
from twisted.internet.defer import Deferred, fail
from twisted.internet.task import Clock
from twisted.logger import capturedLogs
from twisted.trial import unittest

from sora import aio
from sora.core.errors import ObjectStoreUnavailable
from sora.core.ids import AccountId, MailboxId
from sora.jobs.catalogue import CatalogueKeeper
from sora.mail import catalogue
from sora.mail.catalogue import decode_part, decode_record
from sora.mail.catalogue_writer import CatalogueWriter
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import Actor, NewMailbox
from tests.contract.mail import new_message
from tests.memory.store import MemoryObjects, MemoryStore

ADDRESS = "anna@example.org"
AGE = 600.0


class CatalogueKeeperTests(unittest.SynchronousTestCase):
    """A keeper over stores in memory."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(1_800_000_000)
        self.store, self.objects = MemoryStore(self.clock), MemoryObjects(self.clock)
        self.name = self.successResultOf(self.store.catalogue.identify_database()).name
        boxes = (NewMailbox("INBOX"), NewMailbox("Work"))
        self.account = self.successResultOf(self.store.accounts.create(ADDRESS, None, boxes))
        self.keeper = CatalogueKeeper(
            self.store.catalogue,
            CatalogueWriter(self.store, self.objects, now=self.clock.seconds),
            clock=self.clock,
            age=AGE,
        )

    def run_cycle(self) -> set[str]:
        """Let the keeper visit all accounts, and return the keys that it wrote."""
        before = {key: one for key, one in self.objects.objects.items()}
        self.clock.pump([60.0] * 11)
        return {
            key for key, one in self.objects.objects.items() if before.get(key) != one and not key.endswith("/mark")
        }

    def start(self) -> None:
        """Start the keeper, and stop it after the test."""
        self.keeper.startService()
        self.addCleanup(lambda: self.successResultOf(self.keeper.stopService()))

    def box(self, name: str) -> tuple[MailboxId, str]:
        """Return a mailbox, and where its parts are."""
        row = self.successResultOf(self.store.mailboxes.find(self.account, name))
        return row.id, catalogue.make_parts_prefix(self.name, self.account, row.uid_validity)

    def test_account_is_written_again_in_a_minute_if_a_message_moves_while_it_is_written(self) -> None:
        (inbox, there), (work, _) = self.box("INBOX"), self.box("Work")
        self.successResultOf(self.store.messages.insert([new_message(work)]))
        open_mailbox = self.store.mailboxes.open

        def move_and_open(account: AccountId, name: str, **options: Any) -> Any:
            if name == "Work":
                self.successResultOf(self.store.messages.move(work, [1], inbox, Actor(None, "", "test", "")))
            return open_mailbox(account, name, **options)

        self.patch(self.store.mailboxes, "open", move_and_open)
        self.start()
        self.clock.pump([60.0, 0.0])
        self.assertNotIn(f"{there}0", self.objects.objects)
        self.clock.pump([60.0, 0.0])
        self.assertIn(f"{there}0", self.objects.objects)

    def test_catalogue_job_rewrites_only_the_objects_whose_content_has_changed(self) -> None:
        inbox, there = self.box("INBOX")
        self.successResultOf(self.store.messages.insert([new_message(inbox) for _ in range(3)]))
        self.store.state.mailboxes[inbox].uid_next = 2 * catalogue.UIDS_PER_PART
        self.successResultOf(self.store.messages.insert([new_message(inbox)]))
        self.start()
        self.assertEqual(self.objects.objects, {})
        record, whole = catalogue.make_account_key(self.name, self.account), catalogue.make_completion_key(self.name)
        self.assertEqual(self.run_cycle(), {f"{there}0", f"{there}2", record, whole})
        self.assertEqual(self.run_cycle(), set())
        actor = Actor(None, "", "test", "")
        self.successResultOf(self.store.messages.remove(inbox, [2 * catalogue.UIDS_PER_PART], actor))
        self.successResultOf(self.store.messages.insert([new_message(self.box("Work")[0])]))
        self.assertEqual(self.run_cycle(), {f"{self.box('Work')[1]}0", record})
        self.assertNotIn(f"{there}2", self.objects.objects)
        entries = decode_part(self.objects.objects[f"{there}0"][0])
        self.assertEqual([one.uid for one in entries], [1, 2, 3])

    def test_stopping_job_writes_the_accounts_that_are_due_at_once(self) -> None:
        outage = self.patch(self.objects, "put", lambda *_: fail(ObjectStoreUnavailable("403")))
        self.keeper.startService()
        self.successResultOf(self.keeper.stopService())
        outage.restore()
        self.assertEqual(self.objects.objects, {})
        self.successResultOf(self.keeper.stopService())
        self.assertIn(catalogue.make_account_key(self.name, self.account), self.objects.objects)

    def test_stop_waits_five_seconds_for_a_record_and_then_logs_that_the_catalogue_is_behind(self) -> None:
        slow, put = catalogue.make_account_key(self.name, self.account), self.objects.put
        self.patch(self.objects, "put", lambda key, *more: Deferred() if key == slow else put(key, *more))
        self.keeper.startService()
        with capturedLogs() as events:
            stopping = self.keeper.stopService()
            self.clock.advance(4)
            self.assertNoResult(stopping)
            self.clock.advance(1)
        self.successResultOf(stopping)
        self.assertIn("catalogue-behind", [event.get("event") for event in events])

    def test_parts_of_an_earlier_program_are_written_again_even_if_their_mailbox_is_unchanged(self) -> None:
        inbox, there = self.box("INBOX")
        self.successResultOf(self.store.messages.insert([new_message(inbox)]))
        writer, key = CatalogueWriter(self.store, self.objects), catalogue.make_account_key(self.name, self.account)
        self.successResultOf(aio.start(writer.write_account(ADDRESS)))
        self.objects.delete([f"{there}0"])
        for has_all_messages in (True, False):
            record = attrs.evolve(decode_record(self.objects.objects[key][0]), has_all_messages=has_all_messages)
            self.objects.put(key, catalogue.encode_record(record))
            self.successResultOf(aio.start(writer.write_account(ADDRESS)))
            self.assertEqual(f"{there}0" in self.objects.objects, not has_all_messages)

    def test_record_must_be_written_again_if_the_status_has_changed_meanwhile(self) -> None:
        def suspend_and_put(*arguments: Any) -> Any:
            self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED)
            return put(*arguments)

        put, writer = self.objects.put, CatalogueWriter(self.store, self.objects)
        self.patch(self.objects, "put", suspend_and_put)
        results = [self.successResultOf(aio.start(writer.write_account(ADDRESS))) for _ in range(2)]
        self.assertEqual(results, [False, True])

    def test_account_that_cannot_be_written_is_shown_and_does_not_stop_the_next(self) -> None:
        other = self.successResultOf(self.store.accounts.create("bob@example.org", None, (NewMailbox("INBOX"),)))
        bad, put = catalogue.make_account_key(self.name, self.account), self.objects.put
        refusal = self.patch(
            self.objects,
            "put",
            lambda key, *more: fail(ObjectStoreUnavailable("403")) if key == bad else put(key, *more),
        )
        self.keeper.guard.connect(self.store.stuck_items, self.objects)
        self.start()
        self.assertIn(catalogue.make_account_key(self.name, other), self.run_cycle())
        [stuck] = self.successResultOf(self.store.stuck_items.summarize())
        self.assertEqual(stuck.item, f"account {self.account}")
        refusal.restore()
        self.assertIn(bad, self.run_cycle())
        self.assertEqual(self.successResultOf(self.store.stuck_items.summarize()), [])

    def test_catalogue_job_removes_deleted_mailboxes_and_accounts_from_the_catalogue(self) -> None:
        work, there = self.box("Work")
        self.successResultOf(self.store.messages.insert([new_message(work)]))
        self.start()
        self.assertIn(f"{there}0", self.run_cycle())
        self.successResultOf(self.store.mailboxes.delete(self.account, "Work", Actor(None, "", "test", "")))
        self.run_cycle()
        record = decode_record(self.objects.objects[catalogue.make_account_key(self.name, self.account)][0])
        self.assertEqual([box.name for box in record.boxes], ["INBOX"])
        self.assertNotIn(f"{there}0", self.objects.objects)
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.DELETED))
        mark = catalogue.GONE_PREFIX + record.permanent_id
        for _ in range(3):
            self.successResultOf(self.store.bodies.collect_garbage(grace=-1.0, generation=1.0, limit=10))
        self.run_cycle()
        [purge] = [key for key in self.objects.objects if catalogue.read_purge_key(key)]
        self.assertTrue(purge.startswith(f"{catalogue.PURGED_PREFIX}{record.permanent_id}/"))
        self.assertEqual(
            set(self.objects.objects),
            {catalogue.make_completion_key(self.name), catalogue.make_mark_key(self.name), mark, purge},
        )

    def test_stopping_job_renews_the_mark_only_if_mail_has_arrived(self) -> None:
        self.store.catalogue.claim_accounts(age=AGE, limit=1)
        for has_mail in (False, True):
            self.keeper.startService()
            self.clock.advance(0)
            if has_mail:
                self.successResultOf(self.store.messages.insert([new_message(self.box("INBOX")[0])]))
            self.successResultOf(self.keeper.stopService())
            self.assertEqual(catalogue.make_mark_key(self.name) in self.objects.objects, has_mail)

    def test_job_leaves_the_catalogue_of_a_later_state_of_its_database_untouched(self) -> None:
        self.successResultOf(self.objects.put(catalogue.make_mark_key(self.name), b"99999999999.0"))
        self.start()
        self.run_cycle()
        self.store.catalogue.finish_review([])
        self.assertEqual({key.split("/")[1] == self.name for key in self.run_cycle()}, {False})

    def test_job_writes_no_record_with_addresses_that_await_their_review(self) -> None:
        self.successResultOf(self.objects.put(catalogue.make_mark_key(self.name), b"99999999999.0"))
        self.keeper.startService()
        self.run_cycle()
        self.successResultOf(self.keeper.stopService())
        self.assertEqual([key for key in self.objects.objects if not key.endswith("/mark")], [])

    def test_accounts_stay_due_while_their_addresses_await_the_review(self) -> None:
        self.successResultOf(self.objects.put(catalogue.make_mark_key(self.name), b"99999999999.0"))
        self.start()
        self.clock.pump([60.0] * 2)
        self.assertEqual(len(self.successResultOf(self.store.catalogue.claim_accounts(age=AGE, limit=9))), 1)
