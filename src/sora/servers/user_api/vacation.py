"""Operations on the vacation reply, which is independent of filter scripts."""

# ruff: noqa: RUF009  the calls declare attrs fields

from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any

import attrs

from sora.mime.text import html_to_lines
from sora.rest.operation import NoParameters, OperationList, body
from sora.rest.problem import InvalidValue, make_value_problem
from sora.rest.value_kinds import BOOLEAN, DATE_TIME, integer, nullable, text
from sora.self_service.caller import SignedInCaller
from sora.self_service.vacation import HTML_MAX, SUBJECT_MAX, TEXT_MAX, store_vacation
from sora.storage.interfaces.vacations import VacationRow

OPERATIONS = OperationList()

TEXT = text(1, TEXT_MAX, pattern=r"\S")
HTML = text(0, HTML_MAX)
SUBJECT = text(0, SUBJECT_MAX)
DAYS_MAX = 365


@attrs.frozen
class Vacation:
    """The vacation reply. `active`: whether replies are sent now."""

    enabled: bool
    active: bool
    starts_at: datetime | None
    ends_at: datetime | None
    subject: str
    text: str
    html: str
    days: int


def _make_vacation_answer(user: SignedInCaller, stored: VacationRow | None) -> Vacation:
    if stored is None:
        return Vacation(False, False, None, None, "", "", "", 7)
    now = datetime.fromtimestamp(user.services.now(), UTC)
    has_begun = stored.starts_at is None or stored.starts_at <= now
    over = stored.ends_at is not None and stored.ends_at <= now
    values: dict[str, Any] = attrs.asdict(stored)
    values["text"] = stored.text or html_to_lines(stored.html)
    return Vacation(**values, active=stored.enabled and has_begun and not over)


@OPERATIONS.add("GET", "/vacation")
async def get_vacation(user: SignedInCaller, command: NoParameters) -> Vacation:
    """Show the vacation reply."""
    return _make_vacation_answer(user, await user.services.vacations.find(user.account))


@attrs.frozen
class PutVacation:
    text: str = body(TEXT, "The text of the reply.")
    html: str = body(HTML, "The text as HTML; empty: the reply has only plain text.", "")
    subject: str = body(SUBJECT, "The subject; empty: `Auto:` and the subject of the received message.", "")
    enabled: bool = body(BOOLEAN, "Whether replies are sent. False keeps the text for later.", True)
    starts_at: datetime | None = body(nullable(DATE_TIME), "The time of the first replies; null: now.", None)
    ends_at: datetime | None = body(nullable(DATE_TIME), "The time after which no replies are sent; null: none.", None)
    days: int = body(integer(1, DAYS_MAX), "Days until the same sender gets another reply.", 7)


@OPERATIONS.add("PUT", "/vacation")
async def put_vacation(user: SignedInCaller, command: PutVacation) -> Vacation:
    """Set the vacation reply.

    Filter scripts do not change. Mailing lists, automatic senders, spam and messages that a script discards get no
    reply.
    """
    if not command.text.strip():
        raise make_value_problem(HTTPStatus.UNPROCESSABLE_ENTITY, InvalidValue("text", "is empty"))
    stored = VacationRow(**attrs.asdict(command))
    await store_vacation(user, stored)
    return _make_vacation_answer(user, stored)


@OPERATIONS.add("DELETE", "/vacation")
async def delete_vacation(user: SignedInCaller, command: NoParameters) -> None:
    """Delete the vacation reply."""
    await user.services.vacations.remove(user.account)
