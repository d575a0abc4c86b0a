"""Tests of the authenticator: uniform refusals, the login cache, app passwords, rehashing and delays."""

import base64
import hashlib
from datetime import timedelta
from ipaddress import ip_network
from typing import Any

import attrs
from twisted.internet.defer import Deferred, fail
from twisted.python.failure import Failure

from sora.aio import start
from sora.auth.cache import PROLONG_INTERVAL, VerifiedCache
from sora.auth.credential_uses import BATCH_DELAY, RECORD_INTERVAL
from sora.auth.hashing_pool import HashingPriority
from sora.auth.login import Authenticator, SignedIn
from sora.auth.login_account_cache import CACHE_TTL, LoginAccountCache
from sora.auth.shared_login_cache import LIFETIME_MAX, SharedLoginCache, compute_size
from sora.auth.sign_in_reception import REFUSAL_TEXT
from sora.auth.throttle import NO_THROTTLE, WAITING_MAX, SignInThrottle, ThrottleRules
from sora.auth.tokens import TokenIdentity, TokenRefused
from sora.config.auth import AuthSection
from sora.core.accounts.organisation_states import OrganisationState
from sora.core.errors import AuthenticationFailed, Busy, DatabaseUnavailable, IssuerUnavailable
from sora.core.ids import AccountId
from sora.core.limits import PASSWORD_MAX
from sora.protocols.sasl import passwords
from sora.storage.interfaces.accounts import AccountStatus, CredentialKind, StoredCredentialHash
from sora.storage.interfaces.credentials import CredentialRow, NewCredential
from tests.support.long import long_test
from tests.unit.auth.issuer import LINK
from tests.unit.auth.login_case import COST, PEER, USER, LoginTestCase


class SignInTests(LoginTestCase):
    """Which sign-ins are accepted."""

    def test_login_accepts_other_forms_of_the_address_such_as_an_alias(self) -> None:
        for login in (USER, "USER@Example.ORG", "user+detail@example.org", "alias-" + USER):
            user = self.successResultOf(self.sign_in(login))
            self.assertEqual((user.account, user.address, user.has_only_inbox), (self.account, USER, True))

    def test_login_accepts_a_password_given_as_bytes_or_as_text(self) -> None:
        self.create("p@example.org", "pässword")
        self.successResultOf(self.sign_in("p@example.org", "pässword"))
        self.successResultOf(self.sign_in("p@example.org", "pässword".encode()))

    # Covers A1 of docs/develop/test-cases.md.
    def test_all_login_refusals_have_the_same_text_and_hashing_cost(self) -> None:
        self.create("suspended@example.org", "secret")
        row = self.successResultOf(self.store.accounts.read_account("suspended@example.org"))
        self.successResultOf(self.store.accounts.set_status(row.id, AccountStatus.SUSPENDED))
        cases = (
            ("nobody@example.org", "secret"),
            (USER, "wrong"),
            ("suspended@example.org", "secret"),
            ("suspended@example.org", "wrong"),
            ("no address at all", "secret"),
            ("x" * 5_000, "secret"),
            (USER, ""),
            (USER, "a\0b"),
            (USER, "x" * (PASSWORD_MAX + 1)),
        )
        for number, (login, password) in enumerate(cases, 1):
            self.assertEqual(self.refusal(login, password), REFUSAL_TEXT)
            self.assertEqual(self.hashing.verified, number, login[:50])
        for name, arguments in self.hashing.calls:
            self.assertEqual((name, arguments[2]), ("verify_evenly", COST))

    # Covers A1 of docs/develop/test-cases.md.
    def test_throttled_login_gets_the_same_refusal_text_as_a_wrong_password(self) -> None:
        self.authenticator = self.make(self.throttle)
        for _ in range(2):
            self.assertEqual(self.refusal(password="wrong"), REFUSAL_TEXT)
        waiting = [self.sign_in(password="wrong") for _ in range(WAITING_MAX)]
        self.assertEqual(self.refusal(password="wrong"), REFUSAL_TEXT)
        self.clock.advance(10)
        for one in waiting:
            self.assertEqual(str(self.failureResultOf(one, AuthenticationFailed).value), REFUSAL_TEXT)

    def test_malformed_login_name_causes_no_database_query(self) -> None:
        asked: list[str] = []
        login = self.store.accounts.find_login_account
        self.patch(self.store.accounts, "find_login_account", lambda address: asked.append(address) or login(address))
        for name in ("\0@example.org", "\udcff@example.org", "", "a@", "user\n@example.org"):
            self.assertEqual(self.refusal(name), REFUSAL_TEXT)
        self.refusal("other@example.org")
        self.assertEqual(asked, ["other@example.org"])

    def test_login_to_a_deleted_account_is_refused(self) -> None:
        self.successResultOf(self.sign_in())
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.DELETED))
        self.assertEqual(self.refusal(), REFUSAL_TEXT)

    def test_login_is_refused_if_the_stored_password_hash_is_malformed(self) -> None:
        self.create("broken@example.org", "", hash="{SSHA512}???")
        self.assertEqual(self.refusal("broken@example.org"), REFUSAL_TEXT)

    def test_login_fails_temporarily_if_the_password_hashing_queue_is_full(self) -> None:
        self.hashing.busy = True
        self.failureResultOf(self.sign_in(), Busy)
        self.hashing.busy = False
        self.successResultOf(self.sign_in())


class CacheTests(LoginTestCase):
    """The cache of verified logins."""

    def test_repeated_login_skips_password_hashing_until_its_cache_entry_expires(self) -> None:
        for _ in range(3):
            self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 1)
        self.clock.advance(299)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 1)
        self.clock.advance(1)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 2)

    # Covers A3 of docs/develop/test-cases.md.
    def test_password_change_takes_effect_at_once(self) -> None:
        self.successResultOf(self.sign_in())
        self.successResultOf(
            self.store.accounts.set_password(self.account, passwords.hash_password("newer", cost=COST))
        )
        self.assertEqual(self.refusal(password="secret"), REFUSAL_TEXT)
        self.successResultOf(self.sign_in(password="newer"))

    # Covers A3 of docs/develop/test-cases.md.
    def test_login_is_refused_as_soon_as_the_account_is_suspended(self) -> None:
        self.successResultOf(self.sign_in())
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED))
        self.assertEqual(self.refusal(), REFUSAL_TEXT)
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.ACTIVE))
        self.successResultOf(self.sign_in())

    def test_only_the_right_password_learns_of_a_lock(self) -> None:
        self.successResultOf(self.sign_in())
        terms = {"state": OrganisationState.LOCKED, "contact": "help@example.net"}
        self.successResultOf(self.store.domains.set_terms("example.org", terms))
        self.assertEqual(self.refusal(), "this account is locked: ask help@example.net")
        self.assertEqual(self.refusal(password="wrong"), REFUSAL_TEXT)

    # Covers A3 of docs/develop/test-cases.md.
    def test_login_cache_uses_a_different_key_if_any_detail_of_the_login_differs(self) -> None:
        self.create("other@example.org", "secret")
        login = self.successResultOf(self.store.accounts.find_login_account(USER))
        assert login is not None
        account, (credential,) = login.account, login.credentials
        variants = [
            (account, [credential], b"secret", "PLAIN"),
            (AccountId(99), [credential], b"secret", "PLAIN"),
            (account, [attrs.evolve(credential, id=99)], b"secret", "PLAIN"),
            (account, [attrs.evolve(credential, hash="x")], b"secret", "PLAIN"),
            (account, [], b"secret", "PLAIN"),
            (account, [credential], b"secret", "SCRAM"),
            (account, [credential], b"secre", "PLAIN"),
        ]
        self.assertEqual(len({self.cache.make_digest(*variant) for variant in variants}), len(variants))

    def test_two_login_caches_hash_the_same_password_differently(self) -> None:
        other = VerifiedCache(clock=self.clock.seconds)
        keys = [
            cache.make_digest(self.account, [StoredCredentialHash(1, "x")], b"x", "PLAIN")
            for cache in (self.cache, other)
        ]
        self.assertNotEqual(*keys)

    def test_wrong_password_is_never_cached(self) -> None:
        for _ in range(2):
            self.refusal(password="wrong")
        self.assertEqual((self.hashing.verified, len(self.cache)), (2, 0))

    def test_login_cache_ttl_of_zero_disables_caching(self) -> None:
        self.cache.ttl = 0
        for _ in range(2):
            self.successResultOf(self.sign_in())
        self.assertEqual((self.hashing.verified, len(self.cache)), (2, 0))

    def test_setting_the_clock_back_does_not_extend_a_cached_login(self) -> None:
        self.clock.advance(3_600)
        self.successResultOf(self.sign_in())
        self.clock.rightNow -= 3_600
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 2)

    def test_clearing_cached_logins_affects_only_the_given_account(self) -> None:
        self.create("other@example.org", "secret")
        user = self.successResultOf(self.sign_in())
        self.successResultOf(self.sign_in("other@example.org"))
        self.authenticator.forget_logins(user.account)
        self.successResultOf(self.sign_in("other@example.org"))
        self.assertEqual(self.hashing.verified, 2)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 3)

    def test_login_stays_cached_for_five_minutes_after_the_user_logs_out(self) -> None:
        user = self.successResultOf(self.sign_in())
        self.clock.advance(86_400)
        self.authenticator.remember_sign_out(user)
        self.clock.advance(299)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 1)
        self.clock.advance(1)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 2)

    def test_login_cache_holds_no_plaintext_password(self) -> None:
        self.successResultOf(self.sign_in())
        self.assertNotIn("secret", repr(vars(self.cache)))


class AppPasswordTests(LoginTestCase):
    """Passwords that are restricted to some protocols, some networks or a period."""

    def add(self, password: str = "app", **more: Any) -> int:
        new = NewCredential(hash=passwords.hash_password(password, cost=COST), **{"name": password, **more})
        return self.successResultOf(self.store.credentials.add(self.account, new, count_max=10))

    def listed(self) -> dict[str, CredentialRow]:
        return {row.name: row for row in self.successResultOf(self.store.credentials.list_credentials(self.account))}

    # Covers A8 of docs/develop/test-cases.md.
    def test_app_password_is_refused_outside_its_allowed_protocols(self) -> None:
        self.add(protocols=("imap", "smtp"))
        self.successResultOf(self.sign_in(password="app"))
        self.assertEqual(self.refusal(password="app", protocol="pop3"), REFUSAL_TEXT)
        self.successResultOf(self.sign_in(password="app"))
        self.successResultOf(self.sign_in(protocol="pop3"))

    # Covers A8 of docs/develop/test-cases.md.
    def test_app_password_is_refused_outside_its_allowed_networks(self) -> None:
        self.add(networks=(ip_network("192.0.2.0/24"), ip_network("2001:db8::/32")))
        for peer in (PEER, "2001:db8::1", "::ffff:192.0.2.9"):
            self.successResultOf(self.sign_in(password="app", peer=peer))
        for peer in ("198.51.100.1", "2001:db9::1", ""):
            self.assertEqual(self.refusal(password="app", peer=peer), REFUSAL_TEXT)
        self.add("here", networks=(ip_network("127.0.0.0/8"),))
        self.successResultOf(self.sign_in(password="here", peer=""))

    # Covers A8 of docs/develop/test-cases.md.
    def test_expired_or_revoked_app_password_is_refused_at_once(self) -> None:
        until = self.store.now() + timedelta(seconds=60)
        self.add(expires_at=until)
        other = self.add("other")
        for password in ("app", "other"):
            self.successResultOf(self.sign_in(password=password))
        self.clock.advance(61)
        self.assertEqual(self.refusal(password="app"), REFUSAL_TEXT)
        self.successResultOf(self.sign_in(password="other"))
        self.successResultOf(self.store.credentials.revoke(self.account, other))
        self.assertEqual(self.refusal(password="other"), REFUSAL_TEXT)
        self.successResultOf(self.sign_in())

    def test_app_password_works_without_a_main_password(self) -> None:
        self.successResultOf(self.sign_in())
        self.add()
        self.successResultOf(self.store.accounts.set_password(self.account, None))
        self.assertEqual(self.refusal(), REFUSAL_TEXT)
        self.successResultOf(self.sign_in(password="app"))

    def test_login_computes_a_dummy_hash_if_the_account_has_no_password_for_the_protocol(self) -> None:
        self.add(protocols=("smtp",))
        self.successResultOf(self.store.accounts.set_password(self.account, None))
        self.refusal(password="app")
        self.assertEqual(self.hashing.calls[-1][1], (b"app", (), COST))

    def test_last_use_of_a_password_is_recorded_in_the_background_at_intervals(self) -> None:
        self.add()
        for _ in range(3):
            self.successResultOf(self.sign_in(password="app"))
        self.assertIsNone(self.listed()["app"].last_used)
        self.clock.advance(BATCH_DELAY)
        noted = self.store.now()
        self.assertEqual((self.listed()["app"].last_used, self.listed()[""].last_used), (noted, None))
        self.successResultOf(self.sign_in(password="app"))
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.clock.advance(RECORD_INTERVAL)
        self.successResultOf(self.sign_in(password="app"))
        self.successResultOf(start(self.authenticator.stop()))
        self.assertGreater(self.listed()["app"].last_used or noted, noted)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_last_use_of_a_password_is_recorded_for_cached_logins_too(self) -> None:
        self.cache.ttl = 2 * RECORD_INTERVAL
        self.successResultOf(self.sign_in())
        self.clock.advance(BATCH_DELAY)
        first = self.listed()[""].last_used
        self.clock.advance(RECORD_INTERVAL)
        self.successResultOf(self.sign_in())
        self.clock.advance(BATCH_DELAY)
        self.assertEqual(self.hashing.verified, 1)
        assert first is not None
        self.assertEqual(self.listed()[""].last_used, first + timedelta(seconds=RECORD_INTERVAL + BATCH_DELAY))

    def test_login_succeeds_even_if_the_database_cannot_record_when_the_password_was_used(self) -> None:
        self.patch(self.authenticator._use_recorder, "_store", lambda _: fail(DatabaseUnavailable("read only")))
        self.successResultOf(self.sign_in())
        self.clock.advance(BATCH_DELAY)
        self.successResultOf(self.sign_in())

    def test_login_does_not_upgrade_the_weak_hash_of_an_app_password(self) -> None:
        quick = "{SSHA512}" + base64.b64encode(hashlib.sha512(b"pass" + b"salt").digest() + b"salt").decode()
        new = NewCredential(hash=quick, name="quick")
        self.successResultOf(self.store.credentials.add(self.account, new, count_max=10))
        self.successResultOf(self.sign_in(password="pass"))
        login = self.successResultOf(self.store.accounts.find_login_account(USER))
        assert login is not None
        self.assertEqual([one.hash for one in login.credentials if one.kind is CredentialKind.APP], [quick])


class SharingTests(LoginTestCase):
    """Identical sign-ins that run concurrently."""

    def test_concurrent_identical_logins_share_one_password_check(self) -> None:
        self.hashing.held = True
        all_of_them = [self.sign_in() for _ in range(5)]
        other = self.sign_in(password="wrong")
        self.assertEqual(self.hashing.verified, 2)
        self.hashing.release()
        for one in all_of_them:
            self.successResultOf(one)
        self.failureResultOf(other, AuthenticationFailed)

    def test_login_succeeds_even_if_a_concurrent_login_with_the_same_password_is_cancelled(self) -> None:
        self.hashing.held = True
        first, second = self.sign_in(), self.sign_in()
        first.cancel()
        self.failureResultOf(first)
        self.hashing.release()
        self.successResultOf(second)

    def test_login_works_again_after_password_hashing_failed_with_a_busy_error(self) -> None:
        self.hashing.held = True
        first, second = self.sign_in(), self.sign_in()
        done, _ = self.hashing.waiting.pop()
        done.errback(Failure(Busy("stopping")))
        self.failureResultOf(first, Busy)
        self.failureResultOf(second, Busy)
        self.hashing.held = False
        self.successResultOf(self.sign_in())


class CachedAccountTests(LoginTestCase):
    """Repeated sign-ins to an account that has not changed."""

    def setUp(self) -> None:
        super().setUp()
        self.known = LoginAccountCache(self.store.accounts, clock=self.clock.seconds, is_feed_current=lambda: True)
        self.authenticator = Authenticator(
            self.known,
            self.clock,
            hashing=self.hashing,
            bcrypt_cost=COST,
            cache=self.cache,
            throttle=self.throttle,
            recall=self.known.find_cached,
        )

    def test_login_to_a_cached_account_needs_no_database_query(self) -> None:
        first = self.successResultOf(self.sign_in())
        self.patch(self.known, "find_login_account", None)
        for spelling in (USER, USER.upper()):
            again = self.successResultOf(self.sign_in(spelling))
            self.assertEqual((again, again.cached_login), (first, first.cached_login))
        self.assertEqual(self.hashing.verified, 1)
        self.clock.advance(CACHE_TTL)
        self.assertIsNone(self.known.find_cached(USER))

    def test_throttle_delays_a_login_after_wrong_passwords_even_if_the_account_is_cached(self) -> None:
        self.successResultOf(self.sign_in())
        self.refusal(password="wrong")
        self.refusal(password="wrong too")
        waiting = self.sign_in()
        self.assertNoResult(waiting)
        self.clock.advance(1.0)
        self.successResultOf(waiting)
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 3)

    def test_login_cache_does_not_admit_a_wrong_password_or_a_suspended_account(self) -> None:
        self.successResultOf(self.sign_in())
        self.refusal(password="secre")
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED))
        self.known.forget(self.account)
        self.refusal()
        self.assertEqual(self.hashing.verified, 3)


class PasswordInUseTests(LoginTestCase):
    """With the default settings, a password is remembered while it is in use."""

    def setUp(self) -> None:
        super().setUp()
        self.cache.ttl = AuthSection().cache_ttl
        self.is_feed_current = True
        self.known = LoginAccountCache(
            self.store.accounts, clock=self.clock.seconds, is_feed_current=lambda: self.is_feed_current
        )
        self.authenticator = Authenticator(
            self.known,
            self.clock,
            hashing=self.hashing,
            bcrypt_cost=COST,
            cache=self.cache,
            throttle=self.throttle,
            recall=self.known.find_cached,
        )

    def sign_in_repeatedly(self, *, interval: float, days: float, password: str = "secret") -> None:
        for _ in range(int(days * 86_400 / interval)):
            self.clock.advance(interval)
            self.successResultOf(self.sign_in(password=password))

    @long_test
    def test_repeated_logins_over_several_days_hash_the_password_only_once(self) -> None:
        for interval in (600, 1_800, 22 * 3_600):
            self.sign_in_repeatedly(interval=interval, days=3)
        self.assertEqual(self.hashing.verified, 1)

    def test_cached_login_expires_after_a_day_without_use(self) -> None:
        self.sign_in_repeatedly(interval=LIFETIME_MAX, days=2)
        self.assertEqual(self.hashing.verified, 2)

    def test_repeated_logins_do_not_extend_the_configured_ttl_of_the_login_cache(self) -> None:
        self.cache.ttl = 3_600.0
        self.sign_in_repeatedly(interval=900, days=0.25)
        self.assertEqual(self.hashing.verified, 6)

    def test_shortening_the_ttl_of_the_login_cache_invalidates_existing_entries(self) -> None:
        self.successResultOf(self.sign_in())
        self.cache.ttl = 300.0
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 2)

    def test_password_change_takes_effect_even_while_database_notifications_are_down(self) -> None:
        self.sign_in_repeatedly(interval=600, days=2)
        user = self.successResultOf(self.sign_in())
        self.is_feed_current = False
        self.successResultOf(self.store.accounts.set_password(self.account, passwords.hash_password("new", cost=COST)))
        self.authenticator.remember_sign_out(user)
        self.refusal()
        self.successResultOf(self.sign_in(password="new"))

    def test_account_suspension_takes_effect_even_while_database_notifications_are_down(self) -> None:
        self.sign_in_repeatedly(interval=600, days=2)
        self.is_feed_current = False
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.SUSPENDED))
        self.refusal()

    def test_cached_app_password_is_refused_after_its_expiry(self) -> None:
        expires_at = self.store.now() + timedelta(days=2, seconds=1)
        new = NewCredential(hash=passwords.hash_password("app", cost=COST), name="app", expires_at=expires_at)
        self.successResultOf(self.store.credentials.add(self.account, new, count_max=10))
        self.sign_in_repeatedly(interval=600, days=2, password="app")
        self.clock.advance(2)
        self.refusal(password="app")

    def test_cached_password_is_rehashed_when_the_bcrypt_cost_rises(self) -> None:
        self.successResultOf(self.sign_in())
        self.authenticator.adopt(bcrypt_cost=COST + 1, cache_ttl=None, hashing_queue=10, rules=[ThrottleRules()])
        self.clock.advance(PROLONG_INTERVAL)
        self.successResultOf(self.sign_in())
        login = self.successResultOf(self.store.accounts.find_login_account(USER))
        assert login is not None
        self.assertFalse(passwords.needs_rehash(login.credentials[0].hash, COST + 1))

    def test_default_login_cache_holds_twenty_thousand_logins(self) -> None:
        table = SharedLoginCache(bytearray(compute_size(AuthSection().cache_size)))
        cache, credentials = VerifiedCache(clock=self.clock.seconds, shared_cache=table), [StoredCredentialHash(1, "x")]
        digests = [
            cache.make_digest(AccountId(account), credentials, b"secret", mechanism)
            for account in range(1, 10_001)
            for mechanism in ("LOGIN", "PLAIN")
        ]
        for digest in digests:
            cache.add(digest, 1)
        self.assertEqual([digest for digest in digests if cache.find(digest, credentials) is None], [])


class ProcessesTests(LoginTestCase):
    """Sign-ins to several processes of one server."""

    def setUp(self) -> None:
        super().setUp()
        self.here = self.authenticator
        self.cache = VerifiedCache(clock=self.clock.seconds, shared_cache=self.cache.shared_cache, key=self.cache.key)
        self.there = self.make(SignInThrottle(clock=self.clock.seconds, rules=NO_THROTTLE))

    def sign_in_there(self, password: str = "secret") -> Deferred[SignedIn]:
        self.authenticator = self.there
        signing_in = self.sign_in(password=password)
        self.authenticator = self.here
        return signing_in

    def test_login_verified_in_one_process_is_cached_for_the_others(self) -> None:
        first = self.successResultOf(self.sign_in())
        self.assertEqual(self.successResultOf(self.sign_in_there()).cached_login, first.cached_login)
        self.assertEqual(self.hashing.verified, 1)
        self.failureResultOf(self.sign_in_there("wrong"), AuthenticationFailed)

    # Covers A3 of docs/develop/test-cases.md.
    def test_password_change_takes_effect_in_every_process(self) -> None:
        self.successResultOf(self.sign_in())
        newer = passwords.hash_password("newer", cost=COST)
        self.successResultOf(self.store.accounts.set_password(self.account, newer))
        self.failureResultOf(self.sign_in_there(), AuthenticationFailed)
        self.successResultOf(self.sign_in_there("newer"))

    def test_identical_logins_in_two_processes_hash_the_password_only_once(self) -> None:
        self.hashing.held = True
        first, second = self.sign_in(), self.sign_in_there()
        self.assertEqual(self.hashing.verified, 1)
        self.hashing.release()
        self.successResultOf(first)
        self.assertNoResult(second)
        self.clock.advance(0.05)
        self.successResultOf(second)
        self.assertEqual(self.hashing.verified, 1)

    def test_wrong_password_is_checked_twice_if_two_processes_receive_it_at_the_same_time(self) -> None:
        self.hashing.held = True
        first, second = self.sign_in(password="wrong"), self.sign_in_there("wrong")
        self.hashing.release()
        self.failureResultOf(first, AuthenticationFailed)
        self.clock.advance(0.05)
        self.assertEqual(self.hashing.verified, 2)
        self.hashing.release()
        self.failureResultOf(second, AuthenticationFailed)

    def test_login_does_not_wait_forever_for_a_password_check_in_another_process(self) -> None:
        self.hashing.held = True
        self.sign_in()
        second = self.sign_in_there()
        self.hashing.waiting.clear()
        self.clock.pump([1.0] * 11)
        self.hashing.release()
        self.successResultOf(second)

    def test_stopping_a_worker_gives_its_waiting_login_a_busy_error(self) -> None:
        self.hashing.held = True
        first, second = self.sign_in(), self.sign_in_there()
        self.successResultOf(start(self.there.stop()))
        self.failureResultOf(second, Busy)
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.hashing.release()
        self.successResultOf(first)


class RehashTests(LoginTestCase):
    """Weak hashes are replaced at the next successful sign-in."""

    def test_weak_hash_is_replaced_after_a_successful_sign_in(self) -> None:
        weak = passwords.hash_password("secret", cost=COST)
        self.authenticator = Authenticator(
            self.store.accounts,
            self.clock,
            hashing=self.hashing,
            bcrypt_cost=COST + 1,
            cache=self.cache,
            throttle=self.throttle,
        )
        account = self.create("weak@example.org", "", hash=weak)
        self.refusal("weak@example.org", "wrong")
        login = self.successResultOf(self.store.accounts.find_login_account("weak@example.org"))
        assert login is not None
        self.assertEqual(login.credentials[0].hash, weak)
        self.assertEqual(self.successResultOf(self.sign_in("weak@example.org")).account, account)
        login = self.successResultOf(self.store.accounts.find_login_account("weak@example.org"))
        assert login is not None
        self.assertEqual(passwords.read_bcrypt_cost(login.credentials[0].hash), COST + 1)
        self.successResultOf(self.sign_in("weak@example.org"))

    def test_login_does_not_wait_for_the_upgrade_of_a_weak_password_hash(self) -> None:
        self.authenticator = Authenticator(
            self.store.accounts,
            self.clock,
            hashing=self.hashing,
            bcrypt_cost=COST + 1,
            cache=self.cache,
            throttle=self.throttle,
        )
        self.hashing.held = True
        signing_in = self.sign_in()
        self.hashing.release()
        self.successResultOf(signing_in)
        self.assertEqual([name for name, _ in self.hashing.calls], ["verify_evenly", "hash_password"])
        self.hashing.release()

    def test_password_too_long_for_bcrypt_is_not_rehashed(self) -> None:

        long = "x" * 80
        hash = "{SSHA512}" + base64.b64encode(hashlib.sha512(long.encode() + b"salt").digest() + b"salt").decode()
        self.create("long@example.org", "", hash=hash)
        self.successResultOf(self.sign_in("long@example.org", long))
        self.assertEqual([name for name, _ in self.hashing.calls], ["verify_evenly"])


class DelayTests(LoginTestCase):
    """Guessing takes longer and longer."""

    def setUp(self) -> None:
        super().setUp()
        self.authenticator = self.make(self.throttle)

    def test_repeated_logins_with_the_same_wrong_password_do_not_delay_a_correct_login(self) -> None:
        for seconds in (0.0, 0.0, 1.0, 2.0, 4.0):
            trying = self.sign_in(password="old")
            self.clock.advance(seconds)
            self.failureResultOf(trying, AuthenticationFailed)
            self.successResultOf(self.sign_in("alias-" + USER))
        self.successResultOf(self.sign_in())

    def test_only_the_first_correct_login_is_delayed_after_wrong_passwords(self) -> None:
        self.successResultOf(self.sign_in())
        self.refusal(password="wrong")
        self.refusal(password="wrong too")
        waiting = self.sign_in()
        self.assertNoResult(waiting)
        self.clock.advance(1.0)
        self.successResultOf(waiting)
        self.successResultOf(self.sign_in())

    # Covers A4 of docs/develop/test-cases.md.
    def test_changing_case_or_subaddress_of_the_login_name_does_not_avoid_throttling(self) -> None:
        for other in (USER.upper(), "User@Example.ORG", "user+detail@example.org"):
            self.refusal(password="wrong")
            self.refusal(other, password="wrong too")
            waiting = self.sign_in()
            self.assertNoResult(waiting)
            self.clock.advance(1.0)
            # A success ends it, so that the next spelling begins anew.
            self.successResultOf(waiting)

    def test_throttled_login_waits_before_the_password_is_checked(self) -> None:
        self.refusal(password="wrong")
        self.refusal(password="wrong too")
        waiting = self.sign_in(password="third")
        self.assertEqual(self.hashing.verified, 2)
        self.clock.advance(1.0)
        self.failureResultOf(waiting, AuthenticationFailed)

    def test_throttle_frees_the_waiting_slot_when_a_delayed_login_is_cancelled(self) -> None:
        self.refusal(password="wrong")
        self.refusal(password="wrong too")
        for _ in range(WAITING_MAX * 2):
            waiting = self.sign_in()
            self.assertNoResult(waiting)
            waiting.cancel()
            self.failureResultOf(waiting)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_blocked_login_is_refused_without_a_database_lookup_or_password_hashing(self) -> None:
        self.throttle.adopt(ThrottleRules(max_attempts_per_ip_username=2))
        self.refusal(password="wrong")
        self.refusal(password="wrong too")
        hashed = self.hashing.verified
        self.patch(self.store.accounts, "find_login_account", None)
        self.assertEqual(self.refusal(), REFUSAL_TEXT)
        self.assertEqual(self.hashing.verified, hashed)

    def test_database_outage_does_not_count_as_failed_sign_ins(self) -> None:
        self.throttle.adopt(
            ThrottleRules(max_attempts_per_ip_username=2, max_attempts_per_ip=2, max_attempts_per_username=2)
        )
        login = self.store.accounts.find_login_account
        self.patch(self.store.accounts, "find_login_account", lambda _: fail(DatabaseUnavailable("away")))
        for number in range(10):
            self.failureResultOf(self.sign_in(password=f"wrong {number}"), DatabaseUnavailable)
        self.patch(self.store.accounts, "find_login_account", login)
        self.hashing.busy = True
        for number in range(10):
            self.failureResultOf(self.sign_in(password=f"wrong {number}"), Busy)
        self.hashing.busy = False
        self.successResultOf(self.sign_in())

    def test_password_hashing_queue_gives_priority_to_logins_from_known_networks(self) -> None:
        self.successResultOf(self.sign_in())
        self.refusal(password="wrong", peer="192.0.2.8")
        self.refusal(password="wrong", peer="192.0.2.8")
        self.refusal(password="wrong")
        self.assertEqual(
            self.hashing.ranks,
            [HashingPriority.NEXT, HashingPriority.NEXT, HashingPriority.LAST, HashingPriority.FIRST],
        )

    def test_client_is_refused_at_once_if_its_last_login_failed_and_password_hashing_is_overloaded(self) -> None:
        self.refusal(password="wrong")
        self.patch(self.store.accounts, "find_login_account", None)
        self.hashing.busy = True
        self.failureResultOf(self.sign_in(), Busy)


class UnfinishedGuessTests(LoginTestCase):
    """A cached password is answered at once, so a client could tell wrong ones without waiting for their refusal."""

    OTHER = "198.51.100.9"

    def setUp(self) -> None:
        super().setUp()
        self.authenticator = self.make(self.throttle)
        self.successResultOf(self.sign_in())
        self.hashing.held = True

    def abandon_guesses(self, peers: list[str]) -> None:
        for number, peer in enumerate(peers):
            guess = self.sign_in(password=f"guess {number}", peer=peer)
            guess.cancel()
            self.failureResultOf(guess)
        self.hashing.drop_all()

    def assert_needs_hash(self, peer: str) -> None:
        right = self.sign_in(peer=peer)
        self.assertNoResult(right)
        self.hashing.release()
        self.successResultOf(right)

    def test_client_that_abandons_many_login_attempts_cannot_use_the_login_cache(self) -> None:
        self.abandon_guesses([self.OTHER] * 20)
        self.assert_needs_hash(self.OTHER)

    def test_login_cache_is_bypassed_after_20_cancelled_password_guesses_from_different_ips(self) -> None:
        self.abandon_guesses([f"203.0.113.{number}" for number in range(20)])
        self.assert_needs_hash(self.OTHER)

    def test_login_cache_is_bypassed_after_20_cancelled_password_guesses_from_the_same_ip(self) -> None:
        self.abandon_guesses([PEER] * 20)
        self.assert_needs_hash(PEER)

    def test_even_a_cached_password_gets_a_busy_error_after_20_guesses_on_an_overloaded_server(self) -> None:
        self.hashing.busy = True
        for password in (*(f"guess {number}" for number in range(20)), "secret"):
            self.failureResultOf(self.sign_in(password=password, peer=self.OTHER), Busy)

    def test_login_cache_is_bypassed_after_a_client_cancels_20_guesses_for_one_account(self) -> None:
        login = self.successResultOf(self.store.accounts.find_login_account(USER))
        self.patch(self.authenticator, "_find_cached_login", lambda _: login)
        self.abandon_guesses([self.OTHER] * 20)
        self.assert_needs_hash(self.OTHER)

    def test_password_guessing_from_elsewhere_does_not_block_logins_from_a_known_network(self) -> None:
        self.abandon_guesses([self.OTHER] * 20)
        self.successResultOf(self.sign_in(peer="127.0.0.1"))
        self.successResultOf(self.sign_in())

    def guess_many_names(self, count: int = 101) -> list[Deferred[SignedIn]]:
        return [self.sign_in(f"user{number}@example.org", peer=self.OTHER) for number in range(count)]

    def test_login_cache_is_bypassed_while_a_client_has_many_password_checks_in_progress(self) -> None:
        attempts = [*self.guess_many_names(), self.sign_in(peer=self.OTHER)]
        self.hashing.release()
        for attempt in attempts:
            self.failureResultOf(attempt, AuthenticationFailed)

    def test_login_cache_is_bypassed_for_a_client_that_cancelled_many_login_attempts(self) -> None:
        for guess in self.guess_many_names():
            guess.cancel()
            self.failureResultOf(guess)
        self.hashing.drop_all()
        self.assert_needs_hash(self.OTHER)

    def test_other_clients_still_use_the_login_cache_while_one_client_guesses_passwords(self) -> None:
        self.successResultOf(self.sign_in(peer=self.OTHER))
        self.guess_many_names()
        self.successResultOf(self.sign_in(peer=self.OTHER))
        self.successResultOf(self.sign_in(peer="203.0.113.200"))

    def test_wrong_passwords_do_not_evict_the_right_password_from_the_login_cache(self) -> None:
        self.hashing.held = False
        for number in range(20):
            self.refusal(password=f"typo {number}")
            self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 21)

    def test_cached_login_still_works_while_the_password_hashing_queue_is_full(self) -> None:
        self.abandon_guesses([self.OTHER] * 20)
        self.hashing.busy = True
        self.failureResultOf(self.sign_in(peer=self.OTHER), Busy)
        self.successResultOf(self.sign_in())

    def test_login_from_a_known_network_is_not_delayed_by_password_guesses_from_elsewhere(self) -> None:
        self.abandon_guesses([self.OTHER] * 20)
        elsewhere = self.sign_in(peer=self.OTHER)
        self.successResultOf(self.sign_in())
        self.assertNoResult(elsewhere)


class SimultaneousGuessTests(LoginTestCase):
    """Guesses that are sent together have all passed the throttle before the first one fails."""

    def setUp(self) -> None:
        super().setUp()
        self.authenticator = self.make(self.throttle)
        self.hashing.held = True

    def sign_in_behind(self, guesses: list[Deferred[SignedIn]], peer: str = PEER) -> Deferred[SignedIn]:
        right = self.sign_in(peer=peer)
        self.hashing.release()
        for guess in guesses:
            self.failureResultOf(guess, AuthenticationFailed)
        return right

    def test_correct_password_is_refused_while_20_wrong_guesses_are_queued_before_it(self) -> None:
        right = self.sign_in_behind([self.sign_in(password=f"guess {number}") for number in range(20)])
        self.failureResultOf(right, AuthenticationFailed)

    def test_correct_password_is_refused_if_the_same_network_has_100_guesses_in_the_queue(self) -> None:
        right = self.sign_in_behind([self.sign_in(f"user{number}@example.org") for number in range(100)])
        self.failureResultOf(right, AuthenticationFailed)

    def test_right_password_is_accepted_if_only_a_few_wrong_guesses_are_queued_before_it(self) -> None:
        self.successResultOf(self.sign_in_behind([self.sign_in(password=f"guess {number}") for number in range(19)]))

    def test_login_succeeds_while_password_guesses_from_another_network_are_queued(self) -> None:
        guesses = [self.sign_in(password=f"guess {number}") for number in range(20)]
        self.successResultOf(self.sign_in_behind(guesses, "198.51.100.9"))

    def test_queued_password_guesses_are_not_hashed_once_the_client_is_blocked(self) -> None:
        guesses = [self.sign_in(password=f"guess {number}") for number in range(30)]
        self.assertEqual(self.hashing.release_wanted(), 20)
        for guess in guesses:
            self.failureResultOf(guess, AuthenticationFailed)

    def test_queued_password_guesses_are_blocked_even_if_the_client_logged_in_earlier(self) -> None:
        self.successResultOf(self.sign_in_behind([]))
        self.test_queued_password_guesses_are_not_hashed_once_the_client_is_blocked()

    def test_user_can_log_in_while_an_attacker_is_guessing_passwords_from_another_ip_address(self) -> None:
        guesses = [*(self.sign_in(password=f"guess {number}") for number in range(20)), self.sign_in()]
        owner = self.sign_in(peer="198.51.100.9")
        self.hashing.release_wanted()
        self.successResultOf(owner)
        for guess in guesses:
            self.failureResultOf(guess, AuthenticationFailed)

    def abandon_during_hash(self, login: str, password: str) -> None:
        attempt = self.sign_in(login, password)
        self.clock.advance(8.0)
        attempt.cancel()
        self.failureResultOf(attempt)
        self.hashing.release()

    def test_wrong_passwords_block_the_user_even_if_the_client_hangs_up_during_hashing(self) -> None:
        for number in range(20):
            self.abandon_during_hash(USER, f"guess {number}")
        self.refusal()

    def test_abandoned_login_attempt_for_an_unknown_user_is_counted_as_failed(self) -> None:
        self.abandon_during_hash("nobody@example.org", "guess")
        self.assertTrue(self.throttle.has_failures_from(PEER))

    def test_abandoned_login_with_the_right_password_does_not_count_as_a_failure(self) -> None:
        self.abandon_during_hash(USER, "secret")
        self.assertFalse(self.throttle.has_failures_from(PEER))

    def test_right_password_whose_client_left_during_the_hash_is_not_hashed_again(self) -> None:
        self.abandon_during_hash(USER, "secret")
        self.successResultOf(self.sign_in())
        self.assertEqual(self.hashing.verified, 1)

    def test_right_guess_that_is_hashed_after_a_block_does_not_make_a_home(self) -> None:
        attempts = [*(self.sign_in(password=f"guess {number}") for number in range(20)), self.sign_in()]
        for attempt in attempts:
            attempt.cancel()
            self.failureResultOf(attempt)
        self.hashing.release()
        self.assertFalse(self.throttle.has_signed_in_from(USER, PEER))
        self.refusal()

    def test_waiting_password_of_a_client_that_left_is_hashed_only_if_the_name_has_tried_others(self) -> None:
        hashed = []
        for password in ("secret", "secret", "guess"):
            attempt = self.sign_in(password=password)
            self.assertEqual(self.authenticator.waiting_count, 1)
            attempt.cancel()
            self.failureResultOf(attempt)
            self.assertEqual(self.authenticator.waiting_count, 0)
            hashed.append(self.hashing.release_wanted())
        self.assertEqual(hashed, [0, 0, 1])

    def test_colleagues_who_wait_for_the_database_do_not_turn_the_cache_off(self) -> None:
        self.successResultOf(self.sign_in_behind([]))
        office = "203.0.113.1"
        slow_database = self.patch(self.store.accounts, "find_login_account", lambda _: Deferred())
        for number in range(300):
            self.assertNoResult(self.sign_in(f"colleague{number}@example.org", peer=office))
        slow_database.restore()
        self.successResultOf(self.sign_in(peer=office))

    def test_office_loses_its_priority_only_with_more_failures_than_users(self) -> None:
        self.successResultOf(self.sign_in_behind([]))
        for number in range(3):
            self.abandon_during_hash(f"colleague{number}@example.org", "typo")
        self.assertEqual(self.hashing.ranks[-3:], [HashingPriority.NEXT, HashingPriority.NEXT, HashingPriority.LAST])

    def guess_from_many_networks(self) -> None:
        for number in range(100):
            self.sign_in(password=f"guess {number}", peer=f"203.0.113.{number}").addErrback(lambda _: None)

    def test_simultaneous_password_guesses_from_many_networks_are_delayed_and_then_refused(self) -> None:
        self.guess_from_many_networks()
        self.assertEqual(self.hashing.verified, 30)
        self.refusal()

    def test_user_can_log_in_from_a_known_network_during_distributed_password_guessing(self) -> None:
        self.successResultOf(self.sign_in_behind([]))
        self.guess_from_many_networks()
        self.successResultOf(self.sign_in())

    def test_distributed_password_guessing_against_one_user_does_not_delay_other_users(self) -> None:
        self.create("other@example.org", "secret")
        self.guess_from_many_networks()
        other = self.sign_in("other@example.org")
        self.hashing.release()
        self.successResultOf(other)

    def abandon_guesses_from_many_networks(self) -> None:
        for number in range(30):
            guess = self.sign_in(password=f"guess {number}", peer=f"203.0.113.{number}")
            guess.cancel()
            self.failureResultOf(guess)
        self.hashing.drop_all()
        self.assertGreater(self.throttle.find_delay(USER, PEER), 0.0)

    def test_user_can_log_in_without_delay_after_an_admin_clears_the_login_throttle(self) -> None:
        self.abandon_guesses_from_many_networks()
        self.throttle.clear_entries(USER)
        self.successResultOf(self.sign_in_behind([]))

    def test_clearing_the_login_throttle_also_forgets_abandoned_login_attempts(self) -> None:
        self.abandon_guesses_from_many_networks()
        self.throttle.clear_entries()
        self.successResultOf(self.sign_in_behind([]))

    def test_unblocking_one_user_keeps_the_login_delay_of_another(self) -> None:
        self.abandon_guesses_from_many_networks()
        self.throttle.clear_entries("other@example.org")
        self.assertGreater(self.throttle.find_delay(USER, PEER), 0.0)


class NamelessTokenTests(LoginTestCase):
    """Tokens that come without a name, as over HTTP, belong to different users."""

    def setUp(self) -> None:
        super().setUp()
        self.authenticator = self.make(self.throttle)
        self.authenticator.tokens = self

    async def verify(self, token: str) -> TokenIdentity:
        if token.startswith("unanswered"):
            raise IssuerUnavailable("no answer")
        if token != "valid":
            raise TokenRefused("expired")
        return TokenIdentity(USER, 3_600.0, LINK)

    def send_token(self, token: str, peer: str = PEER) -> Deferred[SignedIn]:
        return start(self.authenticator.sign_in_with_token("", token, mechanism="HTTP", protocol="jmap", peer=peer))

    def test_valid_oauth_token_is_not_delayed_by_failed_logins_from_other_networks(self) -> None:
        for number in range(10):
            self.failureResultOf(self.send_token(f"old {number}", f"203.0.113.{number}"), AuthenticationFailed)
        self.successResultOf(self.send_token("valid"))

    def test_oauth_token_counts_as_a_sign_in_of_its_account(self) -> None:
        self.successResultOf(self.send_token("valid"))
        self.clock.advance(60)
        self.assertEqual(self.store.sql("SELECT count(*) FROM last_sign_ins"), [(1,)])

    def test_outage_of_the_oauth_issuer_does_not_throttle_later_logins(self) -> None:
        for number in range(30):
            self.failureResultOf(self.send_token(f"unanswered {number}", f"203.0.113.{number}"), IssuerUnavailable)
        self.successResultOf(self.send_token("valid"))

    def test_many_invalid_oauth_tokens_block_the_network_that_sent_them(self) -> None:
        for number in range(20):
            refused = self.send_token(f"old {number}")
            self.clock.advance(8.0)
            self.failureResultOf(refused, AuthenticationFailed)
        self.failureResultOf(self.send_token("valid"), AuthenticationFailed)
