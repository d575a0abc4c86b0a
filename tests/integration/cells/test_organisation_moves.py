"""An organisation with terms, a linked domain and an alias domain is routed and moved as a whole."""

from typing import Any

from sora.core.accounts.organisation_states import OrganisationState
from sora.core.errors import Impossible
from sora.core.mailbox.rights import RightsEdit, parse_right_words
from sora.storage.interfaces.model import NewMailbox
from sora.storage.postgres.cells.domain_routes import find_wrong_routes
from sora.storage.postgres.moves.marks import SourceMarks
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.integration.cells.move_case import DOMAIN, CommandKilled, RestoredCellCase
from tests.support.long import long_test

LINKED, OLD = "linked.example", "old.example"
KIM = f"kim@{LINKED}"


async def kill_command() -> None:
    raise CommandKilled


class OrganisationMoveTests(RestoredCellCase):
    async def make_organisation(self) -> Any:
        domains = self.one.domains
        await domains.link_domains(DOMAIN, LINKED)
        await domains.add_alias_domain(OLD, DOMAIN)
        await self.one.accounts.create(KIM, HASH, FIRST)
        await self.one.grants.create_group(f"$all@{LINKED}")
        await domains.set_terms(DOMAIN, {"state": OrganisationState.ENDED, "max_accounts": 1})
        return await domains.find_organisation(DOMAIN)

    async def assert_only_in(self, cell: str, organisation: Any) -> None:
        home, other = (self.one, self.two) if cell == "one" else (self.two, self.one)
        self.assertEqual(await home.domains.find_organisation(OLD), organisation)
        self.assertEqual([len(await store.grants.list_groups(LINKED)) for store in (home, other)], [1, 0])
        self.assertEqual({await self.cells.router.find_cell(name) for name in (ADDRESS, KIM, OLD)}, {cell})
        for name, store in (("one", self.one), ("two", self.two)):
            self.assertEqual(await find_wrong_routes(name, store.database, self.cells.directory), {})

    @long_test
    async def test_copied_right_keeps_its_origin_its_level_and_the_marks_of_its_holder(self) -> None:
        await self.make_organisation()
        rights = parse_right_words("read", reader_marks_seen=False)
        await self.one.grants.change_rights(self.work, KIM, RightsEdit.REPLACE, rights, negative=False)
        copy = await self.one.mailboxes.create(self.account, NewMailbox("Work/copy"))
        kim, _ = (await self.one.accounts.read_account(KIM)).id, await self.fill(3, copy.id)
        self.sql("one", f"SELECT note_seen({kim}, {copy.id}, '{{2,2}}', true, 9)")
        await self.move("two", DOMAIN)
        marks = f"SELECT flags, modseq = 9 FROM list_messages_for_reader({kim}, {copy.id}, 0, 0) ORDER BY uid"  # noqa: S608
        self.assertEqual(self.sql("two", marks), [(0, False), (1, True), (0, False)])
        [entry] = await self.two.grants.read_acl_entries(copy.id)
        self.assertEqual((entry.grant.rights, entry.origin), (rights, "Work"))

    @long_test
    async def test_domains_and_terms_move_there_and_back_by_any_name(self) -> None:
        organisation = await self.make_organisation()
        await self.assert_fails(Impossible, self.move("two", KIM), "move its whole organisation")
        for cell, name in (("two", OLD), ("one", LINKED)):
            self.assertEqual((await self.move(cell, name)).accounts, 2)
            await self.assert_only_in(cell, organisation)

    @long_test
    async def test_terms_cannot_change_during_a_move_and_stay_if_it_is_undone(self) -> None:
        organisation = await self.make_organisation()
        with self.assertRaises(CommandKilled):
            await self.move_with_step(SourceMarks, "leave", kill_command, DOMAIN, before=True)
        await self.assert_fails(Impossible, self.one.domains.set_terms(OLD, {"max_accounts": 9}), "being moved")
        await (await self.make_mover("two", LINKED)).undo()
        await self.assert_only_in("one", organisation)
        await self.one.domains.set_terms(OLD, {"max_accounts": 9})

    @long_test
    async def test_nodes_finish_the_move_of_a_killed_command(self) -> None:
        organisation = await self.make_organisation()
        with self.assertRaises(CommandKilled):
            await self.move_with_step(SourceMarks, "leave", kill_command, DOMAIN)
        await self.cells.settle_move(*await self.cells.directory.list_moves())
        await self.assert_only_in("two", organisation)

    @long_test
    async def test_lost_organisation_returns_with_its_domains_and_terms(self) -> None:
        organisation = await self.make_organisation()
        await self.move("two", DOMAIN)
        self.sql("two", "DELETE FROM groups")
        self.lose_accounts()
        self.sql("two", "DELETE FROM domains; DELETE FROM organisations")
        await self.cells.recover_accounts()
        await self.assert_only_in("one", organisation)

    @long_test
    async def test_domain_without_a_route_is_found_and_gets_one_by_the_comparison(self) -> None:
        organisation = await self.make_organisation()
        self.sql("directory", "DELETE FROM domains WHERE main_domain <> ''; SELECT update_routes('{old.example}')")
        self.assertEqual(await find_wrong_routes("one", self.one.database, self.cells.directory), {OLD: None})
        await self.cells.compare_cells()
        await self.assert_only_in("one", organisation)

    @long_test
    async def test_account_of_another_cell_gets_no_alias_in_an_ended_organisation(self) -> None:
        await self.make_organisation()
        stranger = await self.two.accounts.create("zoe@two.example", HASH, FIRST)
        for domain in (LINKED, OLD):
            await self.assert_fails(Impossible, self.two.accounts.add_alias(stranger, f"zoe@{domain}"), "not served")
