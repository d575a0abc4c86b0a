"""Tests of finding the gaps between a backend's responses, where the proxy may insert a BYE."""

from itertools import accumulate

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.servers.proxy.backend_connection import AnswerBoundaries

PIECES = st.one_of(
    st.sampled_from([b"* OK done\r\n", b"a OK {5} is no literal\r\n", b'* LIST () "/" INBOX\r\n', b"+ \r\n"]),
    st.binary(max_size=40).map(lambda data: b"* 1 FETCH (BODY[] {%d}\r\n%b)\r\n" % (len(data), data)),
    st.binary(max_size=40).map(lambda data: b"{%d+}\r\n%b\r\n" % (len(data), data)),
)


class BoundariesTests(SynchronousTestCase):
    """Answers in any pieces."""

    @given(st.lists(PIECES, min_size=1, max_size=6), st.data())
    def test_proxy_detects_exactly_where_a_backend_response_ends(
        self, answers: list[bytes], data: st.DataObject
    ) -> None:
        stream = b"".join(answers)
        ends = {0, *accumulate(map(len, answers))}
        cuts = data.draw(st.sets(st.integers(0, len(stream)), max_size=12))
        boundaries, at = AnswerBoundaries(), 0
        self.assertTrue(boundaries.is_between_lines)
        for cut in sorted({*cuts, len(stream)}):
            boundaries.track(stream[at:cut])
            at = cut
            # Only a line that ends within an answer may look like its end.
            self.assertEqual(boundaries.is_between_lines, at in ends, stream[:at])

    def test_proxy_keeps_only_the_last_few_octets_of_a_long_backend_response_in_memory(self) -> None:
        boundaries = AnswerBoundaries()
        boundaries.track(b"x" * 100_000 + b"\r\n* BYE see you\r\na OK done\r\n")
        self.assertIn(b"* BYE", boundaries.tail)
        self.assertLess(len(boundaries.tail), 300)
