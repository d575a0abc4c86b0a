"""The vacation reply (RFC 8621 8)."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

import attrs

from sora.protocols.jmap.arguments import read_moment, write_moment
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.rest.problem import RequestProblem
from sora.self_service.vacation import HTML_MAX, SUBJECT_MAX, TEXT_MAX, store_vacation
from sora.servers.jmap.calls.context import VACATION, JmapContext
from sora.servers.jmap.calls.error_mapping import make_refused_set_error
from sora.servers.jmap.object_types import JsonObject, ObjectType
from sora.storage.interfaces.vacations import VacationRow

_ID: Final = "singleton"
_TEXTS: Final = {"subject": ("subject", SUBJECT_MAX), "textBody": ("text", TEXT_MAX), "htmlBody": ("html", HTML_MAX)}
"""Attributes and the greatest numbers of characters, by the names of properties."""
_DATES: Final = {"fromDate": "starts_at", "toDate": "ends_at"}


class VacationResponses(ObjectType):
    """The type VacationResponse."""

    name = "VacationResponse"
    capability = VACATION
    properties = ("id", "isEnabled", *_DATES, *_TEXTS)
    settable = changeable = frozenset(properties) - {"id"}
    has_changes = False

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return the only object; without a stored reply it is disabled and empty."""
        if ids is not None and _ID not in ids:
            return {}
        return {
            _ID: _show_vacation(await context.services.vacations.find(context.account) or VacationRow(enabled=False))
        }

    async def create_object(self, context: JmapContext, value: JsonObject) -> JsonObject:
        """Refuse: there is always one. Raises `SetError`."""
        raise SetError("singleton", 'a vacation response cannot be created: update the one with the id "singleton"')

    async def update_object(self, context: JmapContext, before: JsonObject, target: JsonObject) -> JsonObject:
        """Set the reply. Properties that the client does not name stay unchanged. Raises `SetError`, `SoraError`."""
        stored = await context.services.vacations.find(context.account) or VacationRow()
        vacation = attrs.evolve(stored, **_read_vacation(target))
        try:
            await store_vacation(context.user, vacation)
        except RequestProblem as problem:
            raise make_refused_set_error(problem, {old: new for new, old in _DATES.items()}) from None
        return _show_vacation(vacation)

    async def destroy_object(self, context: JmapContext, before: JsonObject) -> None:
        """Refuse: there is always one. Raises `SetError`."""
        raise SetError("singleton", "the vacation response cannot be destroyed: set isEnabled to false")


def _show_vacation(vacation: VacationRow) -> JsonObject:
    def show_date(moment: datetime | None) -> str | None:
        return None if moment is None else write_moment(moment)

    dates = {name: show_date(getattr(vacation, attribute)) for name, attribute in _DATES.items()}
    texts = {name: getattr(vacation, attribute) or None for name, (attribute, _) in _TEXTS.items()}
    return {"id": _ID, "isEnabled": vacation.enabled, **dates, **texts}


def _read_vacation(value: JsonObject) -> dict[str, Any]:
    """Return the attributes of the reply that properties describe. Raises `SetError`."""
    if not isinstance(value["isEnabled"], bool | None):
        raise invalid_properties("isEnabled must be true or false", "isEnabled")
    attributes: dict[str, Any] = {"enabled": bool(value["isEnabled"])}
    for name, (attribute, length_max) in _TEXTS.items():
        text = value[name] or ""
        if not isinstance(text, str) or len(text) > length_max:
            raise invalid_properties(f"{name} is not a text of up to {length_max} characters", name)
        attributes[attribute] = text
    for name, attribute in _DATES.items():
        try:
            attributes[attribute] = None if value[name] is None else read_moment(value[name])
        except ValueError as error:
            raise invalid_properties(f"{name} {error}", name) from None
    return attributes
