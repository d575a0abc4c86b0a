"""Makes the POP3 unique ids of Dovecot from its setting `pop3_uidl_format`, in the syntax of 2.3 or 2.4."""

import hashlib
import os
import re
from collections.abc import Callable
from typing import Final

DEFAULT_FORMAT: Final = "%08Xu%08Xv"
LENGTH_MAX: Final = 70
"""The longest unique id, in characters (RFC 1939 7)."""
_VARIABLE: Final = re.compile(
    r"%(?P<width>\d*)(?P<hex>X?)(?P<letter>[uvfg])"
    r"|(?P<hash>%M[fg]|%\{ *(?:filename|guid) *\| *md5 *\})"
    r"|%\{ *(?P<name>\w+)(?: *\| *hex\((?P<digits>\d*)\))? *\}"
    r"|(?P<text>[^%]+)"
)
_VARIABLE_NAMES: Final = {"u": "uid", "v": "uidvalidity", "f": "filename", "g": "guid"}

UniqueIdMaker = Callable[[int, int, str], str]
"""Returns a unique id for a UID, the mailbox's UIDVALIDITY and a file name without flags."""


def make_unique_id_maker(text: str) -> UniqueIdMaker:
    """Return a function that makes unique ids in a format.

    Raises `ValueError` if the format uses a variable whose value a Maildir does not have.
    """
    pieces: list[tuple[str, int, bool]] = []
    at = 0
    while at < len(text):
        match = _VARIABLE.match(text, at)
        if match is None:
            raise ValueError(f"the format has {text[at:]!a}, whose value cannot be computed from a Maildir")
        at = match.end()
        if match["text"] is not None:
            pieces.append((match["text"], 0, False))
            continue
        if match["hash"] is not None:
            pieces.append(("%md5", 0, False))
            continue
        name = match["name"] or _VARIABLE_NAMES[match["letter"]]
        if name not in _VARIABLE_NAMES.values():
            raise ValueError(f"the variable {name!a} cannot be computed from a Maildir")
        digits = match["width"] if match["name"] is None else match["digits"]
        pieces.append(("%" + name, int(digits or 0), bool(match["hex"]) or match["digits"] is not None))

    def named(uid: int, uid_validity: int, file: str) -> str:
        values = {"%uid": uid, "%uidvalidity": uid_validity}
        unique_id = ""
        for piece, width, in_hex in pieces:
            number = values.get(piece)
            if number is not None:
                # The width also shortens longer values, from the left.
                written = f"{number:x}" if in_hex else str(number)
                unique_id += written.rjust(width, "0")[-width:] if width else written
            elif piece == "%md5":
                unique_id += hashlib.md5(os.fsencode(file), usedforsecurity=False).hexdigest()
            else:
                unique_id += file if piece.startswith("%") else piece
        return unique_id

    return named


def is_valid_unique_id(name: str) -> bool:
    """Tell whether a text is a valid unique id for POP3 (RFC 1939 7)."""
    return 0 < len(name) <= LENGTH_MAX and all("!" <= character <= "~" for character in name)
