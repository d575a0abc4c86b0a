"""Stores private keys in the object store, encrypted with a key that is only in the database.

Access to the bucket or to the database alone does not reveal the private keys. No setting is needed.
"""

import json
import secrets
from hmac import digest
from typing import Final

from twisted.logger import Logger

from sora.core.errors import Corrupt
from sora.storage.interfaces.accounts import SignInStore
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.seal import KeyRing, open_sealed_object, seal_object

VAULT_PREFIX: Final = "certificates/"
"""The prefix of the keys of these objects."""


def make_vault_ring(salt_key: bytes) -> KeyRing:
    """Return the key of these objects, derived from the secret of a database."""
    return KeyRing([digest(salt_key, b"keys of certificates", "sha256")])


class PrivateKeyVault:
    """Stores encrypted objects, each with a few texts by name."""

    log = Logger()

    def __init__(self, objects: ObjectStore, accounts: SignInStore) -> None:
        """`accounts` provides the secret that all processes with the same database share."""
        self._objects = objects
        self._accounts = accounts

    async def put(self, content: dict[str, str]) -> str:
        """Store texts in a new object, and return its key."""
        key = VAULT_PREFIX + secrets.token_hex(16)
        await self._objects.put(key, seal_object(await self._load_key_ring(), key, json.dumps(content).encode()))
        return key

    async def get(self, key: str) -> dict[str, str] | None:
        """Return the texts of an object; None if it is missing or damaged."""
        try:
            data = await self._objects.get(key)
            opened = None if data is None else open_sealed_object(await self._load_key_ring(), key, data)
        except Corrupt as error:
            self.log.error("the object {key} is given up: {why}", event="certificate-damaged", key=key, why=str(error))
            return None
        texts: dict[str, str] | None = None if opened is None else json.loads(opened)
        return texts

    async def _load_key_ring(self) -> KeyRing:
        # `import-s3` replaces the secret while the server runs.
        return make_vault_ring(await self._accounts.read_salt_key())
