"""The steps of a SASL exchange, independent of the mechanism (RFC 4422).

The caller passes messages between the client and a `SaslMechanism`, and acts on each step. It sends a `SaslChallenge`,
finds stored keys for a `SaslLookup`, or verifies a `SaslEvidence`. A malformed message raises `SaslError`, whose text
may be shown to the client, because it never repeats the message.
"""

from typing import Protocol

import attrs

from sora.core import limits
from sora.core.addressing import address


class SaslError(Exception):
    """The client's message is malformed or proves nothing; the exchange has failed."""


class SaslCancelled(SaslError):
    """The client has cancelled the exchange with `*` (RFC 4422 3, RFC 3501 6.2.2)."""


@attrs.frozen
class SaslChallenge:
    """The next challenge for the client, before base64."""

    data: bytes = b""


@attrs.frozen
class SaslLookup:
    """The mechanism needs the stored keys of a name to continue."""

    name: str


@attrs.frozen(kw_only=True)
class SaslEvidence:
    """The identity that the client claims."""

    authorization: str = ""
    """The account to act for; empty: one's own."""
    authentication: str = ""
    """The name whose password, token or certificate it is."""

    @property
    def acts_for_another(self) -> bool:
        """Whether the client wants to act for another account."""
        return bool(self.authorization) and self.authorization != self.authentication


@attrs.frozen(kw_only=True)
class PasswordEvidence(SaslEvidence):
    """A password that must still be verified."""

    password: bytes = attrs.field(repr=False)


@attrs.frozen(kw_only=True)
class TokenEvidence(SaslEvidence):
    """A bearer token that must still be verified (RFC 7628)."""

    token: str = attrs.field(repr=False)


@attrs.frozen(kw_only=True)
class CertificateEvidence(SaslEvidence):
    """The client refers to its TLS certificate (RFC 4422 A)."""


@attrs.frozen(kw_only=True)
class ProvenEvidence(SaslEvidence):
    """The client has proven to know the password; `final` is the server's proof for the client."""

    final: bytes = b""


Step = SaslChallenge | SaslLookup | PasswordEvidence | TokenEvidence | CertificateEvidence | ProvenEvidence


class SaslMechanism(Protocol):
    """The server's side of one mechanism."""

    def handle_message(self, message: bytes | None) -> Step:
        """Process the client's next message, None before the first. Raises `SaslError`."""


def decode_name(octets: bytes, what: str) -> str:
    """Decode a name. Raises `SaslError`."""
    if len(octets) > address.ADDRESS_MAX:
        raise SaslError(f"the {what} is too long")
    if b"\0" in octets:
        raise SaslError(f"the {what} has a NUL")
    try:
        return octets.decode("utf-8")
    except UnicodeDecodeError:
        raise SaslError(f"the {what} is not UTF-8") from None


def check_password(octets: bytes) -> bytes:
    """Check a password; it stays octets, because hashes are made of what clients really send. Raises `SaslError`."""
    if not octets:
        raise SaslError("the password is empty")
    if len(octets) > limits.PASSWORD_MAX:
        raise SaslError("the password is too long")
    return octets
