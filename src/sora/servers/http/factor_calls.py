"""The calls by which a page proves, adds and removes second factors. `browser_sign_in` decides who may make them."""

import hashlib
import hmac
import secrets
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any, Final

import jwt
from twisted.logger import Logger

from sora.auth.passkeys import ALGORITHMS, StoredPasskey, find_host
from sora.auth.second_factors import (
    FactorChallenge,
    FactorRefused,
    GuessedTooOften,
    SecondFactors,
    generate_totp_secret,
)
from sora.auth.sessions import ALGORITHM, REQUEST_SESSION, TokenHolder, TokenSessions
from sora.core.errors import AuthenticationFailed, Impossible, NoSuchCredential
from sora.core.formats.encoding import encode_base64url
from sora.core.ids import AccountId
from sora.rest.problem import RequestProblem
from sora.servers.http.page_requests import PageCall
from sora.storage.interfaces.audit_trail import AuditEvent, AuditTrail
from sora.storage.interfaces.second_factors import FactorKind, FactorRow
from sora.storage.interfaces.sessions import SessionProof
from sora.storage.requester import current_sign_in

STEP_LIFETIME: Final = 600.0
"""Seconds in which a user must prove or add a factor after the password."""
NAME_MAX: Final = 100
"""Stored characters of a passkey's name."""
PROVE: Final = "prove"
ENROL: Final = "enrol"
_OFFER: Final = "offer"


class FactorCalls:
    """Answers calls about second factors with JSON objects. Methods raise `RequestProblem` and `SoraError`."""

    log = Logger()

    def __init__(
        self, factors: SecondFactors, sessions: TokenSessions, trail: AuditTrail, *, now: Callable[[], float]
    ) -> None:
        self._factors = factors
        self._store = factors.store
        self._sessions = sessions
        self._trail = trail
        self._now = now

    async def begin_step(self, user: TokenHolder, *, stays: bool) -> dict[str, Any]:
        """Return what a user with the right password must do next. Its token is good for that step only."""
        rows = await self._store.list_factors(user.account)
        step, challenge = PROVE if rows else ENROL, secrets.token_bytes(32)
        return {
            "step": step,
            "address": user.address,
            "token": await self._sign(step, user, challenge, credential=user.credential, stay=stays),
            "hasApp": any(row.kind is FactorKind.TOTP for row in rows),
            "passkeys": _list_passkeys(rows),
            "challenge": encode_base64url(challenge),
        }

    async def read_step(self, call: PageCall, step: str) -> tuple[TokenHolder, dict[str, Any]]:
        """Return the user of a step's token, as if the step was done, and the token's claims."""
        claims = await self._verify(step, call.read_text("token"))
        user = TokenHolder(
            account=AccountId(claims["account"]),
            address=claims["address"],
            session=REQUEST_SESSION,
            expires_at=claims["made"] + STEP_LIFETIME,
            is_owner=False,
            credential=claims["credential"],
            proof=SessionProof.SECOND_FACTOR,
            generation=claims["generation"],
            permanent_id=claims["permanent_id"],
        )
        # The sign-in may have been ended since.
        return await self._sessions.confirm_holder(user, peer=call.visitor.peer), claims

    async def check_proof(self, call: PageCall, user: TokenHolder, claims: dict[str, Any]) -> None:
        """Use up the code, or the answer of a passkey, in a call."""
        try:
            if "passkey" in call.members:
                answer = call.read("passkey", dict)
                await self._factors.check_passkey(user.account, answer, _make_challenge(call, claims))
            else:
                await self._factors.check_code(user.account, call.read_text("code"))
        except FactorRefused as error:
            raise self._refuse(call, user, error) from None

    async def offer_factor(self, call: PageCall, user: TokenHolder) -> dict[str, Any]:
        """Return what a user needs to set up an app or a passkey. Nothing is stored yet."""
        secret, challenge = generate_totp_secret(), secrets.token_bytes(32)
        return {
            "offer": await self._sign(_OFFER, user, challenge, secret=secret),
            "secret": secret,
            "picture": await self._factors.draw_qr_code(secret, user.address),
            "challenge": encode_base64url(challenge),
            "address": user.address,
            "userId": encode_base64url(hashlib.sha256(user.permanent_id.encode()).digest()),
            "algorithms": ALGORITHMS,
            "passkeys": _list_passkeys(await self._store.list_factors(user.account)),
        }

    async def add_factor(self, call: PageCall, user: TokenHolder) -> dict[str, Any]:
        """Add the offered app or passkey. A user who has proven no factor can only add the first one."""
        offer = await self._verify(_OFFER, call.read_text("offer"))
        if offer["permanent_id"] != user.permanent_id:
            raise AuthenticationFailed("the setup of this second factor was started for another account")
        is_unproven = user.session == REQUEST_SESSION or user.proof is SessionProof.PASSWORD
        try:
            if "passkey" in call.members:
                answer, name = call.read("passkey", dict), call.read_label("name")[:NAME_MAX]
                factor = await self._factors.make_passkey(answer, _make_challenge(call, offer), name)
            else:
                factor = await self._factors.make_totp(user.account, offer["secret"], call.read_text("code"))
            current_sign_in.set(user.sign_in)
            codes = await self._factors.add_factor(
                user.account, factor, must_be_first=is_unproven, session=user.session
            )
        except FactorRefused as error:
            raise self._refuse(call, user, error) from None
        self._sessions.forget_account(user.account)
        self._record(call, user, "add second factor", factor.kind.value)
        return {"recoveryCodes": codes}

    async def list_factors(self, user: TokenHolder) -> dict[str, Any]:
        """Return the user's factors, without their secrets."""
        rows = await self._store.list_factors(user.account)
        return {
            "factors": [
                {
                    "id": row.id,
                    "kind": row.kind.value,
                    "name": row.name,
                    "createdAt": row.created_at.isoformat(),
                    "lastUsedAt": row.last_used and row.last_used.isoformat(),
                }
                for row in rows
                if row.kind is not FactorKind.RECOVERY
            ],
            "recoveryCodes": sum(row.kind is FactorKind.RECOVERY for row in rows),
            "isRequired": await self._is_required(user),
        }

    async def remove_factor(self, call: PageCall, user: TokenHolder) -> dict[str, Any]:
        """Remove a factor, unless it is the last one and the domain requires one."""
        rows = await self._store.list_factors(user.account)
        kinds, id = {row.id: row.kind for row in rows if row.kind is not FactorKind.RECOVERY}, call.read_text("id")
        if id not in kinds:
            raise NoSuchCredential("the account has no such second factor")
        if len(kinds) == 1 and await self._is_required(user):
            raise Impossible("your domain requires a second factor: add another one first")
        await self._store.remove_factor(user.account, id)
        self._record(call, user, "remove second factor", kinds[id].value)
        return {}

    async def renew_codes(self, call: PageCall, user: TokenHolder) -> dict[str, Any]:
        """Replace the recovery codes."""
        if not await self._store.list_factors(user.account):
            raise Impossible("only an account with a second factor has recovery codes")
        current_sign_in.set(user.sign_in)
        codes = await self._factors.renew_recovery_codes(user.account)
        self._record(call, user, "renew recovery codes", "")
        return {"recoveryCodes": codes}

    async def _is_required(self, user: TokenHolder) -> bool:
        return await self._store.is_required(user.address.rpartition("@")[2])

    def _refuse(self, call: PageCall, user: TokenHolder, error: FactorRefused) -> RequestProblem:
        self.log.info(
            "second factor refused: {why}; name {name}, peer {peer}",
            event="second-factor-refused",
            why=str(error),
            name=user.address,
            peer=call.visitor.peer or "local",
        )
        if isinstance(error, GuessedTooOften):
            detail = "too many wrong codes: wait, or use a passkey or a recovery code"
            return RequestProblem(HTTPStatus.TOO_MANY_REQUESTS, detail, code="GuessedTooOften")
        return RequestProblem(
            HTTPStatus.FORBIDDEN, "the second factor is wrong, or was already used", code="FactorRefused"
        )

    def _record(self, call: PageCall, user: TokenHolder, action: str, detail: str) -> None:
        at, peer = datetime.fromtimestamp(self._now(), UTC), call.visitor.peer
        self._trail.record_event(
            AuditEvent(
                at=at, action=action, who=user.address, protocol="http", peer=peer, account=user.account, detail=detail
            )
        )

    async def _make_key(self, purpose: str) -> bytes:
        """Return the key of one kind of token, so that no such token passes as another kind, or as a session's."""
        return hmac.digest(await self._sessions.get_signing_key(), f"second factor: {purpose}".encode(), "sha256")

    async def _sign(self, purpose: str, user: TokenHolder, challenge: bytes, **others: object) -> str:
        claims = {"account": user.account, "address": user.address, "made": self._now(), "challenge": challenge.hex()}
        claims |= {"generation": user.generation, "permanent_id": user.permanent_id}
        return jwt.encode(claims | others, await self._make_key(purpose), ALGORITHM)

    async def _verify(self, purpose: str, token: str) -> dict[str, Any]:
        try:
            claims = jwt.decode(
                token, await self._make_key(purpose), algorithms=[ALGORITHM], options={"require": ["generation"]}
            )
        except jwt.PyJWTError:
            raise AuthenticationFailed("the token is not valid for this step: sign in again") from None
        if claims["made"] + STEP_LIFETIME <= self._now():
            raise AuthenticationFailed("this step has taken too long: sign in again")
        return claims


def _make_challenge(call: PageCall, claims: dict[str, Any]) -> FactorChallenge:
    origin = call.read_page()[1]
    try:
        host = find_host(origin)
    except ValueError:
        raise RequestProblem(HTTPStatus.BAD_REQUEST, 'the URL in "page" has no valid host') from None
    if not origin.startswith("https://") and host.rpartition(".")[2] != "localhost":
        raise RequestProblem(HTTPStatus.BAD_REQUEST, "passkeys work only if the page is opened with https://")
    return FactorChallenge(bytes.fromhex(claims["challenge"]), int(claims["made"] * 1_000), origin)


def _list_passkeys(rows: Sequence[FactorRow]) -> list[dict[str, str]]:
    passkeys = (row for row in rows if row.kind is FactorKind.PASSKEY)
    return [{"id": row.id, "host": StoredPasskey.parse(row.data).host} for row in passkeys]
