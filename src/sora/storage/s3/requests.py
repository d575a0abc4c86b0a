"""Sends S3 requests: signs them, repeats them after temporary errors, and limits their duration and number."""

import hashlib
import random
from base64 import b64encode
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import parse_qsl, quote, unquote, urljoin, urlsplit

import attrs
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor
from sora.config.storage import S3Section
from sora.core.breaker import BreakerState, CircuitBreaker
from sora.core.errors import ObjectStoreUnavailable, StoreInterrupted
from sora.observe import metrics, storage_metrics
from sora.observe.server_metrics import FAILURE, SUCCESS
from sora.storage.s3 import xml
from sora.storage.s3.address import make_base_url, uses_path_style
from sora.storage.s3.http import NameUnknown, NoAnswer, S3HttpClient
from sora.storage.s3.peculiarities import StorePeculiarities, StorePeculiarity
from sora.storage.s3.refusal import S3Failing, S3Refused, make_refusal
from sora.storage.s3.signing import S3Signer
from sora.storage.s3.slots import RequestSlots
from sora.web_client import WebAnswer

log = Logger()

HASH_INLINE_MAX: Final = 1_048_576
"""Maximum octets of a payload that is hashed in the reactor's thread: SHA-256 takes 0.7 ms for each MiB."""
REDIRECTIONS_MAX: Final = 3
"""Maximum redirections of one attempt: AWS redirects once, for some hours after the creation of a bucket."""
RETRY_PAUSE: Final = 0.1
"""Maximum seconds before the first retry. The maximum doubles for each further one, up to `RETRY_PAUSE_MAX`."""
RETRY_PAUSE_MAX: Final = 5.0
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
    expected_octets: int = 0
    """Expected octets of the response; a larger response has more time."""

    @property
    def is_repeatable(self) -> bool:
        """Whether repeating the request does no harm: True except for the start and the end of a multipart upload."""
        return self.method != "POST" or "delete" in self.query

    @property
    def is_read(self) -> bool:
        """Whether the request only reads."""
        return self.method in ("GET", "HEAD")


class S3Requests:
    """Sends requests to one bucket.

    Writes cannot block reads: some slots are reserved for reads, and reads and writes have separate circuit breakers.
    """

    def __init__(self, settings: S3Section, reactor: Reactor) -> None:
        self._settings = settings
        self._reactor = reactor
        self._http = S3HttpClient(settings, reactor)
        self._signer = S3Signer(settings, reactor)
        self._slots = RequestSlots(settings.max_connections, max(settings.max_connections * 3 // 4, 1))
        self._base = make_base_url(settings)
        self._is_base_proven = uses_path_style(settings)
        """Whether a successful response has shown that `_base` is the bucket's URL."""
        self._has_answered = False
        self._last_trouble = ""
        """Why the latest failed attempt of any request has failed."""
        self.peculiarities = StorePeculiarities()
        self._read_breaker, self._write_breaker = (
            CircuitBreaker(
                clock=reactor.seconds,
                failures_max=BREAKER_FAILURES,
                pause=BREAKER_PAUSE,
                pause_max=BREAKER_PAUSE_MAX,
            )
            for _ in range(2)
        )

    @property
    def is_resting(self) -> bool:
        """Whether the circuit breaker for reads or for writes is open."""
        return (
            self._read_breaker.state is not BreakerState.CLOSED or self._write_breaker.state is not BreakerState.CLOSED
        )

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
        extra = (len(request.payload.data) + request.expected_octets) / _MIB
        deadline = self._settings.deadline + extra
        troubles: list[Exception] = []

        def late() -> ObjectStoreUnavailable:
            last = f"; at last: {troubles[-1]}" if troubles else ""
            text = f"{self._describe_request(request)}: no success in {deadline:.0f} s{last}"
            return self._make_error(text, troubles[-1] if troubles else None)

        since = self._reactor.seconds()
        try:
            work = self._send_in_turn(request, self._settings.timeout + extra, troubles)
            return await aio.timeout(work, deadline, self._reactor, late)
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

    @aio.returns_deferred
    async def _send_in_turn(self, request: S3Request, timeout: float, troubles: list[Exception]) -> WebAnswer:
        if (wait := self._slots.enter(reads=request.is_read)) is not None:
            await wait
        try:
            return await self._send_until_answered(request, timeout, troubles)
        finally:
            self._slots.leave(reads=request.is_read)

    async def _send_until_answered(self, request: S3Request, timeout: float, troubles: list[Exception]) -> WebAnswer:
        mended: set[str] = set()
        while True:
            wait = 0.0
            try:
                reply = await self._send_once(request, timeout)
            except S3Refused as error:
                remedy = self._find_remedy(error)
                if remedy is None or remedy in mended:
                    raise
                mended.add(remedy)
                continue
            except (NoAnswer, UploadMismatch, S3Failing) as error:
                troubles.append(error)
                if isinstance(error, NameUnknown) and self._seek_by_path():
                    continue
                if len(troubles) >= self._settings.attempts_max:
                    text = f"{self._describe_request(request)}: {error} ({len(troubles)} attempts)"
                    raise self._make_error(text, error) from error
                log.debug(
                    "S3 {operation}: {reason}; trying again",
                    event="s3-again",
                    operation=request.operation,
                    reason=error,
                )
                wait = error.wait if isinstance(error, S3Failing) else 0.0
            else:
                return reply
            ceiling = min(RETRY_PAUSE_MAX, RETRY_PAUSE * 2.0 ** (len(troubles) - 1))
            await aio.sleep(self._reactor, max(ceiling * random.random(), min(wait, RETRY_PAUSE_MAX)))  # noqa: S311

    async def _send_once(self, request: S3Request, timeout: float) -> WebAnswer:
        credentials = await self._signer.credentials()
        breaker = self._read_breaker if request.is_read else self._write_breaker
        try:
            breaker.enter()
        except ObjectStoreUnavailable as error:
            raise self._make_error(f"{error}; at last: {self._last_trouble}", None) from None
        outcome = "abandoned"
        try:
            reply = await self._send_and_redirect(request, credentials, timeout)
            outcome, self._has_answered = "answered", True
            if reply.status not in request.good_statuses:
                raise make_refusal(request.operation, reply, self._settings.region)
            if request.check is not None:
                request.check(reply)
            outcome = "good"
            # A missing object proves nothing: a server that does not know the bucket's name takes the start of the key
            # for it.
            self._is_base_proven = self._is_base_proven or reply.status < 300
        except CancelledError:
            raise
        except NoAnswer as error:
            outcome, self._last_trouble = "silent", str(error)
            raise
        except UploadMismatch:
            outcome = "mismatch"
            raise
        except S3Failing as error:
            outcome = "throttled" if error.throttled else "failing"
            self._last_trouble = str(error)
            raise
        finally:
            self._record_outcome(request.operation, outcome, breaker)
        return reply

    async def _send_and_redirect(self, request: S3Request, credentials: Any, timeout: float) -> WebAnswer:
        """Send a request, and follow temporary redirections."""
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
                is_repeatable=request.is_repeatable,
            )
            location = reply.get_header("location") if reply.status == 307 else ""
            if not location or (url.startswith("https:") and not urljoin(url, location).startswith("https:")):
                break
            # The request is signed again for the other host.
            url = _normalize_url(urljoin(url, location))
        return reply

    def _record_outcome(self, operation: str, outcome: str, breaker: CircuitBreaker) -> None:
        metrics.S3_REQUESTS.labels(operation, outcome).inc()
        status = SUCCESS if outcome == "good" else FAILURE
        storage_metrics.S3_OPERATIONS.labels(operation.upper(), status).inc()
        if status is FAILURE:
            storage_metrics.STORAGE_ERRORS.labels(operation.upper(), outcome).inc()
        before = breaker.state
        if outcome == "abandoned":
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
        if not self._is_base_proven and StorePeculiarity.BY_PATH in self.peculiarities:
            # The missing host name was not the cause, so the next request uses the bucket's own host name again.
            self.peculiarities.forget(StorePeculiarity.BY_PATH)
            self._base = make_base_url(self._settings)
        return None

    def _seek_by_path(self) -> bool:
        """Put the bucket into the path, as stores with a single host name require.

        Return False if that was done before.
        """
        if self._is_base_proven or StorePeculiarity.BY_PATH in self.peculiarities:
            return False
        self.peculiarities.learn(StorePeculiarity.BY_PATH)
        self._base = make_base_url(self._settings, path=True)
        return True

    def _make_url(self, request: S3Request) -> str:
        path = quote(request.key, safe="/-_.~")
        return self._base + path + _write_query(request.query)


def _write_query(pairs: dict[str, str]) -> str:
    text = "&".join(f"{name}={quote(value, safe='-_.~')}" for name, value in sorted(pairs.items()))
    return f"?{text}" if text else ""


def _normalize_url(url: str) -> str:
    """Return a URL from a redirection with the encoding that the signature requires."""
    split = urlsplit(url)
    path = quote(unquote(split.path), safe="/-_.~") or "/"
    query = _write_query(dict(parse_qsl(split.query, keep_blank_values=True)))
    return f"{split.scheme}://{split.netloc.lower()}{path}{query}"
