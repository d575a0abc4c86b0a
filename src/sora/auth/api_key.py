"""The format of the HTTP API's keys, and the hash that is stored of a key."""

import hashlib
import re
import secrets
from typing import Final

KEY_PREFIX: Final = "sora_"
"""The prefix of keys, by which a leaked key can be recognised."""
KEY_NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,63}\Z")


def hash_key(secret: str) -> bytes:
    """Return the hash that is stored of a key. A fast hash is enough, because keys are long and random."""
    return hashlib.sha256(secret.encode("utf-8", "surrogatepass")).digest()


EXAMPLE_KEY_WARNING: Final = (
    "is a published example, so it works only from this host: make one with `openssl rand -hex 32`"
)
_EXAMPLE_KEY: Final = re.compile(r"your-[a-z-]*key(-here)?|change-?me", re.I)


def generate_key() -> str:
    """Return a new random key."""
    return KEY_PREFIX + secrets.token_urlsafe(32)


def is_example_key(key: str) -> bool:
    """Tell whether a key is a placeholder from a published example, such as `your-secure-api-key-here`."""
    return _EXAMPLE_KEY.fullmatch(key.strip()) is not None
