"""Makes and checks second factors: authenticator apps (TOTP), passkeys and recovery codes.

Each proof is accepted once on all nodes, and wrong codes of an app are counted in the database. Passkeys and recovery
codes cannot be guessed, so they also work while a stranger with the password keeps the app's codes blocked.
"""

import hashlib
import hmac
import secrets
from base64 import b32encode
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import attrs
import pyotp

from sora.auth.passkeys import PasskeyRefused, StoredPasskey, verify_new_passkey, verify_passkey
from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.storage.interfaces.second_factors import FactorKind, FactorRow, NewFactor, SecondFactorStore
from sora.storage.seal import KEY_SIZE, KeyRing, open_sealed_object, seal_object

PASSKEYS_MAX: Final = 20
"""Passkeys of one account."""
RECOVERY_CODES: Final = 10
TOTP_ID: Final = "totp"
"""The id of an account's only authenticator app."""
TOTP_STEP: Final = 30
"""Seconds for which an app shows a code. The codes before and after it are accepted too (RFC 6238 5.2)."""
_TOTP_DIGITS: Final = 6
_PASSKEY_ID_MAX: Final = 1_364
"""Characters of the 1,023 octets that WebAuthn allows."""
_SEALED_NAME: Final = "authenticator app"


class FactorRefused(Exception):
    """A proof is wrong; the text is for the log."""


class GuessedTooOften(FactorRefused):
    """A code was not checked, because too many wrong ones came before it."""


@attrs.frozen
class FactorChallenge:
    """What a passkey must sign."""

    octets: bytes
    moment: int
    """When the challenge was made, in milliseconds since 1970."""
    origin: str
    """The origin of the page that asks the passkey."""


def derive_factor_keys(texts: Sequence[str]) -> list[bytes]:
    """Return the sealing keys for the texts of the setting `second_factor_keys`."""
    return [hashlib.sha256(text.encode()).digest() for text in texts]


class SecondFactors:
    """The second factors of all accounts."""

    def __init__(
        self,
        store: SecondFactorStore,
        *,
        now: Callable[[], float],
        run_in_thread: Callable[..., Awaitable[Any]],
        keys: Sequence[str] = (),
    ) -> None:
        """`keys` is the setting `second_factor_keys`; `now` returns seconds since 1970."""
        self.store = store
        self._now = now
        self._run_in_thread = run_in_thread
        self._keys = derive_factor_keys(keys)

    async def check_code(self, account: AccountId, text: str) -> None:
        """Use up a code of the account's app, or a recovery code. Raises `FactorRefused`."""
        code = _normalize_code(text)
        if len(code) != _TOTP_DIGITS:
            if not await self.store.remove_factor(account, _make_code_id(code)):
                raise FactorRefused("wrong recovery code")
            return
        row = await self._find_factor(account, FactorKind.TOTP, TOTP_ID)
        ring = await self._load_key_ring(account)
        secret = open_sealed_object(ring, _SEALED_NAME, bytes.fromhex(row.data)) or b""
        if not await self.store.count_guess(account, TOTP_ID):
            raise GuessedTooOften("too many wrong codes")
        step = self._find_step(secret.decode(), code)
        # Sealing the secret again moves it to the present key.
        if not await self.store.use_factor(account, TOTP_ID, step, seal_object(ring, _SEALED_NAME, secret).hex()):
            raise FactorRefused("the code was used before")

    async def check_passkey(self, account: AccountId, answer: Mapping[str, Any], challenge: FactorChallenge) -> None:
        """Use up the answer of one of the account's passkeys. Raises `FactorRefused`."""
        row = await self._find_factor(account, FactorKind.PASSKEY, answer.get("id"))
        passkey = await self._run_verifier(verify_passkey, answer, challenge, StoredPasskey.parse(row.data))
        if not await self.store.use_factor(account, row.id, challenge.moment, passkey.format()):
            raise FactorRefused("the challenge was used before")

    async def make_totp(self, account: AccountId, secret: str, code: str) -> NewFactor:
        """Return the factor for an app that has shown the right code for a new secret. Raises `FactorRefused`."""
        step = self._find_step(secret, _normalize_code(code))
        sealed = seal_object(await self._load_key_ring(account), _SEALED_NAME, secret.encode())
        return NewFactor(id=TOTP_ID, kind=FactorKind.TOTP, data=sealed.hex(), moment=step)

    async def make_passkey(self, answer: Mapping[str, Any], challenge: FactorChallenge, name: str) -> NewFactor:
        """Return the factor for a passkey that a browser has created. Raises `FactorRefused`."""
        id, passkey = await self._run_verifier(verify_new_passkey, answer, challenge)
        if not len(TOTP_ID) < len(id) <= _PASSKEY_ID_MAX:
            raise FactorRefused("the id of the passkey is too short or too long")
        return NewFactor(id=id, kind=FactorKind.PASSKEY, name=name, data=passkey.format())

    async def add_factor(
        self, account: AccountId, factor: NewFactor, *, must_be_first: bool, session: str
    ) -> list[str]:
        """Store a factor. Returns the recovery codes that come with the first one, which also ends other sessions.

        Raises `FactorRefused` if another factor came first, and `LimitReached`.
        """
        rows = await self.store.list_factors(account)
        if factor.kind is FactorKind.PASSKEY and sum(row.kind is factor.kind for row in rows) >= PASSKEYS_MAX:
            raise LimitReached(f"the account already has {PASSKEYS_MAX} passkeys, which is the limit")
        is_first = must_be_first or not rows
        codes = _generate_codes() if is_first else []
        factors = [factor, *map(_make_code_factor, codes)]
        if not await self.store.add_factors(account, factors, are_first=is_first, session=session):
            raise FactorRefused("the factors of the account have changed meanwhile")
        return codes

    async def renew_recovery_codes(self, account: AccountId) -> list[str]:
        """Return new recovery codes, which replace all others."""
        codes = _generate_codes()
        await self.store.replace_recovery_codes(account, list(map(_make_code_factor, codes)))
        return codes

    async def draw_qr_code(self, secret: str, address: str) -> str:
        """Return a `data:` URL with the picture from which an app reads a secret."""
        uri = pyotp.TOTP(secret).provisioning_uri(address, issuer_name=address.rpartition("@")[2])
        picture: str = await self._run_in_thread(_draw_qr_code, uri)
        return picture

    async def _find_factor(self, account: AccountId, kind: FactorKind, id: object) -> FactorRow:
        for row in await self.store.list_factors(account):
            if row.kind is kind and row.id == id:
                return row
        raise FactorRefused(f"the account has no such {kind.value}")

    async def _run_verifier(
        self, verify: Callable[..., Any], answer: Mapping[str, Any], challenge: FactorChallenge, *others: object
    ) -> Any:
        try:
            return await self._run_in_thread(verify, answer, challenge.octets, challenge.origin, *others)
        except PasskeyRefused as error:
            raise FactorRefused(f"the passkey's response is not valid: {error}") from None

    async def _load_key_ring(self, account: AccountId) -> KeyRing:
        return KeyRing([*self._keys, await self.store.read_key(account, secrets.token_bytes(KEY_SIZE))])

    def _find_step(self, secret: str, code: str) -> int:
        """Return the latest time step that has a code. Raises `FactorRefused`."""
        present, generator = int(self._now()) // TOTP_STEP, pyotp.HOTP(secret)
        for step in (present + 1, present, present - 1):
            if hmac.compare_digest(generator.at(step), code):
                return step
        raise FactorRefused("wrong code")


def generate_totp_secret() -> str:
    """Return a secret of 160 bits for an authenticator app, in Base32."""
    return pyotp.random_base32()


def _draw_qr_code(text: str) -> str:
    import segno

    return str(segno.make_qr(text, error="m").png_data_uri(scale=5))


def _generate_codes() -> list[str]:
    """Return recovery codes of 80 bits, such as `abcd-efgh-2345-wxyz`."""
    texts = (b32encode(secrets.token_bytes(10)).decode().lower() for _ in range(RECOVERY_CODES))
    return ["-".join(text[start : start + 4] for start in range(0, len(text), 4)) for text in texts]


def _normalize_code(text: str) -> str:
    return "".join(character for character in text.lower() if character.isascii() and character.isalnum())


def _make_code_id(code: str) -> str:
    return "code:" + hashlib.sha256(_normalize_code(code).encode()).hexdigest()


def _make_code_factor(code: str) -> NewFactor:
    return NewFactor(id=_make_code_id(code), kind=FactorKind.RECOVERY)
