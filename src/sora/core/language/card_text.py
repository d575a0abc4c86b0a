"""The text that a reader sees of invitations (RFC 5545) and contact cards (RFC 6350).

It is derived from the stored text, whose lines IMAP searches as they are. So that text may have lost its capitals.
"""

import binascii
import re
from typing import Final

_BEGIN: Final = re.compile(r"^begin:(vcalendar|vcard)\r?$", re.I | re.M | re.A)
_ENDS: Final = {kind: re.compile(rf"\nend:{kind}", re.I | re.A) for kind in ("vcalendar", "vcard")}
_FOLD: Final = re.compile(r"\r?\n[ \t]")
_ENCODED_LINE: Final = re.compile(r"^[^:\n]{0,200}quoted-printable[^:\n]{0,200}:(?>[^\n]*=\r?\n)++", re.I | re.M)
"""The lines of a value of vCard 2.1 that end with a soft line break."""
_PROPERTY: Final = re.compile(r'(?:[\w-]++\.)?([\w-]++)((?>[^":]++|"[^"]*+")*+):(.*)', re.S)
_SHOWN_PARAMETER: Final = re.compile(r';(?:cn|email|label)=(?:"([^"]*+)"|([^;]*+))', re.I)
_PARAMETER_BREAK: Final = re.compile(r"[\\^]n")
"""A line break in a parameter, as RFC 6350 6.3.1 and RFC 6868 write it."""
_CHARSET_PARAMETER: Final = re.compile(r";charset=(?:iso-8859-1|windows-1252)\b", re.I)
_SCHEME: Final = re.compile(r"\A(?:mailto|tel):", re.I)
_ESCAPED: Final = re.compile(r"\\(.)")
_SHOWN: Final = frozenset(
    (
        *("summary", "description", "location", "comment", "categories", "contact", "resources", "url"),
        *("organizer", "attendee", "conference"),
        *("fn", "n", "nickname", "org", "title", "role", "email", "tel", "adr", "label", "note", "impp"),
    )
)
_HIDDEN_COMPONENTS: Final = ("valarm", "vtimezone")


def has_cards(stored: bytes) -> bool:
    """Tell whether `show_cards` may change a stored text, whose words then differ from those that a reader sees."""
    return b"begin:vca" in stored


def show_cards(text: str) -> str:
    """Return a text with each calendar and contact card replaced by the values that a mail program shows."""
    if "begin:vca" not in text and "BEGIN:VCA" not in text and "BEGIN:vCa" not in text:
        return text
    pieces, at = list[str](), 0
    while (begin := _BEGIN.search(text, at)) and (end := _ENDS[begin[1].lower()].search(text, begin.end())):
        pieces += (text[at : begin.start()], _show_card(text[begin.end() : end.start()]))
        at = end.end()
    return "".join([*pieces, text[at:]])


def _show_card(card: str) -> str:
    card = _ENCODED_LINE.sub(lambda lines: lines[0].replace("=\r\n", "").replace("=\n", ""), card)
    values, is_hidden = list[str](), False
    for line in _FOLD.sub("", card).split("\n"):
        if (found := _PROPERTY.match(line.rstrip())) is None:
            continue
        name, parameters, value = found[1].lower(), found[2], found[3]
        if name in ("begin", "end") and value.lower() in _HIDDEN_COMPONENTS:
            is_hidden = name == "begin"
        elif name in _SHOWN and not is_hidden:
            values += [_PARAMETER_BREAK.sub(" ", "".join(one)) for one in _SHOWN_PARAMETER.findall(parameters)]
            values.append(_decode_value(value, parameters))
    return "\n".join(values)


def _decode_value(value: str, parameters: str) -> str:
    if "quoted-printable" in parameters.lower():
        octets = binascii.a2b_qp(value.encode("utf-8", "replace"))
        value = octets.decode("cp1252" if _CHARSET_PARAMETER.search(parameters) else "utf-8", "replace")
    return _ESCAPED.sub(lambda escaped: " " if escaped[1] in "nN" else escaped[1], _SCHEME.sub("", value))
