"""Finds the keys for SCRAM, by which a client proves its password without sending it.

Unknown names, and accounts without keys, get invented keys whose salt is always the same. So the answer does not reveal
which accounts exist (RFC 5802 4).
"""

import hashlib
import hmac
from contextlib import suppress
from typing import Final

import attrs
from twisted.logger import Logger

from sora.auth.claims import SignInClaim, parse_owner
from sora.auth.usable_credentials import find_usable
from sora.protocols.sasl.scram import ScramKeys, parse_keys
from sora.storage.interfaces.accounts import CredentialKind, LoginAccount, SignInStore, StoredCredentialHash

_SALT_SIZE: Final = 16
"""Octets of an invented salt, as many as a real one has."""


@attrs.frozen
class ProofClaimant:
    """A client in a SCRAM exchange."""

    claim: SignInClaim
    login: LoginAccount | None
    credential: StoredCredentialHash | None
    """The credential that must be proven; None: every proof fails."""
    keys: ScramKeys


class ProofVerifier:
    """Finds the keys that a proof is checked against."""

    log = Logger()

    def __init__(self, accounts: SignInStore, *, iterations: int, is_offered: bool = True) -> None:
        """`iterations` are for new keys; without `is_offered`, keys are only made, for a later use."""
        self.iterations = iterations
        self.is_offered = is_offered
        self._accounts = accounts
        self._salt_key: bytes | None = None

    async def find_claimant(self, name: str, protocol: str, peer: str) -> ProofClaimant:
        """Return the claimant with a name, on this server and from this peer."""
        if self._salt_key is None:
            self._salt_key = await self._accounts.read_salt_key()
        claim = parse_owner(name)
        login = await self._accounts.find_login_account(claim.address) if claim.is_possible else None
        credential = None if login is None else _find_provable(find_usable(login.credentials, protocol, peer))
        keys = None if credential is None else self._read_keys(credential)
        if keys is None:
            return ProofClaimant(claim, login, None, self._make_false_keys(self._salt_key, claim.address))
        return ProofClaimant(claim, login, credential, keys)

    async def read_former_keys(self, claimant: ProofClaimant) -> list[ScramKeys]:
        """Return the keys of the claimant's former passwords.

        The store is queried for every claimant, so that unknown names take as long.
        """
        credential, former_keys = claimant.credential, []
        for text in await self._accounts.read_former_scrams(0 if credential is None else credential.id):
            with suppress(ValueError):
                former_keys.append(parse_keys(text))
        return former_keys

    def needs_new_keys(self, credential: StoredCredentialHash) -> bool:
        """Return whether a credential lacks SCRAM keys, or has weaker ones than new keys."""
        keys = None if credential.scram is None else self._read_keys(credential)
        return keys is None or keys.iterations < self.iterations

    def _make_false_keys(self, key: bytes, address: str) -> ScramKeys:
        """Return invented keys, which match no password because they contain no password's digest."""
        digest = hmac.digest(key, address.encode("utf-8", "surrogatepass"), "sha512")
        salt, rest = digest[:_SALT_SIZE], digest[_SALT_SIZE:]
        return ScramKeys(
            salt, self.iterations, hashlib.sha256(rest).digest(), hashlib.sha256(b"server" + rest).digest()
        )

    def _read_keys(self, credential: StoredCredentialHash) -> ScramKeys | None:
        try:
            return parse_keys(credential.scram or "")
        except ValueError:
            self.log.warn("the SCRAM keys of credential {id} are malformed", event="scram-unusable", id=credential.id)
            return None


def _find_provable(credentials: tuple[StoredCredentialHash, ...]) -> StoredCredentialHash | None:
    """Return the credential for SCRAM, which names none: the main password, or the only credential."""
    scram_credentials = [credential for credential in credentials if credential.scram is not None]
    main = [credential for credential in scram_credentials if credential.kind is CredentialKind.MAIN]
    return main[0] if main else scram_credentials[0] if len(scram_credentials) == 1 else None
