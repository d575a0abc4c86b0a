"""The connections of one user API server, with their metrics."""

from collections.abc import Callable
from typing import Any, Final

import attrs
from twisted.internet.interfaces import IAddress

from sora.aio import Reactor
from sora.core.ids import AccountId
from sora.core.processes.readiness import HTTP_FIELD
from sora.observe import metrics
from sora.self_service.caller import UserServices
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.exchange import HttpAnswer, HttpRequestData
from sora.servers.http.server import ApiFactory, HttpServerLimits, RequestHandler
from sora.storage.transfers.incoming import IncomingMessage

METRICS_PROTOCOL: Final = "http"
"""The name of the protocol in metrics."""


@attrs.frozen
class UserApi:
    """The handler, limits and services of one server, built from its settings."""

    calls: RequestHandler
    connection_limits: HttpConnectionLimits
    services: UserServices
    bounds: HttpServerLimits = attrs.field(factory=HttpServerLimits)


class UserApiFactory(ApiFactory):
    """The connections of one server."""

    def __init__(self, api: UserApi, reactor: Reactor, get_readiness_note: Callable[[], str] = str) -> None:
        super().__init__(
            api.calls,
            reactor=reactor,
            connection_limits=api.connection_limits,
            bounds=api.bounds,
            message_memory=api.services.message_memory,
        )
        self.services = api.services
        self._get_readiness_note = get_readiness_note

    async def _run_handler(self, request_data: HttpRequestData, large_body: IncomingMessage | None) -> HttpAnswer:
        answer = await super()._run_handler(request_data, large_body)
        if request_data.method == "HEAD" and (note := self._get_readiness_note()):
            return attrs.evolve(answer, headers=[*answer.headers, (HTTP_FIELD, note.strip().encode())])
        return answer

    def buildProtocol(self, addr: IAddress | None) -> Any:
        """Return a channel or close the connection, and count the result."""
        channel = super().buildProtocol(addr)
        if channel in self.connections:
            metrics.ACCEPTED.labels(METRICS_PROTOCOL).inc()
            metrics.CONNECTIONS.labels(METRICS_PROTOCOL).inc()
        else:
            metrics.CONNECTIONS_REFUSED.labels(METRICS_PROTOCOL).inc()
        return channel

    def gone(self, channel: Any) -> None:
        """Forget a connection."""
        if channel in self.connections:
            metrics.CONNECTIONS.labels(METRICS_PROTOCOL).inc(-1)
        super().gone(channel)

    def adopt_api(self, api: UserApi) -> None:
        """Apply new settings; connections stay open."""
        self.adopt(api.calls, api.connection_limits, api.bounds)
        self.services = api.services

    def forget_sessions(self, account: AccountId | None) -> None:
        """Forget cached tokens of a changed account, or of all accounts for None."""
        self.services.sessions.forget_account(account)
