"""Tests of how ACME errors are classified as temporary or permanent."""

import gzip
import io
import ssl
from types import SimpleNamespace
from typing import Any

import requests
import urllib3
from acme import errors as acme_errors
from acme import messages
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from twisted.trial import unittest
from urllib3.exceptions import MaxRetryError

from sora.certificates.acme_client import ANSWER_MAX, AcmeAuthority, AcmeDialogue
from sora.certificates.authority_errors import AuthorityRefused, AuthorityUnavailable

URL = "https://authority.example/"


class FakeAcmeNetwork:
    """The library's connection to an authority: it gives a directory, and an error for each request after that."""

    account = None

    def __init__(self, *errors: str | Exception) -> None:
        self._errors = list(errors)

    def get(self, *_: Any, **__: Any) -> Any:
        return SimpleNamespace(json=lambda: {name: URL + name for name in ("newNonce", "newAccount", "newOrder")})

    def post(self, *_: Any, **__: Any) -> Any:
        error = self._errors.pop(0) if len(self._errors) > 1 else self._errors[0]
        raise error if isinstance(error, Exception) else messages.Error.with_code(error, detail="no")


class ErrorTests(unittest.TestCase):
    """What the caller of a dialogue gets for each error."""

    def setUp(self) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        self.dialogue: Any = AcmeDialogue(AcmeAuthority(directory=URL), pem)

    def request_account(self, *errors: str | Exception) -> None:
        """Ask for an account, and get these errors, the last one again and again."""
        self.dialogue._net = FakeAcmeNetwork(*errors)
        self.dialogue.find_or_create_account()

    def test_acme_bad_nonce_error_is_a_temporary_failure(self) -> None:
        for errors in (["badNonce"], ["accountDoesNotExist", "badNonce"]):
            with self.subTest(errors=errors), self.assertRaises(AuthorityUnavailable):
                self.request_account(*errors)

    def test_acme_internal_server_error_is_a_temporary_failure(self) -> None:
        self.assertRaises(AuthorityUnavailable, self.request_account, "serverInternal")

    def test_untrusted_acme_server_certificate_is_reported_with_reason(self) -> None:
        refused = ssl.SSLCertVerificationError(1, "certificate verify failed")
        refused.verify_message = "CA cert does not include key usage extension"
        wrapped = requests.exceptions.SSLError(MaxRetryError(None, "/", urllib3.exceptions.SSLError(refused)))  # type: ignore[arg-type]
        error = self.assertRaises(AuthorityUnavailable, self.request_account, wrapped)
        self.assertIn("cannot be verified: CA cert does not include key usage extension; see `ca_file`", str(error))

    def test_acme_client_raises_authorityrefused_if_the_ca_answers_unauthorized_or_ratelimited(self) -> None:
        for code in ("unauthorized", "rateLimited", "malformed"):
            with self.subTest(code=code), self.assertRaises(AuthorityRefused):
                self.request_account(code)

    def test_acme_client_refuses_a_response_that_is_too_large_after_decompression(self) -> None:
        for size, is_refused in ((ANSWER_MAX, False), (ANSWER_MAX + 1, True)):
            response = requests.Response()
            packed = io.BytesIO(gzip.compress(bytes(size)))
            response.raw = urllib3.HTTPResponse(packed, {"Content-Encoding": "gzip"}, preload_content=False)
            if is_refused:
                self.assertRaises(acme_errors.Error, self.dialogue._handle_response, response)
            else:
                self.dialogue._handle_response(response)
                self.assertEqual(len(response.content), size)
