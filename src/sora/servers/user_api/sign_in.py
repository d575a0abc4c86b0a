"""Operations for signing in and out, and for the tokens of an account."""

from datetime import datetime

import attrs

from sora.auth.sessions import TOKEN_MAX, IssuedToken
from sora.core.errors import AuthenticationFailed
from sora.core.limits import PASSWORD_MAX
from sora.rest.operation import NoParameters, OperationList, body, path
from sora.rest.value_kinds import text
from sora.self_service.caller import AnonymousCaller, SignedInCaller
from sora.servers.http.sign_ins import end_sign_in, open_session

OPERATIONS = OperationList()


@attrs.frozen
class Token:
    """The token for further requests, as `Authorization: Bearer TOKEN`."""

    token: str
    expires_at: int
    email: str
    account_id: int


def _make_token_answer(issued: IssuedToken) -> Token:
    return Token(issued.token, issued.expires_at, issued.address, issued.account)


@attrs.frozen
class Login:
    email: str = body(text(1, 600, examples=["ann@example.org"]), "Any address of the account.")
    password: str = body(text(1, PASSWORD_MAX), "The main password or an app password.")


@OPERATIONS.add("POST", "/auth/login", changes=False, needs_sign_in=False)
async def login(visitor: AnonymousCaller, command: Login) -> Token:
    """Sign in, and get a token for further requests.

    Repeated failures are delayed more and more, as in all protocols, and always answered by 401.
    """
    return _make_token_answer(await open_session(visitor, command.email, command.password))


@attrs.frozen
class Refresh:
    token: str | None = body(text(1, TOKEN_MAX), "The token; by default that in the Authorization field.", None)


@OPERATIONS.add("POST", "/auth/refresh", changes=False, needs_sign_in=False)
async def refresh(visitor: AnonymousCaller, command: Refresh) -> Token:
    """Exchange a valid token for a new one that lasts longer."""
    sessions = visitor.services.sessions
    token = command.token or visitor.token
    if not token:
        raise AuthenticationFailed("the token is missing: send the header Authorization: Bearer TOKEN")
    return _make_token_answer(await sessions.renew_session(await sessions.find_holder(token, peer=visitor.peer)))


@OPERATIONS.add("POST", "/auth/logout")
async def logout(user: SignedInCaller, command: NoParameters) -> None:
    """Sign out. The token becomes invalid on all servers."""
    await user.services.sessions.end_session(user.account, user.holder.session)


@attrs.frozen
class Session:
    """A sign-in to this API."""

    id: str
    client: str
    peer: str
    created_at: datetime
    expires_at: datetime
    current: bool


@attrs.frozen
class Sessions:
    """All sign-ins, latest first."""

    sessions: tuple[Session, ...]


@OPERATIONS.add("GET", "/auth/sessions")
async def list_sessions(user: SignedInCaller, command: NoParameters) -> Sessions:
    """List the account's sign-ins to this API."""
    rows = await user.services.sessions.list_sessions(user.account)
    return Sessions(
        tuple(
            Session(row.id, row.client, row.peer, row.created_at, row.expires_at, row.id == user.holder.session)
            for row in rows
        )
    )


@attrs.frozen
class OneSession:
    id: str = path(text(1, 100), "The id of the sign-in from the list.")


@OPERATIONS.add("DELETE", "/auth/sessions/{id}")
async def end_session(user: SignedInCaller, command: OneSession) -> None:
    """End a sign-in. Only a sign-in with the main password may end others."""
    await end_sign_in(user, command.id)


@attrs.frozen
class OwnAccount:
    """The account, its usage and its limits; null: no limit."""

    email: str
    account_id: int
    storage: int
    storage_max: int | None
    messages: int
    messages_max: int | None


@OPERATIONS.add("GET", "/account")
async def get_account(user: SignedInCaller, command: NoParameters) -> OwnAccount:
    """Show the account of the token and its usage."""
    usage = await user.services.quota_store.read_account_usage(user.account)
    limits = usage.limits
    return OwnAccount(user.address, user.account, usage.storage, limits.storage, usage.messages, limits.messages)
