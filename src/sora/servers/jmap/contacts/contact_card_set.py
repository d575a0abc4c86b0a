"""ContactCard/set (RFC 9610 3.5), and the conversion between cards as clients see them and as they are stored."""

import base64
import json
import uuid
from collections.abc import Iterable
from datetime import UTC, datetime
from itertools import islice
from typing import Any

from sora.protocols.jmap.arguments import write_moment
from sora.protocols.jmap.contact_cards import check_card, check_days, encode_card, find_image_type
from sora.protocols.jmap.errors import SetError, invalid_properties
from sora.protocols.jmap.object_ids import ObjectKind, parse_id, write_id, write_ids
from sora.protocols.jmap.patches import apply_patch
from sora.servers.jmap.calls.blobs import read_blob
from sora.servers.jmap.calls.context import PLANS_MAX
from sora.servers.jmap.contacts.address_books import parse_book_id
from sora.servers.jmap.object_types import JsonObject, ObjectSetter, list_changed_properties, record_failure
from sora.storage.interfaces.contacts import PAGE_CARDS_MAX, PAGE_SIZE, CardContent, CardOutcome, StoredCard


def show_card(stored: StoredCard) -> JsonObject:
    """Return a card with all its properties."""
    content = stored.content
    return {
        "id": write_id(ObjectKind.CONTACT_CARD, stored.id),
        "addressBookIds": {write_id(ObjectKind.ADDRESS_BOOK, content.book): True},
        **json.loads(content.text),
        **({"media": json.loads(content.media)} if content.media else {}),
    }


def parse_card_ids(ids: Iterable[str]) -> list[int]:
    """Return the numbers of those ids that a card can have."""
    return [number for id in ids if (number := parse_id(ObjectKind.CONTACT_CARD, id)) is not None]


class CardSetter(ObjectSetter):
    """Runs one ContactCard/set. New and destroyed cards share transactions, because an import has thousands."""

    async def change_objects(self) -> None:
        """Create, update and destroy cards."""
        budget, command, result = self.context.budget, self.command, self.result
        waiting: dict[str, tuple[JsonObject, CardContent]] = {}
        size = 0
        async for creation_id, value in budget.iterate(command.create.items()):
            await record_failure(self._prepare_new(creation_id, value, waiting), result.not_created, creation_id)
            size += waiting[creation_id][1].size if creation_id in waiting else 0
            if len(waiting) >= PAGE_CARDS_MAX or size >= PAGE_SIZE:
                await self._add_cards(waiting)
                waiting, size = {}, 0
        if waiting:
            await self._add_cards(waiting)
        async for id, patch in budget.iterate(command.update.items()):
            await record_failure(self._update_card(id, patch), result.not_updated, id)
        ids = iter(command.destroy)
        while batch := list(islice(ids, PAGE_CARDS_MAX)):
            await self._destroy_cards(batch)

    async def _prepare_new(
        self, creation_id: str, value: JsonObject, waiting: dict[str, tuple[JsonObject, CardContent]]
    ) -> None:
        """Check a new card, complete it, and add it to `waiting`. Raises `SetError`."""
        if "id" in value:
            raise invalid_properties("id cannot be set", "id")
        now = self._write_now()
        defaults = {"@type": "Card", "version": "1.0", "uid": uuid.uuid4().urn, "created": now, "updated": now}
        card = defaults | _drop_nulls(value)
        waiting[creation_id] = card, await self._make_content(card)

    async def _add_cards(self, waiting: dict[str, tuple[JsonObject, CardContent]]) -> None:
        context, limits = self.context, self.context.services.limits
        outcomes = await context.services.contacts.add_cards(
            context.account,
            [content for _, content in waiting.values()],
            count_max=limits.max_contacts,
            size_max=limits.max_size_contacts,
        )
        for (creation_id, (card, _)), (outcome, number) in zip(waiting.items(), outcomes, strict=True):
            id = write_id(ObjectKind.CONTACT_CARD, number or 0)
            if outcome is CardOutcome.STORED:
                context.created_ids[creation_id] = id
                given = self.command.create[creation_id]
                self.result.created[creation_id] = {"id": id, **list_changed_properties(given, card)}
            elif outcome is CardOutcome.UID_TAKEN:
                self.result.not_created[creation_id] = SetError(
                    "alreadyExists", "a card with this uid already exists", existingId=id
                )
            else:
                self.result.not_created[creation_id] = self._describe_refusal(outcome)

    async def _update_card(self, id: str, patch: JsonObject) -> None:
        """Apply a patch. If another client changes the card meanwhile, apply it to the new card. Raises `SetError`."""
        context, contacts = self.context, self.context.services.contacts
        for _ in range(PLANS_MAX):
            found = await contacts.read_cards(context.account, parse_card_ids([context.resolve_id(id)]))
            if not found:
                raise SetError("notFound", "there is no such card")
            if id in self.command.destroy:
                raise SetError("willDestroy", "the card is destroyed by the same call")
            await context.budget.spend_reading(found[0].content.size)
            before = show_card(found[0])
            target = _drop_nulls(apply_patch(before, patch))
            if target == before:
                self.result.updated[id] = None
                return
            fixed = [name for name in ("id", "uid") if target.get(name) != before[name]]
            if fixed:
                raise invalid_properties(f"{fixed[0]} cannot be changed", *fixed)
            card = {name: before[name] for name in ("@type", "version", "created", "updated")} | target
            if card["updated"] == before["updated"]:
                card["updated"] = self._write_now()
            changed = StoredCard(found[0].id, found[0].version, await self._make_content(card, before))
            size_max = context.services.limits.max_size_contacts
            outcome = await contacts.replace_card(context.account, changed, size_max=size_max)
            if outcome is CardOutcome.STORED:
                self.result.updated[id] = list_changed_properties(target, card) or None
                return
            if outcome is not CardOutcome.OUTDATED:
                raise self._describe_refusal(outcome)
        raise SetError("rateLimit", "other clients keep changing the card: try again")

    async def _destroy_cards(self, ids: list[str]) -> None:
        context = self.context
        resolved = context.resolve_ids(ids)
        numbers = await context.services.contacts.remove_cards(context.account, parse_card_ids(resolved))
        removed = set(write_ids(ObjectKind.CONTACT_CARD, numbers))
        for id, real_id in zip(ids, resolved, strict=True):
            if real_id in removed:
                self.result.destroyed.append(id)
            else:
                self.result.not_destroyed[id] = SetError("notFound", "there is no such card")

    async def _make_content(self, card: JsonObject, before: JsonObject | None = None) -> CardContent:
        """Check a card, replace the creation ids and blob ids in it, and return it for the store. Raises `SetError`."""
        check_card(card)
        # A stored card may have an impossible date, which must not prevent other changes.
        if before is None or card.get("anniversaries") != before.get("anniversaries"):
            check_days(card)
        await self.context.budget.pause()
        book = self._read_book(card.get("addressBookIds"))
        card["addressBookIds"] = {write_id(ObjectKind.ADDRESS_BOOK, book): True}
        if "media" in card:
            card["media"] = await self._embed_blobs(card["media"])
        content = CardContent(book, card["uid"], *encode_card(card))
        self._check_size(content.size)
        self.context.budget.storing.spend(content.size)
        return content

    def _read_book(self, value: Any) -> int:
        if not isinstance(value, dict) or len(value) != 1 or next(iter(value.values())) is not True:
            raise invalid_properties(
                "addressBookIds must name exactly one address book, with the value true", "addressBookIds"
            )
        book = parse_book_id(self.context.resolve_ids(list(value))[0])
        if book is None:
            raise self._describe_refusal(CardOutcome.NO_BOOK)
        return book

    async def _embed_blobs(self, media: JsonObject) -> JsonObject:
        """Return media with `data:` URIs instead of blob ids, because uploads expire. Raises `SetError`."""
        embedded, size = dict(media), 0
        for key, entry in media.items():
            if "blobId" not in entry:
                continue
            data = await read_blob(self.context, self.context.resolve_ids([entry["blobId"]])[0])
            media_type = None if data is None else find_image_type(data)
            if data is None or media_type is None:
                raise invalid_properties(f"the blob of media/{key} does not exist or is not an image", "media")
            size += len(data)
            self._check_size(size)
            embedded[key] = {name: value for name, value in entry.items() if name != "blobId"} | {
                "uri": f"data:{media_type};base64,{base64.b64encode(data).decode()}",
                "mediaType": media_type,
            }
        return embedded

    def _check_size(self, size: int) -> None:
        size_max = self.context.services.limits.max_size_contact
        if size > size_max:
            raise SetError("tooLarge", f"the card has {size} bytes, but the limit is {size_max} (max_size_contact)")

    def _describe_refusal(self, outcome: CardOutcome) -> SetError:
        if outcome is CardOutcome.NO_BOOK:
            return invalid_properties("there is no such address book", "addressBookIds")
        limits = self.context.services.limits
        return SetError(
            "overQuota",
            f"the account would have more than {limits.max_contacts} cards (max_contacts), "
            f"or more than {limits.max_size_contacts} bytes of cards (max_size_contacts)",
        )

    def _write_now(self) -> str:
        return write_moment(datetime.fromtimestamp(self.context.services.now(), UTC))


def _drop_nulls(card: JsonObject) -> JsonObject:
    return {name: value for name, value in card.items() if value is not None}
