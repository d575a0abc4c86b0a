"""What a sync changes in accounts, and what its brake holds back."""

from typing import Any

import attrs
from twisted.trial import unittest

from sora.core.accounts.account_states import AccountKind
from sora.core.accounts.password_marker import UNKNOWN_STAMP, make_marker
from sora.core.ids import AccountId
from sora.directory.people import DirectoryPerson, make_password_stamp
from sora.directory.sync_plan import DirectorySyncPlan, SyncBrake, plan_sync
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.directory_links import AppliedValues, LinkedAccount


def make_people(count: int, *, id: str = "", locals: str = "ab") -> list[DirectoryPerson]:
    return [
        DirectoryPerson(id=f"{id}{n}", label=str(n), addresses=tuple(f"{local}{n}@example.org" for local in locals))
        for n in range(count)
    ]


LINKS = [
    LinkedAccount(
        AccountId(n), one.id, AccountStatus.ACTIVE, one.addresses, None, AppliedValues(addresses=one.addresses)
    )
    for n, one in enumerate(make_people(100))
]


def make_plan(people: list[DirectoryPerson], links: list[LinkedAccount] = LINKS, **brake: Any) -> DirectorySyncPlan:
    plan = plan_sync(people, links)
    plan.apply_brake(SyncBrake(**{"max_loss_percent": 10, **brake}))
    return plan


class SyncPlanTests(unittest.SynchronousTestCase):
    """With a hundred accounts."""

    def test_ldap_sync_suspends_at_most_a_tenth_of_the_accounts(self) -> None:
        self.assertEqual(len(make_plan(make_people(90)).absent), 10)
        plan = make_plan(make_people(89))
        self.assertEqual((len(plan.absent), len(plan.held_absent)), (0, 11))
        self.assertEqual(len(make_plan(make_people(89), is_forced=True).absent), 11)

    def test_ldap_sync_counts_as_suspicious_if_it_would_change_many_user_ids_or_aliases(self) -> None:
        plan = make_plan(make_people(100, id="new"), max_loss_percent=100)
        self.assertEqual((plan.absent, plan.passed_on), ([], []))
        self.assertEqual(len(make_plan(make_people(100, locals="a")).keeping_addresses), 100)
        self.assertEqual(make_plan(make_people(100, locals="a"), is_forced=True).keeping_addresses, set())

    def test_disabled_people_are_suspended_however_many_they_are(self) -> None:
        plan = make_plan([attrs.evolve(one, is_enabled=False) for one in make_people(50)])
        self.assertEqual((len(plan.disabled), len(plan.held_absent)), (50, 50))

    def test_held_aliases_do_not_hold_the_suspension_of_a_deleted_person(self) -> None:
        plan = make_plan(make_people(99, locals="a"))
        self.assertEqual((plan.absent, len(plan.keeping_addresses)), (LINKS[99:], 99))

    def test_address_passes_to_its_new_person_while_other_losses_are_held(self) -> None:
        people = make_people(100, locals="a")
        people[0] = attrs.evolve(people[0], addresses=("new@example.org",))
        people[1] = attrs.evolve(people[1], addresses=("a1@example.org", "a0@example.org"))
        plan = make_plan(people)
        self.assertEqual(plan.passed_on, [(LINKS[0], "a0@example.org")])
        self.assertEqual(plan.keeping_addresses, set(range(1, 100)))

    def test_new_referral_holds_even_one_absence(self) -> None:
        self.assertEqual(make_plan(make_people(99), has_new_referral=True).held_absent, LINKS[99:])

    def test_two_users_with_the_same_id_concern_only_their_account(self) -> None:
        plan = make_plan(make_people(99) + make_people(1, locals="c"))
        self.assertEqual((plan.undecided, plan.changed, plan.absent, len(plan.problems)), ({0}, [], LINKS[99:], 1))
        self.assertEqual(make_plan(make_people(1) + make_people(1, locals="c"), []).new_people, [])

    def test_deleted_account_is_neither_changed_nor_created_again(self) -> None:
        plan = make_plan(make_people(1, locals="c"), [attrs.evolve(LINKS[0], status=AccountStatus.DELETED)])
        self.assertEqual((plan.changed, plan.new_people), ([], []))

    def test_disabled_entry_claims_no_address_and_gets_no_account_from_a_sync(self) -> None:
        plan = make_plan([*make_people(1), attrs.evolve(make_people(1, id="old")[0], is_enabled=False)], [])
        self.assertEqual((plan.new_people, plan.problems), (make_people(1), []))

    def test_account_is_changed_only_if_it_differs_from_its_person(self) -> None:
        [person], link = make_people(1), LINKS[0]
        self.assertEqual(make_plan([person], [link]).changed, [])
        person = attrs.evolve(person, primary_addresses=person.addresses[:1])
        for different in (
            attrs.evolve(link, addresses=link.addresses[:1]),
            attrs.evolve(link, addresses=link.addresses[::-1]),
            attrs.evolve(link, password_marker=make_marker("0", "old")),
            attrs.evolve(link, applied=attrs.evolve(link.applied, name="Old")),
        ):
            self.assertEqual(make_plan([person], [different]).changed, [(different, person)])

    def test_order_of_several_primary_addresses_does_not_rename_an_account(self) -> None:
        turned = LINKS[0].addresses[::-1]
        person = DirectoryPerson(id="0", label="0", addresses=turned, primary_addresses=turned)
        self.assertEqual(make_plan([person], LINKS[:1]).changed, [])

    def test_person_whose_password_was_removed_is_absent_unless_none_was_ever_seen(self) -> None:
        people, none = make_people(100), make_password_stamp(b"")
        people[0] = attrs.evolve(people[0], lacks_password=True, password_stamp=none)
        for stamp, count in (("earlier", 1), (none, 0), (UNKNOWN_STAMP, 0)):
            links = [attrs.evolve(LINKS[0], password_marker=make_marker("0", stamp)), *LINKS[1:]]
            self.assertEqual(len(make_plan(people, links).absent), count)

    def test_account_is_changed_if_it_only_loses_an_alias_that_came_from_the_directory(self) -> None:
        [person], [newcomer] = make_people(1, locals="a"), make_people(1, id="new", locals="b")
        link = attrs.evolve(LINKS[0], applied=AppliedValues(addresses=person.addresses))
        self.assertEqual(make_plan([person], [link]).changed, [])
        for people in ([person], [person, newcomer]):
            self.assertEqual(make_plan(people, LINKS[:1]).changed, [(LINKS[0], person)])

    def test_suspended_accounts_are_not_suspended_again_and_do_not_count_for_the_brake(self) -> None:
        people = make_people(99, locals="a")
        people[0] = attrs.evolve(people[0], is_enabled=False, addresses=LINKS[0].addresses)
        plan = make_plan(people, [attrs.evolve(link, status=AccountStatus.SUSPENDED) for link in LINKS])
        self.assertEqual((plan.disabled, plan.absent, plan.held_absent, plan.shrinking), ([], [], [], set()))

    def test_newcomers_with_the_same_primary_address_get_no_account(self) -> None:
        plan = make_plan(make_people(1, locals="ab") + make_people(1, id="other", locals="ac"), [])
        self.assertEqual((plan.new_people, len(plan.problems)), ([], 1))

    def test_account_is_changed_if_it_loses_a_primary_address_that_it_had_kept_for_its_domain(self) -> None:
        person = DirectoryPerson(id="0", label="0", addresses=("a0@example.net",))
        addresses = ("a0@example.org", "a0@example.net")
        link = attrs.evolve(LINKS[0], addresses=addresses, applied=AppliedValues(addresses=addresses[::-1]))
        self.assertEqual(make_plan([person], [link]).changed, [])
        self.assertEqual(make_plan([person, *make_people(1, id="new")], [link]).changed, [(link, person)])


def disable_first(count: int) -> list[DirectoryPerson]:
    return [attrs.evolve(one, is_enabled=n >= count) for n, one in enumerate(make_people(100))]


def suspend_first(**applied: Any) -> list[LinkedAccount]:
    first = attrs.evolve(LINKS[0], status=AccountStatus.SUSPENDED, applied=attrs.evolve(LINKS[0].applied, **applied))
    return [first, *LINKS[1:]]


def count_leavers(people: list[DirectoryPerson], links: list[LinkedAccount] = LINKS, **brake: Any) -> int:
    return len(make_plan(people, links, **brake).select_leavers(SyncBrake(10, **brake), suspended_before=1_000))


class LeaverPlanTests(unittest.SynchronousTestCase):
    """Who has left for good, among a hundred accounts."""

    def test_disabled_people_leave_at_once_unless_they_are_many(self) -> None:
        self.assertEqual([count_leavers(disable_first(count)) for count in (10, 11)], [10, 0])
        self.assertEqual(count_leavers(disable_first(11), is_forced=True), 11)

    def test_missing_person_leaves_only_after_a_long_suspension(self) -> None:
        others = make_people(100)[1:]
        self.assertEqual(count_leavers(others, is_forced=True), 0)
        counts = [count_leavers(others, suspend_first(has_left=True, suspended_at=at)) for at in (1_001, 1_000)]
        self.assertEqual(counts, [0, 1])

    def test_missing_person_leaves_when_the_address_passes_on(self) -> None:
        self.assertEqual(count_leavers([*make_people(1, id="new"), *make_people(100)[1:]]), 1)

    def test_account_that_an_earlier_program_has_suspended_stays_suspended(self) -> None:
        self.assertEqual(count_leavers(disable_first(1), suspend_first(has_left=True), is_forced=True), 0)

    def test_account_that_an_administrator_has_suspended_follows_its_disabled_entry(self) -> None:
        self.assertEqual(count_leavers(disable_first(1), suspend_first()), 1)

    def test_team_keeps_its_state_whatever_its_entry_says(self) -> None:
        links = [attrs.evolve(LINKS[0], kind=AccountKind.TEAM), *LINKS[1:]]
        for people in (disable_first(1), make_people(100)[1:]):
            plan = make_plan(people, links)
            self.assertEqual((plan.disabled, plan.absent, plan.gone, plan.changed), ([], [], [], []))

    def test_alias_that_a_disabled_entry_has_lost_is_dropped(self) -> None:
        first, *others = disable_first(1)
        plan = make_plan([attrs.evolve(first, addresses=first.addresses[:1]), *others])
        self.assertEqual(plan.dropped, [(LINKS[0], "b0@example.org")])
