"""The contract of `MasterStore`."""

from datetime import timedelta
from ipaddress import ip_network

from sora.core.errors import MasterExists, NoSuchMaster
from sora.storage.interfaces.masters import MasterUse, NewMaster
from tests.contract.store_cases import BlockingStoreCase

ADMIN = NewMaster(
    name="admin",
    hash="{HASH}",
    protocols=("imap", "pop3"),
    networks=(ip_network("192.0.2.0/24"), ip_network("2001:db8::/32")),
    domains=("example.org",),
)


class MastersTests(BlockingStoreCase):
    """Master users may open other accounts, and their sign-ins are recorded."""

    async def test_master_user_is_stored_together_with_its_access_restrictions(self) -> None:
        self.assertIsNone(await self.store.masters.find("admin"))
        await self.store.masters.add(ADMIN)
        found = await self.store.masters.find("admin")
        self.assertEqual((found.name, found.hash, found.protocols), ("admin", "{HASH}", ADMIN.protocols))
        self.assertEqual((found.networks, found.domains), (ADMIN.networks, ADMIN.domains))
        with self.assertRaises(MasterExists):
            await self.store.masters.add(ADMIN)
        await self.store.masters.remove("admin")
        self.assertIsNone(await self.store.masters.find("admin"))
        with self.assertRaises(NoSuchMaster):
            await self.store.masters.remove("admin")

    async def test_list_of_master_users_shows_when_each_last_logged_in(self) -> None:
        for new in (NewMaster(name="webmail", hash="x"), ADMIN):
            await self.store.masters.add(new)
        await self.store.masters.record_use(MasterUse("webmail", "a@example.org", "imap", "PLAIN", ""), keep=60.0)
        admin, webmail = await self.store.masters.list_masters()
        self.assertEqual((admin.name, admin.networks), ("admin", ("192.0.2.0/24", "2001:db8::/32")))
        self.assertEqual((admin.protocols, admin.domains, admin.last_used), (ADMIN.protocols, ADMIN.domains, None))
        self.assertEqual((webmail.name, webmail.protocols, webmail.domains), ("webmail", (), ()))
        self.assertLess(abs(webmail.last_used - webmail.created_at), timedelta(minutes=5))

    async def test_database_remembers_each_login_of_a_master_user_for_the_retention_period(self) -> None:
        uses = [MasterUse(name, f"{number}@example.org", "imap", "LOGIN", "::1") for number, name in enumerate("aba")]
        for use in uses:
            await self.store.masters.record_use(use, keep=60.0)
        self.assertEqual([past.use for past in await self.store.masters.list_uses(limit=2)], uses[:0:-1])
        self.assertEqual(
            [past.use for past in await self.store.masters.list_uses(limit=9, master="a")], [uses[2], uses[0]]
        )
        await self.store.masters.record_use(uses[1], keep=0.0)
        self.assertEqual([past.use for past in await self.store.masters.list_uses(limit=9)], [uses[1]])

    async def test_master_that_loses_its_only_domain_is_deleted_and_does_not_get_all_domains(self) -> None:
        for name, domains in ("all", ()), ("one", ("a.example",)), ("two", ("a.example", "b.example")):
            await self.store.masters.add(NewMaster(name=name, hash="x", domains=domains))
        self.assertEqual(await self.store.masters.withdraw_domain("a.example"), ["one", "two"])
        left = [(row.name, row.domains) for row in await self.store.masters.list_masters()]
        self.assertEqual(left, [("all", ()), ("two", ("b.example",))])
