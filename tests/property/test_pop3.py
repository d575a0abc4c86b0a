"""T4 for POP3: any octets in any chunking give the same lines, and any message comes out as it went in."""

import io
import poplib

from hypothesis import example
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.pop3.commands import Event, Pop3Framer, Pop3LineMalformed, Pop3LineTooLong, parse_command
from sora.protocols.pop3.responses import format_retr, stuff_dots
from tests.property.examples import check_property

_LINES = st.sampled_from([b"STAT\r\n", b"PASS a b\r\n", b"RETR 1\n", b"\r\n", b"\r", b"\n", b"x" * 30, b"TOP 1 99\r\n"])
_STREAM = st.lists(st.one_of(_LINES, st.binary(max_size=6)), max_size=15).map(b"".join)
_MESSAGE = st.lists(st.sampled_from([b".", b"\r\n", b"\n", b"\r", b"a", b"..", b"\r\n.\r\n"]), max_size=30).map(
    b"".join
)


def events(chunks: list[bytes]) -> list[Event]:
    """Feed pieces to a small framer."""
    framer = Pop3Framer(line_max=40)
    found: list[Event] = []
    for chunk in chunks:
        found += framer.feed(chunk)
        assert framer.held_octets <= 40
    return found


class FramerPropertyTests(SynchronousTestCase):
    @check_property(150, _STREAM, st.lists(st.integers(1, 40), max_size=20))
    @example(b"x" * 50 + b"\r\nSTAT\r\n", [1] * 60)
    def test_pop3_parser_gives_the_same_events_however_the_input_is_split(
        self, stream: bytes, sizes: list[int]
    ) -> None:
        chunks, at = [], 0
        for size in sizes:
            chunks.append(stream[at : at + size])
            at += size
        self.assertEqual(events([*chunks, stream[at:]]), events([stream]))

    @check_property(150, _STREAM)
    def test_pop3_parser_either_parses_or_cleanly_refuses_any_line(self, stream: bytes) -> None:
        for event in events([stream]):
            if not isinstance(event, Pop3LineTooLong):
                try:
                    command = parse_command(event)
                except Pop3LineMalformed as error:
                    self.assertTrue(str(error))
                else:
                    self.assertTrue(event.upper().startswith(command.name.encode()))


class MessagePropertyTests(SynchronousTestCase):
    @check_property(400, _MESSAGE, st.integers(8, 16))
    def test_dot_stuffing_keeps_the_end_of_a_pop3_response_unambiguous_for_any_message(
        self, message: bytes, piece: int
    ) -> None:
        sent = b"".join(stuff_dots(message, piece=piece))
        whole = message if not message or message.endswith(b"\r\n") else message + b"\r\n"
        # Strict: only CRLF ends a line; the first line of a dot alone is the end, and nothing follows it.
        self.assertEqual((b"\r\n" + sent).index(b"\r\n.\r\n"), len(sent) - 3)
        # Lenient, as poplib reads: LF ends a line.
        client = poplib.POP3.__new__(poplib.POP3)
        client._debugging = 0  # type: ignore[attr-defined]
        client.file = io.BytesIO(b"+OK\r\n" + sent + b"+OK next\r\n")  # type: ignore[attr-defined]
        _, lines, _ = client._getlongresp()  # type: ignore[attr-defined]
        self.assertEqual(client.file.read(), b"+OK next\r\n")  # type: ignore[attr-defined]
        self.assertEqual(len(lines), whole.count(b"\n"))

    @check_property(400, _MESSAGE, _MESSAGE)
    def test_buffered_and_streamed_retr_produce_the_same_dot_stuffing(self, trace: bytes, body: bytes) -> None:
        head = b"+OK %d octets\r\n" % len(trace + body)
        for known in ("not yet", "perhaps"):
            self.assertEqual(format_retr(trace, body, body), head + b"".join(stuff_dots(trace + body)), known)
