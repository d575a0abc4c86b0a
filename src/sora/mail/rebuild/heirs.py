"""Records in the object store which account has got the mail of one that the database lacked."""

from sora.core.errors import Corrupt
from sora.core.ids import PermanentId
from sora.mail.catalogue import HEIR_PREFIX
from sora.storage.interfaces.objects import ObjectStore


async def read_heir(objects: ObjectStore, owner: PermanentId) -> PermanentId | None:
    """Return the account that a rebuild has put in the place of another, if any."""
    try:
        written = await objects.get(HEIR_PREFIX + owner)
    except Corrupt as error:
        raise Corrupt(f"{error} (object {HEIR_PREFIX}{owner})") from None
    return None if written is None else PermanentId(written.decode())


async def record_heir(objects: ObjectStore, owner: PermanentId, heir: PermanentId) -> None:
    """Record that an account takes the place of another."""
    await objects.put(HEIR_PREFIX + owner, heir.encode())
