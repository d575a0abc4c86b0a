"""Holds mail while a database may have been set back, and until its addresses are reviewed."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

import attrs
from twisted.internet.defer import Deferred, succeed
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor, returns_deferred
from sora.core.errors import AddressPassesOn, ObjectStoreUnavailable, SoraError
from sora.core.quota import QuotaRoom
from sora.mail.catalogue_mark import CatalogueMark
from sora.storage.interfaces.accounts import LoginAccount, RecipientRow
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.store import PostgresStore

log = Logger()
T = TypeVar("T")

_MARK_TIME_MAX: Final = 3.0
"""Seconds for which a start or a lookup waits for the object store. The job `address_review` waits longer."""
_DOUBT_TEXT: Final = "the database may have been restored, and the object store must answer to tell"
_REVIEW_TEXT: Final = "after a restore or a fail-over, the addresses are being checked"


class UnreviewedLookup(LookupWrapper, ABC):
    """An `AddressLookup` that raises `AddressPassesOn` for all recipients while the database may be outdated.

    Each new connection may lead to another copy of the database, so the database is asked again after it.
    """

    def __init__(self, store: PostgresStore) -> None:
        super().__init__(store.accounts.lookup)
        self._catalogue = store.catalogue
        self._counters = store.database.pool.counters
        self._cleared_connections = -1
        """The number of connections that had been opened when the database was last found to be up to date."""
        self._running_check: aio.SharedResult[None] | None = None
        self._reason = ""
        """Why the last check has held mail; empty if it has not."""

    @property
    def _is_cleared(self) -> bool:
        return self._cleared_connections == self._counters.connected

    def check_database(self) -> "Deferred[None]":
        """Raise `AddressPassesOn` if a review is due, or only the object store can tell that none is."""
        if self._is_cleared:
            return succeed(None)
        check = self._running_check
        if check is None:
            check = self._running_check = aio.SharedResult()
            aio.start(self._run_check()).addCallbacks(check.fire, check.fail)
        return check.wait()

    async def _run_check(self) -> None:
        try:
            while not self._is_cleared:
                connections = self._counters.connected
                await self._rule_out_set_back()
                self._cleared_connections, self._reason = connections, ""
        finally:
            self._running_check = None

    @abstractmethod
    async def _rule_out_set_back(self) -> None:
        """Raise what `_report_hold` returns, unless the addresses of the database are up to date."""

    async def _is_in_lasting_doubt(self) -> bool:
        """Return True if another check would only delay a sign-in."""
        return False

    def _report_hold(self, reason: str, detail: str) -> AddressPassesOn:
        if reason != self._reason:
            log.warn("mail is deferred: {why}", event="mail-held", why=detail)
        self._reason = reason
        return AddressPassesOn(reason)

    def _ask_between_checks(self, ask: "Callable[[], Deferred[T]]") -> "Deferred[T]":
        """The question itself may open the first connection to another copy."""
        asking = ask() if self._is_cleared else self.check_database().addCallback(lambda _: ask())
        return asking.addCallback(self._confirm_answer)

    def _confirm_answer(self, answer: T) -> "T | Deferred[T]":
        return answer if self._is_cleared else self.check_database().addCallback(lambda _: answer)

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        return self.lookup.find_cached_recipient(address) if self._is_cleared else None

    def find_recipients(self, addresses: Sequence[str]) -> "Deferred[dict[str, RecipientRow]]":
        return self._ask_between_checks(partial(self.lookup.find_recipients, addresses))

    def read_rooms(self, addresses: Sequence[str]) -> "Deferred[dict[str, QuotaRoom | None]]":
        return self._ask_between_checks(partial(self.lookup.read_rooms, addresses))

    def has_domain(self, domain: str) -> "Deferred[bool]":
        """Only the absence of a domain is held back, since the mail server would refuse its mail."""
        return self.lookup.has_domain(domain).addCallback(lambda has_it: has_it or self._confirm_answer(False))

    @returns_deferred
    async def find_login_account(self, address: str) -> LoginAccount | None:
        """Set `is_unreviewed` in place of raising the error, because a password still proves its account."""
        login = await self.lookup.find_login_account(address)
        if login is None or self._is_cleared:
            return login
        if not await self._is_in_lasting_doubt():
            with suppress(AddressPassesOn):
                await self.check_database()
                return login
        return attrs.evolve(login, is_unreviewed=True)


class OwnUnreviewedLookup(UnreviewedLookup):
    """The lookup in a server's own database, which it compares with the mark in its object store."""

    def __init__(self, store: PostgresStore, objects: ObjectStore, reactor: Reactor, *, needs_mark: bool) -> None:
        """Without `needs_mark`, only a restore that is known holds mail."""
        super().__init__(store)
        self._mark = CatalogueMark(store, objects, needs_mark=needs_mark)
        self._reactor = reactor

    async def _rule_out_set_back(self) -> None:
        if await self._catalogue.may_be_copy():
            make_error = partial(ObjectStoreUnavailable, "the object store does not answer")
            try:
                await aio.timeout(aio.start(self._mark.detect_set_back()), _MARK_TIME_MAX, self._reactor, make_error)
            except ObjectStoreUnavailable as error:
                if self._mark.needs_mark:
                    raise self._report_hold(_DOUBT_TEXT, f"{_DOUBT_TEXT}: {error}") from None
        if (await self._catalogue.identify_database()).needs_review:
            raise self._report_hold(_REVIEW_TEXT, _REVIEW_TEXT)

    async def _is_in_lasting_doubt(self) -> bool:
        # The object store may hang. The job `address_review` keeps asking it.
        return self._reason == _DOUBT_TEXT and await self._catalogue.may_be_copy()


class UnreviewedCellLookup(UnreviewedLookup):
    """The lookup in another cell, whose own nodes read its object store."""

    def __init__(self, store: PostgresStore, cell: str, *, needs_mark: bool) -> None:
        """Without `needs_mark`, only a restore that is known holds mail."""
        from sora.storage.postgres.cells.own_cell import OwnCell

        super().__init__(store)
        self._name = cell
        self._cell = OwnCell(store.database)
        self._needs_mark = needs_mark

    async def _rule_out_set_back(self) -> None:
        if await self._cell.may_have_old_addresses() and (
            self._needs_mark or (await self._catalogue.identify_database()).needs_review
        ):
            raise self._report_hold(_REVIEW_TEXT, f"the cell {self._name} waits for one of its nodes: {_REVIEW_TEXT}")


async def hold_mail_until_review(
    store: PostgresStore, objects: ObjectStore, reactor: Reactor, *, needs_mark: bool = True
) -> None:
    """Stack an `OwnUnreviewedLookup`, and let it check the database for the first time."""
    lookup = store.accounts.lookup = OwnUnreviewedLookup(store, objects, reactor, needs_mark=needs_mark)
    with suppress(SoraError):
        await lookup.check_database()
