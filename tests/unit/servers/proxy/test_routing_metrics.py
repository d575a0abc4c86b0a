"""Tests of the metrics of proxy routing."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from sora.core.errors import AuthenticationFailed, IssuerUnavailable
from sora.core.network.origin import ForwardedOrigin
from sora.net.timer_wheel import TimerWheel
from sora.servers.proxy.backend import Backend
from sora.servers.proxy.backend_connection import NoBackendAvailable
from sora.servers.proxy.lookup import RemoteUserLookup
from sora.servers.proxy.pool import BackendConnectOptions, BackendPool
from tests.support.metric_values import read_metric

Answer = tuple[int, dict[str, Any] | None]
CACHE = ("hits", "misses", "shared_fetches")


class Service:
    """A lookup service that returns the prepared answer."""

    def __init__(self) -> None:
        self.said: Deferred[Answer] | Answer | Exception = (404, None)

    async def fetch_answer(self, url: str, *, token: str | None = None) -> Answer:
        if isinstance(self.said, Exception):
            raise self.said
        return await self.said if isinstance(self.said, Deferred) else self.said


class CountingTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.service = Service()
        self.clock = Clock()
        documents: Any = self.service
        self.lookup = RemoteUserLookup(
            protocol="imap",
            url="http://x/$email",
            documents=documents,
            allowed_servers=["one"],
            clock=self.clock.seconds,
        )
        self.before = {name: self.cache(name) for name in CACHE}

    def cache(self, name: str) -> float:
        return read_metric(f"sora_lookup_cache_{name}_total")

    def read_cache_counts(self) -> list[float]:
        """Return hits, misses and shared answers of this test."""
        return [self.cache(name) - self.before[name] for name in CACHE]

    def test_answer_counts_for_other_addresses_only_if_the_service_is_not_told_them(self) -> None:
        for self.lookup.url, counts in (("http://x/$email", [2, 1, 0]), ("http://x/$email/$ip", [3, 3, 0])):
            for peer in ("192.0.2.1", "192.0.2.2", "192.0.2.1"):
                self.successResultOf(Deferred.fromCoroutine(self.lookup.look_up("ann", peer)))
            self.assertEqual(self.read_cache_counts(), counts)

    def test_proxy_counts_each_result_of_the_http_routing_lookup_in_a_metric(self) -> None:
        for said, result in (
            ((200, {"server": "one"}), "success"),
            ((404, None), "user_not_found_fallback"),
            ((403, None), "user_not_found_rejected"),
            (IssuerUnavailable("gone"), "transient_error_rejected"),
        ):
            self.service.said = said
            names = ("sora_remote_lookup_result_total", "sora_remote_lookup_duration_seconds")
            before = [read_metric(name, protocol="imap", result=result) for name in names]
            asked = Deferred.fromCoroutine(self.lookup.look_up(result, "192.0.2.1"))
            asked.addErrback(lambda failure: failure.trap(AuthenticationFailed, NoBackendAvailable))
            self.successResultOf(asked)
            now = [read_metric(name, protocol="imap", result=result) for name in names]
            self.assertEqual([after - then for after, then in zip(now, before, strict=True)], [1, 1], result)
        self.successResultOf(Deferred.fromCoroutine(self.lookup.look_up("success", "192.0.2.1")))
        self.assertEqual((self.read_cache_counts(), self.lookup.cached_count), ([1, 4, 0], 3))

    def test_proxy_metrics_count_how_many_concurrent_lookups_of_one_user_were_merged(self) -> None:
        answer: Deferred[Answer] = Deferred()
        self.service.said = answer
        asked = [Deferred.fromCoroutine(self.lookup.look_up("ann", "192.0.2.1")) for _ in range(3)]
        answer.callback((404, None))
        for one in asked:
            self.successResultOf(one)
        self.assertEqual(self.read_cache_counts(), [0, 3, 2])

    def test_proxy_metrics_count_which_routing_method_chose_the_backend(self) -> None:
        decided: dict[str, str] = {}
        dialogue: Any = None

        def pool(**options: Any) -> BackendPool:
            backends = [Backend(host=host, port=143, hash_key=host) for host in ("one", "two")]
            way = BackendConnectOptions(dialogue=dialogue)
            return BackendPool(
                "imap", backends, way, wheel=TimerWheel(self.clock), reactor=self.clock, assignments=decided, **options
            )

        self.service.said = (200, {"server": "one"})
        decided["bob"] = "two"
        for made, user, method in (
            (pool(), "ann", "consistent_hash"),
            (pool(round_robin=True), "ann", "roundrobin"),
            (pool(), "bob", "affinity"),
            (pool(lookup=self.lookup), "ann", "remotelookup"),
        ):
            before = read_metric("sora_proxy_routing_method_total", protocol="imap", method=method)
            self.successResultOf(Deferred.fromCoroutine(made.find_backends(user, ForwardedOrigin(address="192.0.2.1"))))
            now = read_metric("sora_proxy_routing_method_total", protocol="imap", method=method)
            self.assertEqual(now - before, 1, method)
