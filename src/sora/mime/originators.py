"""Reads who a message says it is from, strictly (RFC 5322 3.6.2, 3.6.6).

Programs disagree about much of what RFC 5322 allows in these fields, and may then show another author. So a field
leaves only in the plain form: `local@domain` or `Name <local@domain>`, where the name has no character that could make
an address, not even after decoding. Any other field that can be read is written anew in that form, and the rest is
refused.
"""

import binascii
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

import attrs

from sora.core import limits
from sora.core.errors import SoraError
from sora.mime import decode
from sora.mime.compose import write_group_field

_FIELD_NAMES: Final = ("from", "sender", "resent-from", "resent-sender")
HEADER_END: Final = re.compile(rb"\n\r?\n")
_MALFORMED_LINE: Final = re.compile(rb"\n(?![!-9;-~]++[ \t]*+:|[ \t]|\r\n\Z|\Z)")
_ORIGINATOR_FIELD: Final = re.compile(
    rb"\n((?:resent-)?(?:from|sender))[ \t]*+:([^\n]*+(?>\n[ \t][^\n]*+)*+)", re.IGNORECASE
)
_FOLD: Final = re.compile(rb"\r?\n(?=[ \t]|\Z)|\r\Z")
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")

# What is read: a list of mailboxes (RFC 5322 3.4), without routes, groups and domain literals.
_ATOM: Final = rb'[^\s()<>\[\]:;@\\,."]++'
_DOT_ATOM: Final = rb"%b(?>\.%b)*+" % (_ATOM, _ATOM)
_ADDRESS: Final = rb'(?:%b|"%b")@%b' % (_DOT_ATOM, _DOT_ATOM, _DOT_ATOM)
_COMMENT: Final = rb"\((?>[^()\\]|\\.|\((?>[^()\\]|\\.|\((?>[^()\\]|\\.)*+\))*+\))*+\)"
"""A comment with up to two levels of comments in it."""
_COMMENTS: Final = rb"(?>\s|%b)*+" % _COMMENT
_PHRASE: Final = rb'(?>[^()<>:;@\\"]|"(?>[^"\\]|\\.)*+"|%b)*+' % _COMMENT
"""A name. Some programs do not quote its commas."""
_MAILBOX: Final = re.compile(
    rb"(?:(?:\s*+(?P<repeated>%b)\s*+|(?P<phrase>%b))<\s*+(?P<bracketed>%b)\s*+>|(?P<before>%b)(?P<bare>%b))"
    rb"(?P<after>%b)(?P<comma>,|\Z)" % (_ADDRESS, _PHRASE, _ADDRESS, _COMMENTS, _ADDRESS, _COMMENTS)
)
"""Scripts and devices repeat the address as the name, without quotes."""
_QUOTING: Final = re.compile(rb'"|\\(.)')
_ADDRESS_MAX: Final = 320
"""Octets of an address (RFC 5321 4.5.3.1)."""

# What leaves unchanged.
_GAP: Final = rb"(?:\r?\n)?[ \t]++"
_ENCODED_WORD: Final = (
    rb"(?i:=\?(?:utf-8|us-ascii|iso-8859-[0-9]{1,2}|windows-125[0-8])\?"
    rb"(?:b\?(?>[a-z0-9+/]{4})*+(?:[a-z0-9+/]{2}==|[a-z0-9+/]{3}=)?|q\?(?>[a-z0-9!*+/_-]|=[0-9a-f]{2})*+)\?=)"
)
_NAME_WORD: Final = re.compile(rb"(%b)(?:\s++(?==\?))?" % _ENCODED_WORD)
"""An encoded word, with the space before the next one, which is no part of the text (RFC 2047 6.2)."""
_PLAIN_NAME: Final = rb'(?>(?:%b|(?!\S*=\?)%b)%b)*+|"(?>(?!=\?)[^"\\\r\n])*+"%b' % (_ENCODED_WORD, _ATOM, _GAP, _GAP)
_PLAIN_FIELD: Final = re.compile(
    rb"(?:%b)?(?:%b@%b|(?:%b)<%b@%b>)[ \t]*+" % (_GAP, _DOT_ATOM, _DOT_ATOM, _PLAIN_NAME, _DOT_ATOM, _DOT_ATOM)
)
_LINE_MAX: Final = 900
"""Octets of a line. Mail servers break lines of about 1,000 anywhere."""
_NAME_SYNTAX: Final = re.compile(r'[@\uff20\ufe6b<>"\\\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]|=\?')
"""What no name has when it leaves. UTF-7 can give lone surrogates, which would be written as `?`."""
_SUBSTITUTES: Final = {
    **dict.fromkeys("@\uff20\ufe6b", " at "),
    **{"<": "(", ">": ")", '"': "'", "\\": "/", "=?": "= ?"},
}


class OriginatorsInvalid(SoraError):
    """A header does not say unambiguously who the message is from. `field` is the field at fault, in lower case."""

    def __init__(self, text: str, field: str = "from") -> None:
        super().__init__(text)
        self.field = field


@attrs.frozen
class RewrittenField:
    """The plain form of a field that has another form."""

    name: str
    """The name in lower case."""
    number: int
    """The position among the fields with this name, from 1."""
    value: bytes
    """The value without a space before it, folded with CRLF."""


@attrs.frozen
class Originators:
    """The addresses that a header names as the origin of its message."""

    authors: tuple[str, ...]
    """From."""
    sender: str
    """Sender, or From if there is none."""
    resenders: tuple[str, ...] = ()
    """Resent-From and Resent-Sender."""
    rewritten: tuple[RewrittenField, ...] = ()
    """The fields that must be replaced before the message leaves."""

    @property
    def addresses(self) -> frozenset[str]:
        """All addresses."""
        return frozenset((*self.authors, self.sender, *self.resenders))

    @property
    def last_sender(self) -> str:
        """The address that sends the message this time. The newest Resent- fields come first."""
        return self.resenders[0] if self.resenders else self.sender


def is_originator_field(name: str) -> bool:
    """Tell whether a field with this lower-case name says who a message is from."""
    return name in _FIELD_NAMES


def split_sent_header(content: bytes) -> tuple[bytes, int]:
    """Return the header of a message with CRLF after each line, and the number of octets that it replaces.

    Raises `OriginatorsInvalid` if programs could disagree about its lines.
    """
    match = HEADER_END.search(content, 0, limits.SENT_HEADER_MAX)
    size = len(content) if match is None else match.end()
    if size > limits.SENT_HEADER_MAX:
        raise OriginatorsInvalid(f"the header has more than {limits.SENT_HEADER_MAX} bytes")
    header = content[:size].replace(b"\r\n", b"\n")
    if b"\r" in header or b"\0" in header:
        raise OriginatorsInvalid("the header has a NUL, or a CR without an LF")
    header = header.replace(b"\n", b"\r\n")
    if header.startswith((b" ", b"\t")) or _MALFORMED_LINE.search(b"\n" + header):
        raise OriginatorsInvalid("a line of the header is not a field")
    return header, size


def read_originators(content: bytes) -> Originators:
    """Return the originators of a message or a header. Raises `OriginatorsInvalid`."""
    return parse_originator_fields(find_originator_fields(split_sent_header(content)[0]))


def find_originator_fields(header: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the lower-case name and the folded value of each originator field in a header."""
    for field in _ORIGINATOR_FIELD.finditer(b"\n" + header):
        yield field[1].decode().lower(), field[2]


def parse_originator_fields(fields: Iterable[tuple[str, bytes]]) -> Originators:
    """Return the originators in fields, given by lower-case name and folded value. Raises `OriginatorsInvalid`."""
    mailboxes_by_field: dict[str, list[list[str]]] = {name: [] for name in _FIELD_NAMES}
    rewritten = []
    size = count = 0
    for name, value in fields:
        _check_size(name, size + len(name) + len(value))
        addresses, plain = _read_field(name, value)
        count += len(addresses)
        _check_count(name, count)
        mailboxes_by_field[name].append(addresses)
        if plain is not None:
            rewritten.append(RewrittenField(name, len(mailboxes_by_field[name]), plain))
        # The milter reads the new form again.
        size += len(name) + max(len(value), len(plain or b"") + len(" \r"))
        _check_size(name, size)
    if not mailboxes_by_field["from"]:
        raise OriginatorsInvalid("the message has no address in From")
    for name in ("from", "sender"):
        if len(mailboxes_by_field[name]) > 1:
            raise OriginatorsInvalid(f"the message has several {name.title()} fields", name)
    [senders] = mailboxes_by_field["sender"] or mailboxes_by_field["from"]
    if len(senders) > 1:
        # Postfix makes two addresses of `Stone, Ann <ann@example.org>` for clients on its own host.
        text = "a message from several addresses needs one Sender; a name with a comma needs quotes"
        raise OriginatorsInvalid(text, "sender")
    resenders = [
        address for name in ("resent-from", "resent-sender") for field in mailboxes_by_field[name] for address in field
    ]
    return Originators(tuple(mailboxes_by_field["from"][0]), senders[0], tuple(resenders), tuple(rewritten))


def rewrite_originators(header: bytes) -> bytes:
    """Return a header with all its originator fields in the plain form. Raises `OriginatorsInvalid`."""

    def rewrite(field: re.Match[bytes]) -> bytes:
        plain = _read_field(field[1].decode().lower(), field[2])[1]
        line_end = b"\r" if field[2].endswith(b"\r") else b""
        return b"\n%b:%b" % (field[1], field[2] if plain is None else b" " + plain + line_end)

    return _ORIGINATOR_FIELD.sub(rewrite, b"\n" + header)[1:]


def _check_size(name: str, size: int) -> None:
    if size > limits.ORIGINATOR_FIELDS_MAX:
        raise OriginatorsInvalid(f"From and Sender have more than {limits.ORIGINATOR_FIELDS_MAX} bytes", name)


def _check_count(name: str, count: int) -> None:
    if count > limits.ORIGINATORS_MAX:
        raise OriginatorsInvalid(f"From and Sender have more than {limits.ORIGINATORS_MAX} addresses", name)


def _read_field(name: str, folded: bytes) -> tuple[list[str], bytes | None]:
    """Return the addresses of a field, and its value in the plain form unless it has that form already."""
    mailboxes = list(islice(_parse_mailboxes(name, _FOLD.sub(b"", folded)), limits.ORIGINATORS_MAX + 1))
    _check_count(name, len(mailboxes))
    addresses = [address for _, address in mailboxes]
    if _is_plain(folded.removesuffix(b"\r"), addresses[0]):
        return addresses, None
    cleaned = [(_clean_name(display_name, address), address) for display_name, address in mailboxes]
    return addresses, write_group_field(name, [(None, cleaned)]).partition(b":")[2].strip()


def _is_plain(folded: bytes, address: str) -> bool:
    """Tell whether a value has the plain form, given the address of its first mailbox."""
    return (
        max(map(len, folded.split(b"\n"))) <= _LINE_MAX
        and _PLAIN_FIELD.fullmatch(folded) is not None
        and folded.translate(None, b"\r\n\t").decode("utf-8", "surrogateescape").isprintable()
        and ((display_name := _read_plain_name(folded)) == address or not _NAME_SYNTAX.search(display_name))
    )


def _read_plain_name(folded: bytes) -> str:
    """Return the name in a value that matches `_PLAIN_FIELD`, whose charsets all include ASCII.

    `decode_words` will not do here: it guesses another charset from the content, in which `@` may not be seen.
    """

    def decode_word(word: re.Match[bytes]) -> bytes:
        _, _, encoding, text, _ = word[1].split(b"?")
        return binascii.a2b_base64(text) if encoding in b"bB" else binascii.a2b_qp(text, header=True)

    written = _FOLD.sub(b"", folded).rpartition(b"<")[0].strip().strip(b'"')
    return _NAME_WORD.sub(decode_word, written).decode("utf-8", "replace")


def _clean_name(display_name: str, address: str) -> str:
    """Return a name without the characters that could make an address; empty if it only repeats the address."""
    if display_name.strip("'").lower() == address.lower():
        return ""
    return " ".join(_NAME_SYNTAX.sub(lambda found: _SUBSTITUTES.get(found[0], " "), display_name).split())


def _parse_mailboxes(name: str, value: bytes) -> Iterator[tuple[str, str]]:
    """Yield the decoded name and the address of each mailbox in an unfolded value. Comments become part of the name.

    Raises `OriginatorsInvalid` if the value has anything except mailboxes.
    """
    if _CONTROL.search(value):
        raise _make_syntax_error(name)
    position = 0
    while (mailbox := _MAILBOX.match(value, position)) is not None:
        address = mailbox["bare"] or mailbox["bracketed"]
        if (mailbox["repeated"] or address).lower() != address.lower():
            raise OriginatorsInvalid(f"the display name in {name.title()} is a different address: remove it", name)
        words = b" ".join(part.strip() for part in mailbox.group("phrase", "before", "after") if part).strip()
        if mailbox["bare"] and re.fullmatch(_COMMENT, words):
            words = words[1:-1]
        yield decode.decode_words(_QUOTING.sub(rb"\1", words)), _decode_address(name, address)
        if not mailbox["comma"]:
            return
        position = mailbox.end()
    raise _make_syntax_error(name)


def _decode_address(name: str, written: bytes) -> str:
    """Return an address without needless quotes, if all programs read it alike. Raises `OriginatorsInvalid`."""
    address = written.replace(b'"', b"").decode("utf-8", "surrogateescape")
    # Some programs decode encoded words in addresses, or begin an address after any of Unicode's spaces.
    if "=?" in address or not address.isprintable() or len(written) > _ADDRESS_MAX:
        raise _make_syntax_error(name)
    return address


def _make_syntax_error(name: str) -> OriginatorsInvalid:
    return OriginatorsInvalid(f'{name.title()} is not written as `"Name" <local@domain>`', name)
