"""A cache of verified logins, which holds keyed digests but no passwords.

A digest covers everything that the result depended on: the account, all credentials that are usable here and now with
their hashes, the mechanism and the password. So after a change, revocation or expiry of a password, the next sign-in
that reads the account anew misses the cache.
"""

import secrets
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import Final

from sora.auth.shared_login_cache import DIGEST_SIZE, LIFETIME_MAX, SharedLoginCache, compute_size
from sora.core.accounts.password_marker import is_marker
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import StoredCredentialHash

CachedLogin = tuple[bytes, int, float]
"""The digest, the credential that matched, and the time when the entry expires."""
DEFAULT_SIZE: Final = 10_000
"""The number of cached logins if no size is given."""
CLAIM_SECONDS: Final = 3.0
"""Seconds to wait for another process that verifies the same login: as long as several hashes take. It may have died.
"""
PROLONG_INTERVAL: Final = 3_600.0
"""Seconds after which the use of a login prolongs it again."""


class VerifiedCache:
    """Keeps digests of verified logins for `ttl` seconds; a ttl of 0 switches the cache off.

    Without a ttl, a login is kept while it is in use: each use prolongs it to `LIFETIME_MAX`.
    """

    def __init__(
        self,
        *,
        clock: Callable[[], float],
        ttl: float | None = None,
        shared_cache: SharedLoginCache | None = None,
        key: bytes | None = None,
    ) -> None:
        """Processes with the same `key` and `shared_cache` use each other's entries.

        `clock` must be the same for all of them, also after a restart.
        """
        self._clock = clock
        self.ttl = ttl
        self.directory_ttl: float | None = None
        """Seconds for which a password of the user directory is remembered at most, even while it is in use."""
        self.shared_cache = shared_cache or SharedLoginCache(bytearray(compute_size(DEFAULT_SIZE)))
        self.key = key or secrets.token_bytes(32)

    @property
    def now(self) -> float:
        """The time by which entries expire."""
        return self._clock()

    @property
    def lifetime(self) -> float:
        """Seconds until a new entry expires."""
        return LIFETIME_MAX if self.ttl is None else self.ttl

    def make_digest(
        self, account: AccountId, credentials: Sequence[StoredCredentialHash], password: bytes, mechanism: str
    ) -> bytes:
        """Return the digest of a sign-in, which is useless without the key."""
        # No part contains a NUL, so that a NUL separates them unambiguously.
        about = f"{account}\0{mechanism}\0"
        for credential in credentials:
            about += f"{credential.id}\0{credential.hash}\0"
            if self.directory_ttl is not None and is_marker(credential.hash):
                # The directory announces no changes, so the digest expires. Each account does so at another moment.
                about += f"{int(self._clock() / self.directory_ttl + account % 997 * 0.618 % 1)}\0"
        digested = about.encode("utf-8", "surrogatepass") + password
        return _make_digest_start(account) + blake2b(digested, key=self.key, digest_size=DIGEST_SIZE - 4).digest()

    def make_unknown_digest(self, address: str, password: bytes) -> bytes:
        """Return a digest for a sign-in with an unknown name."""
        digested = f"nobody\0{address}\0".encode("utf-8", "surrogatepass") + password
        digest = blake2b(digested, key=self.key, digest_size=DIGEST_SIZE - 4).digest()
        return digest[:4] + digest

    def __len__(self) -> int:
        return self.shared_cache.count_logins(self._clock())

    def find(self, digest: bytes, credentials: Sequence[StoredCredentialHash]) -> CachedLogin | None:
        """Return the cached login of a digest, or None; `credentials` are those that the digest covers."""
        ends, credential = self.shared_cache.find(digest)
        # A clock that was set back or a shortened ttl must not prolong entries.
        if 0.0 < ends - self._clock() <= self.lifetime:
            for stored in credentials:
                if stored.id == credential:
                    return digest, credential, ends
        return None

    def add(self, digest: bytes, credential: int) -> CachedLogin:
        """Add a verified login."""
        now, lifetime = self._clock(), self.lifetime
        if lifetime > 0:
            self.shared_cache.store_login(digest, now + lifetime, credential, now=now)
        return digest, credential, now + lifetime

    def prolong(self, proof: CachedLogin) -> bool:
        """Prolong a login that was just used, unless there is a ttl; return whether that was due."""
        is_due = self.ttl is None and proof[2] - self._clock() <= LIFETIME_MAX - PROLONG_INTERVAL
        if is_due:
            self.add(proof[0], proof[1])
        return is_due

    def renew(self, proof: CachedLogin) -> None:
        """Add a login again if it expires soon."""
        if proof[2] - self._clock() < self.lifetime / 2:
            self.add(proof[0], proof[1])

    def forget(self, account: AccountId) -> None:
        """Forget all logins of an account, and of some others that share its row."""
        self.shared_cache.clear_row(_make_digest_start(account))

    # ------------------------------------------------------------ logins that are being verified

    def claim(self, digest: bytes) -> bool:
        """Mark a login as being verified, so that other processes wait; False: another one verifies it already."""
        now, ends = self._clock(), self.shared_cache.find(digest)[0]
        if 0.0 < -ends - now <= CLAIM_SECONDS:
            return False
        # The throttle may demand a hash for a cached login. Its entry stays for the user's other clients.
        if self.lifetime > 0 and not 0.0 < ends - now <= self.lifetime:
            self.shared_cache.store_login(digest, -now - CLAIM_SECONDS, 0, now=now)
        return True

    def release_claim(self, digest: bytes) -> None:
        """Remove the mark, because the login will not be cached."""
        if self.shared_cache.find(digest)[0] < 0:
            self.shared_cache.remove_login(digest)


def _make_digest_start(account: AccountId) -> bytes:
    """Return the first part of an account's digests, which determines their row in the cache."""
    return (account * 0x9E3779B1 & 0xFFFFFFFF).to_bytes(4, "big")
