"""Makes regular expressions that find people's names in PostgreSQL, without regard to case and accents.

A name is stored at the start of an identity's settings, which are JSON in ASCII. They are searched as text, because
PostgreSQL refuses to parse some of them, such as those with an escaped NUL, and folds only ASCII in the C locale. So
a pattern lists, for each typed letter, the escapes of all letters that `fold_letters` turns into it.
"""

import json
import re
from collections import defaultdict
from functools import cache
from typing import Final

from sora.core.language.text import UNSPACED, fold_letters

WRITTEN_NAME: Final = """lower(substr(split_part(identity, '", "reply_to"', 1), 11) COLLATE "C")"""
"""The SQL for the text that the patterns are matched with, from a row of `addresses`."""
_LETTERS_MAX: Final = 64
"""Letters of a text that are compared."""
_WORD_LETTERS_MAX: Final = 16
"""Letters of a word that are compared. Each one costs time for every name, and all users may search for words."""
_FOLDED_END: Final = 0x2040
"""Later characters are compared as they are. The alphabets with accents, dashes and apostrophes come before."""
_MARKS: Final = r"(?:\\u03[0-6].)*"
_WORD_START: Final = r"""(?:^|[ "'(),./-]|\\u20[01].)"""


def make_name_pattern(text: str, *, at_word_start: bool = False) -> str:
    """Return a pattern that matches `WRITTEN_NAME` if the name contains a text, or has a word that begins with it."""
    spellings, rest = _list_spellings(), fold_letters(text)[: _WORD_LETTERS_MAX if at_word_start else _LETTERS_MAX]
    pattern = _WORD_START if at_word_start and not re.match(UNSPACED, rest) else ""
    while rest:
        if len(rest) == 1:
            # "stras" is the beginning of "Straße".
            pattern += _match_letter(rest, *(escapes for pair, escapes in spellings.items() if pair[:-1] == rest))
        elif rest[:2] in spellings:
            pattern += f"(?:{_match_letter(rest[0])}{_match_letter(rest[1])}|{spellings[rest[:2]]})"
            rest = rest[1:]
        else:
            pattern += _match_letter(rest[0])
        rest = rest[1:]
    return pattern


def _match_letter(letter: str, *further: str) -> str:
    written = json.dumps(letter)[1:-1]
    choices = [re.escape(written), _list_spellings().get(letter), *further]
    return f"(?:{'|'.join(filter(None, choices))}){_MARKS}"


@cache
def _list_spellings() -> dict[str, str]:
    """Return a pattern for the escapes of all other letters that are folded into a letter, or into two."""
    last_digits: defaultdict[str, defaultdict[int, str]] = defaultdict(lambda: defaultdict(str))
    for code in range(0x80, _FOLDED_END):
        folded = fold_letters(chr(code))
        if folded != chr(code) and len(folded) in (1, 2):
            last_digits[folded][code >> 4] += f"{code & 15:x}"
    return {
        folded: r"\\u(?:" + "|".join(f"{start:03x}[{digits}]" for start, digits in groups.items()) + ")"
        for folded, groups in last_digits.items()
    }
