"""The contract of `CertificateStore`, including the lease for renewals."""

from datetime import timedelta

import attrs

from sora.core.errors import NoSuchCertificate
from sora.storage.interfaces.certificates import CERTIFICATES_LEASE, CertificateRow
from sora.storage.interfaces.leases import LeaseLost
from tests.contract.store_cases import BlockingStoreCase

NAME = "mail.example.org"


class CertificatesTests(BlockingStoreCase):
    """Certificates by host."""

    async def acquire_lease(self) -> int:
        turn = await self.store.leases.acquire(CERTIFICATES_LEASE, "one", seconds=60.0)
        assert turn is not None
        return turn

    async def read_certificate(self) -> CertificateRow:
        return (await self.store.certificates.list_certificates()).rows[NAME]

    async def test_cluster_lock_has_one_holder_at_a_time_and_an_increasing_fencing_token(self) -> None:
        leases = self.store.leases
        first = await leases.acquire("it", "one", seconds=60.0)
        assert first is not None
        self.assertIsNone(await leases.acquire("it", "two", seconds=60.0))
        self.assertIsNotNone(await leases.acquire("something else", "two", seconds=60.0))
        await leases.extend("it", first, seconds=90.0)
        await leases.release("it", first)
        second = await leases.acquire("it", "two", seconds=60.0)
        assert second is not None
        self.assertGreater(second, first)
        with self.assertRaises(LeaseLost):
            await leases.extend("it", first, seconds=60.0)
        await leases.release("it", first)
        await leases.extend("it", second, seconds=60.0)

    async def test_process_cannot_save_a_certificate_after_it_has_released_the_certificate_lease(self) -> None:
        certificates = self.store.certificates
        await certificates.add_hosts([NAME, "other.example.org"])
        await certificates.add_hosts([NAME])
        known = await certificates.list_certificates()
        self.assertEqual(known.rows, {name: CertificateRow(name=name) for name in (NAME, "other.example.org")})
        turn = await self.acquire_lease()
        row = CertificateRow(
            name=NAME,
            object_key="certificates/one",
            directory="https://localhost/directory",
            starts_at=known.now,
            ends_at=known.now + timedelta(days=90),
            renew_at=known.now + timedelta(days=60),
            ask_at=known.now + timedelta(hours=6),
            order_key="certificates/order",
            order_url="https://localhost/order",
            failures=2,
            retry_at=known.now + timedelta(hours=1),
            barred=True,
            trouble="no\0thing",
        )
        await certificates.save_certificate(turn, row, former_key=None)
        self.assertEqual(attrs.evolve(await self.read_certificate(), trouble=""), attrs.evolve(row, trouble=""))
        with self.assertRaises(LeaseLost):
            # An order that began without a certificate must not replace one that has come since.
            await certificates.save_certificate(turn, CertificateRow(name=NAME), former_key=None)
        await self.store.leases.release(CERTIFICATES_LEASE, turn)
        with self.assertRaises(LeaseLost):
            await certificates.save_certificate(turn, CertificateRow(name=NAME), former_key=row.object_key)
        self.assertEqual((await self.read_certificate()).object_key, "certificates/one")
        with self.assertRaises(LeaseLost):
            await certificates.save_certificate(
                await self.acquire_lease(), CertificateRow(name="nobody.example.org"), former_key=None
            )

    async def test_garbage_collection_deletes_the_objects_of_replaced_or_removed_certificates(self) -> None:
        certificates = self.store.certificates
        await certificates.replace_certificate(CertificateRow(name=NAME, object_key="one", order_key="order"))
        await certificates.save_account_key("https://localhost/", "", "account")
        keys = {"one", "order", "account"}
        self.assertEqual(await self.store.checks.find_known_keys([*keys, "none"]), keys)
        self.assertEqual(await self.collect_keys(), [])
        await certificates.replace_certificate(CertificateRow(name=NAME, object_key="two", order_key="order"))
        self.assertEqual(await self.collect_keys(), ["one"])
        await certificates.save_certificate(
            await self.acquire_lease(), CertificateRow(name=NAME, object_key="two"), former_key="two"
        )
        self.assertEqual(await self.collect_keys(), ["one", "order"])
        await certificates.remove(NAME)
        self.assertEqual(await self.collect_keys(), ["one", "order", "two"])
        with self.assertRaises(NoSuchCertificate):
            await certificates.remove(NAME)

    async def collect_keys(self) -> list[str]:
        return sorted(await self.store.bodies.collect_garbage(grace=0.0, generation=0.0, limit=100))

    async def test_manual_certificate_renewal_skips_the_retry_delay_unless_the_ca_imposed_it(self) -> None:
        certificates = self.store.certificates
        now = (await certificates.list_certificates()).now
        later = now + timedelta(days=1)
        await certificates.replace_certificate(CertificateRow(name=NAME, renew_at=later, retry_at=later))
        row = await certificates.request_renewal(NAME)
        assert row.renew_at is not None
        self.assertLess(row.renew_at, later)
        self.assertIsNone(row.retry_at)
        await certificates.replace_certificate(CertificateRow(name=NAME, renew_at=later, retry_at=later, barred=True))
        self.assertEqual((await certificates.request_renewal(NAME)).retry_at, later)
        with self.assertRaises(NoSuchCertificate):
            await certificates.request_renewal("nobody.example.org")

    async def test_saving_an_acme_account_key_replaces_the_old_one(self) -> None:
        certificates = self.store.certificates
        self.assertIsNone(await certificates.find_account_key("https://localhost/", "me"))
        await certificates.save_account_key("https://localhost/", "me", "one")
        await certificates.save_account_key("https://localhost/", "me", "two")
        await certificates.save_account_key("https://localhost/", "other", "three")
        self.assertEqual(await certificates.find_account_key("https://localhost/", "me"), "two")

    async def test_acme_challenge_response_is_stored_until_it_is_withdrawn(self) -> None:
        certificates = self.store.certificates
        await certificates.publish_answer("token", NAME, "token.digest")
        await certificates.publish_answer("token", NAME, "token.digest")
        self.assertEqual(await certificates.find_answer("token"), "token.digest")
        self.assertEqual(await certificates.list_answers(), {NAME: "token.digest"})
        await certificates.withdraw_answer("token")
        self.assertIsNone(await certificates.find_answer("token"))
