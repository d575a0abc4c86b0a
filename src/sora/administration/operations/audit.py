"""The operation that searches the audit log."""

# ruff: noqa: RUF009  the calls declare attrs fields

from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from typing import Final

import attrs

from sora.administration.audit_details import find_same_actions
from sora.administration.caller import AdministrationCaller
from sora.administration.cells import ask_reachable_cells, list_all_keys
from sora.administration.parameters import ADDRESS, DOMAIN, page_size
from sora.rest.operation import OperationList, query
from sora.rest.value_kinds import BOOLEAN, DATE_TIME, integer, text
from sora.storage.interfaces.api_keys import PastCall
from sora.storage.interfaces.audit_trail import AuditQuery, PastAuditEvent

OPERATIONS = OperationList()
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_CURSOR_MAX: Final = 2**53


@attrs.frozen
class Call:
    """A call of this API."""

    id: int
    at: datetime
    key: str
    peer: str
    method: str
    path: str
    status: int | None


@attrs.frozen
class Audit:
    """A page of events and API calls."""

    calls: tuple[Call, ...]
    next_before: int | None
    events: tuple[PastAuditEvent, ...]
    next_event: int | None


@attrs.frozen
class AskAudit:
    """The events and calls to list: those that meet all these conditions."""

    before: int | None = query(integer(1), "The next_before of the previous page, for API calls.", None)
    before_event: int | None = query(integer(1), "The next_event of the previous page, for events.", None)
    limit: int = page_size()
    key: str | None = query(text(1, 100), "Only events and calls with the API key of this name.", None)
    email: str | None = query(ADDRESS, "Only events about this account.", None)
    domain: str | None = query(DOMAIN, "Only events about this domain and its accounts.", None)
    who: str | None = query(
        text(1, 1_000), "Only events caused by this address, or by the API key or master of this name.", None
    )
    action: str | None = query(
        text(1, 100),
        "Only events with this text in their action, such as `delete`. A whole name also finds its synonyms.",
        None,
    )
    protocol: str | None = query(text(1, 20), "Only events by this protocol: `imap`, `pop3`, `http` or `admin`.", None)
    peer: str | None = query(text(1, 50), "Only events from this IP address.", None)
    since: datetime | None = query(DATE_TIME, "Only events from this time on.", None)
    until: datetime | None = query(DATE_TIME, "Only events before this time.", None)
    daily_mail: bool | None = query(
        BOOLEAN, "True: only events in which users moved, deleted or sent mail, or it expired. False: all others.", None
    )

    @property
    def includes_calls(self) -> bool:
        """Whether API calls are listed, too. They can be filtered only by their key."""
        others = (self.email, self.domain, self.who, self.action, self.protocol, self.peer, self.since, self.until)
        return not any(others) and self.daily_mail is None


async def _list_own_keys(caller: AdministrationCaller) -> dict[str, datetime]:
    """Return a customer's keys in all cells, except those whose name another cell has given to another owner."""
    keys = await list_all_keys(caller)
    foreign = {key.name for key in keys if key.domain not in caller.visible_domains}
    return {key.name: key.created_at for key in keys if key.name not in foreign}


async def _read_page(
    caller: AdministrationCaller, wanted: AuditQuery, before: int | None, limit: int
) -> tuple[list[PastAuditEvent], int | None]:
    """Return a page of events, and the value of `before` for the next one."""
    if caller.services.cells is None or not (wanted.own_domains or wanted.domain or wanted.who):
        events = await caller.services.store.audit_trail.list_events(wanted, before=before, limit=limit + 1)
        return events[:limit], events[limit - 1].id if len(events) > limit else None
    # Records stay in the cell that has written them. Its ids mean nothing in others, so pages end at a time.
    if before is not None:
        end = _EPOCH + min(before, _CURSOR_MAX) * _MICROSECOND
        wanted = attrs.evolve(wanted, until=min(end, wanted.until or end))
    events = await ask_reachable_cells(
        caller, lambda cell: cell.store.audit_trail.list_latest_events(wanted, limit=limit + 1), "events"
    )
    events.sort(key=lambda event: (event.at, event.id), reverse=True)
    if len(events) <= limit:
        return events, None
    last = events[limit - 1].at
    return [event for event in events if event.at >= last], (last - _EPOCH) // _MICROSECOND


def _hide_foreign_account(caller: AdministrationCaller, event: PastAuditEvent) -> PastAuditEvent:
    """Leave out the account of a refused attempt on another domain: it would show who has an alias."""
    is_refused = (event.status or 0) >= HTTPStatus.BAD_REQUEST
    return attrs.evolve(event, email="") if is_refused and not caller.may_see(event.email) else event


@OPERATIONS.add("GET", "/audit")
async def get_audit(caller: AdministrationCaller, command: AskAudit) -> Audit:
    """Return the audit log, latest first.

    `calls` has all calls of this API, including those that only read, unless there are conditions other than `key`.
    A domain's key or administrator gets no calls, and only the events that their own people and keys have caused.
    """
    store, count_max = caller.services.store, command.limit
    query = AuditQuery(
        email=command.email,
        domain=command.domain,
        own_domains=list(caller.visible_domains) or None,
        own_keys={} if caller.is_provider else await _list_own_keys(caller),
        hidden_accounts=list(caller.closed_accounts) or None,
        who=command.who or command.key,
        action=command.action,
        same_actions=find_same_actions(caller.services.list_operations(), command.action) if command.action else (),
        protocol="http" if command.key else command.protocol,
        peer=command.peer,
        since=command.since,
        until=command.until,
        daily_mail=command.daily_mail,
    )
    events, next_event = await _read_page(caller, query, command.before_event, count_max)
    rows: list[PastCall] = []
    if command.includes_calls and caller.is_provider:
        rows = await store.api_keys.list_calls(limit=count_max + 1, before=command.before, key=command.key)
    return Audit(
        tuple(Call(entry.id, entry.at, **attrs.asdict(entry.call), status=entry.status) for entry in rows[:count_max]),
        rows[count_max - 1].id if len(rows) > count_max else None,
        tuple(_hide_foreign_account(caller, event) for event in events),
        next_event,
    )
