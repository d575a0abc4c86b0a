"""The listeners of a change feed by mailbox, for all implementations of the feed."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from twisted.logger import Logger

from sora.core.ids import MailboxId
from sora.core.processes.events import FeedEvent, FeedLost, FeedUrgency, is_message_change
from sora.storage.postgres.feed.notices import decode_notice

Listener = Callable[[FeedEvent], None]
NoticeForwarder = Callable[[Sequence[int], FeedEvent], None]
_ALL: Final = "all"
_ALL_EXCEPT_MESSAGES: Final = "all except messages"


class FeedListeners:
    """The listeners of this process."""

    log = Logger()

    def __init__(self) -> None:
        self._listeners: dict[MailboxId | str, list[Listener]] = {}
        """Listeners by mailbox, and those for all mailboxes: `_ALL`, or `_ALL_EXCEPT_MESSAGES`."""
        self._forward: NoticeForwarder | None = None

    def subscribe(self, mailbox: MailboxId, listener: Listener) -> Callable[[], None]:
        """Call `listener` for each change of a mailbox and when the feed is lost."""
        return self._listen_to(mailbox, listener)

    def subscribe_to_all(self, listener: Listener, *, urgency: FeedUrgency = FeedUrgency.AT_ONCE) -> Callable[[], None]:
        """Call `listener` for each change of any mailbox and when the feed is lost."""
        return self._listen_to(_ALL_EXCEPT_MESSAGES if urgency is FeedUrgency.NEVER else _ALL, listener)

    def _listen_to(self, what: MailboxId | str, listener: Listener) -> Callable[[], None]:
        self._listeners.setdefault(what, []).append(listener)

        def cancel() -> None:
            listeners = self._listeners.get(what)
            if listeners is not None and listener in listeners:
                listeners.remove(listener)
                if not listeners:
                    del self._listeners[what]

        return cancel

    def forward_notices(self, forward: NoticeForwarder) -> None:
        """Call `forward` for each event, together with its notice. `FeedLost` has an empty notice."""
        self._forward = forward

    def notify(self, *notice: int) -> None:
        """Decode the numbers of a notice, and give the event to its listeners."""
        feed_id, event = MailboxId(notice[0]), decode_notice(*notice)
        self._record_event(feed_id, event)
        listeners = [*self._listeners.get(feed_id, ()), *self._listeners.get(_ALL, ())]
        if not is_message_change(event):
            listeners += self._listeners.get(_ALL_EXCEPT_MESSAGES, ())
        for listener in listeners:
            self._call_listener(listener, event)
        if self._forward is not None:
            self._call_listener(partial(self._forward, notice), event)

    def _record_event(self, feed_id: MailboxId, event: FeedEvent) -> None:
        """Let a subclass record an event before any listener gets it."""

    def notify_lost(self) -> None:
        """Notify all listeners that changes may have been missed."""
        for listeners in list(self._listeners.values()):
            for listener in list(listeners):
                self._call_listener(listener, FeedLost())
        if self._forward is not None:
            self._call_listener(partial(self._forward, ()), FeedLost())

    def _call_listener(self, listener: Listener, event: FeedEvent) -> None:
        try:
            listener(event)
        except Exception:  # noqa: BLE001  a boundary: one listener's bug is not the others'
            self.log.failure("a listener of the change feed failed unexpectedly", event="listener-broke")
