"""Requests to other HTTP servers, whose answers are read up to a limit and never decompressed."""

import math
from collections.abc import Callable
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import lru_cache, partial
from io import BytesIO
from itertools import count
from ssl import SSLContext
from threading import Lock, Thread
from types import SimpleNamespace
from typing import Any, Final, Self, cast

import attrs
from hyperlink import EncodedURL
from treq.client import HTTPClient
from twisted.internet._resolver import GAIResolver
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import ConnectionClosed
from twisted.internet.interfaces import IHandshakeListener
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from twisted.web._newclient import HTTP11ClientProtocol, HTTPClientParser
from twisted.web.client import (
    URI,
    Agent,
    FileBodyProducer,
    HTTPConnectionPool,
    ResponseDone,
    ResponseNeverReceived,
    _HTTP11ClientFactory,
)
from twisted.web.http import PotentialDataLoss
from twisted.web.http_headers import Headers
from twisted.web.iweb import IAgentEndpointFactory
from zope.interface import implementer

from sora.aio import Reactor, returns_deferred, timeout
from sora.transport.host_endpoint import HostEndpoint, ReactorWithResolver
from sora.transport.tls_client import LeanEndpoint, SingleProtocolFactory, TlsClient

_OVERHEAD_MAX: Final = 131_072
"""Octets of an answer that are not its body: status lines, header, sizes of chunks."""
_HEAD_LINES_MAX: Final = 250
"""Lines before the body, with those of interim answers. Each blocks the reactor, and Twisted logs each such answer."""
_ORIGINS_MAX: Final = 16
"""Servers whose endpoints a client keeps."""
_ThreadCallback = Callable[[bool, object], None]


class StaleConnection(ResponseNeverReceived):
    """A connection that had served an earlier request ended before the answer began."""


class VerbatimUrl(EncodedURL):
    """A URL that is encoded already. treq would encode it again, which fails if the host is an IPv6 address."""

    def to_uri(self) -> Self:
        return self


@attrs.frozen
class WebAnswer:
    """The answer of an HTTP server."""

    status: int
    headers: dict[str, str] = attrs.field(factory=dict)
    """By lower-cased name; only the first value of each field."""
    body: bytes = b""
    is_cut: bool = False
    """Whether the body was longer than the limit."""
    is_unframed: bool = False
    """Whether only the end of the connection marked the end of the body, which may therefore be incomplete."""

    def get_header(self, name: str) -> str:
        """Return a field's first value, or an empty string; `name` is lower-cased."""
        return self.headers.get(name, "")

    @property
    def retry_after(self) -> float | None:
        """Seconds after which the server wants to be asked again."""
        return parse_retry_after(self.headers.get("retry-after"))

    @property
    def summary(self) -> str:
        """Status and body in one line."""
        return " ".join(f"{self.status} {self.body.decode('utf-8', 'replace')}".split())


def parse_retry_after(retry_after: str | None) -> float | None:
    """Return the seconds of a Retry-After field, which has seconds or a date; None if it is missing or invalid."""
    if retry_after is None:
        return None
    try:
        if retry_after.strip().isdecimal():
            return float(retry_after)
        moment = parsedate_to_datetime(retry_after)
        # The form of asctime has no zone, and means UTC (RFC 9110 5.6.7).
        return max(0.0, (moment.replace(tzinfo=moment.tzinfo or UTC) - datetime.now(UTC)).total_seconds())
    except ValueError, TypeError, OverflowError:
        return None


def find_cause(error: BaseException) -> BaseException:
    """Return the error that Twisted's client has wrapped."""
    while reasons := getattr(error, "reasons", None):
        error = reasons[0].value
    return error


class _SharedLookupResolver:
    """Equal lookups share a thread, for which nothing waits, not even the end of the process."""

    def __init__(self, reactor: Any) -> None:
        self._reactor = reactor
        self._waiting: dict[str, list[_ThreadCallback]] = {}
        self._lock = Lock()

    def resolveHostName(self, receiver: Any, *question: Any, **options: Any) -> Any:  # noqa: N802  Twisted's name
        pool: Any = SimpleNamespace(callInThreadWithCallback=partial(self._join_lookup, repr((question, options))))
        return GAIResolver(self._reactor, lambda: pool).resolveHostName(receiver, *question, **options)

    def _join_lookup(
        self, question: str, on_result: _ThreadCallback, function: Callable[..., object], *arguments: object
    ) -> None:
        def call_function() -> None:
            try:
                outcome = True, function(*arguments)
            except Exception:  # noqa: BLE001  the caller gets the error
                outcome = False, Failure()  # type: ignore[no-untyped-call]
            with self._lock:
                callbacks = self._waiting.pop(question)
            for callback in callbacks:
                callback(*outcome)

        with self._lock:
            if question not in self._waiting:
                Thread(target=call_function, name="lookup", daemon=True).start()
            self._waiting.setdefault(question, []).append(on_result)


def separate_lookups(reactor: Reactor) -> Reactor:
    """Return a reactor that looks up host names outside the pool of threads, which deliveries need.

    A lookup cannot be cancelled, and a silent name server keeps its thread for many seconds.
    """
    return cast(Reactor, ReactorWithResolver(reactor, _SharedLookupResolver(reactor)))


@implementer(IHandshakeListener)
class _TlsHandshake(Protocol):
    """Holds a connection until its handshake has ended, so that no request is handed to a server that is frozen."""

    transport: Any

    def __init__(self) -> None:
        self.done: Deferred[None] = Deferred(lambda _: self.transport.abortConnection())

    def handshakeCompleted(self) -> None:  # noqa: N802  Twisted's name
        self.done.callback(None)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if not self.done.called:
            self.done.errback(reason)


@attrs.frozen
class _WebEndpoint:
    """Connects to a server of HTTP, and with TLS to the first of its addresses that completes a handshake."""

    _host: HostEndpoint
    _reactor: Reactor
    _tls_client: TlsClient | None
    _handshake_timeout: float
    """It applies only while another address is left."""

    @returns_deferred
    async def connect(self, factory: Any) -> Any:
        if self._tls_client is None:
            protocol = await self._host.connect(factory)
        else:
            transport = await self._shake_hands()
            protocol = transport.protocol = factory.buildProtocol(transport.getPeer())
            protocol.makeConnection(transport)
        protocol.host_endpoint = self._host
        return protocol

    async def _shake_hands(self) -> Any:
        """Return the transport of a completed handshake."""
        for number in count(1):
            handshake = _TlsHandshake()
            await LeanEndpoint(self._host, self._reactor, self._tls_client).connect(SingleProtocolFactory(handshake))
            is_last = number >= self._host.address_count
            try:
                await timeout(handshake.done, math.inf if is_last else self._handshake_timeout, self._reactor, OSError)
            except OSError, ConnectionClosed:
                self._host.avoid_peer(handshake.transport)
                if is_last:
                    raise
            else:
                return handshake.transport
        return None


@implementer(IAgentEndpointFactory)
class WebEndpoints:
    """Keeps the endpoint of each server."""

    def __init__(self, reactor: Reactor, context: SSLContext | None, connect_timeout: float) -> None:
        """Without a `context`, the system's authorities are trusted."""
        self._reactor = separate_lookups(reactor)
        self._context = context
        self._connect_timeout = connect_timeout
        self._find_endpoint = lru_cache(_ORIGINS_MAX)(self._make_endpoint)

    def endpointForURI(self, uri: URI) -> Any:  # noqa: N802  Twisted's name
        return self._find_endpoint(uri.scheme, uri.host.decode(), uri.port)

    def _make_endpoint(self, scheme: bytes, host: str, port: int) -> Any:
        endpoint = HostEndpoint(self._reactor, host, port, self._connect_timeout)
        tls_client = None if scheme == b"http" else TlsClient(host, self._context)
        # A request may have no more time than its connection, and needs some for the next address.
        return _WebEndpoint(endpoint, self._reactor, tls_client, self._connect_timeout / 2)


StatusListener = Callable[[int, float | None], None]
"""Takes the status of an answer as soon as it arrives, and again after the header, with the seconds of Retry-After."""


class StatusReportingBody(FileBodyProducer):
    """The body of a request whose sender wants the final status at once, even if the rest of the answer is broken."""

    def __init__(self, data: bytes, on_status: StatusListener) -> None:
        super().__init__(BytesIO(data))  # type: ignore[no-untyped-call]
        self.on_status = on_status


class _LimitedClientProtocol(HTTP11ClientProtocol):
    """A connection that ends if an answer is too long. Twisted itself accepts any number of header fields.

    It is aborted wherever Twisted would close it in order, which never ends if the server has stopped reading.
    """

    transport: Any
    host_endpoint: HostEndpoint | None = None
    """It is told of a request that gets no answer."""

    def __init__(self, body_max: int, keep: Callable[[HTTP11ClientProtocol], None]) -> None:
        """`keep` returns the connection to its pool."""
        super().__init__(self._keep_if_reusable)  # type: ignore[no-untyped-call]
        self._body_max = body_max
        self._keep = keep
        self._octets_allowed = self._lines_allowed = 0
        self._has_served = self._has_sent_body = False
        self._on_status: StatusListener | None = None

    def request(self, request: Any) -> Deferred[Any]:
        self._octets_allowed, self._has_sent_body = _OVERHEAD_MAX, request.bodyProducer is not None
        self._lines_allowed = _HEAD_LINES_MAX
        body = request.bodyProducer
        self._on_status = body.on_status if isinstance(body, StatusReportingBody) else None
        answered = super().request(request)
        if self._parser is not None:
            self._parser.lineReceived = self._receive_head_line  # type: ignore[method-assign]
        if self._transportProxy is not None:
            self._transportProxy.stopProducing = self.transport.abortConnection  # type: ignore[method-assign]
        return answered.addCallbacks(self._allow_body, self._handle_missing_answer)

    def _receive_head_line(self, line: bytes) -> bool:
        """Pass a line to the parser, and return whether that must stop reading."""
        self._lines_allowed -= 1
        if self._lines_allowed < 0:
            self.transport.abortConnection()
            return True
        parser: Any = self._parser
        # The end of the header may complete the answer, and the next request may take the connection at once.
        is_status_line, on_status = parser.state == "STATUS", self._on_status
        HTTPClientParser.lineReceived(parser, line)  # type: ignore[no-untyped-call]
        # The parser forgets an interim answer at the end of its header.
        if on_status is not None and (is_status_line or not line.strip()):
            response = getattr(parser, "response", None)
            if response is not None and response.code >= 200:
                field = response.headers.getRawHeaders(b"retry-after", [b""])[0]
                on_status(response.code, parse_retry_after(field.decode("latin-1")))
        return False

    def _allow_body(self, response: Any) -> Any:
        self._octets_allowed += self._body_max
        return response

    def _handle_missing_answer(self, failure: Failure) -> Failure:
        error = failure.value
        if self._has_served and isinstance(error, ResponseNeverReceived) and not error.reasons[0].check(CancelledError):
            raise StaleConnection(error.reasons)  # type: ignore[no-untyped-call]
        if self.host_endpoint is not None:
            self.host_endpoint.avoid_peer(self.transport)
        return failure

    def _keep_if_reusable(self, _: object) -> None:
        self._has_served = True
        # An error or a redirection may arrive before the body was sent completely, and the rest must not follow.
        if self._has_sent_body and self._parser is not None and self._parser.response.code >= 300:
            self.transport.abortConnection()
        else:
            self._keep(self)

    def dataReceived(self, data: bytes) -> None:
        if self._octets_allowed < 0:
            self.transport.abortConnection()
        else:
            self._octets_allowed -= len(data)
            super().dataReceived(data)  # type: ignore[no-untyped-call]

    def abort(self) -> Any:
        closed = super().abort()  # type: ignore[no-untyped-call]
        if not closed.called:
            self.transport.abortConnection()
        return closed


class _LimitedClientFactory(_HTTP11ClientFactory):
    """Builds limited connections, and logs nothing when they begin or end."""

    noisy = False

    def __init__(self, body_max: int, *arguments: Any) -> None:
        super().__init__(*arguments)  # type: ignore[no-untyped-call]
        self._body_max = body_max

    def buildProtocol(self, addr: Any) -> _LimitedClientProtocol:
        return _LimitedClientProtocol(self._body_max, self._quiescentCallback)


@attrs.frozen
class _UncompressedAgent:
    """Keeps treq from asking for compressed answers, from decompressing them, and from parsing cookies."""

    _agent: Any

    def request(self, method: bytes, uri: bytes, headers: Headers, producer: Any = None) -> Deferred[Any]:
        def hide_fields(response: Any) -> Any:
            response.headers.removeHeader("Content-Encoding")
            response.headers.removeHeader("Set-Cookie")
            return response

        headers.setRawHeaders("Accept-Encoding", ["identity"])
        return self._agent.request(method, uri, headers, producer).addCallback(hide_fields)  # type: ignore[no-any-return]


class _BodyBeginning(Protocol):
    """Collects a body until it ends or is longer than a limit."""

    def __init__(self, body_max: int, on_octets: Callable[[int], None] | None) -> None:
        self._on_octets = on_octets
        self._body = bytearray()
        self._body_max = body_max
        self.is_unframed = False
        self.done: Deferred[bytes] = Deferred(lambda _: self._stop_reading())

    def _stop_reading(self) -> None:
        self.transport.stopProducing()  # type: ignore[union-attr]

    def dataReceived(self, data: bytes) -> None:
        if not self.done.called:
            self._body += data
            if self._on_octets is not None:
                self._on_octets(len(data))
            if len(self._body) > self._body_max:
                self._stop_reading()
                self.done.callback(bytes(self._body))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self.done.called:
            return
        if isinstance(reason.value, ResponseDone | PotentialDataLoss):
            self.is_unframed = isinstance(reason.value, PotentialDataLoss)
            self.done.callback(bytes(self._body))
        else:
            self.done.errback(reason)


class LimitedWebClient:
    """Sends requests with treq, and reads at most `body_max` octets of each answer's body."""

    def __init__(
        self,
        reactor: Reactor,
        *,
        body_max: int,
        persistent: bool,
        idle_connections_max: int = 2,
        idle_timeout: float = 240.0,
        endpoints: IAgentEndpointFactory | None = None,
        context: SSLContext | None = None,
        connect_timeout: float = 30.0,
    ) -> None:
        """`endpoints` makes the connections; otherwise they take `connect_timeout`, and use the TLS `context`.

        If `persistent`, `idle_connections_max` connections to each server are kept for `idle_timeout` seconds.
        """
        self._reactor = reactor
        self._body_max = body_max
        self._pool: Any = HTTPConnectionPool(reactor, persistent=persistent)  # type: ignore[no-untyped-call]
        self._pool._factory = partial(_LimitedClientFactory, body_max)  # type: ignore[assignment]
        self._pool.maxPersistentPerHost = idle_connections_max
        self._pool.cachedConnectionTimeout = idle_timeout  # type: ignore[assignment]
        endpoints = endpoints or WebEndpoints(reactor, context, connect_timeout)
        agent = Agent.usingEndpointFactory(reactor, endpoints, self._pool)  # type: ignore[no-untyped-call]
        self._agent: Any = _UncompressedAgent(agent)

    async def send_request(
        self,
        method: str,
        url: str | EncodedURL,
        headers: dict[str, str],
        *,
        body_max: int | None = None,
        on_octets: Callable[[int], None] | None = None,
        **options: Any,
    ) -> WebAnswer:
        """Return the answer to a request; `options` are those of treq. Raises the errors of Twisted's client.

        `body_max` lowers the client's limit for this request. `on_octets` gets the size of each piece of the body.
        """
        body_max = self._body_max if body_max is None else body_max
        fields = Headers({"User-Agent": ["sora"], **{name: [value] for name, value in headers.items()}})
        response = await HTTPClient(self._agent).request(
            method, url, headers=fields, unbuffered=True, reactor=cast(Any, self._reactor), **options
        )
        reader = _BodyBeginning(body_max, on_octets)
        response.deliverBody(reader)
        body = await reader.done
        return WebAnswer(
            response.code, _read_headers(response), body[:body_max], len(body) > body_max, reader.is_unframed
        )

    def close(self) -> Deferred[None]:
        """Close idle connections."""
        return self._pool.closeCachedConnections()  # type: ignore[no-any-return]


def _read_headers(response: Any) -> dict[str, str]:
    headers = {
        name.decode().lower(): values[0].decode("latin-1") for name, values in response.headers.getAllRawHeaders()
    }
    if response.request.method != b"HEAD" and isinstance(response.length, int):
        # Twisted has removed this field.
        headers["content-length"] = str(response.length)
    return headers
