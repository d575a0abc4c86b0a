"""Decides when a receiver of webhooks gets its next request, and when a failed event is repeated. It does no I/O.

The principle: a failure does not say whether the receiver is down, is overloaded, or refuses just that event. So the
rules go by what happens before and after it.

| the receiver        | is recognised by                     | gets                    | its failed event waits     |
|---------------------|--------------------------------------|-------------------------|----------------------------|
| refuses some events | successes between the failures       | four requests at once   | ever longer, up to an hour |
| may be down         | five new events that fail in a row   | one probe after a pause | only behind the due events |
| works again         | a success after failures             | four requests at once   | no longer                  |
| is overloaded       | the success of a repeated event      | four requests at once   | for a short time           |
| asks for a pause    | a 429, or a 503 while it may be down | nothing for Retry-After | for Retry-After            |

A failed event also waits for its Retry-After with any other status.
"""

import math
from collections import deque
from http import HTTPStatus
from typing import Final

from sora.jobs.worker import compute_backoff
from sora.relay.webhook_client import WebhookFailure
from sora.storage.interfaces.webhooks import RETRY_PAUSE_MAX, WebhookEvent, WebhookReceiver, WebhookRetry

PROBING_FROM: Final = 5
FIRST_PAUSE: Final = 5.0
SHORTEST_HOLD: Final = 1.0
"""Seconds without a request after a 429, and before the first probe."""
PROBE_PAUSE_MAX: Final = 30.0
_REFUSALS_KEPT: Final = 16
_SHORT_PAUSES: Final = 50
"""Failures that get a short pause after a receiver has shown that it is overloaded."""


def compute_wait(receiver: WebhookReceiver) -> float:
    """Return the seconds until a receiver should get its next request; at most 0 if that is now."""
    if receiver.is_paused or receiver.due_in is None:
        return math.inf
    wait = max(receiver.due_in, receiver.held_for)
    if receiver.failures < PROBING_FROM:
        return wait
    pause = min(SHORTEST_HOLD * 2.0 ** min(receiver.failures - PROBING_FROM, 20), PROBE_PAUSE_MAX)
    return max(wait, pause - receiver.failure_age)


class _ReceiverOutage:
    """The failures since a receiver's last success. The next success makes the events due that they have postponed."""

    def __init__(self) -> None:
        self.began_elsewhere = False
        """Whether another node, or this one before a restart, has seen failures. Their events are unknown."""
        self.postponed: set[str] = set()
        self._failed: set[str] = set()

    def add_failure(self, event: WebhookEvent) -> None:
        """Remember a failed event."""
        # An event that had failed before the outage may be refused for itself, and must then keep its growing pause.
        # So it takes two failures in the outage.
        if not event.attempts or event.id in self._failed:
            self.postponed.add(event.id)
        self._failed.add(event.id)


class WebhookRetryPlanner:
    """Plans the retries for one receiver from the outcomes that this node has seen. Losing it only changes pauses."""

    def __init__(self) -> None:
        self.failures = 0
        """Failures in a row: of new events up to `PROBING_FROM`, and then of probes."""
        self.backlog = 0
        """The number of the receiver's waiting events, as last measured."""
        self.refused: deque[str] = deque(maxlen=_REFUSALS_KEPT)
        """The ids of the events that failed last, the latest at the end."""
        self._outage = _ReceiverOutage()
        self._short_pauses_left = 0

    @property
    def is_probing(self) -> bool:
        """Whether the receiver may be down, and gets only single requests."""
        return self.failures >= PROBING_FROM

    def adopt_failures(self, stored: int) -> None:
        """Continue with the count of the database, which other nodes and `webhooks set` also change."""
        self._outage.began_elsewhere |= stored > self.failures
        self.failures = stored

    def end_outage(self, accepted: WebhookEvent) -> set[str] | None:
        """Take note of a success, and return the ids of the events that are due at once; None: all."""
        self.failures = 0
        if accepted.attempts:
            self._short_pauses_left = _SHORT_PAUSES
        outage, self._outage = self._outage, _ReceiverOutage()
        return None if outage.began_elsewhere else outage.postponed

    def plan_retry(self, event: WebhookEvent, failure: WebhookFailure, *, is_probe: bool) -> WebhookRetry:
        """Take note of a failure, and return how long the event and the receiver's other events must wait."""
        is_limited = failure.status == HTTPStatus.TOO_MANY_REQUESTS
        if is_probe:
            self.failures += 1
        elif is_limited or not event.attempts:
            # A receiver may refuse one event for good, so repetitions do not count. Requests that were already
            # running must not lengthen the pause before the first probe.
            self.failures = min(self.failures + 1, PROBING_FROM)
        if is_probe or not is_limited:
            self.refused.append(event.id)

        retry_after = min(failure.retry_after, RETRY_PAUSE_MAX)
        if is_limited:
            return WebhookRetry(event.id, event.attempts, retry_after, failure.text, max(retry_after, SHORTEST_HOLD))
        hold = retry_after if failure.status == HTTPStatus.SERVICE_UNAVAILABLE and self.is_probing else 0.0
        if is_probe:
            return WebhookRetry(event.id, event.attempts, retry_after, failure.text, hold)
        if not retry_after:
            self._outage.add_failure(event)
        attempts = event.attempts + 1
        return WebhookRetry(event.id, attempts, max(retry_after, self._choose_pause(attempts)), failure.text, hold)

    def _choose_pause(self, attempts: int) -> float:
        if not self._short_pauses_left:
            return compute_backoff(attempts, FIRST_PAUSE, RETRY_PAUSE_MAX)
        # An overloaded receiver gets some requests each second, whatever the size of its backlog.
        self._short_pauses_left -= 1
        return compute_backoff(attempts, FIRST_PAUSE, min(FIRST_PAUSE + self.backlog / 2, RETRY_PAUSE_MAX))
