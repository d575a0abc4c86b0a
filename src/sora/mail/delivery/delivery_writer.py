"""Writes the messages of a delivery to the store, and turns its answers into the outcomes of the recipients."""

from collections.abc import Sequence

import attrs
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from sora.core.errors import (
    NoSuchMailbox,
    OverQuota,
    OverQuotaForGood,
    SoraError,
    Temporary,
)
from sora.core.ids import MailboxId
from sora.core.mailbox.names import INBOX
from sora.mail.append import DeliveryBodies
from sora.mail.filing_decision import (
    DeliveryOutcome,
    DeliveryTarget,
    FilingDecision,
    HandledWithoutFiling,
)
from sora.mail.mailbox_rules import find_or_create_mailbox
from sora.mail.quota import QuotaWatch
from sora.storage.interfaces.mail_store import MailboxStore, MessageStore
from sora.storage.interfaces.model import InsertedMessage, MailboxByName, NewMailbox, NewMessage
from sora.storage.interfaces.outbox import NewOutgoing, OutgoingQueue

log = Logger()


@attrs.define
class DeliveryWriter:
    """Stores plain copies together, and each other decision in a transaction of its own."""

    _mailboxes: MailboxStore
    _messages: MessageStore
    _outbox: OutgoingQueue | None
    _quota_watch: QuotaWatch
    _refuses_for_good: bool

    async def store_plain_copies(
        self, copies: Sequence[tuple[DeliveryTarget, NewMessage]], bodies: DeliveryBodies
    ) -> dict[str, DeliveryOutcome]:
        """Insert one message for each recipient, all in one statement. Return the outcomes by full address."""
        results = await self._insert_messages([message for _, message in copies])
        outcomes: dict[str, DeliveryOutcome] = {}
        for (target, message), result in zip(copies, results, strict=True):
            if isinstance(result, NoSuchMailbox):
                result = await self._retry_into_inbox(target, message, result)
            bodies.record_outcome(message.body, result)
            self._check_quota_warnings(target, result)
            outcomes[target.full_address] = self._convert_outcome(result)
        return outcomes

    async def store_and_queue(
        self,
        target: DeliveryTarget,
        messages: list[NewMessage],
        outgoing: list[NewOutgoing],
        decision: FilingDecision,
        bodies: DeliveryBodies,
    ) -> DeliveryOutcome:
        """Store and queue all that was decided in one transaction; missing mailboxes are replaced by INBOX."""
        if not (messages or outgoing or decision.keys_to_remember) or self._outbox is None:
            return HandledWithoutFiling()
        used = [message.body for message in messages] + [mail.body for mail in outgoing if mail.body is not None]
        result: InsertedMessage | Exception | None = None
        for last in (False, True):
            try:
                stored = await self._outbox.insert_and_queue(messages, outgoing, decision.keys_to_remember)
                result = stored[0] if stored else None
                for message, outcome in zip(messages, stored, strict=True):
                    bodies.record_outcome(message.body, outcome)
                bodies.record_queued(used[len(messages) :])
                break
            except CancelledError:
                raise
            except NoSuchMailbox as error:
                result = error
                if not last:
                    messages = await self._substitute_inbox(target, messages)
            except SoraError as error:
                result = error
                break
            except Exception as error:  # noqa: BLE001  a bug below may have committed: the bodies must be settled as unknown
                log.failure("applying the result of a filter failed unexpectedly", event="decision-broke")
                result = error
                break
        if isinstance(result, Exception):
            for body in used:
                bodies.record_outcome(body, result)
            return self._convert_outcome(result)
        if result is None:
            return HandledWithoutFiling()
        self._check_quota_warnings(target, result)
        return result

    async def queue_messages(self, outgoing: Sequence[NewOutgoing], bodies: DeliveryBodies) -> None:
        """Queue messages that belong to no recipient's decision. Raises temporary errors."""
        if self._outbox is not None:
            # After an error it is unknown whether the bodies are in use.
            bodies.record_queued([mail.body for mail in outgoing if mail.body is not None])
            await self._outbox.add(outgoing)

    async def _substitute_inbox(self, target: DeliveryTarget, messages: list[NewMessage]) -> list[NewMessage]:
        """Return the messages with INBOX in place of missing mailboxes, at most one copy of each body there."""
        present_names = {row.name for row in (await self._mailboxes.read_listing(target.recipient.account)).mailboxes}
        inbox = await self._find_or_create_inbox(target)
        moved: dict[tuple[object, int], NewMessage] = {}
        for message in messages:
            mailbox = message.mailbox
            is_missing = (
                mailbox.name not in present_names
                if isinstance(mailbox, MailboxByName)
                else mailbox == target.recipient.inbox
            )
            placed_message = attrs.evolve(message, mailbox=inbox) if is_missing else message
            mailbox_and_body = placed_message.mailbox, id(placed_message.body)
            # The last flags win (RFC 5232 3). Only the first copy is checked for a retry.
            moved[mailbox_and_body] = attrs.evolve(
                placed_message, retry_check=moved.get(mailbox_and_body, placed_message).retry_check
            )
        return list(moved.values())

    async def _insert_messages(self, messages: list[NewMessage]) -> list[InsertedMessage | Exception]:
        if not messages:
            return []
        try:
            return await self._messages.insert(messages)
        except CancelledError:
            raise
        except SoraError as error:
            return [error] * len(messages)
        except Exception as error:  # noqa: BLE001  a bug below may have committed: the bodies must be settled as unknown
            log.failure("inserting a delivered message failed unexpectedly", event="insert-broke")
            return [error] * len(messages)

    async def _retry_into_inbox(
        self, target: DeliveryTarget, message: NewMessage, error: NoSuchMailbox
    ) -> InsertedMessage | Exception:
        """Insert a message whose mailbox is missing into INBOX, which is created if necessary."""
        try:
            inbox = await self._find_or_create_inbox(target)
        except SoraError:
            return error
        return (await self._insert_messages([attrs.evolve(message, mailbox=inbox)]))[0]

    async def _find_or_create_inbox(self, target: DeliveryTarget) -> MailboxId:
        inbox = NewMailbox(INBOX, subscribed=True)
        return (await find_or_create_mailbox(self._mailboxes, target.recipient.account, inbox))[0].id

    def _check_quota_warnings(self, target: DeliveryTarget, result: InsertedMessage | Exception) -> None:
        if type(result) is InsertedMessage and result.quota_fill is not None:
            self._quota_watch.record_arrival(target.recipient.account, result.quota_fill)

    def _convert_outcome(self, outcome: InsertedMessage | Exception) -> DeliveryOutcome:
        if self._refuses_for_good and isinstance(outcome, OverQuota):
            return OverQuotaForGood(str(outcome))
        if isinstance(outcome, InsertedMessage | SoraError):
            return outcome
        log.error("storing a delivery failed: {error!r}", event="delivery-failed", error=outcome)
        return Temporary("internal error")
