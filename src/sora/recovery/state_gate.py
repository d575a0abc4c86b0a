"""Lets mail, sign-ins and changes of accounts wait while the state of the database does not allow them.

The principle: an old copy of the database may give an address to its former holder. So no answer about an address
counts unless the database was checked after its newest connection was opened. In doubt, clients get a temporary
error, never a refusal. `states.py` has the table of what each state allows.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from typing import Final

import attrs
from twisted.internet.defer import Deferred, succeed
from twisted.logger import Logger

from sora import aio
from sora.aio import Reactor, returns_deferred
from sora.core.errors import AddressPassesOn, ConfigurationInvalid, NothingKept, ObjectStoreUnavailable
from sora.core.mailbox.quota import QuotaRoom
from sora.core.processes.events import EVERYONE_FEED_ID
from sora.recovery.journal.fence import JournalFence
from sora.recovery.states import (
    SHORT_WAIT,
    Activity,
    DatabaseState,
    explain_state,
    find_state,
    is_allowed,
    is_watching_for_rival,
)
from sora.storage.interfaces.accounts import AccountLocation, AddressLookup, LoginAccount, RecipientRow
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.lookup_wrapper import LookupWrapper
from sora.storage.postgres.store import PostgresStore

log = Logger()

_CHECK_TIME_MAX: Final = 3.0
"""Seconds for which a start or a lookup waits for the object store. The job `writer_watch` waits longer."""
CELL_CHECK_LIFETIME: Final = 0.1
"""Seconds for which a check of another cell counts. Loading a dump takes longer."""


class _HoldReason(Enum):
    """Why a gate holds mail. The value is the text that clients get."""

    DOUBT = "the database may have been restored, and the object store must answer to tell"
    WAITING = "after a restore or a fail-over, the database waits for its operator"
    WATCHING = SHORT_WAIT
    OTHER_CELL = "the database of the address's cell may have been restored, and has not been checked yet"


class StateGate(LookupWrapper, ABC):
    """An `AddressLookup` that raises `AddressPassesOn` instead of naming an account while the database may be outdated.

    Each new connection may lead to another copy of the database, so the database is asked again after it.
    """

    def __init__(self, lookup: AddressLookup, store: PostgresStore, *, is_serving: bool) -> None:
        """A server logs the details of a hold, and a command has them in its error."""
        super().__init__(lookup)
        self._is_serving = is_serving
        self._journal = store.journal
        self._counters = store.database.pool.counters
        self._cleared_connections = -1
        """The number of connections that had been opened when the database was last found to be up to date."""
        self._running_check: aio.SharedResult[None] | None = None
        self._reason: _HoldReason | None = None
        """Why the last check has held mail; None if it has not."""

    @property
    def _is_cleared(self) -> bool:
        return self._cleared_connections == self._counters.connected

    def check_addresses(self) -> Deferred[None]:
        """Raise `AddressPassesOn` unless the database may use its addresses."""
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
                self._cleared_connections, self._reason = connections, None
        finally:
            self._running_check = None

    @abstractmethod
    async def _rule_out_set_back(self) -> None:
        """Raise what `_report_hold` returns, unless the addresses of the database are up to date."""

    @abstractmethod
    async def _check_sign_in(self) -> None:
        """Raise `AddressPassesOn` if not even passwords may be trusted. The gate is not cleared."""

    def _report_hold(self, reason: _HoldReason, detail: str) -> AddressPassesOn:
        if not self._is_serving:
            return AddressPassesOn(detail)
        if reason is not self._reason:
            log.warn("mail is deferred: {why}", event="mail-held", why=detail)
        self._reason = reason
        return AddressPassesOn(reason.value)

    def _ask_between_checks[T](self, ask: Callable[[], Deferred[T]]) -> Deferred[T]:
        """The question itself may open the first connection to another copy."""
        asking = ask() if self._is_cleared else self.check_addresses().addCallback(lambda _: ask())
        return asking.addCallback(self._confirm_answer)

    def _confirm_answer[T](self, answer: T) -> T | Deferred[T]:
        return answer if self._is_cleared else self.check_addresses().addCallback(lambda _: answer)

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        return self.lookup.find_cached_recipient(address) if self._is_cleared else None

    def find_recipients(self, addresses: Sequence[str]) -> Deferred[dict[str, RecipientRow]]:
        return self._ask_between_checks(partial(self.lookup.find_recipients, addresses))

    def read_rooms(self, addresses: Sequence[str]) -> Deferred[dict[str, QuotaRoom | None]]:
        return self._ask_between_checks(partial(self.lookup.read_rooms, addresses))

    def locate_address(self, address: str) -> Deferred[AccountLocation | None]:
        """Raise the error too, because lists and rights stay with the account that is found here."""
        return self._ask_between_checks(partial(self.lookup.locate_address, address))

    def has_domain(self, domain: str) -> Deferred[bool]:
        """Only the absence of a domain is held back, since the mail server would refuse its mail."""
        return self.lookup.has_domain(domain).addCallback(lambda has_it: has_it or self._confirm_answer(False))

    @returns_deferred
    async def find_login_account(self, address: str) -> LoginAccount | None:
        """In an unchecked database, set `is_unreviewed` in place of raising the error."""
        # The question itself can create the account of a person in the user directory, so the check comes first too.
        if not self._is_cleared:
            await self._check_sign_in()
        login = await self.lookup.find_login_account(address)
        if not self._is_cleared:
            await self._check_sign_in()
        return login if login is None or self._is_cleared else attrs.evolve(login, is_unreviewed=True)


class OwnDatabaseGate(StateGate):
    """The gate in the own database of a server or command, which compares it with the journal in its object store."""

    def __init__(
        self,
        lookup: AddressLookup,
        store: PostgresStore,
        open_objects: Callable[[], ObjectStore],
        reactor: Reactor,
        *,
        needs_journal: bool,
        is_serving: bool = True,
        waits: bool = False,
    ) -> None:
        """`needs_journal` is that of `JournalFence`. `open_objects` may raise `ConfigurationInvalid`.

        `waits`: the object store waits through outages, so the comparison with the journal has no time limit.
        """
        super().__init__(lookup, store, is_serving=is_serving)
        self._store = store
        self._open_objects = open_objects
        self._reactor = reactor
        self._needs_journal = needs_journal
        self._check_time_max = math.inf if waits else _CHECK_TIME_MAX
        self._state = DatabaseState.UNCHECKED
        if is_serving:
            # `record_check` and `begin_restore` send this notice.
            store.feed.subscribe(EVERYONE_FEED_ID, lambda _: self.forget_check())

    def forget_check(self) -> None:
        """Ask the database again before the next answer."""
        self._cleared_connections = -1

    async def allows(self, activity: Activity) -> bool:
        """Return whether the state allows something. This asks at most the database."""
        return is_allowed(self._state if self._is_cleared else find_state(await self._journal.read_record()), activity)

    async def _rule_out_set_back(self) -> None:
        record = await self._journal.read_record()
        if not is_allowed(find_state(record), Activity.USE_ADDRESSES):
            try:
                record = await self._compare_with_journal(record)
            except (ObjectStoreUnavailable, ConfigurationInvalid) as error:
                if find_state(record) is DatabaseState.UNCHECKED and self._needs_journal:
                    self._state = DatabaseState.UNCHECKED
                    raise self._report_hold(_HoldReason.DOUBT, f"{_HoldReason.DOUBT.value}: {error}") from None
                record = attrs.evolve(record, is_checked=True)
        self._state = find_state(record)
        if not is_allowed(self._state, Activity.USE_ADDRESSES):
            reason = _HoldReason.WATCHING if is_watching_for_rival(record) else _HoldReason.WAITING
            raise self._report_hold(reason, explain_state(record) or "")

    async def _compare_with_journal(self, record: JournalRecord) -> JournalRecord:
        try:
            fence = JournalFence(self._store, self._open_objects(), needs_journal=self._needs_journal)
        except NothingKept:
            # The first server creates the directory of objects. Until then it has no journal, like an empty one.
            if record.has_begun:
                raise
            return attrs.evolve(record, is_checked=True)
        make_error = partial(ObjectStoreUnavailable, "the object store does not answer")
        return await aio.timeout(aio.start(fence.check()), self._check_time_max, self._reactor, make_error)

    async def _check_sign_in(self) -> None:
        # The object store may hang. The job `writer_watch` keeps asking it.
        if (
            self._reason is _HoldReason.DOUBT
            and find_state(await self._journal.read_record()) is DatabaseState.UNCHECKED
        ):
            return
        try:
            await self.check_addresses()
        except AddressPassesOn:
            if not is_allowed(self._state, Activity.SIGN_IN):
                raise


class OtherCellGate(StateGate):
    """The lookup in another cell. Only what that cell's database records counts, not the settings of this host.

    A dump may be loaded into the cell without ending any connection, so a check also expires.
    """

    def __init__(
        self, lookup: AddressLookup, store: PostgresStore, cell: str, reactor: Reactor, *, is_serving: bool
    ) -> None:
        from sora.storage.postgres.cells.own_cell import OwnCell

        super().__init__(lookup, store, is_serving=is_serving)
        self._name = cell
        self._cell = OwnCell(store.database)
        self._reactor = reactor
        self._cleared_until = -math.inf

    @property
    def _is_cleared(self) -> bool:
        return super()._is_cleared and self._reactor.seconds() < self._cleared_until

    async def _rule_out_set_back(self) -> None:
        if await self._cell.may_have_old_addresses():
            step = "start one of its nodes and follow its `sora-admin doctor`, or run `sora-admin cells sync`"
            raise self._report_hold(_HoldReason.OTHER_CELL, f"the cell {self._name} may have been restored: {step}")
        self._cleared_until = self._reactor.seconds() + CELL_CHECK_LIFETIME

    async def _check_sign_in(self) -> None:
        try:
            await self.check_addresses()
        except AddressPassesOn:
            if find_state(await self._journal.read_record()) is DatabaseState.WAITING:
                raise
