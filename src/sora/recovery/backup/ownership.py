"""Keeps the rule that a place of backups belongs to one object store, and so to one installation.

A lost host can come back, and a test copy can have the real configuration. Their stale state must not become the newest
one in the place. So the object store has a random id, and the place has the id of its owner. Only a restore from the
place, and `backup --new-place`, give it to another owner.
"""

import secrets
from typing import Final

from sora.core.errors import Corrupt
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.names import OWNER_KEY
from sora.storage.interfaces.objects import ObjectStore

_OTHER_OWNER: Final = (
    "a server that was restored from this place has taken it over. If that one is in use, stop this server. If it was"
    " only a test, give it another place, and run `sora-admin backup --new-place` here"
)


async def _read_id(store: ObjectStore) -> bytes | None:
    try:
        return await store.get(OWNER_KEY) or None
    except Corrupt:
        return None


async def identify_store(stored: ObjectStore) -> bytes:
    """Return the id of an object store, which gets one if it has none."""
    if (own := await _read_id(stored)) is None:
        await stored.put(OWNER_KEY, own := secrets.token_hex(16).encode())
    return own


async def claim_place(stored: ObjectStore, copies: ObjectStore) -> None:
    """Make an object store the owner of a place."""
    if (own := await identify_store(stored)) != await _read_id(copies):
        await copies.put(OWNER_KEY, own)


async def check_owner(stored: ObjectStore, copies: ObjectStore) -> bool:
    """Return whether both stores have the same id. Raises `BackupFailed` if they have different ones."""
    if (owner := await _read_id(copies)) is None or (own := await _read_id(stored)) is None:
        return False
    if own != owner:
        raise BackupFailed(_OTHER_OWNER)
    return True


async def confirm_owner(stored: ObjectStore, copies: ObjectStore) -> None:
    """Do as `check_owner`, and supply a missing id."""
    if await check_owner(stored, copies):
        return
    if (owner := await _read_id(copies)) is None:
        await claim_place(stored, copies)
    elif await _read_id(stored) is None:
        # Every restore leaves an id, so this store has lost its objects under a running database.
        await stored.put(OWNER_KEY, owner)
