"""The client's side of SCRAM."""

import base64
import hashlib
import hmac


def make_client_final(
    first: bytes, challenge: bytes, header: bytes, password: bytes = b"pencil", bound: bytes = b""
) -> bytes:
    """Return the client's final message for the server's first message."""
    nonce, salt, count = (piece[2:] for piece in challenge.split(b","))
    salted = hashlib.pbkdf2_hmac("sha256", password, base64.b64decode(salt), int(count))
    key = hmac.digest(salted, b"Client Key", "sha256")
    without = b"c=" + base64.b64encode(header + bound) + b",r=" + nonce
    signed = b",".join((first.removeprefix(header), challenge, without))
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    return without + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
