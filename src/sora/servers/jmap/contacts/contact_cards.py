"""Contact cards (RFC 9610 3): /get, /query and /copy. `contact_card_set.py` changes them.

Unlike other objects, a card may have any property, and an account has thousands. So they are read page by page.
"""

from collections.abc import AsyncIterator, Sequence
from operator import itemgetter
from typing import Any, Final

from sora.protocols.jmap.contact_cards import is_property_name
from sora.protocols.jmap.contact_filters import SORT_PROPERTIES, CardConditionReader, SearchedCard, make_sort_key
from sora.protocols.jmap.errors import invalid_arguments
from sora.protocols.jmap.filters import evaluate_filter, parse_filter, parse_sort
from sora.protocols.jmap.object_ids import ObjectKind, write_id, write_ids
from sora.servers.jmap.calls.context import CONTACTS, JmapContext, JmapMethod
from sora.servers.jmap.calls.objects import CONDITION_STEPS, GetObjects, answer_get, check_count
from sora.servers.jmap.contacts.contact_card_set import CardSetter, parse_card_ids, show_card
from sora.servers.jmap.email.email_copy import CopyEmails
from sora.servers.jmap.object_queries import QueriedObjectType
from sora.servers.jmap.object_types import JsonObject
from sora.storage.interfaces.contacts import CARD_TYPE, StoredCard, iterate_card_pages

_OCTETS_PER_STEP: Final = 10
"""Octets of a card that are parsed in about the time of one step of work."""


class ContactCards(QueriedObjectType):
    """The type ContactCard."""

    name = CARD_TYPE
    capability = CONTACTS

    def make_methods(self) -> tuple[JmapMethod, ...]:
        """Return the type's methods."""
        # The arguments of /copy are the same for all types.
        copy = JmapMethod(name=f"{self.name}/copy", capability=CONTACTS, command=CopyEmails, handler=copy_cards)
        return (*super().make_methods(), copy)

    async def get_objects(self, context: JmapContext, command: GetObjects) -> JsonObject:
        """Answer ContactCard/get."""
        names = None if command.properties is None else frozenset((*command.properties, "id"))
        async for batch in context.budget.iterate_batches(names or ()):
            if not all(map(is_property_name, batch)):
                raise invalid_arguments("properties has a name that is not valid for a card", ["properties"])
        ids = None if command.ids is None else context.resolve_ids(command.ids)
        check_count(context, ids or ())
        state = await self.read_state(context)
        cards: dict[str, JsonObject] = {}
        numbers = None if ids is None else parse_card_ids(ids)
        async for stored in _iterate_cards(context, numbers, with_media=names is None or "media" in names):
            context.budget.answer.spend(stored.content.size)
            card = show_card(stored)
            cards[card["id"]] = card if names is None else {name: card[name] for name in card if name in names}
            check_count(context, cards)
        return answer_get(context, str(state), ids or (), cards)

    async def find_ids(self, context: JmapContext, command: Any) -> list[str]:
        """Return the ids of the cards that a query finds, in order. Raises `MethodError`."""
        reader = CardConditionReader()
        program, sort = parse_filter(command.filter, reader.read_condition), parse_sort(command.sort, SORT_PROPERTIES)
        if command.filter and list(command.filter) == ["uid"]:
            number = await context.services.contacts.find_card(context.account, command.filter["uid"])
            return [] if number is None else [write_id(ObjectKind.CONTACT_CARD, number)]
        rows = []
        async for stored in _iterate_cards(context, None, with_media=False):
            await context.budget.spend_work(CONDITION_STEPS * (len(program) + reader.word_count + len(sort)))
            card = show_card(stored)
            if evaluate_filter(program, SearchedCard(card)):
                rows.append((stored.id, *(make_sort_key(card, one.property, one.collate) for one in sort)))
        for column in range(len(sort), 0, -1):
            await context.budget.pause()
            rows.sort(key=itemgetter(column), reverse=not sort[column - 1].is_ascending)
        await context.budget.pause()
        return write_ids(ObjectKind.CONTACT_CARD, map(itemgetter(0), rows))

    async def set_objects(self, context: JmapContext, command: Any) -> Any:
        """Answer ContactCard/set."""
        return await CardSetter(self, context, command).run()


async def _iterate_cards(
    context: JmapContext, ids: Sequence[int] | None, *, with_media: bool
) -> AsyncIterator[StoredCard]:
    """Yield cards with pauses, and count the work of parsing them. Raises `BudgetUsedUp`."""
    async for page in iterate_card_pages(context.services.contacts, context.account, ids, with_media=with_media):
        for stored in page:
            await context.budget.spend_work(stored.content.size // _OCTETS_PER_STEP)
            yield stored


async def copy_cards(context: JmapContext, command: CopyEmails) -> JsonObject:
    """Answer ContactCard/copy, which always fails: a user has cards in only one account. Raises `MethodError`."""
    await context.enter_source_account(command.from_account_id, CONTACTS)
    raise invalid_arguments("fromAccountId must differ from accountId", ["fromAccountId"])
