"""Tests of dot-stuffing a message that arrives in arbitrary pieces."""

import re

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.lmtp.framer import DotStuffer, LmtpContent, LmtpFramer


class StuffingTests(SynchronousTestCase):
    """A stuffed message is read back as the same single message."""

    # Covers T3 of docs/develop/test-cases.md.
    @given(st.lists(st.text(alphabet="\r\n.x", max_size=6).map(str.encode), max_size=8))
    def test_dot_stuffed_message_has_exactly_one_end_of_data_marker(self, pieces: list[bytes]) -> None:
        stuffing = DotStuffer()
        sent = b"".join([stuffing.feed(piece) for piece in pieces]) + stuffing.finish()
        # This also holds for a server that treats a bare LF as a line end.
        self.assertEqual(len(re.findall(rb"(?:\A|\n)\.\r?\n", sent)), 1, sent)
        framer = LmtpFramer(line_max=1_000, message_max=1_000_000)
        framer.feed(b"DATA\r\n")
        framer.expect_content()
        (content,) = framer.feed(sent)
        assert isinstance(content, LmtpContent)
        wanted = re.sub(rb"\r\n|\r|\n", b"\r\n", b"".join(pieces))
        self.assertEqual(content.data, wanted if not wanted or wanted.endswith(b"\r\n") else wanted + b"\r\n")
