"""The simple SASL mechanisms: PLAIN, LOGIN, EXTERNAL, OAUTHBEARER and XOAUTH2."""

import json
import re
from typing import Final

from sora.protocols.sasl.steps import (
    CertificateEvidence,
    PasswordEvidence,
    SaslChallenge,
    SaslError,
    Step,
    TokenEvidence,
    check_password,
    decode_name,
)

_PAIR: Final = re.compile(rb"(?<![A-Za-z])([A-Za-z]++)=([^\x01]*+)")
_BEARER: Final = re.compile(r"Bearer[ ]+([A-Za-z0-9._~+/-]+=*)\Z", re.I)
TOKEN_MAX: Final = 16_384
"""Maximum length of a token in octets; those of large providers have some four thousand."""


class PlainMechanism:
    """PLAIN (RFC 4616): `[authzid] NUL authcid NUL passwd` in one message."""

    def handle_message(self, message: bytes | None) -> Step:
        """Request the only message, or parse it."""
        return SaslChallenge() if message is None else plain(message)


def plain(message: bytes) -> PasswordEvidence:
    """Parse a PLAIN message. Raises `SaslError`."""
    parts = message.split(b"\0", 3)
    if len(parts) != 3:
        raise SaslError("the PLAIN message is malformed: expected three fields, separated by NUL")
    authorization, authentication, password = parts
    if not authentication:
        raise SaslError("the user name is empty")
    return PasswordEvidence(
        authorization=decode_name(authorization, "authorization name"),
        authentication=decode_name(authentication, "name"),
        password=check_password(password),
    )


class LoginMechanism:
    """LOGIN, which Outlook uses: the name, then the password (draft-murchison-sasl-login)."""

    def __init__(self) -> None:
        self._name: str | None = None

    def handle_message(self, message: bytes | None) -> Step:
        """Ask for the name, then for the password."""
        if message is None:
            return SaslChallenge(b"Username:")
        if self._name is None:
            self._name = decode_name(message, "name")
            if not self._name:
                raise SaslError("the user name is empty")
            return SaslChallenge(b"Password:")
        return PasswordEvidence(authentication=self._name, password=check_password(message))


class ExternalMechanism:
    """EXTERNAL (RFC 4422 A): the client has a certificate, and may name the wanted account."""

    def handle_message(self, message: bytes | None) -> Step:
        """Request the only message, or parse it."""
        return (
            SaslChallenge()
            if message is None
            else CertificateEvidence(authorization=decode_name(message, "authorization name"))
        )


class OAuthBearerMechanism:
    """OAUTHBEARER (RFC 7628)."""

    def handle_message(self, message: bytes | None) -> Step:
        """Request the only message, or parse it."""
        if message is None:
            return SaslChallenge()
        header, _, rest = message.partition(b"\x01")
        match = re.match(rb"(?:n|y),(?:a=([^,]*))?,\Z", header)
        if match is None:
            raise SaslError("the OAUTHBEARER message is malformed")
        name = (match[1] or b"").replace(b"=2C", b",").replace(b"=3D", b"=")
        return _parse_token(name, rest)


class XOAuth2Mechanism:
    """XOAUTH2, as clients of Google and Microsoft send it."""

    def handle_message(self, message: bytes | None) -> Step:
        """Request the only message, or parse it."""
        if message is None:
            return SaslChallenge()
        match = re.match(rb"user=([^\x01]*)\x01", message)
        if match is None:
            raise SaslError("the XOAUTH2 message is malformed")
        return _parse_token(match[1], message[match.end() :])


def format_token_refusal(mechanism: str, *, scope: str = "", configuration_url: str = "") -> bytes:
    """Return the challenge that tells why a token is refused; the client's answer to it has no meaning.

    RFC 7628 3.2.2; XOAUTH2 follows Google: Thunderbird for Android gets a new token only after status 400.
    """
    if mechanism == "XOAUTH2":
        members = {"status": "400", "schemes": "Bearer", "scope": scope}
    else:
        members = {"status": "invalid_token", "scope": scope, "openid-configuration": configuration_url}
    return json.dumps({key: value for key, value in members.items() if value}).encode()


def _parse_token(name: bytes, pairs: bytes) -> TokenEvidence:
    values = {match[1].lower(): match[2] for match in _PAIR.finditer(pairs)}
    authorization = values.get(b"auth", b"")
    match = _BEARER.match(authorization.decode("ascii", "replace")) if len(authorization) <= TOKEN_MAX else None
    if match is None:
        raise SaslError("a bearer token is expected")
    whose = decode_name(name, "name")
    return TokenEvidence(authorization=whose, authentication=whose, token=match[1])
