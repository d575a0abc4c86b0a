"""The guard against a sync that harms many accounts."""

from twisted.trial import unittest

from sora.core.errors import DirectoryUnavailable
from sora.core.ids import AccountId
from sora.directory.people import DirectoryPerson
from sora.directory.sync_plan import plan_sync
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


class SyncPlanTests(unittest.SynchronousTestCase):
    """With a hundred accounts."""

    def test_ldap_sync_suspends_at_most_a_tenth_of_the_accounts(self) -> None:
        self.assertFalse(plan_sync(make_people(90), LINKS).is_suspicious(10))
        self.assertTrue(plan_sync(make_people(89), LINKS).is_suspicious(10))

    def test_ldap_sync_counts_as_suspicious_if_it_would_change_many_user_ids_or_aliases(self) -> None:
        self.assertTrue(plan_sync(make_people(100, id="new"), LINKS).is_suspicious(100))
        self.assertTrue(plan_sync(make_people(100, locals="a"), LINKS).is_suspicious(10))

    def test_ldap_sync_fails_if_two_users_have_the_same_id(self) -> None:
        self.assertRaises(DirectoryUnavailable, plan_sync, make_people(1) + make_people(1, locals="c"), LINKS)
