"""Warnings about quotas, and who may read and set which."""

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import NoSuchAccount, NotPermitted
from sora.core.ids import AccountId
from sora.core.mailbox.quota import QuotaFillChange, QuotaLimits
from sora.mail.quota import QuotaUseCases, QuotaWatch, make_root_name
from sora.storage.interfaces.model import NewMailbox
from tests.support.blocking_store import BlockingStore

ANN, BOB, EVE = "ann@example.org", "bob@example.org", "eve@example.net"


class FilledTests(unittest.SynchronousTestCase):
    """core/mailbox/quota.py"""

    def test_quota_warning_is_triggered_only_when_usage_rises_past_a_threshold(self) -> None:
        for before, after, reached in (
            (0, 799, None),
            (799, 800, 80),
            (800, 900, None),
            (100, 1000, 95),
            (950, 999, None),
        ):
            self.assertEqual(QuotaFillChange(before, after).find_crossed_threshold((80, 95)), reached, (before, after))


class WatchTests(unittest.SynchronousTestCase):
    """The watch."""

    def test_quota_warning_is_given_only_when_usage_crosses_the_threshold(self) -> None:
        watch = QuotaWatch((50,))
        changes = (None, QuotaFillChange(0, 400), QuotaFillChange(400, 600), QuotaFillChange(600, 700))
        self.assertEqual([watch.record_arrival(AccountId(7), filled) for filled in changes], [None, None, 50, None])


class UseCaseTests(unittest.TestCase):
    """Quota roots."""

    async def setUp(self) -> None:
        self.store = BlockingStore(Clock())
        self.ids = {}
        for address in (ANN, BOB, EVE):
            self.ids[address] = await self.store.accounts.create(address, "hash", [NewMailbox("INBOX")])
        self.quotas = QuotaUseCases(self.store.quotas, self.store.accounts, admins=[BOB])

    async def test_user_can_read_only_their_own_quota_root(self) -> None:
        self.assertEqual((await self.quotas.read_root(make_root_name(ANN), self.ids[ANN], ANN)).mailboxes, 1)
        for root in (make_root_name(BOB), make_root_name("nobody@example.org"), "", "#user/", ANN):
            with self.assertRaises(NoSuchAccount):
                await self.quotas.read_root(root, self.ids[ANN], ANN)

    async def test_domain_administrator_cannot_set_quotas_in_another_domain(self) -> None:
        await self.quotas.change_limits(make_root_name(ANN), self.ids[BOB], BOB, QuotaLimits(messages=3))
        self.assertEqual(
            (await self.quotas.read_root(make_root_name(ANN), self.ids[BOB], BOB)).limits, QuotaLimits(messages=3)
        )
        for root in (make_root_name(EVE), make_root_name("nobody@example.org"), ANN, "#user/x y@example.org"):
            with self.assertRaises(NoSuchAccount):
                await self.quotas.change_limits(root, self.ids[BOB], BOB, QuotaLimits())
        with self.assertRaises(NotPermitted):
            await self.quotas.change_limits(make_root_name(ANN), self.ids[ANN], ANN, QuotaLimits())

    async def test_right_to_set_quotas_stays_with_a_permanent_id_and_leaves_with_an_address(self) -> None:
        accounts, bob, new = self.store.accounts, self.ids[BOB], "new@example.org"
        root, permanent_id = make_root_name(ANN), (await accounts.read_account(BOB)).permanent_id
        by_id = QuotaUseCases(self.store.quotas, accounts, admins=[permanent_id.upper()])
        await accounts.add_alias(bob, new)
        await accounts.make_primary(bob, new)
        await accounts.remove_alias(bob, BOB)
        successor = await accounts.create(BOB, None, ())
        await by_id.change_limits(root, bob, new, QuotaLimits())
        for quotas, account in ((by_id, successor), (self.quotas, bob)):
            with self.assertRaises(NotPermitted):
                await quotas.change_limits(root, account, BOB, QuotaLimits())
