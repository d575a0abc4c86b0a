"""Judges whether the response to an upload proves that the data was stored."""

import re
from enum import Enum
from typing import Final

from sora.storage.s3.requests import RequestPayload, UploadMismatch
from sora.transport.web_client import WebAnswer

_MD5: Final = re.compile("[0-9a-f]{32}")


class UploadProof(Enum):
    """What the response to an upload proves."""

    PROVEN = "the octets were stored"
    NONE = "nothing"
    DOUBT = "the ETag looks like an MD5 and is another"


def judge_upload(reply: WebAnswer, payload: RequestPayload) -> UploadProof:
    """Return what the response to a PUT proves. Raises `UploadMismatch` if the store received other data.

    An ETag is usually the MD5 of the data. Stores that encrypt, and some others, return another value ("may or may not
    be an MD5 digest"). The separate SHA-256 header is always reliable.
    """
    checksum = reply.get_header("x-amz-checksum-sha256")
    if checksum:
        if checksum != payload.sha256_base64:
            raise UploadMismatch("the object store's SHA-256 differs from that of the uploaded data")
        return UploadProof.PROVEN
    tag = reply.get_header("etag").removeprefix("W/").strip('"').lower()
    if tag == payload.md5.hex():
        return UploadProof.PROVEN
    if _MD5.fullmatch(tag) is None or reply.get_header("x-amz-server-side-encryption"):
        return UploadProof.NONE
    return UploadProof.DOUBT
