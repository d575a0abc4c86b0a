"""Verifies the answers of passkeys (WebAuthn). The library is slow to import, so call the verifiers in a thread."""

import json
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlsplit

import attrs

from sora.core.formats.encoding import encode_base64url

ALGORITHMS: Final = (-8, -7, -257)
"""EdDSA, ES256 and RS256, by their numbers in COSE."""


class PasskeyRefused(Exception):
    """The answer of a passkey is not valid; the text is for the log."""


@attrs.frozen
class StoredPasskey:
    """The public part of a passkey."""

    host: str
    """The host name of the pages that can use it."""
    public_key: str
    """In hexadecimal digits."""
    sign_count: int

    @classmethod
    def parse(cls, data: str) -> StoredPasskey:
        """Return the passkey that `format` has written."""
        return cls(**json.loads(data))

    def format(self) -> str:
        """Return the text to store."""
        return json.dumps(attrs.asdict(self))


def find_host(origin: str) -> str:
    """Return the host name of an origin, which is the id of the relying party."""
    return urlsplit(origin).hostname or ""


def verify_new_passkey(answer: Mapping[str, Any], challenge: bytes, origin: str) -> tuple[str, StoredPasskey]:
    """Return the id and the public part of a passkey that a browser has created. Raises `PasskeyRefused`."""
    import webauthn

    host = find_host(origin)
    try:
        created = webauthn.verify_registration_response(
            credential=dict(answer), expected_challenge=challenge, expected_rp_id=host, expected_origin=origin
        )
    except Exception as error:  # noqa: BLE001  for malformed input, the library also passes on the errors of its parsers
        raise PasskeyRefused(type(error).__name__) from None
    passkey = StoredPasskey(host, created.credential_public_key.hex(), created.sign_count)
    return encode_base64url(created.credential_id), passkey


def verify_passkey(answer: Mapping[str, Any], challenge: bytes, origin: str, passkey: StoredPasskey) -> StoredPasskey:
    """Return a passkey with its new count, if it has signed the challenge. Raises `PasskeyRefused`."""
    import webauthn

    if find_host(origin) != passkey.host:
        raise PasskeyRefused("the passkey is for another host")
    try:
        verified = webauthn.verify_authentication_response(
            credential=dict(answer),
            expected_challenge=challenge,
            expected_rp_id=passkey.host,
            expected_origin=origin,
            credential_public_key=bytes.fromhex(passkey.public_key),
            credential_current_sign_count=passkey.sign_count,
        )
    except Exception as error:  # noqa: BLE001  for malformed input, the library also passes on the errors of its parsers
        raise PasskeyRefused(type(error).__name__) from None
    return attrs.evolve(passkey, sign_count=verified.new_sign_count)
