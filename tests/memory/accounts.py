"""Accounts and their addresses in memory."""

import math
from collections import Counter
from collections.abc import Collection, Sequence
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network
from typing import Final

import attrs

from sora.core.address import find_released_address, make_released_name, parse_recipient
from sora.core.errors import AccountExists, Impossible, NoSuchAccount
from sora.core.events import BACKEND_CHANGED, get_account_feed_id
from sora.core.ids import AccountId, PermanentId
from sora.core.quota import QuotaRoom
from sora.storage.interfaces.accounts import (
    FORMER_PASSWORDS_MAX,
    PURGE_REFUSED_TEXT,
    UID_GAP,
    AccountLabel,
    AccountLocation,
    AccountRow,
    AccountStatus,
    CredentialKind,
    LoginAccount,
    RecipientRow,
    StoreTotals,
    describe_taken_address,
)
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.forwards import ForwardRow, ForwardSummary, ForwardTarget
from sora.storage.interfaces.identities import IDENTITY_TYPE, make_address_id
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.single_sign_on import ProviderLink
from sora.storage.interfaces.vacations import VacationRow
from tests.memory.credentials import make_credential
from tests.memory.mailboxes import add_mailbox
from tests.memory.quota import compute_room
from tests.memory.scripts import find_active_script
from tests.memory.state import MemoryState, StoredAccount, StoredCredential, returns_fired_deferred

LATEST: Final = datetime.max.replace(tzinfo=UTC)


class MemoryAccounts:
    """`AccountStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state

    @returns_fired_deferred
    def find_login_account(self, address: str) -> LoginAccount | None:
        account = self._state.addresses.get(address)
        if account is None:
            return None
        bare = not account.mailboxes.keys() - {"INBOX"}
        now = self._state.now()
        is_required = account.address.rpartition("@")[2] in self._state.second_factor_domains
        is_passwordless = account.address.rpartition("@")[2] in self._state.passwordless_domains
        alive = tuple(
            attrs.evolve(
                credential.hash,
                has_second_factor=is_required or bool(account.second_factors),
                is_turned_off=is_passwordless and credential.hash.kind is CredentialKind.MAIN,
            )
            for credential in account.credentials
            if credential.expires_at is None or credential.expires_at > now
        )
        ends = [
            credential.expires_at
            for credential in account.credentials
            if credential.expires_at is not None and credential.expires_at > now
        ]
        lasts = (min(ends) - now).total_seconds() if ends else math.inf
        paused = max(account.paused_until - self._state.seconds(), 0.0)
        is_blocked = address in account.given_up and account.status is AccountStatus.ACTIVE
        return LoginAccount(
            account.id,
            account.address,
            AccountStatus.SUSPENDED if is_blocked else account.status,
            alive,
            bare,
            lasts,
            account.backend,
            paused,
            permanent_id=account.permanent_id,
            generation=account.generation,
            sign_ins_ended_at=account.sign_ins_ended_at,
            is_list=account.forward is not None and account.forward.is_list,
            provider_links=account.provider_links,
        )

    @returns_fired_deferred
    def link_provider(self, login: LoginAccount, link: ProviderLink, issued_before: float = math.inf) -> bool:
        owner = self._state.get_account(login.account)
        if any(map(link.contradicts, owner.provider_links)) or any(
            (present.issuer, present.subject) == (link.issuer, link.subject)
            for other in self._state.accounts.values()
            if other is not owner
            and (other.status is not AccountStatus.DELETED or other.sign_ins_ended_at >= issued_before)
            for present in other.provider_links
        ):
            return False
        owner.provider_links = tuple(dict.fromkeys((*owner.provider_links, link)))
        self._announce_change(owner)
        return True

    @returns_fired_deferred
    def record_credential_uses(self, credentials: Collection[int]) -> None:
        for account in self._state.accounts.values():
            for credential in account.credentials:
                if credential.hash.id in credentials:
                    credential.last_used = self._state.now()

    @returns_fired_deferred
    def read_salt_key(self) -> bytes:
        return self._state.salt_key

    def find_cached_recipient(self, address: str) -> RecipientRow | None:
        return None

    @returns_fired_deferred
    def find_recipients(self, addresses: Sequence[str]) -> dict[str, RecipientRow]:
        recipients = {}
        for address in addresses:
            account = self._state.addresses.get(address)
            if account is None or account.status is AccountStatus.DELETED:
                continue
            inbox = account.mailboxes.get("INBOX")
            if inbox is not None:
                recipients[address] = RecipientRow(
                    account.id,
                    account.address,
                    account.status,
                    inbox.id,
                    find_active_script(account),
                    self._find_active_vacation(account),
                    forward=self._expand_forward(account),
                    permanent_id=account.permanent_id,
                    is_given_up=address in account.given_up,
                )
        return recipients

    def _expand_forward(self, account: StoredAccount, *, with_groups: bool = True) -> ForwardRow | None:
        if account.forward is None:
            return None
        return attrs.evolve(account.forward, targets=self._expand_targets(account.forward.targets, with_groups))

    def _expand_targets(self, given: Sequence[ForwardTarget], with_groups: bool) -> tuple[ForwardTarget, ...]:
        state = self._state
        by_id = {one.permanent_id: one for one in state.accounts.values()}
        group_names = {id: name for name, id in state.permanent_group_ids.items()}
        targets = []
        for target in given:
            if target.is_group:
                id = target.permanent_id or state.permanent_group_ids.get(target.address)
                name = None if id is None else group_names.get(id)
                targets.append(ForwardTarget(name or target.address, id))
                members = [
                    state.accounts[one]
                    for one in state.groups.get(name or "", ())
                    if with_groups and one in state.accounts
                ]
                targets += [
                    ForwardTarget(one.address, one.permanent_id, account=one.id)
                    for one in sorted(members, key=lambda one: one.address)
                    if one.status is not AccountStatus.DELETED
                ]
                continue
            holder = state.addresses.get(str(parse_recipient(target.address)))
            is_verified = holder is not None and holder.id == target.unverified_account
            member = by_id.get(target.permanent_id) if target.permanent_id else holder if is_verified else None
            if member is None:
                targets.append(ForwardTarget(target.address, target.permanent_id, target.unverified_account))
            elif member.status is AccountStatus.DELETED:
                targets.append(ForwardTarget(target.address, member.permanent_id, is_deleted=True))
            else:
                address = target.address if holder is member else member.address
                targets.append(ForwardTarget(address, member.permanent_id, account=member.id))
        return tuple(targets)

    @returns_fired_deferred
    def expand_targets(self, targets: Sequence[ForwardTarget]) -> tuple[ForwardTarget, ...]:
        return self._expand_targets(targets, True)

    @returns_fired_deferred
    def verify_member(self, target: ForwardTarget) -> None:
        before, after = attrs.evolve(target, permanent_id=None), attrs.evolve(target, unverified_account=None)
        for account in self._state.accounts.values():
            if account.forward is not None:
                targets = tuple(after if one == before else one for one in account.forward.targets)
                account.forward = attrs.evolve(account.forward, targets=targets)

    @returns_fired_deferred
    def find_forward(self, account: AccountId) -> ForwardRow | None:
        owner = self._state.accounts.get(account)
        return None if owner is None else self._expand_forward(owner, with_groups=False)

    @returns_fired_deferred
    def set_forward(self, account: AccountId, forward: ForwardRow | None) -> None:
        self._state.get_account(account).forward = forward

    @returns_fired_deferred
    def list_forwards(
        self, *, after: str = "", limit: int = 1000, domain: str | None = None, address_part: str = ""
    ) -> list[tuple[str, ForwardRow]]:
        return [
            (account.address, forward)
            for account in sorted(self._state.accounts.values(), key=lambda account: account.address)
            if (forward := self._expand_forward(account, with_groups=False)) is not None
            and account.status is not AccountStatus.DELETED
            and account.address > after
            and domain in (None, account.address.rpartition("@")[2])
            and address_part in account.address
        ][:limit]

    def _find_active_vacation(self, account: StoredAccount) -> VacationRow | None:
        """Return the automatic reply that is active now, or None."""
        vacation, now = account.vacation, self._state.now()
        if (
            vacation is None
            or not vacation.enabled
            or now < (vacation.starts_at or now)
            or now >= (vacation.ends_at or LATEST)
        ):
            return None
        return VacationRow(subject=vacation.subject, text=vacation.text, html=vacation.html, days=vacation.days)

    @returns_fired_deferred
    def has_domain(self, domain: str) -> bool:
        return any(
            address.endswith("@" + domain)
            and not address.startswith("(")
            and account.status is not AccountStatus.DELETED
            for address, account in self._state.addresses.items()
        )

    @returns_fired_deferred
    def create(
        self,
        address: str,
        password_hash: str | None,
        mailboxes: Sequence[NewMailbox],
        *,
        aliases: Sequence[str] = (),
        scram: str | None = None,
        networks: Sequence[IPv4Network | IPv6Network] = (),
        created_at: datetime | None = None,
        permanent_id: PermanentId | None = None,
    ) -> AccountId:
        state = self._state
        for name in (address, *aliases):
            self._check_address_is_free(name)
        if any(account.permanent_id == permanent_id for account in state.accounts.values()):
            raise AccountExists(f"the account {address} exists under another address, or has moved away")
        account = StoredAccount(
            id=AccountId(state.take_number("account")),
            address=address,
            created_at=created_at or state.now(),
            credentials=self._make_main_credentials(password_hash, scram, networks),
            aliases=set(aliases) - {address},
        )
        if permanent_id is not None:
            account.permanent_id, account.sign_ins_ended_at = permanent_id, state.seconds()
        state.accounts[account.id] = account
        state.addresses.update(dict.fromkeys((address, *aliases), account))
        for mailbox in mailboxes:
            add_mailbox(state, account, mailbox)
        state.log_principal(address, f"R{account.id}", is_new=True)
        return account.id

    @returns_fired_deferred
    def list_accounts(
        self,
        *,
        after: str = "",
        limit: int = 1000,
        domain: str | None = None,
        address_part: str | None = None,
        searches_names: bool = False,
    ) -> list[AccountRow]:
        accounts = sorted(self._state.accounts.values(), key=lambda account: account.address)
        return [
            self._make_row(account)
            for account in accounts
            if account.address > after
            and (domain is None or account.address.endswith("@" + domain))
            and (
                address_part is None
                or any(address_part in address for address in (account.address, *account.aliases))
                or (searches_names and address_part in _make_label(account).name.lower())
            )
        ][:limit]

    @returns_fired_deferred
    def read_labels(self, accounts: Collection[AccountId]) -> dict[AccountId, AccountLabel]:
        return {id: _make_label(one) for id, one in self._state.accounts.items() if id in accounts}

    @returns_fired_deferred
    def list_forwards_to(self, member: PermanentId) -> list[ForwardSummary]:
        return [
            ForwardSummary(account.id, account.address, forward.is_list, len(forward.targets))
            for account in sorted(self._state.accounts.values(), key=lambda account: account.address)
            if (forward := self._expand_forward(account, with_groups=False)) is not None
            and account.status is not AccountStatus.DELETED
            and any(target.permanent_id == member for target in forward.targets)
        ]

    @returns_fired_deferred
    def list_domains(self, *, after: str = "", limit: int = 1000) -> list[tuple[str, int]]:
        counts = Counter(account.address.rpartition("@")[2] for account in self._state.accounts.values())
        return sorted(item for item in counts.items() if item[0] > after)[:limit]

    @returns_fired_deferred
    def count_accounts(self, domain: str) -> int:
        return sum(account.address.endswith("@" + domain) for account in self._state.accounts.values())

    @returns_fired_deferred
    def estimate_totals(self) -> StoreTotals:
        return StoreTotals(len(self._state.accounts), len(self._state.mailboxes))

    @returns_fired_deferred
    def read_account(self, address: str) -> AccountRow:
        account = self._state.addresses.get(address)
        if account is None:
            raise NoSuchAccount(f"no account has the address {address}")
        return self._make_row(account)

    @returns_fired_deferred
    def read_rooms(self, addresses: Sequence[str]) -> dict[str, QuotaRoom | None]:
        there = {
            name: account
            for name, account in self._state.addresses.items()
            if account.status is not AccountStatus.DELETED
        }
        domains = {name.rpartition("@")[2] for name in there}
        return {
            address: compute_room(self._state, there[address])
            if address in there and "INBOX" in there[address].mailboxes
            else None
            for address in addresses
            if address.rpartition("@")[2] in domains
        }

    @returns_fired_deferred
    def locate_address(self, address: str) -> AccountLocation | None:
        account = self._state.addresses.get(address)
        return None if account is None else _make_location(account)

    @returns_fired_deferred
    def locate_accounts(self, ids: Collection[PermanentId]) -> dict[PermanentId, AccountLocation]:
        return {
            one.permanent_id: _make_location(one) for one in self._state.accounts.values() if one.permanent_id in ids
        }

    @returns_fired_deferred
    def check_addresses(self) -> None:
        """A store in memory is never a copy."""

    @returns_fired_deferred
    def find_departed(self, ids: Collection[PermanentId]) -> set[PermanentId]:
        return set()

    @returns_fired_deferred
    def find_account(self, permanent_id: PermanentId) -> AccountRow | None:
        accounts = self._state.accounts.values()
        return next((self._make_row(account) for account in accounts if account.permanent_id == permanent_id), None)

    @returns_fired_deferred
    def set_password(
        self,
        account: AccountId,
        password_hash: str | None,
        *,
        scram: str | None = None,
        networks: Sequence[IPv4Network | IPv6Network] = (),
    ) -> None:
        owner = self._state.get_account(account)
        others = [credential for credential in owner.credentials if credential.hash.kind is not CredentialKind.MAIN]
        former = [credential for credential in owner.credentials if credential.hash.kind is CredentialKind.MAIN]
        owner.credentials = [*others, *self._make_main_credentials(password_hash, scram, networks)]
        for new in owner.credentials[len(others) :]:
            for old in former:
                if old.hash.scram and scram and old.hash.scram.split(",")[1:2] == scram.split(",")[1:2]:
                    new.former_scrams = [old.hash.scram, *old.former_scrams][:FORMER_PASSWORDS_MAX]
        if former or password_hash is not None:
            self._state.end_sign_ins(owner, keeps_app_pushes=True)
        self._announce_change(owner)

    @returns_fired_deferred
    def read_former_scrams(self, credential: int) -> list[str]:
        credentials = (stored for account in self._state.accounts.values() for stored in account.credentials)
        return next((list(stored.former_scrams) for stored in credentials if stored.hash.id == credential), [])

    @returns_fired_deferred
    def replace_hash(self, credential: int, old_hash: str, new_hash: str, *, scram: str | None = None) -> None:
        for account in self._state.accounts.values():
            for stored in account.credentials:
                if (stored.hash.id, stored.hash.hash) == (credential, old_hash):
                    stored.hash = attrs.evolve(stored.hash, hash=new_hash, scram=scram or stored.hash.scram)
                    self._announce_change(account)

    @returns_fired_deferred
    def add_alias(self, account: AccountId, address: str) -> None:
        owner = self._state.get_account(account)
        self._check_address_is_free(address)
        owner.aliases.add(address)
        owner.given_at[address] = self._state.now()
        self._state.addresses[address] = owner
        self._state.log_object_change(account, IDENTITY_TYPE, make_address_id(address), is_new=True)
        self._announce_change(owner)

    @returns_fired_deferred
    def remove_alias(self, account: AccountId, address: str) -> None:
        owner = self._state.get_account(account)
        if address not in owner.aliases:
            raise NoSuchAccount(f"{address} is no alias of this account")
        owner.aliases.remove(address)
        del self._state.addresses[address]
        owner.address_settings.pop(address, None)
        owner.given_up.discard(address)
        self._state.log_object_change(account, IDENTITY_TYPE, make_address_id(address), is_gone=True)
        self._announce_change(owner)

    @returns_fired_deferred
    def mark_given_up(self, account: AccountId, address: str, *, given_before: datetime | None = None) -> bool:
        owner = self._state.get_account(account)
        is_later = given_before is not None and owner.given_at.get(address, owner.created_at) >= given_before
        if is_later or self._state.addresses.get(address) is not owner:
            return False
        owner.given_up.add(address)
        self._announce_change(owner)
        return True

    @returns_fired_deferred
    def confirm_address(self, account: AccountId, address: str) -> None:
        owner = self._state.get_account(account)
        owner.given_up.discard(address)
        owner.given_at[address] = self._state.now()
        self._announce_change(owner)

    @returns_fired_deferred
    def list_given_up_addresses(self, *, limit: int) -> list[str]:
        present = (one for one in self._state.accounts.values() if one.status is not AccountStatus.DELETED)
        return sorted(address for account in present for address in account.given_up)[:limit]

    @returns_fired_deferred
    def make_primary(self, account: AccountId, address: str) -> None:
        owner = self._state.get_account(account)
        if address == owner.address:
            return
        if address not in owner.aliases:
            raise NoSuchAccount(f"{address} is no alias of this account")
        owner.aliases.remove(address)
        owner.aliases.add(owner.address)
        for name in (owner.address, address):
            self._state.log_object_change(account, IDENTITY_TYPE, make_address_id(name))
        owner.address = address
        self._announce_change(owner)

    @returns_fired_deferred
    def purge(self, account: AccountId) -> None:
        owner = self._state.get_account(account)
        if owner.status is not AccountStatus.DELETED or account in self._state.holds:
            raise Impossible(PURGE_REFUSED_TEXT)
        owner.deleted_at = -math.inf
        for stone in self._state.tombstones:
            if stone.account == account:
                stone.gone_at = -math.inf

    @returns_fired_deferred
    def set_backend(self, account: AccountId, backend: str) -> None:
        owner = self._state.get_account(account)
        if owner.backend != backend:
            owner.backend = backend
            self._state.announce((get_account_feed_id(account), 0), reader=BACKEND_CHANGED)

    @returns_fired_deferred
    def pause(self, account: AccountId, seconds: float, *, only_if_paused: bool = False) -> None:
        owner, now = self._state.get_account(account), self._state.seconds()
        if owner.paused_until > now or not only_if_paused:
            owner.paused_until = now + seconds
            self._state.announce((get_account_feed_id(account), 0), reader=BACKEND_CHANGED)

    @returns_fired_deferred
    def move_to_backend(self, account: AccountId, backend: str, *, is_served_here: bool) -> bool:
        owner = self._state.get_account(account)
        if owner.paused_until <= self._state.seconds():
            return False
        owner.backend, owner.paused_until = backend, -math.inf
        owner.moved_at = self._state.now() if is_served_here else None
        for mailbox in owner.mailboxes.values():
            mailbox.uid_next += UID_GAP * is_served_here
        self._state.announce((get_account_feed_id(account), 0), reader=BACKEND_CHANGED)
        return True

    @returns_fired_deferred
    def disconnect(self, account: AccountId, *, kept_session: str = "") -> int:
        return self._state.end_sign_ins(self._state.get_account(account), kept_session=kept_session)

    @returns_fired_deferred
    def set_status(self, account: AccountId, status: AccountStatus) -> None:
        owner = self._state.get_account(account)
        if status is not AccountStatus.DELETED:
            self._restore_released_addresses(owner)
        if AccountStatus.DELETED in (owner.status, status) and owner.status is not status:
            is_gone = status is AccountStatus.DELETED
            self._state.log_principal(owner.address, f"R{owner.id}", is_new=not is_gone, is_gone=is_gone)
        if status not in (AccountStatus.ACTIVE, owner.status):
            self._state.end_sign_ins(owner)
        owner.status = status
        owner.deleted_at = self._state.seconds() if status is AccountStatus.DELETED else None
        self._announce_change(owner)

    @returns_fired_deferred
    def restart_grace_period(self, account: AccountId, *, deleted_before: float) -> None:
        if 0 < ((owner := self._state.get_account(account)).deleted_at or 0) < deleted_before:
            owner.deleted_at = self._state.seconds()

    @returns_fired_deferred
    def release_addresses(self, addresses: Sequence[str]) -> list[str]:
        names = []
        for address in addresses:
            owner = self._state.addresses.get(address)
            if owner is not None and owner.status is AccountStatus.DELETED and find_released_address(address) is None:
                names.append(make_released_name(address, owner.id))
                self._replace_address(owner, address, names[-1])
                self._announce_change(owner)
        return names

    def _announce_change(self, owner: StoredAccount) -> None:
        self._state.announce((get_account_feed_id(owner.id), 0))

    def _restore_released_addresses(self, owner: StoredAccount) -> None:
        """Give an account its released addresses again, unless other accounts have them."""
        free = {
            name: before
            for name in (owner.address, *owner.aliases)
            if (before := find_released_address(name)) is not None and before not in self._state.addresses
        }
        left = sorted(
            free.get(name, name)
            for name in owner.aliases
            if (name in free or find_released_address(name) is None)
            and name.rpartition("@")[2] == owner.address.rpartition("@")[2]
        )
        if find_released_address(owner.address) is not None and owner.address not in free and not left:
            raise AccountExists(f"{find_released_address(owner.address)} belongs to another account now")
        for name, before in free.items():
            self._replace_address(owner, name, before)
        if find_released_address(owner.address) is not None:
            del self._state.addresses[owner.address]
            owner.address = left[0]
            owner.aliases.remove(left[0])
        for name in [name for name in owner.aliases if find_released_address(name) is not None]:
            owner.aliases.remove(name)
            del self._state.addresses[name]

    def _replace_address(self, owner: StoredAccount, old: str, new: str) -> None:
        del self._state.addresses[old]
        self._state.addresses[new] = owner
        if owner.address == old:
            owner.address = new
        else:
            owner.aliases.remove(old)
            owner.aliases.add(new)

    def _check_address_is_free(self, address: str) -> None:
        owner = self._state.addresses.get(address)
        if owner is not None:
            raise AccountExists(describe_taken_address(address, owner.address, owner.status))

    def _make_main_credentials(
        self, password_hash: str | None, scram: str | None, networks: Sequence[IPv4Network | IPv6Network]
    ) -> list[StoredCredential]:
        if password_hash is None:
            return []
        new = NewCredential(kind=CredentialKind.MAIN, hash=password_hash, scram=scram, networks=tuple(networks))
        return [make_credential(self._state, new)]

    def _make_row(self, account: StoredAccount) -> AccountRow:
        messages = [m.size for mailbox in account.mailboxes.values() for m in mailbox.messages.values()]
        held_since, held_for = self._state.holds.get(account.id, (None, None))
        gone = account.deleted_at
        return AccountRow(
            id=account.id,
            address=account.address,
            aliases=tuple(sorted(account.aliases)),
            status=account.status,
            created_at=account.created_at,
            mailboxes=len(account.mailboxes),
            messages=len(messages),
            size=sum(messages),
            deleted_at=None if gone is None else datetime.fromtimestamp(max(gone, 0.0), UTC),
            held_since=held_since,
            held_for=held_for,
            backend=account.backend,
            moved_at=account.moved_at,
            permanent_id=account.permanent_id,
            given_up_addresses=tuple(sorted(account.given_up)),
        )


def _make_label(account: StoredAccount) -> AccountLabel:
    settings = account.address_settings.get(account.address)
    return AccountLabel(settings.name if settings else "", account.forward is not None and account.forward.is_list)


def _make_location(account: StoredAccount) -> AccountLocation:
    return AccountLocation(account.permanent_id, account.address, is_deleted=account.status is AccountStatus.DELETED)
