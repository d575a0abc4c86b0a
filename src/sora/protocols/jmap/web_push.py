"""Web Push: encrypted messages (RFC 8291), the sender's signature (RFC 8292), and the permitted push services."""

import os
from base64 import urlsafe_b64decode
from hmac import digest
from typing import Final
from urllib.parse import urlsplit

import attrs
import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from sora.core.formats.encoding import encode_base64url

PAYLOAD_MAX: Final = 3_993
"""Octets of a message; push services need not take more of an encrypted one (RFC 8291 4)."""
SIGNATURE_LIFETIME: Final = 12 * 3_600
"""Seconds for which a signature is valid; at most a day (RFC 8292 2)."""
URL_MAX: Final = 2_000
HTTPS: Final = 443
_RECORD_SIZE: Final = 4_096
_SALT_SIZE: Final = 16
_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551


def decode_base64url(text: str) -> bytes:
    """Return the octets of base64url, with or without padding. Raises `ValueError`."""
    if not text.isascii() or not text.rstrip("=").replace("-", "").replace("_", "").isalnum():
        raise ValueError("is not base64url")
    return urlsafe_b64decode(text.rstrip("=") + "=" * (-len(text.rstrip("=")) % 4))


def _write_point(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)


def read_client_key(data: bytes) -> ec.EllipticCurvePublicKey:
    """Return the public key of a client. Raises `ValueError`."""
    return ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), data)


def encrypt_message(
    payload: bytes,
    client_key: bytes,
    secret: bytes,
    *,
    own_key: ec.EllipticCurvePrivateKey | None = None,
    salt: bytes = b"",
) -> bytes:
    """Return a message that only the client can read, with the content coding aes128gcm.

    `client_key` and `secret` are those of the subscription. Only tests choose `own_key` and `salt`.
    """
    own_key, salt = own_key or ec.generate_private_key(ec.SECP256R1()), salt or os.urandom(_SALT_SIZE)
    own_point = _write_point(own_key.public_key())
    shared = digest(secret, own_key.exchange(ec.ECDH(), read_client_key(client_key)), "sha256")
    material = digest(shared, b"WebPush: info\0" + client_key + own_point + b"\x01", "sha256")
    derived = digest(salt, material, "sha256")
    key = digest(derived, b"Content-Encoding: aes128gcm\0\x01", "sha256")[:16]
    nonce = digest(derived, b"Content-Encoding: nonce\0\x01", "sha256")[:12]
    head = salt + _RECORD_SIZE.to_bytes(4) + bytes([len(own_point)]) + own_point
    # The last octet marks the last record.
    return head + AESGCM(key).encrypt(nonce, payload + b"\x02", None)


class ApplicationServerKey:
    """The key by which push services recognise the sender of messages."""

    def __init__(self, secret: bytes) -> None:
        """The key follows from the `secret` of 32 octets, so that all nodes have the same."""
        number = int.from_bytes(secret) % (_P256_ORDER - 1) + 1
        self._key = ec.derive_private_key(number, ec.SECP256R1())
        self.public_key = encode_base64url(_write_point(self._key.public_key()))
        """The key in the form that the session and browsers use."""

    def make_authorization(self, url: str, *, contact: str, now: float) -> str:
        """Return the value of the Authorization field for a push service; `contact` is a URL such as `mailto:`."""
        parts = urlsplit(url)
        claims = {"aud": f"{parts.scheme}://{parts.netloc}", "exp": int(now) + SIGNATURE_LIFETIME, "sub": contact}
        return f"vapid t={jwt.encode(claims, self._key, 'ES256')}, k={self.public_key}"


@attrs.frozen
class PushDestinations:
    """The push services to which the server may send."""

    allowed_hosts: frozenset[str] = frozenset()
    """Hosts, or hosts with a port. Empty: all hosts with public addresses, on port 443."""

    def is_trusted(self, host: str, port: int) -> bool:
        """Tell whether the operator has named a host, which then may have a private address."""
        return f"{host}:{port}" in self.allowed_hosts or (port == HTTPS and host in self.allowed_hosts)

    def find_complaint(self, url: str) -> str | None:
        """Return why nothing is sent to a URL; None if it can be used."""
        try:
            parts = urlsplit(url)
            host, port = parts.hostname or "", parts.port or HTTPS
        except ValueError:
            return "is not a URL"
        if parts.scheme != "https" or not host or parts.username is not None or len(url) > URL_MAX:
            return "is not a URL that begins with https:// and has no user name"
        if not (url.isascii() and url.isprintable()) or " " in url:
            return "has characters that a URL cannot have"
        if self.is_trusted(host, port):
            return None
        if self.allowed_hosts:
            return "names a host that this server does not send to"
        return None if port == HTTPS else f"must use port {HTTPS}"
