"""The messages about quotas that are nearly used up."""

import email.policy
from typing import Any

import attrs
from twisted.internet.defer import fail
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.core.accounts.account_states import AccountKind
from sora.core.errors import StorageFull
from sora.core.ids import AccountId
from sora.core.mailbox.quota import QuotaLimits
from sora.jobs.quota_notices import QuotaNotifier, write_quota_notice
from sora.mail.storing.append import Appender
from sora.storage.interfaces.model import NewMailbox
from tests.contract.mail import message, new_message
from tests.support.blocking_store import BlockingStore
from tests.support.memory_objects import MemoryObjects


class QuotaNotifierTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.store = BlockingStore(self.clock)
        self.ann, self.boss = self.create_account("ann@example.org"), self.create_account("boss@example.org")
        self.successResultOf(self.store.administrators.set_rights(self.boss, ["example.org"]))
        self.count = 0
        self.job = self.make_job()

    def create_account(self, address: str) -> AccountId:
        return self.successResultOf(
            self.store.accounts.create(address, "hash", [NewMailbox("INBOX"), NewMailbox("Old")])
        )

    def make_job(self) -> QuotaNotifier:
        store = self.store
        background: Any = None
        appender = Appender(store.messages, store.mailboxes, objects=MemoryObjects(self.clock), background=background)
        job = QuotaNotifier(
            store.quotas, store.messages, appender, thresholds=(80, 95), clock=self.clock, feed=store.feed
        )
        self.addCleanup(job.subscribe_to_feed())
        return job

    def store_mail(self, account: AccountId, count: int) -> None:
        mailbox = self.successResultOf(self.store.mailboxes.find(account, "Old")).id
        self.count += 1
        self.successResultOf(self.store.messages.insert([new_message(mailbox, message(f"No {self.count}"))] * count))

    def set_limit(self, account: AccountId, messages: int) -> None:
        self.successResultOf(self.store.quotas.update_limits(account, {"messages": messages}))

    def run_job(self) -> list[tuple[AccountId, str]]:
        """Run a round, and return the readers and subjects of all notices so far."""
        self.clock.advance(15)
        self.successResultOf(aio.start(self.job.step()))
        rows = self.store.sql(
            "SELECT b.account_id, y.subject FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id"
            " JOIN bodies AS y ON y.id = m.body_id WHERE b.name = 'INBOX' ORDER BY b.account_id, m.uid"
        )
        return [(account, subject) for account, subject in rows]

    def test_each_threshold_is_told_once_also_after_a_restart(self) -> None:
        self.set_limit(self.ann, 100)
        self.store_mail(self.ann, 79)
        self.assertEqual(self.run_job(), [])
        self.store_mail(self.ann, 1)
        first = [(self.ann, "The account ann@example.org is 80 % full")]
        self.assertEqual(self.run_job(), first)
        self.store_mail(self.ann, 5)
        self.job = self.make_job()
        self.assertEqual(self.run_job(), first)
        self.store_mail(self.ann, 10)
        self.assertEqual(self.run_job(), [*first, (self.ann, "The account ann@example.org is 96 % full")])

    def test_notice_is_stored_in_an_account_whose_lowered_quota_leaves_no_room(self) -> None:
        self.store_mail(self.ann, 5)
        self.run_job()
        self.set_limit(self.ann, 2)
        self.assertEqual(self.run_job(), [(self.ann, "The account ann@example.org is 100 % full")])

    def test_threshold_is_told_again_only_after_the_usage_was_well_below_it(self) -> None:
        self.store_mail(self.ann, 80)
        counts = []
        for limit in (100, 105, 100, 120, 100):
            self.set_limit(self.ann, limit)
            counts.append(len(self.run_job()))
        self.assertEqual(counts, [1, 1, 1, 1, 2])

    def test_notice_has_the_date_of_the_calendar_although_the_clock_of_a_server_is_monotonic(self) -> None:
        self.store_mail(self.ann, 1)
        self.set_limit(self.ann, 1)
        self.run_job()
        [(sent_at,)] = self.store.sql("SELECT sent_at FROM bodies WHERE subject LIKE 'The account%%'", ())
        self.assertGreater(sent_at.year, self.store.now().year)

    def test_default_quota_counts(self) -> None:
        self.store_mail(self.ann, 8)
        self.store = self.store.restart(quota=QuotaLimits(messages=10))
        self.job = self.make_job()
        self.assertEqual([reader for reader, _ in self.run_job()], [self.ann])

    def test_team_is_told_itself_and_the_administrator_hears_of_a_leaver(self) -> None:
        team = self.create_account("team@example.org")
        for account, kind in ((team, AccountKind.TEAM), (self.ann, AccountKind.LEAVER)):
            self.successResultOf(self.store.accounts.set_kind(account, kind))
            self.store_mail(account, 8)
            self.set_limit(account, 10)
        self.assertEqual(
            self.run_job(),
            [
                (self.boss, "The account ann@example.org is 80 % full"),
                (team, "The account team@example.org is 80 % full"),
            ],
        )

    def test_only_postmaster_and_administrators_of_a_domain_hear_of_its_quota(self) -> None:
        postmaster, stranger = self.create_account("postmaster@example.org"), self.create_account("eve@example.net")
        self.successResultOf(self.store.administrators.set_rights(stranger, ["example.net"]))
        self.store_mail(self.ann, 8)
        self.successResultOf(self.store.quotas.set_domain_limits("example.org", QuotaLimits(messages=10)))
        self.run_job()
        subject = "The domain example.org is 80 % full"
        self.assertEqual(self.run_job(), [(self.boss, subject), (postmaster, subject)])

    def test_owner_and_administrator_each_read_what_they_can_do(self) -> None:
        self.store_mail(self.ann, 8)
        self.set_limit(self.ann, 10)
        [reading] = self.successResultOf(self.store.quotas.list_readings([self.ann], with_domains=True, percent=80))
        for reader, words in ((self.ann, b"To make room"), (self.boss, b"as an administrator")):
            self.assertIn(words, write_quota_notice(attrs.evolve(reading, reader=reader), self.store.now()))
        raw = write_quota_notice(attrs.evolve(reading, name="ann@xn--mller-kva.example"), self.store.now())
        notice = email.message_from_bytes(raw, policy=email.policy.default)
        self.assertIn("ann@müller.example", notice["Subject"])
        self.assertIn("ann@müller.example", notice.get_content())

    def test_only_one_of_two_nodes_may_tell(self) -> None:
        self.store_mail(self.ann, 8)
        self.set_limit(self.ann, 10)
        [reading] = self.successResultOf(self.store.quotas.list_readings([self.ann], with_domains=True, percent=80))
        claims = [self.successResultOf(self.store.quotas.change_told_percent(reading, 0, 80)) for _ in range(2)]
        self.assertEqual(claims, [True, False])

    def test_notice_that_cannot_be_stored_is_tried_again(self) -> None:
        self.store_mail(self.ann, 8)
        self.set_limit(self.ann, 10)
        patch = self.patch(self.store.messages, "insert", lambda _: fail(StorageFull("no room")))
        self.failureResultOf(aio.start(self.job.step()), StorageFull)
        patch.restore()
        self.assertEqual(len(self.run_job()), 1)
