"""Uploads large objects in several parts at the same time; if anything fails, the upload is aborted."""

from collections.abc import Sequence
from typing import Final

from twisted.logger import Logger
from twisted.python.failure import Failure

from sora import aio
from sora.storage.s3 import xml
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import S3Request, S3Requests, UploadMismatch
from sora.storage.s3.upload_confirmation import UploadProof, judge_upload
from sora.transport.web_client import WebAnswer

log = Logger()

PARTS_AT_ONCE: Final = 4
PARTS_MAX: Final = 1_000
"""Maximum parts of an upload. AWS allows ten times as many, but others (Scaleway) only these."""


class NoParts(Exception):
    """The store does not support multipart uploads."""


async def put_in_parts(
    requests: S3Requests, key: str, data: bytes, headers: dict[str, str], part_size: int
) -> UploadProof:
    """Store `data` in parts of `part_size` octets (larger if there would be too many).

    Returns the weakest proof among the responses to the parts. Raises `NoParts` if the store accepts no parts.
    """
    upload = await begin_upload(requests, key, headers)
    try:
        sent = await _send_parts(requests, key, upload, data, max(part_size, -(-len(data) // PARTS_MAX)))
        await _complete_upload(requests, key, upload, [tag for tag, _ in sent])
    except BaseException:
        # The abort runs in the background, so that a cancelled caller does not wait for the network again.
        _abort_in_background(requests, key, upload)
        raise
    proofs = {proof for _, proof in sent}
    return next((proof for proof in (UploadProof.DOUBT, UploadProof.NONE) if proof in proofs), UploadProof.PROVEN)


async def begin_upload(requests: S3Requests, key: str, headers: dict[str, str]) -> str:
    """Begin a multipart upload, and return its id. Raises `NoParts`."""
    try:
        start_reply = await requests.send(
            S3Request(operation="begin", method="POST", key=key, query={"uploads": ""}, headers=headers)
        )
    except S3Refused as refusal:
        if refusal.status in (400, 404, 405, 501):
            raise NoParts from refusal
        raise
    return xml.parse_upload_id(start_reply.body)


async def abort_upload(requests: S3Requests, key: str, upload: str) -> None:
    """Abort a multipart upload, which deletes its parts."""
    await requests.send(
        S3Request(
            operation="abort", method="DELETE", key=key, query={"uploadId": upload}, good_statuses=(200, 204, 404)
        )
    )


async def _send_parts(
    requests: S3Requests, key: str, upload: str, data: bytes, part_size: int
) -> list[tuple[str, UploadProof]]:
    sent: dict[int, tuple[str, UploadProof]] = {}

    async def send_part(number: int) -> None:
        # Each part is copied and hashed just before its upload, so that few parts are in memory twice.
        payload = await requests.make_payload(data[(number - 1) * part_size : number * part_size])
        request = S3Request(
            operation="part",
            method="PUT",
            key=key,
            query={"partNumber": str(number), "uploadId": upload},
            headers={"Content-MD5": payload.md5_base64},
            payload=payload,
            check=lambda reply: judge_upload(reply, payload),
        )
        reply = await requests.send(request)
        if (
            judge_upload(reply, payload) is UploadProof.DOUBT
            and StorePeculiarity.OTHER_TAGS not in requests.peculiarities
        ):
            # Upload the part again, since it cannot be read back: a transmission error is unlikely to happen twice.
            reply = await requests.send(request)
        sent[number] = reply.get_header("etag"), judge_upload(reply, payload)

    count = -(-len(data) // part_size)
    await aio.run_for_each(range(1, count + 1), send_part, concurrency=PARTS_AT_ONCE)
    return [sent[number] for number in sorted(sent)]


async def _complete_upload(requests: S3Requests, key: str, upload: str, tags: Sequence[str]) -> None:
    payload = await requests.make_payload(xml.write_completion(tags))

    def check(reply: WebAnswer) -> None:
        # The store sends the status before it has joined the parts, so an error may follow in the body.
        code, message = xml.parse_error(reply.body)
        # An earlier attempt may have succeeded without a response. `ObjectWriter` checks the object afterwards.
        if code and code != "NoSuchUpload":
            raise UploadMismatch(f"the parts could not be put together: {code} {message}")

    await requests.send(
        S3Request(
            operation="complete",
            method="POST",
            key=key,
            query={"uploadId": upload},
            payload=payload,
            good_statuses=(200, 404),
            check=check,
        )
    )


def _abort_in_background(requests: S3Requests, key: str, upload: str) -> None:
    def failed(failure: Failure) -> None:
        log.warn(
            "a multipart upload could not be aborted: {reason}",
            event="multipart-left",
            reason=failure.getErrorMessage(),
        )

    aio.start(abort_upload(requests, key, upload)).addErrback(failed)
