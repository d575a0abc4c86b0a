"""The messages that the benchmark sends."""

import pypdfium2
from bench.messages import PDF_INTERVAL, make_message
from twisted.trial import unittest

from sora.mime.attached_files import list_files


class MakeMessageTests(unittest.SynchronousTestCase):
    """A number and a size determine a message."""

    def test_generated_benchmark_message_has_about_the_requested_size(self) -> None:
        for octets in (2048, 30720):
            self.assertLess(abs(len(make_message(7, octets)) - octets), octets // 10)

    def test_benchmark_generates_identical_messages_from_the_same_message_number(self) -> None:
        self.assertEqual(make_message(3, 2048), make_message(3, 2048))
        self.assertNotEqual(make_message(3, 2048), make_message(4, 2048))

    def test_benchmark_messages_have_no_overlong_or_dot_leading_lines(self) -> None:
        for line in make_message(5, 30720).split(b"\r\n"):
            self.assertLess(len(line), 998)
            self.assertNotEqual(line[:1], b".")

    def test_attachments_are_photographs_or_pdfs_with_readable_text(self) -> None:
        self.assertEqual(list_files(make_message(PDF_INTERVAL + 1, 30720)), [])
        (file,) = list_files(make_message(PDF_INTERVAL, 30720))
        document = pypdfium2.PdfDocument(file.data)
        self.addCleanup(document.close)
        self.assertIn("invoice", document[0].get_textpage().get_text_bounded())
