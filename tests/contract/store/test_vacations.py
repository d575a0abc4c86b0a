"""The contract of `VacationStore`."""

from datetime import UTC, datetime, timedelta

from sora.core.errors import NoSuchAccount
from sora.core.ids import AccountId
from sora.storage.interfaces.vacations import VacationRow
from tests.contract.base import ADDRESS
from tests.contract.store_cases import BlockingStoreCase


class VacationsTests(BlockingStoreCase):
    """An account has one automatic reply, which deliveries get while it is active."""

    async def answer(self) -> str | None:
        """Return the reply that a sender gets now."""
        found = (await self.store.accounts.find_recipients([ADDRESS]))[ADDRESS].vacation
        return None if found is None else found.text

    async def test_database_stores_and_removes_the_vacation_settings_of_an_account(self) -> None:
        self.assertIsNone(await self.store.vacations.find(self.account))
        until = datetime(2100, 1, 2, tzinfo=UTC)
        for one in (
            VacationRow(text="Zurück im Jänner '\\", subject="Weg", ends_at=until, days=3, html="<b>Zurück"),
            VacationRow(html="only"),
            VacationRow(text="later", enabled=False, starts_at=until),
        ):
            await self.store.vacations.set_vacation(self.account, one)
            self.assertEqual(await self.store.vacations.find(self.account), one)
        await self.store.vacations.remove(self.account)
        await self.store.vacations.remove(self.account)
        self.assertIsNone(await self.store.vacations.find(self.account))
        with self.assertRaises(NoSuchAccount):
            await self.store.vacations.set_vacation(AccountId(10**9), VacationRow(text="x"))

    async def test_changing_the_vacation_response_advances_its_jmap_state(self) -> None:
        states = []
        for text in ("a", "b"):
            await self.store.vacations.set_vacation(self.account, VacationRow(text=text))
            states.append((await self.store.object_changes.read_states(self.account))["VacationResponse"])
        self.assertLess(states[0], states[1])

    async def test_lookup_of_a_recipient_includes_the_vacation_text_only_during_the_vacation(self) -> None:
        now = datetime.now(UTC)
        # The store's clock may be in another year.
        long_ago, late = now - timedelta(days=36_500), now + timedelta(days=36_500)
        self.assertIsNone(await self.answer())
        for one, told in (
            (VacationRow(text="always"), "always"),
            (VacationRow(text="now", starts_at=long_ago, ends_at=late), "now"),
            (VacationRow(text="off", enabled=False), None),
            (VacationRow(text="not yet", starts_at=late), None),
            (VacationRow(text="over", ends_at=long_ago), None),
        ):
            await self.store.vacations.set_vacation(self.account, one)
            self.assertEqual(await self.answer(), told)
