"""Holds mail and changes by address while a database may have been set back, and until its addresses are reviewed."""

import math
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
from sora.app.wiring.state_directory import NothingKept
from sora.core.errors import AddressPassesOn, ConfigurationInvalid, ObjectStoreUnavailable, SoraError
from sora.core.quota import QuotaRoom
from sora.mail.catalogue_mark import CatalogueMark
from sora.storage.interfaces.accounts import AccountLocation, LoginAccount, RecipientRow
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.store import PostgresStore

log = Logger()
T = TypeVar("T")

_MARK_TIME_MAX: Final = 3.0
"""Seconds for which a start or a lookup waits for the object store. The job `address_review` waits longer."""
_DOUBT_TEXT: Final = "the database may have been restored, and the object store must answer to tell"
_REVIEW_TEXT: Final = "after a restore or a fail-over, the addresses are being checked"
_CELL_TEXT: Final = "the database of the address's cell may have been restored, and has not been checked yet"
_START_TEXT: Final = "the database was set back, so start the server or run `sora-admin import-s3` first"
CELL_CHECK_LIFETIME: Final = 0.1
"""Seconds for which a check of another cell counts. Loading a dump takes longer."""


class UnreviewedLookup(LookupWrapper, ABC):
    """An `AddressLookup` that raises `AddressPassesOn` instead of naming an account while the database may be outdated.

    Each new connection may lead to another copy of the database, so the database is asked again after it.
    """

    def __init__(self, store: PostgresStore, *, is_serving: bool) -> None:
        """A server logs the details of a hold, and a command has them in its error."""
        super().__init__(store.accounts.lookup)
        self._is_serving = is_serving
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

    def check_addresses(self) -> "Deferred[None]":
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
        if not self._is_serving:
            return AddressPassesOn(detail)
        if reason != self._reason:
            log.warn("mail is deferred: {why}", event="mail-held", why=detail)
        self._reason = reason
        return AddressPassesOn(reason)

    def _ask_between_checks(self, ask: "Callable[[], Deferred[T]]") -> "Deferred[T]":
        """The question itself may open the first connection to another copy."""
        asking = ask() if self._is_cleared else self.check_addresses().addCallback(lambda _: ask())
        return asking.addCallback(self._confirm_answer)

    def _confirm_answer(self, answer: T) -> "T | Deferred[T]":
        return answer if self._is_cleared else self.check_addresses().addCallback(lambda _: answer)

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        return self.lookup.find_cached_recipient(address) if self._is_cleared else None

    def find_recipients(self, addresses: Sequence[str]) -> "Deferred[dict[str, RecipientRow]]":
        return self._ask_between_checks(partial(self.lookup.find_recipients, addresses))

    def read_rooms(self, addresses: Sequence[str]) -> "Deferred[dict[str, QuotaRoom | None]]":
        return self._ask_between_checks(partial(self.lookup.read_rooms, addresses))

    def locate_address(self, address: str) -> "Deferred[AccountLocation | None]":
        """Raise the error too, because lists and rights stay with the account that is found here."""
        return self._ask_between_checks(partial(self.lookup.locate_address, address))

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
                await self.check_addresses()
                return login
        return attrs.evolve(login, is_unreviewed=True)


class OwnUnreviewedLookup(UnreviewedLookup):
    """The lookup in the own database of a server or command, which compares it with the mark in its object store."""

    def __init__(
        self,
        store: PostgresStore,
        open_objects: Callable[[], ObjectStore],
        reactor: Reactor,
        *,
        needs_mark: bool,
        is_serving: bool = True,
    ) -> None:
        """Without `needs_mark`, only a restore that is known holds mail."""
        super().__init__(store, is_serving=is_serving)
        self._store = store
        self._open_objects = open_objects
        self._reactor = reactor
        self._needs_mark = needs_mark

    async def _rule_out_set_back(self) -> None:
        if await self._catalogue.may_be_copy():
            try:
                await self._compare_with_mark()
            except (ObjectStoreUnavailable, ConfigurationInvalid) as error:
                if self._needs_mark:
                    raise self._report_hold(_DOUBT_TEXT, f"{_DOUBT_TEXT}: {error}") from None
        if (await self._catalogue.identify_database()).needs_review:
            raise self._report_hold(_REVIEW_TEXT, _REVIEW_TEXT if self._is_serving else _START_TEXT)

    async def _compare_with_mark(self) -> None:
        try:
            mark = CatalogueMark(self._store, self._open_objects(), needs_mark=self._needs_mark)
        except NothingKept:
            # The first server creates the directory of objects. Until then it has no mark, like an empty one.
            if not (await self._catalogue.identify_database()).mark:
                return
            raise
        make_error = partial(ObjectStoreUnavailable, "the object store does not answer")
        await aio.timeout(aio.start(mark.detect_set_back()), _MARK_TIME_MAX, self._reactor, make_error)

    async def _is_in_lasting_doubt(self) -> bool:
        # The object store may hang. The job `address_review` keeps asking it.
        return self._reason == _DOUBT_TEXT and await self._catalogue.may_be_copy()


class UnreviewedCellLookup(UnreviewedLookup):
    """The lookup in another cell. Only what that cell's database records counts, not the settings of this host.

    A dump may be loaded into the cell without ending any connection, so a check also expires.
    """

    def __init__(self, store: PostgresStore, cell: str, reactor: Reactor, *, is_serving: bool) -> None:
        from sora.storage.postgres.cells.own_cell import OwnCell

        super().__init__(store, is_serving=is_serving)
        self._name = cell
        self._cell = OwnCell(store.database)
        self._reactor = reactor
        self._cleared_until = -math.inf

    @property
    def _is_cleared(self) -> bool:
        return super()._is_cleared and self._reactor.seconds() < self._cleared_until

    async def _rule_out_set_back(self) -> None:
        if await self._cell.may_have_old_addresses():
            step = "start one of its nodes, or run `sora-admin cells sync`"
            raise self._report_hold(_CELL_TEXT, f"the cell {self._name} may have been restored: {step}")
        self._cleared_until = self._reactor.seconds() + CELL_CHECK_LIFETIME


async def hold_mail_until_review(
    store: PostgresStore, objects: ObjectStore, reactor: Reactor, *, needs_mark: bool = True
) -> None:
    """Stack an `OwnUnreviewedLookup` for a server, and let it check the database for the first time."""
    lookup = store.accounts.lookup = OwnUnreviewedLookup(store, lambda: objects, reactor, needs_mark=needs_mark)
    with suppress(SoraError):
        await lookup.check_addresses()
