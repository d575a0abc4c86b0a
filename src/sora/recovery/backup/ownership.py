"""Keeps the rule that **the newest state in a place of backups is that of its owner.**

A lost host can come back, a test copy can have the real configuration, and a virtual machine can be cloned. None of
them may make its state the newest one. So a server writes to a place only if both of these hold:

* The claim in the place has the token of the server's object store. That keeps former hosts out.
* The newest segment in the place is one of that object store, or is older than the claim. That stops one of two clones.

Nothing mends a violation by itself. Only a restore from the place, and `backup --new-place`, make a new claim.
"""

import secrets

from sora.core.errors import Corrupt
from sora.recovery.errors import BackupFailed
from sora.recovery.journal.listing import list_bases
from sora.recovery.journal.names import LOG_PREFIX, OWNER_KEY, make_number_prefix, parse_number
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages
from sora.storage.postgres.store import PostgresStore


class PlaceTaken(BackupFailed):
    """A place of backups has another owner."""

    def __init__(self, *, has_same_token: bool) -> None:
        self.has_same_token = has_same_token
        super().__init__(
            "another server has taken this place over, or has written there. If that one is the real server now, stop"
            " this one. Otherwise see that it is stopped or has another place, and run `sora-admin backup --new-place`"
        )


async def _read_claim(store: ObjectStore) -> tuple[int, str] | None:
    """Return the number of the last segment before a claim, and its random token; None if there is no claim."""
    try:
        number, token = (await store.get(OWNER_KEY) or b"").decode().split()
        return int(number), token
    except (Corrupt, ValueError):
        return None


async def _write_claim(store: ObjectStore, claim: tuple[int, str]) -> None:
    await store.put(OWNER_KEY, f"{claim[0]} {claim[1]}".encode())


async def find_newest_segment(copies: ObjectStore, first: int | None) -> tuple[int, str]:
    """Return the number and the key of the newest segment from `first` or the newest base on; else 0 and no key."""
    newest = 0, ""
    if first is None:
        first = max((position.number for position in await list_bases(copies)), default=0)
    async for page in iterate_object_pages(copies, LOG_PREFIX, after=make_number_prefix(LOG_PREFIX, first)):
        newest = next(((number, key) for key, _, _ in reversed(page) if (number := parse_number(key))), newest)
    return newest


async def identify_store(stored: ObjectStore, *, anew: bool = False) -> str:
    """Return the token of an object store, which gets one if it has none. `anew`: it gets another than its clones."""
    if anew or (own := await _read_claim(stored)) is None:
        await _write_claim(stored, own := (0, secrets.token_hex(16)))
    return own[1]


async def claim_place(store: PostgresStore, stored: ObjectStore, copies: ObjectStore) -> None:
    """Make an installation the owner of a place. Its further segments come after all that the place has."""
    number, key = await find_newest_segment(copies, None)
    if key and await stored.read_size(key) is None:
        await store.journal.skip_numbers(number)
    await _write_claim(copies, (number, await identify_store(stored)))
    await store.backups.forget_progress()


async def check_owner(stored: ObjectStore, copies: ObjectStore, *, first: int | None = None) -> bool:
    """Return whether both stores have a claim. Raises `PlaceTaken`. The place is known to have the segment `first`."""
    if (claim := await _read_claim(copies)) is None or (own := await _read_claim(stored)) is None:
        return False
    if own[1] != claim[1]:
        raise PlaceTaken(has_same_token=False)
    number, key = await find_newest_segment(copies, first)
    if number > claim[0] and await stored.read_size(key) is None:
        # The object store lets its segments expire earlier than the place does.
        for oldest, _, _ in await stored.list_keys(prefix=LOG_PREFIX, limit=1):
            if (parse_number(oldest) or 0) <= number:
                raise PlaceTaken(has_same_token=True)
    return True


async def confirm_owner(store: PostgresStore, stored: ObjectStore, copies: ObjectStore, *, first: int | None) -> None:
    """Do as `check_owner`, and supply a missing claim."""
    if await check_owner(stored, copies, first=first):
        return
    if (claim := await _read_claim(copies)) is None:
        await claim_place(store, stored, copies)
    elif await _read_claim(stored) is None:
        # Every restore leaves a token, so this store has lost its objects under a running database.
        await _write_claim(stored, claim)
        await check_owner(stored, copies, first=first)
