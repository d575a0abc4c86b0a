"""The key with which the journal encrypts passwords and other secrets. The object store has none of them in the clear.

The key is derived from a secret of the database, which every backup has. For a restore without a backup, the object
store has copies of it that are encrypted with the sealing key and with `backup.key`, if the operator has such keys.
"""

from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from contextlib import suppress
from hmac import digest
from typing import Final

from sora.config.model import Configuration
from sora.config.secret import decode_key
from sora.core.errors import ConfigurationInvalid, Corrupt
from sora.recovery.journal.names import KEYS_PREFIX
from sora.storage.interfaces.objects import ObjectStore
from sora.storage.seal import KeyRing, SealingKeyMissing, open_sealed_object, seal_object

SEALED_ROWS_NAME: Final = "secret rows of the journal"


def derive_secret_key(salt_key: bytes) -> bytes:
    """Return the key of the secret rows of the database that has `salt_key` in its table `keys`."""
    return digest(salt_key, SEALED_ROWS_NAME.encode(), "sha256")


def name_key(key: bytes) -> str:
    """Return the id of a key, which reveals nothing of it."""
    return KeyRing([key]).sealing_key_id.hex()


def list_operator_keys(configuration: Configuration) -> list[bytes]:
    """Return the sealing keys and the key of the backups, as far as this process can read them."""
    keys: list[bytes] = []
    with suppress(ConfigurationInvalid):
        configuration.require_references("storage")
        keys += configuration.storage.sealing.decode_keys().values()
    with suppress(ConfigurationInvalid):
        configuration.require_references("backup")
        keys += [] if configuration.backup.key is None else [decode_key(configuration.backup.key)]
    return keys


async def store_secret_key(objects: ObjectStore, key: bytes, operator_keys: Iterable[bytes]) -> None:
    """Store a copy of a key for each key of the operator, unless it exists."""
    for wrapper in operator_keys:
        name = f"{KEYS_PREFIX}{name_key(key)}-{name_key(wrapper)}"
        if await objects.read_size(name) is None:
            await objects.put(name, b64encode(seal_object(KeyRing([wrapper]), name, key)))


async def find_secret_key(
    objects: ObjectStore, id: str, *, salt_keys: Iterable[bytes], operator_keys: Sequence[bytes]
) -> bytes | None:
    """Return the key with an id, from one of some databases or from its copies; None if none of these has it."""
    for key in map(derive_secret_key, salt_keys):
        if name_key(key) == id:
            return key
    for wrapper in operator_keys:
        name = f"{KEYS_PREFIX}{id}-{name_key(wrapper)}"
        with suppress(Corrupt, SealingKeyMissing, ValueError):
            if (data := await objects.get(name)) is not None:
                return open_sealed_object(KeyRing([wrapper]), name, b64decode(data))
    return None
