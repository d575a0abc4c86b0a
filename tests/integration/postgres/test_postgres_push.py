"""Push subscriptions end with their sign-ins, and follow shared mailboxes."""

import attrs

from sora.core.ids import AccountId
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.push_subscriptions import SubscriptionOwner
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.interfaces.sessions import NewSession
from tests.contract.push_subscriptions import SUBSCRIPTION
from tests.integration.database import DatabaseTests


class PushSubscriptionLifeTests(DatabaseTests):
    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        self.account = await self.store.accounts.create("ann@example.org", "hash", DEFAULT_MAILBOXES)
        ((self.credential,),) = self.sql("SELECT id FROM secrets")
        self.subscriptions = self.store.push_subscriptions
        await self.subscribe(SUBSCRIPTION.id, self.credential, None)

    async def subscribe(self, id: str, credential: int, session: str | None) -> None:
        if session is not None:
            new = NewSession(id=session, account=self.account, credential=credential, client="", peer="")
            await self.store.sessions.add(new, generation=2**62, lifetime=3600, count_max=9)
        owner = SubscriptionOwner(self.account, credential, session)
        await self.subscriptions.add(owner, attrs.evolve(SUBSCRIPTION, id=id), count_max=9, hourly_max=9)

    async def claim_ids(self) -> list[str]:
        return sorted(due.subscription.id for due in await self.subscriptions.claim_due(None, limit=9, lease=0.0))

    async def claim_accounts(self) -> list[AccountId]:
        claimed = await self.subscriptions.claim_due(None, limit=9, lease=0.0)
        for due in claimed:
            await self.subscriptions.record_pushed_states(due.subscription.id, {}, due.change_count, pause=0.0)
        return [due.account for due in claimed]

    async def test_push_subscription_ends_when_the_password_expires(self) -> None:
        self.sql("UPDATE secrets SET expires_at = now()")
        self.assertEqual(await self.claim_accounts(), [])

    async def test_suspension_ends_push_notifications_for_good(self) -> None:
        for status, expected in (("active", [self.account]), ("suspended", []), ("active", [])):
            self.sql("UPDATE accounts SET status = %s", (status,))
            self.assertEqual(await self.claim_accounts(), expected, status)

    async def test_enabling_totp_does_not_end_web_push_for_app_passwords_or_for_the_current_session(self) -> None:
        app = await self.store.credentials.add(self.account, NewCredential(hash="hash", name="phone"), count_max=9)
        await self.subscribe("app", app, None)
        await self.subscribe("page", self.credential, "enrolling")
        factor = NewFactor(id="totp", kind=FactorKind.TOTP)
        await self.store.second_factors.add_factors(self.account, [factor], are_first=True, session="enrolling")
        self.assertEqual(await self.claim_ids(), ["app", "page"])

    async def test_push_subscriptions_end_when_the_domain_starts_to_require_a_second_factor(self) -> None:
        await self.subscribe("page", self.credential, "without a factor")
        await self.store.second_factors.set_required("example.net", is_required=True)
        self.assertEqual(await self.claim_ids(), [SUBSCRIPTION.id, "page"])
        await self.store.second_factors.set_required("example.org", is_required=True)
        self.assertEqual(await self.claim_ids(), [])

    async def test_change_in_an_unshared_mailbox_triggers_no_push_to_other_users(self) -> None:
        bob = await self.store.accounts.create("bob@example.org", "hash", DEFAULT_MAILBOXES)
        ((inbox,),) = self.sql("SELECT id FROM mailboxes WHERE account_id = %s AND name = 'INBOX'", (bob,))
        self.sql("UPDATE push_subscriptions SET is_verified = true")
        self.sql(
            "INSERT INTO grants (mailbox_id, account_id, negative, rights) VALUES (%s, %s, false, 'lr')",
            (inbox, self.account),
        )
        await self.claim_accounts()
        self.assertIn((self.account, inbox), await self.subscriptions.list_followed(None))
        for name, expected in (("Sent", []), ("INBOX", [self.account])):
            self.sql("UPDATE mailboxes SET highest_modseq = 99 WHERE account_id = %s AND name = %s", (bob, name))
            self.assertEqual(await self.claim_accounts(), expected)
