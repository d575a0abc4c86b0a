"""Names of files that are plain octets in the charset of their message's text."""

from twisted.trial.unittest import SynchronousTestCase

from sora.core.language.text import fold_text
from sora.core.search.criteria import SearchField
from sora.mime.parse import parse_message
from sora.mime.search_texts import make_search_texts
from sora.mime.shown_message import find_file_name, show_message
from sora.mime.whole_text import decode_whole_text
from sora.protocols.jmap.body_parts import build_tree

NAMES = {"gb2312": "会议记录.txt", "windows-1251": "договор.txt", "euc-kr": "계약서.txt"}
FIELDS = (
    b'Content-Type: application/x-thing\r\nContent-Disposition: attachment; filename="%b"',
    b'Content-Type: application/x-thing; name="%b"',
    b'Content-Type: application/x-thing\r\nContent-Disposition: attachment; filename*0="%b"',
)


def make_message(charset: str, part: bytes, boundary: bytes = b"b") -> bytes:
    """Return a message with a text and a further part."""
    text = b"Content-Type: text/plain; charset=%b\r\n\r\nSee the file." % charset.encode()
    parts = b"".join(b"--%b\r\n%b\r\n" % (boundary, one) for one in (text, part))
    return b"Content-Type: multipart/mixed; boundary=%b\r\n\r\n%b--%b--\r\n" % (boundary, parts, boundary)


class FileNameTests(SynchronousTestCase):
    def test_name_in_the_charset_of_the_text_is_shown_and_found(self) -> None:
        for charset, name in NAMES.items():
            for field in FIELDS:
                raw = make_message(charset, field % name.encode(charset) + b"\r\n\r\nwords")
                self.assertEqual(show_message(raw).parts[1].name, name)
                self.assertEqual([part.name for part in build_tree(parse_message(raw)).children or ()], ["", name])
                for texts in (make_search_texts(raw), decode_whole_text(raw)[0]):
                    self.assertEqual(texts.fields[SearchField.FILE_NAMES.value], fold_text(name))
                    self.assertIn(fold_text(name), texts.header_text)

    def test_name_within_an_attached_message_has_the_charset_of_that_message(self) -> None:
        name = NAMES["windows-1251"]
        inner = make_message("windows-1251", FIELDS[0] % name.encode("windows-1251") + b"\r\n\r\nwords", b"inner")
        raw = make_message("gb2312", b"Content-Type: message/rfc822\r\n\r\n" + inner)
        parsed = parse_message(raw)
        self.assertEqual(find_file_name(parsed, parsed.parts[-1]), name)
        self.assertIn(fold_text(name), make_search_texts(raw).header_text)

    def test_name_in_utf_8_or_with_a_charset_of_its_own_ignores_that_of_the_text(self) -> None:
        for written in (
            b'name="Gr\xc3\xbc\xc3\x9fe"',
            b"name*=iso-8859-1''Gr%FC%DFe",
            b'name="=?latin1?q?Gr=FC=DFe?="',
        ):
            raw = make_message("windows-1251", b"Content-Type: application/x-thing; %b\r\n\r\nwords" % written)
            self.assertEqual(show_message(raw).parts[1].name, "Grüße")
