"""Tests that no operation of the user API reads or changes another user's data."""

from typing import Any
from urllib.parse import quote

from sora.rest.operation import Operation, ValuePlace, find_values
from sora.servers.user_api.table import OPERATIONS
from tests.unit.administration.operations.sample_calls import make_value
from tests.unit.servers.admin_api.api_case import parse_responses, request
from tests.unit.servers.user_api.user_api_case import BOB, SHARED, UserApiTestCase

ENDING = frozenset({"logout", "end_session", "listen"})
"""Operations that would end the test's session or never return."""


class PrivacyTests(UserApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.his = self.sign_in(BOB)
        self.message = self.call_ok(
            "POST", "/mailboxes/Plans/messages", b"Subject: confidential\n\n.\n", token=self.his
        )["id"]
        gone = self.call_ok("POST", "/mailboxes/Plans/messages", b"Subject: confidential too\n\n.\n", token=self.his)[
            "id"
        ]
        self.call_ok("DELETE", f"/messages/{gone}?permanently=true", token=self.his)
        self.call_ok("PUT", "/filters/secret", {"script": "keep; # confidential"}, token=self.his)
        self.call_ok("PUT", "/vacation", {"text": "confidential"}, token=self.his)
        password = self.call_ok("POST", "/app-passwords", {"name": "confidential"}, token=self.his)["id"]
        self.gone, self.password = gone, password

    def read_bobs_state(self) -> list[bytes]:
        """Return all of Bob's data."""
        paths = (
            "/mailboxes",
            "/search",
            f"/messages/{self.message}",
            "/filters/secret",
            "/vacation",
            "/app-passwords",
            "/deleted/messages",
            "/deleted/mailboxes",
            "/auth/sessions",
        )
        return [self.call("GET", path, token=self.his).body for path in paths]

    # Covers Z2 of docs/develop/test-cases.md.
    def test_no_user_api_operation_reads_or_changes_another_account(self) -> None:
        before = self.read_bobs_state()
        self.assertTrue(all(b"confidential" in body for body in before[1:7]), before)
        for operation in OPERATIONS:
            if operation.name in ENDING:
                continue
            for id in (self.message, self.gone):
                with self.subTest(operation=operation.name, id=id):
                    self.attempt(operation, {"id": id, "ids": [id], "mailbox": SHARED, "name": "secret", "number": "1"})
        self.assertEqual(self.read_bobs_state(), before)

    def attempt(self, operation: Operation[Any], named: dict[str, Any]) -> None:
        path, body = operation.path, {}
        octets = None
        for name, (value, _) in find_values(operation.command).items():
            given = named[name] if name in named else make_value({"type": "string", **value.kind.schema})
            if value.kind.schema.get("type") == "integer" and name == "id":
                given = self.password
            if value.place is ValuePlace.RAW_BODY:
                octets = b"Subject: mine\n\n.\n"
            elif value.place is ValuePlace.PATH:
                path = path.replace(f"{{{name}}}", quote(str(given), safe=""))
            elif value.place is ValuePlace.BODY:
                body[name] = given
        answer = self.call(operation.method, path, octets or body or None)
        self.assertLess(answer.status, 500, answer.body)
        self.assertNotIn(b"confidential", answer.body, operation.name)

    # Covers Z4 of docs/develop/test-cases.md.
    def test_each_user_api_request_on_a_connection_is_authenticated_separately(self) -> None:
        protocol, transport = self.connect()
        asked = (self.token, None, self.his, "forged")
        protocol.dataReceived(
            b"".join(request("GET", f"/user/v1/messages/{self.message}/raw", key=one) for one in asked)
        )
        self.clock.advance(0)
        self.assertEqual([one.status for one in parse_responses(bytes(transport.value()))], [404, 401, 200, 401])
