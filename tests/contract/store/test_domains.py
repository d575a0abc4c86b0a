"""The contract of `DomainLinkStore`, and of what follows from links, aliases and renames."""

from collections.abc import Awaitable

from sora.core.accounts.account_states import AccountKind
from sora.core.errors import AccountExists, Impossible, NoSuchAccount, NoSuchMailbox
from sora.core.ids import AccountId
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.sessions import NewSession
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase

A, B, C = "a.example", "b.example", "c.example"
ANN_A, ANN_B, BOB_A, CY_C = f"ann@{A}", f"ann@{B}", f"bob@{A}", f"cy@{C}"
STAFF = f"$staff@{A}"


class DomainsCase(BlockingStoreCase):
    """Three domains, of which two have an Ann."""

    async def setUp(self) -> None:
        await super().setUp()
        self.domains, self.grants, self.accounts = self.store.domains, self.store.grants, self.store.accounts
        self.ids: dict[str, AccountId] = {}
        for address in (ANN_A, ANN_B, BOB_A, CY_C):
            self.ids[address] = await self.accounts.create(address, HASH, [NewMailbox("INBOX")])
        await self.grants.create_group(STAFF)

    async def share(self, owner: str, identifier: str, name: str = "INBOX", *, negative: bool = False) -> None:
        mailbox = await self.store.mailboxes.find((await self.accounts.read_account(owner)).id, name)
        await self.grants.change_rights(
            mailbox.id, identifier, RightsEdit.REPLACE, parse_rights("lr"), negative=negative
        )

    async def list_visible(self, reader: str) -> set[tuple[str | None, str]]:
        visible = await self.grants.list_shared_mailboxes(self.ids[reader])
        return {(one.owner_name, one.row.name) for one in visible if one.rights}

    async def forward_to_staff(self, owner: str) -> None:
        target = ForwardTarget(STAFF, await self.grants.read_group_id(STAFF))
        await self.accounts.set_forward(self.ids[owner], ForwardRow(targets=(target,)))

    async def change_primary(self, owner: str, address: str) -> None:
        await self.accounts.add_alias(self.ids[owner], address)
        await self.accounts.make_primary(self.ids[owner], address)

    async def expect_refusal(self, change: Awaitable[object], text: str, kind: type[Exception] = Impossible) -> None:
        with self.assertRaises(kind) as raised:
            await change
        self.assertIn(text, str(raised.exception))


class DomainLinksTests(DomainsCase):
    """Links between domains."""

    async def test_link_joins_whole_organisations(self) -> None:
        self.assertEqual(await self.domains.list_organisation_domains(A), (A,))
        await self.domains.link_domains("d.example", B)
        await self.domains.link_domains(C, A)
        self.assertEqual(await self.domains.list_organisations(), [(A, C), (B, "d.example")])
        await self.domains.link_domains(A, B)
        self.assertEqual(await self.domains.list_organisation_domains(B), (A, B, C, "d.example"))

    async def test_open_mailboxes_are_those_that_anyone_may_read_in_the_named_domains(self) -> None:
        for owner in (BOB_A, CY_C):
            await self.share(owner, "anyone")
        await self.share(ANN_A, STAFF)
        await self.share(ANN_B, "anyone", negative=True)
        self.assertEqual(await self.domains.list_open_mailboxes([A, B], limit=9), [(BOB_A, "INBOX")])

    async def test_rights_and_groups_cross_only_linked_domains(self) -> None:
        await self.domains.link_domains(A, B)
        await self.grants.set_group_membership(STAFF, ANN_B, member=True)
        await self.share(BOB_A, STAFF)
        self.assertEqual(await self.list_visible(ANN_B), {(BOB_A, "INBOX")})
        await self.expect_refusal(self.share(BOB_A, CY_C), "no such account", NoSuchAccount)
        await self.expect_refusal(self.share(CY_C, STAFF), "no such group", NoSuchAccount)
        await self.expect_refusal(self.grants.set_group_membership(STAFF, CY_C, member=True), CY_C, NoSuchAccount)

    async def test_namesakes_and_domains_have_one_name_each(self) -> None:
        await self.domains.link_domains(A, B)
        for domain in (A, B, C):
            await self.grants.create_domain_mailbox(domain, "News", frozenset(), None)
            await self.share(f"(shared)@{domain}", "anyone", "News")
        for owner in (ANN_A, ANN_B, CY_C):
            await self.share(owner, "anyone")
        owners = {("ann", "INBOX"): ANN_A, (ANN_B, "INBOX"): ANN_B}
        owners |= {(None, "News"): f"(shared)@{A}", (f"@{B}", "News"): f"(shared)@{B}"}
        self.assertEqual(await self.list_visible(BOB_A), set(owners))
        for name, address in owners.items():
            self.assertEqual((await self.grants.find_shared_mailbox(self.ids[BOB_A], *name)).owner_address, address)
        for name in ((ANN_A, "INBOX"), (CY_C, "INBOX"), (f"@{A}", "News"), (f"@{C}", "News"), (f"{ANN_B}@x", "INBOX")):
            await self.expect_refusal(self.grants.find_shared_mailbox(self.ids[BOB_A], *name), "", NoSuchMailbox)

    async def test_principals_follow_links_and_changes_in_linked_domains(self) -> None:
        async def list_principals() -> set[str]:
            await self.wait_for_notices()
            await self.grants.read_directory(self.ids[ANN_B])
            return {one.identifier for one in (await self.grants.read_directory(self.ids[ANN_B])).principals}

        self.assertEqual(await list_principals(), {ANN_B})
        await self.domains.link_domains(A, B)
        self.assertEqual(await list_principals(), {ANN_A, ANN_B, BOB_A, STAFF})
        await self.grants.delete_group(STAFF)
        self.assertEqual(await list_principals(), {ANN_A, ANN_B, BOB_A})

    async def test_unlinking_removes_what_crosses_and_a_new_link_brings_nothing_back(self) -> None:
        await self.domains.link_domains(A, B)
        for member in (ANN_A, ANN_B):
            await self.grants.set_group_membership(STAFF, member, member=True)
        for owner, reader in ((BOB_A, ANN_B), (BOB_A, ANN_A), (ANN_B, STAFF)):
            await self.share(owner, reader)
        await self.store.sending_rights.grant_right(self.ids[BOB_A], ANN_B, as_member=False)
        removed = [
            f"the rights of {STAFF} in INBOX of {ANN_B}",
            f"the rights of {ANN_B} in INBOX of {BOB_A}",
            f"the membership of {ANN_B} in {STAFF}",
            f"the right of {ANN_B} to send as {BOB_A}",
        ]
        self.assertEqual(await self.domains.unlink_domain(B), removed)
        self.assertEqual(await self.domains.list_organisations(), [])
        self.assertEqual(await self.grants.list_notifications(self.ids[ANN_B]), [])
        await self.domains.link_domains(A, B)
        self.assertEqual((await self.list_visible(ANN_B), await self.list_visible(ANN_A)), (set(), {("bob", "INBOX")}))
        self.assertEqual(await self.grants.list_groups(), [(STAFF, (ANN_A,))])

    async def test_unlinking_one_of_three_domains_leaves_the_others_alone(self) -> None:
        await self.domains.link_domains(A, B)
        await self.domains.link_domains(A, C)
        await self.share(BOB_A, ANN_B)
        await self.forward_to_staff(ANN_B)
        self.assertEqual(await self.domains.unlink_domain(C), [])
        self.assertEqual(await self.domains.list_organisations(), [(A, B)])

    async def test_unlinking_is_refused_while_a_forward_or_a_denial_needs_a_group_of_the_other_side(self) -> None:
        await self.domains.link_domains(A, B)
        await self.forward_to_staff(ANN_B)
        await self.expect_refusal(self.domains.unlink_domain(A), f"{ANN_B} forwards to {STAFF}")
        await self.accounts.set_forward(self.ids[ANN_B], None)
        await self.share(ANN_B, STAFF, negative=True)
        await self.expect_refusal(self.domains.unlink_domain(B), f"INBOX of {ANN_B} denies rights to {STAFF}")

    async def test_rights_follow_an_account_into_a_linked_domain(self) -> None:
        await self.domains.link_domains(A, B)
        await self.share(BOB_A, "anyone")
        await self.change_primary(BOB_A, f"bob@{B}")
        self.assertEqual(await self.list_visible(ANN_A), {(f"bob@{B}", "INBOX")})
        await self.domains.unlink_domain(A)
        self.assertEqual((await self.list_visible(ANN_A), await self.list_visible(ANN_B)), (set(), {("bob", "INBOX")}))

    async def test_account_takes_no_rights_into_another_organisation(self) -> None:
        await self.share(BOB_A, "anyone")
        await self.share(ANN_A, BOB_A)
        await self.grants.set_group_membership(STAFF, BOB_A, member=True)
        await self.change_primary(BOB_A, f"bob@{C}")
        self.assertEqual([await self.grants.list_shares(self.ids[one]) for one in (ANN_A, BOB_A)], [{}, {}])
        self.assertEqual(await self.grants.list_memberships(self.ids[BOB_A]), [])

    async def test_a_rename_ends_only_the_sign_ins_that_the_new_domain_forbids(self) -> None:
        await self.domains.link_domains(A, B)
        await self.store.second_factors.set_required(A, is_required=True)
        before = []
        for address in (BOB_A, ANN_B):
            account = (await self.accounts.read_account(address)).id
            await self.accounts.set_password(account, "{PLAIN}secret")
            login = await self.accounts.find_login_account(address)
            session = NewSession(id=address, account=account, credential=login.main_credential.id, client="", peer="")
            await self.store.sessions.add(session, generation=login.generation, lifetime=600, count_max=9)
            before.append(login)
        await self.change_primary(BOB_A, f"bob@{B}")
        await self.change_primary(ANN_B, f"anne@{A}")
        after = [await self.accounts.find_login_account(one) for one in (BOB_A, ANN_B)]
        self.assertEqual([one.generation for one in after], [one.generation for one in before])
        self.assertEqual([len(await self.store.sessions.list_sessions(one.account)) for one in after], [1, 0])


class AliasDomainsTests(DomainsCase):
    """Alias domains and renames."""

    async def test_address_in_an_alias_domain_stands_for_that_in_the_main_domain(self) -> None:
        await self.domains.add_alias_domain("alias.example", A)
        known, unknown = "bob@alias.example", "zoe@alias.example"
        for asked in ([known], [known], [known, unknown]):
            found = await self.accounts.find_recipients(asked)
            self.assertEqual({name: row.address for name, row in found.items()}, {known: BOB_A})
        self.assertEqual(getattr(await self.accounts.find_login_account(known), "address", None), BOB_A)
        self.assertEqual(getattr(await self.accounts.locate_address(known), "address", None), BOB_A)
        rooms = await self.accounts.read_rooms([known, unknown])
        self.assertEqual({name: room is not None for name, room in rooms.items()}, {known: True, unknown: False})
        self.assertTrue(await self.accounts.has_domain("alias.example"))

        self.assertTrue(await self.domains.remove_alias_domain("alias.example"))
        await self.wait_for_notices()
        self.assertIsNone(self.accounts.find_cached_recipient(known))
        self.assertFalse(await self.accounts.has_domain("alias.example"))

    async def test_alias_domain_has_no_addresses_links_or_aliases_of_its_own(self) -> None:
        await self.expect_refusal(self.domains.add_alias_domain(B, A), ANN_B)
        await self.domains.add_alias_domain("alias.example", A)
        await self.expect_refusal(self.accounts.create("x@alias.example", None, []), f"x@{A}", AccountExists)
        await self.expect_refusal(self.domains.link_domains("alias.example", B), f"is an alias of {A}")
        await self.expect_refusal(self.domains.add_alias_domain("d.example", "alias.example"), f"is an alias of {A}")
        await self.expect_refusal(self.domains.add_alias_domain("alias.example", B), f"is an alias of {A}")

    async def test_forward_to_an_alias_domain_of_another_organisation_keeps_the_written_address(self) -> None:
        await self.domains.set_owner(A, is_customer=True)
        await self.domains.add_alias_domain("alias.example", A)
        await self.accounts.add_alias(self.ids[BOB_A], f"payroll@{A}")
        bob = (await self.accounts.find_recipients([BOB_A]))[BOB_A]
        target = ForwardTarget("payroll+may@alias.example", bob.permanent_id, account=bob.account)
        await self.accounts.set_forward(self.ids[CY_C], ForwardRow(targets=(target,)))
        stored = await self.accounts.find_forward(self.ids[CY_C])
        self.assertEqual(stored, ForwardRow(targets=(ForwardTarget(target.address),)))

    async def test_rename_keeps_accounts_groups_lists_shared_mailboxes_and_rules(self) -> None:
        new = "new.example"
        await self.domains.link_domains(A, B)
        await self.domains.add_alias_domain("alias.example", A)
        await self.grants.set_group_membership(STAFF, BOB_A, member=True)
        await self.forward_to_staff(ANN_B)
        await self.grants.create_domain_mailbox(A, "News", frozenset(), None)
        await self.share(f"(shared)@{A}", "anyone", "News")
        await self.share(ANN_A, STAFF)
        await self.store.second_factors.set_required(A, is_required=True)
        await self.store.administrators.set_rights(self.ids[CY_C], {A, C})

        await self.domains.rename_domain(A, new)
        self.assertEqual(await self.domains.read_alias_domains(), {A: new, "alias.example": new})
        self.assertEqual(await self.domains.list_organisations(), [(B, new)])
        self.assertEqual(await self.list_visible(BOB_A), {(None, "News"), ("ann", "INBOX")})
        found = await self.accounts.find_recipients([ANN_A, ANN_B])
        self.assertEqual(found[ANN_A].address, f"ann@{new}")
        targets = getattr(found[ANN_B].forward, "targets", ())
        self.assertEqual([one.address for one in targets], [f"$staff@{new}", f"bob@{new}"])
        self.assertTrue(await self.store.second_factors.is_required(new))
        self.assertEqual(
            [set(one.domains or ()) for one in await self.store.administrators.list_administrators()], [{C, new}]
        )

        await self.domains.rename_domain(new, A)
        self.assertEqual((await self.accounts.read_account(ANN_A)).id, self.ids[ANN_A])

    async def test_rename_changes_the_former_addresses_of_a_leaver(self) -> None:
        await self.accounts.set_kind(self.ids[BOB_A], AccountKind.LEAVER, former_addresses=[f"max@{A}", f"max@{C}"])
        await self.domains.rename_domain(A, "new.example")
        row = await self.accounts.read_account("bob@new.example")
        self.assertLessEqual({f"max@{C}", "max@new.example"}, set(row.former_addresses))
        self.assertNotIn(f"max@{A}", row.former_addresses)

    async def test_rename_into_a_used_domain_needs_a_link_and_different_names(self) -> None:
        await self.expect_refusal(self.domains.rename_domain(A, B), "link it")
        await self.domains.link_domains(A, B)
        await self.expect_refusal(self.domains.rename_domain(A, B), f"{ANN_A} and {ANN_B}")
        await self.change_primary(ANN_B, f"anne@{B}")
        await self.accounts.remove_alias(self.ids[ANN_B], ANN_B)
        await self.grants.create_group(f"$staff@{B}")
        await self.expect_refusal(self.domains.rename_domain(A, B), "different groups")
        await self.grants.delete_group(f"$staff@{B}")
        await self.store.second_factors.set_required(A, is_required=True)
        await self.expect_refusal(self.domains.rename_domain(A, B), "second factor")
        await self.store.second_factors.set_required(A, is_required=False)
        for domain in (A, B):
            await self.grants.create_domain_mailbox(domain, "News", frozenset(), None)
        await self.expect_refusal(self.domains.rename_domain(A, B), "both domains have shared mailboxes")

    async def test_rename_into_a_used_domain_joins_addresses_and_gives_administrators_nothing(self) -> None:
        await self.domains.link_domains(A, C)
        await self.accounts.add_alias(self.ids[BOB_A], f"bob@{C}")
        await self.change_primary(ANN_A, f"ann@{C}")
        await self.grants.read_directory(self.ids[CY_C])
        await self.grants.create_domain_mailbox(A, "News", parse_rights("lr"), self.ids[CY_C])
        await self.store.administrators.set_rights(self.ids[BOB_A], {A})
        await self.domains.rename_domain(A, C)
        rows = [await self.accounts.read_account(f"{name}@{C}") for name in ("ann", "bob")]
        self.assertEqual([(row.address, row.aliases) for row in rows], [(f"ann@{C}", ()), (f"bob@{C}", ())])
        self.assertEqual(await self.list_visible(CY_C), {(None, "News")})
        self.assertEqual([one.domains for one in await self.store.administrators.list_administrators()], [(A,)])
        self.assertEqual(await self.domains.list_organisations(), [])
