"""Passwords that the user directory checks, without a server."""

from types import SimpleNamespace
from typing import Any
from unittest import mock

from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora import aio
from sora.auth.cache import VerifiedCache
from sora.auth.hashing_pool import HashingRequester
from sora.auth.password_verifier import PasswordUnusable, PasswordVerifier
from sora.core.accounts.password_marker import make_marker
from sora.core.errors import Busy, NotPermitted
from sora.self_service.passwords import change_main_password
from sora.storage.interfaces.accounts import StoredCredentialHash

CREDENTIALS = (StoredCredentialHash(1, make_marker("id", "stamp")),)


class DirectoryPasswordTests(unittest.SynchronousTestCase):
    """With a directory that answers when the test says so."""

    def test_burst_of_password_guesses_causes_only_one_ldap_bind(self) -> None:
        binds: list[Deferred[bool]] = []

        def check_password(marker: str, password: bytes, refusals: object) -> Deferred[bool]:
            binds.append(Deferred())
            return binds[-1]

        clock = Clock()
        fake: Any = SimpleNamespace(check_password=check_password, password_ttl=900, run=lambda *_: succeed(None))
        cache = VerifiedCache(clock=clock.seconds)
        verifier = PasswordVerifier(fake, clock, hashing=fake, cache=cache, bcrypt_cost=4, proofs=None, directory=fake)
        requester = HashingRequester(is_wanted=lambda: not any(bind.called for bind in binds))
        guesses = [
            aio.start(verifier.verify_once(cache.make_unknown_digest("", word), word, CREDENTIALS, requester, list))
            for word in (b"a", b"b", b"c")
        ]
        binds[0].callback(False)
        clock.advance(0)
        self.assertEqual(len(binds), 1)
        self.assertIsNone(self.successResultOf(guesses[0]))
        for guess in guesses[1:]:
            self.failureResultOf(guess, Busy)

    def test_unusable_password_costs_a_hash_and_counts_although_the_client_has_left(self) -> None:
        bind, clock, hashing, count_failure = Deferred[bool](), Clock(), mock.Mock(), mock.Mock()
        hashing.run.return_value = succeed(None)
        fake: Any = SimpleNamespace(check_password=lambda *_: bind, password_ttl=900)
        cache = VerifiedCache(clock=clock.seconds)
        verifier = PasswordVerifier(
            fake, clock, hashing=hashing, cache=cache, bcrypt_cost=4, proofs=None, directory=fake
        )
        digest = cache.make_unknown_digest("", b"a")
        gone, waiting = (
            aio.start(verifier.verify_once(digest, b"a", CREDENTIALS, HashingRequester(), count_failure))
            for _ in range(2)
        )
        gone.cancel()
        bind.errback(PasswordUnusable("locked out"))
        self.failureResultOf(gone, CancelledError)
        self.failureResultOf(waiting, PasswordUnusable)
        self.assertEqual((hashing.run.call_count, count_failure.call_count), (1, 1))

    def test_user_cannot_change_an_ldap_password_in_the_webmail(self) -> None:
        accounts = SimpleNamespace(find_login_account=lambda _: succeed(SimpleNamespace(credentials=CREDENTIALS)))
        user: Any = SimpleNamespace(
            address="ann@example.org", services=SimpleNamespace(gate=None, password_changes=True, accounts=accounts)
        )
        failure = self.failureResultOf(aio.start(change_main_password(user, user)), NotPermitted)
        self.assertIn("directory", str(failure.value))
