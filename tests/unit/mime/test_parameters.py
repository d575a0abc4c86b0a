"""Tests of lenient parameter parsing, with missing quotes or semicolons (RFC 2045 5.1, RFC 2231)."""

from twisted.trial import unittest

from sora.mime import parameters
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


class ParameterTests(unittest.SynchronousTestCase):
    def test_unquoted_mime_parameter_value_extends_to_the_next_semicolon(self) -> None:
        for value, expected in {
            b"a/b; name=Quarterly report 2026.pdf; size=3": [(b"name", b"Quarterly report 2026.pdf"), (b"size", b"3")],
            b"a/b;name=Report (1) final.pdf ;x=1": [(b"name", b"Report (1) final.pdf"), (b"x", b"1")],
            b"multipart/mixed; boundary=Part 17": [(b"boundary", b"Part 17")],
            b"a/b; name=a; b;c.docx": [(b"name", b"a")],
            b"a/b; filename=Profit; loss.pdf; size=3": [(b"filename", b"Profit; loss.pdf"), (b"size", b"3")],
            b"a/b; filename=E=mc2 notes.txt": [(b"filename", b"E=mc2 notes.txt")],
            b"a/b; name==?utf-8?Q?a; b.pdf?=; y=1": [(b"name", b"=?utf-8?Q?a; b.pdf?="), (b"y", b"1")],
            b"a/b; filename*=utf-8''two words%20.pdf": [(b"filename*", b"utf-8''two words%20.pdf")],
        }.items():
            self.assertEqual(parameters.split_parameters(value)[1], tuple(expected), value)

    def test_mime_parameters_are_parsed_in_linear_time(self) -> None:
        for text in (
            HostileText("text/plain;", ("\n" + " " * 99,), "x"),
            HostileText("text/plain; name", (" ",), "x"),
            HostileText("text/plain", (" ", "\t"), "; charset"),
            HostileText("text/plain; name=a", ("\n ", " "), '"'),
            HostileText("text/plain;", (' name="a"b',), ""),
        ):
            self.assertIsNone(measure_growth(lambda text: parameters.split_parameters(text.encode()), text), text)

    def test_comments_are_removed_from_mime_parameters(self) -> None:
        for value in (b"text/plain; charset=us-ascii (Plain; text)", b'text/plain (x; y); charset="us-ascii" (z)'):
            self.assertEqual(parameters.split_parameters(value), (b"text/plain", ((b"charset", b"us-ascii"),)), value)

    def test_content_type_parser_tolerates_a_missing_semicolon_before_charset_or_format(self) -> None:
        for value in (
            b"text/plain charset=utf-8 format=flowed",
            b"text/plain\n charset=utf-8\n format=flowed",
            b'text/plain; charset="utf-8" format=flowed',
            b"text/plain;;charset = utf-8 ;; format = flowed;",
        ):
            expected = ((b"charset", b"utf-8"), (b"format", b"flowed"))
            self.assertEqual(parameters.split_parameters(value), (b"text/plain", expected), value)

    def test_unescaped_quotes_inside_a_quoted_mime_parameter_are_kept_in_the_value(self) -> None:
        for value, name in {
            b'a/b; name="My "special" file.pdf"; size=3': b'My "special" file.pdf',
            b'a/b; name="a\\"b;c"; size=3': b'a"b;c',
            b'a/b; name="abc" def; size=3': b"abc",
        }.items():
            self.assertEqual(parameters.find_parameter(parameters.split_parameters(value)[1], b"name"), name, value)
            self.assertEqual(parameters.find_parameter(parameters.split_parameters(value)[1], b"size"), b"3", value)

    def test_mime_parameter_parser_tolerates_a_missing_closing_quote(self) -> None:
        self.assertEqual(parameters.split_parameters(b'text/plain; charset="utf-8')[1], ((b"charset", b"utf-8"),))

    def test_rfc_2231_filename_keeps_apostrophes_that_do_not_delimit_a_charset(self) -> None:
        for value, name in {
            b'a/b; name*0*="Ann\'s plan"; name*1*=.pdf': b"Ann's plan.pdf",
            b"a/b; name*=Ann's%20and%20Bob's.pdf": b"Ann's and Bob's.pdf",
            b"a/b; name*=utf-8'en'Ann's.pdf": b"Ann's.pdf",
        }.items():
            self.assertEqual(parameters.find_parameter(parameters.split_parameters(value)[1], b"name"), name, value)

    def test_mime_parser_accepts_an_encoded_word_as_the_content_type_except_for_multiparts(self) -> None:
        picture, container = (
            parameters.parse_declaration_block(b"Content-Type: =?utf-8?Q?%b?=\r\n" % word)
            for word in (b"image/png=3B_name=3D=22=C3=BC.png=22", b"multipart/mixed=3B_boundary=3Db")
        )
        self.assertEqual(
            (picture.type, picture.subtype, picture.params), (b"image", b"png", ((b"name", "ü.png".encode()),))
        )
        self.assertIsNone(container.type)

    def test_rfc_2231_parameter_continuations_are_joined_even_if_they_are_out_of_order(self) -> None:
        _, found = parameters.split_parameters(
            b"a/b; filename*2=c.pdf; FILENAME*0*=utf-8''a%20; x=y; filename*1*=b%C3%BC"
        )
        self.assertEqual(parameters.find_parameter(found, b"filename"), b"a b\xc3\xbcc.pdf")
        self.assertEqual(dict(parameters.decode_parameters(found))[b"filename"], b"a b\xc3\xbcc.pdf")
