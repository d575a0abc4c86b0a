"""Records what IMAP commands do in mailboxes that have an event script (RFC 6785).

The events are queued before the command is acknowledged; the script runs soon after. Changes by scripts are not
recorded, so that no script triggers another.
"""

from collections.abc import Callable, Sequence

from twisted.logger import Logger

from sora.aio import start
from sora.core.errors import SoraError
from sora.core.ids import MailboxId
from sora.core.mailbox import flags
from sora.core.mailbox.flags import FlagChangeMode
from sora.core.mailbox.version import MailboxVersion, find_positions
from sora.core.processes.events import EventScriptChanged, FeedEvent, FeedLost, FeedUrgency
from sora.storage.interfaces.mail_store import ChangeFeed
from sora.storage.interfaces.mailbox_events import EventCause, EventMessages, MailboxEventStore
from sora.storage.interfaces.model import FlagChange, InsertedMessage, StoredFlags, TransferResult

log = Logger()


class MailboxEventRecorder:
    """Records events for all sessions of a process, between `start` and `stop`."""

    def __init__(self, events: MailboxEventStore, feed: ChangeFeed, *, fallback_script: str = "") -> None:
        """`fallback_script`: the script of mailboxes that name none, if their owner has a script of that name."""
        self._events = events
        self._feed = feed
        self._fallback_script = fallback_script
        self._scripted_mailboxes: dict[MailboxId, bool] | None = None
        """The mailboxes that name a script; None if unknown, and then the store is asked each time."""
        self._unfollow: Callable[[], None] | None = None
        self._change_count = 0
        self._reloading: dict[MailboxId, int] = {}
        """The change number at which each mailbox's reloading began, so that an outdated answer is ignored."""

    # ------------------------------------------------------------ which mailboxes

    async def start(self) -> None:
        """Read which mailboxes name a script, and follow changes of this."""
        self._unfollow = self._feed.subscribe_to_all(self._on_feed_event, urgency=FeedUrgency.NEVER)
        await self._reload_all()

    def stop(self) -> None:
        """Stop following changes."""
        if self._unfollow is not None:
            self._unfollow()
            self._unfollow = None

    def _on_feed_event(self, event: FeedEvent) -> None:
        if isinstance(event, FeedLost):
            self._change_count += 1
            self._scripted_mailboxes = None
            start(self._reload_all())
        elif isinstance(event, EventScriptChanged):
            start(self.reload_mailbox(event.mailbox))

    async def _reload_all(self) -> None:
        changes = -1
        while changes != self._change_count:
            changes = self._change_count
            try:
                scripted_mailboxes = await self._events.find_scripted_mailboxes()
            except SoraError as error:
                log.warn(
                    "cannot read which mailboxes have event scripts: {error}", event="scripts-unknown", error=error
                )
                return
        self._scripted_mailboxes = dict(scripted_mailboxes)

    async def reload_mailbox(self, mailbox: MailboxId) -> None:
        """Read whether a mailbox names a script now."""
        self._change_count += 1
        look = self._reloading[mailbox] = self._change_count
        try:
            scripted_mailboxes = await self._events.find_scripted_mailboxes(mailbox)
        except SoraError as error:
            log.warn("cannot read whether a mailbox has an event script: {error}", event="script-unknown", error=error)
            self._scripted_mailboxes = None
            self._reloading.pop(mailbox, None)
            return
        if self._reloading.get(mailbox) != look:
            return
        del self._reloading[mailbox]
        if self._scripted_mailboxes is None:
            await self._reload_all()
            return
        self._scripted_mailboxes.pop(mailbox, None)
        if scripted_mailboxes.get(mailbox):
            self._scripted_mailboxes[mailbox] = True

    def may_have_script(self, mailbox: MailboxId) -> bool:
        """Return whether changes in a mailbox have to be recorded for a script."""
        if self._fallback_script or self._scripted_mailboxes is None:
            return True
        return mailbox in self._scripted_mailboxes or mailbox in self._reloading

    # ------------------------------------------------------------ what happened

    async def record_append(self, messages: Sequence[InsertedMessage], user: str) -> None:
        """Record new messages, all of one mailbox."""
        if self.may_have_script(messages[0].mailbox):
            uids = sorted(message.uid for message in messages)
            await self._queue_events(messages[0].mailbox, EventCause.APPEND, [EventMessages(tuple(uids))], user)

    async def record_copy(self, copied: TransferResult, user: str) -> None:
        """Record copied or moved messages."""
        if copied.target_uids and self.may_have_script(copied.mailbox):
            await self._queue_events(copied.mailbox, EventCause.COPY, [EventMessages(tuple(copied.target_uids))], user)

    async def record_flag_change(
        self,
        mailbox: MailboxId,
        before: MailboxVersion,
        changes: Sequence[FlagChange],
        results: Sequence[StoredFlags],
        *,
        user: str,
        own_seen: bool,
    ) -> None:
        """Record the messages whose flags a command has changed; `before` is the mailbox as the session knew it.

        `own_seen`: \\Seen belongs to the user, not to the messages.
        """
        touched: list[EventMessages] = []
        for change, result in zip(changes, results, strict=True):
            if result.is_changed:
                touched += _find_flag_changes(before, change, result, own_seen=own_seen)
        if touched:
            await self._queue_events(mailbox, EventCause.FLAG, touched, user)

    async def _queue_events(
        self, mailbox: MailboxId, cause: EventCause, touched: Sequence[EventMessages], user: str
    ) -> None:
        """Queue events. A failure is only logged, since the command has already succeeded."""
        try:
            await self._events.add(mailbox, cause, touched, user=user, fallback=self._fallback_script)
        except SoraError as error:
            log.error(
                "an event script will not run for a change by {user}: {error}",
                event="script-unheard",
                user=user,
                error=error,
            )


def _find_flag_changes(
    before: MailboxVersion, change: FlagChange, result: StoredFlags, *, own_seen: bool
) -> list[EventMessages]:
    """Return the messages whose flags differ from before, grouped by their changes."""
    now = result.columns
    uids_by_change: dict[tuple[str, str | None], list[int]] = {}
    every = change.change is FlagChangeMode.REPLACE
    # Other sessions may have changed flags meanwhile: only flags that this command names count as its changes.
    named = (-1 if every else change.flags) & (~flags.SEEN if own_seen else -1)
    keywords = {word.lower() for word in change.keywords}
    for uid, index, bits in zip(now.uids, find_positions(before.uids, now.uids), now.flags, strict=True):
        words = now.keywords.get(uid, ())
        other = (bits ^ (before.flags[index] if index >= 0 else 0)) & named
        differing = set(words) ^ set(before.keywords.get(uid, ()) if index >= 0 else ())
        if differing and not every:
            differing = {word for word in differing if word.lower() in keywords}
        if other or differing:
            present = None if own_seen else flags.join_flags(bits, words)
            uids_by_change.setdefault((flags.join_flags(other, sorted(differing)), present), []).append(uid)
    return [EventMessages(tuple(uids), changed, present) for (changed, present), uids in uids_by_change.items()]
