"""JMAP over WebSocket: requests, their answers and new states on one connection."""

from wsproto.events import BytesMessage, CloseConnection, Ping, Pong, TextMessage

from sora.auth.tickets import LIFETIME
from sora.protocols.jmap.limits import JmapLimits
from sora.servers.jmap.push.websocket import PING_INTERVAL
from tests.unit.servers.jmap.jmap_case import CORE, MAIL, RAW, JmapTestCase, basic
from tests.unit.servers.jmap.push.push_clients import WebSocketClient
from tests.unit.servers.user_api.user_api_case import ANN, PASSWORD


class WebSocketTests(JmapTestCase):
    """Ann has one connection for everything."""

    limits = JmapLimits(max_size_request=100_000, max_concurrent_requests=4)

    def test_websocket_handshake_selects_the_jmap_subprotocol(self) -> None:
        client = WebSocketClient(self)
        self.assertEqual(client.status, 101)
        self.assertEqual(client.headers["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
        self.assertEqual(client.headers["sec-websocket-protocol"], "jmap")
        self.assertNotIn("transfer-encoding", client.headers)

    def test_invalid_websocket_handshake_gets_an_http_error(self) -> None:
        for status, headers in (
            (426, {"Upgrade": None}),
            (426, {"Sec_WebSocket_Version": "8"}),
            (400, {"Sec_WebSocket_Key": "short"}),
            (403, {"Origin": "https://elsewhere.example"}),
            (401, {"authorization": "Basic eDp5"}),
        ):
            self.assertEqual(WebSocketClient(self, **headers).status, status, headers)  # type: ignore[arg-type]
        self.assertEqual(WebSocketClient(self, Origin="https://mail.example.org").status, 101)

    def test_websocket_request_gets_a_response_with_its_request_id(self) -> None:
        client = WebSocketClient(self)
        calls = [["Core/echo", {"a": 1}, "c1"]]
        client.send_json("Request", id="R1", using=[CORE], methodCalls=calls)
        client.send_json(
            "Request", using=[CORE, MAIL], methodCalls=[["Mailbox/get", {"accountId": self.account_id}, "c"]]
        )
        first, second = client.read()
        self.assertEqual((first["@type"], first["requestId"], first["methodResponses"]), ("Response", "R1", calls))
        self.assertNotIn("requestId", second)
        self.assertEqual(second["methodResponses"][0][0], "Mailbox/get")

    def test_invalid_jmap_websocket_message_gets_an_error_and_the_connection_stays_open(self) -> None:
        client = WebSocketClient(self)
        client.send(TextMessage("The quick brown fox"), TextMessage('{"@type": "Request", "id": "R", "using": 1}'))
        client.send_json("Request", id="U", using=["urn:x"], methodCalls=[])
        client.send(TextMessage("x" * 100_001))
        found = [(one["@type"], one["requestId"], one["type"].rpartition(":")[2]) for one in client.read()]
        self.assertEqual(
            found,
            [
                ("RequestError", None, "notJSON"),
                ("RequestError", "R", "notRequest"),
                ("RequestError", "U", "unknownCapability"),
                ("RequestError", None, "limit"),
            ],
        )

    def test_jmap_websocket_pushes_new_mail_only_while_push_is_enabled(self) -> None:
        client = WebSocketClient(self)
        self.upload(RAW)
        self.clock.advance(1)
        self.assertEqual(client.read(), [])
        client.send_json("WebSocketPushEnable", dataTypes=["Email", "Todo"])
        self.upload(RAW)
        [told] = client.read()
        state = self.method("Email/get", ids=[])["state"]
        self.assertEqual(told["changed"], {self.account_id: {"Email": state}})
        client.send_json("WebSocketPushDisable")
        self.clock.advance(1)
        self.upload(RAW)
        self.assertEqual(client.read(), [])

    def test_jmap_websocket_sends_the_missed_changes_to_a_client_with_an_old_pushstate(self) -> None:
        client = WebSocketClient(self)
        client.send_json("WebSocketPushEnable", dataTypes=None)
        self.upload(RAW)
        [told] = client.read()
        client.leave()
        back = WebSocketClient(self)
        back.send_json("WebSocketPushEnable", dataTypes=None, pushState=told["pushState"])
        self.assertEqual(back.read(), [])
        self.clock.advance(1)
        self.upload(RAW)
        back.read()
        back.send_json("WebSocketPushEnable", dataTypes=["Mailbox"], pushState=told["pushState"])
        [missed] = back.read()
        self.assertEqual(list(missed["changed"][self.account_id]), ["Mailbox"])

    def test_websocket_server_disconnects_a_client_that_does_not_answer_pings(self) -> None:
        client = WebSocketClient(self)
        client.send(Ping(b"are you there"))
        self.assertEqual(client.events(), [Pong(b"are you there")])
        self.clock.advance(PING_INTERVAL)
        [ping] = client.events()
        assert isinstance(ping, Ping)
        client.send(ping.response())
        self.clock.advance(PING_INTERVAL)
        self.assertEqual(client.events(), [Ping(b"")])
        self.clock.advance(PING_INTERVAL)
        [closed] = client.events()
        assert isinstance(closed, CloseConnection)
        self.assertEqual(closed.code, 1008)
        self.assertTrue(client.transport.disconnecting)

    def test_server_closes_a_websocket_if_the_client_sends_a_close_frame_or_a_binary_message(self) -> None:
        client, binary = WebSocketClient(self), WebSocketClient(self)
        client.send(CloseConnection(1000, "enough"))
        binary.send(BytesMessage(b"x"))
        codes = [one.code for one in (*client.events(), *binary.events()) if isinstance(one, CloseConnection)]
        self.assertEqual(codes, [1000, 1003])
        self.assertEqual(self.services.event_listeners, set())

    def test_password_change_closes_the_jmap_websocket(self) -> None:
        client = WebSocketClient(self)
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], None))
        self.clock.advance(0)
        self.assertEqual([type(one) for one in client.events()], [CloseConnection])

    def test_server_shutdown_closes_websockets_with_code_1001(self) -> None:
        client = WebSocketClient(self)
        stopped = self.factory.drain()
        [closed] = client.events()
        assert isinstance(closed, CloseConnection)
        self.assertEqual(closed.code, 1001)
        self.successResultOf(stopped)

    def test_websocket_server_stops_reading_while_the_client_does_not_read_responses(self) -> None:
        client = WebSocketClient(self)
        producer = client.transport.producer
        producer.pauseProducing()
        large = "x" * 90_000
        for _ in range(20):
            client.send_json("Request", using=[CORE], methodCalls=[["Core/echo", {"a": large}, "c"]])
        self.assertEqual(client.transport.producerState, "paused")
        producer.resumeProducing()
        self.clock.advance(0)
        self.assertEqual(client.transport.producerState, "producing")
        self.assertEqual(len(client.read()), 20)


class TicketTests(JmapTestCase):
    """Browsers can send no `Authorization` with the handshake."""

    origins = ("https://webmail.example",)

    def get_ticket(self, authorization: str | None = None) -> str:
        answer = self.http("POST", "/jmap/ws/ticket", headers={"Authorization": authorization or basic()})
        return str(answer.json["value"])

    def test_websocket_login_ticket_is_valid_for_only_one_connection(self) -> None:
        ticket = self.get_ticket()
        self.assertNotIn(PASSWORD, ticket)
        self.assertEqual(WebSocketClient(self, query=f"?ticket={ticket}", Origin="https://x.example").status, 101)
        self.assertEqual(WebSocketClient(self, query=f"?ticket={ticket}").status, 401)

    def test_websocket_login_ticket_expires_after_a_minute(self) -> None:
        ticket = self.get_ticket()
        self.clock.advance(LIFETIME + 1)
        self.assertEqual(WebSocketClient(self, query=f"?ticket={ticket}").status, 401)

    def test_logout_closes_websockets_and_invalidates_unused_websocket_login_tickets(self) -> None:
        token = self.sign_in(ANN)
        ticket, other = (self.get_ticket(f"Bearer {token}") for _ in range(2))
        client = WebSocketClient(self, query=f"?ticket={ticket}")
        self.assertEqual(client.status, 101)
        self.call_ok("POST", "/auth/logout", token=token)
        self.clock.advance(0)
        self.assertEqual([type(one) for one in client.events()], [CloseConnection])
        self.assertEqual(WebSocketClient(self, query=f"?ticket={other}").status, 401)

    def test_websocket_login_tickets_and_bearer_tokens_are_not_interchangeable(self) -> None:
        ticket, token = self.get_ticket(), self.sign_in(ANN)
        headers = {"Authorization": f"Bearer {ticket}"}
        self.assertEqual(self.http("GET", "/.well-known/jmap", headers=headers).status, 401)
        for wrong in (token, "x", "x" * 5_000):
            self.assertEqual(WebSocketClient(self, query=f"?ticket={wrong}").status, 401)

    def test_jmap_session_advertises_the_urls_for_the_websocket_and_for_websocket_tickets(self) -> None:
        capabilities = self.http("GET", "/.well-known/jmap", headers={"Host": "mail.example.org"}).json["capabilities"]
        socket = capabilities["urn:ietf:params:jmap:websocket"]
        self.assertEqual(socket, {"url": "ws://mail.example.org/jmap/ws", "supportsPush": True})
        ticket = capabilities["urn:apache:james:params:jmap:ws:ticket"]
        self.assertEqual(ticket, {"generationEndpoint": "http://mail.example.org/jmap/ws/ticket"})
