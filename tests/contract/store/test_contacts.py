"""The contract of `ContactStore`."""

import attrs

from sora.core.errors import LimitReached
from sora.core.ids import AccountId
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.contacts import (
    ADDRESS_BOOK_TYPE,
    CARD_TYPE,
    FIRST_BOOK,
    PAGE_SIZE,
    AddressBookSettings,
    CardContent,
    CardOutcome,
    StoredAddressBook,
    StoredCard,
    iterate_card_pages,
)
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase

MANY = 10**9


class ContactsTests(BlockingStoreCase):
    """Address books and their cards."""

    async def add_card(self, uid: str, text: str = "{}", media: str = "", book: int = FIRST_BOOK) -> StoredCard:
        """Add a card."""
        content = CardContent(book, uid, text, media)
        [(outcome, id)] = await self.store.contacts.add_cards(self.account, [content], count_max=MANY, size_max=MANY)
        assert outcome is CardOutcome.STORED
        assert id is not None
        return StoredCard(id, 1, content)

    async def list_changed(self, object_type: str, since: int = 0) -> list[list[str]]:
        """Return the created, updated and destroyed ids."""
        changes = await self.store.object_changes.list_changes(self.account, object_type, since)
        assert changes is not None
        return [sorted(changes.created), sorted(changes.updated), sorted(changes.destroyed)]

    async def test_account_always_has_exactly_one_default_address_book(self) -> None:
        contacts, first = self.store.contacts, StoredAddressBook(FIRST_BOOK, is_default=True)
        self.assertEqual(await contacts.list_books(self.account), [first])
        settings = AddressBookSettings("Zoë's 100%", "text", 3, is_subscribed=False)
        club = await contacts.add_book(self.account, settings, count_max=1)
        with self.assertRaises(LimitReached):
            await contacts.add_book(self.account, settings, count_max=1)
        await contacts.make_default_book(self.account, club + 1)
        self.assertEqual(await contacts.list_books(self.account), [first, StoredAddressBook(club, settings)])
        await contacts.make_default_book(self.account, club)
        self.assertEqual([book.is_default for book in await contacts.list_books(self.account)], [False, True])
        self.assertEqual(await self.list_changed(ADDRESS_BOOK_TYPE), [[f"B{club}"], ["B0"], []])
        await self.add_card("a", book=club)
        kept = await self.add_card("b")
        self.assertFalse(await contacts.remove_book(self.account, club))
        self.assertEqual(await contacts.remove_book_cards(self.account, club), 1)
        self.assertTrue(await contacts.remove_book(self.account, club))
        await contacts.set_book(self.account, FIRST_BOOK, settings)
        self.assertEqual(await contacts.list_books(self.account), [attrs.evolve(first, settings=settings)])
        self.assertEqual(await contacts.read_cards(self.account, None), [kept])

    async def test_contact_store_gives_a_reason_for_each_card_that_it_refuses_in_a_batch(self) -> None:
        first = await self.add_card("a")
        cards = [
            CardContent(FIRST_BOOK, "a", "{}"),
            CardContent(77, "b", "{}"),
            CardContent(FIRST_BOOK, "c", '"üü"', "123"),
            CardContent(FIRST_BOOK, "d'%", '"\\\\"'),
            CardContent(FIRST_BOOK, "d'%", "1"),
            CardContent(FIRST_BOOK, "e", "1"),
        ]
        outcomes = await self.store.contacts.add_cards(self.account, cards, count_max=2, size_max=10)
        new = await self.store.contacts.find_card(self.account, "d'%")
        expected = ["uid taken", "no book", "over limit", "stored", "uid taken", "over limit"]
        self.assertEqual([outcome.value for outcome, _ in outcomes], expected)
        self.assertEqual([id for _, id in outcomes], [first.id, None, None, new, new, None])
        self.assertEqual((await self.store.contacts.read_cards(self.account, None))[1].content, cards[3])
        self.assertIsNone(await self.store.contacts.find_card(self.account, "a\0"))

    async def test_outdated_or_oversized_update_of_a_contact_card_is_refused(self) -> None:
        card = await self.add_card("a", "12345")

        async def replace(version: int, text: str, book: int = FIRST_BOOK) -> CardOutcome:
            changed = StoredCard(card.id, version, CardContent(book, "a", text))
            return await self.store.contacts.replace_card(self.account, changed, size_max=3)

        state = (await self.store.object_changes.read_states(self.account))[CARD_TYPE]
        self.assertEqual(await replace(1, "123456"), CardOutcome.OVER_LIMIT)
        self.assertEqual(await replace(1, "1", book=77), CardOutcome.NO_BOOK)
        self.assertEqual(await replace(1, "1234"), CardOutcome.STORED)
        self.assertEqual(await replace(1, "1"), CardOutcome.OUTDATED)
        self.assertEqual([await replace(2, "1"), await replace(3, "123")], [CardOutcome.STORED] * 2)
        self.assertEqual(await self.list_changed(CARD_TYPE, state), [[], [f"K{card.id}"], []])
        self.assertEqual(await self.store.contacts.remove_cards(self.account, [card.id, card.id + 1]), [card.id])
        self.assertEqual(await self.list_changed(CARD_TYPE, state), [[], [], [f"K{card.id}"]])

    async def test_large_contact_cards_are_read_from_the_database_in_pages_of_limited_size(self) -> None:
        cards = [await self.add_card(uid, media="1" * (PAGE_SIZE // 2)) for uid in "abc"]

        async def read_pages(ids: list[int] | None, *, with_media: bool = True) -> list[list[StoredCard]]:
            pages = iterate_card_pages(self.store.contacts, self.account, ids, with_media=with_media)
            return [page async for page in pages]

        self.assertEqual(await read_pages(None), [cards[:2], cards[2:]])
        self.assertEqual(await read_pages([cards[2].id, cards[0].id]), [cards[::2]])
        self.assertEqual(await read_pages([]), [])
        [page] = await read_pages(None, with_media=False)
        self.assertEqual([card.content.media for card in page], [""] * 3)

    async def test_contacts_of_one_account_cannot_be_read_or_changed_by_another_account(self) -> None:
        contacts = self.store.contacts
        book = await contacts.add_book(self.account, AddressBookSettings("Club"), count_max=9)
        card = await self.add_card("a", book=book)
        other: AccountId = await self.store.accounts.create("other@example.org", HASH, [])
        self.assertEqual(
            (await contacts.read_cards(other, [card.id]), await contacts.find_card(other, "a")), ([], None)
        )
        self.assertEqual(await contacts.replace_card(other, card, size_max=MANY), CardOutcome.OUTDATED)
        outcomes = await contacts.add_cards(other, [card.content], count_max=MANY, size_max=MANY)
        self.assertEqual(outcomes, [(CardOutcome.NO_BOOK, None)])
        await contacts.remove_cards(other, [card.id])
        await contacts.remove_book_cards(other, book)
        await contacts.remove_book(other, book)
        self.assertEqual(await contacts.read_cards(self.account, None), [card])
        self.assertEqual(len(await contacts.list_books(self.account)), 2)
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.store.accounts.purge(self.account)
        for _ in range(5):
            await self.store.bodies.collect_garbage(grace=1.0, generation=1.0, limit=1_000)
        self.assertEqual([row.id for row in await self.store.accounts.list_accounts()], [other])
