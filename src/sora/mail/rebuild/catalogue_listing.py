"""Tells from the keys of the catalogue which databases have written it, and which records it lacks."""

from collections import defaultdict

import attrs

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
        """Return a sentence for each record that an earlier database lacks, although it has parts of that account."""
        return [
            f"the catalogue lacks {catalogue.make_account_key(name, account)}, the record of an account"
            for name, one in self.earlier.items()
            for account in sorted(one.accounts_with_parts - one.accounts_with_record)
        ]


async def list_catalogue(objects: ObjectStore, present: str) -> CatalogueListing:
    """List the catalogue for the database `present`. Raises `ObjectStoreUnavailable`."""
    databases = defaultdict[str, ListedDatabase](ListedDatabase)
    async for page in iterate_object_pages(objects, catalogue.PREFIX):
        for key, _, _ in page:
            name = key.removeprefix(catalogue.PREFIX).partition("/")[0]
            databases[name].add_key(name, key)
    return CatalogueListing(present, dict(databases))
