"""Makes an installation the owner of a place: at the first copying, in a restore, and for `backup --new-place`."""

import secrets
from collections.abc import Sequence

from twisted.logger import Logger

from sora.recovery.held_queue import describe_held_messages, hold_queue
from sora.recovery.journal.claims import PlaceClaim, read_claim, write_claim
from sora.recovery.journal.listing import find_newest_segment
from sora.recovery.journal.signs import WriterSigns
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.postgres.store import PostgresStore

log = Logger()

_GIVEN_UP = (
    "the server goes on without the changes that only its former backups have, so all webmail sessions have ended"
)


async def identify_store(stored: ObjectStore, *, anew: bool = False) -> str:
    """Return the token of an object store, which gets one if it has none. `anew`: it gets another than its clones."""
    if anew or (own := await read_claim(stored)) is None:
        await write_claim(stored, own := PlaceClaim(0, secrets.token_hex(16)))
    return own.token


async def claim_place(store: PostgresStore, stored: ObjectStore, copies: ObjectStore) -> None:
    """Make an installation the owner of a place. Its further segments come after all that the place has."""
    newest = await find_newest_segment(copies)
    number = 0 if newest is None else newest.position.number
    if newest is not None and await stored.read_size(newest.key) is None:
        await store.journal.skip_numbers(number)
    await write_claim(copies, PlaceClaim(number, await identify_store(stored)))
    await WriterSigns(store.journal, copies, "place").adopt_signs()
    await store.backups.forget_progress()
    await store.journal.forget_place_check()


async def give_up_later_changes(store: PostgresStore) -> Sequence[str]:
    """Prepare a database to go on without the changes in its place. Returns a warning for each held message."""
    await store.journal.end_sign_ins()
    await hold_queue(store)
    return await describe_held_messages(store)


async def end_place_hold(store: PostgresStore) -> Sequence[str]:
    """Stop waiting for a place, and give up the later changes if it has shown another history. Returns warnings."""
    hold = (await store.journal.read_record()).place_hold
    is_proven = hold is not None and hold.is_proven
    warnings = [_GIVEN_UP, *await give_up_later_changes(store)] if is_proven else []
    await store.journal.forget_place_check()
    return warnings


async def leave_former_place(store: PostgresStore, place: str | None) -> None:
    """End a server's waiting because of any place except the given one."""
    if await store.journal.find_awaited_place() not in (None, place):
        for warning in await end_place_hold(store):
            log.warn("{what}", event="outgoing-held", what=warning)


async def supply_claims(store: PostgresStore, stored: ObjectStore, copies: ObjectStore) -> None:
    """Give a place and an object store the same claim. The comparison has found the two to be the same."""
    claim, identity = await read_claim(copies), await read_claim(stored)
    if claim is not None and identity is None:
        await write_claim(stored, claim)
    elif claim is None or identity is None or claim.token != identity.token:
        await claim_place(store, stored, copies)
