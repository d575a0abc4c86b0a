"""DKIM signatures, compared with the key in the DNS."""

import base64
from email import message_from_string

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.hashes import SHA256
from twisted.trial import unittest

from sora.host.checks.dkim_signature import SIGNATURE_FIELD, is_signed_with

TAGS = "v=1; a=rsa-sha256; c=relaxed/simple; d=example.org; s=one; h=from:subject:subject; bh=AA=="
RELAXED = f"from:a@example.org\r\nsubject:two words\r\ndkim-signature:{TAGS}; b="
"""What is signed (RFC 6376 3.7): the last Subject first, of which there is only one."""


def make_key() -> tuple[rsa.RSAPrivateKey, str]:
    key = rsa.generate_private_key(65537, 2048)
    public = key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return key, f"v=DKIM1; k=rsa; p={base64.b64encode(public).decode()}"


class SignatureTests(unittest.SynchronousTestCase):
    def test_dkim_signature_verifies_only_with_the_matching_public_key(self) -> None:
        key, record = make_key()
        value = base64.b64encode(key.sign(RELAXED.encode(), PKCS1v15(), SHA256())).decode()
        message = message_from_string(
            f"Received: x\r\nDKIM-Signature: {TAGS};\r\n b={value[:60]}\r\n {value[60:]}\r\n"
            "From:  a@example.org\r\nSubject: two\r\n\twords\r\n\r\nText\r\n"
        )
        signature = message[SIGNATURE_FIELD]
        self.assertTrue(is_signed_with(message, signature, record))
        self.assertFalse(is_signed_with(message, signature, make_key()[1]))
        for damaged in (record[:200], "v=DKIM1; p=", "v=DKIM1; p=?"):
            self.assertFalse(is_signed_with(message, signature, damaged), damaged)
