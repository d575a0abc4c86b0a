"""Messages in the usual form are described by one compiled function, and all others by Python."""

import importlib
import random
from typing import Any

from twisted.trial import unittest

from sora.core.compiled import REFERENCES
from sora.core.text import fold_text
from sora.mime import describe
from sora.mime.text import unescape
from tests.faults.octets import USUAL
from tests.property.odd_mail import corpus
from tests.support.needs import require

HEADER = b"From: a@example.org\r\nSubject: x\r\n"
PIECES = (
    b"\r\n",
    b"\n",
    b"\0",
    b"--",
    b"--in",
    b"--in--\r\n",
    b"\r\n--out",
    b"\r\n--out--\r\n",
    b" ",
    b'"',
    b"\xe9",
    b"=",
)


class UsualMessageTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        require("compiled module")

    def read(self, raw: bytes) -> tuple[Any, ...] | None:
        """Return what the compiled function returns, which is either None or the same as without it."""
        found = importlib.import_module("sora.core._octets").read_message(raw, fold_text, unescape)
        if found is not None:
            self.assertEqual(found, REFERENCES["read_message"](raw, fold_text, unescape), raw)
        return found  # type: ignore[no-any-return]

    def test_typical_mail_is_parsed_by_the_fast_mime_parser_written_in_c(self) -> None:
        plain = HEADER + b"\r\none\r\n"
        for raw in (USUAL, USUAL.removesuffix(b"\r\n"), plain, b"Bcc: \r\n" + plain):
            self.assertIsNotNone(self.read(raw), raw)

    def test_c_mime_parser_agrees_on_titles_descriptions_and_file_names(self) -> None:
        pieces = ("<title>", "<TITLE a>", "</title>", "</Title", "<titles>", "<", ">", "a&amp;b", " ", "é", "<title")
        pieces += ('<a href="U" title="T">', "<img alt='A' title='B'>", "<title\n>")
        chance = random.Random(5)  # noqa: S311  reproducible
        for _ in range(3_000):
            page = "".join(chance.choices(pieces, k=chance.randint(1, 7)))
            name = chance.choice(('""', "a.b", '"=?utf-8?q?=C3=84?=  b"', '"a\\"b"', '" x "'))
            fields = f"Content-Type: text/html; charset=utf-8; name=n\r\nContent-Disposition: inline; filename={name}"
            self.read(HEADER + f"{fields}\r\n\r\n{page}".encode())

    def test_c_and_python_mime_parsers_never_disagree_on_mutated_mail(self) -> None:
        left = 0
        for at in range(len(USUAL)):
            left += self.read(USUAL[:at] + PIECES[at % len(PIECES)] + USUAL[at:]) is None
        self.assertGreater(left, len(USUAL) // 4)
        self.assertLess(left, len(USUAL))

    def test_mime_parser_in_c_agrees_with_the_one_in_python_on_sample_mail(self) -> None:
        for raw in corpus(2_000):
            self.read(raw)

    def test_c_mime_parser_leaves_unusual_mail_to_the_python_parser(self) -> None:
        within = b"Content-Type: message/rfc822\r\n\r\nSubject: y\r\n\r\nz\r\n"
        named = USUAL.replace(b"Content-ID", b"=?utf-8?b?w7Y=?=")
        for raw in (
            named,
            HEADER + within,
            USUAL.replace(b"--in--\r\n", b""),
            USUAL.replace(b"\r\n", b"\n"),
            HEADER,
            b"",
        ):
            self.assertIsNone(self.read(raw), raw)

    def test_c_mime_parser_propagates_an_exception_from_a_callback_without_crashing(self) -> None:
        def fail(text: str) -> str:
            raise MemoryError(text)

        compiled = importlib.import_module("sora.core._octets")
        self.assertRaises(MemoryError, compiled.read_message, USUAL, fail, unescape)
        self.assertRaises(MemoryError, compiled.read_message, USUAL, fold_text, fail)
        self.assertIsNone(compiled.read_message(USUAL, lambda text: "\udc80", unescape))
        self.assertRaises(MemoryError, describe.read_message, USUAL, fold_text, fail)
