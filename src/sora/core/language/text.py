"""The two foldings of text for comparison: that of IMAP, which is also stored, and that of a reader."""

import re
import unicodedata
from functools import lru_cache
from itertools import pairwise
from typing import Final, Literal

from sora.core.language.card_text import show_cards

UNSEEN_LINE: Final = "\n\x1f"
"""Begins a line of a stored text that no reader sees, such as the targets of links. Only IMAP searches it."""

_SPACES: Final = re.compile("   *+")
_UNSEEN_LINES: Final = re.compile(UNSEEN_LINE + r"[^\n]*+")
_QUOTE_MARKS: Final = re.compile(r"\n>[> ]*+")
UNSPACED: Final = "[\u0e00-\u0eff\u3001-\u30ff\u3400-\u9fff]"
"""Matches a character of scripts without spaces, whose lines may end within a word: Thai, Lao, Chinese, Japanese."""
_SPACE_IN_WORD: Final = re.compile(f" (?<={UNSPACED} )(?={UNSPACED})")
_ACCENTS: Final = re.compile(
    "[\u0300-\u036f\u0591-\u05c7\u0610-\u061a\u064b-\u065f\u0670\u093c\u1ab0-\u1aff\u1dc0-\u1dff\u20d0-\u20ff"
    "\ufe00-\ufe0f\ufe20-\ufe2f]"
)
"""The blocks of marks that writers may leave out. Vowel signs of Indic scripts and voicing marks of kana count."""
_PLAIN: Final = {
    **dict(zip("łøđðħŧəɛɔ", "loddhteeo", strict=True)),
    **{"æ": "ae", "œ": "oe", "þ": "th", "\u0640": ""},
    **dict(zip("\u0649\u06cc\u06a9\u0629\u0671", "\u064a\u064a\u0643\u0647\u0627", strict=True)),
    **dict.fromkeys("\u2018\u2019\u201a\u201b\u2039\u203a\u02bb\u02bc\u2032\u05f3", "'"),
    **dict.fromkeys("\u201c\u201d\u201e\u201f\u00ab\u00bb\u05f4", '"'),
    **dict.fromkeys("\u2010\u2012\u2013\u2014\u2015\u2212\u05be", "-"),
}
_SHORT_I: Final = "\u0439"
_ASCII: Final = bytes(range(128))
_UNCHANGED: Final = re.compile("[\u03b1-\u03c1\u0430-\u044f\u3041-\u3096\u30a1-\u30fa\u4e00-\u9fff]++")
"""Frequent letters that `_fold_letter` does not change. Skipping them is faster than collecting them in a set."""
_USUAL_ACCENT: Final = re.compile(rb"\xcc[\x80-\xbf](?<! \xcc\x81)(?<!\xd0\xb8\xcc\x86)")
"""U+0300 to U+033F in UTF-8, except an acute accent after a space and the breve of a short i."""
_REPLACED_MAX: Final = 20
"""For more different characters, one translation of a text is faster than a replacement for each."""
_OTHER_RUN: Final = re.compile(r"([^\0-\x7f][^\0]{0,7}+[^\0A-Za-z]*+)")
"""Characters beyond ASCII, up to an ASCII letter. Shorter runs would take too much memory."""
_RUN_MAX: Final = 32
"""Marks in a row that are normalised together. No language needs more than 30 (UAX 15, 13)."""
_MARK_OR_SIGN: Final = r"[^\w\0-\x7f]"
_LONG_RUN: Final = re.compile(f"{_MARK_OR_SIGN}(?<!{_MARK_OR_SIGN}.){_MARK_OR_SIGN}{{{_RUN_MAX},}}+")


def normalize_text(form: Literal["NFC", "NFKD"], text: str) -> str:
    """Return a text of any length in a normal form, in linear time.

    `unicodedata` sorts a run of marks in quadratic time, in which no other thread runs. So long runs are divided.
    """
    if len(text) <= _RUN_MAX:
        return unicodedata.normalize(form, text)
    if form == "NFKD":
        if unicodedata.is_normalized(form, text):
            return text
        # The voicing marks of narrow kana count as letters until they are decomposed.
        text = text.replace("\uff9e", "\u3099").replace("\uff9f", "\u309a")
    cuts = [at for run in _LONG_RUN.finditer(text) for at in range(run.start() + _RUN_MAX, run.end(), _RUN_MAX)]
    return "".join([unicodedata.normalize(form, text[start:end]) for start, end in pairwise([0, *cuts, len(text)])])


def fold_text(text: str) -> str:
    """Return `text` as IMAP compares it and as it is stored: case-folded, decomposed (NFKD), without NUL.

    This is i;unicode-casemap (RFC 5051) in small letters, except that "ß" also equals "ss".
    """
    if text.isascii():
        text = text.lower()
        return text.replace("\0", "") if "\0" in text else text
    # Normalising is slow, and most texts are nearly ASCII. So only their other runs are normalised, all at once.
    pieces = _OTHER_RUN.split(text)
    folded = normalize_text("NFKD", "\0".join(pieces[1::2])).casefold()
    pieces[1::2] = normalize_text("NFKD", folded).replace("\u0131", "i").split("\0")
    pieces[::2] = map(str.lower, pieces[::2])
    return "".join(pieces).replace("\0", "")


def make_sort_text(folded: str) -> str:
    """Return a folded text as sort keys store it: with capitals beyond ASCII, whose order RFC 5051 prescribes."""
    if folded.isascii():
        return folded
    return folded.upper().encode("utf-8", "replace").lower().decode()


def list_stored_forms(folded: str) -> list[str]:
    """Return a folded text, and its composed form if that differs: descriptions before version 3 have that form."""
    return list(dict.fromkeys((folded, unicodedata.normalize("NFC", folded))))


def fold_for_reader(text: str) -> str:
    """Return `text` as JMAP, the user API and FUZZY compare it: folded letters, with one space between words.

    A stored text yields the same as the text that it was made from.
    """
    words = " ".join(fold_letters(text).split())
    return words if words.isascii() else _SPACE_IN_WORD.sub("", words)


def fold_letters(text: str) -> str:
    """Return `text` without case, accents and invisible characters, with plain quotation marks, dashes and digits."""
    if text.isascii():
        return fold_text(text)
    octets = simplify_letters(text.lower().replace("\0", "").encode("utf-8", "surrogatepass"))
    text = octets.decode("utf-8", "surrogatepass")
    return text if text.isascii() else normalize_text("NFC", text)


def simplify_letters(octets: bytes) -> bytes:
    """Return small letters in UTF-8, such as a stored text, as `fold_letters` does, but without composing them."""
    if octets.isascii() or (octets := _USUAL_ACCENT.sub(b"", octets)).isascii():
        return octets
    # Most texts have few different characters beyond ASCII, so this is much faster than normalising the whole.
    letters = set(_UNCHANGED.sub("", octets.translate(None, _ASCII).decode("utf-8", "ignore")))
    # The short i of Cyrillic is a letter of its own. An acute accent without a letter is typed for an apostrophe.
    for mark, pair, meaning in (("\u0306", "\u0438\u0306", _SHORT_I), ("\u0301", " \u0301", "'")):
        if mark in letters:
            octets = octets.replace(pair.encode(), meaning.encode())
    changes = {letter: plain for letter in letters if (plain := _fold_letter(letter)) != letter}
    if len(changes) > _REPLACED_MAX:
        table = {ord(letter): plain for letter, plain in changes.items()}
        return octets.decode("utf-8", "surrogateescape").translate(table).encode("utf-8", "surrogateescape")
    for letter, plain in changes.items():
        octets = octets.replace(letter.encode(), plain.encode())
    return octets


def list_unchanged_pieces(folded: str) -> list[bytes]:
    """Return pieces of a text folded for a reader that each text with it has after `simplify_letters` already."""
    pieces = [""]
    for letter in folded:
        if letter == " " or unicodedata.combining(letter) or not unicodedata.is_normalized("NFD", letter):
            pieces.append("")
        elif re.match(UNSPACED, letter):
            pieces += [letter, ""]
        else:
            pieces[-1] += letter
    return sorted({piece.encode("utf-8", "surrogatepass") for piece in pieces if piece}, key=len, reverse=True)


@lru_cache(maxsize=16_384)
def _fold_letter(letter: str) -> str:
    if letter == _SHORT_I:
        return letter
    return unicodedata.normalize("NFC", "".join(map(_make_plain, fold_text(letter).replace(" \u0301", "'"))))


def _make_plain(letter: str) -> str:
    category = unicodedata.category(letter)
    if category == "Cf" or (category == "Mn" and _ACCENTS.match(letter)):
        return ""
    return str(unicodedata.decimal(letter)) if category == "Nd" else _PLAIN.get(letter, letter)


def remove_unread(text: str) -> str:
    """Return the text of a body without its unseen lines, the syntax of cards, and the marks before quoted lines."""
    text = show_cards(text)
    if UNSEEN_LINE in text:
        text = _UNSEEN_LINES.sub("", text)
    return _QUOTE_MARKS.sub("\n", text) if "\n>" in text else text


def squeeze_spaces(text: str) -> str:
    """Return text with each run of spaces and tabs as one space, to compare header fields.

    RFC 5322 3.2.2: such a run means the same as a single space.
    """
    text = text.replace("\t", " ")
    return _SPACES.sub(" ", text) if "  " in text else text
