"""Connects to one of the addresses of a host name, and prefers those that have not been silent."""

from types import SimpleNamespace
from typing import Any, Final

from twisted.internet.defer import Deferred
from twisted.internet.endpoints import HostnameEndpoint
from twisted.internet.interfaces import IReactorPluggableNameResolver, IStreamClientEndpoint
from zope.interface import implementer

from sora.aio import Reactor

AVOID_TIME: Final = 300.0
"""Seconds for which a silent address is tried only after the others."""


@implementer(IReactorPluggableNameResolver)
class ReactorWithResolver:
    """A reactor with another resolver."""

    def __init__(self, reactor: Any, resolver: Any) -> None:
        self._reactor = reactor
        self.nameResolver = resolver

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)


@implementer(IStreamClientEndpoint)
class HostEndpoint:
    """Twisted's endpoint passes over a dead address. Only the protocol can tell that one accepts and never answers."""

    def __init__(self, reactor: Reactor, host: str | bytes, port: int, timeout: float) -> None:
        self._reactor: Any = reactor
        self._endpoint: Any = HostnameEndpoint(ReactorWithResolver(reactor, self), host, port, timeout)
        self._avoid_until: dict[str, float] = {}
        self.address_count = 1
        """How many addresses the name had at the last connection."""

    def connect(self, protocolFactory: Any) -> Deferred[Any]:  # noqa: N803  Twisted's name
        """Connect a protocol."""
        return self._endpoint.connect(protocolFactory)  # type: ignore[no-any-return]

    def avoid_peer(self, transport: Any) -> None:
        """Let further connections prefer other addresses than the peer of this one."""
        self._avoid_until[transport.getPeer().host] = self._reactor.seconds() + AVOID_TIME

    def resolveHostName(self, receiver: Any, *question: Any, **options: Any) -> Any:  # noqa: N802  Twisted's name
        """Give Twisted's endpoint the addresses in the order in which it shall try them."""
        found: list[Any] = []

        def pass_on() -> None:
            now, self.address_count = self._reactor.seconds(), len(found)
            self._avoid_until = {host: until for host, until in self._avoid_until.items() if until > now}
            for address in sorted(found, key=lambda address: self._avoid_until.get(address.host, 0.0)):
                receiver.addressResolved(address)
            receiver.resolutionComplete()

        collector = SimpleNamespace(
            resolutionBegan=receiver.resolutionBegan, addressResolved=found.append, resolutionComplete=pass_on
        )
        return self._reactor.nameResolver.resolveHostName(collector, *question, **options)
