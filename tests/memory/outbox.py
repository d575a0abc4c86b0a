"""The outgoing queue in memory."""

import json
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from datetime import UTC, datetime, timedelta

import attrs

from sora.core.events import OUTGOING_QUEUE
from sora.core.ids import BodyId, MailboxId
from sora.storage.interfaces.deleted_mail import DELETED_MAIL_OWNER
from sora.storage.interfaces.forwards import MemberCopy
from sora.storage.interfaces.model import InsertedMessage, NewMessage
from sora.storage.interfaces.outbox import (
    RELAY_DESTINATION,
    TRAINING_REASONS,
    Destination,
    DsnOptions,
    NewOutgoing,
    OutboxState,
    OutgoingMessage,
    OutgoingQuery,
    OutgoingReason,
    QueueBacklog,
    RememberedKey,
    get_destination,
)
from sora.storage.interfaces.submissions import NewSubmission, RecipientOutcome
from tests.memory.messages import MemoryMessages
from tests.memory.state import MemoryState, StoredMailbox, StoredMessage, returns_fired_deferred
from tests.memory.undo import undo_on_error


class FailingDestinations:
    """The destinations whose deliveries fail."""

    def __init__(self, clock: Callable[[], float]) -> None:
        """`clock` returns seconds since 1970."""
        self._clock = clock
        self._failing: dict[str, Destination] = {}

    def record_failure(self, name: str, error: str | None, pauses: Sequence[float]) -> None:
        """Record a failure and pause the destination. Without an error, forget its failures.

        `pauses` are the seconds after the first failure, the second and so on; the last one repeats.
        """
        if error is None:
            self._failing.pop(name, None)
            return
        now = self._clock()
        before = self._failing.get(name)
        failures = 1 if before is None else before.failures + 1
        until = now + pauses[min(failures, len(pauses)) - 1]
        since = datetime.fromtimestamp(now, UTC) if before is None else before.failing_since
        self._failing[name] = Destination(name, 0, failures, since, datetime.fromtimestamp(until, UTC), error)

    def resume(self, recipients: Iterable[str]) -> None:
        """Forget the failures of the destinations of some recipients."""
        for recipient in recipients:
            self._failing.pop(get_destination(recipient), None)

    def record_success(self, recipients: Iterable[str]) -> None:
        """Forget the failures of destinations that accepted mail, and those of the relay."""
        self.resume(recipients)
        self._failing.pop(RELAY_DESTINATION, None)

    def list_paused(self) -> set[str]:
        """Return the destinations that are paused now."""
        now = datetime.fromtimestamp(self._clock(), UTC)
        return {
            name
            for name, failing in self._failing.items()
            if name != RELAY_DESTINATION and failing.paused_until and failing.paused_until > now
        }

    def list_destinations(self, recipients: Iterable[str], limit: int) -> list[Destination]:
        """Return the result of `OutgoingQueue.list_destinations`; `recipients` are those of all waiting messages."""
        waiting = Counter(map(get_destination, recipients))
        destinations = [
            attrs.evolve(destination, waiting=waiting.pop(name, 0)) for name, destination in self._failing.items()
        ]
        destinations += [Destination(name, count) for name, count in waiting.items()]
        return sorted(
            destinations,
            key=lambda destination: (
                not destination.failures,
                destination.name != RELAY_DESTINATION,
                -destination.waiting,
                destination.name,
            ),
        )[:limit]


class MemoryOutbox:
    """`OutgoingQueue` in memory."""

    def __init__(self, state: MemoryState, messages: MemoryMessages) -> None:
        self._state = state
        self._messages = messages
        self._rows: dict[int, OutgoingMessage] = {}
        self._leases: dict[int, float] = {}
        self._failed_at: dict[int, float] = {}
        state.list_queued_bodies = self._list_bodies
        state.queue_spam_training = self._queue_spam_training
        self._teaches = False
        self._failing = FailingDestinations(state.seconds)
        self._submissions: dict[int, int] = {}
        """The submission of each message."""
        self.on_outcome: Callable[[int, str, RecipientOutcome, str], None] = lambda id, recipient, outcome, reply: None
        """Called with the outcome of a submission for one recipient."""
        self.on_cleaning: Callable[[float], None] = lambda seconds: None
        """Called with the age at which submissions are deleted."""

    @returns_fired_deferred
    def set_training(self, wanted: bool) -> None:
        self._teaches = wanted

    def _queue_spam_training(self, source: StoredMailbox, target: StoredMailbox, message: StoredMessage) -> None:
        spam = target.special_use == "\\Junk"
        if (
            not self._teaches
            or source.account == DELETED_MAIL_OWNER
            or spam == (source.special_use == "\\Junk")
            or target.special_use == "\\Trash"
        ):
            return
        reason = OutgoingReason.SPAM if spam else OutgoingReason.HAM
        now, number = self._state.now(), self._state.take_number("outgoing")
        self._rows[number] = OutgoingMessage(
            id=number,
            account=source.account,
            reason=reason,
            sender="",
            recipient=reason.value,
            head=message.trace,
            body=message.body.ref,
            dsn_options=DsnOptions(),
            state=OutboxState.PENDING,
            attempts=0,
            created_at=now,
            next_at=now,
            expires_at=None,
        )
        self._state.announce((OUTGOING_QUEUE, 0))

    def _list_bodies(self) -> set[BodyId]:
        return {row.body.id for row in self._rows.values() if row.body is not None}

    @returns_fired_deferred
    def insert_and_queue(
        self, messages: Sequence[NewMessage], outgoing: Sequence[NewOutgoing], remember: Sequence[RememberedKey] = ()
    ) -> list[InsertedMessage]:
        modseqs: dict[MailboxId, int] = {}
        targets = [self._messages.find_target(message.mailbox) for message in messages]
        with undo_on_error(self._state, *targets):
            done: list[InsertedMessage] = []
            for message in messages:
                if done and done[0].is_duplicate:
                    done.append(done[0])
                    continue
                done.append(self._messages.insert_one(message, modseqs))
        if not (done and done[0].is_duplicate):
            self._queue_messages(outgoing)
            for key in remember:
                self._remember_key(key)
        self._state.announce(*modseqs.items())
        return done

    @returns_fired_deferred
    def add(self, outgoing: Sequence[NewOutgoing]) -> None:
        self._queue_messages(outgoing)

    def _remember_key(self, one: RememberedKey) -> bool:
        """Remember a key; return whether it was new."""
        now, place = self._state.seconds(), (one.account, one.key)
        new = self._state.remembered_keys.get(place, 0.0) <= now
        if new or one.renews:
            self._state.remembered_keys[place] = now + one.seconds
        return new

    def _queue_messages(self, outgoing: Sequence[NewOutgoing]) -> None:
        before = len(self._rows)
        self._insert_rows(outgoing)
        if len(self._rows) > before:
            self._state.announce((OUTGOING_QUEUE, 0))

    def _insert_rows(self, outgoing: Sequence[NewOutgoing]) -> None:
        now = self._state.now()
        for new in outgoing:
            if new.once is not None and not self._remember_key(new.once):
                continue
            body = None if new.body is None else self._messages.store_body(new.body).ref
            number = self._state.take_number("outgoing")
            self._rows[number] = OutgoingMessage(
                id=number,
                account=new.account,
                reason=new.reason,
                sender=new.sender,
                recipient=new.recipient,
                head=new.head,
                body=body,
                dsn_options=new.dsn_options,
                state=OutboxState.PENDING,
                attempts=0,
                created_at=now,
                next_at=now,
                expires_at=None if new.lifetime is None else now + timedelta(seconds=new.lifetime),
                member_copy=new.member_copy and MemberCopy.decode(json.loads(new.member_copy.encode())),
            )

    def queue_receipts(self, receipts: Sequence[NewOutgoing]) -> list[int]:
        """Queue messages, and return the ids of those that were not sent before."""
        before = set(self._rows)
        self._queue_messages(receipts)
        return [id for id in self._rows if id not in before]

    def queue_submission(self, id: int, submission: NewSubmission, send_at: datetime) -> list[int]:
        """Queue the messages of a submission, and return their ids."""
        for address, dsn_options in submission.recipients:
            number = self._state.take_number("outgoing")
            self._submissions[number] = id
            self._rows[number] = OutgoingMessage(
                id=number,
                account=submission.account,
                reason=OutgoingReason.SUBMISSION,
                sender=submission.sender,
                recipient=address,
                head=submission.head,
                body=self._state.bodies[submission.body].ref,
                dsn_options=dsn_options,
                state=OutboxState.PENDING,
                attempts=0,
                created_at=send_at,
                next_at=send_at,
                expires_at=None,
                skip=submission.skip,
            )
        self._state.announce((OUTGOING_QUEUE, 0))
        return [number for number, owner in self._submissions.items() if owner == id]

    def withdraw(self, submission: int, count: int) -> bool:
        """Delete the messages of a submission; return False if one of them has been claimed or is missing."""
        rows = [id for id, owner in self._submissions.items() if owner == submission and id in self._rows]
        if len(rows) < count or any(id in self._leases for id in rows):
            return False
        return all(self._delete_row(id) for id in rows)

    def _report_outcome(self, id: int, outcome: RecipientOutcome, reply: str) -> None:
        if id in self._submissions and id in self._rows:
            self.on_outcome(self._submissions[id], self._rows[id].recipient, outcome, reply)

    @returns_fired_deferred
    def find_next_due(self) -> float | None:
        now = self._state.now()
        waits = [
            (row.next_at - now).total_seconds()
            for row in self._rows.values()
            if row.next_at > now and row.state is not OutboxState.FAILED
        ]
        return min(waits, default=None)

    @returns_fired_deferred
    def claim(
        self, limit: int, lease: float, *, busy: Collection[str] = (), training_only: bool = False
    ) -> list[OutgoingMessage]:
        now, paused = self._state.seconds(), self._failing.list_paused()
        due = [
            row
            for row in self._rows.values()
            if row.state is not OutboxState.FAILED
            and row.next_at.timestamp() <= now
            and self._leases.get(row.id, 0.0) <= now
            and get_destination(row.recipient) not in busy
            and (row.member_copy or get_destination(row.recipient) not in paused)
            and (row.reason in TRAINING_REASONS or row.member_copy or not training_only)
        ]
        due.sort(key=lambda row: (row.next_at, row.id))
        for message in due[:limit]:
            message.state = OutboxState.PROCESSING
            self._leases[message.id] = now + lease
        return [self._copy_row(row) for row in due[:limit]]

    def _copy_row(self, row: OutgoingMessage) -> OutgoingMessage:
        """Return a copy of a row with its present state, which depends on the lease."""
        copy = attrs.evolve(row)
        if row.body is not None:
            copy.body = self._state.bodies[row.body.id].ref
        if row.state is OutboxState.PROCESSING and self._leases.get(row.id, 0.0) <= self._state.seconds():
            copy.state = OutboxState.PENDING
        return copy

    def _delete_row(self, id: int) -> bool:
        self._leases.pop(id, None)
        self._failed_at.pop(id, None)
        return self._rows.pop(id, None) is not None

    @returns_fired_deferred
    def extend(self, ids: Sequence[int], lease: float) -> None:
        for id in set(ids) & set(self._leases):
            self._leases[id] = self._state.seconds() + lease

    @returns_fired_deferred
    def release(self, ids: Sequence[int], seconds: float = 0.0, *, error: str | None = None) -> None:
        for id in ids:
            message = self._rows.get(id)
            if message is not None and message.state is not OutboxState.FAILED:
                message.state, message.error = OutboxState.PENDING, error or message.error
                message.next_at = max(message.next_at, self._state.now() + timedelta(seconds=seconds))
                self._leases.pop(id, None)

    @returns_fired_deferred
    def record_sent(self, ids: Sequence[int], *, reply: str = "") -> None:
        for id in ids:
            self._report_outcome(id, RecipientOutcome.SENT, reply)
        self._failing.record_success([self._rows[id].recipient for id in ids if id in self._rows])
        for id in ids:
            self._delete_row(id)

    @returns_fired_deferred
    def postpone(self, id: int, error: str, seconds: float, *, pauses: Sequence[float] = ()) -> None:
        message = self._rows.get(id)
        if message is None or message.state is OutboxState.FAILED:
            return
        message.state, message.error, message.attempts = (
            OutboxState.PENDING,
            error,
            message.attempts + 1,
        )
        message.tried_at = message.tried_at or self._state.now()
        message.next_at = self._state.now() + timedelta(seconds=seconds)
        self._leases.pop(id, None)
        self._report_outcome(id, RecipientOutcome.QUEUED, error)
        if pauses:
            self._failing.record_failure(get_destination(message.recipient), error, pauses)

    @returns_fired_deferred
    def record_relay_state(self, error: str | None, seconds: float = 0.0) -> None:
        self._failing.record_failure(RELAY_DESTINATION, error, (seconds,))

    @returns_fired_deferred
    def list_destinations(self, limit: int = 1_000) -> list[Destination]:
        waiting = [row.recipient for row in self._rows.values() if row.state is not OutboxState.FAILED]
        return self._failing.list_destinations(waiting, limit)

    @returns_fired_deferred
    def give_up(self, id: int, error: str, report: NewOutgoing | None = None) -> None:
        message = self._rows.get(id)
        if message is None or message.state is OutboxState.FAILED:
            return
        message.state, message.error, message.attempts = (
            OutboxState.FAILED,
            error,
            message.attempts + 1,
        )
        self._leases.pop(id, None)
        self._failed_at[id] = self._state.seconds()
        self._report_outcome(id, RecipientOutcome.FAILED, error)
        if report is not None:
            self._queue_messages([report])

    @returns_fired_deferred
    def list_messages(
        self, *, state: OutboxState | None = None, after: int = 0, limit: int = 100
    ) -> list[OutgoingMessage]:
        shown = [self._copy_row(row) for id, row in sorted(self._rows.items()) if id > after]
        return [row for row in shown if state is None or row.state is state][:limit]

    @returns_fired_deferred
    def search_messages(self, sought: OutgoingQuery, *, limit: int) -> list[OutgoingMessage]:
        def is_sought(row: OutgoingMessage) -> bool:
            owner = None if row.account is None else self._state.accounts.get(row.account)
            is_forwarded = row.reason is OutgoingReason.REDIRECT and owner is not None and owner.id == sought.forwarder
            return (
                (sought.sender or row.sender).lower() == row.sender.lower()
                and (is_forwarded or (sought.recipient or row.recipient).lower() == row.recipient.lower())
                and (sought.domain is None or (owner is not None and owner.address.endswith(f"@{sought.domain}")))
            )

        return [self._copy_row(row) for _, row in sorted(self._rows.items(), reverse=True) if is_sought(row)][:limit]

    @returns_fired_deferred
    def find_message(self, id: int) -> OutgoingMessage | None:
        return self._copy_row(self._rows[id]) if id in self._rows else None

    @returns_fired_deferred
    def retry(self, ids: Sequence[int] | None) -> int:
        rows = [
            row for row in self._rows.values() if (row.state is OutboxState.FAILED if ids is None else row.id in ids)
        ]
        rows = [row for row in rows if self._copy_row(row).state is not OutboxState.PROCESSING]
        for message in rows:
            message.state, message.attempts = OutboxState.PENDING, 0
            message.next_at, message.expires_at = self._state.now(), None
            message.created_at, message.tried_at = message.next_at, None
            self._failed_at.pop(message.id, None)
        self._failing.resume([row.recipient for row in rows])
        if rows:
            self._state.announce((OUTGOING_QUEUE, 0))
        return len(rows)

    @returns_fired_deferred
    def delete(self, ids: Sequence[int]) -> int:
        for id in ids:
            self._report_outcome(id, RecipientOutcome.FAILED, "550 5.0.0 the message was deleted from the queue")
        return sum(self._delete_row(id) for id in dict.fromkeys(ids))

    @returns_fired_deferred
    def delete_expired(self, *, failed: float, submissions: float = math.inf) -> int:
        self.on_cleaning(submissions)
        now = self._state.seconds()
        old = [id for id, at in self._failed_at.items() if now - at > failed]
        self._state.remembered_keys = {
            place: until for place, until in self._state.remembered_keys.items() if until > now
        }
        return sum(self._delete_row(id) for id in old)

    @returns_fired_deferred
    def count_backlog(self) -> QueueBacklog:
        rows = [self._copy_row(row) for row in self._rows.values()]
        waiting = [row for row in rows if row.state is not OutboxState.FAILED]
        oldest = min((row.created_at for row in waiting), default=None)
        return QueueBacklog(
            pending=sum(row.state is OutboxState.PENDING for row in rows),
            processing=sum(row.state is OutboxState.PROCESSING for row in rows),
            failed=len(rows) - len(waiting),
            octets=sum(row.size for row in waiting),
            oldest=0.0
            if oldest is None
            else max(0.0, (datetime.fromtimestamp(self._state.seconds(), UTC) - oldest).total_seconds()),
        )
