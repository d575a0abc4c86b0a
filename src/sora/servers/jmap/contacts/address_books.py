"""Address books (RFC 9610 2). They cannot be shared."""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from sora.core.limits import ADDRESS_BOOK_DESCRIPTION_MAX, ADDRESS_BOOKS_MAX
from sora.protocols.jmap.arguments import argument, read_boolean, read_reference
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id
from sora.servers.jmap.calls.context import CONTACTS, JmapContext
from sora.servers.jmap.calls.objects import SetObjects
from sora.servers.jmap.object_types import JsonObject, ObjectSetter, ObjectType
from sora.storage.interfaces.contacts import ADDRESS_BOOK_TYPE, FIRST_BOOK, AddressBookSettings, StoredAddressBook

_NAME_MAX: Final = 255
"""Octets of a name (RFC 9610 2)."""


@attrs.frozen
class SetAddressBooks(SetObjects):
    """The arguments of AddressBook/set."""

    on_destroy_remove_contents: bool = argument(read_boolean, False)
    on_success_set_is_default: str | None = argument(read_reference, None)


class AddressBooks(ObjectType):
    """The type AddressBook."""

    name = ADDRESS_BOOK_TYPE
    capability = CONTACTS
    properties = ("id", "name", "description", "sortOrder", "isDefault", "isSubscribed", "shareWith", "myRights")
    settable = changeable = frozenset(("name", "description", "sortOrder", "isSubscribed", "shareWith"))
    set_arguments = SetAddressBooks

    async def read_objects(self, context: JmapContext, ids: Sequence[str] | None) -> dict[str, JsonObject]:
        """Return address books by their ids."""
        books = map(_show_book, await context.services.contacts.list_books(context.account))
        return {book["id"]: book for book in books if ids is None or book["id"] in ids}

    async def create_object(self, context: JmapContext, value: JsonObject) -> JsonObject:
        """Add an address book. Raises `SetError`, `LimitReached`."""
        settings = _read_settings(value)
        id = await context.services.contacts.add_book(context.account, settings, count_max=ADDRESS_BOOKS_MAX)
        return _show_book(StoredAddressBook(id, settings))

    async def update_object(self, context: JmapContext, before: JsonObject, target: JsonObject) -> JsonObject:
        """Change an address book. Raises `SetError`."""
        book = StoredAddressBook(_get_number(before), _read_settings(target), before["isDefault"])
        await context.services.contacts.set_book(context.account, book.id, book.settings)
        return _show_book(book)

    async def set_objects(self, context: JmapContext, command: Any) -> Any:
        """Answer AddressBook/set."""
        return await _AddressBookSetter(self, context, command).run()


class _AddressBookSetter(ObjectSetter):
    """Runs one AddressBook/set."""

    command: SetAddressBooks

    async def destroy(self, before: JsonObject) -> None:
        """Delete an address book, with its cards if the client asks for that. Raises `SetError`."""
        context, book = self.context, _get_number(before)
        if book == FIRST_BOOK:
            raise SetError("forbidden", "the first address book of an account cannot be deleted")
        contacts = context.services.contacts
        while self.command.on_destroy_remove_contents and await contacts.remove_book_cards(context.account, book):
            context.progress.record_change()
        if not await contacts.remove_book(context.account, book):
            raise SetError(
                "addressBookHasContents",
                "the address book is not empty: delete its cards first, or set onDestroyRemoveContents",
            )

    async def finish(self) -> None:
        """Change the default address book if nothing has failed, and report each book whose `isDefault` changed."""
        context, result, wanted = self.context, self.result, self.command.on_success_set_is_default
        if wanted is None or result.not_created or result.not_updated or result.not_destroyed:
            return
        books = await self.objects.read_objects(context, None)
        # An id that does not exist is ignored (RFC 9610 2.3).
        chosen = books.get(context.resolve_ids([wanted])[0])
        if chosen is None or chosen["isDefault"]:
            return
        await context.services.contacts.make_default_book(context.account, _get_number(chosen))
        creation_ids = {context.created_ids[creation_id]: creation_id for creation_id in result.created}
        for id, book in books.items():
            changed = {"isDefault": book is chosen}
            if id in creation_ids:
                result.created[creation_ids[id]] |= changed
            elif book is chosen or book["isDefault"]:
                result.updated[id] = (result.updated.get(id) or {}) | changed


def parse_book_id(id: str) -> int | None:
    """Return the number in the id of an address book; None if no address book can have the id."""
    return FIRST_BOOK if id == write_id(ObjectKind.ADDRESS_BOOK, FIRST_BOOK) else parse_id(ObjectKind.ADDRESS_BOOK, id)


def _get_number(book: JsonObject) -> int:
    return int(book["id"][1:])


def _show_book(book: StoredAddressBook) -> JsonObject:
    return {
        "id": write_id(ObjectKind.ADDRESS_BOOK, book.id),
        "name": book.settings.name,
        "description": book.settings.description,
        "sortOrder": book.settings.sort_order,
        "isDefault": book.is_default,
        "isSubscribed": book.settings.is_subscribed,
        "shareWith": None,
        "myRights": {"mayRead": True, "mayWrite": True, "mayShare": False, "mayDelete": book.id != FIRST_BOOK},
    }


def _read_settings(value: JsonObject) -> AddressBookSettings:
    given = {name: member for name, member in value.items() if member is not None}
    name, description = given.get("name"), given.get("description", "")
    sort_order, is_subscribed = given.get("sortOrder", 0), given.get("isSubscribed", True)
    if not isinstance(name, str) or not 0 < len(name.encode()) <= _NAME_MAX or "\0" in name:
        raise invalid_properties(f"name is not a text of 1 to {_NAME_MAX} bytes", "name")
    if not isinstance(description, str) or len(description) > ADDRESS_BOOK_DESCRIPTION_MAX or "\0" in description:
        problem = f"description is not a text of up to {ADDRESS_BOOK_DESCRIPTION_MAX} characters"
        raise invalid_properties(problem, "description")
    if type(sort_order) is not int or not 0 <= sort_order < 2**31:
        raise invalid_properties(f"sortOrder is not a number from 0 to {2**31 - 1}", "sortOrder")
    if not isinstance(is_subscribed, bool):
        raise invalid_properties("isSubscribed must be true or false", "isSubscribed")
    if given.get("shareWith", {}) != {}:
        raise SetError("forbidden", "address books cannot be shared")
    return AddressBookSettings(name, given.get("description"), sort_order, is_subscribed)
