"""Records the events of the change feed."""

from collections.abc import Callable

from twisted.internet.defer import Deferred

from sora.core.processes.events import FeedEvent

EVENT_TIMEOUT = 60.0


class EventRecorder:
    """A listener that records events and can wait for more."""

    def __init__(self) -> None:
        self.events: list[FeedEvent] = []
        self._waiting: Deferred[None] | None = None

    def __call__(self, event: FeedEvent) -> None:
        self.events.append(event)
        if self._waiting is not None:
            waiting, self._waiting = self._waiting, None
            waiting.callback(None)

    async def until(self, wanted: Callable[[FeedEvent], bool]) -> None:
        """Wait for an event; fail after `EVENT_TIMEOUT` seconds."""
        from twisted.internet import reactor

        while not any(wanted(event) for event in self.events):
            self._waiting = Deferred()
            await self._waiting.addTimeout(EVENT_TIMEOUT, reactor)
