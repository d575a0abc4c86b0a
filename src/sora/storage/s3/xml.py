"""Reads and writes the XML of S3: listings, deletions, multipart uploads and errors."""

import re
from codecs import BOM_UTF8
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import unquote, unquote_plus
from xml.etree import ElementTree

import attrs

from sora.core.errors import ObjectStoreUnavailable
from sora.storage.interfaces.objects import ArchivedObject

ANSWER_MAX: Final = 8_388_608
"""Maximum octets of a response in XML."""

_NAMESPACE: Final = re.compile(r"\A\{[^}]*\}")
_ARCHIVE_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE")
"""Objects of these classes must be restored before they can be read, unlike those of `GLACIER_IR`."""
_ESCAPES: Final = str.maketrans({"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "\r": "&#13;"})


@attrs.frozen
class ListingPage:
    """One page of a listing of keys."""

    objects: list[tuple[str, int, float]]
    """Tuples of key with the configured prefix, octets, and modification time in epoch seconds."""
    has_more: bool
    """Whether more pages follow."""
    next_token: str
    """The token for the next page; empty if the store sends none."""


def _parse_xml(body: bytes) -> ElementTree.Element:
    # Entities that expand to huge texts need a document type, which S3 never sends.
    if b"<!DOCTYPE" in body or b"<!ENTITY" in body:
        raise ObjectStoreUnavailable("the object store's answer has a DOCTYPE, which is not allowed")
    try:
        # Stores may send white space while they work, but nothing may precede an XML declaration.
        root = ElementTree.fromstring(_strip_beginning(body))  # noqa: S314 - bounded, and without entities
    except ElementTree.ParseError as error:
        raise ObjectStoreUnavailable(f"the object store's answer is not valid XML: {error}") from error
    for element in root.iter():
        element.tag = _NAMESPACE.sub("", element.tag)
    return root


def _strip_beginning(body: bytes) -> bytes:
    return body.lstrip().removeprefix(BOM_UTF8).lstrip()


def _find_error(body: bytes) -> ElementTree.Element | None:
    if _strip_beginning(body)[:1] != b"<":
        return None
    try:
        root = _parse_xml(body)
    except ObjectStoreUnavailable:
        return None
    # Some stores wrap the error in ErrorResponse, as other services of AWS do.
    return root if root.tag == "Error" else root.find("Error") if root.tag == "ErrorResponse" else None


def parse_error(body: bytes) -> tuple[str, str]:
    """Return code and message of an error; both are empty if the body is no error."""
    error = _find_error(body)
    return ("", "") if error is None else (error.findtext("Code", ""), error.findtext("Message", ""))


def parse_error_detail(body: bytes, name: str) -> str:
    """Return another element of an error, such as `Region`; empty if it is missing."""
    error = _find_error(body)
    return "" if error is None else error.findtext(name, "")


def parse_listing(body: bytes, prefix: str = "") -> ListingPage:
    """Parse a listing of keys that begin with `prefix`. Raises `ObjectStoreUnavailable` if it is invalid."""
    root = _parse_xml(body)
    if root.tag != "ListBucketResult":
        raise ObjectStoreUnavailable("the object store's answer is not a listing of objects")
    # Only servers that declare an encoding have encoded the keys.
    encoded = root.findtext("EncodingType", "") == "url"
    objects: list[tuple[str, int, float]] = []
    for entry in root.iterfind("Contents"):
        key = _decode_key(entry.findtext("Key", ""), prefix, encoded=encoded)
        try:
            listed = (key, int(entry.findtext("Size", "0")), _parse_time(entry.findtext("LastModified", "")))
        except ValueError as error:
            raise ObjectStoreUnavailable(f"the object store's listing is malformed: {error}") from error
        is_archived = entry.findtext("StorageClass", "").strip() in _ARCHIVE_CLASSES
        objects.append(ArchivedObject(*listed) if is_archived else listed)
    more = root.findtext("IsTruncated", "").strip().lower() == "true"
    return ListingPage(objects, more, root.findtext("NextContinuationToken", "") if more else "")


def _decode_key(key: str, prefix: str, *, encoded: bool) -> str:
    """Return a decoded key.

    Stores encode spaces and plus signs differently, some not as they declare: the prefix decides.
    """
    ways = (unquote_plus(key), unquote(key), key)
    for decoded in ways if encoded else reversed(ways):
        if decoded.startswith(prefix):
            return decoded
    return ways[0] if encoded else key


def _parse_time(text: str) -> float:
    when = datetime.fromisoformat(text.strip().replace("Z", "+00:00"))
    return (when if when.tzinfo is not None else when.replace(tzinfo=UTC)).timestamp()


def write_deletion(keys: Iterable[str]) -> bytes:
    """Return the body of the request that deletes several objects."""
    names = "".join(f"<Object><Key>{key.translate(_ESCAPES)}</Key></Object>" for key in keys)
    return f'<Delete xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Quiet>true</Quiet>{names}</Delete>'.encode()


def parse_deletion_errors(body: bytes) -> list[tuple[str, str]]:
    """Return (code, key) of each object that was not deleted; missing objects are no error.

    In quiet mode some stores send an empty body. Raises `ObjectStoreUnavailable` if the body is not a result.
    """
    if not body.strip():
        return []
    root = _parse_xml(body)
    if root.tag != "Error" and not root.tag.endswith("Result"):
        raise ObjectStoreUnavailable("the object store does not say what it deleted")
    # The store may send status 200 before it starts, and then an error as the body: in that case nothing was deleted.
    entries = [root] if root.tag == "Error" else root.iterfind("Error")
    errors = ((entry.findtext("Code", ""), entry.findtext("Key", "")) for entry in entries)
    return [(code, key) for code, key in errors if code != "NoSuchKey"]


def parse_upload_id(body: bytes) -> str:
    """Return the upload id from the response to the start of a multipart upload."""
    upload_id = _parse_xml(body).findtext("UploadId")
    if not upload_id:
        raise ObjectStoreUnavailable("the object store did not name the multipart upload")
    return upload_id


def write_completion(tags: Sequence[str]) -> bytes:
    """Return the body of the request that joins the parts of a multipart upload."""
    parts = "".join(
        f"<Part><PartNumber>{number}</PartNumber><ETag>{tag.translate(_ESCAPES)}</ETag></Part>"
        for number, tag in enumerate(tags, 1)
    )
    return (
        f'<CompleteMultipartUpload xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{parts}</CompleteMultipartUpload>'
    ).encode()
