"""The object store on S3: turns the operations of `ObjectStore` into S3 requests."""

from collections.abc import Iterable, Sequence
from itertools import batched
from typing import Any, Final

from twisted.internet.defer import Deferred, succeed

from sora import aio
from sora.aio import Reactor
from sora.config.storage import S3Section
from sora.core.errors import ObjectsRemain
from sora.storage.interfaces.objects import ArchivedObject
from sora.storage.s3 import xml
from sora.storage.s3.listing import KeyListing
from sora.storage.s3.object_reader import ObjectReader, check_missing_key
from sora.storage.s3.object_writer import ObjectWriter
from sora.storage.s3.peculiarities import StorePeculiarity
from sora.storage.s3.refusal import S3Refused
from sora.storage.s3.requests import S3Request, S3Requests, UploadMismatch
from sora.transport.web_client import WebAnswer

DELETE_MAX: Final = 1000
"""Maximum keys in one request that deletes several objects."""
DELETES_AT_ONCE: Final = 8
"""Maximum concurrent requests that delete one object each."""
REFUSALS_MAX: Final = 16
"""Number of refused deletions, without a successful one, after which the remaining ones are not tried."""
_FORBIDDEN: Final = "AccessDenied"


class S3ObjectStore:
    """Implements `storage.interfaces.objects.ObjectStore` with a bucket; call `close` at the end."""

    def __init__(self, settings: S3Section, reactor: Reactor) -> None:
        self._settings = settings
        self._requests = S3Requests(settings, reactor)
        self._reader = ObjectReader(self._requests)
        self._writer = ObjectWriter(settings, self._requests, self._reader)
        self._listing = KeyListing(self._requests)
        self._running: set[Deferred[Any]] = set()

    @property
    def peculiarities(self) -> list[str]:
        """The known differences of the store from AWS, one sentence for each."""
        return self._requests.peculiarities.list_descriptions()

    def put(self, key: str, data: bytes) -> Deferred[None]:
        """Store an object; the store has confirmed its checksum or length. Raises `ObjectStoreUnavailable`."""
        return self._track(self._writer.store_object(self._settings.prefix + key, data))

    def read_label(self, key: str) -> Deferred[str | None]:
        """Return an object's label, which is empty if it has none; None if the object does not exist."""
        return self._track(self._reader.read_label(self._settings.prefix + key))

    def get(self, key: str) -> Deferred[bytes | None]:
        """Return an object; None if it does not exist."""
        return self._track(self._reader.read_object(self._settings.prefix + key))

    def get_range(self, key: str, start: int, length: int) -> Deferred[bytes | None]:
        """Return part of an object (shorter at its end); None if the object does not exist."""
        if length <= 0:
            return succeed(b"")
        return self._track(self._reader.read_range(self._settings.prefix + key, start, length))

    def read_size(self, key: str) -> Deferred[int | None]:
        """Return an object's length in octets as stored; None if the object does not exist."""
        return self._track(self._reader.read_size(self._settings.prefix + key))

    def delete(self, keys: Iterable[str]) -> Deferred[None]:
        """Delete objects; missing ones are no error. Raises `ObjectsRemain` if some deletions are refused."""
        return self._track(self._delete_keys([self._settings.prefix + key for key in keys]))

    def list_keys(
        self, *, prefix: str = "", after: str = "", limit: int = 1000
    ) -> Deferred[list[tuple[str, int, float]]]:
        """Return (key, octets as stored, modification time in epoch seconds) in ascending order of keys."""
        return self._track(self._list_keys(prefix, after, limit))

    def try_abort(self, key: str) -> Deferred[None]:
        """Begin a multipart upload and abort it, if the store has such uploads. Raises `ObjectStoreUnavailable`."""
        return self._track(self._writer.try_abort(self._settings.prefix + key))

    @aio.returns_deferred
    async def close(self) -> None:
        """Cancel all running requests and close all connections."""
        for running in list(self._running):
            running.cancel()
        await self._requests.close()

    async def _list_keys(self, prefix: str, after: str, limit: int) -> list[tuple[str, int, float]]:
        base = self._settings.prefix
        listed = await self._listing.list_keys(base + prefix, base + after if after else "", limit)
        return [_remove_prefix(entry, base) for entry in listed]

    def _track(self, work: Any) -> Deferred[Any]:
        running: Deferred[Any] = aio.start(work)
        if not running.called:
            self._running.add(running)

            def ended(result: Any) -> Any:
                self._running.discard(running)
                return result

            running.addBoth(ended)
        return running

    # ------------------------------------------------------------ changing

    async def _delete_keys(self, keys: list[str]) -> None:
        remaining: dict[str, str] = {}
        for batch in batched(keys, DELETE_MAX):
            if len(batch) == 1 or StorePeculiarity.SINGLE_DELETES in self._requests.peculiarities:
                remaining |= await self._delete_each(batch)
                continue
            try:
                refused = await self._delete_several(batch)
            except S3Refused:
                # The store may still accept requests for single objects; some stores support only these.
                await self._delete_one(batch[0])
                self._requests.peculiarities.learn(StorePeculiarity.SINGLE_DELETES)
                remaining |= await self._delete_each(batch[1:])
                continue
            remaining |= {key: code for key, code in refused.items() if code == _FORBIDDEN}
            remaining |= await self._delete_each([key for key, code in refused.items() if code != _FORBIDDEN])
        if remaining:
            key, reason = next(iter(remaining.items()))
            whose = len(self._settings.prefix)
            raise ObjectsRemain(
                f"{len(remaining)} objects could not be deleted, such as {key}: {reason}",
                frozenset(key[whose:] for key in remaining),
            )

    async def _delete_several(self, keys: Sequence[str]) -> dict[str, str]:
        """Delete up to 1,000 objects; return the keys that were not deleted, each with the error code."""
        payload = await self._requests.make_payload(xml.write_deletion(keys))
        refused: dict[str, str] = {}

        def check(reply: WebAnswer) -> None:
            nonlocal refused
            errors = xml.parse_deletion_errors(reply.body)
            refused = {key: code for code, key in errors if key}
            if len(refused) < len(errors):
                raise UploadMismatch(f"nothing was deleted: {errors[0][0]}")

        headers = {"Content-MD5": payload.md5_base64, "Content-Type": "application/xml"}
        await self._requests.send(
            S3Request(
                operation="delete", method="POST", query={"delete": ""}, headers=headers, payload=payload, check=check
            )
        )
        return refused

    async def _delete_each(self, keys: Sequence[str]) -> dict[str, str]:
        """Delete objects with one request each; return the refused keys, each with the reason."""
        remaining: dict[str, str] = {}
        deleted = 0

        async def delete(key: str) -> None:
            nonlocal deleted
            if not deleted and len(remaining) >= REFUSALS_MAX:
                remaining[key] = "not tried, because too many other deletions were refused"
                return
            try:
                await self._delete_one(key)
                deleted += 1
            except S3Refused as refusal:
                remaining[key] = str(refusal)

        await aio.run_for_each(keys, delete, concurrency=DELETES_AT_ONCE)
        return remaining

    async def _delete_one(self, key: str) -> None:
        def check(reply: WebAnswer) -> None:
            check_missing_key(reply)
            if reply.status != 404 and (code := xml.parse_error(reply.body)[0]):
                raise UploadMismatch(f"nothing was deleted: {code}")

        await self._requests.send(
            S3Request(operation="delete", method="DELETE", key=key, good_statuses=(200, 202, 204, 404), check=check)
        )


def _remove_prefix(entry: tuple[str, int, float], prefix: str) -> tuple[str, int, float]:
    key, size, modified_at = entry
    shortened = (key.removeprefix(prefix), size, modified_at)
    return ArchivedObject(*shortened) if isinstance(entry, ArchivedObject) else shortened
