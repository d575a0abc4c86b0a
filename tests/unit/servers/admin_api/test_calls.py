"""Tests of what all admin API calls share: authentication, auditing, idempotency and error responses."""

import json
from typing import Any

import attrs
from twisted.internet.address import IPv4Address, UNIXAddress
from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from sora.administration.caller import AdministrationCaller
from sora.auth.api_key import hash_key
from sora.auth.networks import LOOPBACK
from sora.core.errors import Busy
from sora.rest.operation import UNKNOWN_MAX, Operation, query
from sora.rest.value_kinds import integer
from sora.servers.admin_api.calls import ApiCallerLookup
from sora.servers.http.connection_limits import HttpConnectionLimits
from sora.servers.http.operation_runner import OPERATION_TIMEOUT
from sora.servers.http.server import IDLE_TIMEOUT, RECEIVE_TIMEOUT
from sora.storage.interfaces.api_keys import ApiKeyAccess, NewApiKey
from tests.unit.servers.admin_api.api_case import KEY, ApiTestCase, parse_responses

ANN = {"email": "ann@example.org", "password": "geheim"}


class CallsTests(ApiTestCase):
    def calls_of(self) -> list[tuple[str, str, int | None]]:
        found = self.successResultOf(self.store.api_keys.list_calls(limit=99))
        return [(past.call.key, past.call.method, past.status) for past in found]

    def test_missing_or_wrong_api_key_gets_401_on_every_path(self) -> None:
        self.call_ok("POST", "/accounts", ANN)
        for header in (None, "Bearer", "Bearer ", "Basic x", "Bearer " + KEY[:-1], f"Bearer {KEY}x", KEY):
            headers = {} if header is None else {"Authorization": header}
            for path in ("/accounts", "/nothing", "/openapi.json"):
                problem = self.refused(401, "GET", path, key=None, headers=headers)
                self.assertNotIn("ann", json.dumps(problem))
        self.assertEqual(len(self.calls_of()), 1)

    def test_read_only_api_key_gets_403_for_changes(self) -> None:
        reader = self.key("reader", ApiKeyAccess.READ)
        self.assertEqual(self.call_ok("GET", "/accounts", key=reader)["accounts"], [])
        self.refused(403, "POST", "/accounts", ANN, key=reader)
        self.refused(403, "DELETE", "/accounts/ann@example.org", key=reader)
        self.assertEqual(self.call_ok("GET", "/accounts", key=reader)["accounts"], [])

    def test_revoked_api_key_is_refused_even_on_an_open_connection(self) -> None:
        panel = self.key("panel")
        protocol, transport = self.connect()
        protocol.dataReceived(self.request("GET", "/api/v1/accounts", key=panel))
        self.successResultOf(self.store.api_keys.revoke("panel"))
        protocol.dataReceived(self.request("GET", "/api/v1/accounts", key=panel))
        self.clock.advance(1)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [200, 401])

    # Covers Z4 of docs/develop/test-cases.md.
    def test_each_admin_api_request_on_a_connection_is_authenticated_separately(self) -> None:
        protocol, transport = self.connect()
        requests = [self.request("GET", "/api/v1/accounts", key=key) for key in (KEY, None, KEY, "wrong", None)]
        protocol.dataReceived(b"".join(requests))
        self.clock.pump([0.3] * 5)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [200, 401, 200, 401, 401])

    # Covers Z4 of docs/develop/test-cases.md.
    def test_forged_proxy_header_cannot_bypass_the_ip_allowlist_of_the_admin_api(self) -> None:
        protocol, transport = self.connect(IPv4Address("TCP", "192.0.2.1", 1))
        self.assertTrue(transport.disconnected)
        protocol.dataReceived(self.request("GET", "/api/v1/accounts", headers={"X-Forwarded-For": "127.0.0.1"}))
        self.assertEqual(transport.value(), b"")

    def test_only_the_configured_key_works_while_the_database_waits_for_its_operator(self) -> None:
        self.store.api_keys.add(NewApiKey(name="panel", access=ApiKeyAccess.WRITE, hash=hash_key("stored")))
        callers = ApiCallerLookup(self.store.api_keys, "another", self.clock, lambda: succeed(False))
        self.factory.adopt(self.make_calls(callers=callers), HttpConnectionLimits(LOOPBACK, 9))
        self.assertEqual([self.call("GET", "/accounts", key=key).status for key in ("stored", "another")], [503, 200])

    def test_key_from_a_published_example_works_only_from_this_host(self) -> None:
        key = "your-secure-api-key-here"
        callers = ApiCallerLookup(self.store.api_keys, key, self.clock)
        self.factory.adopt(self.make_calls(callers=callers), HttpConnectionLimits(None, 9))
        self.call_ok("GET", "/accounts", key=key)
        self.refused(401, "GET", "/accounts", key=key, headers={"X-Forwarded-For": "192.0.2.1"})
        protocol, transport = self.connect(IPv4Address("TCP", "10.0.0.7", 1))
        protocol.dataReceived(self.request("GET", "/api/v1/accounts", key=key))
        self.clock.advance(5)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [401])

    def test_admin_api_applies_reloaded_settings_to_the_next_request(self) -> None:
        protocol, transport = self.connect()
        callers = ApiCallerLookup(self.store.api_keys, "another", self.clock)
        self.factory.adopt(self.make_calls(callers=callers), HttpConnectionLimits([], 1))
        protocol.dataReceived(self.request("GET", "/api/v1/accounts", key="another"))
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [200])
        self.assertTrue(self.connect()[1].disconnected)
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
        self.assertFalse(self.connect(UNIXAddress(b"/run/x"))[1].disconnected)

    # Covers Z4 of docs/develop/test-cases.md.
    def test_admin_api_sends_no_cors_headers_for_cross_origin_requests(self) -> None:
        asked = {"Origin": "https://example.com", "Access-Control-Request-Method": "POST"}
        for method in ("GET", "OPTIONS"):
            answer = self.call(method, "/accounts", headers=asked)
            self.assertEqual([name for name in answer.headers if name.startswith("access-control")], [])

    def test_http_options_and_405_responses_list_the_allowed_methods(self) -> None:
        self.assertEqual(self.call("OPTIONS", "/accounts").headers["allow"], "GET, HEAD, OPTIONS, POST")
        self.assertEqual(self.call("OPTIONS", "/accounts").status, 204)
        answer = self.call("DELETE", "/accounts")
        self.assertEqual((answer.status, answer.headers["allow"]), (405, "GET, HEAD, OPTIONS, POST"))
        for path in ("", "/", "/account", "/accounts/", "/accounts/a@b.c/", "//accounts", "/accounts/%ff", "/../x"):
            self.refused(404, "GET", path)
            self.refused(404, "OPTIONS", path)
        protocol, transport = self.connect()
        protocol.dataReceived(self.request("HEAD", "/api/v1/accounts"))
        head, _, body = transport.value().partition(b"\r\n\r\n")
        self.assertIn(b"Content-Length: 34", head)
        self.assertEqual(body, b"")

    def test_admin_api_answers_invalid_fields_with_422_and_malformed_json_with_400(self) -> None:
        problem = self.refused(422, "POST", "/accounts", {"password": 1, "aliases": ["x"], "emial": "a@example.org"})
        self.assertEqual({one["field"] for one in problem["errors"]}, {"email", "password", "aliases", "emial"})
        problem = self.refused(422, "GET", "/accounts?limit=0&after=&limit=1&x=1&domain=%ff")
        self.assertEqual({one["field"] for one in problem["errors"]}, {"limit", "x", "domain"})
        for body in (b"", b"x", b"[]", b'{"email": NaN}', b'{"a":1,"a":2}', b"[" * 60_000, b"\xff", b'"\\ud800"'):
            self.refused(400, "POST", "/accounts", body)
        self.refused(422, "POST", "/accounts", b'{"email": "\\ud800@example.org"}')
        self.refused(422, "POST", "/accounts", b'{"email": "a\\u0000@example.org"}')
        self.assertEqual(self.call_ok("GET", "/accounts")["accounts"], [])

    def test_admin_api_error_lists_only_a_limited_number_of_unknown_fields(self) -> None:
        problem = self.refused(422, "POST", "/accounts", ANN | {f"x{number}": 1 for number in range(5_000)})
        self.assertEqual(len(problem["errors"]), UNKNOWN_MAX)

    def test_every_use_of_an_api_key_is_recorded_in_the_audit_log(self) -> None:
        self.key("panel")
        self.call_ok("POST", "/accounts", ANN, key="panel")
        self.refused(409, "POST", "/accounts", ANN)
        self.refused(404, "GET", "/x%0d%0ay", key="panel")
        self.assertEqual(
            self.calls_of(), [("panel", "GET", 404), ("(configured)", "POST", 409), ("panel", "POST", 201)]
        )
        [latest] = self.call_ok("GET", "/audit?limit=1&key=panel")["calls"]
        self.assertEqual((latest["path"], latest["peer"]), ("/api/v1/x%0d%0ay", "127.0.0.1"))
        self.assertNotIn("geheim", json.dumps(self.call_ok("GET", "/audit")))

    def test_admin_api_returns_the_first_response_again_for_a_repeated_idempotency_key(self) -> None:
        named = {"Idempotency-Key": "one"}
        first, again = (self.call("POST", "/accounts", ANN, headers=named) for _ in range(2))
        self.assertEqual((again.status, again.body), (201, first.body))
        self.assertEqual(again.headers["idempotency-replayed"], "true")
        self.refused(422, "POST", "/accounts", {**ANN, "password": "another"}, headers=named)
        self.refused(409, "POST", "/accounts", ANN, headers={"Idempotency-Key": "two"})
        self.refused(409, "POST", "/accounts", ANN, headers={"Idempotency-Key": "two"})
        self.refused(400, "POST", "/accounts", ANN, headers={"Idempotency-Key": "x" * 256})
        self.clock.advance(86_400)
        self.refused(409, "POST", "/accounts", ANN, headers=named)

    def test_idempotency_cache_of_the_admin_api_stores_no_generated_password(self) -> None:
        self.call_ok("POST", "/accounts", ANN)
        named = {"Idempotency-Key": "one"}
        path = "/accounts/ann@example.org/credentials"
        made = self.call_ok("POST", path, {"name": "phone"}, headers=named)
        problem = self.refused(409, "POST", path, {"name": "phone"}, headers=named)
        self.assertEqual(problem["code"], "ShownOnce")
        self.assertNotIn(made["password"], repr(vars(self.store.api_keys)))
        self.assertEqual(len(self.call_ok("GET", path)["credentials"]), 2)

    def test_admin_api_answers_an_overlong_uri_with_414(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(b"GET /api/v1/" + b"x" * 20_000)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [414])
        self.assertTrue(transport.disconnecting)

    def test_admin_api_closes_idle_and_slow_connections(self) -> None:
        _, transport = self.connect()
        self.clock.advance(IDLE_TIMEOUT)
        self.assertTrue(transport.disconnecting)
        protocol, transport = self.connect()
        for _ in range(int(RECEIVE_TIMEOUT / 30) + 1):
            protocol.dataReceived(b"G")
            self.clock.advance(30)
        protocol, transport = self.connect()
        protocol.dataReceived(b"GET /api/v1/accounts HTTP/1.1\r\n")
        for _ in range(int(RECEIVE_TIMEOUT / 30)):
            self.assertFalse(transport.disconnected)
            protocol.dataReceived(b"X: y\r\n")
            self.clock.advance(30)
        self.assertTrue(transport.disconnected)


@attrs.frozen
class Number:
    """The arguments of the test operations below."""

    n: int = query(integer(), "Which.", 0)


class FailingOperationTests(ApiTestCase):
    """Operations that fail, break and take long."""

    def setUp(self) -> None:
        super().setUp()
        self.waiting: list[Deferred[None]] = []

        async def odd(caller: AdministrationCaller, command: Number) -> None:
            """Raise `Busy`, raise a bug or wait, depending on `n`."""
            if command.n == 1:
                raise Busy("not now")
            if command.n == 2:
                raise RuntimeError("a bug with a secret")
            self.waiting.append(Deferred())
            await self.waiting[-1]

        operations: Any = [
            Operation(method=method, path="/odd", command=Number, handler=odd, answer=None, changes=method == "POST")
            for method in ("GET", "POST")
        ]
        self.factory.request_handler = self.make_calls(operations)

    def test_admin_api_hides_the_details_of_internal_errors(self) -> None:
        for method in ("GET", "POST"):
            answer = self.call(method, "/odd?n=1", headers={"Idempotency-Key": "one"})
            self.assertEqual((answer.status, answer.headers["retry-after"]), (503, "5"))
            self.assertNotIn(b"secret", self.call(method, "/odd?n=2", headers={"Idempotency-Key": "one"}).body)
            self.assertEqual(len(self.flushLoggedErrors(RuntimeError)), 1)

    def test_admin_api_answers_503_if_an_operation_times_out(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(self.request("POST", "/api/v1/odd", headers={"Idempotency-Key": "one"}))
        self.assertEqual(self.refused(409, "POST", "/odd", headers={"Idempotency-Key": "one"})["code"], "UnderWay")
        self.clock.advance(OPERATION_TIMEOUT)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [503])

    def test_admin_api_finishes_a_call_after_the_client_disconnects(self) -> None:
        protocol, _ = self.connect()
        protocol.dataReceived(self.request("POST", "/api/v1/odd", b"{}"))
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
        self.waiting[0].callback(None)
        self.assertEqual((self.factory.memory.octets, self.factory.connections), (0, set()))
        [past] = self.successResultOf(self.store.api_keys.list_calls(limit=9))
        self.assertEqual(past.status, 204)

    def test_admin_api_answers_requests_in_progress_during_graceful_shutdown(self) -> None:
        _, idle = self.connect()
        protocol, transport = self.connect()
        protocol.dataReceived(self.request("POST", "/api/v1/odd"))
        drained = self.factory.drain()
        self.assertTrue(idle.disconnecting)
        self.assertNoResult(drained)
        self.waiting[0].callback(None)
        self.successResultOf(drained)
        [answer] = parse_responses(transport.value())
        self.assertEqual((answer.status, answer.headers["connection"]), (204, "close"))
        self.assertTrue(transport.disconnecting)
