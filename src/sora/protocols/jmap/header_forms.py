"""Header fields as properties of Emails, in the forms that clients ask for (RFC 8621 4.1.2)."""

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs

from sora.core.language.text import normalize_text
from sora.mime import dates, decode, headers, references
from sora.mime.addresses import parse_addresses

_PROPERTY: Final = re.compile(
    r"header:([!-9;-~]{1,200}?)(?::as(Raw|Text|Addresses|GroupedAddresses|MessageIds|Date|URLs))?(:all)?\Z", re.ASCII
)
_URL: Final = re.compile(rb"\([^()]*+\)|<([^<>]++)>")
"""A comment, or a URL."""
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_ADDRESS_FIELDS: Final = frozenset(
    resent + field for field in (b"from", b"sender", b"reply-to", b"to", b"cc", b"bcc") for resent in (b"", b"resent-")
)
_ID_FIELDS: Final = frozenset((b"message-id", b"in-reply-to", b"references", b"resent-message-id"))
_DATE_FIELDS: Final = frozenset((b"date", b"resent-date"))
_URL_FIELDS: Final = frozenset(
    (b"list-help", b"list-unsubscribe", b"list-subscribe", b"list-post", b"list-owner", b"list-archive")
)
_TEXT_FIELDS: Final = frozenset((b"subject", b"comments", b"keywords", b"list-id"))
_STANDARD: Final = _ADDRESS_FIELDS | _ID_FIELDS | _DATE_FIELDS | _URL_FIELDS | frozenset((b"return-path", b"received"))
"""Fields of RFC 5322 and RFC 2369, which can be asked for in their own forms only; any other field in all forms."""
_ALLOWED: Final = {
    "Text": _TEXT_FIELDS,
    "Addresses": _ADDRESS_FIELDS,
    "GroupedAddresses": _ADDRESS_FIELDS,
    "MessageIds": _ID_FIELDS,
    "Date": _DATE_FIELDS,
    "URLs": _URL_FIELDS,
}


@attrs.frozen
class HeaderProperty:
    """A property whose value comes from a header field."""

    name: str
    """The name that the client uses."""
    field: bytes
    """The field's name in small letters."""
    form: str = "Raw"
    is_all: bool = False
    """Whether the property has the values of all fields with the name, not only that of the last one."""


CONVENIENCE_PROPERTIES: Final = {
    property.name: property
    for property in (
        HeaderProperty("messageId", b"message-id", "MessageIds"),
        HeaderProperty("inReplyTo", b"in-reply-to", "MessageIds"),
        HeaderProperty("references", b"references", "MessageIds"),
        HeaderProperty("sender", b"sender", "Addresses"),
        HeaderProperty("from", b"from", "Addresses"),
        HeaderProperty("to", b"to", "Addresses"),
        HeaderProperty("cc", b"cc", "Addresses"),
        HeaderProperty("bcc", b"bcc", "Addresses"),
        HeaderProperty("replyTo", b"reply-to", "Addresses"),
        HeaderProperty("subject", b"subject", "Text"),
        HeaderProperty("sentAt", b"date", "Date"),
    )
}
"""Short names for fields that every client shows (RFC 8621 4.1.3)."""


def parse_header_property(name: str) -> HeaderProperty | None:
    """Return what a property such as `header:List-Id:asText` names; None if there is no such property."""
    if name in CONVENIENCE_PROPERTIES:
        return CONVENIENCE_PROPERTIES[name]
    match = _PROPERTY.match(name)
    if match is None:
        return None
    field, form = match[1].lower().encode("ascii"), match[2] or "Raw"
    if form != "Raw" and field not in _ALLOWED[form] and field in _STANDARD | _TEXT_FIELDS:
        return None
    return HeaderProperty(name, field, form, match[3] is not None)


def split_header(block: bytes) -> list[tuple[str, bytes]]:
    """Return name as written and value as received of each field in order."""
    fields = []
    for _, octets in headers.split_raw_fields(block):
        name, _, value = octets.partition(b":")
        fields.append((name.decode("latin-1").strip(), value.removesuffix(b"\r\n").removesuffix(b"\n")))
    return fields


def show_raw(value: bytes) -> str:
    """Return the form Raw: the octets behind the colon, folds included."""
    return value.decode("utf-8", "replace").replace("\0", "")


def _show_text(value: bytes, otherwise: bytes | None) -> str:
    """Return the form Text, which names have too: decoded, and without control characters (RFC 8621 4.1.2.2)."""
    text = decode.decode_words(value.replace(b"\r\n", b"\n").strip(), otherwise=otherwise)
    return normalize_text("NFC", _CONTROL.sub("", text))


def _show_address(
    name: bytes | None, local: bytes | None, host: bytes | None, otherwise: bytes | None
) -> dict[str, Any]:
    address = decode.decode_text(local or b"")
    if host:
        address += "@" + decode.decode_text(host)
    display_name = _show_text(name, otherwise).strip() if name else ""
    return {"name": display_name or None, "email": address}


def _read_addresses(value: bytes) -> list[tuple[bytes | None, bytes | None, bytes | None, bytes | None]]:
    return parse_addresses(value.replace(b"\r\n", b"\n").strip())


def _show_addresses(value: bytes, otherwise: bytes | None) -> list[dict[str, Any]]:
    return [
        _show_address(name, local, host, otherwise)
        for name, _, local, host in _read_addresses(value)
        if local is not None and host is not None
    ]


def _show_groups(value: bytes, otherwise: bytes | None) -> list[dict[str, Any]]:
    groups: list[dict[str, Any]] = []
    is_inside = False
    for name, _, local, host in _read_addresses(value):
        if host is None:
            is_inside = local is not None
            if is_inside:
                groups.append({"name": _show_text(local or b"", otherwise) or None, "addresses": []})
            continue
        if not is_inside and (not groups or groups[-1]["name"] is not None):
            groups.append({"name": None, "addresses": []})
        groups[-1]["addresses"].append(_show_address(name, local, host, otherwise))
    return groups


def _show_message_ids(value: bytes) -> list[str] | None:
    return list(filter(None, references.parse_message_ids(value.replace(b"\r\n", b"\n"), needs_domain=False))) or None


def _show_date(value: bytes) -> str | None:
    moment = dates.parse_date(value.replace(b"\r\n", b"\n").strip())
    if moment is None:
        return None
    text = moment.replace(microsecond=0).isoformat()
    return text.removesuffix("+00:00") + "Z" if text.endswith("+00:00") else text


def _show_urls(value: bytes) -> list[str] | None:
    # White space within the brackets is ignored (RFC 2369 2).
    urls = [b"".join(url.split()) for url in _URL.findall(value)]
    return [url.decode("utf-8", "replace") for url in urls if url] or None


_DECODED_FORMS: Final = {"Text": _show_text, "Addresses": _show_addresses, "GroupedAddresses": _show_groups}
"""The forms with text for people, which may be in the charset of the message."""
_FORMS: Final[dict[str, Callable[[bytes], Any]]] = {
    "Raw": show_raw,
    "MessageIds": _show_message_ids,
    "Date": _show_date,
    "URLs": _show_urls,
}


def show_header_properties(
    block: bytes, properties: Sequence[HeaderProperty], otherwise: bytes | None = None
) -> dict[str, Any]:
    """Return the properties that come from a header block; a field that is not there is null, or an empty list.

    `otherwise` is the charset of octets that are not UTF-8.
    """
    values: dict[bytes, list[bytes]] = {property.field: [] for property in properties}
    for octets in headers.find_raw_fields(block, tuple(values)) if values else ():
        name, _, value = octets.partition(b":")
        values[name.strip(b" \t").lower()].append(value.removesuffix(b"\r\n").removesuffix(b"\n"))
    property_values: dict[str, Any] = {}
    for property in properties:
        show: Callable[[bytes], Any]
        field_values = values[property.field]
        if property.form in _DECODED_FORMS:
            show = partial(_DECODED_FORMS[property.form], otherwise=otherwise)
        else:
            show = _FORMS[property.form]
        if property.is_all:
            property_values[property.name] = [show(value) for value in field_values]
        else:
            property_values[property.name] = show(field_values[-1]) if field_values else None
    return property_values
