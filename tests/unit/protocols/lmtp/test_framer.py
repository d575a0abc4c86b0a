"""Tests of the LMTP framer: lines, the end of data, BDAT chunks and size limits."""

from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.lmtp.framer import (
    BdatChunk,
    ContentFault,
    Event,
    LmtpBadLine,
    LmtpContent,
    LmtpFramer,
    LmtpLine,
    LmtpStreamLost,
)


def framer(**changes: int) -> LmtpFramer:
    return LmtpFramer(**{"line_max": 100, "message_max": 1000, **changes})


def content(data: bytes, **changes: int) -> list[Event]:
    """Events after an accepted DATA."""
    one = framer(**changes)
    assert one.feed(b"DATA\r\n") == [LmtpLine(b"DATA")]
    one.expect_content()
    return one.feed(data)


class LineTests(SynchronousTestCase):
    def test_pipelined_lmtp_commands_are_split_into_lines(self) -> None:
        self.assertEqual(framer().feed(b"NOOP\r\nQUIT\r\n"), [LmtpLine(b"NOOP"), LmtpLine(b"QUIT")])

    def test_lmtp_command_that_ends_with_a_bare_lf_is_refused(self) -> None:
        self.assertEqual(
            framer().feed(b"NOOP\nQUIT\r\n"), [LmtpBadLine("the line must end with CRLF"), LmtpLine(b"QUIT")]
        )

    def test_lmtp_command_with_a_stray_cr_or_nul_is_refused(self) -> None:
        events = framer().feed(b"NO\rOP\r\nNO\0OP\r\n")
        self.assertEqual(events, [LmtpBadLine("the line contains a bare CR or a NUL")] * 2)

    def test_overlong_lmtp_line_is_refused_without_being_buffered(self) -> None:
        one = framer()
        for _ in range(100):
            self.assertEqual(one.feed(b"x" * 50), [])
            self.assertLessEqual(one.held_octets, 100)
        self.assertEqual(one.feed(b"\r\nNOOP\r\n"), [LmtpBadLine("line too long"), LmtpLine(b"NOOP")])

    def test_lmtp_parser_pauses_after_the_data_command_until_the_server_answers_it(self) -> None:
        one = framer()
        self.assertEqual(one.feed(b"DATA\r\nQUIT\r\n"), [LmtpLine(b"DATA")])
        self.assertEqual(one.feed(b"NOOP\r\n"), [])
        one.refuse_content()
        self.assertEqual(one.feed(b""), [LmtpLine(b"QUIT"), LmtpLine(b"NOOP")])


# Covers T3 of docs/develop/test-cases.md.
class EndOfDataTests(SynchronousTestCase):
    """T3: the end of data is CRLF.CRLF and nothing that looks like it."""

    def test_lmtp_parser_ends_the_message_at_a_line_with_a_single_dot(self) -> None:
        self.assertEqual(content(b"a\r\nb\r\n.\r\nQUIT\r\n"), [LmtpContent(b"a\r\nb\r\n"), LmtpLine(b"QUIT")])

    def test_smtp_smuggling_sequences_do_not_end_the_data(self) -> None:
        for smuggled in (b"\n.\n", b"\n.\r\n", b"\r.\r", b"\r\n.\n", b"\r\n.\r", b"\r.\r\n"):
            inner = b"Subject: a\r\n\r\nx" + smuggled + b"MAIL FROM:<evil@example.org>\r\n"
            # A dot behind CRLF is a stuffed one, whatever follows it.
            kept = inner.replace(b"\r\n.", b"\r\n")
            self.assertEqual(content(inner + b".\r\nNOOP\r\n"), [LmtpContent(kept), LmtpLine(b"NOOP")], smuggled)

    def test_bare_cr_or_lf_in_lmtp_message_data_is_kept(self) -> None:
        for bare in (b"a\nb\r\n", b"a\rb\r\n", b"a\r\r\n", b"\n\r\n", b"\n\n.\n..\r\n"):
            self.assertEqual(content(bare + b".\r\n"), [LmtpContent(bare)], bare)

    def test_lmtp_parser_removes_dot_stuffing_from_message_data(self) -> None:
        self.assertEqual(
            content(b"..\r\n..a\r\n.b\r\nc.\r\n...\r\n.\r\n"), [LmtpContent(b".\r\n.a\r\nb\r\nc.\r\n..\r\n")]
        )

    def test_lmtp_data_with_only_a_dot_gives_an_empty_message(self) -> None:
        self.assertEqual(content(b".\r\n"), [LmtpContent(b"")])

    def test_oversized_lmtp_data_is_discarded_without_buffering(self) -> None:
        one = framer()
        one.feed(b"DATA\r\n")
        one.expect_content()
        for _ in range(200):
            self.assertEqual(one.feed(b"x" * 98 + b"\r\n"), [])
            self.assertLessEqual(one.held_octets, 1100)
        self.assertEqual(one.feed(b".\r\nNOOP\r\n"), [LmtpContent(b"", ContentFault.TOO_LARGE), LmtpLine(b"NOOP")])

    def test_lmtp_checks_the_message_size_after_it_removes_dot_stuffing(self) -> None:
        self.assertEqual(content(b"..\r\n" * 3 + b".\r\n", message_max=9), [LmtpContent(b".\r\n" * 3)])
        self.assertEqual(content(b"..\r\n" * 3 + b".\r\n", message_max=8), [LmtpContent(b"", ContentFault.TOO_LARGE)])


class ChunkTests(SynchronousTestCase):
    def test_bdat_chunks_may_contain_any_octets(self) -> None:
        octets = b"\r\n.\r\nQUIT\r\n\0\n\r"
        events = framer().feed(b"BDAT %d\r\n%sbdat 0 last\r\nNOOP\r\n" % (len(octets), octets))
        self.assertEqual(events, [BdatChunk(octets, len(octets), False), BdatChunk(b"", 0, True), LmtpLine(b"NOOP")])

    def test_oversized_bdat_chunk_is_discarded_without_buffering(self) -> None:
        one = framer()
        self.assertEqual(one.feed(b"BDAT 5000 LAST\r\n"), [])
        for _ in range(49):
            one.feed(b"x" * 100)
            self.assertEqual(one.held_octets, 0)
        self.assertEqual(
            one.feed(b"x" * 100 + b"NOOP\r\n"), [BdatChunk(b"", 5000, True, ContentFault.TOO_LARGE), LmtpLine(b"NOOP")]
        )

    def test_malformed_bdat_closes_the_connection(self) -> None:
        for line in (b"BDAT\r\n", b"BDAT x\r\n", b"BDAT -1\r\n", b"BDAT 1 FIRST\r\n", b"BDAT 9999999999999999\r\n"):
            self.assertEqual(framer().feed(line + b"MAIL FROM:<evil@example.org>\r\n"), [LmtpStreamLost()])
