"""Makes messages from Email objects (RFC 8621 4.6). The object is checked before any attachment is read."""

import json
import re
from base64 import encodebytes
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from email.utils import format_datetime
from itertools import count
from string import punctuation
from typing import Any, Final
from urllib.parse import quote, unquote

import attrs

from sora.core.addressing.address import normalize_domain_name
from sora.core.errors import AddressInvalid
from sora.core.limits import ADDRESS_LIST_MAX, ADDRESSES_MAX, MIME_DEPTH_MAX, MIME_PARTS_MAX
from sora.mime import compose
from sora.protocols.jmap.arguments import read_moment, read_string
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.header_forms import CONVENIENCE_PROPERTIES, parse_header_property, show_header_properties
from sora.protocols.jmap.object_ids import is_id

METADATA: Final = frozenset(("mailboxIds", "keywords", "receivedAt"))
"""Properties that say where a message goes; the caller reads them when it stores the message."""
_BODY: Final = frozenset(("bodyStructure", "bodyValues", "textBody", "htmlBody", "attachments"))
_PART: Final = frozenset(
    ["partId", "blobId", "size", "name", "type", "charset", "disposition", "cid", "language", "location", "subParts"]
)
_TYPE: Final = re.compile(r"[a-z0-9!#$&^_.+-]{1,127}/[a-z0-9!#$&^_.+-]{1,127}\Z", re.ASCII)
_TOKEN: Final = re.compile(r"[A-Za-z0-9-]{1,60}\Z", re.ASCII)
_UNFOLDED: Final = re.compile(r"\r\n(?![ \t])|\r(?!\n)|(?<!\r)\n|\0")
"""A line break in a raw value that would begin another field."""
_CHARSET: Final = re.compile(r"[A-Za-z0-9._:+-]{1,60}\Z", re.ASCII)
_PARAMETER_NAME: Final = re.compile(r"[a-z0-9!#$&+.^_`|~-]{1,60}\Z", re.ASCII)
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_BREAKS_BRACKETS: Final = re.compile(r"[\t\n\r <>]")
_BREAKS_CONTENT_ID: Final = re.compile(r"[\x00-\x1f\x7f<>]")
_CID_URL: Final = re.compile(r"""cid:([^\s"'<>)]++)""", re.IGNORECASE)
_PARAMETERS_SIZE_MAX: Final = 2_000
"""Characters of a file's name, or of a type with its parameters. Encoded, they stay within what readers parse."""
_FILE_TYPE: Final = "application/octet-stream"
_SINGLE_FIELDS: Final = frozenset(
    b"date from sender reply-to to cc bcc message-id in-reply-to references subject mime-version "
    b"content-id content-description content-disposition".split()
)
"""The fields that a header has at most once (RFC 5322 3.6, RFC 2045 3)."""
_ASCII_MESSAGE_TYPES: Final = ("message/partial", "message/external-body")
"""Their transfer encoding must be 7bit (RFC 2046 5.2.2, 5.2.3)."""


@attrs.frozen
class NewPart:
    """A part to be written: a text, a blob or a multipart."""

    type: str
    header: bytes = b""
    """The complete header fields, without Content-Type and Content-Transfer-Encoding."""
    fields: frozenset[bytes] = frozenset()
    """The names of the fields that the client has given as such, in small letters."""
    parameters: Mapping[str, str] = attrs.field(factory=dict)
    """Those of Content-Type, without a boundary, and without the charset of a text."""
    text: str | None = None
    blob_id: str | None = None
    children: tuple[NewPart, ...] = ()


@attrs.frozen
class NewEmail:
    """A message to be written."""

    header: bytes
    """The complete header fields."""
    fields: frozenset[bytes]
    """Their names in small letters, with those of the root part."""
    root: NewPart
    blob_uses: Mapping[str, int]
    """How many parts each blob is."""
    text_size: int
    """Characters of the texts in all parts."""
    author_domain: str
    """The domain of the first address in From; empty if there is none."""


def read_new_email(description: bytes) -> NewEmail:
    """Return what an Email object in JSON describes. Raises `SetError` with the properties that cannot be used."""
    value = json.loads(description)
    header, fields = _read_header({name: member for name, member in value.items() if name not in METADATA | _BODY})
    if any(field.startswith(b"content-") for field in fields):
        raise invalid_properties("Content-* header fields must be set on a body part, not on the Email", "headers")
    reader = _PartReader(value.get("bodyValues"))
    root = reader.read_structure(value)
    for field in sorted(fields & root.fields):
        raise invalid_properties(
            f"the header field {field.decode()} is set both on the Email and on its top body part", "bodyStructure"
        )
    return NewEmail(header, fields | root.fields, root, reader.blob_uses, reader.text_size, _find_author_domain(header))


def _find_author_domain(header: bytes) -> str:
    for author in show_header_properties(header, [CONVENIENCE_PROPERTIES["from"]])["from"] or ():
        with suppress(AddressInvalid):
            return normalize_domain_name(author["email"].partition("@")[2])
    return ""


def _read_header(values: Mapping[str, Any]) -> tuple[bytes, frozenset[bytes]]:
    """Return the header fields that properties describe; each field may be described once."""
    lines: list[bytes] = []
    seen: dict[bytes, str] = {}
    for name, value in values.items():
        property = parse_header_property(name)
        if property is None:
            raise invalid_properties(f"{name[:200]} cannot be set", name[:200])
        if value is None:
            continue
        if property.field in seen:
            raise invalid_properties(f"{name[:200]} and {seen[property.field]} are the same field", name[:200])
        written = _FIELD_NAMES.get(name) or name.split(":")[1]
        try:
            field_values = _read_list(value) if property.is_all else [value]
            if len(field_values) > 1 and property.field in _SINGLE_FIELDS:
                raise ValueError("has several values, but the field may appear only once")
            fields = b"".join([_WRITERS[property.form](written, each) for each in field_values])
            if compose.has_long_line(fields):
                raise ValueError(f"has a line of more than {compose.LINE_MAX} bytes that cannot be folded")
        except ValueError as error:
            raise invalid_properties(f"{name[:200]} {error}", name[:200]) from None
        if fields:
            seen[property.field] = name[:200]
            lines.append(fields)
    return b"".join(lines), frozenset(seen)


_FIELD_NAMES: Final = {
    "messageId": "Message-ID",
    "inReplyTo": "In-Reply-To",
    "replyTo": "Reply-To",
    "sentAt": "Date",
    **{name: name.capitalize() for name in ("references", "sender", "from", "to", "cc", "bcc", "subject")},
}


def _write_raw(name: str, value: Any) -> bytes:
    if _UNFOLDED.search(read_string(value)):
        raise ValueError("has a line break that is not followed by a space or a tab")
    field = f"{name}:{value}".encode("utf-8", "replace")
    return b"".join([piece + b"\r\n" for line in field.split(b"\r\n") for piece in _fold_long_line(line)])


def _fold_long_line(line: bytes) -> Iterator[bytes]:
    """Yield a line in pieces that each fit into a line, as far as it has spaces to fold at."""
    at = 0
    while len(line) - at > compose.LINE_MAX and (space := line.rfind(b" ", at + 1, at + compose.LINE_MAX)) > 0:
        if line[at:space].isspace():
            break
        yield line[at:space]
        at = space
    yield line[at:]


def _read_address(value: Any) -> compose.NamedAddress:
    """Return a name and an address, which may be unfinished in a draft (RFC 8621 4.6)."""
    if not isinstance(value, dict) or not isinstance(value.get("email"), str) or value.keys() - {"name", "email"}:
        raise ValueError("is not a list of addresses")
    if _CONTROL.search(value["email"]):
        raise ValueError("has an address with a control character")
    if not isinstance(value.get("name"), str | None):
        raise ValueError("has a name that is not a string")
    return value.get("name") or "", value["email"].strip(" ")


def _read_list(value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise ValueError("is not a list")
    return value


def _write_addresses(name: str, value: Any) -> bytes:
    return _write_groups(name, [{"addresses": value}])


def _write_groups(name: str, value: Any) -> bytes:
    groups: list[compose.AddressGroup] = []
    for group in _read_list(value):
        if not isinstance(group, dict) or not isinstance(group.get("name"), str | None):
            raise ValueError("is not a list of groups")
        groups.append((group.get("name"), [_read_address(address) for address in _read_list(group.get("addresses"))]))
    field = compose.write_group_field(name, groups)
    # Readers stop at these limits, and the recipients behind them would get nothing.
    entries = sum(len(addresses) + (0 if group is None else 2) for group, addresses in groups)
    if entries > ADDRESSES_MAX or len(field) > ADDRESS_LIST_MAX:
        raise ValueError(f"has more than {ADDRESSES_MAX} addresses or {ADDRESS_LIST_MAX} bytes")
    return field


def _read_bracketed(value: Any) -> list[str]:
    texts = _read_list(value)
    if not all(isinstance(text, str) and text and not _BREAKS_BRACKETS.search(text) for text in texts):
        raise ValueError("has a member that is empty, or has white space or angle brackets")
    return texts


def _write_message_ids(name: str, value: Any) -> bytes:
    """Return a field with message ids. Any id that Email/get can return is accepted: replies copy them."""
    ids = [compose.quote_message_id(id) for id in _read_bracketed(value)]
    return compose.write_bracketed_field(name, ids) if ids else b""


def _write_urls(name: str, value: Any) -> bytes:
    urls = [quote(url, safe=punctuation, errors="replace") for url in _read_bracketed(value)]
    return compose.write_bracketed_field(name, urls, ",") if urls else b""


def _write_date(name: str, value: Any) -> bytes:
    read_moment(value)
    return f"{name}: {format_datetime(datetime.fromisoformat(value))}\r\n".encode()


_WRITERS: Final[dict[str, Callable[[str, Any], bytes]]] = {
    "Raw": _write_raw,
    "Text": lambda name, value: compose.write_text_field(name, read_string(value), is_literal=True),
    "Addresses": _write_addresses,
    "GroupedAddresses": _write_groups,
    "MessageIds": _write_message_ids,
    "Date": _write_date,
    "URLs": _write_urls,
}


class _PartReader:
    """Reads the parts of one Email."""

    def __init__(self, values: Any) -> None:
        self._values = {} if values is None else values
        if not isinstance(self._values, dict):
            raise invalid_properties("bodyValues is not an object", "bodyValues")
        self.blob_uses = Counter[str]()
        self.text_size = 0
        self._count = 0

    def read_structure(self, value: Mapping[str, Any]) -> NewPart:
        """Return the root of the message's parts."""
        short = [name for name in ("textBody", "htmlBody", "attachments") if value.get(name)]
        if value.get("bodyStructure") is not None:
            if short:
                raise invalid_properties(
                    "bodyStructure cannot be combined with textBody, htmlBody or attachments", "bodyStructure", *short
                )
            return self._read_part(value["bodyStructure"], "bodyStructure", 1)
        texts = [
            self._read_text(value[name], name, type)
            for name, type in (("textBody", "text/plain"), ("htmlBody", "text/html"))
            if value.get(name)
        ]
        attachments = value.get("attachments") or []
        if not isinstance(attachments, list):
            raise invalid_properties("attachments is not a list", "attachments")
        body = texts[0] if len(texts) == 1 else NewPart("multipart/alternative", children=tuple(texts))
        if not texts:
            body = NewPart("text/plain", text="")
        markup = texts[-1] if "htmlBody" in short else None
        named = {form for url in _CID_URL.findall((markup and markup.text) or "") for form in (url, unquote(url))}
        related, files = list[NewPart](), list[NewPart]()
        for attachment in attachments:
            members = self._check_object(attachment, "attachments")
            cid = members.get("cid")
            # What the HTML shows stands beside it (RFC 2387). Readers list only the other parts as files.
            is_shown = (
                markup is not None
                and isinstance(cid, str)
                and (cid in named or members.get("disposition", markup.blob_id and "inline") == "inline")
            )
            if not any(name.lower().startswith("header:content-disposition") for name in members):
                members = {"disposition": "inline" if is_shown else "attachment", **members}
            (related if is_shown else files).append(self._read_part(members, "attachments", 1))
        if related:
            body = NewPart("multipart/related", children=(body, *related))
        return NewPart("multipart/mixed", children=(body, *files)) if files else body

    def _read_text(self, value: Any, name: str, type: str) -> NewPart:
        if not isinstance(value, list) or len(value) != 1:
            raise invalid_properties(f"{name} does not have exactly one part", name)
        part = self._read_part(value[0], name, 1, type)
        if part.type != type:
            raise invalid_properties(f"{name} is not of the type {type}", name)
        return part

    @staticmethod
    def _check_object(value: Any, name: str) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise invalid_properties(f"{name} has a part that is not an object", name)
        return value

    def _read_part(self, value: Any, name: str, depth: int, usual_type: str = "text/plain") -> NewPart:
        """Return a part with its subparts; their depth is bounded."""
        members = {key: member for key, member in self._check_object(value, name).items() if member is not None}
        self._count += 1
        if depth > MIME_DEPTH_MAX or self._count > MIME_PARTS_MAX:
            raise SetError(
                "tooLarge",
                f"the message has more than {MIME_PARTS_MAX} parts, or more than {MIME_DEPTH_MAX} levels of them",
            )
        try:
            type, parameters = _take_content_type(members, "multipart/mixed" if "subParts" in members else usual_type)
            header, fields = _read_header({key: member for key, member in members.items() if key not in _PART})
            if b"content-transfer-encoding" in fields:
                raise ValueError("must not set Content-Transfer-Encoding, which the server chooses")
            part = NewPart(type, header + _write_own_fields(members, fields), fields, parameters)
        except ValueError as error:
            raise invalid_properties(f"{name} {error}", name) from None
        if type.startswith("multipart/"):
            inner = members.get("subParts")
            if not isinstance(inner, list) or not inner or members.keys() & {"partId", "blobId"}:
                raise invalid_properties(
                    f"{name} has an invalid multipart: it needs subParts, and must not have partId or blobId", name
                )
            usual_type = "message/rfc822" if type == "multipart/digest" else "text/plain"
            children = tuple(self._read_part(member, name, depth + 1, usual_type) for member in inner)
            return attrs.evolve(part, children=children)
        if ("partId" in members) is ("blobId" in members) or "subParts" in members:
            raise invalid_properties(
                f"{name} has an invalid part: it needs exactly one of partId and blobId, and must not have subParts",
                name,
            )
        if "partId" in members:
            text = self._find_text(members, name)
            self.text_size += len(text)
            parameters.pop("charset", None)
            return attrs.evolve(part, text=text)
        blob_id = members["blobId"]
        if not isinstance(blob_id, str) or not is_id(blob_id.removeprefix("#")):
            raise invalid_properties(f"{name} has a blobId that is not an id", name)
        self.blob_uses[blob_id] += 1
        return attrs.evolve(part, blob_id=blob_id)

    def _find_text(self, part: Mapping[str, Any], name: str) -> str:
        value = self._values.get(part["partId"]) if isinstance(part["partId"], str) else None
        if not isinstance(value, dict) or not isinstance(value.get("value"), str):
            raise invalid_properties(f"bodyValues has no value for a partId of {name}", "bodyValues")
        if value.get("isTruncated") or value.get("isEncodingProblem") or "charset" in part:
            raise invalid_properties(
                "a part with a partId must not have a charset, "
                "and its value must not set isTruncated or isEncodingProblem",
                "bodyValues",
            )
        return str(value["value"])


def _take_content_type(part: dict[str, Any], usual_type: str) -> tuple[str, dict[str, str]]:
    """Return the type of a part and its parameters, and remove `header:Content-Type` from it. Raises `ValueError`.

    Clients give parameters in that field or behind `type`. The part gets one field with all of them.
    """
    values = [part["type"]] if "type" in part else []
    for key in list(part):
        property = parse_header_property(key)
        if property is not None and property.field == b"content-type":
            values += _read_list(part.pop(key)) if property.is_all else [part.pop(key)]
    types, parameters = set[str](), dict[str, str]()
    for value in map(read_string, values):
        if _UNFOLDED.search(value) or len(value) > _PARAMETERS_SIZE_MAX:
            raise ValueError(f"has a type with a line break or more than {_PARAMETERS_SIZE_MAX} characters")
        head, field_parameters = compose.read_parameters(value)
        types.add(head.lower())
        parameters.update(field_parameters)
    type = types.pop() if types else usual_type
    if types:
        raise ValueError("has a part with two different types")
    if not _TYPE.match(type) or not all(map(_PARAMETER_NAME.match, parameters)):
        raise ValueError("has a type that is not of the form type/subtype; name=value")
    parameters.pop("boundary", None)
    if "charset" in part:
        if not _CHARSET.match(charset := read_string(part["charset"])):
            raise ValueError("has an invalid charset name")
        parameters["charset"] = charset
    if "disposition" not in part and (file := _read_file_name(part)):
        parameters["name"] = file
    return type, parameters


def _read_file_name(part: Mapping[str, Any]) -> str:
    name = read_string(part.get("name", ""))
    if len(name) > _PARAMETERS_SIZE_MAX:
        raise ValueError(f"has a name of more than {_PARAMETERS_SIZE_MAX} characters")
    return name


def _write_own_fields(part: Mapping[str, Any], given_fields: frozenset[bytes]) -> bytes:
    """Return the fields that the properties of a part stand for. Raises `ValueError`."""
    lines = []
    if "disposition" in part:
        if not _TOKEN.match(disposition := read_string(part["disposition"])):
            raise ValueError("has a disposition that is not a token")
        file = _read_file_name(part)
        lines.append(compose.write_parameters("Content-Disposition", disposition, [("filename", file)] if file else []))
    if "cid" in part:
        if _BREAKS_CONTENT_ID.search(cid := read_string(part["cid"])) or not cid:
            raise ValueError("has a cid that is empty, or has control characters or angle brackets")
        lines.append(compose.write_bracketed_field("Content-ID", [cid]))
    if "location" in part:
        lines.append(compose.write_text_field("Content-Location", read_string(part["location"])))
    if words := _read_list(part.get("language", [])):
        if not all(isinstance(word, str) and _TOKEN.match(word) for word in words):
            raise ValueError("has a language that is not a language tag")
        lines.append(compose.write_text_field("Content-Language", ", ".join(words)))
    for line in lines:
        if (name := line.partition(b":")[0]).lower() in given_fields:
            raise ValueError(f"has {name.decode()} both as a field and as a property")
    return b"".join(lines)


def write_email(description: bytes, blobs: Mapping[str, bytes], sent_at: datetime, message_id: str) -> bytes:
    """Return the message that `read_new_email` reads; date and id are added if the client has given none."""
    email = read_new_email(description)
    lines = [email.header]
    if b"date" not in email.fields:
        lines.append(f"Date: {format_datetime(sent_at)}\r\n".encode())
    if b"message-id" not in email.fields:
        lines.append(f"Message-ID: <{message_id}>\r\n".encode())
    if b"mime-version" not in email.fields:
        lines.append(b"MIME-Version: 1.0\r\n")
    stem = re.sub(r"[^A-Za-z0-9]", "", message_id)[:40]
    _write_part(lines, email.root, blobs, (f"=_{stem}_{number}_" for number in count(1)))
    return b"".join(lines)


def _write_part(pieces: list[bytes], part: NewPart, blobs: Mapping[str, bytes], boundaries: Iterator[str]) -> bool:
    """Add the pieces of a part with its subparts, whose depth is bounded. Return whether it has 8-bit content."""
    pieces.append(part.header)
    if part.children:
        return _write_multipart(pieces, part, blobs, boundaries)
    type = part.type
    # Most types of messages may not be encoded (RFC 2046 5.2).
    is_message = type.startswith("message/") and not type.startswith("message/global")
    if part.text is not None and not is_message:
        pieces.append(compose.write_text_entity(part.text, type=type, more=list(part.parameters.items())))
        return False
    data = blobs[part.blob_id or ""] if part.text is None else part.text.encode("utf-8", "replace")
    can_stay_message = is_message and (type not in _ASCII_MESSAGE_TYPES or data.isascii())
    content = _prepare_attached_message(data) if can_stay_message else None
    if content is None:
        type = _FILE_TYPE if is_message else type
        encoding, content = b"base64", encodebytes(data).replace(b"\n", b"\r\n")
    else:
        encoding = b"7bit" if content.isascii() else b"8bit"
    pieces.append(compose.write_parameters("Content-Type", type, list(part.parameters.items())))
    pieces += [b"Content-Transfer-Encoding: %b\r\n\r\n" % encoding, content]
    return encoding == b"8bit"


def _write_multipart(pieces: list[bytes], part: NewPart, blobs: Mapping[str, bytes], boundaries: Iterator[str]) -> bool:
    boundary = next(boundaries)
    parameters = {**part.parameters, "boundary": boundary}
    if part.type == "multipart/related":
        parameters.setdefault("type", part.children[0].type)
    pieces += [compose.write_parameters("Content-Type", part.type, list(parameters.items())), b"", b"\r\n"]
    encoding_at, is_8bit = len(pieces) - 2, False
    for child in part.children:
        pieces.append(b"\r\n--%b\r\n" % boundary.encode())
        is_8bit |= _write_part(pieces, child, blobs, boundaries)
    pieces.append(b"\r\n--%b--\r\n" % boundary.encode())
    if is_8bit:
        pieces[encoding_at] = b"Content-Transfer-Encoding: 8bit\r\n"
    return is_8bit


def _prepare_attached_message(data: bytes) -> bytes | None:
    """Return a message with CRLF and without long lines; None if only a file in Base64 can carry it undamaged."""
    message = compose.encode_long_lines(data.replace(b"\r\n", b"\n").replace(b"\n", b"\r\n"))
    has_bare_return = message.count(b"\r") != message.count(b"\r\n")
    return None if has_bare_return or b"\0" in data or compose.has_long_line(message) else message
