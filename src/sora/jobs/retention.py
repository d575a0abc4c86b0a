"""Deletes what has reached its maximum age: messages in mailboxes, and daily records.

The principle: this job removes no message for good. It expunges old messages as a client would, so they can be restored
until `collect.py` removes their tombstones. A message expires only by a limit that the operator has set, and its age
counts from its arrival in the mailbox, not from its date. Each expiry is recorded in the audit trail.

Daily records have no such second step: a day that is deleted is gone.
"""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final

from twisted.internet.defer import CancelledError
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora.core.ids import MailboxId
from sora.jobs.worker import BackgroundWorker
from sora.storage.interfaces.node_settings import NodeSettings, find_longest_period
from sora.storage.postgres.mail.retention import MAILBOXES_MAX, ExpiryResult, MessageAgeLimits, PostgresRetention

log = Logger()
_INTERVAL: Final = 3_600.0
"""Maximum ages are in days, so an hour more does not matter."""


def find_careful_ages(own: MessageAgeLimits, others: Sequence[NodeSettings]) -> MessageAgeLimits:
    """Return limits by which a message expires only if it would on every node."""
    if not others:
        return own
    limits = [(own.max_age_restriction or math.inf, dict(own.mailbox_max_age))] + [
        (node.values.get("cleanup.max_age_restriction") or math.inf, node.values.get("cleanup.mailbox_max_age") or {})
        for node in others
    ]
    names = sorted({name for _, by_name in limits for name in by_name})
    ages = {name: max(min(general, by_name.get(name, math.inf)) for general, by_name in limits) for name in names}
    longest = max(general for general, _ in limits)
    return MessageAgeLimits(
        longest if longest < math.inf else None, tuple((name, age) for name, age in ages.items() if age < math.inf)
    )


class Expirer(BackgroundWorker):
    """Checks all mailboxes in limited steps, every `interval` seconds."""

    def __init__(
        self,
        retention: PostgresRetention,
        ages: MessageAgeLimits,
        *,
        clock: IReactorTime,
        interval: float = _INTERVAL,
        batch_size: int = 1_000,
    ) -> None:
        super().__init__("expire", clock=clock, interval=interval)
        self._retention = retention
        self._ages = ages
        self._batch_size = batch_size
        self._upto = MailboxId(0)
        self._is_pass_over = False
        self._single_steps = 0
        """How many mailboxes are still checked one by one, because a step for all of them has failed."""
        self._failed: set[str] = set()
        """The mailboxes that have failed in this pass."""

    async def step(self) -> bool:
        """Check the next mailboxes."""
        if not await self.may_expire():
            return False
        ages = find_careful_ages(self._ages, await self.list_other_nodes())
        if self._single_steps:
            await self._expire_next_mailbox(ages)
        else:
            try:
                self._advance(await self._retention.expire(ages, after=self._upto, limit=self._batch_size))
            except CancelledError:
                raise
            except Exception:  # noqa: BLE001 - the error comes again, and then its mailbox is known
                self._single_steps = MAILBOXES_MAX
        if self._single_steps or not self._is_pass_over:
            return True
        await self.guard.forget([item for item in await self.guard.list_due(MAILBOXES_MAX) if item not in self._failed])
        self._failed.clear()
        return False

    async def _expire_next_mailbox(self, ages: MessageAgeLimits) -> None:
        async def expire() -> None:
            self._advance(await self._retention.expire(ages, after=self._upto, limit=self._batch_size, mailboxes=1))

        mailbox = await self._retention.find_next_mailbox(self._upto)
        self._single_steps = 0 if mailbox is None else self._single_steps - 1
        if mailbox is None:
            self._advance(ExpiryResult(0, None))
        elif not await self.guard.attempt([item := f"mailbox {mailbox}"], expire):
            self._failed.add(item)
            self._advance(ExpiryResult(0, mailbox))

    def _advance(self, done: ExpiryResult) -> None:
        if done.messages:
            log.info(
                "expire: {count} messages were expunged because of their age", event="expired", count=done.messages
            )
        self._upto = MailboxId(0) if done.upto is None else done.upto
        self._is_pass_over = done.upto is None


RecordExpirer = Callable[[float], Awaitable[list[str]]]
"""Deletes days that ended more than the given seconds ago, and returns them. Only one node does so."""


class DayKeeper(BackgroundWorker):
    """Deletes each kind of record after its retention time."""

    def __init__(
        self,
        records: Mapping[str, tuple[RecordExpirer, str, float]],
        *,
        clock: IReactorTime,
        interval: float = _INTERVAL,
    ) -> None:
        """`records`: by name, the function that deletes old days, and the name and the seconds of its setting."""
        super().__init__("days", clock=clock, interval=interval)
        self._records = records

    async def step(self) -> bool:
        """Check all kinds of records once."""
        if not await self.may_expire():
            return False
        for name in self._records:
            await self.guard.attempt([name], partial(self._delete_days, name))
        return False

    async def _delete_days(self, name: str) -> None:
        expire, setting, own = self._records[name]
        retention = find_longest_period(await self.list_other_nodes(), setting, own)
        if dropped := await expire(retention):
            log.info("{what}: {count} old days were deleted", event="days-forgotten", what=name, count=len(dropped))
