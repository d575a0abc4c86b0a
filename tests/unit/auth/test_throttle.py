"""Tests of the sign-in throttle: delays, blocks, memory bounds and replication between processes."""

import json
import math
from ipaddress import ip_network

from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.auth.networks import find_peer_network, is_trusted, parse_ip
from sora.auth.plaintext_rule import permits_plaintext
from sora.auth.recent_events import MEMBERS_MAX
from sora.auth.throttle import (
    FREE_FAILURES_PER_NETWORK,
    SIGN_IN_MEMORY,
    SIGN_IN_REPORT_INTERVAL,
    WAITING_MAX,
    WAITING_PER_NAME_MAX,
    WAITING_PER_NETWORK_MAX,
    SignInThrottle,
    ThrottleEvent,
    ThrottleFact,
    ThrottleRules,
)
from tests.support.long import long_test

USER = "user@example.org"
PEER = "192.0.2.7"


class ThrottleTests(unittest.SynchronousTestCase):
    """The delays of `SignInThrottle`."""

    def setUp(self) -> None:
        self.clock = Clock()
        # A machine that has been up for a while: longer than the window.
        self.clock.advance(1_000_000)
        self.throttle = self.make()

    def make(self, entries_max: int = 100_000, key: bytes | None = None, **more: object) -> SignInThrottle:
        """Return a throttle with blocking turned off, unless `more` turns it on."""
        rules = {
            "max_delay": 8.0,
            "max_attempts_per_ip_username": 0,
            "max_attempts_per_ip": 0,
            "max_attempts_per_username": 0,
            **more,
        }
        return SignInThrottle(
            clock=self.clock.seconds,
            rules=ThrottleRules(**rules),  # type: ignore[arg-type]
            entries_max=entries_max,
            key=key,
        )

    def test_login_delay_doubles_up_to_its_limit(self) -> None:
        delays = []
        for _ in range(8):
            delays.append(self.throttle.find_delay(USER, PEER))
            self.throttle.record_failure(USER, PEER)
        self.assertEqual(delays, [0.0, 0.0, 1.0, 2.0, 4.0, 8.0, 8.0, 8.0])

    def test_thousands_of_failed_logins_do_not_overflow_the_login_delay(self) -> None:
        for number in range(3_000):
            self.throttle.record_failure(USER, PEER, str(number))
        self.assertEqual(self.throttle.find_delay(USER, PEER), 8.0)

    def test_repeating_one_wrong_password_does_not_delay_a_login_with_a_different_password(self) -> None:
        for _ in range(4):
            self.throttle.record_failure(USER, PEER, "old")
        self.assertEqual(self.throttle.find_delay(USER, PEER, "old"), 4.0)
        self.assertEqual(self.throttle.find_delay(USER, PEER, "new"), 0.0)
        self.throttle.record_failure(USER, PEER, "mistyped")
        self.throttle.record_failure(USER, PEER, "mistyped again")
        self.assertEqual(self.throttle.find_delay(USER, PEER, "new"), 2.0)

    def test_network_is_not_throttled_when_a_device_keeps_retrying_an_old_password(self) -> None:
        names = [f"user{number}@example.org" for number in range(FREE_FAILURES_PER_NETWORK)]
        for _ in range(100):
            # As often as mail is looked for: some within the window, some after it.
            for name in names:
                self.throttle.record_failure(name, PEER, "old")
                self.assertEqual(self.throttle.find_delay("other@example.org", PEER, "right"), 0.0)
                self.clock.advance(31)

    def test_login_delay_of_a_network_shrinks_as_its_failed_logins_expire(self) -> None:
        for number in range(FREE_FAILURES_PER_NETWORK + 3):
            self.throttle.record_failure(f"user{number}@example.org", PEER)
            self.clock.advance(20)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 4.0)
        # The first failure was 460 seconds ago, and one expires every 20 seconds.
        self.clock.advance(140)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 2.0)
        self.clock.advance(40)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 0.0)

    def test_successful_logins_reduce_the_throttling_of_their_network(self) -> None:
        names = [f"user{number}@example.org" for number in range(FREE_FAILURES_PER_NETWORK + 4)]
        for name in names:
            self.throttle.record_failure(name, PEER)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 8.0)
        for _ in range(5):
            # Repeated sign-ins to one account reduce the delay only once.
            self.throttle.record_success("first@example.org", PEER)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 4.0)
        # A name that failed before also stops counting as a failure.
        self.throttle.record_success(names[0], PEER)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 1.0)
        self.throttle.record_success("second@example.org", PEER)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 0.0)

    def test_login_throttle_forgets_failures_after_its_time_window_or_a_successful_login(self) -> None:
        for _ in range(3):
            self.throttle.record_failure(USER, PEER)
        self.clock.advance(600)
        self.assertEqual(self.throttle.find_delay(USER, PEER), 0.0)
        for _ in range(3):
            self.throttle.record_failure(USER, PEER)
        self.throttle.record_success(USER, PEER)
        self.assertEqual(self.throttle.find_delay(USER, PEER), 0.0)

    def test_failed_logins_delay_neither_other_ip_addresses_nor_other_users(self) -> None:
        for _ in range(5):
            self.throttle.record_failure(USER, PEER)
        self.assertEqual(self.throttle.find_delay(USER, "192.0.2.8"), 0.0)
        self.assertEqual(self.throttle.find_delay("other@example.org", PEER), 0.0)

    def test_failed_logins_under_many_user_names_delay_all_logins_from_that_network(self) -> None:
        for number in range(FREE_FAILURES_PER_NETWORK + 2):
            self.throttle.record_failure(f"user{number}@example.org", PEER)
        self.assertEqual(self.throttle.find_delay("fresh@example.org", PEER), 2.0)

    def test_login_throttle_treats_all_ipv6_addresses_of_one_prefix_as_one_client(self) -> None:
        for number in range(3):
            self.throttle.record_failure(USER, f"2001:db8:0:1::{number:x}")
            self.throttle.record_failure("other@example.org", PEER)
        self.assertEqual(self.throttle.find_delay(USER, "2001:db8:0:1:ffff::1"), 2.0)
        self.assertEqual(self.throttle.find_delay(USER, "2001:db8:0:2::1"), 0.0)
        self.assertEqual(self.throttle.find_delay("other@example.org", f"::ffff:{PEER}"), 2.0)

    def test_logins_from_localhost_and_trusted_networks_are_never_delayed(self) -> None:
        throttle = self.make(exempt_networks=[ip_network("10.0.0.0/8")])
        for peer in ("", "127.0.0.1", "::1", "::ffff:127.0.0.1", "10.1.2.3", "::ffff:10.1.2.3"):
            for _ in range(5):
                throttle.record_failure(USER, peer)
            self.assertEqual(throttle.find_delay(USER, peer), 0.0, peer)

    def test_logins_from_localhost_are_throttled_if_exempt_loopback_is_off(self) -> None:
        throttle = self.make(exempt_networks=[ip_network("10.0.0.0/8")], exempt_loopback=False)
        for _ in range(2):
            throttle.record_failure(USER, "127.0.0.1")
            throttle.record_failure(USER, "10.1.2.3")
        self.assertEqual([throttle.find_delay(USER, peer) for peer in ("127.0.0.1", "10.1.2.3", "")], [1.0, 0.0, 0.0])

    def test_login_throttle_keeps_a_limited_number_of_entries(self) -> None:
        throttle = self.make(entries_max=10)
        for number in range(50):
            throttle.record_failure(USER, f"192.0.2.{number}", str(number % 3))
        self.assertEqual((len(throttle._failed_passwords), len(throttle._failing_names)), (10, 10))
        for number in range(50):
            throttle.record_failure(USER, PEER, str(number))
            throttle.record_success(f"user{number}@example.org", PEER)
        self.assertEqual((len(throttle._failed_passwords), len(throttle._succeeding_names)), (10, 10))

    def test_login_throttle_stores_a_limited_number_of_failures_per_user_and_network(self) -> None:
        for number in range(MEMBERS_MAX + 50):
            self.throttle.record_failure(USER, PEER, str(number))
            self.throttle.record_failure(f"user{number}@example.org", "192.0.2.8")
        self.assertEqual(len(self.throttle._failed_passwords), 2 * MEMBERS_MAX + 50)
        self.assertEqual(len(self.throttle._failing_names), MEMBERS_MAX + 1)

    def test_login_throttle_frees_its_failure_records_after_the_time_window(self) -> None:
        for number in range(5):
            self.throttle.record_failure(USER, PEER, str(number))
        self.clock.advance(600)
        self.throttle.find_delay(USER, PEER)
        self.assertEqual((len(self.throttle._failed_passwords), len(self.throttle._failing_names)), (0, 0))

    def test_login_throttle_uses_a_keyed_hash_to_recognize_a_repeated_password(self) -> None:
        one, same, other = self.make(key=b"k" * 32), self.make(key=b"k" * 32), self.make()
        self.assertEqual(one.make_digest(b"secret"), same.make_digest(b"secret"))
        self.assertNotEqual(one.make_digest(b"secret"), one.make_digest(b"secreT"))
        self.assertNotEqual(one.make_digest(b"secret"), other.make_digest(b"secret"))

    def test_login_throttle_limits_how_many_delayed_logins_wait_at_once(self) -> None:
        taken = [self.throttle.reserve_wait(USER, PEER) for _ in range(WAITING_MAX + 1)]
        self.assertEqual([bool(places) for places in taken], [True] * WAITING_MAX + [False])
        self.assertTrue(self.throttle.reserve_wait("other@example.org", PEER))
        self.throttle.release_wait(taken[0])
        self.assertTrue(self.throttle.reserve_wait(USER, PEER))

    def test_throttle_limits_how_many_logins_from_unknown_networks_may_wait_at_the_same_time(self) -> None:
        self.throttle.record_success(USER, PEER)
        self.throttle.record_success(USER, "192.0.2.200")
        everywhere = [
            self.throttle.reserve_wait(USER, f"198.51.100.{number}") for number in range(WAITING_PER_NAME_MAX + 1)
        ]
        self.assertEqual([bool(places) for places in everywhere], [True] * WAITING_PER_NAME_MAX + [False])
        from_one = [
            self.throttle.reserve_wait(f"u{number}@example.org", PEER) for number in range(WAITING_PER_NETWORK_MAX + 1)
        ]
        self.assertEqual([bool(places) for places in from_one], [True] * WAITING_PER_NETWORK_MAX + [False])
        at_home = self.throttle.reserve_wait(USER, PEER)
        self.assertTrue(at_home)
        for places in (*everywhere, *from_one, at_home):
            self.throttle.release_wait(places)
        self.assertEqual(self.throttle._waiting_counts, {})


class BlockTests(unittest.SynchronousTestCase):
    """Guessing is blocked for a time, without affecting other users."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.clock.advance(1_000_000)
        self.throttle = self.make()

    def make(self, **more: object) -> SignInThrottle:
        rules = {"max_attempts_per_ip_username": 5, "max_attempts_per_ip": 30, "max_attempts_per_username": 4, **more}
        return SignInThrottle(clock=self.clock.seconds, rules=ThrottleRules(**rules))  # type: ignore[arg-type]

    def guess(self, times: int, name: str = USER, peer: str = PEER) -> list[ThrottleFact]:
        """Let different passwords fail; returns the blocks."""
        return [
            block for number in range(times) for block in self.throttle.record_failure(name, peer, f"guess {number}")
        ]

    def blocked(self, name: str = USER, peer: str = PEER) -> bool:
        return self.throttle.find_delay(name, peer) == math.inf

    def test_wrong_passwords_block_a_user_only_at_the_ip_address_that_sent_them(self) -> None:
        self.assertEqual(self.guess(4), [])
        self.assertFalse(self.blocked())
        self.assertEqual(self.guess(5), [ThrottleFact(ThrottleEvent.BLOCKED, USER, PEER, seconds=900.0)])
        self.assertTrue(self.blocked())
        self.assertFalse(self.blocked("other@example.org") or self.blocked(peer="192.0.2.8"))
        self.clock.advance(899)
        self.assertTrue(self.blocked())
        self.clock.advance(1)
        self.assertFalse(self.blocked())

    @long_test
    def test_retrying_the_same_wrong_password_for_weeks_does_not_block_the_user(self) -> None:
        for _ in range(14 * 24 * 60):
            self.assertEqual(self.throttle.record_failure(USER, PEER, "old"), [])
            self.clock.advance(60)
        self.assertEqual(self.throttle.find_delay(USER, PEER, "new"), 0.0)

    def test_blocking_a_network_does_not_affect_a_user_who_has_logged_in_from_there_before(self) -> None:
        self.throttle.record_success("resident@example.org", PEER)
        names = [f"user{number}@example.org" for number in range(30)]
        blocks = [block for name in names for block in self.throttle.record_failure(name, PEER, "spring2026")]
        self.assertEqual(blocks, [ThrottleFact(ThrottleEvent.BLOCKED, "", PEER, seconds=1_800.0)])
        self.assertTrue(self.blocked("fresh@example.org"))
        self.assertEqual(self.throttle.find_delay("resident@example.org", PEER), 0.0)
        self.assertFalse(self.blocked("fresh@example.org", "192.0.2.8"))

    def test_blocked_ip_address_may_still_connect_if_a_user_has_logged_in_from_it(self) -> None:
        for peer in (PEER, "2001:db8::1"):
            for number in range(30):
                self.throttle.record_failure(f"user{number}@example.org", peer, "spring2026")
        self.throttle.record_success("resident@example.org", PEER)
        closed = [self.throttle.is_blocked(peer) for peer in (PEER, "2001:db8::2", "2001:db8:0:1::2")]
        self.assertEqual(closed, [False, True, False])
        self.assertFalse(
            self.throttle.is_blocked("2001:db8::2", ThrottleRules(exempt_networks=[ip_network("2001:db8::/32")]))
        )
        self.clock.advance(1_800)
        self.assertFalse(self.throttle.is_blocked("2001:db8::2"))

    def test_successful_logins_do_not_reset_the_failure_count_of_their_network(self) -> None:
        blocks: list[ThrottleFact] = []
        for number in range(30):
            blocks += self.throttle.record_failure(f"user{number}@example.org", PEER, "guess")
            self.throttle.record_success("mine@example.org", PEER)
        self.assertEqual([block.name for block in blocks], [""])

    @long_test
    def test_network_is_not_blocked_if_many_of_its_users_retry_an_old_password(self) -> None:
        names = [f"user{number}@example.org" for number in range(500)]
        for name in names:
            self.throttle.record_success(name, PEER)
        for _ in range(60):
            for name in names:
                self.assertEqual(self.throttle.record_failure(name, PEER, "old"), [])
            self.clock.advance(60)
        self.assertFalse(self.blocked("fresh@example.org"))

    def test_distributed_password_guessing_does_not_delay_logins_from_a_known_network(self) -> None:
        self.throttle.record_success(USER, PEER)
        for number in range(8):
            self.throttle.record_failure(USER, f"198.51.100.{number}", f"guess {number}")
        self.assertEqual(self.throttle.find_delay(USER, "203.0.113.1"), 15.0)
        self.assertEqual(self.throttle.find_delay(USER, PEER), 0.0)
        self.assertEqual(self.throttle.find_delay("other@example.org", "203.0.113.1"), 0.0)
        # One old password that is sent from many networks counts as one guess.
        for number in range(8):
            self.throttle.record_failure("traveller@example.org", f"198.51.100.{number}", "old")
        self.assertEqual(self.throttle.find_delay("traveller@example.org", "203.0.113.1"), 0.0)

    def test_network_of_a_successful_sign_in_is_remembered_for_two_weeks(self) -> None:
        self.throttle.record_success(USER, "2001:db8::1")
        self.assertTrue(self.throttle.has_signed_in_from(USER, "2001:db8::2"))
        self.assertFalse(self.throttle.has_signed_in_from(USER, "2001:db8:0:1::1"))
        self.clock.advance(SIGN_IN_MEMORY)
        self.assertFalse(self.throttle.has_signed_in_from(USER, "2001:db8::2"))

    def test_setting_one_limit_of_the_login_throttle_to_zero_disables_that_limit(self) -> None:
        self.throttle = self.make(max_attempts_per_ip_username=0, max_attempts_per_username=0, delay_start_threshold=0)
        self.assertEqual([block.name for block in self.guess(60)], [""])
        self.throttle = self.make(max_attempts_per_ip=0, max_attempts_per_username=0, delay_start_threshold=0)
        self.assertEqual(
            {block.name for number in range(60) for block in self.guess(5, f"u{number}@x.org")} - {""},
            {f"u{number}@x.org" for number in range(60)},
        )
        self.throttle = self.make(max_attempts_per_ip=0, max_attempts_per_ip_username=0, delay_start_threshold=0)
        self.assertEqual((self.guess(60), self.throttle.find_delay(USER, PEER)), ([], 0.0))

    def test_each_listener_has_its_own_failed_login_limits(self) -> None:
        strict, off = (
            ThrottleRules(max_attempts_per_ip_username=3, ip_username_window_duration=60.0),
            ThrottleRules(max_attempts_per_ip_username=0, max_attempts_per_ip=0),
        )
        self.throttle.adopt(self.throttle.rules, strict, off)
        self.guess(2)
        self.clock.advance(60)
        self.assertEqual(self.throttle.record_failure(USER, PEER, "a", strict), [])
        self.assertEqual(self.throttle.record_failure(USER, PEER, "b", strict), [])
        self.assertEqual(len(self.throttle.record_failure(USER, PEER, "c", strict)), 1)
        self.assertEqual(self.throttle.find_delay(USER, PEER, rules=strict), math.inf)
        self.assertLess(self.throttle.find_delay(USER, PEER, rules=off), math.inf)

    def test_throttle_lists_its_entries_and_clears_them_by_user_or_network(self) -> None:
        def listed() -> list[tuple[str, str]]:
            return [(entry.name, entry.network) for entry in self.throttle.list_entries()]

        def fail() -> None:
            self.guess(3, "slow@example.org", "192.0.2.9")
            self.guess(5)
            self.guess(5, peer="2001:db8::5")

        fail()
        everyone = [(USER, PEER), (USER, "2001:db8::/64"), ("slow@example.org", "192.0.2.9")]
        self.assertEqual(listed(), everyone)
        first = next(self.throttle.list_entries())
        self.assertEqual((first.failures, first.blocked), (5, 900.0))
        self.throttle.clear_entries(network="192.0.2.0/29")
        self.assertEqual(listed(), everyone[1:])
        self.throttle.clear_entries(network="2001:db8::77")
        self.assertEqual(listed(), everyone[2:])
        fail()
        self.throttle.clear_entries(name=USER)
        self.assertEqual(listed(), everyone[2:])
        self.assertEqual(self.throttle.find_delay(USER, "203.0.113.1"), 0.0)
        fail()
        self.throttle.clear_entries()
        self.assertEqual(listed(), [])
        self.assertEqual(
            [len(table) for table in (self.throttle._failed_passwords, self.throttle._failed_attempts)], [0, 0]
        )

    def test_login_throttle_remembers_a_limited_number_of_blocked_clients_and_successful_logins(self) -> None:
        throttle = SignInThrottle(
            clock=self.clock.seconds, rules=ThrottleRules(max_attempts_per_ip_username=1), entries_max=10
        )
        for number in range(50):
            throttle.record_failure(USER, f"192.0.2.{number}")
            throttle.record_success(USER, f"198.51.100.{number}")
        self.assertEqual((len(throttle._blocks), len(throttle._recent_sign_ins)), (10, 10))


class PrivacyTests(unittest.SynchronousTestCase):
    """Where a password may be sent (A5)."""

    # Covers A5 of docs/develop/test-cases.md.
    def test_login_without_tls_is_allowed_only_from_localhost_or_a_trusted_network(self) -> None:
        trusted = [ip_network("10.0.0.0/8"), ip_network("2001:db8::/32")]
        permitted = {
            peer: permits_plaintext(False, peer, trusted_networks=trusted)
            for peer in (
                "",
                "127.0.0.1",
                "::1",
                "10.9.8.7",
                "::ffff:10.9.8.7",
                "2001:db8::1",
                PEER,
                "2001:db9::1",
                "nonsense",
            )
        }
        self.assertEqual([peer for peer, may in permitted.items() if not may], [PEER, "2001:db9::1", "nonsense"])
        self.assertTrue(permits_plaintext(True, PEER))
        self.assertFalse(permits_plaintext(False, PEER))

    # Covers A5 of docs/develop/test-cases.md.
    def test_insecure_auth_setting_permits_plaintext_passwords_from_any_peer(self) -> None:
        self.assertTrue(permits_plaintext(False, PEER, insecure_auth=True))

    def test_ip_address_parser_strips_the_ipv6_zone_and_converts_mapped_addresses_to_ipv4(self) -> None:
        self.assertEqual(str(parse_ip("fe80::1%eth0")), "fe80::1")
        self.assertEqual(str(parse_ip("::ffff:192.0.2.7")), PEER)
        self.assertEqual(
            (find_peer_network(PEER), find_peer_network("2001:db8::1"), find_peer_network("")),
            (PEER, "2001:db8::/64", "local"),
        )
        self.assertTrue(is_trusted("127.9.9.9", []))


class ReplicationTests(unittest.SynchronousTestCase):
    """Two processes of one server."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.other = SignInThrottle(clock=self.clock.seconds)
        self.told: list[ThrottleEvent] = []
        self.here = SignInThrottle(clock=self.clock.seconds, tell=self.tell)

    def tell(self, fact: ThrottleFact) -> None:
        self.told.append(fact.what)
        self.other.apply_fact(ThrottleFact.from_list(json.loads(json.dumps(fact.to_list()))))

    def test_login_throttle_shares_failures_and_successes_with_other_processes(self) -> None:
        for _ in range(3):
            self.here.record_failure("anna@example.org", "192.0.2.1")
        self.assertGreater(self.other.find_delay("anna@example.org", "192.0.2.1"), 0)
        self.assertEqual(
            self.other.find_delay("anna@example.org", "192.0.2.1"),
            self.here.find_delay("anna@example.org", "192.0.2.1"),
        )
        self.here.record_success("anna@example.org", "192.0.2.1")
        self.assertEqual(self.other.find_delay("anna@example.org", "192.0.2.1"), 0)

    def test_login_throttle_counts_one_failure_if_two_processes_report_the_same_wrong_password(self) -> None:
        self.here.record_failure("anna@example.org", "192.0.2.1", "old")
        self.other.record_failure("anna@example.org", "192.0.2.1", "old")
        self.assertEqual(self.other.find_delay("anna@example.org", "192.0.2.1", "new"), 0)
        self.assertEqual(self.other.find_delay("anna@example.org", "192.0.2.1", "old"), 1)

    def test_throttle_tells_other_processes_when_a_user_is_blocked_or_unblocked(self) -> None:
        for number in range(ThrottleRules().max_attempts_per_ip_username):
            self.here.record_failure("anna@example.org", "192.0.2.1", str(number))
        self.assertEqual(self.other.find_delay("anna@example.org", "192.0.2.1"), math.inf)
        self.here.clear_entries("anna@example.org")
        self.assertEqual(self.other.find_delay("anna@example.org", "192.0.2.1"), 0)

    def test_new_process_imports_the_login_throttle_state_of_another_process(self) -> None:
        here, later = (SignInThrottle(clock=self.clock.seconds, key=b"k" * 32) for _ in range(2))
        here.record_success("anna@example.org", "192.0.2.1")
        self.clock.advance(60)
        for number in range(ThrottleRules().max_attempts_per_ip_username):
            here.record_failure("bert@example.org", "192.0.2.2", str(number))
        for number in range(3):
            here.record_failure("carl@example.org", "192.0.2.3", str(number))
        later.record_success("dora@example.org", "192.0.2.4")
        later.import_state(json.loads(json.dumps(here.export_state())))
        self.assertTrue(
            later.has_signed_in_from("anna@example.org", "192.0.2.1")
            and later.has_signed_in_from("dora@example.org", "192.0.2.4")
        )
        self.assertEqual([list(one.list_entries()) for one in (here, later)], [list(here.list_entries())] * 2)
        self.assertEqual(later.find_delay("bert@example.org", "192.0.2.2"), math.inf)
        self.assertEqual(later.find_delay("carl@example.org", "192.0.2.3"), 2.0)

    def test_login_throttle_tells_other_processes_about_a_repeated_login_only_once_a_day(self) -> None:
        self.here.record_failure("anna@example.org", "192.0.2.1", "old")
        for _ in range(3):
            self.here.record_success("bert@example.org", "192.0.2.1")
        self.assertEqual(self.told, [ThrottleEvent.FAILED, ThrottleEvent.SUCCEEDED])
        self.assertTrue(self.other.has_signed_in_from("bert@example.org", "192.0.2.1"))
        self.clock.advance(SIGN_IN_REPORT_INTERVAL)
        self.here.record_success("bert@example.org", "192.0.2.1")
        self.assertEqual(len(self.told), 3)

    def test_logins_exempt_from_throttling_are_not_reported_to_other_processes(self) -> None:
        self.here.record_success("anna@example.org", "127.0.0.1")
        self.here.record_failure("anna@example.org", "127.0.0.1")
        self.assertEqual(self.told, [])
