"""App passwords, sign-ins, the main password and the list of access in JMAP."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final
from zlib import crc32

import attrs

from sora.core.accounts.access_kinds import AccessKind
from sora.mail.access.entries import AccessEntry
from sora.protocols.jmap.arguments import argument, read_boolean, read_id, read_string, write_moment
from sora.protocols.jmap.errors import invalid_arguments
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.rest.operation import OperationRequest, parse_request
from sora.rest.problem import RequestProblem
from sora.self_service.access import end_own_access, read_own_access
from sora.self_service.passwords import (
    AddAppPassword,
    ChangePassword,
    add_app_password,
    change_main_password,
    list_app_passwords,
    revoke_app_password,
)
from sora.servers.http.sign_ins import check_may_end_others, end_other_sign_ins, end_sign_in
from sora.servers.jmap.calls.context import ACCOUNT, JmapContext, JmapMethod
from sora.servers.jmap.calls.error_mapping import make_refused_set_error, translate_problem
from sora.servers.jmap.calls.objects import SetObjects
from sora.servers.jmap.object_types import JsonObject, ObjectSetter, ObjectType
from sora.storage.interfaces.credentials import CredentialRow
from sora.storage.interfaces.sessions import SessionRow

_NAMES: Final = {"name": "name", "protocols": "protocols", "networks": "networks", "expiresAt": "expires_at"}
"""The names of properties in `AddAppPassword`."""


def _show_moment(moment: datetime | None) -> str | None:
    return None if moment is None else write_moment(moment)


class AppPasswords(ObjectType):
    """The type AppPassword: a password for one program or device."""

    name = "AppPassword"
    capability = ACCOUNT
    properties = ("id", *_NAMES, "createdAt", "lastUsedAt")
    settable = frozenset(_NAMES)

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return app passwords without the passwords themselves."""
        objects = map(_show_app_password, await list_app_passwords(context.user))
        return {object["id"]: object for object in objects if ids is None or object["id"] in ids}

    async def create_object(self, context: JmapContext, value: JsonObject) -> JsonObject:
        """Create a random password, which only this response contains. Raises `SetError`, `SoraError`."""
        members = {_NAMES[name]: member for name, member in value.items() if member is not None}
        try:
            command = parse_request(AddAppPassword, OperationRequest({}, "", b"", members=members))
            credential = await add_app_password(context.user, command)
        except RequestProblem as problem:
            raise make_refused_set_error(problem, {old: new for new, old in _NAMES.items()}) from None
        id = write_id(ObjectKind.APP_PASSWORD, credential.id)
        return {**(await self.read_objects(context, [id]))[id], "password": credential.password}

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Revoke a password, and end the sign-ins that used it. Raises `SoraError`."""
        await revoke_app_password(context.user, parse_id(ObjectKind.APP_PASSWORD, before["id"]) or 0)


def _show_app_password(credential: CredentialRow) -> JsonObject:
    return {
        "id": write_id(ObjectKind.APP_PASSWORD, credential.id),
        "name": credential.name,
        "protocols": list(credential.protocols),
        "networks": list(credential.networks),
        "expiresAt": _show_moment(credential.expires_at),
        "createdAt": _show_moment(credential.created_at),
        "lastUsedAt": _show_moment(credential.last_used),
    }


@attrs.frozen
class SetSignIns(SetObjects):
    """The arguments of SignIn/set."""

    destroy_others: bool = argument(read_boolean, False)
    """End all sign-ins except the one that sends the request, also the connections of mail clients."""


class SignIns(ObjectType):
    """The type SignIn: a browser or a program that has a token for the account."""

    name = "SignIn"
    capability = ACCOUNT
    properties = ("id", "client", "ipAddress", "createdAt", "expiresAt", "isCurrent")
    set_arguments = SetSignIns
    has_changes = False

    async def read_state(self, context: JmapContext) -> int:
        """Return a number that differs with the sign-ins: they come too often to be logged."""
        return crc32(" ".join(await self.read_objects(context, None)).encode())

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return sign-ins, the latest first."""
        sign_ins = await context.services.sessions.list_sessions(context.user.account)
        return {
            sign_in.id: _show_sign_in(sign_in, context.user.holder.session)
            for sign_in in sign_ins
            if ids is None or sign_in.id in ids
        }

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """End a sign-in."""
        await end_sign_in(context.user, before["id"])

    async def set_objects(self, context: JmapContext, command: Any) -> Any:
        """Answer SignIn/set."""
        if command.destroy_others:
            check_may_end_others(context.user)
        return await _SignInSetter(self, context, command).run()


class _SignInSetter(ObjectSetter):
    """Carries out one SignIn/set."""

    command: SetSignIns

    async def finish(self) -> None:
        """End all other sign-ins if the client asks for that."""
        if self.command.destroy_others:
            sign_ins = await self.objects.read_objects(self.context, None)
            await end_other_sign_ins(self.context.user)
            self.result.destroyed.extend(id for id, sign_in in sign_ins.items() if not sign_in["isCurrent"])


def _show_sign_in(session: SessionRow, current_id: str) -> JsonObject:
    return {
        "id": session.id,
        "client": session.client,
        "ipAddress": session.peer or None,
        "createdAt": _show_moment(session.created_at),
        "expiresAt": _show_moment(session.expires_at),
        "isCurrent": session.id == current_id,
    }


@attrs.frozen
class ChangeMainPassword:
    """The arguments of Password/change."""

    account_id: str = argument(read_id)
    current_password: str = argument(read_string)
    new_password: str = argument(read_string)


async def change_password(context: JmapContext, command: ChangeMainPassword) -> JsonObject:
    """Answer Password/change."""
    values: Mapping[str, Any] = {"current": command.current_password, "new": command.new_password}
    try:
        parsed = parse_request(ChangePassword, OperationRequest({}, "", b"", members=values))
        await change_main_password(context.user, parsed)
    except RequestProblem as problem:
        names = {"current": "currentPassword", "new": "newPassword"}
        raise invalid_arguments(*translate_problem(problem, names)) from None
    return {"accountId": context.account_id}


@attrs.frozen
class GetAccess:
    """The arguments of Access/get."""

    account_id: str = argument(read_id)


def _show_entry(entry: AccessEntry) -> JsonObject:
    return {
        "kind": entry.kind.value,
        "direction": entry.direction.value,
        "id": entry.id,
        "name": entry.name,
        "addresses": list(entry.addresses),
        "traits": list(entry.traits),
        "folders": [
            {"name": one.name, "rights": one.rights, "level": one.level and one.level.value, "origin": one.origin}
            for one in entry.folders
        ],
        "isOn": entry.is_on,
        "createdAt": _show_moment(entry.created_at),
        "lastUsedAt": _show_moment(entry.last_used),
        "startsAt": _show_moment(entry.starts_at),
        "expiresAt": _show_moment(entry.expires_at),
        "mayEnd": entry.can_end,
    }


async def get_access(context: JmapContext, command: GetAccess) -> JsonObject:
    """Answer Access/get."""
    entries, is_complete = await read_own_access(context.user)
    return {"accountId": context.account_id, "list": list(map(_show_entry, entries)), "hasAllConnections": is_complete}


@attrs.frozen
class EndOwnAccess:
    """The arguments of Access/end."""

    account_id: str = argument(read_id)
    kind: AccessKind = argument(lambda value: AccessKind(read_string(value)))  # noqa: RUF009
    entry: str = argument(read_string)
    """The entry's `id`, which can be any text, unlike the ids of JMAP."""


async def end_access(context: JmapContext, command: EndOwnAccess) -> JsonObject:
    """Answer Access/end."""
    return {"accountId": context.account_id, "ended": await end_own_access(context.user, command.kind, command.entry)}


METHODS: Final = (
    JmapMethod(name="Access/get", capability=ACCOUNT, command=GetAccess, handler=get_access),
    JmapMethod(name="Access/end", capability=ACCOUNT, command=EndOwnAccess, handler=end_access),
    *SignIns().make_methods(),
    JmapMethod(name="Password/change", capability=ACCOUNT, command=ChangeMainPassword, handler=change_password),
)
