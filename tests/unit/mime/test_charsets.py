"""Tests of charset labels and of decoding text whose label is wrong."""

from twisted.trial import unittest

from sora.mime import decode

LABELS = {
    "cp1252": "us-ascii ascii ISO-8859-1 iso8859-1 iso_8859-1:1987 latin1 l1 x-cp1252 windows-1252 ansi_x3.4-1968",
    "iso8859-2": "iso-8859-2 latin2 csisolatin2 iso-ir-101",
    "cp1254": "iso-8859-9 latin5 windows-1254",
    "iso8859-8": "iso-8859-8-i logical visual hebrew",
    "cp874": "windows-874 dos-874 tis-620 iso-8859-11",
    "cp932": "windows-31j shift_jis x-sjis ms_kanji csshiftjis",
    "big5hkscs": "big5 big5-hkscs cn-big5 x-x-big5",
    "gb18030": "gb2312 GBK x-gbk gb_2312-80 chinese gb18030",
    "cp949": "euc-kr ks_c_5601-1987 ks_c_5601-1989 windows-949 korean",
    "mac-cyrillic": "x-mac-cyrillic x-mac-ukrainian",
    "mac-roman": "macintosh x-mac-roman",
    "koi8-u": "koi8-u koi8-ru",
    "cp866": "866 ibm866 cp866",
    "utf-8": "utf8 UTF-8 unicode-1-1-utf-8 'utf-8'",
    "utf-16": "utf-16 utf-16le ucs-2 unicode",
    "utf-16-be": "utf-16be unicodefffe",
    "iso2022_jp_ext": "iso-2022-jp csiso2022jp cp50221",
    "cp850": "cp850 ibm850 CP-850",
}


class CharsetLabelTests(unittest.SynchronousTestCase):
    def test_charset_aliases_map_to_their_codec(self) -> None:
        for codec, labels in LABELS.items():
            for label in labels.split():
                self.assertEqual(decode.find_codec(label.encode()), codec, label)

    def test_python_codecs_that_are_not_charsets_are_rejected(self) -> None:
        for label in (
            b"unicode_escape",
            b"unicode-escape",
            b"raw-unicode-escape",
            b"idna",
            b"punycode",
            b"rot13",
            b"hex",
        ):
            self.assertIsNone(decode.find_codec(label), label)
            self.assertEqual(decode.decode_text(b"\\u0041 A", label), "\\u0041 A")
        for label in (b"", b"x-unknown", b"\xff", b"9" * 5_000):
            self.assertIsNone(decode.find_codec(label), label)


class TextDecodingTests(unittest.SynchronousTestCase):
    def test_windows_extensions_of_standard_charsets_are_decoded(self) -> None:
        for octets, label, text in (
            (b"\x87\x40\x89\xef", b"shift_jis", "①会"),
            (b"\xad\xa1\xb2\xf1", b"euc-jp", "①会"),
            (b"\x1b$B-!2q\x1b(B \x1b(I6@\x1b(B", b"iso-2022-jp", "①会 ｶﾀ"),
            (b"\x1b$B2q\x1b(B \xb6\xc0", b"iso-2022-jp", "会 ｶﾀ"),
            (b"\x1b$B!A\x1b(B", b"iso-2022-jp", "～"),
            (b"\x9d\xf6\xab\xd7", b"big5", "喺度"),
            (b"\x93x\x94", b"iso-8859-1", "“x”"),
            (b"\xa1\xa4 \x81\x41", b"ks_c_5601-1987", "· 갂"),
        ):
            self.assertEqual(decode.decode_text(octets, label), text, label)

    def test_valid_utf_8_text_is_decoded_as_utf_8_despite_a_wrong_charset_label(self) -> None:
        for text in ("Grüße aus Köln", "会議", "Привет", "It’s"):
            for label in (b"iso-8859-1", b"us-ascii", b"gb2312", b"windows-1251", b"iso-2022-jp", b"x-nonsense", None):
                self.assertEqual(decode.decode_text(text.encode(), label), text, label)

    def test_short_text_that_resembles_utf_8_is_decoded_by_its_declared_charset(self) -> None:
        for text, codec, label in (("её", "koi8-r", b"koi8-r"), ("แกง", "cp874", b"tis-620"), ("末", "gbk", b"gbk")):
            self.assertEqual(decode.decode_text(text.encode(codec), label), text)

    def test_latin_1_text_labelled_utf_8_is_decoded_as_latin_1(self) -> None:
        self.assertEqual(decode.decode_text(b"Gr\xfc\xdfe", b"utf-8"), "Grüße")
        self.assertEqual(decode.decode_text(b"Gr\xc3\xbc\xdfe", b"utf-8"), "Grü\ufffde")

    def test_iso_2022_jp_escapes_override_the_charset_label(self) -> None:
        for label in (None, b"us-ascii", b"utf-8", b"iso-8859-1"):
            self.assertEqual(decode.decode_text(b"\x1b$B2q5D\x1b(B", label), "会議")
        self.assertEqual(decode.decode_text(b"\x1b[31mred", None), "\x1b[31mred")

    def test_shift_jis_or_euc_jp_text_mislabelled_as_iso_2022_jp_is_decoded_correctly(self) -> None:
        for codec in ("cp932", "euc_jp"):
            self.assertEqual(decode.decode_text("会議".encode(codec), b"iso-2022-jp"), "会議", codec)

    def test_utf_16_is_decoded_in_either_byte_order_with_or_without_bom(self) -> None:
        for codec in ("utf-16", "utf-16-le", "utf-16-be"):
            self.assertEqual(decode.decode_text("Zwei Wörter".encode(codec), b"utf-16"), "Zwei Wörter", codec)
        self.assertEqual(decode.decode_text("Привет".encode("utf-16-le"), b"utf-16"), "Привет")
        self.assertEqual(decode.decode_text("wörter".encode("utf-16"), b"us-ascii"), "wörter")
        self.assertEqual(decode.decode_text(b"plain", b"utf-16"), "plain")

    def test_text_in_rare_7_bit_charsets_such_as_utf_7_is_decoded(self) -> None:
        self.assertEqual(decode.decode_text(b"Gr+APwA3w-e", b"utf-7"), "Grüße")
        self.assertEqual(decode.decode_text("안녕".encode("iso2022_kr"), b"iso-2022-kr"), "안녕")
        self.assertEqual(decode.decode_text("己所".encode("hz"), b"hz-gb-2312"), "己所")

    def test_decoding_utf_8_text_removes_the_byte_order_mark(self) -> None:
        self.assertEqual(decode.decode_text("é".encode("utf-8-sig"), b"utf-8"), "é")
