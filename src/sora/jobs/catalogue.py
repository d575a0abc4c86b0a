"""Writes all accounts into the catalogue of the object store, one at a time. All nodes share this work."""

from collections.abc import Awaitable
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from sora import aio
from sora.core.errors import Busy, NoSuchAccount, SoraError
from sora.jobs.item_guard import ObjectAccess
from sora.jobs.pacing import rest_after_work
from sora.jobs.worker import BackgroundWorker
from sora.mail.catalogue_writer import CatalogueWriter
from sora.storage.interfaces.catalogue import CatalogueOrigin, CatalogueStore, ExaminedAccount

log = Logger()
T = TypeVar("T")

_ACCOUNTS_PAGE: Final = 20
"""Accounts that are claimed together. If the process dies, they are written in the next interval."""
_LAST_MARK_TIME_MAX: Final = 1.0
"""Seconds for which a stopping server waits for the stores."""
_LAST_CHANGES_TIME_MAX: Final = 5.0
"""Seconds for which it writes accounts, as long as the stores answer."""
_URGENT_AGE: Final = 1e9
"""Seconds. Only new accounts, and those that a change has made due at once, are unexamined for so long."""
_SHARE: Final = 0.25
"""The part of its time that the job works, to keep the load low."""


class CatalogueKeeper(BackgroundWorker):
    """Checks each account every `age` seconds, and writes those that have changed."""

    def __init__(
        self,
        catalogue: CatalogueStore,
        cataloguer: CatalogueWriter,
        *,
        clock: IReactorTime,
        age: float,
        interval: float = 60.0,
    ) -> None:
        # An outage delays the claimed accounts by one interval.
        super().__init__(
            "catalogue",
            clock=clock,
            interval=min(interval, age),
            backoff_base=min(interval, age),
            backoff_max=600.0,
        )
        self._catalogue = catalogue
        self._cataloguer = cataloguer
        self._age = age
        self._has_rested = self._is_complete = False
        self._name = ""

    async def step(self) -> bool:
        """Write the accounts that are due, except in the first round, since a starting server is busy."""
        if not self._has_rested:
            self._has_rested = True
            await self._cataloguer.read_origin()
            return False
        accounts = await self._catalogue.claim_accounts(age=self._age, limit=_ACCOUNTS_PAGE)
        origin = await self._confirm_origin(will_write=any(one.is_changed or one.address is None for one in accounts))
        if origin.needs_review:
            # Their records would supersede those with the last addresses.
            for account in accounts:
                await self._catalogue.record_written_state(account.account, "")
            return False
        for account in accounts:
            if account.is_changed or account.address is None:
                began = self._clock.seconds()
                write = partial(self._write_account, account)
                await self.guard.attempt([f"account {account.account}"], write, ObjectAccess.WRITE, pause=self._age)
                await rest_after_work(self._clock, began, share=_SHARE)
        if len(accounts) == _ACCOUNTS_PAGE:
            return True
        self._is_complete = self._is_complete or await self._cataloguer.mark_complete()
        return False

    def stopService(self) -> "Deferred[None]":
        """Renew the mark, and write changed addresses, because a server is stopped before its database is set back."""
        return aio.start(self._leave_last_mark(super().stopService()))

    async def _leave_last_mark(self, stopped: "Deferred[None]") -> None:
        await stopped
        if not self._has_rested:
            return
        with suppress(SoraError):
            await self._run_within(self._cataloguer.confirm_origin(will_write=False), _LAST_MARK_TIME_MAX)
        with suppress(SoraError):
            await self._write_urgent_accounts()

    async def _write_urgent_accounts(self) -> None:
        deadline = self._clock.seconds() + _LAST_CHANGES_TIME_MAX
        claim = partial(self._catalogue.claim_accounts, age=_URGENT_AGE, limit=1)
        while accounts := await self._run_within(claim(), _LAST_MARK_TIME_MAX):
            (account,) = accounts
            if not account.is_changed and account.address is not None:
                continue
            try:
                # It stays due if the time runs out.
                await self._run_within(self._catalogue.record_written_state(account.account, ""), _LAST_MARK_TIME_MAX)
                if (await self._run_within(self._cataloguer.confirm_origin(), _LAST_MARK_TIME_MAX)).needs_review:
                    return
                await self._run_within(self._write_account(account), max(deadline - self._clock.seconds(), 0.0))
            except SoraError as error:
                log.warn("the catalogue lacks the last changes of accounts: {why}", event="catalogue-behind", why=error)
                return

    async def _run_within(self, work: Awaitable[T], seconds: float) -> T:
        return await aio.timeout(aio.start(work), seconds, self._clock, lambda: Busy("the stop cannot wait longer"))

    async def _confirm_origin(self, *, will_write: bool) -> CatalogueOrigin:
        origin = await self._cataloguer.confirm_origin(will_write=will_write)
        if origin.name == self._name:
            return origin
        self._name, self._is_complete = origin.name, False
        if origin.lost_time is not None:
            log.warn(
                "the database was set back: `sora-admin import-s3` brings in the mail that it lacks",
                event="database-set-back",
            )
        return origin

    async def _write_account(self, examined: ExaminedAccount) -> None:
        if examined.address is not None:
            try:
                is_whole = await self._cataloguer.write_account(examined.address)
            except NoSuchAccount:
                log.debug(
                    "account {account} was deleted while it was written into the catalogue",
                    event="uncatalogued",
                    account=examined.account,
                )
            else:
                await self._catalogue.record_written_state(examined.account, examined.state if is_whole else "")
            return
        await self._cataloguer.remove_account(examined.account)
        await self._catalogue.record_written_state(examined.account, None)
