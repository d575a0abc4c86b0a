"""Verifies passwords by hashing them, and replaces weak hashes while a password is known."""

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final, Protocol

import attrs
from twisted.internet.defer import CancelledError, Deferred, DeferredLock
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.auth.cache import VerifiedCache
from sora.auth.hashing_pool import HashingPriority, HashingRequester, HashingRunner
from sora.auth.refused_passwords import RefusedPasswords
from sora.auth.scram_keys import ProofVerifier
from sora.core.accounts.password_marker import is_marker
from sora.core.errors import Busy, SoraError
from sora.observe.server_metrics import FAILURE, PASSWORD_CHECKS, SUCCESS
from sora.protocols.sasl import passwords
from sora.protocols.sasl.scram import make_stored_keys
from sora.storage.interfaces.accounts import CredentialKind, LoginAccount, SignInStore, StoredCredentialHash

_BACKGROUND_REQUESTER: Final = HashingRequester(find_rank=lambda: HashingPriority.LAST)
"""The priority of background work."""
_CLAIM_CHECK_INTERVAL: Final = 0.05
"""Seconds between checks whether another process has verified a login; the pause doubles up to a second."""


class PasswordUnusable(Exception):
    """The user directory refuses a person although the password may be right. The text is only for the log."""


class DirectoryPasswords(Protocol):
    """Checks the passwords for which a marker is stored in place of a hash, and whose an address is."""

    password_ttl: float
    """Seconds for which an accepted password may be remembered."""

    async def check_password(self, marker: str, password: bytes, refusals: RefusedPasswords) -> bool:
        """Return whether the person of a marker has a password. Raises `PasswordUnusable` and temporary errors."""

    async def confirm_address(self, login: LoginAccount, address: str, evidence: bytes, *, accepts_alias: bool) -> bool:
        """Return whether a token or certificate for an address may open its account. Raises temporary errors.

        `accepts_alias`: the address may be an alias that the directory does not know.
        """


@attrs.define
class _Verification:
    """One hash, and the sign-ins that asked for it."""

    result: aio.SharedResult[int | None] = attrs.field(factory=aio.SharedResult)
    requesters: dict[object, HashingRequester] = attrs.field(factory=dict)
    """Those who still wait."""
    late_recorders: dict[str, Callable[[int | None], None]] = attrs.field(factory=dict)
    """By network: records the result for a sign-in that no longer waits."""

    def is_wanted(self) -> bool:
        """Return whether a waiting sign-in needs the result."""
        return any(requester.is_wanted() for requester in self.requesters.values())

    def record_late_result(self, fits: int | None) -> None:
        """Record the index of the matching credential, or None, for the sign-ins that no longer wait."""
        for record_late in self.late_recorders.values():
            record_late(fits)


class PasswordVerifier:
    """Hashes passwords in the threads of a process, each only once at a time."""

    log = Logger()

    def __init__(
        self,
        accounts: SignInStore,
        clock: IReactorTime,
        *,
        hashing: HashingRunner,
        cache: VerifiedCache,
        bcrypt_cost: int,
        proofs: ProofVerifier | None,
        directory: DirectoryPasswords | None = None,
    ) -> None:
        """With `proofs`, keys for SCRAM are stored as well."""
        self._accounts = accounts
        self._clock = clock
        self._hashing = hashing
        self._cache = cache
        self.bcrypt_cost = bcrypt_cost
        self._proofs = proofs
        self._directory = directory
        self._directory_turns: dict[str, DeferredLock] = {}
        self._refusals = RefusedPasswords(cache)
        if directory is not None:
            cache.directory_ttl = directory.password_ttl
        self._verifications: dict[bytes, _Verification] = {}
        self._background_work: set[Deferred[None]] = set()
        self._credentials_in_rehash: set[int] = set()

    @property
    def waiting_count(self) -> int:
        """The number of passwords for whose check a client waits."""
        return sum(bool(verification.requesters) for verification in self._verifications.values())

    def stop(self) -> None:
        """Stop the background work; waiting sign-ins fail with `Busy`."""
        for work in list(self._background_work):
            work.cancel()

    async def verify_once(
        self,
        digest: bytes,
        secret: bytes,
        credentials: tuple[StoredCredentialHash, ...],
        requester: HashingRequester,
        record_late: Callable[[int | None], None],
    ) -> int | None:
        """Return the index of the matching credential, with one hash for all equal sign-ins at the same time.

        `digest` is that of the sign-in in the cache of verified logins. `record_late` gets the result if this call is
        cancelled and the password is hashed all the same. Raises `PasswordUnusable`.
        """
        is_first = digest not in self._verifications
        verification, key = self._verifications.setdefault(digest, _Verification()), object()
        verification.requesters[key] = requester
        verdict = verification.result.wait()
        if is_first:
            # This runs in the background, so that cancelling one sign-in does not affect others that wait for the
            # result.
            turn = attrs.evolve(requester, is_wanted=verification.is_wanted)
            self._run_in_background(self._verify_password(digest, verification, secret, credentials, turn))
        try:
            return await verdict
        except CancelledError:
            verification.late_recorders[requester.network] = record_late
            raise
        finally:
            del verification.requesters[key]

    async def _verify_password(
        self,
        digest: bytes,
        verification: _Verification,
        secret: bytes,
        credentials: tuple[StoredCredentialHash, ...],
        turn: HashingRequester,
    ) -> None:
        """Hash the password, unless another process has just verified it."""
        for credential in credentials:
            reason = passwords.find_problem(credential.hash)
            if reason is not None and not (self._directory and is_marker(credential.hash)):
                self.log.warn(
                    "the hash of credential {id} cannot be used: {reason}",
                    event="hash-unusable",
                    id=credential.id,
                    reason=reason,
                )
        once, fits, pause = verification.result, None, _CLAIM_CHECK_INTERVAL
        try:
            while fits is None and not self._cache.claim(digest):
                await aio.sleep(self._clock, pause)
                pause = min(1.0, 2 * pause)
                proof = self._cache.find(digest, credentials)
                fits = None if proof is None else [stored.id for stored in credentials].index(proof[1])
            if fits is None:
                hashes = tuple(credential.hash for credential in credentials)
                if self._directory is not None and any(map(is_marker, hashes)):
                    fits = await self._verify_with_directory(self._directory, secret, hashes, turn)
                else:
                    fits = await self._hashing.run(turn, passwords.verify_evenly, secret, hashes, self.bcrypt_cost)
                _count_hashes(credentials, fits)
        except Exception as error:  # noqa: BLE001  the boundary: the waiting caller gets the error
            del self._verifications[digest]
            if isinstance(error, PasswordUnusable):
                verification.record_late_result(None)
            over = isinstance(error, CancelledError)
            once.fail(Failure(Busy("the server is stopping") if over else error))  # type: ignore[no-untyped-call]
        else:
            del self._verifications[digest]
            verification.record_late_result(fits)
            # Waiting sign-ins continue at once, and may still add the login to the cache.
            once.fire(fits)
        self._cache.release_claim(digest)

    async def _verify_with_directory(
        self, directory: DirectoryPasswords, secret: bytes, hashes: tuple[str, ...], turn: HashingRequester
    ) -> int | None:
        """Return the index of the matching hash or marker. App passwords are not sent to the directory."""
        for index, hash in enumerate(hashes):
            if not is_marker(hash) and await self._hashing.run(turn, passwords.verify_password, secret, hash):
                return index
        marker = next(filter(is_marker, hashes))
        # One guess at a time, so that the throttle stops a burst before the directory locks the person out.
        lock = self._directory_turns.setdefault(marker, DeferredLock())
        await lock.acquire()
        try:
            if not turn.is_wanted():
                raise Busy("too many sign-ins have failed, try again later")
            refusal = None
            try:
                if secret and await directory.check_password(marker, secret, self._refusals):
                    return hashes.index(marker)
            except PasswordUnusable as error:
                refusal = error
            # Each refusal takes as long as an unknown name.
            await self._hashing.run(turn, passwords.dummy_verify, secret, self.bcrypt_cost)
            if refusal is not None:
                raise refusal
            return None
        finally:
            if lock.waiting:
                # The next guess waits until this one is counted.
                self._clock.callLater(0, lock.release)
            else:
                del self._directory_turns[marker]

    def upgrade_hash(self, credential: StoredCredentialHash, password: bytes) -> None:
        """Replace a weak hash in the background, and add keys for SCRAM, while the password is known."""
        if credential.kind is CredentialKind.APP or credential.id in self._credentials_in_rehash:
            return
        if is_marker(credential.hash):
            return
        weak = (
            passwords.needs_rehash(credential.hash, self.bcrypt_cost) and len(password) <= passwords.BCRYPT_OCTETS_MAX
        )
        unproven = self._proofs is not None and self._proofs.needs_new_keys(credential)
        if weak or unproven:
            self._credentials_in_rehash.add(credential.id)
            self._run_in_background(self._rehash(credential, password, weak=weak, unproven=unproven))

    async def _rehash(self, credential: StoredCredentialHash, password: bytes, *, weak: bool, unproven: bool) -> None:
        hash, scram = credential.hash, None
        try:
            if weak:
                hash = await self._hashing.run(
                    _BACKGROUND_REQUESTER, passwords.hash_password, password, cost=self.bcrypt_cost
                )
            if unproven and self._proofs is not None:
                scram = await self._hashing.run(
                    _BACKGROUND_REQUESTER, make_stored_keys, password, self._proofs.iterations
                )
            await self._accounts.replace_hash(credential.id, credential.hash, hash, scram=scram)
        except Busy:
            return  # the next sign-in tries again
        except SoraError as error:
            self.log.warn("a stronger hash cannot be stored: {error}", event="hash-unstored", error=error)
        finally:
            self._credentials_in_rehash.discard(credential.id)

    def _run_in_background(self, work: Coroutine[Deferred[Any], Any, None]) -> None:
        running: Deferred[None] = aio.start(work)
        self._background_work.add(running)
        running.addErrback(self._log_failure)
        running.addBoth(lambda _: self._background_work.discard(running))

    def _log_failure(self, failure: Failure) -> None:
        if failure.check(CancelledError) is None:  # type: ignore[no-untyped-call]
            self.log.failure("a background task of the sign-in failed", failure, event="sign-in-broke")


def _count_hashes(credentials: Sequence[StoredCredentialHash], fits: int | None) -> None:
    """Count the hashed credentials: only the matching one, or all if none matched."""
    for credential in credentials if fits is None else credentials[fits : fits + 1]:
        PASSWORD_CHECKS.labels(passwords.find_scheme(credential.hash), FAILURE if fits is None else SUCCESS).inc()
