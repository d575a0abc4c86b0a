"""Finds the present copies of traced messages in the accounts that a caller may open."""

from collections.abc import Collection, Sequence
from typing import Final

import attrs

from sora.administration.caller import AdministrationCaller, ApiServices
from sora.core.errors import LimitReached
from sora.core.ids import AccountId, BodyId
from sora.mail.emails.sliced_work import iterate_slices
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.removals import Arrival, RemovedMail, StoredCopy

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


def is_locked_against(caller: AdministrationCaller, owner: StoredCopy | RemovedMail) -> bool:
    """Tell whether a lock keeps the caller from removing and restoring the mail of an account."""
    return owner.is_locked and not caller.is_provider


async def find_copies(caller: AdministrationCaller, services: ApiServices, sought: DeliveryQuery) -> CellCopies:
    """Return the deliveries of a cell that meet some conditions, and their copies. Raises `LimitReached`."""
    arrivals = await _list_arrivals(caller, services, sought)
    by_account: dict[tuple[BodyId, AccountId], Arrival] = {}
    by_recipient: dict[tuple[BodyId, str], Arrival] = {}
    for arrival in arrivals:
        if arrival.body is not None:
            by_account[arrival.body, arrival.account] = arrival
            for address in (arrival.recipient, arrival.address):
                by_recipient[arrival.body, address.lower()] = arrival
    bodies, copies, locked_accounts = sorted({body for body, _ in by_account}), [], set()
    for start in range(0, len(bodies), _BODIES_AT_ONCE):
        stored = await services.store.removals.list_copies(bodies[start : start + _BODIES_AT_ONCE])
        async for batch in iterate_slices(stored, services.pause, _PAGE_SIZE):
            for copy in batch:
                # Accounts share equal bodies. A copy in another account counts only if it stems from such a delivery.
                own = by_account.get((copy.body, copy.account))
                origin = own or by_recipient.get((copy.body, _read_recipient(copy.trace)))
                if origin is None or not caller.may_open(copy.account, copy.address):
                    continue
                if is_locked_against(caller, copy):
                    locked_accounts.add(copy.address)
                else:
                    copies.append(TracedCopy(copy, origin))
    return CellCopies(services, arrivals, copies, locked_accounts)


def _read_recipient(trace: bytes) -> str:
    from sora.mail.delivery.trace_header import split_trace_header

    stored, _ = split_trace_header(trace)
    return "" if stored is None else stored.envelope_recipient.lower()


async def _list_arrivals(caller: AdministrationCaller, services: ApiServices, sought: DeliveryQuery) -> list[Arrival]:
    """Return deliveries, the latest first."""
    arrivals: list[Arrival] = []
    while True:
        before = arrivals[-1].id if arrivals else None
        page = await services.store.removals.list_arrivals(sought, before=before, limit=_PAGE_SIZE)
        arrivals += page
        if len(arrivals) > ARRIVALS_MAX:
            raise LimitReached(f"more than {ARRIVALS_MAX} deliveries meet these conditions: name a shorter time")
        if len(page) < _PAGE_SIZE:
            return [one for one in arrivals if one.account not in caller.closed_accounts]
