"""Rights and groups in memory."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy
from uuid import uuid4

from sora.core import limits
from sora.core.errors import AccountExists, LimitReached, NoSuchAccount, NoSuchMailbox
from sora.core.events import EVERYONE_FEED_ID, get_account_feed_id
from sora.core.ids import AccountId, MailboxId, PermanentId
from sora.core.rights import Rights, RightsEdit, RightsGrant, combine_grants
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.grants import (
    ANYONE,
    DOMAIN_OWNER_NAME,
    GROUP_PREFIX,
    AclEntry,
    DomainDirectory,
    DomainPrincipal,
    ForeignMailbox,
    MailboxShare,
    ReceivedShare,
    ShareNotification,
    VisibleMailbox,
)
from sora.storage.interfaces.model import NewMailbox
from tests.memory.mailboxes import add_mailbox
from tests.memory.state import MemoryState, StoredAccount, StoredMailbox, returns_fired_deferred


def _find_domain(account: StoredAccount) -> str:
    return account.address.rpartition("@")[2]


class MemoryGrants:
    """`GrantStore` in memory."""

    def __init__(self, state: MemoryState) -> None:
        self._state = state
        self._groups = state.groups
        self._group_ids: dict[str, int] = {}
        self._notifications: dict[int, tuple[AccountId, ShareNotification]] = {}
        self._lists: dict[MailboxId, dict[tuple[str, bool], Rights]] = {}
        """The rights by mailbox, and by identifier (account, group or `anyone`) and whether they are negative."""
        state.inherit_rights = self._inherit_rights

    @contextmanager
    def undo_on_error(self) -> Iterator[None]:
        """Restore the rights and notifications if the context raises."""
        lists, notifications = deepcopy(self._lists), dict(self._notifications)
        try:
            yield
        except Exception:
            self._lists, self._notifications = lists, notifications
            raise

    def _inherit_rights(self, mailbox: StoredMailbox) -> None:
        levels = mailbox.name.split("/")
        siblings = self._state.accounts[mailbox.account].mailboxes
        for depth in range(len(levels) - 1, 0, -1):
            parent = siblings.get("/".join(levels[:depth]))
            if parent is not None:
                self._lists[mailbox.id] = dict(self._lists.get(parent.id, {}))
                return

    def _find_grants(self, mailbox: StoredMailbox, reader: StoredAccount) -> tuple[RightsGrant, ...]:
        mine = {str(reader.id), ANYONE, *(name for name, members in self._groups.items() if reader.id in members)}
        rights_by_identifier = self._lists.get(mailbox.id, {})
        return tuple(
            RightsGrant(rights, negative) for (who, negative), rights in rights_by_identifier.items() if who in mine
        )

    @returns_fired_deferred
    def find_shared_mailbox(self, reader: AccountId, owner: str | None, name: str) -> ForeignMailbox:
        me = self._state.get_account(reader)
        account = self._state.addresses.get(f"{DOMAIN_OWNER_NAME if owner is None else owner}@{_find_domain(me)}")
        if account is None or account.status is AccountStatus.DELETED or name not in account.mailboxes:
            raise NoSuchMailbox("the mailbox does not exist")
        if account.address != f"{DOMAIN_OWNER_NAME if owner is None else owner}@{_find_domain(me)}":
            raise NoSuchMailbox("the mailbox does not exist")
        mailbox = account.mailboxes[name]
        return ForeignMailbox(mailbox.id, account.id, account.address, name, self._find_grants(mailbox, me))

    def _list_other_mailboxes(self, me: StoredAccount) -> Iterator[tuple[StoredAccount, StoredMailbox]]:
        for account in self._state.accounts.values():
            if (
                account is not me
                and _find_domain(account) == _find_domain(me)
                and account.status is not AccountStatus.DELETED
            ):
                for mailbox in account.mailboxes.values():
                    yield account, mailbox

    @returns_fired_deferred
    def list_shared_mailboxes(
        self, reader: AccountId, *, own_seen: bool = False, counted: bool = True
    ) -> list[VisibleMailbox]:
        me = self._state.get_account(reader)
        every = [
            VisibleMailbox(
                self._state.make_row(mailbox, reader if own_seen else None),
                account.id,
                account.address,
                self._find_grants(mailbox, me),
            )
            for account, mailbox in self._list_other_mailboxes(me)
        ]
        return [one for one in every if one.grants]

    @returns_fired_deferred
    def read_acl_entries(self, mailbox: MailboxId) -> list[AclEntry]:
        found = [
            AclEntry(
                self._state.accounts[AccountId(int(who))].address if who.isdigit() else who,
                RightsGrant(rights, negative),
            )
            for (who, negative), rights in self._lists.get(mailbox, {}).items()
        ]
        return sorted(found, key=lambda entry: (entry.identifier, entry.grant.negative))

    def _make_principal(self, who: str) -> DomainPrincipal:
        if who.isdigit():
            account = self._state.accounts[AccountId(int(who))]
            return DomainPrincipal(account.address, account.id)
        return DomainPrincipal(who, group=self._group_ids.get(who))

    @returns_fired_deferred
    def list_shares(self, owner: AccountId) -> dict[MailboxId, list[MailboxShare]]:
        found: dict[MailboxId, list[MailboxShare]] = {}
        for mailbox in self._state.get_account(owner).mailboxes.values():
            for (who, negative), rights in self._lists.get(mailbox.id, {}).items():
                share = MailboxShare(mailbox.id, self._make_principal(who), RightsGrant(rights, negative))
                found.setdefault(mailbox.id, []).append(share)
        return found

    @returns_fired_deferred
    def read_directory(self, account: AccountId) -> DomainDirectory:
        domain = _find_domain(self._state.get_account(account))
        accounts = [
            DomainPrincipal(one.address, one.id)
            for one in self._state.accounts.values()
            if _find_domain(one) == domain
            and one.status is not AccountStatus.DELETED
            and not one.address.startswith("(")
        ]
        groups = [self._make_principal(name) for name in self._groups if name.endswith("@" + domain)]
        principals = sorted([*accounts, *groups], key=lambda one: one.identifier)
        return DomainDirectory(self._get_domain_owner(domain).id, principals)

    @returns_fired_deferred
    def find_directory(self, account: AccountId) -> AccountId | None:
        owner = self._state.addresses.get(f"{DOMAIN_OWNER_NAME}@{_find_domain(self._state.get_account(account))}")
        return None if owner is None else owner.id

    @returns_fired_deferred
    def list_notifications(self, account: AccountId) -> list[ShareNotification]:
        return [one for owner, one in self._notifications.values() if owner == account]

    @returns_fired_deferred
    def dismiss_notification(self, account: AccountId, id: int) -> None:
        if id in self._notifications and self._notifications[id][0] == account:
            del self._notifications[id]
            self._state.log_object_change(account, "ShareNotification", f"N{id}", is_gone=True)

    def _add_notification(
        self, mailbox: StoredMailbox, reader: StoredAccount, had: Rights, by: AccountId | None
    ) -> None:
        """Notify a reader of changed rights. The notification replaces an earlier one for the same mailbox."""
        has = combine_grants(self._find_grants(mailbox, reader))
        if has == had:
            return
        for id, (account, one) in list(self._notifications.items()):
            if (account, one.mailbox) == (reader.id, mailbox.id):
                had = one.had
                self.dismiss_notification(account, id)
        if has != had:
            id = self._state.take_number("notification")
            whose = "" if by is None else self._state.get_account(by).address
            news = ShareNotification(
                id, self._state.now(), by, whose, mailbox.account, mailbox.id, mailbox.name, had, has
            )
            self._notifications[id] = reader.id, news
            self._state.log_object_change(reader.id, "ShareNotification", f"N{id}", is_new=True)

    @returns_fired_deferred
    def change_rights(
        self,
        mailbox: MailboxId,
        identifier: str,
        edit: RightsEdit,
        rights: Rights,
        *,
        negative: bool,
        by: AccountId | None = None,
    ) -> None:
        stored = self._state.get_mailbox(mailbox)
        reader, before = None, frozenset[str]()
        domain = _find_domain(self._state.get_account(stored.account))
        told = [get_account_feed_id(stored.account)]
        if identifier == ANYONE:
            who = ANYONE
            told.append(EVERYONE_FEED_ID)
        elif identifier.startswith(GROUP_PREFIX):
            if identifier not in self._groups or identifier.rpartition("@")[2] != domain:
                raise NoSuchAccount("no such group")
            who = identifier
            told += map(get_account_feed_id, self._groups[identifier])
        else:
            account = self._get_member(identifier, domain, or_deleted=edit is RightsEdit.REMOVE or not rights)
            who = str(account.id)
            told.append(get_account_feed_id(account.id))
            reader, before = account, combine_grants(self._find_grants(stored, account))
        found = self._lists.setdefault(mailbox, {})
        had = found.pop((who, negative), frozenset())
        now = edit_rights(had, edit, rights)
        if now and not had and len(found) >= limits.ACL_ENTRIES_MAX:
            raise LimitReached("too many entries in the access control list")
        if now:
            found[who, negative] = now
        self._state.announce(*((one, 0) for one in told))
        if reader is not None:
            self._add_notification(stored, reader, before, by)

    def _get_member(self, address: str, domain: str, *, or_deleted: bool) -> StoredAccount:
        account = self._state.addresses.get(address)
        if account is None or _find_domain(account) != domain:
            raise NoSuchAccount("no such account")
        if account.status is AccountStatus.DELETED and not or_deleted:
            raise NoSuchAccount("no such account")
        return account

    def _get_domain_owner(self, domain: str) -> StoredAccount:
        state, address = self._state, f"{DOMAIN_OWNER_NAME}@{domain}"
        if address not in state.addresses:
            owner = StoredAccount(AccountId(state.take_number("account")), address, state.now(), [], set())
            state.accounts[owner.id] = state.addresses[address] = owner
        return state.addresses[address]

    @returns_fired_deferred
    def create_domain_mailbox(self, domain: str | None, name: str, rights: Rights, creator: AccountId | None) -> None:
        state = self._state
        if domain is None and creator is not None:
            domain = _find_domain(state.get_account(creator))
        owner = self._get_domain_owner(str(domain))
        had = set(owner.mailboxes)
        add_mailbox(state, owner, NewMailbox(name))
        if creator is not None and rights:
            for new in owner.mailboxes.keys() - had:
                self._lists.setdefault(owner.mailboxes[new].id, {})[str(creator), False] = rights
        state.announce((get_account_feed_id(owner.id), 0))

    @returns_fired_deferred
    def create_group(self, group: str, *, permanent_id: PermanentId | None = None) -> None:
        if group in self._groups or permanent_id in self._state.permanent_group_ids.values():
            raise AccountExists("the group exists")
        self._groups[group] = set()
        self._state.permanent_group_ids[group] = permanent_id or PermanentId(str(uuid4()))
        self._group_ids[group] = self._state.take_number("group")
        self._state.log_principal(group, f"Q{self._group_ids[group]}", is_new=True)

    @returns_fired_deferred
    def read_group_id(self, group: str) -> PermanentId:
        if group not in self._groups:
            raise NoSuchAccount("no such group")
        return self._state.permanent_group_ids[group]

    @returns_fired_deferred
    def find_group(self, permanent_id: PermanentId) -> str | None:
        return next((name for name, id in self._state.permanent_group_ids.items() if id == permanent_id), None)

    @returns_fired_deferred
    def delete_group(self, group: str) -> None:
        if group not in self._groups:
            raise NoSuchAccount("no such group")
        self._state.announce(*((get_account_feed_id(one), 0) for one in self._groups.pop(group)))
        del self._state.permanent_group_ids[group]
        self._state.log_principal(group, f"Q{self._group_ids.pop(group)}", is_gone=True)
        for found in self._lists.values():
            for negative in (False, True):
                found.pop((group, negative), None)

    @returns_fired_deferred
    def set_group_membership(self, group: str, address: str, *, member: bool) -> None:
        if group not in self._groups:
            raise NoSuchAccount("no such group")
        account = self._get_member(address, group.rpartition("@")[2], or_deleted=not member)
        self._state.announce((get_account_feed_id(account.id), 0))
        if member:
            self._groups[group].add(account.id)
        else:
            self._groups[group].discard(account.id)

    @returns_fired_deferred
    def list_group_names(self, domain: str, *, member: AccountId | None = None) -> list[str]:
        return [
            group
            for group, members in sorted(self._groups.items())
            if group.endswith("@" + domain) and (member is None or member in members)
        ]

    @returns_fired_deferred
    def list_received_shares(self, reader: AccountId) -> list[ReceivedShare]:
        return [
            ReceivedShare(owner.id, owner.address, name, RightsGrant(rights, negative))
            for owner in sorted(self._state.accounts.values(), key=lambda owner: owner.address)
            if owner.id != reader and owner.deleted_at is None
            for name, mailbox in sorted(owner.mailboxes.items())
            for (who, negative), rights in sorted(self._lists.get(mailbox.id, {}).items())
            if who == str(reader)
        ]

    @returns_fired_deferred
    def list_groups(self, domain: str | None = None) -> list[tuple[str, tuple[str, ...]]]:
        return [
            (group, tuple(sorted(self._state.accounts[member].address for member in members)))
            for group, members in sorted(self._groups.items())
            if domain is None or group.endswith("@" + domain)
        ]


def edit_rights(had: Rights, edit: RightsEdit, rights: Rights) -> Rights:
    """Return the rights after SETACL."""
    if edit is RightsEdit.ADD:
        return had | rights
    return had - rights if edit is RightsEdit.REMOVE else rights
