"""T4 for ManageSieve: any chunking of any octets gives the same events, and the buffer stays within its limit."""

from hypothesis import example
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.managesieve.framer import Event, ManageSieveFramer
from tests.property.examples import check_property

_PIECES = st.sampled_from(
    [
        b'PUTSCRIPT "a" {5+}\r\nkeep;\r\n',
        b'PUTSCRIPT "a" {5}\r\nkeep;\r\n',
        b'CHECKSCRIPT "keep;"\r\n',
        b"HAVESPACE {1+}\r\na 10\r\n",
        b"{0+}\r\n",
        b"\r\n",
        b'"',
        b"{",
        b"{90+}\r\n",
        b"{2000+}\r\n",
        b"NOOP\r\n",
        b'NOOP "\\"x\\\\"\r\n',
        b"x" * 90,
        b"\r",
    ]
)
_STREAM = st.lists(st.one_of(_PIECES, st.binary(max_size=6)), max_size=15).map(b"".join)


def events(chunks: list[bytes]) -> list[Event]:
    """Feed pieces to a small framer."""
    framer = ManageSieveFramer(line_max=120, literal_max=60, drain_max=500)
    found: list[Event] = []
    for chunk in chunks:
        found += framer.feed(chunk)
        assert framer.held_octets <= 400
    return found


class ChunkingTests(SynchronousTestCase):
    @check_property(150, _STREAM, st.lists(st.integers(1, 40), max_size=20))
    @example(b'PUTSCRIPT "a" {5+}\r\nkeep;\r\nNOOP\r\n', [1] * 20)
    def test_managesieve_parser_gives_the_same_events_however_the_input_is_split(
        self, stream: bytes, sizes: list[int]
    ) -> None:
        chunks, at = [], 0
        for size in sizes:
            chunks.append(stream[at : at + size])
            at += size
        self.assertEqual(events([*chunks, stream[at:]]), events([stream]))
