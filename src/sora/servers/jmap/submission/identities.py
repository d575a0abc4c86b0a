"""Identities (RFC 8621 6): one for each address that the account has or may send as, and those that users make."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from sora.core.addressing.address import ADDRESS_MAX, parse_recipient
from sora.core.errors import AddressInvalid
from sora.core.limits import JMAP_IDENTITIES_MAX, JMAP_IDENTITIES_SIZE_MAX, JMAP_SIGNATURE_MAX
from sora.mail.address_directory import find_own_addresses
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.servers.jmap.calls.context import SUBMISSION, JmapContext
from sora.servers.jmap.object_types import JsonObject, ObjectType
from sora.storage.interfaces.identities import IDENTITY_TYPE, IdentitySettings, StoredIdentity

_CHANGEABLE: Final = frozenset(("name", "replyTo", "bcc", "textSignature", "htmlSignature"))
_ADDRESSES_MAX: Final = 100
"""Addresses in `replyTo` and in `bcc`."""


class Identities(ObjectType):
    """The type Identity."""

    name = IDENTITY_TYPE
    capability = SUBMISSION
    properties = ("id", "name", "email", "replyTo", "bcc", "textSignature", "htmlSignature", "mayDelete")
    extra_properties = ("ownerAccountId", "aliasAddresses")
    settable = _CHANGEABLE | {"email"}
    changeable = _CHANGEABLE

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return identities, the primary address first: many clients take the first one."""
        identities = await context.list_identities()
        aliases = await context.services.domains.read_alias_domains()
        return {
            one.id: _show_identity(one) | {"aliasAddresses": _list_alias_addresses(one.address, aliases)}
            for one in identities
            if ids is None or one.id in ids
        }

    async def create_object(self, context: JmapContext, value: JsonObject) -> JsonObject:
        """Make a further identity for an address of the account. Raises `SetError`."""
        settings, email = _read_settings(value), value.get("email")
        if not isinstance(email, str) or len(email) > ADDRESS_MAX:
            raise invalid_properties("an identity needs an address", "email")
        if not await find_own_addresses(context.services.accounts, context.account, [email]):
            raise SetError("forbiddenFrom", f"{email[:300]} is not an address of this account")
        await _check_room(context, None, settings)
        identities = context.services.identities
        added = await identities.add_identity(context.account, email, settings, count_max=JMAP_IDENTITIES_MAX)
        _record_change(context, email, IdentitySettings(), settings)
        return _show_identity(added)

    async def update_object(self, context: JmapContext, before: JsonObject, target: JsonObject) -> JsonObject:
        """Change names, signatures and further addresses. Raises `SetError`."""
        settings = _read_settings(target)
        present = next((one for one in await context.list_identities() if one.id == before["id"]), None)
        if present is None:
            raise SetError("notFound", "the identity no longer exists")
        if settings.signature == present.team_signature:
            # It stays the team's, and follows its changes.
            settings = settings.with_signature("")
        await _check_room(context, present.id, settings)
        await context.services.identities.set_identity(context.account, present.id, settings)
        _record_change(context, present.address, present.settings, settings)
        return {**before, **_show_settings(attrs.evolve(present, settings=settings).shown_settings)}

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Delete an identity that a user has made. Raises `SetError`."""
        if not before["mayDelete"]:
            raise SetError("forbidden", "an address that an administrator has given cannot be deleted here")
        await context.services.identities.remove_identity(context.account, before["id"])
        _record_change(context, before["email"], _read_settings(before), IdentitySettings())


def _record_change(context: JmapContext, email: str, former: IdentitySettings, new: IdentitySettings) -> None:
    """Put a change of Reply-To, Bcc or the signature into the audit log."""
    changes = [
        f"{field} {', '.join(address for _, address in pairs or ()) or 'removed'}"
        for field, former_pairs, pairs in (("Reply-To", former.reply_to, new.reply_to), ("Bcc", former.bcc, new.bcc))
        if (former_pairs or ()) != (pairs or ())
    ]
    if former.signature != new.signature:
        changes.append("signature changed")
    if changes:
        context.user.record_change("change own identity", "; ".join([email, *changes]))


async def _check_room(context: JmapContext, id: str | None, settings: IdentitySettings) -> None:
    """Raise `SetError` if new settings would make the identities of the account too large. They may always shrink."""
    identities = await context.services.identities.list_identities(context.account)
    sizes: dict[str | None, int] = {identity.id: _measure_settings(identity.settings) for identity in identities}
    growth = _measure_settings(settings) - sizes.get(id, 0)
    if growth > 0 and sum(sizes.values()) + growth > JMAP_IDENTITIES_SIZE_MAX:
        raise SetError(
            "overQuota", f"the identities would have more than {JMAP_IDENTITIES_SIZE_MAX} characters together"
        )


def _measure_settings(settings: IdentitySettings) -> int:
    addresses = (*(settings.reply_to or ()), *(settings.bcc or ()))
    texts = (settings.name, settings.text_signature, settings.html_signature)
    return sum(map(len, texts)) + sum(len(name or "") + len(email) for name, email in addresses)


def _list_alias_addresses(address: str, aliases: Mapping[str, str]) -> list[str]:
    """Return an address in each alias of its domain."""
    local, _, domain = address.rpartition("@")
    return [f"{local}@{alias}" for alias, main in aliases.items() if main == domain]


def _show_identity(identity: StoredIdentity) -> JsonObject:
    properties = {"id": identity.id, "email": identity.address, "mayDelete": identity.is_user_defined}
    if identity.owner is not None:
        properties["ownerAccountId"] = write_id(ObjectKind.ACCOUNT, identity.owner)
    return properties | _show_settings(identity.shown_settings)


def _show_settings(settings: IdentitySettings) -> JsonObject:
    def show_addresses(addresses: Sequence[tuple[str | None, str]] | None) -> list[JsonObject] | None:
        return None if addresses is None else [{"name": name, "email": email} for name, email in addresses]

    return {
        "name": settings.name,
        "replyTo": show_addresses(settings.reply_to),
        "bcc": show_addresses(settings.bcc),
        "textSignature": settings.text_signature,
        "htmlSignature": settings.html_signature,
    }


def _read_settings(value: JsonObject) -> IdentitySettings:
    return IdentitySettings(
        name=_read_text(value, "name"),
        reply_to=_read_addresses(value, "replyTo"),
        bcc=_read_addresses(value, "bcc"),
        text_signature=_read_text(value, "textSignature"),
        html_signature=_read_text(value, "htmlSignature"),
    )


def _read_text(value: JsonObject, name: str) -> str:
    text = value.get(name) or ""
    if not isinstance(text, str):
        raise invalid_properties(f"{name} is not a string", name)
    if len(text) > JMAP_SIGNATURE_MAX:
        raise invalid_properties(f"{name} has more than {JMAP_SIGNATURE_MAX} characters", name)
    return text


def _read_addresses(value: JsonObject, name: str) -> tuple[tuple[str | None, str], ...] | None:
    addresses = value.get(name)
    if addresses is None:
        return None
    if isinstance(addresses, list) and len(addresses) > _ADDRESSES_MAX:
        raise invalid_properties(f"{name} has more than {_ADDRESSES_MAX} addresses", name)
    if not isinstance(addresses, list) or not all(map(_is_address, addresses)):
        raise invalid_properties(f"{name} is not a list of addresses", name)
    return tuple((address.get("name"), address["email"]) for address in addresses)


def _is_address(value: Any) -> bool:
    if not isinstance(value, dict) or value.keys() - {"name", "email"} or not isinstance(value.get("email"), str):
        return False
    try:
        parse_recipient(value["email"])
    except AddressInvalid:
        return False
    return isinstance(value.get("name"), str | None)
