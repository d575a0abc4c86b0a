"""The contract of the forwards in `AccountStore`."""

from sora.core.errors import NoSuchAccount
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import ADDRESS, StoreContract

DOMAIN = ADDRESS.rpartition("@")[2]


class ForwardsContract(StoreContract):
    """An account has at most one forward, which deliveries get with its present members."""

    async def read_forward_targets(self) -> tuple[ForwardTarget, ...]:
        forward = (await self.store.accounts.find_recipients([ADDRESS]))[ADDRESS].forward
        assert forward is not None
        return forward.targets

    async def test_forwarding_addresses_of_an_account_can_be_stored_and_removed(self) -> None:
        accounts = self.store.accounts
        targets = (ForwardTarget("Eve@example.net"), ForwardTarget("far@example.com", AccountId(10**15)))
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
        member = await accounts.create(old, None, [NewMailbox("INBOX")], aliases=[new])
        await self.store.grants.create_group(group)
        await self.store.grants.set_group_membership(group, old, member=True)
        detailed = ForwardTarget(f"old+x@{DOMAIN}", member)
        await accounts.set_forward(self.account, ForwardRow(targets=(detailed, ForwardTarget(group))))
        self.assertEqual(await self.read_forward_targets(), (detailed, ForwardTarget(old, member)))
        await accounts.make_primary(member, new)
        await accounts.remove_alias(member, old)
        self.assertEqual(await self.read_forward_targets(), (ForwardTarget(new, member),) * 2)
        shown = ForwardRow(targets=(ForwardTarget(new, member), ForwardTarget(group)))
        self.assertEqual(await accounts.find_forward(self.account), shown)
        self.assertEqual(await accounts.list_forwards(), [(ADDRESS, shown)])
        await accounts.set_status(member, AccountStatus.DELETED)
        self.assertEqual(await self.read_forward_targets(), (detailed,))
