"""Finds the copies of traced messages in the accounts that a caller may open."""

from collections.abc import Collection, Sequence
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.core.errors import LimitReached
from sora.core.ids import AccountId, BodyId
from sora.core.toolkit.sliced_work import iterate_slices
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.removals import Arrival, StoredCopy

ARRIVALS_MAX: Final = 50_000
"""Deliveries in one cell that the conditions of a removal may match."""
_PAGE_SIZE: Final = 1_000
_BODIES_AT_ONCE: Final = 200


@attrs.frozen
class TracedCopy:
    """A message, with the delivery from which it stems."""

    copy: StoredCopy
    arrival: Arrival

    @property
    def id(self) -> str:
        """A name that stays while the message moves within its account."""
        return f"{self.copy.account}.{self.copy.email}"


@attrs.frozen
class CellCopies:
    """What one cell knows of the messages."""

    services: ApiServices
    arrivals: Sequence[Arrival]
    copies: Sequence[TracedCopy]
    locked_accounts: Collection[str]
    """The addresses of accounts with further copies, which the caller sees but may not change."""


def is_locked_against(caller: AdministrationCaller, owner: StoredCopy) -> bool:
    """Tell whether a lock keeps the caller from removing and restoring the mail of an account."""
    return owner.is_locked and not caller.is_provider


def select_telling_copies(copies: Sequence[StoredCopy]) -> list[StoredCopy]:
    """Return copies without the deleted ones that add nothing: their account has the message, or another such copy."""
    marks: dict[tuple[AccountId, BodyId, str | None], int] = {}
    for copy in copies:
        if copy.is_deleted:
            key = copy.account, copy.body, copy.removal
            marks[key] = marks.get(key, 0) | copy.flags
    told, selected = set(), []
    for copy in sorted(copies, key=lambda copy: copy.is_deleted):
        if (key := (copy.account, copy.body, copy.removal)) not in told or not copy.is_deleted:
            told.add(key)
            selected.append(attrs.evolve(copy, flags=copy.flags | marks[key]) if key in marks else copy)
    return selected


async def find_copies(caller: AdministrationCaller, services: ApiServices, arrivals: Sequence[Arrival]) -> CellCopies:
    """Return the copies of some deliveries of a cell, also deleted and removed ones."""
    by_account: dict[tuple[BodyId, AccountId], Arrival] = {}
    by_recipient: dict[tuple[BodyId, str], Arrival] = {}
    for arrival in arrivals:
        for body in () if arrival.body is None else (arrival.body, *arrival.further_bodies):
            by_account[body, arrival.account] = arrival
            for address in (arrival.recipient, arrival.address):
                by_recipient[body, address.lower()] = arrival
    bodies, copies, locked_accounts = sorted({body for body, _ in by_account}), [], set()
    for start in range(0, len(bodies), _BODIES_AT_ONCE):
        stored = await services.store.removals.list_copies(bodies[start : start + _BODIES_AT_ONCE])
        async for batch in iterate_slices(select_telling_copies(stored), services.pause, _PAGE_SIZE):
            for copy in batch:
                # Accounts share equal bodies. A copy in another account counts only if it stems from such a delivery.
                own = by_account.get((copy.body, copy.account))
                origin = own or by_recipient.get((copy.body, _read_recipient(copy.trace)))
                if origin is None or not caller.may_open(copy.account, copy.address):
                    continue
                if not is_locked_against(caller, copy):
                    copies.append(TracedCopy(copy, origin))
                elif copy.removal is None:
                    locked_accounts.add(copy.address)
    return CellCopies(services, arrivals, copies, locked_accounts)


def _read_recipient(trace: bytes) -> str:
    from sora.mail.delivery.trace_header import split_trace_header

    stored, _ = split_trace_header(trace)
    return "" if stored is None else stored.envelope_recipient.lower()


async def list_arrivals(caller: AdministrationCaller, services: ApiServices, sought: DeliveryQuery) -> list[Arrival]:
    """Return the deliveries of a cell that meet some conditions, the latest first. Raises `LimitReached`."""
    arrivals: list[Arrival] = []
    while True:
        before = arrivals[-1].id if arrivals else None
        page = await services.store.removals.list_arrivals(sought, before=before, limit=_PAGE_SIZE)
        arrivals += page
        if len(arrivals) > ARRIVALS_MAX:
            raise LimitReached(f"more than {ARRIVALS_MAX} deliveries meet these conditions: name a shorter time")
        if len(page) < _PAGE_SIZE:
            return [one for one in arrivals if one.account not in caller.closed_accounts]
