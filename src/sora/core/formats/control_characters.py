"""Decides which characters cannot be part of a name, a label or a reason that people write.

`str.isprintable` is too strict for such text. It refuses the spaces of Japanese and French, the joiners of Persian and
of emoji, and every character that is newer than Python. It suits addresses, protocol words, logs and paths.
"""

import re
from typing import Final

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
"""Unicode's categories Cc, Zl, Zp and Cs: controls, the separators of lines and paragraphs, and surrogates."""
_DIRECTION: Final = re.compile("[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]")


def has_control_characters(text: str) -> bool:
    """Return whether a text has a control character. Tabs and line breaks count."""
    return _CONTROL.search(text) is not None


def replace_control_characters(text: str, replacement: str = " ") -> str:
    """Return a text with a replacement for each control character."""
    return _CONTROL.sub(replacement, text)


def make_plain_line(text: str) -> str:
    """Return a text with a space for each control character, and for each that changes the direction of writing."""
    return _DIRECTION.sub(" ", replace_control_characters(text))
