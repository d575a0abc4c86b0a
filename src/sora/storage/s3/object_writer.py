"""Stores objects, and reports success only if the store has proved that it has the data."""

from contextlib import suppress
from typing import Final

from sora.config.storage import S3Section
from sora.storage.s3 import multipart
from sora.storage.s3.object_reader import ObjectReader
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import RequestPayload, S3Request, S3Requests, UploadMismatch
from sora.storage.s3.upload_confirmation import UploadProof, judge_upload
from sora.transport.web_client import WebAnswer

_STORED: Final = (200, 201, 204)
_UNKNOWN_HEADER: Final = (400, 501)
"""The statuses with which stores refuse an unknown header: Backblaze B2 uses the first, Cloudflare R2 once used the
second."""
_DAMAGED: Final = frozenset(("BadDigest", "XAmzContentSHA256Mismatch"))
"""Error codes for data that was changed in transit; the store supports the checksum header."""


class ObjectWriter:
    """Stores objects in one bucket; all keys include the configured prefix."""

    def __init__(self, settings: S3Section, requests: S3Requests, reading: ObjectReader) -> None:
        self._settings = settings
        self._requests = requests
        self._peculiarities = requests.peculiarities
        self._reading = reading
        self._sse: dict[str, str] = {}
        if settings.sse is not None:
            self._sse["x-amz-server-side-encryption"] = settings.sse
        if settings.kms_key_id is not None:
            self._sse["x-amz-server-side-encryption-aws-kms-key-id"] = settings.kms_key_id

    async def store_object(self, key: str, data: bytes) -> None:
        """Store an object. Raises `ObjectStoreUnavailable` unless the store has proved that it has the data."""
        if len(data) > self._settings.multipart_threshold and StorePeculiarity.NO_PARTS not in self._peculiarities:
            try:
                proof = await multipart.put_in_parts(self._requests, key, data, self._sse, self._settings.part_size)
            except multipart.NoParts:
                await self._put_whole(key, data)
                self._peculiarities.learn(StorePeculiarity.NO_PARTS)
                return
            # Even if each part was stored, the whole object may lack one.
            if not await self._verify_object(key, data, UploadProof.NONE if proof is UploadProof.PROVEN else proof):
                raise UploadMismatch("the uploaded object differs from its parts")
            return
        await self._put_whole(key, data)

    async def try_abort(self, key: str) -> None:
        """Begin a multipart upload and abort it, if the store has such uploads."""
        with suppress(multipart.NoParts):
            upload = await multipart.begin_upload(self._requests, key, self._sse)
            await multipart.abort_upload(self._requests, key, upload)

    async def _put_whole(self, key: str, data: bytes) -> None:
        payload = await self._requests.make_payload(data)
        for _ in range(self._settings.attempts_max):
            proof = await self._put_with_checksum(key, payload, self._sse)
            if proof is UploadProof.PROVEN or await self._verify_object(key, data, proof):
                return
            if proof is UploadProof.NONE:
                break
        raise UploadMismatch("the stored object differs from what was uploaded")

    async def _verify_object(self, key: str, data: bytes, given: UploadProof) -> bool:
        """Tell whether the store has the object: check its length or, if the ETag raises doubts, read it once."""
        if given is UploadProof.NONE or StorePeculiarity.OTHER_TAGS in self._peculiarities:
            return await self._reading.read_size(key) == len(data)
        if await self._reading.read_object(key) != data:
            return False
        self._peculiarities.learn(StorePeculiarity.OTHER_TAGS)
        return True

    async def _put_with_checksum(self, key: str, payload: RequestPayload, headers: dict[str, str]) -> UploadProof:
        if StorePeculiarity.NO_CHECKSUMS in self._peculiarities:
            return await self._put_once(key, payload, {**headers, "Content-MD5": payload.md5_base64})
        try:
            return await self._put_once(key, payload, {**headers, "x-amz-checksum-sha256": payload.sha256_base64})
        except S3Refused as refusal:
            if refusal.status not in _UNKNOWN_HEADER:
                raise
            try:
                proof = await self._put_once(key, payload, {**headers, "Content-MD5": payload.md5_base64})
            except S3Refused:
                raise refusal from None
            if refusal.s3_code not in _DAMAGED:
                self._peculiarities.learn(StorePeculiarity.NO_CHECKSUMS)
            return proof

    async def _put_once(self, key: str, payload: RequestPayload, headers: dict[str, str]) -> UploadProof:
        given = UploadProof.NONE

        def check(reply: WebAnswer) -> None:
            nonlocal given
            given = judge_upload(reply, payload)

        await self._requests.send(
            S3Request(
                operation="put",
                method="PUT",
                key=key,
                headers={**headers, "Content-Type": "application/octet-stream"},
                payload=payload,
                good_statuses=_STORED,
                check=check,
            )
        )
        return given
