"""The keys of the catalogue's objects, and which databases have written them.

    catalogue/DATABASE/accounts/ACCOUNT                      addresses, mailboxes, subscriptions, scripts, settings
    catalogue/DATABASE/messages/ACCOUNT/contacts/PART        contact cards
    catalogue/DATABASE/messages/ACCOUNT/UIDVALIDITY/PART     messages of 1,000 UIDs: body, flags, date, trace
    catalogue/DATABASE/messages/ACCOUNT/0/0                  an empty part of an account that had no other
    catalogue/DATABASE/supplements/…                         newer copies of messages
    catalogue/DATABASE/whole                                 exists once the catalogue describes every account;
                                                             a restore writes the time and all accounts into it
    catalogue/DATABASE/mark                                  a number that the database knows, unless it was set back
    catalogue/DATABASE/retired                               exists while this catalogue is being deleted
    catalogue/gone/PERMANENT-ID                              an account that was deleted for good, and must stay so
    catalogue/purged/PERMANENT-ID/TIME                       what it had until then stays gone, even if it returns
    catalogue/heirs/PERMANENT-ID                             the id of the account that got its mail in a rebuild
    catalogue/since                                          when the first of the rebuilt databases began
    catalogue/unclaimed                                      the keys of bodies for which a rebuild has found no owner
    catalogue/seen                                           the objects that a rebuild has seen; not read
    catalogue/missing/PERMANENT-ID/UIDVALIDITY/HASH          a part with messages whose bodies a rebuild has lacked

Each object is complete by itself, and shows its account as it was at some moment.
"""

import json
import re
from collections import defaultdict
from typing import Final

import attrs

from sora.core.ids import AccountId
from sora.core.toolkit.value import value
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages

PREFIX: Final = "catalogue/"
GONE_PREFIX: Final = f"{PREFIX}gone/"
PURGED_PREFIX: Final = f"{PREFIX}purged/"
HEIR_PREFIX: Final = f"{PREFIX}heirs/"
SINCE_KEY: Final = f"{PREFIX}since"
UNCLAIMED_KEY: Final = f"{PREFIX}unclaimed"
SEEN_KEY: Final = f"{PREFIX}seen"
MISSING_PREFIX: Final = f"{PREFIX}missing/"
_KEY: Final = re.compile(rf"{PREFIX}([0-9a-f]+)/(?:accounts/([0-9]+)|messages/([0-9]+)/([0-9]+)/[0-9]+|whole)")

ListedObject = tuple[str, int, float]
"""The key, the size and the time of storing."""


@value
class CatalogueKey:
    """The database, account or mailbox that an object of the catalogue describes."""

    database: str
    account: AccountId | None = None
    uid_validity: int | None = None
    """The mailbox whose messages it has. None for an account's record and for the mark of completeness."""


def read_key(text: str) -> CatalogueKey | None:
    """Parse an object's key; None if it does not belong to the catalogue."""
    match = _KEY.fullmatch(text)
    if match is None:
        return None
    account, owner, uid_validity = (None if number is None else int(number) for number in match.groups()[1:])
    if owner is not None:
        return CatalogueKey(match[1], AccountId(owner), uid_validity)
    return CatalogueKey(match[1], None if account is None else AccountId(account))


def make_account_key(database: str, account: AccountId) -> str:
    """Return the key of an account's record."""
    return f"{PREFIX}{database}/accounts/{account}"


@attrs.define
class ListedDatabase:
    """The catalogue objects that one database has written."""

    is_whole: bool = False
    """Whether its catalogue describes every account."""
    is_retired: bool = False
    has_supplements: bool = False
    accounts_with_record: set[AccountId] = attrs.Factory(set)
    accounts_with_parts: set[AccountId] = attrs.Factory(set)
    final_at: float = 0.0
    """When a restore has written its final catalogue; 0 if it has none."""
    final_accounts: set[AccountId] | None = None
    """The accounts that had a record then. Earlier programs have not listed them."""

    @property
    def has_catalogue(self) -> bool:
        """Whether it has more than a mark and supplements. One that awaits its review has not."""
        return bool(self.is_whole or self.accounts_with_record or self.accounts_with_parts)

    def add_key(self, name: str, text: str) -> None:
        """Note an object below the prefix of the database `name`."""
        if (key := read_key(text)) is None:
            self.is_retired |= text == f"{PREFIX}{name}/retired"
            self.has_supplements |= text.startswith(f"{PREFIX}{name}/supplements/")
        elif key.account is None:
            self.is_whole = True
        elif key.uid_validity is None:
            self.accounts_with_record.add(key.account)
        else:
            self.accounts_with_parts.add(key.account)


@attrs.frozen
class CatalogueListing:
    """The databases in the object store that are not retired, by name."""

    databases: dict[str, ListedDatabase]

    @property
    def is_final(self) -> bool:
        """Whether each catalogue was written after the last change of its database."""
        sources = self.list_sources()
        return bool(sources) and all(self.databases[name].final_at for name in sources)

    def list_sources(self) -> list[str]:
        """Return the databases that have a catalogue."""
        return [name for name, one in self.databases.items() if one.has_catalogue]

    def list_unrecorded(self) -> list[str]:
        """Return the databases that have only supplements."""
        return [name for name, one in self.databases.items() if one.has_supplements and not one.has_catalogue]

    def describe_absent_records(self) -> list[str]:
        """Return a sentence for each record that a catalogue lacks, although it names that account."""
        return [
            f"the catalogue lacks {make_account_key(name, account)}, the record of an account"
            for name, one in self.databases.items()
            for account in sorted(one.accounts_with_parts.union(one.final_accounts or ()) - one.accounts_with_record)
        ]


async def list_catalogue(objects: ObjectStore) -> CatalogueListing:
    """List all objects of the catalogue. Raises `ObjectStoreUnavailable`."""
    databases = defaultdict[str, ListedDatabase](ListedDatabase)
    async for page in iterate_object_pages(objects, PREFIX):
        for key, _, _ in page:
            name = key.removeprefix(PREFIX).partition("/")[0]
            databases[name].add_key(name, key)
    return CatalogueListing({name: one for name, one in databases.items() if not one.is_retired})


def decode_final_mark(data: bytes | None) -> tuple[float, set[AccountId] | None]:
    """Return `final_at` and `final_accounts` from the object `whole`. An empty or damaged one proves nothing."""
    try:
        mark = json.loads(data or b"")
        if not isinstance(mark, dict):
            return float(mark), None
        return float(mark["at"]), {AccountId(int(account)) for account in mark["accounts"]}
    except ValueError, TypeError, KeyError:
        return 0.0, None
