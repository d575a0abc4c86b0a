"""Quotas (RFC 9425): the limits of the account, and for administrators those of their domain.

They change with each message, too often for the log of changes. So a state contains the limits and the usage.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from sora.core.ids import AccountId
from sora.core.language.text import fold_letters
from sora.core.mailbox.quota import QuotaUsage
from sora.mail.emails.account_view import AccountView
from sora.mail.quota import QuotaUseCases
from sora.protocols.jmap.arguments import read_string
from sora.protocols.jmap.states import read_quota_state, write_quota_state
from sora.servers.jmap.calls.context import MAIL, QUOTA, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import (
    GetObjects,
    QueryObjects,
    answer_get,
    answer_query,
    choose_properties,
    find_objects,
)
from sora.servers.jmap.changes import GetChanges, GetQueryChanges, answer_query_changes, make_cannot_calculate_error

PROPERTIES: Final = (
    *("id", "resourceType", "used", "hardLimit", "warnLimit", "softLimit", "scope", "name", "types", "description"),
)
_IDS: Final = ("octets", "count", "domain-octets", "domain-count")
_SORT_KEYS: Final = {"name": lambda quota: quota["name"], "used": lambda quota: quota["used"]}
_TYPES: Final = ["Mail", "Email"]
"""RFC 9425 calls the type `Mail` in its example, and `Email` where it names the registry."""


@attrs.frozen
class PresentQuotas:
    """The quotas of an account at one moment."""

    limits: tuple[int | None, ...]
    """The quotas of `_IDS`. A quota without a limit does not exist."""
    used: tuple[int, ...]
    """0 without a limit, so that clients get no notifications about it."""

    def make_state(self, used: Sequence[int] | None = None) -> str:
        """Return the state of a client that knows this usage; None: the present one."""
        return write_quota_state((*self._encode_limits(), *(self.used if used is None else used)))

    def make_later_state(self, view: AccountView) -> str:
        """Return the state of the account as a later view shows it, without a query."""
        boxes = view.mailboxes.values()
        later = sum(box.columns.total_size for box in boxes), sum(len(box.columns.uids) for box in boxes)
        used = [0 if limit is None else now for limit, now in zip(self.limits, later, strict=False)]
        return self.make_state([*used, *self.used[2:]])

    def _encode_limits(self) -> list[int]:
        return [0 if limit is None else limit + 1 for limit in self.limits]

    def find_changed(self, state: str) -> tuple[list[str], list[int]]:
        """Return the quotas whose usage has changed since a state, and the usage at that time.

        Raises `MethodError` if limits have changed as well: there are so few quotas that a client can read them again.
        """
        numbers = read_quota_state(state)
        if numbers is None or len(numbers) != 2 * len(_IDS) or numbers[: len(_IDS)] != self._encode_limits():
            raise make_cannot_calculate_error()
        former_usage = numbers[len(_IDS) :]
        pairs = zip(_IDS, self.limits, self.used, former_usage, strict=True)
        return [id for id, limit, used, before in pairs if limit is not None and used != before], former_usage

    def show(self, context: JmapContext) -> dict[str, dict[str, Any]]:
        """Return the quotas that exist as objects, by their ids."""
        if MAIL not in context.using:
            # RFC 9425 4.1: a client sees no quotas of types that it does not know.
            return {}
        address, objects = context.user.address, {}
        warn_at = min(context.services.quota_watch.warn_at, default=None)
        for id, limit, used in zip(_IDS, self.limits, self.used, strict=True):
            if limit is None:
                continue
            is_domain = id.startswith("domain-")
            objects[id] = {
                "id": id,
                "resourceType": id.removeprefix("domain-"),
                "used": used,
                "hardLimit": limit,
                "warnLimit": None if warn_at is None else limit * warn_at // 100,
                "softLimit": None,
                "scope": "domain" if is_domain else "account",
                "name": address.rpartition("@")[2] if is_domain else address,
                "types": _TYPES,
                "description": None,
            }
        return objects


async def read_quotas(quotas: QuotaUseCases, account: AccountId, address: str) -> PresentQuotas:
    """Return the quotas that the user with an address sees."""
    own = await quotas.read_usage(account)
    domain = await quotas.read_domain_usage(account, address) or QuotaUsage()
    limits = (own.limits.storage, own.limits.messages, domain.limits.storage, domain.limits.messages)
    used = (own.storage, own.messages, domain.storage, domain.messages)
    return PresentQuotas(limits, tuple(0 if limit is None else now for limit, now in zip(limits, used, strict=True)))


async def _read_own_quotas(context: JmapContext) -> PresentQuotas:
    return await read_quotas(context.services.quotas, context.account, context.user.address)


async def get_quotas(context: JmapContext, command: GetObjects) -> dict[str, Any]:
    """Answer Quota/get."""
    property_names = choose_properties(command.properties, PROPERTIES)
    quotas = await _read_own_quotas(context)
    objects = {
        id: {name: value for name, value in quota.items() if name in property_names}
        for id, quota in quotas.show(context).items()
        if command.ids is None or id in command.ids
    }
    return answer_get(context, quotas.make_state(), command.ids or (), objects)


async def get_quota_changes(context: JmapContext, command: GetChanges) -> dict[str, Any]:
    """Answer Quota/changes."""
    present = await _read_own_quotas(context)
    changed, former_usage = present.find_changed(command.since_state)
    reported = changed[: command.max_changes]
    later = changed[len(reported) :]
    used = [before if id in later else now for id, now, before in zip(_IDS, present.used, former_usage, strict=True)]
    return {
        "accountId": context.account_id,
        "oldState": command.since_state,
        "newState": present.make_state(used),
        "hasMoreChanges": bool(later),
        "created": [],
        "updated": reported,
        "destroyed": [],
        "updatedProperties": ["used"] if reported else None,
    }


def _read_condition(name: str, value: Any) -> Callable[[dict[str, Any]], bool]:
    """Return a function that tells whether a quota has a filter's property. Raises `KeyError`, `ValueError`."""
    text = read_string(value)
    if name == "name":
        needle = fold_letters(text)
        return lambda quota: needle in fold_letters(quota["name"])
    if name == "type":
        return lambda quota: text in quota["types"]
    if name in ("scope", "resourceType"):
        return lambda quota: bool(quota[name] == text)
    raise KeyError(name)


async def query_quotas(context: JmapContext, command: QueryObjects) -> dict[str, Any]:
    """Answer Quota/query."""
    present = await _read_own_quotas(context)
    objects = present.show(context).values()
    ids = await find_objects(context, command.filter, command.sort, objects, _read_condition, _SORT_KEYS)
    return await answer_query(context, command, ids, present.make_state())


async def get_quota_query_changes(context: JmapContext, command: GetQueryChanges) -> dict[str, Any]:
    """Answer Quota/queryChanges: each changed quota is removed, and added at its present position."""
    present = await _read_own_quotas(context)
    changed, _ = present.find_changed(command.since_query_state)
    ids = await find_objects(
        context, command.filter, command.sort, present.show(context).values(), _read_condition, _SORT_KEYS
    )
    added = [(index, id) for index, id in enumerate(ids) if id in changed]
    return answer_query_changes(context, command, present.make_state(), changed, added, len(ids))


METHODS: Final = (
    JmapMethod(name="Quota/get", capability=QUOTA, command=GetObjects, handler=get_quotas),
    JmapMethod(name="Quota/changes", capability=QUOTA, command=GetChanges, handler=get_quota_changes),
    JmapMethod(name="Quota/query", capability=QUOTA, command=QueryObjects, handler=query_quotas),
    JmapMethod(name="Quota/queryChanges", capability=QUOTA, command=GetQueryChanges, handler=get_quota_query_changes),
)
