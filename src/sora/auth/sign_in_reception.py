"""The common steps of every kind of sign-in: the throttle's delay before it, and counting and logging after it.

A refusal has the same text for every reason; the log has the reason. Only a person with the right password learns
of a lock, or that the protocol is switched off.
"""

import math
from collections.abc import Awaitable, Callable
from typing import Any, Final

import attrs
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.auth.cache import CachedLogin
from sora.auth.claims import SignInClaim
from sora.auth.hashing_pool import HashingPriority
from sora.auth.throttle import SignInThrottle, ThrottleFact, ThrottleRules
from sora.core.errors import AccountLocked, AuthenticationFailed, Busy, SignInBarred
from sora.observe import metrics, storage_metrics

REFUSAL_TEXT: Final = "the name or the password is wrong"


@attrs.define(kw_only=True)
class SignInAttempt:
    """One attempt to sign in."""

    claim: SignInClaim
    secret: bytes = attrs.field(default=b"", repr=False)
    """The password or token, by which the throttle distinguishes attempts. For SCRAM it is known only afterwards."""
    mechanism: str
    protocol: str
    peer: str
    hop: str = ""
    """The peer that sends the password: the client, or a proxy for it."""
    rules: ThrottleRules | None = None
    """The server's throttle rules; None: the throttle's own."""
    cached_login: CachedLogin | None = None
    """The cached login that the attempt has matched or created."""


@attrs.frozen
class SignInRefused:
    """Why a sign-in is refused, for the log."""

    reason: str
    notice: SignInBarred | None = None
    """The answer if the credentials are right, but the account is locked or the protocol is off."""
    is_master_verified: bool = False
    """Whether a master's password is right, and only the account that it wants cannot be opened."""


def bar_sign_in(notice: SignInBarred) -> SignInRefused:
    """Return the refusal of right credentials, whose reason the client and the log both get."""
    return SignInRefused(str(notice), notice)


class SignInReception:
    """Delays, counts and logs attempts to sign in."""

    log = Logger()

    def __init__(self, clock: IReactorTime, throttle: SignInThrottle) -> None:
        self._clock = clock
        self._throttle = throttle

    async def run_attempt[T](
        self, attempt: SignInAttempt, verify: Callable[[], Awaitable[T | SignInRefused]], *, text: str = REFUSAL_TEXT
    ) -> T:
        """Return the result of `verify`. Raises `AuthenticationFailed` if `verify` or the throttle refuses."""
        throttle, claim, peer = self._throttle, attempt.claim, attempt.peer
        offered = throttle.make_digest(attempt.secret)
        await self._wait_for_delay(attempt, offered, text)
        source = throttle.record_undecided(claim.throttled_name, peer, offered, attempt.rules)
        # After a cancellation or an error the password stays undecided.
        try:
            verdict = await verify()
        except Busy:
            if not self.is_blocked(attempt):
                raise
            verdict = SignInRefused("blocked before the check")
        throttle.forget_undecided(source, peer, offered)
        # Guesses that are sent together all arrive before the first one has failed.
        if self.is_blocked(attempt):
            verdict = SignInRefused(
                verdict.reason if isinstance(verdict, SignInRefused) else "blocked during the check"
            )
        if isinstance(verdict, SignInRefused):
            self._record_refusal(attempt, verdict)
            raise verdict.notice or _make_refusal(text)
        metrics.LOGIN_OK.inc()
        throttle.record_success(claim.throttled_name, peer, attempt.rules)
        return verdict

    def _record_refusal(self, attempt: SignInAttempt, refusal: SignInRefused) -> None:
        metrics.LOGIN_REFUSED.inc()
        fields: dict[str, Any] = {"why": refusal.reason, "name": _make_printable(str(attempt.claim))}
        fields |= {"peer": attempt.peer or "local", "protocol": attempt.protocol, "mechanism": attempt.mechanism}
        if refusal.notice is not None:
            # Devices that keep trying must not get their network blocked, so neither line is the one for fail2ban.
            if isinstance(refusal.notice, AccountLocked):
                self.log.info("{why}; name {name}, peer {peer}", event="account-locked", **fields)
            else:
                self.log.info("{why}; name {name}, peer {peer}", event="protocol-off", **fields)
            return
        # A closed account must not delay a master's work in the others.
        if not refusal.is_master_verified:
            self.count_failure(attempt)
        self.log.info(
            "sign-in refused: {why}; name {name}, peer {peer}, {protocol} {mechanism}",
            event="sign-in-refused",
            **fields,
        )

    def count_failure(self, attempt: SignInAttempt) -> None:
        """Count a failed attempt, and log the blocks that it causes."""
        tried = self._throttle.make_digest(attempt.secret)
        self._log_blocks(
            self._throttle.record_failure(attempt.claim.throttled_name, attempt.peer, tried, attempt.rules)
        )

    def record_cache_miss(self, attempt: SignInAttempt) -> None:
        """Record that the client of an attempt can tell that its password is not in the cache."""
        tried = self._throttle.make_digest(attempt.secret)
        self._throttle.record_cache_miss(attempt.claim.throttled_name, attempt.peer, tried, attempt.rules)

    def is_blocked(self, attempt: SignInAttempt) -> bool:
        """Return whether a block applies to an attempt now."""
        return self._throttle.find_delay(attempt.claim.throttled_name, attempt.peer, "", attempt.rules) == math.inf

    def admit_cached(self, name: str, peer: str, rules: ThrottleRules | None) -> bool:
        """Count a sign-in with a cached login; returns False if the throttle demands a delay or a hash first."""
        if self._throttle.find_delay(name, peer, "", rules) or not self._throttle.allows_cache(name, peer, rules):
            return False
        self._throttle.record_success(name, peer, rules)
        metrics.LOGIN_OK.inc()
        return True

    def allows_cache(self, attempt: SignInAttempt) -> bool:
        """Return whether an attempt may be accepted from the cache of logins."""
        return self._throttle.allows_cache(attempt.claim.throttled_name, attempt.peer, attempt.rules)

    def find_rank(self, attempt: SignInAttempt) -> HashingPriority:
        """Return the present hashing priority of an attempt."""
        throttle, peer = self._throttle, attempt.peer
        if throttle.has_signed_in_from(attempt.claim.throttled_name, peer):
            return HashingPriority.LAST if self.is_blocked(attempt) else HashingPriority.FIRST
        return HashingPriority.LAST if throttle.has_failures_from(peer) else HashingPriority.NEXT

    async def _wait_for_delay(self, attempt: SignInAttempt, tried: str, text: str) -> None:
        """Wait as long as earlier failures demand, before anything is checked: the delay must not reveal the result."""
        throttle, name, peer = self._throttle, attempt.claim.throttled_name, attempt.peer
        seconds = throttle.find_delay(name, peer, tried, attempt.rules)
        if not seconds:
            return
        places = throttle.reserve_wait(name, peer) if seconds < math.inf else ()
        if not places:
            metrics.LOGIN_THROTTLED.inc()
            storage_metrics.DELAYS_REFUSED.labels(attempt.protocol).inc()
            if seconds < math.inf:
                self.log.info(
                    "sign-in refused: too many attempts wait; name {name}, peer {peer}",
                    event="sign-in-crowded",
                    name=name,
                    peer=peer,
                )
            raise _make_refusal(text)
        waiting, outcome = storage_metrics.DELAYS.labels(attempt.protocol), storage_metrics.DELAYS_CANCELLED
        waiting.inc()
        try:
            await aio.sleep(self._clock, seconds)
            outcome = storage_metrics.DELAYS_COMPLETED
        finally:
            waiting.dec()
            outcome.labels(attempt.protocol).inc()
            throttle.release_wait(places)

    def _log_blocks(self, blocks: list[ThrottleFact]) -> None:
        for block in blocks:
            self.log.warn(
                "sign-ins of {name} from {network} are blocked for {seconds:.0f} s: too many have failed",
                event="sign-ins-blocked",
                name=_make_printable(block.name) or "unknown names",
                network=block.network,
                seconds=block.seconds,
            )


def _make_refusal(text: str) -> AuthenticationFailed:
    """Return the error for wrong credentials. A throttled attempt gets the same one, so that it learns nothing."""
    return AuthenticationFailed(text).with_cause("wrongCredentials")


def _make_printable(name: str) -> str:
    return name.encode("utf-8", "backslashreplace").decode()
