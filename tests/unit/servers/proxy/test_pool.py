"""Tests of choosing a backend for a user, and of failover."""

from collections import Counter

from twisted.internet.defer import succeed
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora import aio
from sora.core.ids import AccountId
from sora.core.network.origin import ForwardedOrigin
from sora.net.timer_wheel import TimerWheel
from sora.servers.proxy.assigned_accounts import AssignedAccounts
from sora.servers.proxy.backend import FAILURES_MAX, SLOW_START, Backend
from sora.servers.proxy.backend_connection import BackendUnavailable
from sora.servers.proxy.imap_dialogue import ImapDialogue
from sora.servers.proxy.pool import BackendConnectOptions, BackendPool
from sora.storage.interfaces.accounts import AccountStatus, LoginAccount

USERS = [f"user{number}@example.org" for number in range(3_000)]


def backends(*hosts: str, weight: float = 1.0) -> list[Backend]:
    """Return servers; the last has the weight."""
    made = [Backend(host=host, port=143, hash_key=host) for host in hosts]
    made[-1].weight = weight
    return made


class PoolTests(SynchronousTestCase):
    """Three servers."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(1_000)

    def pool(self, servers: list[Backend], *, in_turn: bool = False) -> BackendPool:
        """Return a pool that opens no connections."""
        wheel = TimerWheel(self.clock)
        return BackendPool(
            "imap",
            servers,
            BackendConnectOptions(dialogue=ImapDialogue()),
            wheel=wheel,
            reactor=self.clock,
            round_robin=in_turn,
        )

    def map_users_to_hosts(self, pool: BackendPool) -> dict[str, str]:
        """Return the first-choice backend of each user."""
        return {user: pool.order_backends(user)[0].host for user in USERS}

    def test_proxy_may_route_an_account_to_any_backend_of_its_assigned_pool(self) -> None:
        options, named = BackendConnectOptions(dialogue=ImapDialogue()), backends("b", "c")
        login = LoginAccount(AccountId(1), "ann@example.org", AccountStatus.ACTIVE, (), backend="two")
        pool = BackendPool(
            "imap",
            backends("a"),
            options,
            wheel=TimerWheel(self.clock),
            reactor=self.clock,
            assigned_accounts=AssignedAccounts(lambda _: succeed(login), self.clock),
            named_pools={"Two": (options, named)},
        )
        found = self.successResultOf(aio.start(pool.find_backends(login.address, ForwardedOrigin())))
        self.assertCountEqual(found, named)

    def test_proxy_spreads_users_over_backends_by_weight(self) -> None:
        even = Counter(self.map_users_to_hosts(self.pool(backends("a", "b", "c"))).values())
        self.assertTrue(all(900 < count < 1_100 for count in even.values()), even)
        heavy = Counter(self.map_users_to_hosts(self.pool(backends("a", "b", "c", weight=2))).values())
        self.assertTrue(1_400 < heavy["c"] < 1_600, heavy)

    def test_proxy_does_not_move_users_between_old_backends_when_a_new_backend_is_added(self) -> None:
        before = self.map_users_to_hosts(self.pool(backends("a", "b", "c")))
        after = self.map_users_to_hosts(self.pool(backends("a", "d", "c", "b")))
        moved = {user for user in USERS if before[user] != after[user]}
        self.assertEqual({after[user] for user in moved}, {"d"})
        self.assertTrue(600 < len(moved) < 900, len(moved))

    def test_proxy_moves_a_user_to_another_backend_only_after_repeated_failures(self) -> None:
        pool = self.pool(backends("a", "b", "c"))
        home = pool.order_backends("anna@example.org")[0]
        for _ in range(FAILURES_MAX - 1):
            pool.record_failure(home, BackendUnavailable("nobody answers"))
            self.assertIs(pool.order_backends("anna@example.org")[0], home)
        pool.record_failure(home, BackendUnavailable("nobody answers"))
        self.assertIs(pool.order_backends("anna@example.org")[-1], home)

    def test_proxy_resets_the_failure_count_of_a_backend_after_a_successful_connection(self) -> None:
        pool = self.pool(backends("a"))
        for _ in range(5):
            pool.record_failure(pool.backends[0], BackendUnavailable("nobody answers"))
            pool.backends[0].record_success()
        self.assertFalse(pool.backends[0].is_unavailable)

    def test_recovered_backend_gets_its_users_back_gradually(self) -> None:
        pool = self.pool(backends("a", "b"))
        back = pool.backends[0]
        mine = [user for user, host in self.map_users_to_hosts(pool).items() if host == "a"]
        pool.record_failure(back, BackendUnavailable("it does not answer", proven=True))
        back.record_success()
        pool.update_state(back)
        shares = []
        for _ in range(4):
            shares.append(sum(pool.order_backends(user)[0] is back for user in mine) / len(mine))
            self.clock.advance(SLOW_START / 3)
        self.assertEqual((shares[0], shares[3]), (0, 1))
        self.assertTrue(0.28 < shares[1] < 0.38 and 0.61 < shares[2] < 0.72, shares)

    def test_round_robin_rotates_through_the_backends(self) -> None:
        pool = self.pool(backends("a", "b", "c"), in_turn=True)
        self.assertEqual([pool.order_backends("anna@example.org")[0].host for _ in range(6)], ["a", "b", "c"] * 2)

    def test_proxy_never_falls_back_to_a_backend_that_is_being_drained(self) -> None:
        pool = self.pool(backends("a", "b"))
        pool.backends[0].is_draining = True
        pool.record_failure(pool.backends[1], BackendUnavailable("it does not answer", proven=True))
        self.assertEqual([one.host for one in pool.order_backends("anna@example.org")], ["b"])
