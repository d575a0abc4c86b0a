"""Writes header fields and text parts of messages, in lines of up to 78 octets where possible (RFC 5322 2.1.1).

Non-ASCII text becomes encoded words (RFC 2047), never within an address, and is percent-encoded in parameters (RFC
2231). Local parts and message ids beyond ASCII stay as they are (RFC 6532 3.2).
"""

import re
from base64 import b64encode
from binascii import b2a_qp
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from secrets import token_hex
from typing import Final
from urllib.parse import quote

from sora.core.addressing.address import normalize_domain_name
from sora.core.errors import AddressInvalid
from sora.mime import decode, headers, parameters
from sora.mime.addresses import Address, parse_addresses
from sora.mime.parse import parse_message

LINE: Final = 78
"""Maximum octets of a line that can be broken."""
LINE_MAX: Final = 998
_WORD_MAX: Final = 900
"""Maximum octets of an ASCII word that is written as it is; longer words are encoded so that they can be broken."""
_ENCODED_OCTETS: Final = 39
"""Octets in one encoded word: in Base64 and with the field's name, they fit into a line."""
_PLAIN: Final = re.compile(r"[\x21-\x7e]+")
_ATOMS: Final = re.compile(r"[\w!#$%&'*+/=?^`{|}~ -]+", re.ASCII)
_DOT_ATOM: Final = re.compile(r"[^\x00-\x20\x7f()<>@,;:\\\".\[\]]+(?:\.[^\x00-\x20\x7f()<>@,;:\\\".\[\]]+)*")
_SPECIAL: Final = re.compile(r'["\\]')
_BLANKS: Final = re.compile(r" {9,}+")
"""Long runs of spaces, which are reduced to one space."""
_UNPRINTABLE: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
"""Control characters that text must not contain unencoded."""
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_DOMAIN_LITERAL: Final = re.compile(r"\[[!-Z^-~]*\]")
_NO_LOCAL_PART: Final = re.compile(r'["<>@,;]|\A\s|\s\Z')
"""Signs that a text is a typing error or several addresses, although quotes could make it a local part."""
_LONG_LINE: Final = re.compile(rb"^[^\n]{%d}[^\r\n]" % LINE_MAX, re.MULTILINE)
_QUOTED_STRING: Final = re.compile(r'"(?>[^"\\]|\\.)++"')
_BRACKETED_PIECE: Final = re.compile(r"(?:\\.|.){1,150}", re.DOTALL)
"""A part of a long message id that fits into a line, and does not end within a quoted pair."""
_TOKEN: Final = re.compile(r"[A-Za-z0-9!#$&+.^_`|~-]+")
_NAME_MAX: Final = 400
"""Maximum characters of a name or a parameter that is written in quotes, where each may need a backslash."""
_PIECE_MAX: Final = 60
"""Characters of one continuation of a parameter: up to 12 octets each, percent-encoded."""

NamedAddress = tuple[str, str]
"""A name, which may be empty, and an address as people write it: without quotes, and perhaps unfinished."""
AddressGroup = tuple[str | None, Sequence[NamedAddress]]
"""The name of a group (None: no group) and its addresses."""
TextParameters = Sequence[tuple[str, str]]
"""Names and values of parameters, without quotes and encodings."""


def write_text_field(name: str, value: str, *, is_literal: bool = False) -> bytes:
    """Return a field with human-readable text, including its line break.

    `is_literal`: text that looks like an encoded word is encoded, so that readers show it as it is.
    """
    return _fold_field(name, _encode_words(_BLANKS.sub(" ", _one_line(value)).split(" "), is_literal=is_literal))


def write_bracketed_field(name: str, values: Sequence[str], separator: str = "") -> bytes:
    """Return a field with message ids or URLs. Values that exceed a line are broken; readers remove the folds."""
    words: list[str] = []
    for value in values:
        text = f"<{value}>{separator}"
        words += [text] if len(text.encode("utf-8", "replace")) <= _WORD_MAX else _BRACKETED_PIECE.findall(text)
    words[-1] = words[-1].removesuffix(separator)
    return _fold_field(name, filter(None, words))


def quote_message_id(id: str) -> str:
    """Return a message id in the form from which `references.parse_message_ids` reads it again."""
    sides = _CONTROL.sub("", id).rpartition("@")
    return "".join(_quote(side) if '"' in side else side for side in sides)


def _one_line(value: str) -> str:
    """Return a text without control characters, with line breaks and tabs as spaces."""
    lines = _UNPRINTABLE.sub("", value).replace("\t", " ").replace("\r", "\n").split("\n")
    return " ".join(filter(None, map(str.strip, lines)))


def write_address_field(name: str, value: str) -> bytes:
    """Return a field with addresses; a value that is no address list is written as text."""
    if value.isascii():
        return write_text_field(name, value)
    written = list(_write_address_list(parse_addresses(value.encode("utf-8", "replace"))))
    return _fold_field(name, written) if written else write_text_field(name, value)


def write_group_field(name: str, groups: Sequence[AddressGroup]) -> bytes:
    """Return a field with addresses, each of which is read back as one entry, whatever characters it has.

    A text that is no address is written as a quoted string without a domain, to which nothing can be sent.
    """
    words: list[str] = []
    for group, addresses in groups:
        if group is not None:
            words += _write_phrase(group) or ['""']
            # An encoded word must be separated from a special character (RFC 2047 5).
            words[-1] += " :" if words[-1].endswith("?=") else ":"
        for display_name, address in addresses:
            words += _write_address(display_name, _write_addr_spec(address))
            words[-1] += ","
        if group is not None:
            words[-1] = words[-1].removesuffix(",") + ";,"
    if not words:
        return b""
    words[-1] = words[-1].removesuffix(",")
    return _fold_field(name, words)


def write_parameter_field(name: str, value: str) -> bytes:
    """Return a field such as Content-Disposition, whose parameters may contain non-ASCII text."""
    if value.isascii() and len(value) <= _WORD_MAX:
        return write_text_field(name, value)
    return write_parameters(name, *read_parameters(value))


def read_parameters(value: str) -> tuple[str, TextParameters]:
    """Return the text before the parameters of a field's value, and the parameters as text."""
    head, raw_parameters = parameters.split_parameters(value.replace("\r\n", "\n").strip().encode("utf-8", "replace"))
    read = {
        decode.decode_text(key).lower(): decode.decode_text(text) for key, text in raw_parameters if b"*" not in key
    }
    for key, (text, charset) in parameters.find_encoded_parameters(raw_parameters).items():
        read[decode.decode_text(key)] = decode.decode_text(text, charset)
    return decode.decode_text(head), list(read.items())


def write_parameters(name: str, head: str, given: TextParameters) -> bytes:
    """Return a field with parameters. Long values are split into continuations (RFC 2231 3)."""
    words = [head]
    for key, value in given:
        for piece in _write_parameter(key, _CONTROL.sub(" ", value)):
            words[-1] += ";"
            words.append(piece)
    return _fold_field(name, words)


def _write_parameter(key: str, value: str) -> list[str]:
    if value.isascii() and len(value) <= _NAME_MAX and "=?" not in value:
        is_token = _TOKEN.fullmatch(value) and key not in ("name", "filename")
        return [f"{key}={value if is_token else _quote(value)}"]
    pieces = [quote(value[at : at + _PIECE_MAX], safe="", errors="replace") for at in range(0, len(value), _PIECE_MAX)]
    if sum(map(len, pieces)) <= _WORD_MAX - len(key):
        return [f"{key}*=utf-8''{''.join(pieces)}"]
    pieces[0] = f"utf-8''{pieces[0]}"
    return [f"{key}*{number}*={piece}" for number, piece in enumerate(pieces)]


def write_text_entity(text: str, *, type: str = "text/plain", more: TextParameters = ()) -> bytes:
    """Return any text as a MIME entity with its own header; `more` are the parameters besides the charset."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n").encode("utf-8", "replace").split(b"\n")
    if text.isascii() and max(map(len, lines)) <= LINE and not _UNPRINTABLE.search(text):
        encoding, body = b"7bit", b"\r\n".join(lines)
    else:
        encoding, body = b"quoted-printable", _encode_quoted_printable(b"\n".join(lines))
    described = write_parameters("Content-Type", type, [*more, ("charset", "utf-8")])
    return described + b"Content-Transfer-Encoding: %b\r\n\r\n%b" % (encoding, body)


def write_alternative_entity(text: str, markup: str) -> bytes:
    """Return a text and the same text as HTML as one MIME entity, of which a reader sees one form (RFC 2046 5.1.4)."""
    boundary = token_hex(16).encode()
    parts = write_text_entity(text), write_text_entity(markup, type="text/html")
    body = b"".join(b"--%b\r\n%b\r\n" % (boundary, part) for part in parts)
    return b"Content-Type: multipart/alternative; boundary=%b\r\n\r\n%b--%b--\r\n" % (boundary, body, boundary)


def encode_long_lines(entity: bytes) -> bytes:
    """Return a MIME entity; parts with lines of more than 998 octets are encoded (RFC 5322 2.1.1)."""
    if not has_long_line(entity):
        return entity
    pieces, at = [], 0
    for part in parse_message(entity).parts:
        is_plain = part.encoding.lower() in (b"7bit", b"8bit", b"binary")
        if part.is_multipart or part.is_message or not is_plain:
            continue
        body = entity[part.body_start : part.end]
        if has_long_line(body):
            header = entity[part.header_start : part.body_start]
            other_fields = [
                octets for name, octets in headers.split_raw_fields(header) if name != b"content-transfer-encoding"
            ]
            pieces += [
                entity[at : part.header_start],
                *other_fields,
                b"Content-Transfer-Encoding: quoted-printable\r\n\r\n",
            ]
            pieces.append(_encode_quoted_printable(body))
            at = part.end
    return b"".join([*pieces, entity[at:]])


def has_long_line(octets: bytes) -> bool:
    """Tell whether a line has more than 998 octets, without its line break."""
    return _LONG_LINE.search(octets) is not None


def _encode_quoted_printable(body: bytes) -> bytes:
    return b2a_qp(body.replace(b"\r\n", b"\n"), istext=True).replace(b"\n", b"\r\n")


def _quote(text: str) -> str:
    return '"' + _SPECIAL.sub(r"\\\g<0>", text) + '"'


def _fold_field(name: str, words: Iterable[str]) -> bytes:
    """Return a field whose lines are broken between words."""
    lines = [f"{name}:"]
    length = len(lines[0])
    for word in words:
        size = len(word) if word.isascii() else len(word.encode("utf-8", "replace"))
        # A line that begins with an empty word could consist of spaces only.
        is_first = len(lines) == 1 and length == len(name) + 1
        if word and length + 1 + size > (LINE_MAX if is_first else LINE):
            lines.append("")
            length = 0
        lines[-1] += f" {word}"
        length += 1 + size
    return "\r\n".join(lines).encode("utf-8", "replace") + b"\r\n"


def _encode_words(words: Iterable[str], *, is_literal: bool = False) -> Iterator[str]:
    """Yield words, with non-ASCII words encoded; adjacent ones are encoded together with the spaces between them.

    An empty word stands for an additional space.
    """
    held: list[str] = []
    for word in words:
        if not word and not held:
            yield word
        elif _PLAIN.fullmatch(word) and len(word) <= _WORD_MAX and not (is_literal and "=?" in word):
            yield from _split_encoded_words(" ".join(held))
            held = []
            yield word
        else:
            held.append(word)
    yield from _split_encoded_words(" ".join(held))


def _split_encoded_words(text: str) -> Iterator[str]:
    """Yield a text as encoded words, none of which ends within a character (RFC 2047 5)."""
    octets = bytearray()
    for character in text:
        added = character.encode("utf-8", "replace")
        if len(octets) + len(added) > _ENCODED_OCTETS:
            yield _encode_word(octets)
            octets = bytearray()
        octets += added
    if octets:
        yield _encode_word(octets)


def _encode_word(octets: bytearray) -> str:
    return f"=?utf-8?b?{b64encode(octets).decode('ascii')}?="


def _write_address_list(found: Iterable[Address]) -> Iterator[str]:
    """Yield the words of an address list (RFC 5322 3.4)."""
    words: list[str] = []
    for address in found:
        name, _, local, host = address
        if host is None and local is None:
            # The end of a group.
            if words:
                words[-1] += ";"
            continue
        if words and not words[-1].endswith((":", ",")):
            words[-1] += ","
        if host is None:
            words += list(_encode_words(decode.decode_words(local or b"").split())) or ['""']
            words[-1] += ":"
        else:
            display_name = decode.decode_words(name) if name else ""
            words += _write_address(
                display_name, _join_address(decode.decode_text(local or b""), decode.decode_text(host))
            )
    yield from words


def _write_address(name: str, address: str) -> list[str]:
    """Return the words of one address with its name."""
    phrase = _write_phrase(name)
    return [*phrase, f"<{address}>"] if phrase or not address else [address]


def _write_phrase(name: str) -> list[str]:
    """Return the words of the name of a person or a group (RFC 5322 3.2.5)."""
    text = _CONTROL.sub(" ", name).strip()
    if not text.isascii() or "=?" in text or len(text) > _NAME_MAX:
        return list(_split_encoded_words(text))
    return text.split() if not text or (_ATOMS.fullmatch(text) and "  " not in text) else [_quote(text)]


def _write_addr_spec(text: str) -> str:
    """Return an address with the quotes that it needs; any other text as one quoted string."""
    local, _, domain = text.rpartition("@")
    if _DOT_ATOM.fullmatch(domain) or _DOMAIN_LITERAL.fullmatch(domain):
        if _QUOTED_STRING.fullmatch(local):
            return f"{local}@{domain}"
        if local and not _NO_LOCAL_PART.search(local):
            return _join_address(local, domain)
    return _quote(text) if text else ""


def _join_address(local: str, domain: str) -> str:
    """Return an address. Its domain is in A-labels if that makes it ASCII, so that the message needs no SMTPUTF8."""
    if local.isascii() and not domain.isascii():
        with suppress(AddressInvalid):
            domain = normalize_domain_name(domain)
    # Readers would decode a local part that looks like an encoded word.
    is_plain = _DOT_ATOM.fullmatch(local) and "=?" not in local
    return f"{local if is_plain else _quote(local)}@{domain}"
