"""Puts a message into INBOX when a quota is nearly used up.

The job follows the changes of mailboxes, so deliveries do nothing for it, and every way of storing mail counts.
"""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Final

import idna
from twisted.internet.interfaces import IReactorTime

from sora.core.errors import SoraError
from sora.core.ids import AccountId
from sora.jobs.changed_mailboxes import ChangedMailboxes
from sora.jobs.worker import BackgroundWorker
from sora.mail.storing.append import Appender
from sora.mime.notice import write_notice
from sora.storage.interfaces.mail_store import ChangeFeed, MessageStore
from sora.storage.interfaces.model import NewMessage, RecentChanges
from sora.storage.interfaces.quotas import QuotaReading, QuotaStore

INTERVAL: Final = 15.0
PAGE_SIZE: Final = 500
"""Accounts that one statement examines."""
MARGIN: Final = 5
"""Percent by which the usage must fall below a threshold until it can be reached anew."""


class QuotaNotifier(BackgroundWorker):
    """Tells once of each threshold that a quota reaches, however many nodes run the job."""

    def __init__(
        self,
        quotas: QuotaStore,
        messages: MessageStore,
        appender: Appender,
        *,
        thresholds: Sequence[int],
        clock: IReactorTime,
        feed: ChangeFeed,
    ) -> None:
        """`thresholds`: at least one percentage."""
        super().__init__("quota-notices", clock=clock, interval=INTERVAL)
        self._quotas = quotas
        self._messages = messages
        self._appender = appender
        self._thresholds = thresholds
        self._changes = ChangedMailboxes(feed, clock)
        self._waiting: set[AccountId] = set()
        """Accounts that are still to be examined."""

    def subscribe_to_feed(self) -> Callable[[], None]:
        """Follow the changes of all mailboxes."""
        return self._changes.subscribe()

    async def step(self) -> bool:
        """Examine the domains, and the accounts whose mail or limits have changed."""
        await self._changes.find_work(self._collect_accounts)
        waiting, failure = sorted(self._waiting), None
        for start in range(0, max(len(waiting), 1), PAGE_SIZE):
            page = waiting[start : start + PAGE_SIZE]
            readings = await self._quotas.list_readings(page, with_domains=not start, percent=min(self._thresholds))
            failed = set()
            for reading in readings:
                try:
                    await self._update_notice(reading)
                except SoraError as error:
                    # One account that takes no mail must not stop the others.
                    failure = error
                    failed.add(reading.owner)
            self._waiting -= set(page) - failed
        if failure is not None:
            raise failure
        return False

    async def _collect_accounts(self, changes: RecentChanges | None) -> None:
        self._waiting.update(await self._quotas.take_changed_accounts(None if changes is None else changes.mailboxes))

    async def _update_notice(self, reading: QuotaReading) -> None:
        told = reading.told_percent
        reached = max((one for one in self._thresholds if one <= reading.percent), default=0)
        if reached > told:
            if await self._quotas.change_told_percent(reading, told, reached):
                try:
                    await self._store_notice(reading)
                except SoraError:
                    await self._quotas.change_told_percent(reading, reached, told)
                    raise
        elif reading.percent < told - MARGIN or not reading.percent:
            await self._quotas.change_told_percent(reading, told, reached)

    async def _store_notice(self, reading: QuotaReading) -> None:
        raw = write_quota_notice(reading, datetime.now(UTC))
        scope = self._appender.find_dedup_scope(reading.reader, reading.reader_address)
        body = await self._appender.place_body(await self._appender.describe_message(raw), scope)
        [outcome] = await self._messages.insert([NewMessage(reading.inbox, body, ignores_quota=True)])
        await self._appender.finish_insertion(body, raw, [outcome])
        if isinstance(outcome, Exception):
            raise outcome


def write_quota_notice(reading: QuotaReading, now: datetime) -> bytes:
    """Return the message for the owner of a quota, or for an administrator."""
    kind = "domain" if reading.owner is None else "account"
    name = f"the {kind} {_decode_domain(reading.name)}"
    lines = [f"The mail of {name} takes {reading.percent} % of its quota:", ""]
    if reading.storage_max is not None:
        lines.append(f"* {_format_size(reading.storage)} of {_format_size(reading.storage_max)}")
    if reading.messages_max is not None:
        lines.append(f"* {reading.messages:,} of {reading.messages_max:,} messages")
    lines += ["", "New mail is refused if it does not fit.", ""]
    if reading.owner == reading.reader:
        lines.append("To make room, delete messages that you no longer need, and then empty Trash and Junk.")
        lines.append("Your administrator can also raise the quota.")
    else:
        lines.append("You get this message as an administrator. Raise the quota, or have old mail deleted.")
    return write_notice(
        sender=f"postmaster@{reading.reader_address.rpartition('@')[2]}",
        recipient=reading.reader_address,
        subject=f"{name[0].upper()}{name[1:]} is {reading.percent} % full",
        text="\n".join(lines) + "\n",
        now=now,
    )


def _decode_domain(name: str) -> str:
    """Return an address or a domain as people write it, without `xn--`."""
    local, at, domain = name.rpartition("@")
    try:
        return local + at + idna.decode(domain)
    except UnicodeError:
        return name


def _format_size(octets: int) -> str:
    for unit, size in (("GB", 2**30), ("MB", 2**20)):
        if octets >= size:
            return f"{octets / size:,.1f} {unit}"
    return f"{octets / 2**10:,.1f} KB"
