"""Reads objects, ranges, labels and lengths, also from stores that support neither ranges nor HEAD."""

import re
from functools import partial
from typing import Final

from sora.storage.s3 import xml
from sora.storage.s3.http import OBJECT_MAX
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import S3Request, S3Requests, UploadMismatch
from sora.transport.web_client import WebAnswer

LABEL_HEADER: Final = "x-amz-meta-sora"
"""The header that contains an object's label."""
_SENT_RANGE: Final = re.compile(r"bytes ([0-9]{1,15})-([0-9]{1,15})/([0-9]{1,15})")
_CONTENT_RANGE: Final = re.compile(r"bytes (?:\*|[0-9]+-[0-9]+)/([0-9]{1,15})")


class ObjectReader:
    """Reads objects of one bucket; all keys include the configured prefix."""

    def __init__(self, requests: S3Requests) -> None:
        self._requests = requests

    async def read_object(self, key: str) -> bytes | None:
        """Return an object; None if it does not exist."""
        reply = await self._requests.send(
            S3Request(
                operation="get",
                method="GET",
                key=key,
                good_statuses=(200, 404),
                body_max=OBJECT_MAX,
                check=check_missing_key,
            )
        )
        if reply.status == 404:
            return None
        # An object that was stored without versioning has the version "null". Responses to uploads are less reliable:
        # Cloudflare R2 returns a version there, but keeps none.
        if reply.get_header("x-amz-version-id") not in ("", "null"):
            self._requests.peculiarities.learn(StorePeculiarity.VERSIONS)
        return reply.body

    async def read_range(self, key: str, start: int, length: int) -> bytes | None:
        """Return part of an object (shorter at its end); None if the object does not exist."""
        reply = await self._request_range(key, start, length)
        if reply.status == 404:
            return None
        if reply.status == 416:
            # The object exists, but the range begins after its end.
            return b""
        # A store without support for ranges sends the whole object.
        return reply.body[start : start + length] if _is_whole_object(reply) else reply.body

    async def read_label(self, key: str) -> str | None:
        """Return an object's label; None if the object does not exist."""
        reply = await self._request_head(key)
        return None if reply.status == 404 else reply.get_header(LABEL_HEADER)

    async def read_size(self, key: str) -> int | None:
        """Return an object's length in octets as stored; None if the object does not exist."""
        reply = await self._request_head(key)
        if reply.status == 200 and not reply.body and not reply.get_header("content-length").isdecimal():
            reply = await self._request_range(key, 0, 1)
        if reply.status == 404:
            return None
        if (match := _CONTENT_RANGE.fullmatch(reply.get_header("content-range"))) is not None:
            return int(match[1])
        if reply.status == 416:
            return 0
        length = reply.get_header("content-length")
        if reply.status == 200 and length.isdecimal():
            return int(length)
        if reply.status == 200 and reply.body:
            return len(reply.body)
        raise UploadMismatch("the object store does not tell an object's length")

    async def _request_head(self, key: str) -> WebAnswer:
        head = S3Request(operation="head", method="HEAD", key=key, good_statuses=(200, 404))
        try:
            reply = await self._requests.send(head)
        except S3Refused:
            # The response to HEAD has no body with the reason. GET returns one, and may be allowed where HEAD is not.
            return await self._request_range(key, 0, 1)
        # Only GET says what is missing. It proves no more than that: an error page may come with status 200.
        if reply.status == 404 and (await self._request_range(key, 0, 1)).status != 404:
            reply = await self._requests.send(head)
            if reply.status == 404:
                raise UploadMismatch("the object store finds an object with GET, but not with HEAD")
        return reply

    async def _request_range(self, key: str, start: int, length: int) -> WebAnswer:
        return await self._requests.send(
            S3Request(
                operation="range",
                method="GET",
                key=key,
                headers={"Range": f"bytes={start}-{start + length - 1}"},
                good_statuses=(206, 200, 404, 416),
                body_max=OBJECT_MAX,
                check=partial(_check_range, start, length),
            )
        )


def _is_whole_object(reply: WebAnswer) -> bool:
    """Tell whether a store has ignored a range. Some send a range with the status 200."""
    match = _SENT_RANGE.fullmatch(reply.get_header("content-range"))
    return reply.status == 200 and (match is None or int(match[3]) == len(reply.body))


def _check_range(start: int, length: int, reply: WebAnswer) -> None:
    """Raise `UploadMismatch` for other octets than those asked for, so that no object counts as damaged."""
    check_missing_key(reply)
    if (
        reply.status < 300
        and not _is_whole_object(reply)
        and (match := _SENT_RANGE.fullmatch(reply.get_header("content-range")))
    ):
        first, last, size = map(int, match.groups())
        if (first, last + 1) != (start, min(start + length, size)):
            raise UploadMismatch(
                f"the object store sent bytes {first} to {last}, but {length} bytes from {start} were requested"
            )


def check_missing_key(reply: WebAnswer) -> None:
    """Raise `S3Refused` for a 404 that is not the store's "no such key", so that no object counts as lost."""
    if reply.status != 404 or (code := xml.parse_error(reply.body)[0]) == "NoSuchKey":
        return
    if code == "NoSuchBucket":
        raise S3Refused("S3: the bucket does not exist", reply)
    raise S3Refused("S3: 404 without the code NoSuchKey; check s3.endpoint, and any proxy before the store", reply)
