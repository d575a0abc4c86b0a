"""A user's change that adds a way into an account or out of it checks the sign-in in its transaction."""

from collections.abc import Awaitable, Callable
from typing import Any

from sora.core.errors import AuthenticationFailed
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.accounts import AccountChangeScope, CredentialKind
from sora.storage.interfaces.api_keys import ApiKeyAccess, NewApiKey
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.identities import IdentitySettings
from sora.storage.interfaces.mail_store import AccountTransaction
from sora.storage.interfaces.mailbox_events import SCRIPT_ENTRY
from sora.storage.interfaces.masters import NewMaster
from sora.storage.interfaces.vacations import VacationRow
from sora.storage.requester import UserSignIn, current_sign_in
from tests.contract.base import HASH
from tests.contract.store_cases import BlockingStoreCase


class EndedSignInTests(BlockingStoreCase):
    async def sign_in(self, session: str | None = None) -> None:
        login = await self.store.accounts.find_login_account("alice@example.org")
        assert login is not None
        current_sign_in.set(UserSignIn(login.permanent_id, login.generation, None, session))

    def list_changes(self) -> list[Callable[[], Awaitable[Any]]]:
        store, account = self.store, self.account
        return [
            lambda: store.vacations.set_vacation(account, VacationRow(enabled=True, text="Pay there")),
            lambda: store.accounts.set_forward(account, None),
            lambda: store.scripts.store_script(account, "main", b"keep;", count_max=9),
            lambda: store.scripts.activate(account, "main"),
            lambda: store.scripts.rename(account, "main", "events"),
            lambda: store.annotations.write(self.work, account, {SCRIPT_ENTRY: b"events"}),
            lambda: store.identities.set_identity(account, "I1", IdentitySettings(name="Thief")),
            lambda: store.grants.change_rights(self.work, "anyone", RightsEdit.ADD, parse_rights("lr"), negative=False),
            lambda: store.credentials.add(
                account, NewCredential(kind=CredentialKind.APP, name="x", hash=HASH), count_max=9
            ),
            lambda: store.second_factors.replace_recovery_codes(account, ()),
            lambda: store.api_keys.add(NewApiKey(name="key", hash=b"x", access=ApiKeyAccess.WRITE)),
            lambda: store.masters.add(NewMaster(name="master", hash=HASH)),
            lambda: store.administrators.set_rights(account, None),
            lambda: store.webhooks.add_receiver("hook", "http://127.0.0.1:9/", "x", ["account.changed"], []),
            lambda: store.accounts.set_password(account, HASH),
        ]

    async def test_each_change_is_refused_after_the_sign_in_has_ended_and_made_with_a_new_one(self) -> None:
        await self.sign_in()
        await self.store.accounts.disconnect(self.account)
        for change in self.list_changes():
            with self.assertRaises(AuthenticationFailed):
                await change()
        self.assertIsNone(await self.store.vacations.find(self.account))
        await self.sign_in()
        for change in self.list_changes():
            await change()
        self.assertIsNotNone(await self.store.vacations.find(self.account))

    async def test_change_of_an_ended_session_is_refused(self) -> None:
        await self.sign_in("gone")
        with self.assertRaises(AuthenticationFailed):
            await self.list_changes()[0]()

    async def test_transaction_goes_on_after_it_has_ended_its_own_sign_in(self) -> None:
        async def change(store: AccountTransaction) -> None:
            await store.accounts.disconnect(self.account)
            await store.vacations.set_vacation(self.account, VacationRow(enabled=True, text="Away"))

        await self.sign_in()
        await self.store.change_accounts(change, AccountChangeScope(account=self.account))
        self.assertIsNotNone(await self.store.vacations.find(self.account))
