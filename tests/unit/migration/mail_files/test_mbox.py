"""Tests of splitting the variants of mbox into messages."""

import io

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.mail_files import mbox

FROM = b"From ann@example.com Mon Jan  1 10:00:00 2024\n"


def split_mbox(data: bytes, size_max: int = 10_000) -> list[bytes | None]:
    """Return the messages of an mbox."""
    return [raw for _, raw in mbox.iterate_messages(io.BytesIO(data), size_max)]


class MboxTests(SynchronousTestCase):
    """Where messages begin."""

    def test_mbox_reader_splits_messages_at_separator_lines_with_various_date_formats(self) -> None:
        self.assertEqual(
            split_mbox(FROM + b"Subject: a\n\nA\n\n" + FROM + b"Subject: b\n\nB\n"),
            [b"Subject: a\n\nA\n", b"Subject: b\n\nB\n"],
        )
        for line in (
            b"From - Mon Jan 01 10:00:00 2024\r\n",
            b"From 1787@xxx Tue Jan 02 03:04:05 +0000 2024\r\n",
            b"From MAILER-DAEMON Fri Jul 12 20:22:11 2024\n",
            b"From a b@c Mon, 1 Jan 2024 10:00:00 +0100\n",
        ):
            self.assertEqual(split_mbox(line + b"A: b\n\nText\n"), [b"A: b\n\nText\n"], line)

    def test_mbox_reader_does_not_mistake_a_body_line_for_a_message_separator(self) -> None:
        text = b"Subject: a\n\nFrom here on\nFrom Mon Jan  1 10:00:00 2024\nwe walk\n"
        self.assertEqual(split_mbox(FROM + text), [text])
        self.assertEqual(
            split_mbox(FROM + b"A: b\n\n>From x\n>>From y\n> From z\n"), [b"A: b\n\nFrom x\n>From y\n> From z\n"]
        )
        self.assertEqual(split_mbox(FROM + b"A: b\n\n" + FROM), [b"A: b\n\n" + FROM])

    def test_mbox_reader_continues_after_an_oversized_message(self) -> None:
        self.assertEqual(split_mbox(FROM + b"A: b\n\n" + b"x\n" * 90 + FROM + b"A: c\n", 100), [None, b"A: c\n"])

    def test_mbox_is_detected_by_its_first_lines(self) -> None:
        self.assertTrue(mbox.is_mbox(FROM + b"Subject: x\n"))
        for data in (b"", b"From me to you\nHello: x\n", b"Subject: x\n\n", FROM + b"no header\n"):
            self.assertFalse(mbox.is_mbox(data), data)

    def test_mbox_reader_accepts_a_separator_line_that_has_no_date(self) -> None:
        # Thunderbird since version 122.
        one, two = b"X-Mozilla-Status: 0001\r\nSubject: a\r\n\r\nA\r\n", b"Subject: b\r\nTo: a\r\n\r\nFrom\r\nB: c\r\n"
        for line in (b"From \r\n", b"From\r\n"):
            data = line + one + b"\r\n" + line + two + b"\r\n"
            self.assertTrue(mbox.is_mbox(data))
            self.assertEqual(split_mbox(data), [one, two])
        # A folder that an older version has begun.
        data = FROM + one + b"\r\nFrom \r\n" + two + b"\r\n" + FROM + one
        self.assertEqual(split_mbox(data), [one, two, one])
        data = b"From bob@example.net\nReceived: x\nSubject: a\n\nFrom me to you\nPro: a\nContra: b\n"
        self.assertEqual(split_mbox(data), [data.partition(b"\n")[2]])

    def test_mbox_reader_does_not_unescape_a_message_that_was_written_without_escaping(self) -> None:
        self.assertEqual(split_mbox(b"From \nA: b\n\n>From x\n>>From y\n\n"), [b"A: b\n\nFrom x\n>From y\n"])
        # A writer that leaves "From " lines unquoted has not quoted other lines either.
        self.assertEqual(split_mbox(FROM + b"A: b\n\nFrom x\n>From y\n"), [b"A: b\n\nFrom x\n>From y\n"])

    def test_mbox_reader_uses_the_content_length_header_only_if_it_is_correct(self) -> None:
        inner = b"A forwarded mailbox:\n\n" + FROM + b"Subject: inner\n\ntext\n>From x\n"
        right = b"Content-Length: %d\n\n" % len(inner) + inner
        last = b"Subject: last\n\nlast\n"
        self.assertEqual(split_mbox(FROM + right + b"\n" + FROM + last), [right, last])
        self.assertEqual(split_mbox(FROM + right), [right])
        wrong = right.replace(b"Content-Length: ", b"Content-Length: 1")
        first, second = wrong.split(FROM)
        self.assertEqual(
            split_mbox(FROM + wrong + b"\n" + FROM + last), [first.removesuffix(b"\n"), second.replace(b">", b""), last]
        )

    def test_mbox_reader_stops_trusting_content_length_headers_once_one_is_wrong(self) -> None:
        put_back: list[int] = []
        original = mbox._LineReader.return_lines
        self.patch(
            mbox._LineReader,
            "return_lines",
            lambda lines, others: (put_back.append(len(others)), original(lines, others)),
        )
        found = split_mbox((FROM + b"Content-Length: 9000\nA: b\n\nx\n\n") * 50)
        self.assertEqual((len(found), len(put_back)), (50, 1))

    def test_mbox_reader_treats_two_separator_lines_in_a_row_as_one(self) -> None:
        self.assertEqual(split_mbox(FROM + b"From - Mon Jan 05 10:00:00 2026\nA: b\n\n"), [b"A: b\n"])

    def test_mbox_reader_reads_a_very_long_line_up_to_the_message_size_limit(self) -> None:
        line = b"x" * 200_000
        data = FROM + b"A: b\n\n" + line + b"From \n" + FROM + b"A: c\n"
        self.assertEqual(split_mbox(data, 300_000), [b"A: b\n\n" + line + b"From \n", b"A: c\n"])
        self.assertEqual(split_mbox(data, 100_000), [None, b"A: c\n"])

    def test_mbox_reader_splits_a_file_in_mmdf_format_into_messages(self) -> None:
        line = b"\1\1\1\1\n"
        data = line + FROM + b"A: b\n\nFrom \nC: d\n" + line + line + b"A: c\n\n" + line
        self.assertTrue(mbox.is_mbox(data))
        self.assertEqual(split_mbox(data), [b"A: b\n\nFrom \nC: d\n", b"A: c\n"])
