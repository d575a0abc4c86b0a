"""The state of the object store's catalogue in memory."""

import secrets
from collections.abc import Collection

import attrs

from sora.core.ids import AccountId, PermanentId
from sora.storage.interfaces.catalogue import CatalogueOrigin, ExaminedAccount, LostTime, UnlabelledPage
from tests.memory.state import MemoryState, StoredAccount, returns_fired_deferred


class MemoryCatalogue:
    """`CatalogueStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state
        self._origin = CatalogueOrigin(secrets.token_hex(16), state.seconds())
        self._mark = 0.0
        self._awaited: set[str] = set()
        self._noted: dict[AccountId, tuple[float, str]] = {}
        """For each account the time of the last check, and the state that the catalogue has."""

    @returns_fired_deferred
    def identify_database(self) -> CatalogueOrigin:
        arrivals = sum(mailbox.uid_next for mailbox in self._state.mailboxes.values())
        return attrs.evolve(self._origin, arrivals=arrivals, mark=self._mark)

    @returns_fired_deferred
    def may_be_copy(self) -> bool:
        return False

    @returns_fired_deferred
    def rule_out_copy(self, compared: CatalogueOrigin) -> None:
        pass

    @returns_fired_deferred
    def record_doubt(self) -> None:
        pass

    @returns_fired_deferred
    def advance_mark(self, name: str, found: float) -> float | None:
        if name != self._origin.name:
            return None
        if found > self._mark:
            lost = LostTime(self._mark, self._state.seconds(), name, self._mark)
            self._origin = CatalogueOrigin(secrets.token_hex(16), self._origin.since, lost, needs_review=True)
            self._noted.clear()
            return None
        self._mark = max(self._mark + 1, self._state.seconds())
        return self._mark

    @returns_fired_deferred
    def forget_lost_time(self) -> None:
        self._origin = attrs.evolve(self._origin, lost_time=None, needs_review=False)
        self._awaited = set()

    @returns_fired_deferred
    def set_later_mail_declined(self, *, is_declined: bool) -> None:
        if (lost := self._origin.lost_time) is not None:
            lost = attrs.evolve(lost, declined_since=lost.restored_moment if is_declined else None)
            self._origin = attrs.evolve(self._origin, lost_time=lost)

    @returns_fired_deferred
    def finish_review(self, awaited: Collection[str]) -> None:
        self._origin = attrs.evolve(self._origin, needs_review=False)
        self._awaited = set(awaited)

    @returns_fired_deferred
    def set_awaited_addresses(self, addresses: Collection[str]) -> None:
        self._awaited = set(addresses)

    @returns_fired_deferred
    def list_awaited_addresses(self, *, limit: int) -> list[str]:
        return sorted(self._awaited - self._state.addresses.keys())[:limit]

    @returns_fired_deferred
    def list_deleted_messages(self, account: AccountId) -> list[tuple[bytes, int, float]]:
        raise NotImplementedError("only rebuilds need this, which are tested with PostgreSQL")

    @returns_fired_deferred
    def list_deleted_mailboxes(self, account: AccountId, *, age: float) -> list[tuple[str, int]]:
        """Only rebuilds read this part of a record, and they are tested with PostgreSQL."""
        return []

    @returns_fired_deferred
    def list_deleted_bodies(self, account: AccountId, *, age: float, limit: int) -> list[str]:
        """Only rebuilds read this part of a record, and they are tested with PostgreSQL."""
        return []

    @returns_fired_deferred
    def read_unlabelled(self, *, bodies_max: int) -> UnlabelledPage:
        raise NotImplementedError("only rebuilds need this, which are tested with PostgreSQL")

    @returns_fired_deferred
    def forget_unlabelled(self, ids: Collection[int]) -> None:
        raise NotImplementedError("only rebuilds need this, which are tested with PostgreSQL")

    @returns_fired_deferred
    def expire_unlabelled(self, *, age: float) -> None:
        raise NotImplementedError("only rebuilds need this, which are tested with PostgreSQL")

    @returns_fired_deferred
    def identify_accounts(self, accounts: Collection[AccountId]) -> dict[AccountId, PermanentId]:
        return {id: self._state.accounts[id].permanent_id for id in accounts if id in self._state.accounts}

    @returns_fired_deferred
    def find_purged_id(self, account: AccountId) -> PermanentId | None:
        return None

    @returns_fired_deferred
    def claim_accounts(self, *, age: float, limit: int) -> list[ExaminedAccount]:
        now = self._state.seconds()
        examined: list[ExaminedAccount] = []
        for id in sorted(self._state.accounts.keys() | self._noted.keys()):
            looked, noted = self._noted.get(id, (float("-inf"), ""))
            if now - looked > age and len(examined) < limit:
                self._noted[id] = now, noted
                account = self._state.accounts.get(id)
                state = "" if account is None else _describe_state(account)
                examined.append(
                    ExaminedAccount(id, None if account is None else account.address, state, state != noted)
                )
        return examined

    @returns_fired_deferred
    def is_complete(self) -> bool:
        return all(self._noted.get(id, (0.0, ""))[1] for id in self._state.accounts)

    @returns_fired_deferred
    def record_written_state(self, account: AccountId, state: str | None) -> None:
        if state is None:
            self._noted.pop(account, None)
        elif account in self._noted:
            if state and account in self._state.accounts and state != _describe_state(self._state.accounts[account]):
                state = "mixed"
            self._noted[account] = self._noted[account][0] if state else float("-inf"), state


def _describe_state(account: StoredAccount) -> str:
    mailboxes = [
        (mailbox.uid_validity, mailbox.uid_next, mailbox.highest_modseq, mailbox.special_use, mailbox.name)
        for mailbox in account.mailboxes.values()
    ]
    scripts = [(name, script.text, account.active_script == name) for name, script in sorted(account.scripts.items())]
    return repr(
        (
            account.status,
            account.backend,
            account.address,
            sorted(account.aliases),
            mailboxes,
            account.subscriptions,
            scripts,
        )
    )
