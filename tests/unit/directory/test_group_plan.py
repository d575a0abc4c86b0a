"""What a sync changes in groups."""

from typing import Any

import attrs
from twisted.trial import unittest

from sora.core.ids import AccountId, PermanentId
from sora.directory.group_plan import GroupSyncPlan, plan_groups
from sora.directory.people import DirectoryGroup, DirectoryListing, DirectoryPerson
from sora.directory.sync_plan import SyncBrake
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.directory_links import AppliedValues, GroupLink, LinkedAccount, StoredGroup

LINKS = [
    LinkedAccount(AccountId(n), str(n), AccountStatus.ACTIVE, (f"{n}@example.org",), None, AppliedValues())
    for n in range(10)
]


def make_row(number: int, name: str, id: str | None, members: str = "") -> StoredGroup:
    """Return a group whose members are digits; `id` None: a local one."""
    link = None if id is None else GroupLink(id, frozenset(AccountId(int(digit)) for digit in members))
    return StoredGroup(
        number, "example.org", name, PermanentId(f"row {number}"), link, link.members if link else frozenset()
    )


def make_plan(
    rows: list[StoredGroup], *entries: tuple[str, str, str], force: bool = False, **more: Any
) -> GroupSyncPlan:
    """Each entry is a name, an id and the members."""
    groups = [(DirectoryGroup(id, name, f"cn={name}"), members) for name, id, members in entries]
    people = [
        DirectoryPerson(
            id=link.person_id,
            label="",
            addresses=link.addresses,
            groups=tuple(group for group, members in groups if link.person_id in members),
        )
        for link in LINKS
    ]
    listing = DirectoryListing(people, [group for group, _ in groups])
    return plan_groups(listing, more.pop("links", LINKS), rows, brake=SyncBrake(10, force), **more)


def describe(plan: GroupSyncPlan) -> dict[int | str, str]:
    """Return the name, link and members of changed groups by their numbers, and the members of new ones by name."""
    found: dict[int | str, str] = {row.name: "".join(map(str, sorted(members))) for row, members in plan.new_groups}
    for update in plan.updates:
        link = update.link or GroupLink("local")
        members = "".join(map(str, sorted(link.members)))
        found[update.group.id] = f"{update.name}/{'?' if link.is_doubtful else link.directory_id}/{members}"
    return found


# Covers P13 of docs/develop/test-cases.md.
class GroupNameTests(unittest.SynchronousTestCase):
    def test_renamed_group_keeps_its_row_and_a_new_group_with_its_name_gets_another(self) -> None:
        plan = make_plan([make_row(1, "board", "a", "1")], ("old-board", "a", "1"), ("board", "b", "2"))
        self.assertEqual((describe(plan), plan.problems), ({1: "old-board/a/1", "board": "2"}, []))

    def test_groups_swap_their_names(self) -> None:
        plan = make_plan([make_row(1, "x", "a", "1"), make_row(2, "y", "b", "2")], ("y", "a", "1"), ("x", "b", "2"))
        self.assertEqual(describe(plan), {1: "y/a/1", 2: "x/b/2"})

    def test_deleted_group_gives_up_its_name_only_when_its_members_have_left(self) -> None:
        plan = make_plan([make_row(1, "board", "a", "1")], ("board", "b", "2"))
        self.assertEqual(describe(plan), {1: "former-1/a/", "board": "2"})
        plan = make_plan([make_row(1, "board", "a", "1345")], ("board", "b", "2"))
        self.assertEqual((describe(plan), len(plan.held), len(plan.problems)), ({}, 4, 1))

    def test_local_group_is_not_given_to_a_group_of_the_directory(self) -> None:
        plan = make_plan([make_row(1, "board", None)], ("board", "b", "2"))
        self.assertEqual((describe(plan), len(plan.problems)), ({}, 1))

    def test_rename_to_a_taken_name_blocks_the_renames_behind_it_but_not_the_members(self) -> None:
        rows = [make_row(1, "x", "a", "1"), make_row(2, "y", "b", "2"), make_row(3, "z", None)]
        plan = make_plan(rows, ("y", "a", "13"), ("z", "b", "2"))
        self.assertEqual((describe(plan), len(plan.problems)), ({1: "x/a/13"}, 2))

    def test_second_entry_with_the_name_of_a_linked_group_gets_nothing(self) -> None:
        plan = make_plan(
            [make_row(1, "x", "a", "1")], ("x", "a", "1"), ("x", "b", "2"), ("y", "c", "3"), ("y", "d", "4")
        )
        self.assertEqual((describe(plan), len(plan.problems)), ({}, 3))


# Covers P13 of docs/develop/test-cases.md.
class UnlinkedGroupTests(unittest.SynchronousTestCase):
    """Groups of older programs, and those of a directory without ids."""

    def test_older_group_is_linked_if_name_and_members_agree(self) -> None:
        rows = [make_row(1, "x", "", "12"), make_row(2, "y", "", "12")]
        plan = make_plan(rows, ("x", "a", "123"), ("y", "b", "12"))
        self.assertEqual((describe(plan), plan.problems), ({1: "x/a/123", 2: "y/b/12"}, []))

    def test_older_group_gets_no_members_if_its_name_may_have_passed_on(self) -> None:
        for entries, wanted in (
            ([("x", "b", "2")], {1: "x/?/"}),
            ([("x", "b", "12"), ("y", "a", "1")], {1: "x/?/1", "y": "1"}),
            ([("x", "b", "1"), ("y", "a", "1")], {1: "x/?/1", "y": "1"}),
            ([("y", "a", "1")], {1: "x/?/", "y": "1"}),
        ):
            plan = make_plan([make_row(1, "x", "", "1")], *entries)
            self.assertEqual((describe(plan), len(plan.problems)), (wanted, 1))

    def test_older_group_whose_members_are_undecided_is_not_linked(self) -> None:
        self.assertEqual(describe(make_plan([make_row(1, "x", "", "1")], ("x", "b", "2"), undecided={1})), {})

    def test_doubt_lasts_until_an_operator_decides(self) -> None:
        row = StoredGroup(1, "example.org", "x", PermanentId(""), GroupLink(is_doubtful=True))
        plan = make_plan([row], ("x", "b", "2"))
        self.assertEqual((describe(plan), len(plan.problems)), ({}, 1))

    def test_group_without_an_id_may_change_all_its_members(self) -> None:
        self.assertEqual(describe(make_plan([make_row(1, "x", "", "1")], ("x", "", "2"))), {1: "x//2"})

    def test_groups_without_ids_that_seem_to_swap_names_get_no_members(self) -> None:
        plan = make_plan([make_row(1, "x", "", "1"), make_row(2, "y", "", "2")], ("y", "", "1"), ("x", "", "2"))
        self.assertEqual(describe(plan), {1: "x/?/", 2: "y/?/"})

    def test_group_without_an_id_becomes_local_when_its_name_vanishes(self) -> None:
        self.assertEqual(describe(make_plan([make_row(1, "x", "", "1")])), {1: "x/local/"})


# Covers P13 of docs/develop/test-cases.md.
class MembershipBrakeTests(unittest.SynchronousTestCase):
    def test_large_group_is_not_emptied_without_force_but_others_lose_their_member(self) -> None:
        rows, entries = [make_row(1, "x", "a", "1234"), make_row(2, "y", "b", "56")], [("x", "a", ""), ("y", "b", "5")]
        plan = make_plan(rows, *entries)
        self.assertEqual((describe(plan), plan.held), ({2: "y/b/5"}, {1, 2, 3, 4}))
        self.assertEqual(describe(make_plan(rows, *entries, force=True)), {1: "x/a/", 2: "y/b/5"})

    def test_small_group_is_emptied_unless_no_group_has_members(self) -> None:
        rows = [make_row(1, "x", "a", "12"), make_row(2, "y", "b", "3")]
        self.assertEqual(describe(make_plan(rows, ("y", "b", "3"))), {1: "x/a/"})
        self.assertEqual(make_plan(rows).held, {1, 2, 3})

    def test_many_losses_are_held_in_small_emptied_groups_and_in_large_ones(self) -> None:
        rows = [make_row(1, "x", "a", "1"), make_row(2, "y", "b", "23456")]
        self.assertEqual(make_plan(rows, ("y", "b", "2")).held, {1, 3, 4, 5, 6})

    def test_large_group_may_replace_all_its_members(self) -> None:
        rows, links = (
            [make_row(1, "x", "a", "1234")],
            [*LINKS, *(attrs.evolve(LINKS[0], account=n) for n in range(10, 50))],
        )
        self.assertEqual(describe(make_plan(rows, ("x", "a", "5"), links=links)), {1: "x/a/5"})

    def test_suspended_accounts_leave_without_the_brake_and_deleted_ones_stay(self) -> None:
        for status, wanted in ((AccountStatus.SUSPENDED, {1: "x/a/"}), (AccountStatus.DELETED, {})):
            links = [attrs.evolve(link, status=status) for link in LINKS]
            plan = make_plan([make_row(1, "x", "a", "1234")], links=links)
            self.assertEqual((describe(plan), plan.held), (wanted, set()))

    def test_account_that_has_become_local_stays_a_member_but_no_longer_one_from_the_directory(self) -> None:
        plan = make_plan([make_row(1, "x", "a", "01")], ("x", "a", "1"), links=LINKS[1:])
        self.assertEqual((describe(plan), plan.updates[0].leaving), ({1: "x/a/1"}, set()))

    def test_member_who_was_removed_in_sora_is_added_again_unless_suspended(self) -> None:
        row = attrs.evolve(make_row(1, "x", "a", "01"), members=frozenset())
        links = [attrs.evolve(LINKS[0], status=AccountStatus.SUSPENDED), *LINKS[1:]]
        self.assertEqual(make_plan([row], ("x", "a", "01"), links=links).updates[0].joining, {1})

    def test_undecided_account_keeps_its_groups(self) -> None:
        self.assertEqual(describe(make_plan([make_row(1, "x", "a", "12")], ("x", "a", "2"), undecided={1})), {})


# Covers P13 of docs/develop/test-cases.md.
class GroupInCellsTests(unittest.SynchronousTestCase):
    def test_each_cell_derives_the_same_permanent_id_from_the_id_and_not_from_the_name(self) -> None:
        entries = (("x", "a", "1"), ("y", "a", "2"), ("x", "b", "1"), ("x", "", "1"), ("x", "", "1"))
        ids = [make_plan([], entry).new_groups[0][0].permanent_id for entry in entries]
        self.assertEqual((ids[0], len(set(ids))), (ids[1], 4))

    def test_new_part_gets_the_permanent_id_of_an_older_part_in_another_cell(self) -> None:
        [(row, _)] = make_plan([], ("x", "a", "1"), elsewhere=[make_row(7, "former-name", "a")]).new_groups
        self.assertEqual(row.permanent_id, "row 7")

    def test_no_part_is_created_while_another_cell_is_away_or_has_not_linked_its_own(self) -> None:
        for elsewhere in (None, [make_row(7, "x", "")]):
            self.assertEqual(make_plan([], ("x", "a", "1"), elsewhere=elsewhere).new_groups, [])

    def test_parts_with_different_permanent_ids_are_reported(self) -> None:
        plan = make_plan([make_row(1, "x", "a", "1")], ("x", "a", "1"), elsewhere=[make_row(7, "x", "a")])
        self.assertIn("two cells", plan.problems[0])
