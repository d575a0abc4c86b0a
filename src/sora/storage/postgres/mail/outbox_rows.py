"""The columns that the statements of `outbox.py` return for a queued message, and their reader."""

from datetime import datetime
from typing import Any, NamedTuple

from sora.core.ids import AccountId, BodyId
from sora.storage.interfaces.forwards import MemberCopy
from sora.storage.interfaces.holds import QueueHold
from sora.storage.interfaces.outbox import DsnOptions, OutboxState, OutgoingMessage, OutgoingReason
from sora.storage.postgres.rows import make_body_ref


class OutgoingColumns(NamedTuple):
    """A queued message. If it has no body, the last five columns are NULL."""

    id: int
    account_id: AccountId | None
    reason: str
    sender: str
    recipient: str
    head: memoryview
    wishes: dict[str, Any] | None
    state: str
    attempts: int
    created_at: datetime
    next_at: datetime
    expires_at: datetime | None
    error: str | None
    tried_at: datetime | None
    skip: int
    member_copy: Any
    body_id: BodyId | None
    hash: memoryview
    size: int
    object_key: str
    stored: bool


def make_outgoing(columns: tuple[Any, ...]) -> OutgoingMessage:
    """Return the message of a row that has the `OutgoingColumns`."""
    row = OutgoingColumns(*columns)
    body = (row.body_id, row.hash, row.size, row.object_key, row.stored)
    return OutgoingMessage(
        id=row.id,
        account=row.account_id,
        reason=OutgoingReason(row.reason),
        sender=row.sender,
        recipient=row.recipient,
        head=bytes(row.head),
        body=None if row.body_id is None else make_body_ref(body),
        dsn_options=DsnOptions(**(row.wishes or {})),
        state=OutboxState(row.state),
        attempts=row.attempts,
        created_at=row.created_at,
        next_at=row.next_at,
        expires_at=row.expires_at,
        error=row.error,
        hold=QueueHold.decode(row.error),
        tried_at=row.tried_at,
        skip=row.skip,
        member_copy=None if row.member_copy is None else MemberCopy.decode(row.member_copy),
    )
