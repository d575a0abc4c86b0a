"""The claim to a place of backups: the token of the owner's object store, and the segment after which it counts.

`recovery/comparison.py` reads it. Only the first copying, a restore from the place, and `backup --new-place` make one.
"""

import secrets

import attrs

from sora.core.errors import Corrupt, ObjectStoreUnavailable
from sora.recovery.journal.listing import find_newest_segment
from sora.recovery.journal.names import CLAIMS_PREFIX, OWNER_KEY
from sora.recovery.journal.signs import WriterSigns
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.store import PostgresStore


@attrs.frozen
class PlaceClaim:
    """A claim in a place. An object store keeps its own token in the same form."""

    number: int
    """The number of the last segment before the claim."""
    token: str


async def _list_claim_keys(store: ObjectStore) -> list[str]:
    return [OWNER_KEY, *(key for key, size, _ in await store.list_keys(prefix=CLAIMS_PREFIX) if size)]


async def read_claim(store: ObjectStore) -> PlaceClaim | None:
    """Return the newest claim in a store; None if there is none."""
    keys = await _list_claim_keys(store)
    try:
        number, token = (await store.get(keys[-1]) or b"").decode().split()
        return PlaceClaim(int(number), token)
    except (Corrupt, ValueError):
        return None


async def _write_claim(store: ObjectStore, claim: PlaceClaim) -> None:
    keys = await _list_claim_keys(store)
    data = f"{claim.number} {claim.token}".encode()
    try:
        await store.put(keys[-1], data)
    except ObjectStoreUnavailable:
        # A locked bucket takes only new keys.
        await store.put(f"{CLAIMS_PREFIX}{len(keys):06}", data)


async def identify_store(stored: ObjectStore, *, anew: bool = False) -> str:
    """Return the token of an object store, which gets one if it has none. `anew`: it gets another than its clones."""
    if anew or (own := await read_claim(stored)) is None:
        await _write_claim(stored, own := PlaceClaim(0, secrets.token_hex(16)))
    return own.token


async def claim_place(store: PostgresStore, stored: ObjectStore, copies: ObjectStore) -> None:
    """Make an installation the owner of a place. Its further segments come after all that the place has."""
    newest = await find_newest_segment(copies)
    number = 0 if newest is None else newest.position.number
    if newest is not None and await stored.read_size(newest.key) is None:
        await store.journal.skip_numbers(number)
    await _write_claim(copies, PlaceClaim(number, await identify_store(stored)))
    await WriterSigns(store.journal, copies, "place").adopt_signs()
    await store.backups.forget_progress()
    await store.journal.forget_place_check()


async def supply_claims(store: PostgresStore, stored: ObjectStore, copies: ObjectStore) -> None:
    """Write the claim that a place or an object store lacks. The comparison has found the two to be the same."""
    if (claim := await read_claim(copies)) is None:
        await claim_place(store, stored, copies)
    elif await read_claim(stored) is None:
        await _write_claim(stored, claim)
