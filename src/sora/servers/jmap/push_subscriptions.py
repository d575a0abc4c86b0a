"""PushSubscription (RFC 8620 7.2): reports changes to clients that are not connected."""

# ruff: noqa: RUF009  the calls declare attrs fields

import hmac
import secrets
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from urllib.parse import urlsplit

import attrs

from sora.auth.sessions import REQUEST_SESSION
from sora.core.errors import LimitReached, SoraError
from sora.protocols.jmap.arguments import (
    argument,
    read_ids,
    read_moment,
    read_object,
    read_objects,
    read_patches,
    read_string,
    read_strings,
    write_moment,
)
from sora.protocols.jmap.errors import MethodError, SetError, invalid_properties
from sora.protocols.jmap.web_push import decode_base64url, read_client_key
from sora.servers.jmap.calls.context import CORE, JmapContext, JmapMethod, WebPushServices
from sora.servers.jmap.calls.error_mapping import make_set_error
from sora.servers.jmap.calls.objects import SetResult, check_count, choose_properties
from sora.storage.interfaces.push_subscriptions import PushSubscription, SubscriptionOwner, TooManyNewSubscriptions

LIFETIME_MAX: Final = timedelta(days=7)
"""Seconds for which a subscription is valid unless the client extends it."""
SUBSCRIPTIONS_MAX: Final = 50
"""Subscriptions of an account."""
NAME_MAX: Final = 255
"""Characters of a `deviceClientId` and of the name of a type."""
TYPES_MAX: Final = 100
_AUTH_SIZE: Final = 16
_PROPERTIES: Final = ("id", "deviceClientId", "verificationCode", "expires", "types")
_HIDDEN: Final = frozenset(("url", "keys"))
_CREATED: Final = frozenset(("deviceClientId", "url", "keys", "verificationCode", "expires", "types"))
_UPDATED: Final = frozenset(("verificationCode", "expires", "types"))


@attrs.frozen
class GetPushSubscriptions:
    """The arguments of PushSubscription/get: a subscription belongs to no account."""

    ids: tuple[str, ...] | None = argument(read_ids, None)
    properties: tuple[str, ...] | None = argument(read_strings, None)


@attrs.frozen
class SetPushSubscriptions:
    """The arguments of PushSubscription/set."""

    create: dict[str, dict[str, Any]] = argument(read_objects, attrs.Factory(dict))
    update: dict[str, dict[str, Any]] = argument(read_patches, attrs.Factory(dict))
    destroy: tuple[str, ...] = argument(read_ids, ())


def _find_owner(context: JmapContext) -> SubscriptionOwner:
    holder = context.user.holder
    session = None if holder.session == REQUEST_SESSION else holder.session
    return SubscriptionOwner(holder.account, holder.credential, session, None if session else holder.generation)


def _show_subscription(subscription: PushSubscription) -> dict[str, Any]:
    return {
        "id": subscription.id,
        "deviceClientId": subscription.device_client_id,
        "verificationCode": subscription.verification_code if subscription.is_verified else None,
        "expires": write_moment(subscription.expires_at),
        "types": None if subscription.types is None else list(subscription.types),
    }


def _read_property(value: Any, name: str, read: Callable[[Any], Any]) -> Any:
    """Return a property; None if it is null. Raises `SetError`."""
    try:
        return None if value is None else read(value)
    except ValueError as error:
        raise invalid_properties(f"{name} {error}", name) from None


def _read_types(value: Any) -> tuple[str, ...]:
    types = read_strings(value)
    if len(types) > TYPES_MAX or any(len(type) > NAME_MAX for type in types):
        raise ValueError(f"has more than {TYPES_MAX} types, or one with more than {NAME_MAX} characters")
    return types


def _read_keys(value: Any) -> tuple[bytes, bytes]:
    """Return the client's public key and its secret (RFC 8291 2)."""
    keys = read_object(value)
    key, secret = (decode_base64url(read_string(keys.get(name))) for name in ("p256dh", "auth"))
    read_client_key(key)
    if len(secret) != _AUTH_SIZE:
        raise ValueError(f"has a secret that is not {_AUTH_SIZE} bytes long")
    return key, secret


def _choose_expiry(expiry: datetime | None, now: datetime) -> datetime:
    latest = now + LIFETIME_MAX
    return (latest if expiry is None else min(expiry, latest)).replace(microsecond=0)


def _limit_to_token(subscription: PushSubscription, context: JmapContext) -> PushSubscription:
    """Let a subscription end with the token of an identity provider. The store knows only passwords and sessions."""
    holder = context.user.holder
    if holder.credential is not None or holder.expires_at >= subscription.expires_at.timestamp():
        return subscription
    return attrs.evolve(subscription, expires_at=datetime.fromtimestamp(int(holder.expires_at), UTC))


def make_subscription(value: dict[str, Any], web_push: WebPushServices, now: datetime) -> PushSubscription:
    """Return the subscription that a client wants to create. Raises `SetError`."""
    unknown = sorted(value.keys() - _CREATED)
    if unknown:
        raise invalid_properties("there is no such property, or the server sets it", *unknown[:20])
    if value.get("verificationCode") is not None:
        raise invalid_properties(
            "verificationCode cannot be set at creation: the server first sends it to the URL", "verificationCode"
        )
    device, url = (_read_property(value.get(name), name, read_string) for name in ("deviceClientId", "url"))
    if not device or len(device) > NAME_MAX:
        raise invalid_properties(f"deviceClientId must have 1 to {NAME_MAX} characters", "deviceClientId")
    complaint = web_push.destinations.find_complaint(url or "")
    if complaint is not None:
        raise invalid_properties(f"url {complaint}", "url")
    key, secret = _read_property(value.get("keys"), "keys", _read_keys) or (None, None)
    return PushSubscription(
        id="W" + secrets.token_hex(12),
        device_client_id=device,
        url=url,
        public_key=key,
        auth_secret=secret,
        verification_code=secrets.token_urlsafe(24),
        types=_read_property(value.get("types"), "types", _read_types),
        expires_at=_choose_expiry(_read_property(value.get("expires"), "expires", read_moment), now),
    )


def change_subscription(present: PushSubscription, patch: dict[str, Any], now: datetime) -> PushSubscription:
    """Return a subscription with the changes of a client. Raises `SetError`."""
    # A client may send the whole object back (RFC 8620 5.3).
    current_values = _show_subscription(present)
    patch = {
        name: value for name, value in patch.items() if name not in current_values or value != current_values[name]
    }
    constant = sorted(patch.keys() - _UPDATED)
    if constant:
        raise invalid_properties("these properties cannot be changed", *constant[:20])
    if "verificationCode" in patch:
        code = _read_property(patch["verificationCode"], "verificationCode", read_string) or ""
        if not hmac.compare_digest(code.encode(), present.verification_code.encode()):
            raise invalid_properties(
                "verificationCode differs from the code that was sent to the URL", "verificationCode"
            )
        present = attrs.evolve(present, is_verified=True)
    if "types" in patch:
        present = attrs.evolve(present, types=_read_property(patch["types"], "types", _read_types))
    if "expires" in patch:
        expires = _choose_expiry(_read_property(patch["expires"], "expires", read_moment), now)
        present = attrs.evolve(present, expires_at=expires)
    return present


async def get_push_subscriptions(context: JmapContext, command: GetPushSubscriptions) -> dict[str, Any]:
    """Answer PushSubscription/get."""
    if _HIDDEN.intersection(command.properties or ()):
        raise MethodError("forbidden", "url and keys of a push subscription cannot be read")
    property_names = choose_properties(command.properties, _PROPERTIES)
    check_count(context, command.ids or ())
    web_push = context.services.web_push
    present = [] if web_push is None else await web_push.subscriptions.list_subscriptions(_find_owner(context))
    objects = {
        subscription.id: {
            name: value for name, value in _show_subscription(subscription).items() if name in property_names
        }
        for subscription in present
    }
    ids = list(objects) if command.ids is None else command.ids
    return {"list": [objects[id] for id in ids if id in objects], "notFound": [id for id in ids if id not in objects]}


async def set_push_subscriptions(context: JmapContext, command: SetPushSubscriptions) -> dict[str, Any]:
    """Answer PushSubscription/set."""
    limit = context.services.limits.max_objects_in_set
    if len(command.create) + len(command.update) + len(command.destroy) > limit:
        raise MethodError("requestTooLarge", f"the call has more than {limit} objects (maxObjectsInSet)")
    web_push, result = context.services.web_push, SetResult(context.progress)
    if web_push is None:
        raise MethodError("forbidden", "Web Push is not enabled on this server")
    store, owner, now = (
        web_push.subscriptions,
        _find_owner(context),
        datetime.fromtimestamp(context.user.services.now(), UTC),
    )

    async def create(value: dict[str, Any]) -> dict[str, Any]:
        new_subscription = _limit_to_token(make_subscription(value, web_push, now), context)
        await store.add(
            owner, new_subscription, count_max=SUBSCRIPTIONS_MAX, hourly_max=web_push.new_subscriptions_per_hour
        )
        context.user.record_change("add own push subscription", urlsplit(new_subscription.url).hostname or "")
        return {"id": new_subscription.id, "expires": write_moment(new_subscription.expires_at)}

    async def update(id: str, patch: dict[str, Any]) -> dict[str, Any] | None:
        changed = _limit_to_token(change_subscription(find_subscription(id), patch, now), context)
        await store.update(owner, changed)
        return {"expires": write_moment(changed.expires_at)} if "expires" in patch else None

    async def destroy(id: str) -> None:
        await store.remove(owner.account, find_subscription(id).id)

    def find_subscription(id: str) -> PushSubscription:
        if id not in present:
            raise SetError("notFound")
        return present[id]

    for creation_id, value in command.create.items():
        await _collect(create(value), creation_id, result.created, result.not_created)
    context.created_ids.update({name: str(new_subscription["id"]) for name, new_subscription in result.created.items()})
    present = {subscription.id: subscription for subscription in await store.list_subscriptions(owner)}
    for id, patch in command.update.items():
        await _collect(update(context.resolve_ids([id])[0], patch), id, result.updated, result.not_updated)
    destroyed: dict[str, None] = {}
    for id in context.resolve_ids(command.destroy):
        await _collect(destroy(id), id, destroyed, result.not_destroyed)
    result.destroyed += destroyed
    answer = result.to_json(context, None, "")
    return {name: value for name, value in answer.items() if name not in ("accountId", "oldState", "newState")}


async def _collect(work: Awaitable[Any], id: str, succeeded: dict[str, Any], failed: dict[str, SetError]) -> None:
    """Wait for the change of one object, and add its result or its error to the response."""
    try:
        succeeded[id] = await work
    except SetError as error:
        failed[id] = error
    except TooManyNewSubscriptions as error:
        failed[id] = SetError("rateLimit", str(error))
    except LimitReached as error:
        failed[id] = SetError("overQuota", str(error))
    except SoraError as error:
        failed[id] = make_set_error(error)


METHODS: Final = (
    JmapMethod(
        name="PushSubscription/get", capability=CORE, command=GetPushSubscriptions, handler=get_push_subscriptions
    ),
    JmapMethod(
        name="PushSubscription/set", capability=CORE, command=SetPushSubscriptions, handler=set_push_subscriptions
    ),
)
