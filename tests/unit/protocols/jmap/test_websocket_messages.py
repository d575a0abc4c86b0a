"""The messages of JMAP over WebSocket."""

import json
import unittest
from typing import Any

from sora.protocols.jmap.errors import RequestError
from sora.protocols.jmap.limits import JmapLimits
from sora.protocols.jmap.requests import JmapRequest
from sora.protocols.jmap.websocket_messages import ID_MAX, ClientMessage, PushChoice, parse_message


def parse(**members: Any) -> ClientMessage:
    return parse_message(
        json.dumps({name.replace("at_", "@"): value for name, value in members.items()}).encode(), JmapLimits()
    )


class MessageTests(unittest.TestCase):
    def test_jmap_websocket_parser_recognizes_requests_and_messages_that_switch_push_on_or_off(self) -> None:
        request = parse(at_type="Request", id="R1", using=["a"], methodCalls=[])
        self.assertEqual(request, ClientMessage("R1", JmapRequest(frozenset("a"), (), None)))
        enable = parse(at_type="WebSocketPushEnable", dataTypes=["Email"], pushState="s")
        self.assertEqual(enable.content, PushChoice(frozenset(["Email"]), "s"))
        self.assertEqual(parse(at_type="WebSocketPushEnable").content, PushChoice(None))
        self.assertEqual(parse(at_type="WebSocketPushDisable").content, PushChoice(frozenset()))

    def test_jmap_websocket_error_echoes_the_request_id_only_if_the_id_is_valid(self) -> None:
        for id, members in (
            ("R", {"id": "R"}),
            ("R", {"id": "R", "at_type": "Response"}),
            ("R", {"id": "R", "at_type": "Request", "using": []}),
            ("R", {"id": "R", "at_type": "WebSocketPushEnable", "dataTypes": "Email"}),
            (None, {"id": 1, "at_type": "WebSocketPushDisable"}),
            (None, {"id": "x" * (ID_MAX + 1), "at_type": "WebSocketPushDisable"}),
        ):
            with self.subTest(members=members):
                message = parse(**members)
                assert isinstance(message.content, RequestError)
                self.assertEqual((message.id, message.content.type), (id, "notRequest"))
        for text in (b"", b"[]", b'{"a": 1, "a": 2}', b"\xff"):
            self.assertIsInstance(parse_message(text, JmapLimits()).content, RequestError)
