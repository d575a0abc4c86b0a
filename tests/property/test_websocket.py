"""WebSocket frames: any chunking gives the same messages, and arbitrary octets never crash the parser."""

import unittest

from hypothesis import strategies as st
from wsproto.connection import CLIENT, Connection
from wsproto.events import Ping, TextMessage

from sora.protocols.wire.websocket import WebSocketFrames
from tests.property.examples import check_property

TEXTS = st.lists(st.tuples(st.text(max_size=300), st.booleans()), max_size=5)


def cut(octets: bytes, places: list[int]) -> list[bytes]:
    """Return octets in pieces."""
    ends = sorted(place % (len(octets) + 1) for place in places)
    return [octets[start:end] for start, end in zip([0, *ends], [*ends, len(octets)], strict=True)]


class WebSocketProperties(unittest.TestCase):
    @check_property(100, TEXTS, st.lists(st.integers(0, 5_000), max_size=6))
    def test_websocket_parser_returns_each_framed_message_unchanged(
        self, texts: list[tuple[str, bool]], places: list[int]
    ) -> None:
        client, server, octets, sent, parts = Connection(CLIENT), WebSocketFrames(10_000), b"", [], []
        for text, is_finished in texts:
            octets += client.send(TextMessage(text, message_finished=is_finished)) + client.send(Ping())
            parts.append(text)
            if is_finished:
                sent.append("".join(parts))
                parts.clear()
        received = [one.text for piece in cut(octets, places) for one in server.feed(piece)]
        self.assertEqual(received, sent)
        self.assertTrue(server.is_open)

    @check_property(100, st.binary(max_size=300), st.lists(st.integers(0, 300), max_size=4))
    def test_websocket_parser_gives_the_same_result_however_the_input_is_split(
        self, octets: bytes, places: list[int]
    ) -> None:
        whole, pieces = WebSocketFrames(100), WebSocketFrames(100)
        received = [one for piece in cut(octets, places) for one in pieces.feed(piece)]
        self.assertEqual(whole.feed(octets), received)
        self.assertEqual((whole.take_output(), whole.is_open), (pieces.take_output(), pieces.is_open))
