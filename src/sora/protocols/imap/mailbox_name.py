"""Encodes and decodes mailbox names in modified UTF-7 (RFC 3501 5.1.3).

Decoding is strict, so that a name has a single encoding, but also accepts the raw UTF-8 that some clients send. Decoded
names are in Unicode NFC; `mailbox.names` has the other rules for canonical names.
"""

import re
from binascii import Error, a2b_base64, b2a_base64

from sora.core.errors import MailboxNameInvalid
from sora.core.formats.control_characters import has_control_characters
from sora.core.language.text import normalize_text

_SHIFTED = re.compile(r"&([^-]*)(-?)")
_BASE64 = re.compile(r"[A-Za-z0-9+,]+\Z")
_PLAIN = re.compile(r"[\x20-\x25\x27-\x7e]*\Z")
_RUN = re.compile(r"&|[^\x20-\x7e]+")


def encode(name: str) -> bytes:
    """Encode a name in modified UTF-7, which is printable ASCII."""
    if _PLAIN.match(name):
        return name.encode("ascii")
    return _RUN.sub(_encode_run, name).encode("ascii")


def decode(name: bytes, *, utf8: bool = False) -> str:
    """Decode a name or a LIST pattern and normalize it to NFC. Raises `MailboxNameInvalid`.

    `utf8`: the client has enabled UTF-8, so that `&` has no special meaning (RFC 6855 3, RFC 9051 5.1).
    """
    text = decode_as_written(name, utf8=utf8)
    if has_control_characters(text):
        raise MailboxNameInvalid("the mailbox name contains control characters")
    return text if text.isascii() else normalize_text("NFC", text)


def decode_as_written(name: bytes, *, utf8: bool = False) -> str:
    """Decode a name without normalizing it."""
    try:
        text = name.decode("utf-8")
    except UnicodeDecodeError:
        raise MailboxNameInvalid("the mailbox name is not valid UTF-8 or modified UTF-7") from None
    return _decode_shifts(text) if "&" in text and not utf8 else text


def _encode_run(match: re.Match[str]) -> str:
    if match[0] == "&":
        return "&-"
    data = match[0].encode("utf-16-be", "replace")
    return "&" + b2a_base64(data, newline=False).rstrip(b"=").replace(b"/", b",").decode("ascii") + "-"


def _decode_shifts(text: str) -> str:
    parts: list[str] = []
    position = 0
    after_shift = -1
    for match in _SHIFTED.finditer(text):
        if not match[2]:
            raise MailboxNameInvalid("invalid modified UTF-7 in the mailbox name: & without a closing -")
        parts.append(text[position : match.start()])
        if match[1]:
            if after_shift == match.start():
                raise MailboxNameInvalid(
                    "invalid modified UTF-7 in the mailbox name: two encoded runs follow each other"
                )
            parts.append(_decode_shift(match[1]))
            after_shift = match.end()
        else:
            parts.append("&")
        position = match.end()
    parts.append(text[position:])
    return "".join(parts)


def _decode_shift(base64: str) -> str:
    if not _BASE64.match(base64) or len(base64) % 4 == 1:
        raise MailboxNameInvalid("invalid modified UTF-7 in the mailbox name: malformed base64")
    padded = base64.replace(",", "/") + "=" * (-len(base64) % 4)
    try:
        data = a2b_base64(padded)
        text = data.decode("utf-16-be")
    except Error, UnicodeDecodeError:
        raise MailboxNameInvalid("invalid modified UTF-7 in the mailbox name: the encoded text is not UTF-16") from None
    if b2a_base64(data, newline=False).decode("ascii") != padded:
        raise MailboxNameInvalid("invalid modified UTF-7 in the mailbox name: the base64 has surplus bits")
    if any("\x20" <= character <= "\x7e" for character in text):
        raise MailboxNameInvalid("invalid modified UTF-7 in the mailbox name: printable ASCII must not be encoded")
    return text
