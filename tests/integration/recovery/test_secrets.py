"""The object store has no secret in the clear, and passwords return only with a backup or a key of the operator."""

from sora.core.accounts.password_marker import make_marker
from sora.recovery.errors import BackupFailed
from sora.recovery.journal import content, names
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from sora.storage.seal import SealingKeyMissing
from tests.integration.recovery.installation import ANN, BACKUP_KEY, BOB, HASH, SEALING_KEY, InstallationCase
from tests.support.long import long_test

CARL = "carl@example.org"
SECRET = "very secret"


class SecretCase(InstallationCase):
    """Bob and Carl are persons of a user directory, and Bob has a second factor."""

    async def add_secrets(self) -> None:
        bob = await self.create_account(BOB, make_marker("bob", SECRET))
        await self.create_account(CARL, make_marker("carl", SECRET))
        factor = NewFactor(id=SECRET, kind=FactorKind.TOTP, data=SECRET)
        await self.store.second_factors.add_factors(bob, [factor], are_first=True)
        await self.store.second_factors.read_key(bob, SECRET.encode())
        self.sql("INSERT INTO api_keys (name, hash, access) VALUES ('panel', %s, 'read')", (SECRET,))
        await self.write_journal()

    def read_secrets(self) -> list[object]:
        tables = ("secrets", "second_factors", "second_factor_keys", "api_keys")
        rows = [self.sql(f"SELECT t::text FROM {table} AS t ORDER BY 1") for table in tables]  # noqa: S608
        return [*rows, self.sql("SELECT value::text FROM keys WHERE name = 'scram salts'")]

    async def assert_secrets_return(self) -> None:
        await self.add_secrets()
        before = self.read_secrets()
        await self.lose_database()
        await self.restore()
        self.assertEqual(self.read_secrets(), before)


class BackupKeyTests(SecretCase):
    async def test_no_object_has_a_secret_in_the_clear(self) -> None:
        await self.add_secrets()
        await self.write_base()
        objects = await self.read_objects()
        clear = b"".join(
            data if key.startswith(names.KEYS_PREFIX) else b"".join(one.data for one in content.decode_blocks(data))
            for key, data in objects.items()
        )
        self.assertIn(CARL.encode(), clear)
        for secret in (HASH.encode(), SECRET.encode(), await self.store.accounts.read_salt_key()):
            self.assertNotIn(secret, clear)

    @long_test
    async def test_key_of_the_backups_opens_the_secrets(self) -> None:
        await self.assert_secrets_return()

    @long_test
    async def test_another_key_opens_nothing(self) -> None:
        await self.lose_database()
        self.settings = BACKUP_KEY.replace("07", "08")
        await self.restore()
        self.assertIsNone(await self.read_password())


class SealingKeyTests(SecretCase):
    settings = SEALING_KEY

    @long_test
    async def test_sealing_key_opens_the_secrets_and_no_object_reveals_an_address(self) -> None:
        await self.assert_secrets_return()
        for key, data in (await self.read_objects()).items():
            self.assertNotIn(ANN.encode(), data, key)
            self.assertNotIn(b"\x28\xb5\x2f\xfd", data[:4], key)

    @long_test
    async def test_segment_that_was_changed_without_the_key_is_refused(self) -> None:
        await self.store.accounts.add_alias(self.ann, CARL)
        await self.write_journal()
        key = (await self.list_journal()).head.key
        await self.stored.put(key, content.encode_entry(*content.decode_entry(key, await self.objects.get(key)), b"?"))
        await self.lose_database()
        with self.assertRaisesRegex(BackupFailed, "wrong signature"):
            await self.import_objects()

    @long_test
    async def test_journal_that_no_sealing_key_vouches_for_is_loaded_only_on_request(self) -> None:
        await self.stored.delete(await self.list_keys(names.KEYS_PREFIX))
        await self.lose_database()
        with self.assertRaisesRegex(BackupFailed, "somebody else has written it.*--accept-missing-parts"):
            await self.import_objects()
        await self.import_objects(accepts_missing_parts=True)
        self.assertIsNone(await self.read_password())

    @long_test
    async def test_missing_sealing_key_is_named_and_nothing_counts_as_damaged(self) -> None:
        await self.lose_database()
        self.settings = ""
        for chosen in ({}, {"accepts_missing_parts": True}):
            with self.assertRaisesRegex(SealingKeyMissing, "storage.sealing.keys"):
                await self.import_objects(**chosen)
        self.assertEqual(await self.store.accounts.list_accounts(), [])


@long_test
class KeylessTests(SecretCase):
    settings = ""

    async def test_any_backup_opens_later_secrets(self) -> None:
        await self.back_up()
        await self.assert_secrets_return()

    async def test_without_a_key_only_persons_of_the_directory_without_a_second_factor_can_sign_in(self) -> None:
        await self.add_secrets()
        await self.lose_database()
        total = await self.import_objects()
        self.assertIn("nobody has a password", str(total.notices))
        self.assertEqual(self.sql("SELECT hash FROM secrets"), [(make_marker("carl", ""),)])
        self.assertEqual(self.sql("SELECT 1 FROM second_factors UNION SELECT 1 FROM api_keys"), [])
        self.assert_mail("ann inbox old")
