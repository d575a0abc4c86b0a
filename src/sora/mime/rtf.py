"""Reads the text that Outlook stores as compressed RTF (MS-OXRTFCP), and the HTML within it (MS-OXRTFEX)."""

import re
from typing import Final

import attrs

from sora.mime.decode import decode_text

_DICTIONARY_START: Final = (
    rb"{\rtf1\ansi\mac\deff0\deftab720{\fonttbl;}{\f0\fnil \froman \fswiss \fmodern \fscript \fdecor MS Sans Serif"
    rb"SymbolArialTimes New RomanCourier{\colortbl\red0\green0\blue0"
    b"\r\n"
    rb"\par \pard\plain\f0\fs20\b\i\u\tab\tx"
)
_DICTIONARY_SIZE: Final = 4_096
_HEADER_SIZE: Final = 16
_TOKEN: Final = re.compile(rb"\\([a-z]{1,32}+)(-?\d{1,10}+)? ?|\\'([0-9a-fA-F]{2})|\\(.)|([{}])|([^\\{}\r\n]++)", re.S)
_HIDDEN_GROUPS: Final = frozenset(
    b"* fonttbl colortbl stylesheet info pict object header footer listtable revtbl filetbl".split()
)
_SIDE_GROUPS: Final = frozenset(b"header footer footnote annotation shptxt".split())
"""Text beside the running text: headers, footers, footnotes, comments and text boxes."""
_CHARACTERS: Final = {
    **dict.fromkeys((b"par", b"line", b"row", b"\n", b"\r"), "\n"),
    **dict.fromkeys((b"tab", b"cell"), "\t"),
    b"~": "\xa0",
    b"_": "-",
    b"endash": "\u2013",
    b"emdash": "\u2014",
    b"lquote": "\u2018",
    b"rquote": "\u2019",
    b"ldblquote": "\u201c",
    b"rdblquote": "\u201d",
    b"bullet": "\u2022",
}
_CODE_PAGES: Final = {
    **{128: 932, 129: 949, 134: 936, 136: 950, 161: 1253, 162: 1254, 163: 1258},
    **{177: 1255, 178: 1256, 186: 1257, 204: 1251, 222: 874, 238: 1250},
}
"""By the numbers with which fonts name their character sets."""
_CHARSETS: Final = {
    **{932: b"shift_jis", 936: b"gbk", 949: b"euc-kr", 950: b"big5", 20866: b"koi8-r", 50220: b"iso-2022-jp"},
    **{51932: b"euc-jp", 65001: b"utf-8", **{28590 + number: b"iso-8859-%d" % number for number in range(1, 16)}},
}


def name_code_page(number: int) -> bytes:
    """Return the name of the charset that Windows knows by a number."""
    return _CHARSETS.get(number) or b"windows-%d" % number


def decompress_rtf(data: bytes, size_max: int) -> bytes:
    """Return the RTF in the value of PidTagRtfCompressed. Raises `ValueError` if it grows beyond `size_max`."""
    if data[8:12] != b"LZFu":
        return data[_HEADER_SIZE:]
    # The dictionary is a ring with the last octets of the output, so the output itself serves as the dictionary.
    output = bytearray(_DICTIONARY_SIZE) + _DICTIONARY_START
    start, at, flags = len(output), _HEADER_SIZE, 1
    while at < len(data):
        if flags == 1:
            if len(output) - start > size_max:
                raise ValueError("the compressed text is too long")
            flags, at = data[at] | 0x100, at + 1
            continue
        if flags & 1:
            offset, length = divmod(int.from_bytes(data[at : at + 2], "big"), 16)
            distance = (len(output) - offset) % _DICTIONARY_SIZE
            if not distance:
                break
            source = len(output) - distance
            output += (output[source : source + length + 2] * 17)[: length + 2]
            at += 2
        else:
            output.append(data[at])
            at += 1
        flags >>= 1
    return bytes(output[start:])


@attrs.frozen
class _RtfGroup:
    """The settings that end with a closing brace."""

    is_hidden: bool = False
    is_only_rtf: bool = False
    """Whether the text replaces HTML for readers of RTF."""
    is_side_text: bool = False
    font: int = 0
    fallback_size: int = 1
    """Octets that follow a Unicode character for older readers."""


class _RtfReader:
    """Collects the text of one document."""

    def __init__(self, *, with_side_texts: bool) -> None:
        self.is_html = False
        self._with_side_texts = with_side_texts
        self._group = _RtfGroup()
        self._outer_groups: list[_RtfGroup] = []
        self._code_page = 1252
        self._font_pages: dict[int, int] = {}
        self._running_pieces: list[str] = []
        self._side_pieces: list[str] = []
        self._octets = bytearray()
        self._skipped = 0

    def read_text(self, rtf: bytes) -> str:
        """Return what a document shows."""
        for token in _TOKEN.finditer(rtf):
            word, number, escaped, symbol, brace, text = token.groups()
            if text or escaped or symbol in (b"\\", b"{", b"}"):
                self._add_octets(text or symbol or bytes([int(escaped, 16)]))
                continue
            self._decode_octets()
            if brace == b"{":
                self._outer_groups.append(self._group)
            elif brace:
                self._group = self._outer_groups.pop() if self._outer_groups else self._group
            else:
                self._apply_control(word or symbol, int(number or 1))
        self._decode_octets()
        shown = "".join(self._running_pieces + self._side_pieces)
        # Characters beyond 16 bits are written as two surrogates.
        return shown.encode("utf-16", "surrogatepass").decode("utf-16", "replace").replace("\0", "")

    @property
    def _pieces(self) -> list[str]:
        return self._side_pieces if self._group.is_side_text else self._running_pieces

    @property
    def _is_shown(self) -> bool:
        return not (self._group.is_hidden or self._group.is_only_rtf)

    def _add_octets(self, octets: bytes) -> None:
        if self._is_shown:
            self._octets += octets[self._skipped :]
        self._skipped = max(0, self._skipped - len(octets))

    def _decode_octets(self) -> None:
        self._skipped = 0
        if self._octets:
            code_page = self._font_pages.get(self._group.font, self._code_page)
            self._pieces.append(decode_text(bytes(self._octets), name_code_page(code_page)))
            self._octets.clear()

    def _apply_control(self, word: bytes, number: int) -> None:
        if word in _CHARACTERS or word == b"u":
            if self._is_shown:
                self._pieces.append(_CHARACTERS.get(word) or chr(number % 0x10000))
            self._skipped = self._group.fallback_size if word == b"u" else 0
        elif word in _SIDE_GROUPS and self._with_side_texts:
            self._group = attrs.evolve(self._group, is_hidden=False, is_side_text=True)
            self._side_pieces.append("\n")
        elif word in _HIDDEN_GROUPS:
            self._group = attrs.evolve(self._group, is_hidden=True)
        elif word == b"htmltag":
            self._group = attrs.evolve(self._group, is_hidden=False, is_only_rtf=False)
        elif word == b"htmlrtf":
            self._group = attrs.evolve(self._group, is_only_rtf=bool(number))
        elif word == b"f":
            self._group = attrs.evolve(self._group, font=number)
        elif word == b"uc":
            self._group = attrs.evolve(self._group, fallback_size=max(0, number))
        elif word == b"fcharset" and number in _CODE_PAGES:
            self._font_pages[self._group.font] = _CODE_PAGES[number]
        elif word == b"ansicpg":
            self._code_page = number
        elif word == b"fromhtml":
            self.is_html = True


def read_rtf(rtf: bytes, *, with_side_texts: bool = False) -> tuple[str, str]:
    """Return the text of a document and its media type: the HTML from which it was made, else its plain text.

    `with_side_texts`: append its headers, footers, footnotes, comments and text boxes.
    """
    reader = _RtfReader(with_side_texts=with_side_texts)
    text = reader.read_text(rtf)
    return text, "text/html" if reader.is_html else "text/plain"
