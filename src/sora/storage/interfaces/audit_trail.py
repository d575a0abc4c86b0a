"""The storage interface for the audit trail: the record of who changed which account, mailbox or message.

The stores themselves record deleted and moved messages. All other changes are recorded by the code that makes them.
"""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, Protocol

import attrs

from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.uidset import find_runs
from sora.storage.interfaces.masters import MasterUse
from sora.storage.interfaces.model import Actor

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred

RUNS_MAX: Final = 50
"""Ranges of UIDs that are listed at most. For more ranges, only the first and last UID are recorded."""
_DETAIL_MAX: Final = 1_000
"""Characters that are recorded of what a user has named."""
UNFINISHED: Final = 102
"""The status of a command that is running, or was killed."""
PARTLY_DONE: Final = 207
"""The status of a command that could not do all of its work."""


@attrs.frozen
class RecordedOperation:
    """An operation with the values that it was given."""

    name: str
    """For administration: its id in the HTTP API, by whichever way it came."""
    values: Mapping[str, Any]
    """JSON values, without defaults. A secret or a personal text is null."""
    status: int | None = None


@attrs.define(kw_only=True)
class AuditEvent:
    """An event for the audit trail."""

    at: datetime
    action: str
    """The name of the action, which never changes: `expunge`, `delete account`."""
    who: str
    """The actor: an account's address (with the master that acts for it), an API key, or a user of this host."""
    protocol: str
    """The protocol: `imap`, `pop3`, `http`; `admin` for `sora-admin`."""
    peer: str = ""
    """The client's IP address; empty for this host."""
    session: str = ""
    """The id of the connection in the log."""
    email: str = ""
    """Any address of the changed account, if `account` is not set."""
    account: AccountId | None = None
    mailbox: str = ""
    """The mailbox's name, if `mailbox_id` is not set."""
    mailbox_id: MailboxId | None = None
    target_id: MailboxId | None = None
    """The mailbox into which messages were moved."""
    uids: str = ""
    """The UIDs, such as `3:7,9`, or the first and last one if there are more than `RUNS_MAX` ranges."""
    messages: int = 0
    """The number of messages."""
    detail: str = ""
    status: int | None = None
    """The outcome of a call or a command, as an HTTP status."""
    operations: Sequence[RecordedOperation] = ()
    domain: str = ""
    """The domain of an event without an account, or the caller's domain if its own call was refused."""
    is_by_owner: bool | None = None
    """Whether a domain's key or administrator has acted. None: the address in `who` tells."""


@attrs.frozen(kw_only=True)
class PastAuditEvent:
    """A recorded event."""

    id: int
    at: datetime
    action: str
    who: str
    protocol: str
    peer: str
    session: str
    email: str
    """The account's primary address at that time."""
    mailbox: str
    uids: str
    messages: int
    detail: str
    status: int | None
    organisation: str | None = None
    """The permanent id of the organisation at that time."""
    operations: tuple[RecordedOperation, ...] | None = None
    """A call has one, and a command any number. None for the records of releases before 1.3."""


@attrs.frozen(kw_only=True)
class AuditQuery:
    """Conditions for events, all of which must hold."""

    email: str | None = None
    """Selects the events with this address, and all events of the account that has it now."""
    domain: str | None = None
    own_domains: list[str] | None = None
    """Selects what the people, administrators and keys of these domains have done."""
    own_keys: dict[str, datetime] = attrs.Factory(dict)
    """For records before 1.3: the names of these keys, each with the time of its creation."""
    hidden_accounts: list[AccountId] | None = None
    who: str | None = None
    action: str | None = None
    """A part of the action's name."""
    same_actions: Sequence[tuple[str, str]] = ()
    """Further actions that meet the condition `action`, each with a parameter that its detail must have, or ""."""
    protocol: str | None = None
    peer: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    daily_mail: bool | None = None
    """Selects or leaves out the mail that users moved, deleted or sent as others, and expired mail."""


class AuditEventWriter(Protocol):
    """Writes events of the audit trail."""

    def write_events(self, events: Sequence[AuditEvent]) -> Deferred[None]:
        """Write events now."""


class AuditTrail(AuditEventWriter, Protocol):
    """The audit trail."""

    def record_event(self, event: AuditEvent) -> None:
        """Queue an event, which is written with others within about a second."""

    def begin_event(self, event: AuditEvent) -> Deferred[int]:
        """Write the event of a command now, and return its id. An alias in `email` is added to its detail."""

    def add_operations(self, id: int, event: AuditEvent, outcome: str = "") -> Deferred[None]:
        """Give the operations and the organisation of an event to the command that `begin_event` has recorded.

        `outcome` has words for the end of its detail.
        """

    def end_event(self, id: int, status: int) -> Deferred[None]:
        """Set the outcome of an event that `begin_event` has written. An outcome is never replaced."""

    def list_events(
        self, wanted: AuditQuery, *, before: int | None = None, limit: int
    ) -> Deferred[list[PastAuditEvent]]:
        """Return events with ids below `before`, the latest first."""

    def list_latest_events(self, wanted: AuditQuery, *, limit: int) -> Deferred[list[PastAuditEvent]]:
        """Return events by descending time, and beyond `limit` all that have the same time as the last one."""

    def expire_events(self, retention: float) -> Deferred[list[str]]:
        """Delete the events of days that ended more than `retention` seconds ago, and return the dropped tables."""


def format_uids(uids: Sequence[int]) -> str:
    """Return ascending UIDs as a short text: `3:7,9`."""
    runs = find_runs(uids)
    if len(runs) > RUNS_MAX:
        return f"{uids[0]}:{uids[-1]}"
    return ",".join([str(low) if low == high else f"{low}:{high}" for low, high in runs])


def make_change_event(action: str, actor: Actor, detail: str, *, mailbox: MailboxId | None = None) -> AuditEvent:
    """Return the event for a user's change of a way in or out: of a mailbox's owner, or else of the own account."""
    return AuditEvent(
        at=datetime.now(UTC),
        action=action,
        who=actor.address,
        protocol=actor.protocol,
        peer=actor.peer,
        session=actor.session,
        account=actor.account if mailbox is None else None,
        mailbox_id=mailbox,
        detail=detail[:_DETAIL_MAX],
    )


def make_sign_in_event(use: MasterUse, at: datetime) -> AuditEvent:
    """Return the event for a master's sign-in to an account."""
    return AuditEvent(
        at=at,
        action="sign in",
        who=use.master,
        protocol=use.protocol,
        peer=use.peer,
        email=use.address,
        detail=use.mechanism,
    )


def make_message_event(
    action: str, mailbox: MailboxId, uids: Sequence[int], actor: Actor, at: datetime, *, into: MailboxId | None = None
) -> AuditEvent:
    """Return the event for messages of a mailbox that were deleted, or moved `into` another."""
    return AuditEvent(
        at=at,
        action=action,
        who=actor.address,
        protocol=actor.protocol,
        peer=actor.peer,
        session=actor.session,
        mailbox_id=mailbox,
        target_id=into,
        uids=format_uids(uids),
        messages=len(uids),
    )
