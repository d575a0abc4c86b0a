"""Tells which databases have written the catalogue, and which records it lacks."""

from collections import defaultdict
from contextlib import suppress

import attrs

from sora.core.errors import Corrupt
from sora.core.ids import AccountId
from sora.mail import catalogue
from sora.mail.catalogue_supplements import make_supplements_prefix
from sora.storage.interfaces.objects import ObjectStore, iterate_object_pages


@attrs.define
class ListedDatabase:
    """The catalogue objects that one database has written."""

    is_whole: bool = False
    """Whether its catalogue describes every account."""
    is_retired: bool = False
    """Whether a rebuild has begun to delete its catalogue."""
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
        if (key := catalogue.read_key(text)) is None:
            self.is_retired |= text == catalogue.make_retirement_key(name)
            self.has_supplements |= text.startswith(make_supplements_prefix(name))
        elif key.account is None:
            self.is_whole = True
        elif key.uid_validity is None:
            self.accounts_with_record.add(key.account)
        else:
            self.accounts_with_parts.add(key.account)


@attrs.frozen
class CatalogueListing:
    """The databases in the object store, as the database `present` sees them."""

    present: str = ""
    databases: dict[str, ListedDatabase] = attrs.Factory(dict)

    @property
    def earlier(self) -> dict[str, ListedDatabase]:
        """The other databases whose objects count."""
        return {name: one for name, one in self.databases.items() if name != self.present and not one.is_retired}

    @property
    def is_final(self) -> bool:
        """Whether the catalogue of each replaced database was written after its last change."""
        sources = self.list_sources()
        return bool(sources) and all(self.databases[name].final_at for name in sources)

    @property
    def are_records_listed(self) -> bool:
        """Whether `describe_absent_records` also knows of a record that was lost with all its parts."""
        return self.is_final and all(self.databases[name].final_accounts is not None for name in self.list_sources())

    def list_catalogued(self) -> list[str]:
        """Return the databases whose catalogue counts, including the present one."""
        return [
            name
            for name, one in self.databases.items()
            if one.has_catalogue and (name == self.present or not one.is_retired)
        ]

    def list_sources(self) -> list[str]:
        """Return the earlier databases that have a catalogue."""
        return [name for name, one in self.earlier.items() if one.has_catalogue]

    def list_unrecorded(self) -> list[str]:
        """Return the earlier databases that have only supplements."""
        return [name for name, one in self.earlier.items() if one.has_supplements and not one.has_catalogue]

    def list_replaced(self) -> list[str]:
        """Return the other databases of which more than the mark is left."""
        retired = [name for name, one in self.databases.items() if name != self.present and one.is_retired]
        return [*self.list_sources(), *self.list_unrecorded(), *retired]

    def describe_absent_records(self) -> list[str]:
        """Return a sentence for each record that an earlier database lacks, although it names that account."""
        return [
            f"the catalogue lacks {catalogue.make_account_key(name, account)}, the record of an account"
            for name, one in self.earlier.items()
            for account in sorted(one.accounts_with_parts.union(one.final_accounts or ()) - one.accounts_with_record)
        ]


async def list_catalogue(objects: ObjectStore, present: str) -> CatalogueListing:
    """List the catalogue for the database `present`. Raises `ObjectStoreUnavailable`."""
    databases = defaultdict[str, ListedDatabase](ListedDatabase)
    async for page in iterate_object_pages(objects, catalogue.PREFIX):
        for key, _, _ in page:
            name = key.removeprefix(catalogue.PREFIX).partition("/")[0]
            databases[name].add_key(name, key)
    listing = CatalogueListing(present, dict(databases))
    for name, one in listing.earlier.items():
        if one.is_whole:
            one.final_at, one.final_accounts = await read_final_mark(objects, name)
    return listing


async def read_final_mark(objects: ObjectStore, database: str) -> tuple[float, set[AccountId] | None]:
    """Return the values of `final_at` and `final_accounts`. A damaged mark proves nothing."""
    with suppress(Corrupt):
        if data := await objects.get(catalogue.make_completion_key(database)):
            return catalogue.decode_final_mark(data)
    return 0.0, None
