"""Begins and ends the sign-ins for which tokens are issued."""

from http import HTTPStatus

from sora.auth.claims import parse_claim
from sora.auth.sessions import IssuedToken
from sora.core.errors import AuthorizationFailed, NotPermitted
from sora.rest.problem import RequestProblem
from sora.self_service.caller import AnonymousCaller, SignedInCaller
from sora.self_service.client_presence import run_while_present


async def open_session(visitor: AnonymousCaller, address: str, password: str) -> IssuedToken:
    """Sign in with a password, and return a token. Raises `AuthenticationFailed`."""
    if parse_claim(address, "").master:
        raise AuthorizationFailed("master users cannot sign in to the user API")
    gate, services = visitor.services.gate, visitor.services
    signing_in = gate.admit_with_password(
        address, password.encode("utf-8", "replace"), mechanism="HTTP", peer=visitor.peer, secure=visitor.secure
    )
    user = await run_while_present(visitor.presence, signing_in)
    try:
        if user.has_only_inbox:
            await services.mailboxes.create_default_mailboxes(user.account)
        return await services.sessions.create_session(user, client=visitor.client, peer=visitor.peer)
    finally:
        gate.release_connection(user, visitor.peer)


def check_may_end_others(user: SignedInCaller) -> None:
    """Raise `NotPermitted` after a sign-in with an app password, which must not lock the owner out."""
    if not user.holder.is_owner:
        raise NotPermitted("sign in with the account's main password to end other sign-ins")


async def end_sign_in(user: SignedInCaller, id: str) -> None:
    """End a sign-in of the account. Raises `NotPermitted`, `RequestProblem`."""
    if id != user.holder.session:
        check_may_end_others(user)
    if not await user.services.sessions.end_session(user.account, id):
        raise RequestProblem(HTTPStatus.NOT_FOUND, "there is no sign-in with this id")


async def end_other_sign_ins(user: SignedInCaller) -> None:
    """End all sessions of the account except the user's, and close its connections. Raises `NotPermitted`."""
    check_may_end_others(user)
    await user.services.accounts.disconnect(user.account, kept_session=user.holder.session)
    user.services.sessions.forget_account(user.account)
    user.record_change("sign out others")
