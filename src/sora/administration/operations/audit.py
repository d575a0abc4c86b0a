"""The operation that searches the audit log."""

# ruff: noqa: RUF009  the calls declare attrs fields

from datetime import datetime

import attrs

from sora.administration.audit_details import find_same_actions
from sora.administration.caller import AdministrationCaller
from sora.administration.cells import list_all_keys
from sora.administration.parameters import ADDRESS, DOMAIN, page_size
from sora.rest.operation import OperationList, query
from sora.rest.value_kinds import BOOLEAN, DATE_TIME, integer, text
from sora.storage.interfaces.api_keys import PastCall
from sora.storage.interfaces.audit_trail import AuditQuery, PastAuditEvent

OPERATIONS = OperationList()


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
    domain: str | None = query(DOMAIN, "Only events about accounts of this domain.", None)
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
    events = await store.audit_trail.list_events(query, before=command.before_event, limit=count_max + 1)
    rows: list[PastCall] = []
    if command.includes_calls and caller.is_provider:
        rows = await store.api_keys.list_calls(limit=count_max + 1, before=command.before, key=command.key)
    return Audit(
        tuple(Call(entry.id, entry.at, **attrs.asdict(entry.call), status=entry.status) for entry in rows[:count_max]),
        rows[count_max - 1].id if len(rows) > count_max else None,
        tuple(events[:count_max]),
        events[count_max - 1].id if len(events) > count_max else None,
    )
