"""Compares who may read a mailbox in a backup and now, so that a restore shows no mail to new readers."""

from collections.abc import Sequence

import attrs

from sora.core.errors import NotPermitted
from sora.core.ids import MailboxId, PermanentId
from sora.core.mailbox.rights import Rights, RightsEdit
from sora.storage.interfaces.accounts import AccountRow
from sora.storage.interfaces.grants import ANYONE, GROUP_PREFIX
from sora.storage.interfaces.mail_store import MailStore
from sora.storage.interfaces.model import MailboxRow

_Person = str
"""The permanent id of an account, or `@` and the domains for anyone in an organisation."""


@attrs.frozen
class _Audience:
    """The people in the access control list of a mailbox."""

    readers: dict[_Person, str] = attrs.Factory(dict)
    """Those who are granted reading, each with an identifier that grants it."""
    restricted: set[_Person] = attrs.Factory(set)
    """Those whom a denial may keep from reading."""
    excluded: set[_Person] = attrs.Factory(set)
    """Those whom a denial certainly keeps from reading."""


@attrs.frozen
class MailboxInStore:
    """A mailbox with its owner, in the backup's database or in the live one."""

    store: MailStore
    owner: AccountRow
    row: MailboxRow


async def check_no_new_readers(former: MailboxInStore, present: MailboxInStore) -> None:
    """Raise `NotPermitted` if the present mailbox would show the messages to people who could not read them.

    This holds also for the very same mailbox: its owner may have removed the messages in order to share it.
    """
    if (identifier := await find_new_reader(former, present)) is not None:
        raise NotPermitted(
            f"not restored, because {present.row.name} is shared with {identifier} now, and so with somebody who "
            "could not read these messages: remove this right, and repeat the command"
        )


async def exclude_new_readers(former: MailboxInStore, present: MailboxInStore) -> None:
    """Leave the rights in the present mailbox only to people who could read the former one. Raises `NotPermitted`."""
    store, mailbox = present.store, present.row.id
    before = await _read_audience(former.store, former.row.id, former.owner)
    # The present mailbox lacks the former denials.
    permitted = set() if before.restricted else set(before.readers)
    for entry in await store.grants.read_acl_entries(mailbox):
        people = await _read_people(store, entry.identifier, present.owner)
        if entry.grant.negative or permitted.issuperset(people):
            continue
        await store.grants.change_rights(
            mailbox, entry.identifier, RightsEdit.REMOVE, entry.grant.rights, negative=False
        )
        # The other members of a group keep its rights.
        for person in sorted(permitted.intersection(people)):
            if (account := await store.accounts.find_account(PermanentId(person))) is not None:
                await store.grants.change_rights(
                    mailbox, account.address, RightsEdit.ADD, entry.grant.rights, negative=False
                )
    await check_no_new_readers(former, present)


async def find_new_reader(former: MailboxInStore, present: MailboxInStore) -> str | None:
    """Return an identifier that lets somebody read the present mailbox who could not read the former one."""
    before = await _read_audience(former.store, former.row.id, former.owner)
    now = await _read_audience(present.store, present.row.id, present.owner)
    is_denial_lifted = not before.restricted <= now.excluded
    anyone = await _make_anyone(present.store, present.owner)
    for person, identifier in now.readers.items():
        if is_denial_lifted or not (person in before.readers or anyone in before.readers):
            return identifier
    return None


async def _read_audience(store: MailStore, mailbox: MailboxId, owner: AccountRow) -> _Audience:
    """Return the people whom the access control list of a mailbox lets read, or keeps from reading."""
    audience = _Audience()
    entries = [entry for entry in await store.grants.read_acl_entries(mailbox) if _allows_reading(entry.grant.rights)]
    has_administrator = any("a" in entry.grant.rights and not entry.grant.negative for entry in entries)
    for entry in entries:
        people = await _read_people(store, entry.identifier, owner)
        if not entry.grant.negative:
            audience.readers.update(dict.fromkeys(people, entry.identifier))
            continue
        audience.restricted.update(people)
        if "r" in entry.grant.rights and ("a" in entry.grant.rights or not has_administrator):
            audience.excluded.update(people)
    return audience


async def _read_people(store: MailStore, identifier: str, owner: AccountRow) -> list[_Person]:
    """Return whom an identifier means in this store: groups change, and an address can pass to another person."""
    if identifier == ANYONE:
        return [await _make_anyone(store, owner)]
    addresses: Sequence[str] = [identifier]
    if identifier.startswith(GROUP_PREFIX):
        addresses = dict(await store.grants.list_groups(identifier.rpartition("@")[2])).get(identifier, ())
    return [(await store.accounts.read_account(address)).permanent_id for address in addresses]


async def _make_anyone(store: MailStore, owner: AccountRow) -> _Person:
    return "@" + ",".join(await store.domains.list_organisation_domains(owner.address.rpartition("@")[2]))


def _allows_reading(rights: Rights) -> bool:
    """Return whether rights let their holder read, or grant that right to themselves."""
    return "r" in rights or "a" in rights
