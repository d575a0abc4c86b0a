"""The contract of the forwards in `AccountStore`."""

from sora.core.errors import NoSuchAccount
from sora.core.ids import AccountId, PermanentId
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase

DOMAIN = ADDRESS.rpartition("@")[2]
FAR = PermanentId("8d1c8f0e-0000-4000-8000-000000000001")


class ForwardsTests(BlockingStoreCase):
    """An account has at most one forward, which deliveries get with its present members."""

    async def read_forward_targets(self) -> tuple[ForwardTarget, ...]:
        forward = (await self.store.accounts.find_recipients([ADDRESS]))[ADDRESS].forward
        assert forward is not None
        return forward.targets

    async def test_forwarding_addresses_of_an_account_can_be_stored_and_removed(self) -> None:
        accounts = self.store.accounts
        targets = (
            ForwardTarget("Eve@example.net"),
            ForwardTarget("far@example.org", FAR),
            ForwardTarget("old@example.org", unverified_account=AccountId(10**15)),
        )
        for forward in (ForwardRow(targets=(), is_list=True), ForwardRow(targets=targets, keep_copy=True)):
            await accounts.set_forward(self.account, forward)
            self.assertEqual(await accounts.find_forward(self.account), forward)
            self.assertEqual(await self.read_forward_targets(), forward.targets)
            self.assertEqual(await accounts.list_forwards(domain=DOMAIN), [(ADDRESS, forward)])
        self.assertEqual(await accounts.list_forwards(after=ADDRESS), [])
        self.assertEqual(await accounts.list_forwards(domain="other.example"), [])
        await accounts.set_forward(self.account, None)
        self.assertIsNone((await accounts.find_recipients([ADDRESS]))[ADDRESS].forward)
        with self.assertRaises(NoSuchAccount):
            await accounts.set_forward(AccountId(10**9), forward)

    async def test_forwarding_uses_the_current_address_of_a_renamed_account(self) -> None:
        accounts, old, new, group = self.store.accounts, f"old@{DOMAIN}", f"new@{DOMAIN}", f"$team@{DOMAIN}"
        account = await accounts.create(old, None, [NewMailbox("INBOX")], aliases=[new])
        member = (await accounts.read_account(old)).permanent_id
        await self.store.grants.create_group(group)
        await self.store.grants.set_group_membership(group, old, member=True)
        detailed = ForwardTarget(f"old+x@{DOMAIN}", member)
        team = ForwardTarget(group, await self.store.grants.read_group_id(group))
        await accounts.set_forward(self.account, ForwardRow(targets=(detailed, team)))
        self.assertEqual(await self.read_forward_targets(), (detailed, team, ForwardTarget(old, member)))
        self.assertEqual(
            [one.account for one in await accounts.expand_targets([team, detailed])], [None, account, account]
        )
        await accounts.make_primary(account, new)
        await accounts.remove_alias(account, old)
        renamed = ForwardTarget(new, member)
        self.assertEqual(await self.read_forward_targets(), (renamed, team, renamed))
        shown = ForwardRow(targets=(renamed, team))
        self.assertEqual(await accounts.find_forward(self.account), shown)
        self.assertEqual(await accounts.list_forwards(), [(ADDRESS, shown)])
        await accounts.set_status(account, AccountStatus.DELETED)
        targets = await self.read_forward_targets()
        self.assertEqual((targets, targets[0].account, targets[0].is_deleted), ((detailed, team), None, True))

    async def test_new_group_with_the_name_of_a_deleted_one_is_no_member(self) -> None:
        grants, group = self.store.grants, f"$team@{DOMAIN}"
        await grants.create_group(group)
        team = ForwardTarget(group, await grants.read_group_id(group))
        await grants.delete_group(group)
        await grants.create_group(group)
        await grants.set_group_membership(group, ADDRESS, member=True)
        self.assertEqual(await self.store.accounts.expand_targets([team]), (team,))

    async def test_row_number_names_a_member_only_together_with_its_address(self) -> None:
        accounts, other = self.store.accounts, f"other@{DOMAIN}"
        number = await accounts.create(other, None, [NewMailbox("INBOX")])
        right, wrong = (ForwardTarget(address, unverified_account=number) for address in (other, ADDRESS))
        verified = ForwardTarget(other, (await accounts.read_account(other)).permanent_id)
        self.assertEqual(await accounts.expand_targets([right, wrong]), (verified, wrong))

    async def test_member_in_another_cell_gets_the_id_that_its_cell_reports(self) -> None:
        accounts, far = self.store.accounts, ForwardTarget("far@example.org", unverified_account=AccountId(10**15))
        await accounts.set_forward(self.account, ForwardRow(targets=(far,)))
        await accounts.verify_member(ForwardTarget("other@example.com", FAR, far.unverified_account))
        self.assertEqual(await self.read_forward_targets(), (far,))
        await accounts.verify_member(ForwardTarget(far.address, FAR, far.unverified_account))
        self.assertEqual(await self.read_forward_targets(), (ForwardTarget(far.address, FAR),))
