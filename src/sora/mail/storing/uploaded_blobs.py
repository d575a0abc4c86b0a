"""Stores what clients upload before they use it: in the object store, or in the database if small and not sealed."""

import secrets
from typing import Final

from blake3 import blake3

from sora.core import limits
from sora.core.errors import BodyUnavailable, SoraError
from sora.core.ids import AccountId
from sora.mail.storing.append import make_object_key
from sora.storage.interfaces.blobs import UploadedBlob, UploadedBlobs
from sora.storage.interfaces.mail_store import BodyStore
from sora.storage.interfaces.objects import ObjectStore

LIFETIME: Final = 86_400.0
"""Seconds until an unused blob expires; RFC 8620 6 asks for at least an hour."""
_MARGIN: Final = 3_600.0
"""Seconds for which an object outlives its row."""


class BlobKeeper:
    def __init__(
        self,
        blobs: UploadedBlobs,
        bodies: BodyStore,
        objects: ObjectStore,
        *,
        staging_max: int = limits.STAGING_MAX,
        size_max: int = limits.UPLOADED_BLOBS_SIZE_MAX,
        is_sealing: bool = False,
    ) -> None:
        """`size_max` limits the octets of an account's uploads that have not expired.

        `is_sealing`: the object store seals what it gets, so it gets small blobs too.
        """
        self._blobs = blobs
        self._bodies = bodies
        self._objects = objects
        self._staging_max = 0 if is_sealing else staging_max
        self._size_max = size_max

    async def store_blob(self, account: AccountId, data: bytes, media_type: str) -> UploadedBlob:
        """Store a blob for a day. Raises `LimitReached`, `ObjectStoreUnavailable`."""
        id, key = f"U{secrets.token_hex(16)}", None
        if len(data) > self._staging_max:
            key = make_object_key(f"account/{account}", blake3(data).digest())
        inline_data = data if key is None else None
        blob = UploadedBlob(id=id, media_type=media_type, size=len(data), data=inline_data, object_key=key)
        # The row comes first, so that a refused blob stores nothing. Nobody knows its id before the object exists.
        await self._blobs.add(
            account, blob, lasts=LIFETIME, size_max=self._size_max, size_min=limits.UPLOADED_BLOB_SIZE_MIN
        )
        if key is not None:
            try:
                # The cleanup job then deletes the object even if this process ends.
                await self._bodies.announce_pack(key, LIFETIME + _MARGIN)
                await self._objects.put(key, data)
            except SoraError:
                await self._blobs.remove(account, id)
                raise
        return blob

    async def find_blob(self, account: AccountId, id: str) -> UploadedBlob | None:
        """Return a blob of an account; None if it has no blob with this id."""
        return await self._blobs.find(account, id)

    async def read_blob(self, blob: UploadedBlob) -> bytes:
        """Return the content of a blob. Raises `BodyUnavailable`, `ObjectStoreUnavailable`."""
        if blob.object_key is None:
            return blob.data or b""
        data = await self._objects.get(blob.object_key)
        if data is None:
            raise BodyUnavailable("the uploaded blob cannot be read now")
        return data
