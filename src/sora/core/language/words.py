"""Splits a text that is folded for a reader into its words. Word indexes, searches and snippets all use these words.

A word is a run of letters and digits. In scripts without spaces, and in Korean, each character is a word, so that any
part of such a text is a sequence of words. Punctuation and symbols only separate words.
"""

import re
from typing import Final

NAME_MARKS: Final = "@."
"""A word keeps one of these if it continues as an address or the name of a host or file: `jsmith@`, `mybank.`."""
NUMBER_MARK: Final = "="
"""Begins a number that was written in groups, and is joined."""
NUMBER_MIN: Final = 6
"""Characters from which a number is found in any spacing."""

_SINGLE: Final = (
    "\u0e01-\u0eff\u0f40-\u0fbc\u1000-\u1049\u1050-\u109f\u1100-\u11ff\u1780-\u17d3\u3005-\u3007\u3041-\u30fa"
    "\u30fc-\u30ff\u3400-\u9fff\uac00-\ud7a3\uf900-\ufaff\U00020000-\U0003ffff"
)
_INDIC: Final = "\u0900-\u0963\u0966-\u0dff"
r"""The vowel signs of these scripts are marks, which `\w` does not match."""
_BEFORE_ATTACHMENT: Final = "\x0e\x0f"
"""The marks of `storage.attachment_texts`. As words, they keep a phrase from continuing in the next file."""
WORD: Final = re.compile(
    rf"[cg]\+\+|[cf]#|(?>[^\W_{_SINGLE}]++|[{_INDIC}]++)++(?:@|\.(?=[a-z]))?|[{_SINGLE}{_BEFORE_ATTACHMENT}]"
)
_ASCII_WORD: Final = re.compile(rf"[cg]\+\+|[cf]#|[a-z0-9]++(?:@|\.(?=[a-z]))?|[{_BEFORE_ATTACHMENT}]")
"""Finds the same in ASCII, in half the time."""
SINGLE_WORD: Final = re.compile(f"[{_SINGLE}]")
GROUPED_NUMBER: Final = re.compile(
    r"\b(?:\d\d(?:\.\d\d){4}\b|(?:\d++|[a-z]{2}\d\d(?: [a-z]{4})?)(?>[ ()/-]{1,3}[a-z]?\d[a-z\d]*+)++)", re.ASCII
)
"""Matches a phone number, an IBAN or a similar number in groups. Dots count only in the French form of five pairs."""
_NUMBER_SEPARATORS: Final = str.maketrans("", "", " ()/-.")
_DIGIT: Final = re.compile("[0-9]")
_SPLIT_AT_ONCE: Final = 100_000
"""Characters that one call of `findall` splits. It is faster than a loop, but no other thread runs meanwhile."""


def list_words(folded: str) -> list[str]:
    """Return the words of a folded text in their order, some with one of the `NAME_MARKS`."""
    pattern = _ASCII_WORD if folded.isascii() else WORD
    return pattern.findall(folded) if len(folded) <= _SPLIT_AT_ONCE else [word[0] for word in pattern.finditer(folded)]


def list_plain_words(folded: str) -> list[str]:
    """Return the words of a folded text without marks."""
    return [word.rstrip(NAME_MARKS) for word in list_words(folded)]


def join_number(grouped: str) -> str:
    """Return a number without what separates its groups."""
    return grouped.translate(_NUMBER_SEPARATORS)


def list_joined_numbers(folded: str) -> list[str]:
    """Return the numbers that a folded text has in groups, each joined and with `NUMBER_MARK`."""
    numbers = map(join_number, GROUPED_NUMBER.findall(folded) if _DIGIT.search(folded) else ())
    return [NUMBER_MARK + number for number in numbers if len(number) >= NUMBER_MIN]
