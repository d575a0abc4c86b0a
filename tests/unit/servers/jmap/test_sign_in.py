"""JMAP: nothing continues after its sign-in has ended, and the session's URLs follow the web server."""

from datetime import UTC, datetime
from ipaddress import ip_network
from typing import Any

import attrs
from twisted.internet.defer import Deferred
from wsproto.events import CloseConnection, TextMessage

from sora.auth.networks import LOOPBACK
from sora.protocols.jmap.arguments import write_moment
from sora.protocols.jmap.limits import JmapLimits
from sora.servers.http.client_origin import identify_visitor
from sora.servers.http.exchange import HttpRequestData
from sora.servers.jmap.push.account_states import SIGN_IN_CHECK_INTERVAL
from tests.unit.servers.admin_api.api_case import parse_responses, request
from tests.unit.servers.jmap.jmap_case import CORE, RAW, JmapTestCase, basic
from tests.unit.servers.jmap.push.push_clients import WebSocketClient
from tests.unit.servers.user_api.event_stream_client import EventStreamClient
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD


class EndedSignInTests(JmapTestCase):
    """Connections and requests that outlast their sign-in."""

    limits = JmapLimits(max_concurrent_requests=1)

    def end_password(self) -> None:
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], None))

    def make_call(self) -> list[Any]:
        return ["AppPassword/set", {"accountId": self.account_id, "create": {"k": {"name": "late"}}}, "c"]

    def assert_nothing_created(self) -> None:
        found = self.successResultOf(self.store.credentials.list_credentials(self.ids[ANN]))
        self.assertNotIn("late", [credential.name for credential in found])

    def open_with_expiring_token(self) -> WebSocketClient:
        """Return a connection whose token expires in five seconds."""
        token = self.sign_in()
        self.clock.advance(3_595)
        return WebSocketClient(self, authorization=f"Bearer {token}")

    def test_password_change_stops_new_websocket_requests_even_from_a_slow_client(self) -> None:
        client = WebSocketClient(self)
        client.transport.producer.pauseProducing()
        client.send_json("Request", using=[CORE], methodCalls=[["Core/echo", {}, "c"]])
        self.end_password()
        client.send_json("Request", using=list(self.using), methodCalls=[self.make_call()])
        self.assert_nothing_created()
        client.transport.producer.resumeProducing()
        self.assertEqual([type(event) for event in client.events()], [TextMessage, CloseConnection])

    def test_websocket_runs_no_request_after_its_token_has_expired(self) -> None:
        client = self.open_with_expiring_token()
        self.clock.advance(6)
        client.send_json("Request", using=list(self.using), methodCalls=[self.make_call()])
        self.assertEqual([type(event) for event in client.events()], [CloseConnection])
        self.assert_nothing_created()

    def test_websocket_gets_no_push_after_its_token_has_expired(self) -> None:
        client = self.open_with_expiring_token()
        client.send_json("WebSocketPushEnable", dataTypes=None)
        self.clock.advance(6)
        self.method("Mailbox/set", create={"k": {"name": "New"}})
        self.assertEqual([type(event) for event in client.events()], [CloseConnection])

    def test_websocket_is_closed_after_the_token_expires_even_if_the_client_sends_garbage(self) -> None:
        client = self.open_with_expiring_token()
        for _ in range(2):
            self.clock.advance(SIGN_IN_CHECK_INTERVAL - 1)
            client.send(TextMessage("x"))
        self.assertIsInstance(client.events()[-1], CloseConnection)

    def test_password_change_aborts_a_jmap_event_source_that_is_still_being_opened(self) -> None:
        waiting: Deferred[dict[str, int]] = Deferred()
        self.patch(self.store.object_changes, "read_states", lambda _: waiting)
        protocol, transport = self.connect()
        headers = {"Authorization": basic(), "Last-Event-ID": "old"}
        protocol.dataReceived(request("GET", "/jmap/events", key=None, headers=headers))
        self.end_password()
        self.clock.advance(0)
        waiting.callback({})
        self.assertEqual((transport.value()[:12], self.services.event_listeners), (b"HTTP/1.1 401", set()))

    def test_jmap_event_stream_ends_if_the_password_changes_while_the_stream_is_being_opened(self) -> None:
        self.upload(RAW)
        mailboxes: Any = self.services.mailboxes
        list_mailboxes = mailboxes.list_mailboxes

        def list_after_change(*arguments: Any) -> Any:
            self.end_password()
            return list_mailboxes(*arguments)

        self.patch(mailboxes, "list_mailboxes", list_after_change)
        self.assertEqual([event[0] for event in EventStreamClient(self).read_events()], ["end"])

    def test_jmap_refuses_the_rest_of_a_request_after_a_call_changes_the_password(self) -> None:
        change = {"accountId": self.account_id, "currentPassword": PASSWORD, "newPassword": "a new secret"}
        first, second = self.post(["Password/change", change, "a"], self.make_call())["methodResponses"]
        self.assertEqual((first[0], second[1]["type"]), ("Password/change", "forbidden"))
        self.assert_nothing_created()

    def test_queued_jmap_request_is_authenticated_again_before_it_runs(self) -> None:
        waiting: Deferred[None] = Deferred()
        self.jmap = attrs.evolve(self.jmap, run_parsing=lambda *_: waiting)
        self.make_responder()
        blob = self.http("POST", f"/jmap/upload/{self.account_id}", RAW).json["blobId"]
        headers, body = {"Authorization": basic()}, {"using": list(self.using), "methodCalls": [self.make_call()]}
        self.connect()[0].dataReceived(
            request("GET", f"/jmap/download/{self.account_id}/{blob}-1/a", key=None, headers=headers)
        )
        protocol, transport = self.connect()
        protocol.dataReceived(request("POST", "/jmap/api", body, key=None, headers=headers))
        self.end_password()
        waiting.callback(None)
        self.assertEqual(parse_responses(bytes(transport.value()))[0].status, 401)
        self.assert_nothing_created()


class AppPasswordRightsTests(JmapTestCase):
    """A sign-in with an app password."""

    def test_user_who_signed_in_with_an_app_password_cannot_end_other_sessions(self) -> None:
        tomorrow = write_moment(datetime.fromtimestamp(self.clock.seconds() + 86_400, UTC))
        made = self.method("AppPassword/set", create={"k": {"name": "phone", "expiresAt": tomorrow}})["created"]["k"]
        [owners] = self.call_ok("GET", "/auth/sessions")["sessions"]
        token = self.sign_in(password=made["password"])

        def end(**arguments: Any) -> Any:
            call = ["SignIn/set", {"accountId": self.account_id, **arguments}, "c"]
            body = {"using": list(self.using), "methodCalls": [call]}
            return self.call("POST", "/jmap/api", body, base="", token=token).json["methodResponses"][0][1]

        self.assertEqual(end(destroyOthers=True)["type"], "forbidden")
        self.assertEqual(end(destroy=[owners["id"]])["notDestroyed"][owners["id"]]["type"], "forbidden")
        self.refused(403, "DELETE", f"/auth/sessions/{owners['id']}", token=token)
        [own] = [one["id"] for one in self.call_ok("GET", "/auth/sessions")["sessions"] if not one["current"]]
        self.assertEqual(end(destroy=[own])["destroyed"], [own])


class WebServerTests(JmapTestCase):
    """Requests through a web server on 127.0.0.1."""

    def find_scheme(self, headers: dict[str, str]) -> str:
        return str(self.http("GET", "/.well-known/jmap", headers=headers).json["apiUrl"]).partition(":")[0]

    def test_x_forwarded_proto_of_a_trusted_proxy_sets_the_url_scheme(self) -> None:
        for client in ({}, {"X-Forwarded-For": "127.0.0.1"}, {"X-Forwarded-For": "192.0.2.1"}):
            self.assertEqual(self.find_scheme({"X-Forwarded-Proto": "https", **client}), "https")
        self.assertEqual(self.find_scheme({"X-Forwarded-Proto": "http"}), "http")
        self.assertEqual(self.find_scheme({}), "http")

    def test_x_forwarded_proto_of_an_untrusted_peer_is_ignored(self) -> None:
        asked = HttpRequestData("GET", "/", "127.0.0.1", [], {"x-forwarded-proto": "https"}, b"", 0)
        self.assertTrue(identify_visitor(asked, self.services, LOOPBACK).secure)
        for trusted in ((), [ip_network("192.0.2.0/24")]):
            self.assertFalse(identify_visitor(asked, self.services, trusted).secure)
