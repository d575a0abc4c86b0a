"""The contract of `SendingRightStore`, and of the grants and identities that follow from it."""

from unittest import mock

from sora.core import limits
from sora.core.errors import Impossible, LimitReached, NoSuchAccount
from sora.core.mailbox.rights import RightsEdit, format_rights, parse_rights
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.identities import IdentitySettings, make_address_id
from sora.storage.interfaces.model import NewMailbox
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.store_cases import BlockingStoreCase

BOB, GROUP, ALIAS = "bob@example.org", "$sales@example.org", "info@example.org"


class SendingRightsTests(BlockingStoreCase):
    """Bob, and a group with him, get rights in the account of `ADDRESS`."""

    async def setUp(self) -> None:
        await super().setUp()
        self.rights = self.store.sending_rights
        self.bob = await self.store.accounts.create(BOB, HASH, FIRST)
        await self.store.grants.create_group(GROUP)

    async def list_granted_addresses(self) -> list[str]:
        return [one.address for one in await self.store.identities.list_identities(self.bob) if one.owner]

    async def list_bobs_folders(self) -> dict[str, str]:
        shared = await self.store.grants.list_shared_mailboxes(self.bob)
        return {one.row.name: format_rights(one.rights) for one in shared}

    async def test_right_to_send_gives_an_identity_and_no_folders(self) -> None:
        await self.rights.grant_right(self.account, BOB, as_member=False)
        await self.store.mailboxes.create(self.account, NewMailbox("Later"))
        self.assertEqual(await self.store.accounts.list_senders(self.account), [BOB])
        self.assertEqual(await self.store.accounts.list_senders(self.account, self.bob), [BOB])
        self.assertEqual(await self.store.accounts.list_senders(self.account, self.account), [])
        self.assertEqual(await self.store.accounts.list_senders(self.bob), [])
        self.assertEqual((await self.list_granted_addresses(), await self.list_bobs_folders()), ([ADDRESS], {}))

    async def test_member_gets_all_folders_also_later_and_restored_ones_and_loses_them_together(self) -> None:
        await self.rights.grant_right(self.account, BOB, as_member=True)
        await self.rights.grant_right(self.account, BOB, as_member=False)
        await self.store.mailboxes.create(self.account, NewMailbox("A/B/C"))
        await self.store.mailboxes.create(self.account, NewMailbox("Restored", private=True))
        names = ("INBOX", "Sent", "Work", "A", "A/B", "A/B/C", "Restored")
        self.assertEqual(await self.list_bobs_folders(), dict.fromkeys(names, "lrswipkxte"))
        await self.rights.revoke_received_rights(self.bob)
        self.assertEqual((await self.list_granted_addresses(), await self.list_bobs_folders()), ([], {}))
        self.assertEqual(await self.store.accounts.list_senders(self.account), [])

    async def test_right_of_a_group_follows_its_members_and_ends_with_it(self) -> None:
        await self.rights.grant_right(self.account, GROUP, as_member=True)
        for is_member in (True, False, True):
            await self.store.grants.set_group_membership(GROUP, BOB, member=is_member)
            self.assertEqual(await self.list_granted_addresses(), [ADDRESS] * is_member)
            self.assertEqual(await self.store.accounts.list_senders(self.account, self.bob), [BOB] * is_member)
            self.assertEqual(await self.store.grants.is_team_member(self.account, self.bob), is_member)
        self.assertEqual([one.identifier for one in await self.rights.list_received_rights(self.bob)], [GROUP])
        await self.store.grants.delete_group(GROUP)
        self.assertEqual((await self.list_granted_addresses(), await self.rights.list_rights(self.account)), ([], []))

    async def test_owner_is_not_its_own_sender_through_a_group(self) -> None:
        await self.store.grants.set_group_membership(GROUP, BOB, member=True)
        await self.rights.grant_right(self.bob, GROUP, as_member=False)
        self.assertEqual(
            (await self.store.accounts.list_senders(self.bob), await self.list_granted_addresses()), ([], [])
        )

    async def test_end_of_a_mere_right_to_send_leaves_the_shared_folders(self) -> None:
        inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await self.store.grants.change_rights(inbox, BOB, RightsEdit.REPLACE, parse_rights("lr"), negative=False)
        await self.rights.grant_right(self.account, BOB, as_member=False)
        await self.rights.revoke_right(self.account, BOB)
        self.assertEqual(await self.list_bobs_folders(), {"INBOX": "lr"})

    async def test_identities_follow_the_addresses_name_and_deletion_of_the_owner(self) -> None:
        accounts, identities = self.store.accounts, self.store.identities
        await self.rights.grant_right(self.account, BOB, as_member=False)
        await accounts.add_alias(self.account, ALIAS)
        await accounts.add_alias(self.account, "*@example.org")
        await identities.set_identity(self.account, make_address_id(ADDRESS), IdentitySettings(name="Support"))
        granted = [(one.address, one.settings.name) for one in (await identities.list_identities(self.bob))[1:]]
        self.assertEqual(granted, [(ADDRESS, "Support"), (ALIAS, "Support")])
        await accounts.remove_alias(self.account, ALIAS)
        for status, expected in ((AccountStatus.DELETED, []), (AccountStatus.ACTIVE, [ADDRESS])):
            await accounts.set_status(self.account, status)
            self.assertEqual(await self.list_granted_addresses(), expected)

    async def test_identity_that_the_user_has_made_keeps_its_signature(self) -> None:
        settings = IdentitySettings(name="Bob at Support", text_signature="Bob")
        made = await self.store.identities.add_identity(self.bob, ADDRESS, settings, count_max=5)
        await self.rights.grant_right(self.account, BOB, as_member=False)
        _, granted = await self.store.identities.list_identities(self.bob)
        self.assertEqual((granted.id, granted.settings, granted.owner), (made.id, settings, self.account))

    async def test_identity_keeps_its_signature_when_the_domain_is_renamed(self) -> None:
        settings = IdentitySettings(name="Bob at Support", text_signature="Bob")
        await self.store.identities.add_identity(self.bob, ADDRESS, settings, count_max=5)
        await self.rights.grant_right(self.account, BOB, as_member=True)
        await self.store.domains.rename_domain("example.org", "new.example")
        _, granted = await self.store.identities.list_identities(self.bob)
        self.assertEqual((granted.address, granted.settings), (ADDRESS.replace("example.org", "new.example"), settings))

    async def test_right_follows_a_rename_and_does_not_pass_to_a_namesake(self) -> None:
        accounts = self.store.accounts
        await self.rights.grant_right(self.account, BOB, as_member=False)
        await accounts.add_alias(self.bob, "robert@example.org")
        await accounts.make_primary(self.bob, "robert@example.org")
        await accounts.remove_alias(self.bob, BOB)
        await accounts.create(BOB, HASH, FIRST)
        self.assertEqual(await accounts.list_senders(self.account), ["robert@example.org"])

    async def test_right_is_refused_for_the_owner_unknown_names_and_other_organisations(self) -> None:
        stranger = "eve@example.net"
        await self.store.accounts.create(stranger, HASH, FIRST)
        for identifier, error in ((ADDRESS, Impossible), (stranger, Impossible), ("$x@example.org", NoSuchAccount)):
            await self.assertFailure(self.rights.grant_right(self.account, identifier, as_member=False), error)
        await self.store.domains.link_domains("example.org", "example.net")
        await self.rights.grant_right(self.account, stranger, as_member=False)
        with mock.patch.object(limits, "ACL_ENTRIES_MAX", 1):
            await self.assertFailure(self.rights.grant_right(self.account, BOB, as_member=False), LimitReached)
        self.assertEqual(await self.store.accounts.list_senders(self.account), [stranger])
