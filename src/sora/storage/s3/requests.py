"""Sends S3 requests: signs them, takes a slot of the scheduler for each attempt, and repeats them if necessary.

| the store                            | the request                                                             |
|--------------------------------------|-------------------------------------------------------------------------|
| makes no progress for `resend_after` | if it is a read, is sent a second time, and the first response counts   |
| makes no progress for `timeout`      | is repeated after a pause, up to `attempts_max` attempts                |
| answers with a temporary error       | the same                                                                |
| throttles it                         | is repeated after a pause, however often; the scheduler slows all down  |

A request is given up when its failed attempts and its pauses have used `deadline`. Time in the queue does not count,
so the circuit breaker has to end the waiting in an outage. It opens after `BREAKER_FAILURES` failures in a row, when
several reads hang and none makes progress, and when the store has throttled all requests for `deadline`.
"""

import hashlib
import math
import random
from base64 import b64encode
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import parse_qsl, quote, unquote, urljoin, urlsplit

import attrs
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.config.storage import S3Section
from sora.core.errors import ObjectStoreUnavailable, StoreInterrupted
from sora.core.toolkit.breaker import BreakerState, CircuitBreaker
from sora.observe import metrics, storage_metrics
from sora.observe.server_metrics import FAILURE, SUCCESS
from sora.storage.requester import Requester, SharedRequester, current_requester, make_separate_requester, start_for
from sora.storage.s3 import xml
from sora.storage.s3.address import make_base_url, uses_path_style
from sora.storage.s3.http import READING_METHODS, NameUnknown, NoAnswer, S3HttpClient
from sora.storage.s3.peculiarities import StorePeculiarities, StorePeculiarity
from sora.storage.s3.refusal import S3Failing, S3Refused, make_refusal
from sora.storage.s3.signing import S3Signer
from sora.storage.s3.stalls import RequestRace, ResendBudget
from sora.storage.scheduler import RequestScheduler, RequestSlot
from sora.transport.web_client import WebAnswer

log = Logger()

HASH_INLINE_MAX: Final = 1_048_576
"""Maximum octets of a payload that is hashed in the reactor's thread: SHA-256 takes 0.7 ms for each MiB."""
REDIRECTIONS_MAX: Final = 3
"""Maximum redirections of one attempt: AWS redirects once, for some hours after the creation of a bucket."""
RETRY_PAUSE: Final = 0.1
"""Maximum seconds before the first retry. The maximum doubles for each further one, up to `RETRY_PAUSE_MAX`."""
RETRY_PAUSE_MAX: Final = 5.0
THROTTLING_STOP_MAX: Final = 1.0
"""Seconds for which a throttled request stops the others, unless the store asks for more."""
WORKING_TIME: Final = 2.0
"""Seconds in which a store that works accepts some request, or sends a piece of an answer."""
LAST_ATTEMPT_MIN: Final = 1.0
"""Seconds that an attempt gets even if the pause before it has reached the deadline."""
HANG_SHARE: Final = 0.5
"""The share of `timeout` for which no read must have made progress before the store counts as hanging."""
BREAKER_FAILURES: Final = 8
"""Failed attempts in a row that open the circuit breaker, which then refuses all requests."""
BREAKER_PAUSE: Final = 5.0
"""Seconds until the circuit breaker allows a trial request. Each failed trial doubles them, up to the maximum."""
BREAKER_PAUSE_MAX: Final = 10.0
_MIB: Final = 1_048_576


class UploadMismatch(ObjectStoreUnavailable):
    """The response shows that the object store did not store the data that was sent."""

    code = "Mismatch"


@attrs.frozen
class RequestPayload:
    """The body of a request with its digests, which are computed once for all attempts."""

    data: bytes
    sha256: bytes
    md5: bytes

    @property
    def md5_base64(self) -> str:
        """The MD5 for the header Content-MD5."""
        return b64encode(self.md5).decode("ascii")

    @property
    def sha256_base64(self) -> str:
        """The SHA-256 for the header x-amz-checksum-sha256."""
        return b64encode(self.sha256).decode("ascii")


def _make_payload(data: bytes) -> RequestPayload:
    return RequestPayload(data, hashlib.sha256(data).digest(), hashlib.md5(data, usedforsecurity=False).digest())


EMPTY_PAYLOAD: Final = _make_payload(b"")

AnswerCheck = Callable[[WebAnswer], object]
"""Checks a response with a good status. Raises `UploadMismatch` if the operation has failed nevertheless."""


@attrs.define(kw_only=True)
class S3Request:
    """A request. `operation` is its name in metrics; `key` is the object's key with the configured prefix."""

    operation: str
    method: str
    key: str = ""
    query: dict[str, str] = attrs.field(factory=dict)
    headers: dict[str, str] = attrs.field(factory=dict)
    payload: RequestPayload = EMPTY_PAYLOAD
    good_statuses: tuple[int, ...] = (200,)
    check: AnswerCheck | None = None
    body_max: int = xml.ANSWER_MAX

    @property
    def is_repeatable(self) -> bool:
        """Whether repeating the request does no harm: True except for the start and the end of a multipart upload."""
        return self.method != "POST" or "delete" in self.query

    @property
    def is_read(self) -> bool:
        """Whether the request only reads."""
        return self.method in READING_METHODS


@attrs.define
class _Operation:
    """A request with all its attempts. Times are in seconds."""

    request: S3Request
    requester: Requester | SharedRequester
    timeout: float
    deadline: float
    spent: float = 0.0
    """The part of the deadline that attempts and pauses have used."""
    troubles: list[Exception] = attrs.Factory(list)
    """Why the attempts have failed."""
    was_resent: bool = False

    @property
    def attempt_timeout(self) -> float:
        """How long the next attempt may make no progress."""
        return min(self.timeout, max(self.deadline - self.spent, min(LAST_ATTEMPT_MIN, self.deadline)))

    @property
    def pause_max(self) -> float:
        """The longest pause after the present attempt."""
        return min(RETRY_PAUSE_MAX, RETRY_PAUSE * 2.0 ** min(len(self.troubles), 30))


@attrs.define
class _DirectionHealth:
    """The state of the store for reads, or for writes."""

    breaker: CircuitBreaker
    throttled_since: float = math.inf
    """Since when no request has been accepted; infinite if the last one was."""
    throttled_at: float = -math.inf
    accepted_at: float = -math.inf


class S3Requests:
    """Sends requests to one bucket.

    Writes cannot block reads: they get only some of the slots, and have a circuit breaker of their own.

    A breaker must not open for a store that works. So a stall or a 503 counts against it only after the store has had
    time to accept another request, and has accepted none.
    """

    def __init__(self, settings: S3Section, reactor: Reactor) -> None:
        self._settings = settings
        self._reactor = reactor
        self._http = S3HttpClient(settings, reactor)
        self._signer = S3Signer(settings, reactor)
        self._scheduler = RequestScheduler(settings.max_connections, reactor)
        self._resends = ResendBudget(settings.resend_percent)
        self._base = make_base_url(settings)
        self._is_base_proven = uses_path_style(settings)
        """Whether a successful response has shown that `_base` is the bucket's URL."""
        self._tries_path = False
        """Whether the bucket is named in the path, because its own host name has failed."""
        self._has_answered = False
        self._last_trouble: Exception | None = None
        """Why the latest failed attempt of any request has failed."""
        self.peculiarities = StorePeculiarities()
        self._reads, self._writes = (
            _DirectionHealth(
                CircuitBreaker(
                    clock=reactor.seconds,
                    failures_max=BREAKER_FAILURES,
                    pause=BREAKER_PAUSE,
                    pause_max=BREAKER_PAUSE_MAX,
                )
            )
            for _ in range(2)
        )

    @property
    def is_resting(self) -> bool:
        """Whether the circuit breaker for reads or for writes is open."""
        return any(health.breaker.state is not BreakerState.CLOSED for health in (self._reads, self._writes))

    async def close(self) -> None:
        """Close unused connections; callers must cancel their running requests."""
        self._http.close()

    async def make_payload(self, data: bytes) -> RequestPayload:
        """Compute the digests of a body."""
        if len(data) <= HASH_INLINE_MAX:
            return _make_payload(data)
        return await aio.run_in_thread(self._reactor, self._reactor.getThreadPool(), _make_payload, data)

    async def send(self, request: S3Request) -> WebAnswer:
        """Send a request and return a response whose status is in `request.good_statuses`.

        Raises `S3Refused` for a final error, and `ObjectStoreUnavailable` after the last attempt, at the
        deadline, and at once while the circuit breaker is open. That is a `StoreInterrupted` if waiting may help.
        """
        extra = len(request.payload.data) / _MIB
        settings, since = self._settings, self._reactor.seconds()
        try:
            return await self._send_until_answered(
                _Operation(request, current_requester.get(), settings.timeout + extra, settings.deadline + extra)
            )
        finally:
            took = self._reactor.seconds() - since
            metrics.S3_SECONDS.labels(request.operation).observe(took)
            storage_metrics.S3_OPERATION_SECONDS.labels(request.operation.upper()).observe(took)

    def _describe_request(self, request: S3Request) -> str:
        """Return the name of a request and its store for messages."""
        return f"S3 {request.operation} at {self._settings.url}"

    def _make_error(self, text: str, trouble: Exception | None) -> ObjectStoreUnavailable:
        """Return the error for a request that is given up. `trouble` is why the last attempt has failed."""
        if isinstance(trouble, S3Failing):
            return StoreInterrupted(text, is_throttled=trouble.throttled, retry_after=trouble.wait)
        if isinstance(trouble, UploadMismatch) or (isinstance(trouble, NoAnswer) and trouble.is_lasting):
            return ObjectStoreUnavailable(text)
        return StoreInterrupted(text, has_answered=self._has_answered)

    async def _send_until_answered(self, operation: _Operation) -> WebAnswer:
        mended: set[str] = set()
        while True:
            # A lookup of credentials that hangs must not hold a slot.
            credentials = await self._signer.credentials()
            try:
                is_repeated = bool(operation.troubles or mended)
                slot = await self._scheduler.take_slot(is_write=not operation.request.is_read, is_repeated=is_repeated)
                return await self._start_attempt(operation, slot, credentials)
            except S3Refused as error:
                remedy = self._find_remedy(error)
                if remedy is None or remedy in mended:
                    raise
                mended.add(remedy)
            except (NoAnswer, UploadMismatch, S3Failing) as error:
                if isinstance(error, NameUnknown) and self._seek_by_path():
                    operation.troubles.append(error)
                else:
                    await aio.sleep(self._reactor, self._plan_retry(operation, error))

    def _plan_retry(self, operation: _Operation, error: Exception) -> float:
        """Record a failed attempt and return the seconds until the next one. Raises if the request is given up."""
        pause = max(operation.pause_max * random.random(), error.wait if isinstance(error, S3Failing) else 0.0)  # noqa: S311
        operation.troubles.append(error)
        name = self._describe_request(operation.request)
        if sum(not _asks_to_slow_down(trouble) for trouble in operation.troubles) >= self._settings.attempts_max:
            raise self._make_error(f"{name}: {error} ({len(operation.troubles)} attempts)", error) from error
        if isinstance(error, S3Failing) and error.wait > operation.deadline:
            raise self._make_error(f"{name}: {error}; it asks to wait {error.wait:.0f} s", error) from error
        if operation.spent >= operation.deadline:
            text = f"{name}: no success in {operation.deadline:.0f} s; the last error: {error}"
            raise self._make_error(text, error) from error
        log.debug(
            "S3 {operation}: {reason}; trying again",
            event="s3-again",
            operation=operation.request.operation,
            reason=error,
        )
        pause = min(pause, operation.deadline - operation.spent)
        operation.spent += pause
        return pause

    def _start_attempt(self, operation: _Operation, slot: RequestSlot, credentials: Any) -> Deferred[WebAnswer]:
        """Send a request in a slot. If it is a read and stalls, send a second copy in another slot."""
        if not operation.request.is_read:
            return aio.start(self._send_once(operation, slot, credentials))
        race: RequestRace[WebAnswer] = RequestRace()

        async def send_second_copy() -> WebAnswer:
            second_slot = await self._scheduler.take_slot(is_repeated=True)
            return await self._send_once(operation, second_slot, credentials, is_second_copy=True)

        def resend() -> None:
            if self._reads.breaker.state is BreakerState.CLOSED and self._resends.allow_resend():
                operation.was_resent = True
                race.add_copy(start_for(make_separate_requester(operation.requester), send_second_copy))

        self._resends.count_read()
        race.add_copy(aio.start(self._send_once(operation, slot, credentials, on_stall=resend)))
        return race.outcome

    async def _send_once(
        self,
        operation: _Operation,
        slot: RequestSlot,
        credentials: Any,
        *,
        on_stall: Callable[[], None] | None = None,
        is_second_copy: bool = False,
    ) -> WebAnswer:
        """Send a request, record the outcome, and release the slot."""
        request, timeout, began = operation.request, operation.attempt_timeout, self._reactor.seconds()
        health = self._reads if request.is_read else self._writes
        is_in_trial = request.is_read and health.breaker.state is BreakerState.TRIAL
        if is_in_trial and began - self._http.read_progress_at < WORKING_TIME:
            # The trial is a long download, and it makes progress.
            health.breaker.record_success()
            metrics.S3_BREAKER_OPEN.set(self.is_resting)
        try:
            health.breaker.enter()
        except ObjectStoreUnavailable as error:
            self._scheduler.release_slot(slot)
            trouble = self._last_trouble
            cause = trouble if _asks_to_slow_down(trouble) else None
            raise self._make_error(f"{error}; the last error: {trouble}", cause) from None
        # All kept connections may be as dead as the stalled one.
        may_reuse = request.is_repeatable and not is_second_copy
        outcome, is_outage, is_alone = "abandoned", False, False
        try:
            reply = await self._send_and_redirect(request, credentials, timeout, may_reuse, on_stall)
            outcome, self._has_answered = "answered", True
            if is_second_copy:
                self._http.drop_idle_connections()
            if reply.status not in request.good_statuses:
                raise make_refusal(request.operation, reply, self._settings.region)
            health.throttled_since, health.accepted_at = math.inf, self._reactor.seconds()
            self._scheduler.record_success(slot)
            if request.check is not None:
                request.check(reply)
            outcome = "good"
            # A missing object proves nothing: a server that does not know the bucket's name takes the start of the key
            # for it.
            if reply.status < 300 and not self._is_base_proven:
                self._keep_base()
        except NoAnswer as error:
            outcome, self._last_trouble = "silent", error
            self._http.drop_idle_connections()
            is_alone = health.accepted_at >= began + self._settings.resend_after
            is_outage = request.is_read and not is_alone and self._is_hanging(operation, began)
            raise
        except UploadMismatch:
            outcome = "mismatch"
            raise
        except S3Failing as error:
            error.asks_to_slow_down |= self._may_be_rate_limit(operation, health, error)
            outcome = "throttled" if error.throttled or error.asks_to_slow_down else "failing"
            self._last_trouble = error
            is_outage = error.asks_to_slow_down and self._record_throttling(operation, slot, health, error)
            raise
        finally:
            if not is_second_copy:
                # An attempt that has lasted longer than its timeout made progress for the rest of the time.
                operation.spent += min(self._reactor.seconds() - began, timeout)
            self._record_outcome(request.operation, outcome, health.breaker, is_outage=is_outage, is_alone=is_alone)
            self._scheduler.release_slot(slot)
        return reply

    async def _send_and_redirect(
        self, request: S3Request, credentials: Any, timeout: float, may_reuse: bool, on_stall: Callable[[], None] | None
    ) -> WebAnswer:
        """Send a request, and follow temporary redirections. The last parameters are those of `exchange`."""
        url = self._make_url(request)
        for _ in range(REDIRECTIONS_MAX + 1):
            headers = self._signer.sign(
                credentials, request.method, url, dict(request.headers), request.payload.sha256.hex()
            )
            reply = await self._http.exchange(
                request.method,
                url,
                headers,
                request.payload.data,
                timeout=timeout,
                body_max=request.body_max,
                may_reuse=may_reuse,
                on_stall=on_stall,
            )
            location = reply.get_header("location") if reply.status == 307 else ""
            if not location or (url.startswith("https:") and not urljoin(url, location).startswith("https:")):
                break
            # The request is signed again for the other host.
            url = _normalize_url(urljoin(url, location))
        return reply

    def _is_hanging(self, operation: _Operation, began: float) -> bool:
        """Tell whether a read without a response shows that the store hangs, and not just one connection."""
        now, silence_min = self._reactor.seconds(), self._settings.timeout * HANG_SHARE
        has_witness = operation.was_resent or bool(operation.troubles) or self._scheduler.running_reads > 1
        return has_witness and min(operation.spent + now - began, now - self._http.read_progress_at) >= silence_min

    def _may_be_rate_limit(self, operation: _Operation, health: _DirectionHealth, error: S3Failing) -> bool:
        """Tell whether a plain 503 may come from a limit on requests, as that of a proxy before the store.

        It may, until nothing has been accepted for `WORKING_TIME`, or the same request has got it again and again.
        """
        is_recent = self._reactor.seconds() - health.throttled_since < WORKING_TIME
        is_open = health.breaker.state is not BreakerState.CLOSED
        return (
            error.status == 503 and is_recent and not is_open and len(operation.troubles) < self._settings.attempts_max
        )

    def _record_throttling(
        self, operation: _Operation, slot: RequestSlot, health: _DirectionHealth, error: S3Failing
    ) -> bool:
        """Slow requests down. Return True instead if the store has throttled all of them for the deadline."""
        now, deadline = self._reactor.seconds(), self._settings.deadline
        # After a long time without requests, nothing is known about the store.
        health.throttled_since = min(health.throttled_since, now) if now - health.throttled_at < deadline else now
        health.throttled_at = now
        if now - health.throttled_since >= deadline:
            return True
        pause = min(operation.pause_max, THROTTLING_STOP_MAX)
        # A request that is throttled again and again may be the only one, and must not stop the others each time.
        self._scheduler.record_throttling(slot, pause=pause, retry_after=0.0 if operation.troubles else error.wait)
        return False

    def _record_outcome(
        self, operation: str, outcome: str, breaker: CircuitBreaker, *, is_outage: bool, is_alone: bool
    ) -> None:
        """Count an attempt. `is_alone`: the store has accepted other requests while this one stalled."""
        metrics.S3_REQUESTS.labels(operation, outcome).inc()
        status = SUCCESS if outcome == "good" else FAILURE
        storage_metrics.S3_OPERATIONS.labels(operation.upper(), status).inc()
        if status is FAILURE:
            storage_metrics.STORAGE_ERRORS.labels(operation.upper(), outcome).inc()
        before = breaker.state
        if is_outage:
            breaker.record_outage()
        elif outcome == "abandoned" or is_alone:
            breaker.record_abandoned()
        elif outcome in ("silent", "failing"):
            breaker.record_failure()
        else:
            breaker.record_success()
        if breaker.state is not before:
            metrics.S3_BREAKER_OPEN.set(self.is_resting)

    # ------------------------------------------------------------ what can be mended

    def _find_remedy(self, error: S3Refused) -> str | None:
        """Correct a possible cause of a refusal, and return its name; None if there is nothing to correct."""
        if error.has_expired_credentials and self._signer.is_renewable:
            self._signer.forget_credentials()
            return "credentials"
        if off := error.find_clock_offset(self._signer.get_time()):
            self._signer.clock_offset += off
            self.peculiarities.learn(StorePeculiarity.OTHER_TIME)
            return "clock"
        if error.s3_code == "NoSuchBucket" and self._seek_by_path():
            return "address"
        if not self._is_base_proven and self._tries_path:
            # The missing host name was not the cause, so the next request uses the bucket's own host name again.
            self._tries_path = False
            self._base = make_base_url(self._settings)
        return None

    def _seek_by_path(self) -> bool:
        """Put the bucket into the path, as stores with a single host name require.

        Return False if that was done before.
        """
        if self._is_base_proven or self._tries_path:
            return False
        self._tries_path = True
        self._base = make_base_url(self._settings, path=True)
        return True

    def _keep_base(self) -> None:
        """Keep the present way to name the bucket, by which a request has succeeded."""
        self._is_base_proven = True
        if self._tries_path:
            self.peculiarities.learn(StorePeculiarity.BY_PATH)

    def _make_url(self, request: S3Request) -> str:
        path = quote(request.key, safe="/-_.~")
        return self._base + path + _write_query(request.query)


def _asks_to_slow_down(trouble: Exception | None) -> bool:
    return isinstance(trouble, S3Failing) and trouble.asks_to_slow_down


def _write_query(pairs: dict[str, str]) -> str:
    text = "&".join(f"{name}={quote(value, safe='-_.~')}" for name, value in sorted(pairs.items()))
    return f"?{text}" if text else ""


def _normalize_url(url: str) -> str:
    """Return a URL from a redirection with the encoding that the signature requires."""
    split = urlsplit(url)
    path = quote(unquote(split.path), safe="/-_.~") or "/"
    query = _write_query(dict(parse_qsl(split.query, keep_blank_values=True)))
    return f"{split.scheme}://{split.netloc.lower()}{path}{query}"
