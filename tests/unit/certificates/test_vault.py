"""Private keys in the object store, while the operator switches its sealing on, off and to other keys."""

from pathlib import Path

from twisted.internet import reactor
from twisted.trial import unittest

from sora.app.wiring.objects import open_objects
from sora.certificates.vault import PrivateKeyVault
from sora.config.load import parse_configuration
from sora.core.errors import ObjectStoreUnavailable
from tests.support.blocking_store import BlockingStore

KEYS = {"first": "11" * 32, "second": "22" * 32}


class SealingTests(unittest.TestCase):
    """A vault whose object store is opened with one configuration after another."""

    def setUp(self) -> None:
        self.state = Path(self.mktemp())
        self.accounts = BlockingStore(reactor).accounts

    def vault(self, active: str = "", *keys: str, enabled: bool = True) -> PrivateKeyVault:
        """Open the vault as a server does whose configuration names these sealing keys."""
        known = ", ".join(f'{name} = "{KEYS[name]}"' for name in keys)
        sealing = f'[storage.sealing]\nenabled = {str(enabled).lower()}\nactive = "{active}"\nkeys = {{ {known} }}\n'
        configuration = parse_configuration(sealing if keys else "").with_state_directory(self.state)
        return PrivateKeyVault(open_objects(configuration, reactor, []), self.accounts)

    async def test_unencrypted_certificate_key_stays_readable_after_encryption_is_enabled(self) -> None:
        key = await self.vault().put({"key": "secret"})
        self.assertEqual(await self.vault("first", "first").get(key), {"key": "secret"})

    async def test_encrypted_certificate_key_stays_readable_after_encryption_is_disabled(self) -> None:
        key = await self.vault("first", "first").put({"key": "secret"})
        self.assertEqual(await self.vault("first", "first").get(key), {"key": "secret"})
        self.assertEqual(await self.vault("first", "first", enabled=False).get(key), {"key": "secret"})

    async def test_enabling_encryption_keeps_the_existing_private_keys_of_certificates_readable(self) -> None:
        key = await self.vault("first", "first", enabled=False).put({"key": "secret"})
        for vault in (self.vault(), self.vault("first", "first"), self.vault("first", "first", enabled=False)):
            self.assertEqual(await vault.get(key), {"key": "secret"})

    async def test_tls_private_key_stays_readable_after_the_encryption_key_is_rotated(self) -> None:
        key = await self.vault("first", "first").put({"key": "secret"})
        self.assertEqual(await self.vault("second", "first", "second").get(key), {"key": "secret"})

    async def test_stored_tls_private_key_cannot_be_read_with_the_wrong_encryption_key(self) -> None:
        key = await self.vault("first", "first").put({"key": "secret"})
        with self.assertRaisesRegex(ObjectStoreUnavailable, "which is not in"):
            await self.vault("second", "second").get(key)
