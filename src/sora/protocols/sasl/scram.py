"""SCRAM-SHA-256: proof of a password without sending it (RFC 5802, RFC 7677)."""

import base64
import binascii
import hashlib
import hmac
import re
import secrets
import stringprep
import unicodedata
from typing import Final

import attrs

from sora.protocols.sasl.steps import ProvenEvidence, SaslChallenge, SaslError, SaslLookup, Step, decode_name

DEFAULT_ITERATIONS: Final = 4_096
"""RFC 7677 4 requires at least this many; the time of a sign-in grows with them."""
ITERATIONS_MAX: Final = 10_000_000
NONCE_MAX: Final = 1_000
SCHEME: Final = "{SCRAM-SHA-256}"
_GS2_HEADER: Final = re.compile(rb"(?:(n)|(y)|p=([A-Za-z0-9.-]+)),(?:a=([^,]*))?,")
_CLIENT_FIRST: Final = re.compile(rb"(?:m=[^,]*,)?n=([^,]*),r=([!-+\--~]+)(?:,.*)?\Z", re.S)
_CLIENT_FINAL: Final = re.compile(rb"(c=([A-Za-z0-9+/=]+),r=([!-+\--~]+)(?:,[^,]*)*?),p=([A-Za-z0-9+/=]+)\Z", re.S)


@attrs.frozen
class ScramKeys:
    """The stored keys of a password; finding the password from them requires guessing."""

    salt: bytes
    iterations: int
    stored_key: bytes = attrs.field(repr=False)
    server_key: bytes = attrs.field(repr=False)

    def __str__(self) -> str:
        """Return the keys as Dovecot writes them after `{SCRAM-SHA-256}`."""
        pieces = (self.salt, self.stored_key, self.server_key)
        return ",".join([str(self.iterations), *(base64.b64encode(piece).decode() for piece in pieces)])


def parse_keys(text: str) -> ScramKeys:
    """Parse the text that `str(ScramKeys)` returns. Raises `ValueError`."""
    iterations, salt, stored_key, server_key = (text.partition("}")[2] or text).split(",")
    decoded = [base64.b64decode(piece, validate=True) for piece in (salt, stored_key, server_key)]
    if not 1 <= int(iterations) <= ITERATIONS_MAX or any(len(piece) != 32 for piece in decoded[1:]):
        raise ValueError("the SCRAM-SHA-256 keys are malformed")
    return ScramKeys(decoded[0], int(iterations), decoded[1], decoded[2])


def prepare_password(password: bytes) -> bytes:
    """Return a password after SASLprep (RFC 4013), or unchanged if SASLprep refuses it."""
    try:
        text = password.decode("utf-8")
    except UnicodeDecodeError:
        return password
    if text.isascii():
        return password
    mapped = "".join(
        " " if stringprep.in_table_c12(character) else character
        for character in text
        if not stringprep.in_table_b1(character)
    )
    normal = unicodedata.normalize("NFKC", mapped)
    refused = (
        stringprep.in_table_c12,
        stringprep.in_table_c21_c22,
        stringprep.in_table_c3,
        stringprep.in_table_c4,
        stringprep.in_table_c5,
        stringprep.in_table_c6,
        stringprep.in_table_c7,
        stringprep.in_table_c8,
        stringprep.in_table_c9,
    )
    return password if any(test(character) for character in normal for test in refused) else normal.encode()


def make_keys(password: bytes, *, salt: bytes | None = None, iterations: int = DEFAULT_ITERATIONS) -> ScramKeys:
    """Return the keys of a password; takes milliseconds."""
    salt = salt or secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", prepare_password(password), salt, iterations)
    client_key = _compute_hmac(salted, b"Client Key")
    return ScramKeys(salt, iterations, hashlib.sha256(client_key).digest(), _compute_hmac(salted, b"Server Key"))


def make_stored_keys(password: bytes, iterations: int, *, salt: bytes | None = None) -> str:
    """Return the text that the database stores for a password, with its scheme; takes milliseconds."""
    return f"{SCHEME}{make_keys(password, salt=salt, iterations=iterations)}"


def _is_proof(proof: bytes, signed: bytes, stored_key: bytes) -> bool:
    """Return whether a proof was made with the password of a key (RFC 5802 3)."""
    client_key = bytes(a ^ b for a, b in zip(proof, _compute_hmac(stored_key, signed), strict=True))
    return hmac.compare_digest(hashlib.sha256(client_key).digest(), stored_key)


def _compute_hmac(key: bytes, data: bytes) -> bytes:
    return hmac.digest(key, data, "sha256")


class ScramMechanism:
    """The server's side. After a `SaslLookup`, `provide_keys` continues the exchange."""

    def __init__(self) -> None:
        self._nonce = b""
        self._header = b""
        self._client_first = b""
        self._server_first = b""
        self._names = ("", "")
        self._keys: ScramKeys | None = None

    def handle_message(self, message: bytes | None) -> Step:
        """Process the client's first or final message. Raises `SaslError`."""
        if message is None:
            return SaslChallenge()
        return self._handle_final(message) if self._nonce else self._handle_first(message)

    def _handle_first(self, message: bytes) -> Step:
        head = _GS2_HEADER.match(message)
        if head is None:
            raise SaslError("the first SCRAM message is malformed")
        if head[3] is not None:
            raise SaslError("channel binding is not offered")
        bare = _CLIENT_FIRST.match(message, head.end())
        if bare is None or message[head.end() : head.end() + 2] == b"m=" or len(bare[2]) > NONCE_MAX:
            raise SaslError("the first SCRAM message is malformed")
        self._header, self._client_first = message[: head.end()], message[head.end() :]
        self._names = _parse_saslname(head[4] or b""), _parse_saslname(bare[1])
        if not self._names[1]:
            raise SaslError("the user name is empty")
        self._nonce = bare[2] + secrets.token_urlsafe(24).encode()
        return SaslLookup(self._names[1])

    def provide_keys(self, keys: ScramKeys) -> SaslChallenge:
        """Continue with the keys of the name; for an unknown name, with invented ones."""
        self._keys = keys
        self._server_first = b"r=%b,s=%b,i=%d" % (self._nonce, base64.b64encode(keys.salt), keys.iterations)
        return SaslChallenge(self._server_first)

    def _handle_final(self, message: bytes) -> Step:
        match, keys = _CLIENT_FINAL.match(message), self._keys
        if match is None or keys is None:
            raise SaslError("the final SCRAM message is malformed")
        try:
            binding, proof = base64.b64decode(match[2], validate=True), base64.b64decode(match[4], validate=True)
        except binascii.Error:
            raise SaslError("the final SCRAM message is malformed") from None
        if binding != self._header:
            raise SaslError("the channel binding does not match")
        if not hmac.compare_digest(match[3], self._nonce) or len(proof) != 32:
            raise SaslError("the final SCRAM message has a wrong nonce, or a proof of the wrong length")
        signed = b",".join((self._client_first, self._server_first, match[1]))
        if not _is_proof(proof, signed, keys.stored_key):
            raise WrongProof(proof, signed)
        final = b"v=" + base64.b64encode(_compute_hmac(keys.server_key, signed))
        return ProvenEvidence(authorization=self._names[0], authentication=self._names[1], final=final)


class WrongProof(SaslError):
    """The client does not know the password."""

    def __init__(self, proof: bytes, signed: bytes) -> None:
        """`signed` is the text of the exchange for which the proof was made."""
        super().__init__("the name or the password is wrong")
        self._proof = proof
        self._signed = signed

    def is_for_keys(self, other: ScramKeys) -> bool:
        """Return whether the proof matches another password's keys with the same salt and iterations.

        Nothing else can be learnt from a wrong proof, because two proofs of the same password differ.
        """
        return _is_proof(self._proof, self._signed, other.stored_key)


def _parse_saslname(octets: bytes) -> str:
    """Parse a name in which `=2C` and `=3D` stand for a comma and an equals sign (RFC 5802 5.1)."""
    if re.search(rb"=(?!2C|3D)", octets):
        raise SaslError("the name is malformed")
    return decode_name(octets.replace(b"=2C", b",").replace(b"=3D", b"="), "name")
