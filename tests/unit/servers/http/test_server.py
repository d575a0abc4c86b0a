"""Tests of receiving request bodies: authentication, memory limits and the minimum upload rate."""

from typing import Any

from twisted.internet.defer import fail
from twisted.internet.error import ConnectionDone
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from sora.core.errors import DatabaseUnavailable
from sora.core.limits import UPLOAD_PER_MINUTE_MIN
from sora.servers.http.server import RECEIVE_TIMEOUT, HttpServerLimits
from sora.storage.transfers.sending_memory import UNCOUNTED_MAX
from sora.storage.transfers.spool import SpoolFile
from tests.unit.servers.admin_api.api_case import KEY, ApiTestCase, parse_responses
from tests.unit.servers.user_api.user_api_case import BOB, UserApiTestCase

LARGE = 1_000_000
"""Octets of the largest message here."""


class UploadTests(UserApiTestCase):
    """People who upload messages."""

    def setUp(self) -> None:
        super().setUp()
        self.factory.request_handler.body_max = LARGE

    def upload(self, token: str, sent: int, announced: int = LARGE) -> tuple[Any, StringTransport]:
        """Begin to upload a message."""
        protocol, transport = self.connect()
        lines = f"POST /user/v1/mailboxes/INBOX/messages HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n"
        head = f"{lines}Content-Type: message/rfc822\r\nContent-Length: {announced}\r\n\r\n"
        protocol.dataReceived(head.encode() + b"x" * sent)
        return protocol, transport

    def held(self) -> int:
        return self.factory.message_memory.octets

    def test_only_the_received_octets_of_an_http_upload_count_towards_the_memory_limit(self) -> None:
        for _ in range(20):
            self.upload(self.token, 1)
        self.assertEqual(self.held(), 0)
        self.upload(self.sign_in(BOB), LARGE - 1)
        self.assertEqual(self.held(), LARGE - 1)

    def test_http_uploads_of_one_account_do_not_block_other_accounts(self) -> None:
        self.factory.message_memory.octets_max = 2 * LARGE
        bob = self.sign_in(BOB)
        mine = [self.upload(self.token, LARGE - 1) for _ in range(5)]
        self.assertLessEqual(self.held(), LARGE)
        protocol, transport = self.upload(bob, LARGE - 1)
        protocol.dataReceived(b"x")
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [201])
        for protocol, _ in mine:
            protocol.dataReceived(b"x")
        told = sorted(answer.status for _, transport in mine for answer in parse_responses(transport.value()))
        self.assertEqual(told, [201] * 5)
        self.assertEqual(self.held(), 0)

    def test_small_http_requests_work_when_memory_for_uploads_is_exhausted(self) -> None:
        self.factory.message_memory.octets_max = 0
        self.factory.message_memory.spool = SpoolFile(free_min=2**62)
        _, transport = self.upload(self.token, LARGE)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [503])
        self.sign_in(BOB)
        self.call_ok("POST", "/mailboxes", {"name": "Small"})

    def test_http_server_does_not_buffer_an_unauthenticated_upload(self) -> None:
        ended = self.sign_in(BOB)
        self.call_ok("POST", "/auth/logout", token=ended)
        for token in ("", "x" * 20, ended):
            protocol, transport = self.upload(token, LARGE - 1)
            self.assertEqual((self.held(), transport.producerState), (0, "producing"))
            protocol.dataReceived(b"x")
            self.assertEqual([answer.status for answer in parse_responses(transport.value())], [401])

    def test_http_server_frees_the_memory_of_an_upload_when_its_client_disconnects(self) -> None:
        protocol, _ = self.upload(self.token, LARGE - 1)
        self.assertGreater(self.held(), 0)
        protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]
        self.assertEqual(self.held(), 0)

    def test_http_upload_below_the_minimum_rate_gets_408(self) -> None:
        slow, told = self.upload(self.token, LARGE // 2)
        steady, _ = self.upload(self.token, LARGE // 2)
        self.clock.advance(59)
        for protocol, octets in ((slow, UPLOAD_PER_MINUTE_MIN - 1), (steady, UPLOAD_PER_MINUTE_MIN)):
            protocol.dataReceived(b"x" * octets)
        self.assertFalse(told.disconnecting)
        self.clock.advance(1)
        self.assertEqual([answer.status for answer in parse_responses(told.value())], [408])
        self.assertTrue(told.disconnecting)
        self.assertEqual(self.held(), LARGE // 2 + UPLOAD_PER_MINUTE_MIN)
        steady.dataReceived(b"x" * (LARGE // 2 - UPLOAD_PER_MINUTE_MIN))
        self.assertEqual(self.held(), 0)

    def test_slow_http_upload_is_not_aborted_if_the_minimum_rate_is_zero(self) -> None:
        self.factory.bounds = HttpServerLimits(min_upload_per_minute=0)
        slow, told = self.upload(self.token, UNCOUNTED_MAX + 1)
        for _ in range(int(RECEIVE_TIMEOUT / 30) - 1):
            self.clock.advance(30)
            slow.dataReceived(b"x")
        self.assertFalse(told.disconnecting)


class KeyTests(ApiTestCase):
    """Uploads to the admin API, with and without a valid key."""

    def upload(self, key: str | None, octets: int) -> tuple[Any, StringTransport]:
        """Begin to send a large request."""
        protocol, transport = self.connect()
        headers = {"Content-Length": str(LARGE)}
        protocol.dataReceived(self.request("POST", "/api/v1/mail/deliver", key=key, headers=headers) + b" " * octets)
        return protocol, transport

    def test_api_key_is_checked_before_a_large_body_is_buffered(self) -> None:
        for key in (None, "wrong"):
            protocol, transport = self.upload(key, UNCOUNTED_MAX + 1)
            # A wrong key is refused later; until then nothing more is read.
            self.assertEqual(transport.producerState, "producing" if key is None else "paused")
            self.clock.advance(1)
            self.assertEqual(transport.producerState, "producing")
            protocol.dataReceived(b" " * (LARGE // 2))
            self.assertEqual(self.factory.message_memory.octets, 0)
        for key in (KEY, self.key("panel")):
            protocol, _ = self.upload(key, LARGE // 2)
            self.assertEqual(self.factory.message_memory.octets, LARGE // 2)
            protocol.connectionLost(Failure(ConnectionDone()))  # type: ignore[no-untyped-call]

    def test_wrong_api_key_gets_401_even_if_the_whole_upload_arrives_before_the_key_is_checked(self) -> None:
        protocol, transport = self.upload("wrong", LARGE)
        self.assertEqual(transport.value(), b"")
        self.clock.advance(1)
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [401])
        protocol.dataReceived(self.request("GET", "/api/v1/accounts"))
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [401, 200])

    def test_http_upload_is_discarded_and_gets_503_if_the_api_key_lookup_fails(self) -> None:
        self.patch(self.store.api_keys, "find", lambda hash: fail(DatabaseUnavailable("away")))
        protocol, transport = self.upload("panel", LARGE // 2)
        self.assertEqual(self.factory.message_memory.octets, 0)
        protocol.dataReceived(b" " * (LARGE // 2))
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [503])

    def test_http_upload_gets_503_if_the_api_key_is_created_mid_upload(self) -> None:
        protocol, transport = self.upload("late", LARGE // 2)
        self.clock.advance(1)
        self.key("late")
        protocol.dataReceived(b" " * (LARGE // 2))
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [503])

    def test_oversized_http_request_body_gets_413_and_is_not_kept_in_memory(self) -> None:
        protocol, transport = self.connect()
        protocol.dataReceived(self.request("POST", "/api/v1/accounts", headers={"Transfer-Encoding": "chunked"}))
        for _ in range(200):
            protocol.dataReceived(b"100000\r\n" + b"x" * 0x100000 + b"\r\n")
            self.assertLessEqual(self.factory.message_memory.octets, self.calls.body_max)
        protocol.dataReceived(b"0\r\n\r\n")
        self.assertEqual([answer.status for answer in parse_responses(transport.value())], [413])
        self.assertEqual(self.factory.message_memory.octets, 0)
