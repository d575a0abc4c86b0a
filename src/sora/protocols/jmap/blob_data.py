"""Blobs in requests and responses: the parts from which they are made, and their contents as text (RFC 9404 4)."""

import base64
import binascii
import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from sora.protocols.jmap.arguments import read_string, read_unsigned
from sora.protocols.jmap.errors import invalid_arguments, invalid_properties

SOURCES_MAX: Final = 100
"""Parts that a new blob can be joined from; RFC 9404 3.1 asks for 64 at least."""
DIGESTS: Final = {"sha-256": "sha256", "sha-512": "sha512", "sha": "sha1", "md5": "md5"}
"""Python's names of digest algorithms by those of JMAP."""
DEFAULT_PROPERTIES: Final = ("data", "size")
_DATA: Final = ("data", "data:asText", "data:asBase64")
_DIGEST: Final = "digest:"


@attrs.frozen
class BlobPart:
    """A part of a new blob: octets, or a range of another blob."""

    data: bytes = b""
    blob_id: str | None = None
    offset: int = 0
    length: int | None = None
    """None: up to the end."""

    def cut(self, data: bytes) -> bytes:
        """Return the range of the other blob. Raises `SetError` if the blob is too short."""
        end = len(data) if self.length is None else self.offset + self.length
        if max(self.offset, end) > len(data):
            raise invalid_properties(
                f"offset and length reach beyond the end of the blob, which has {len(data)} bytes", "data"
            )
        return data[self.offset : end]


def read_new_blob(value: Mapping[str, Any]) -> tuple[list[BlobPart], str]:
    """Return the parts and the media type of an UploadObject. Raises `SetError`."""
    unknown = sorted(value.keys() - {"data", "type"})
    if unknown:
        raise invalid_properties(f"unknown property {unknown[0][:100]}", *unknown[:20])
    parts, media_type = value.get("data"), value.get("type")
    if not isinstance(media_type, str | None):
        raise invalid_properties("type is not a string", "type")
    if not isinstance(parts, list) or len(parts) > SOURCES_MAX:
        raise invalid_properties(f"data must be a list of at most {SOURCES_MAX} parts", "data")
    try:
        return list(map(_read_part, parts)), media_type or ""
    except ValueError as error:
        raise invalid_properties(f"data: {error}", "data") from None


def _read_part(value: Any) -> BlobPart:
    members = {name: member for name, member in value.items() if member is not None} if isinstance(value, dict) else {}
    if not members.keys() <= {"data:asText", "data:asBase64", "blobId", "offset", "length"}:
        raise ValueError("a part has an unknown property")
    if len(members.keys() - {"offset", "length"}) != 1 or (len(members) > 1 and "blobId" not in members):
        raise ValueError(
            "a part must have exactly one of data:asText, data:asBase64 and blobId; offset and length need blobId"
        )
    if "blobId" in members:
        length = members.get("length")
        return BlobPart(
            blob_id=read_string(members["blobId"]),
            offset=read_unsigned(members.get("offset", 0)),
            length=None if length is None else read_unsigned(length),
        )
    if "data:asText" in members:
        return BlobPart(read_string(members["data:asText"]).encode("utf-8"))
    try:
        return BlobPart(base64.b64decode(read_string(members["data:asBase64"]), validate=True))
    except binascii.Error:
        raise ValueError("data:asBase64 is not Base64") from None


def check_blob_properties(properties: Sequence[str]) -> None:
    """Raise `MethodError` if a blob does not have one of the properties."""
    valid_names = {*_DATA, "id", "size", *(_DIGEST + name for name in DIGESTS)}
    for name in properties:
        if name not in valid_names:
            raise invalid_arguments(f"unknown property {name[:100]}", ["properties"])


def show_blob(data: bytes, properties: Sequence[str], offset: int, length: int | None) -> dict[str, Any]:
    """Return properties of a blob; all but the size are those of a range."""
    end = len(data) if length is None else offset + length
    selected = data[offset:end]
    values: dict[str, Any] = {"size": len(data)} if "size" in properties else {}
    for name in properties:
        if name.startswith(_DIGEST):
            digest = hashlib.new(DIGESTS[name.removeprefix(_DIGEST)], selected, usedforsecurity=False)
            values[name] = base64.b64encode(digest.digest()).decode()
    is_text_wanted = "data" in properties or "data:asText" in properties
    text = _decode_text(selected) if is_text_wanted else None
    if text is not None or "data:asText" in properties:
        values["data:asText"] = text
    if is_text_wanted and text is None:
        values["isEncodingProblem"] = True
    if "data:asBase64" in properties or ("data" in properties and text is None):
        values["data:asBase64"] = base64.b64encode(selected).decode()
    if max(offset, end) > len(data):
        values["isTruncated"] = True
    return values


def _decode_text(data: bytes) -> str | None:
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return None
