"""Signs the user of a page in: by password and second factor, or at an OpenID provider.

The webmail and the admin page each send all steps to one path, as JSON objects with an `action`. Steps name the
account in `address`, so that a proxy finds its backend. Only the last step sets the cookie with the session's token.
"""

import re
import secrets
from collections.abc import Awaitable, Callable, Sequence
from http import HTTPStatus
from typing import Any, Final

import attrs
from twisted.logger import Logger

from sora.auth.claims import SignInClaim, parse_claim
from sora.auth.sessions import TokenHolder, TokenSessions, make_request_holder
from sora.auth.sign_in_gate import SignInGate
from sora.auth.sign_in_reception import SignInAttempt
from sora.auth.single_sign_on import ProviderAnswerVerifier, SingleSignOn, is_state_of
from sora.auth.tokens import ClaimRefused, TokenRefused
from sora.auth.usable_credentials import PAGE_PROTOCOL
from sora.core.errors import (
    AuthenticationFailed,
    AuthorizationFailed,
    Impossible,
    IssuerUnavailable,
    NotPermitted,
    SoraError,
)
from sora.core.ids import AccountId
from sora.rest.problem import RequestProblem
from sora.self_service.client_presence import run_while_present
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.factor_calls import ENROL, PROVE, FactorCalls
from sora.servers.http.operation_runner import encode_json
from sora.servers.http.page_requests import PageCall, PageCookie, PageVisitor, is_same_origin
from sora.storage.interfaces.accounts import AccountStore
from sora.storage.interfaces.sessions import SessionProof

FRESH_AGE_MAX: Final = 600.0
"""Seconds after a sign-in in which its user may change second factors."""
PROVIDER_TIME_MAX: Final = 900
"""Seconds that a user may spend at the provider."""
PROVIDER_FLOWS_MAX: Final = 10
"""Sign-ins at the provider that one browser may have begun, each in a tab; further ones replace the oldest."""
_SECRET: Final = re.compile(r"[\w-]{43}", re.ASCII)

AdmitUser = Callable[[AccountId, str, bool], Awaitable[None]]
"""Gets an account, its address, and whether it has only an INBOX, after the right password. May raise `SoraError`."""


@attrs.define(kw_only=True)
class BrowserSignIn:
    """The sign-in of one page. Methods raise `RequestProblem` and `SoraError`."""

    log = Logger()

    gate: SignInGate
    sessions: TokenSessions
    factors: FactorCalls
    provider: SingleSignOn | None
    cookie: PageCookie
    admit: AdmitUser
    accounts: AccountStore
    now: Callable[[], float]
    owners_only: bool = False
    """Whether app passwords are refused also for accounts without a second factor."""

    async def answer(self, request: HttpRequestData, visitor: PageVisitor) -> HttpAnswer:
        """Return the answer to a step of a sign-in (POST), or to a sign-out (DELETE)."""
        if request.method not in ("POST", "DELETE"):
            detail = "the path supports only POST and DELETE"
            raise RequestProblem(HTTPStatus.METHOD_NOT_ALLOWED, detail, headers=[(b"allow", b"POST, DELETE")])
        if not is_same_origin(request):
            raise RequestProblem(
                HTTPStatus.FORBIDDEN,
                "the request comes from another origin: only this server's own pages may sign in here",
            )
        if request.method == "DELETE":
            return await self._sign_out(request, visitor)
        call = PageCall.parse(request, visitor)
        action = call.read("action", str, "sign-in")
        if action == "find-provider":
            return _make_answer({"name": self.provider and self.provider.name})
        handler = {
            "sign-in": self._check_password,
            "prove": self._prove_factor,
            "offer-factor": self._offer_factor,
            "add-factor": self._add_factor,
            "list-factors": self._list_factors,
            "remove-factor": self._remove_factor,
            "renew-codes": self._renew_codes,
            "begin-provider": self._begin_provider,
            "redeem-code": self._redeem_code,
            "finish-provider": self._finish_provider,
        }.get(action)
        if handler is None:
            raise RequestProblem(HTTPStatus.BAD_REQUEST, "there is no such action")
        self.gate.refuse_cleartext(visitor.peer, secure=visitor.secure)
        return await handler(call)

    async def find_holder(self, request: HttpRequestData, visitor: PageVisitor) -> TokenHolder:
        """Return the user whose cookie a request of the page has. Raises `AuthenticationFailed`."""
        token = self.cookie.read(request, secure=visitor.secure) if is_same_origin(request) else ""
        holder = await self.sessions.find_holder(token, peer=visitor.peer)
        if self.owners_only and not holder.is_owner:
            raise AuthenticationFailed("sign in with the account's main password")
        return holder

    async def renew_cookie(self, request: HttpRequestData, visitor: PageVisitor) -> tuple[bytes, bytes] | None:
        """Return the header field for a cookie with a new token, if the present one ends soon."""
        try:
            holder = await self.find_holder(request, visitor)
            if not self.sessions.ends_soon(holder):
                return None
            return self.cookie.make_field((await self.sessions.renew_session(holder)).token, secure=visitor.secure)
        except SoraError:
            return None

    async def _open_session(self, call: PageCall, user: TokenHolder, *, stays: bool, **members: Any) -> HttpAnswer:
        visitor = call.visitor
        issued = await self.sessions.store_session(user, client=visitor.client, peer=visitor.peer, is_long=stays)
        max_age = max(0, int(issued.expires_at - self.now())) if stays else None
        cookie = self.cookie.make_field(issued.token, secure=visitor.secure, max_age=max_age)
        return _make_answer({"address": issued.address, **members}, [cookie])

    async def _sign_out(self, request: HttpRequestData, visitor: PageVisitor) -> HttpAnswer:
        """End the session, or with `?everywhere` and the main password all sessions of the account."""
        sessions = self.sessions
        try:
            holder = await self.find_holder(request, visitor)
        except AuthenticationFailed:
            pass
        else:
            ended = [holder.session]
            if request.uri.endswith("?everywhere") and holder.is_owner:
                ended += [row.id for row in await sessions.list_sessions(holder.account) if row.id != holder.session]
            for id in ended:
                await sessions.end_session(holder.account, id)
        return HttpAnswer(HTTPStatus.NO_CONTENT, headers=[self.cookie.make_field("", secure=visitor.secure, max_age=0)])

    # ------------------------------------------------------------ password and second factor

    async def _check_password(self, call: PageCall) -> HttpAnswer:
        address, password, stays = call.read("address", str), call.read("password", str), call.read("stay", bool, False)
        if parse_claim(address, "").master:
            raise AuthorizationFailed("master users cannot sign in to the webmail or the admin page")
        gate, peer = self.gate, call.visitor.peer
        signing_in = gate.authenticator.sign_in(
            address,
            password.encode("utf-8", "replace"),
            mechanism="HTTP",
            protocol=PAGE_PROTOCOL,
            peer=peer,
            rules=gate.rules,
            for_all_cells=gate.for_all_cells,
        )
        user = await run_while_present(call.request.client, signing_in)
        gate.release_connection(gate.count_connection(user, peer), peer)
        if user.cached_login is None or (self.owners_only and not await self.sessions.has_owner_password(user)):
            raise AuthenticationFailed("sign in with the account's main password")
        await self.admit(user.account, user.address, user.has_only_inbox)
        holder = make_request_holder(user)
        if await self.sessions.needs_second_factor(user.address):
            step = await self.factors.begin_step(holder, stays=stays)
            return attrs.evolve(_make_answer(step), status=HTTPStatus.ACCEPTED)
        return await self._open_session(call, holder, stays=stays)

    async def _prove_factor(self, call: PageCall) -> HttpAnswer:
        user, claims = await self.factors.read_step(call, PROVE)
        await self.factors.check_proof(call, user, claims)
        return await self._open_session(call, user, stays=claims["stay"])

    async def _offer_factor(self, call: PageCall) -> HttpAnswer:
        is_step = "token" in call.members
        user = (await self.factors.read_step(call, ENROL))[0] if is_step else await self._find_fresh_owner(call)
        return _make_answer(await self.factors.offer_factor(call, user))

    async def _add_factor(self, call: PageCall) -> HttpAnswer:
        if "token" in call.members:
            user, claims = await self.factors.read_step(call, ENROL)
        else:
            user, claims = await self._find_fresh_owner(call), None
        added = await self.factors.add_factor(call, user)
        if added["recoveryCodes"]:
            # This is the first factor, and mail programs may be connected with the main password.
            generation = await self.accounts.disconnect(user.account, kept_session=user.session)
            user = attrs.evolve(user, generation=generation)
        if claims is None:
            return _make_answer(added)
        return await self._open_session(call, user, stays=claims["stay"], **added)

    async def _list_factors(self, call: PageCall) -> HttpAnswer:
        user = await self.find_holder(call.request, call.visitor)
        return _make_answer({**await self.factors.list_factors(user), "mayChange": _has_main_password(user)})

    async def _remove_factor(self, call: PageCall) -> HttpAnswer:
        return _make_answer(await self.factors.remove_factor(call, await self._find_fresh_owner(call)))

    async def _renew_codes(self, call: PageCall) -> HttpAnswer:
        return _make_answer(await self.factors.renew_codes(call, await self._find_fresh_owner(call)))

    async def _find_fresh_owner(self, call: PageCall) -> TokenHolder:
        """Return the user of a session that was opened a moment ago, with the main password and its second factor."""
        user = await self.find_holder(call.request, call.visitor)
        if not _has_main_password(user):
            raise NotPermitted("sign in with the account's main password to change second factors")
        if await self.sessions.find_age(user) > FRESH_AGE_MAX:
            raise RequestProblem(HTTPStatus.FORBIDDEN, "sign in again to change second factors", code="SignInTooOld")
        return user

    # ------------------------------------------------------------ the provider

    @property
    def _provider_cookie(self) -> PageCookie:
        return PageCookie(f"{self.cookie.name}-provider")

    def _require_provider(self) -> SingleSignOn:
        if self.provider is None:
            raise Impossible("single sign-on is not configured on this server")
        return self.provider

    def _read_provider_secrets(self, call: PageCall) -> list[str]:
        """Return the secrets of the sign-ins that a browser has begun, the oldest first."""
        text = self._provider_cookie.read(call.request, secure=call.visitor.secure)
        return _SECRET.findall(text)[-PROVIDER_FLOWS_MAX:]

    def _make_provider_field(self, call: PageCall, flows: Sequence[str]) -> tuple[bytes, bytes]:
        text, max_age = ".".join(flows[-PROVIDER_FLOWS_MAX:]), PROVIDER_TIME_MAX if flows else 0
        return self._provider_cookie.make_field(text, secure=call.visitor.secure, max_age=max_age)

    def _find_provider_secret(self, call: PageCall, state: str) -> str:
        for secret in self._read_provider_secrets(call):
            if is_state_of(secret, state):
                return secret
        raise AuthenticationFailed("this browser has not begun the sign-in, or it has taken too long")

    async def _begin_provider(self, call: PageCall) -> HttpAnswer:
        secret = secrets.token_urlsafe(32)
        try:
            url = await self._require_provider().make_sign_in_url(secret, call.read_page()[0])
        except IssuerUnavailable as error:
            raise self._report_provider_error(call, error) from None
        return _make_answer(
            {"url": url}, [self._make_provider_field(call, [*self._read_provider_secrets(call), secret])]
        )

    async def _redeem_code(self, call: PageCall) -> HttpAnswer:
        provider, state, code = self._require_provider(), call.read_text("state"), call.read_text("code")
        secret = self._find_provider_secret(call, state)
        if self.gate.is_blocked(call.visitor.peer):
            raise AuthenticationFailed("too many sign-ins from your address have failed")
        try:
            sealed = await provider.redeem_code(
                secret, call.read_page()[0], code=code, issuer=call.read_text("iss", "")
            )
            identity = await provider.find_identity(secret, sealed)
        except (TokenRefused, IssuerUnavailable) as error:
            if isinstance(error, TokenRefused):
                self._count_refused_code(code, call.visitor.peer)
            raise self._report_provider_error(call, error) from None
        return _make_answer({"address": identity.name, "token": f"{state}.{sealed}"})

    async def _finish_provider(self, call: PageCall) -> HttpAnswer:
        provider, visitor = self._require_provider(), call.visitor
        state, _, sealed = call.read_text("token").partition(".")
        secret = self._find_provider_secret(call, state)
        user = await self.gate.authenticator.sign_in_with_token(
            call.read_text("address"),
            sealed,
            mechanism="OIDC",
            protocol=PAGE_PROTOCOL,
            peer=visitor.peer,
            rules=self.gate.rules,
            verifier=ProviderAnswerVerifier(provider, secret, provider.claims),
            for_all_cells=self.gate.for_all_cells,
        )
        await self.admit(user.account, user.address, user.has_only_inbox)
        answer = await self._open_session(call, make_request_holder(user, proof=SessionProof.PROVIDER), stays=False)
        others = [other for other in self._read_provider_secrets(call) if not secrets.compare_digest(other, secret)]
        return attrs.evolve(answer, headers=[self._make_provider_field(call, others), *answer.headers])

    def _count_refused_code(self, code: str, peer: str) -> None:
        """Tell the throttle, because anybody can invent codes, and each costs a request to the provider."""
        self.gate.authenticator.count_failure(
            SignInAttempt(
                claim=SignInClaim("(single sign-on)", is_possible=False),
                secret=code.encode(),
                mechanism="OIDC",
                protocol=PAGE_PROTOCOL,
                peer=peer,
                rules=self.gate.rules,
            )
        )

    def _report_provider_error(self, call: PageCall, error: Exception) -> Exception:
        """Log why a step failed, and return the error for the user, who must not see the provider's URLs."""
        if isinstance(error, IssuerUnavailable):
            self.log.warn("a token cannot be verified: {error}", event="token-unverified", error=error)
            return IssuerUnavailable("the provider cannot be reached, try again later")
        self.log.info(
            "single sign-on failed: {why}; peer {peer}",
            event="single-sign-on-failed",
            why=str(error),
            peer=call.visitor.peer or "local",
        )
        if isinstance(error, ClaimRefused):
            detail = f"the provider's answer is not accepted: {error}"
            return RequestProblem(HTTPStatus.UNAUTHORIZED, detail, code="ClaimRefused")
        return AuthenticationFailed("the provider's answer is not valid")


def _has_main_password(user: TokenHolder) -> bool:
    return user.is_owner and user.proof is not SessionProof.PROVIDER


def _make_answer(members: dict[str, Any], cookies: Sequence[tuple[bytes, bytes]] = ()) -> HttpAnswer:
    return HttpAnswer(HTTPStatus.OK, encode_json(members), headers=cookies)
