"""SCRAM-SHA-256: the exchange of RFC 7677, and what must fail (A7)."""

import base64
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from sora.protocols.sasl import scram
from sora.protocols.sasl.scram import ScramMechanism, WrongProof, make_keys, parse_keys
from sora.protocols.sasl.steps import ProvenEvidence, SaslChallenge, SaslError, SaslLookup
from tests.unit.protocols.sasl.scram_client import make_client_final

SALT = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
KEYS = make_keys(b"pencil", salt=SALT)


class ScramTests(SynchronousTestCase):
    """The server's side."""

    def test_scram_example_exchange_of_rfc_7677_succeeds(self) -> None:
        with mock.patch.object(scram.secrets, "token_urlsafe", lambda _: "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"):
            server = ScramMechanism()
            self.assertEqual(server.handle_message(None), SaslChallenge())
            self.assertEqual(server.handle_message(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"), SaslLookup("user"))
        nonce = b"rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
        self.assertEqual(
            server.provide_keys(KEYS), SaslChallenge(b"r=" + nonce + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096")
        )
        done = server.handle_message(b"c=biws,r=" + nonce + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
        final = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        self.assertEqual(done, ProvenEvidence(authentication="user", final=final))

    def sign_in(
        self, server: ScramMechanism, header: bytes = b"n,,", password: bytes = b"pencil", bound: bytes = b""
    ) -> object:
        first = header + b"n=us=2Cer,r=abc"
        self.assertEqual(server.handle_message(first), SaslLookup("us,er"))
        challenge = server.provide_keys(KEYS).data
        self.final = make_client_final(first, challenge, header, password, bound)
        return server.handle_message(self.final)

    def test_scram_login_with_a_wrong_password_is_refused(self) -> None:
        with self.assertRaises(WrongProof):
            self.sign_in(ScramMechanism(), password=b"pen")

    # Covers A7 of docs/develop/test-cases.md.
    def test_replayed_scram_proof_is_refused(self) -> None:
        self.assertIsInstance(self.sign_in(ScramMechanism()), ProvenEvidence)
        again = ScramMechanism()
        again.handle_message(b"n,,n=us=2Cer,r=abc")
        again.provide_keys(KEYS)
        with self.assertRaises(SaslError):
            again.handle_message(self.final)

    # Covers A7 of docs/develop/test-cases.md.
    def test_client_may_support_channel_binding_but_not_demand_it(self) -> None:
        self.assertRaises(SaslError, ScramMechanism().handle_message, b"p=tls-server-end-point,,n=user,r=abc")
        self.assertEqual(ScramMechanism().handle_message(b"y,,n=user,r=abc"), SaslLookup("user"))

    # Covers A7 of docs/develop/test-cases.md.
    def test_malformed_scram_messages_are_refused(self) -> None:
        for message in (
            b"",
            b"n,,",
            b"n,,n=,r=abc",
            b"n,,n=user",
            b"n,,n=user,r=",
            b"n,,m=x,n=user,r=abc",
            b"n,,n=us=2Der,r=abc",
            b"n,,n=us\0er,r=abc",
            b"n,,n=\xff,r=abc",
            b"n,,n=user,r=" + b"a" * 1001,
            b"x,,n=user,r=abc",
        ):
            self.assertRaises(SaslError, ScramMechanism().handle_message, message)
        for final in (b"", b"c=biws", b"c=biws,r=x,p=AAAA", b"c=AAA,r=x,p=AAAA", b"c=biws,r=x,p=!"):
            server = ScramMechanism()
            server.handle_message(b"n,,n=user,r=abc")
            server.provide_keys(KEYS)
            self.assertRaises(SaslError, server.handle_message, final)

    def test_scram_keys_are_unchanged_after_formatting_and_parsing(self) -> None:
        self.assertEqual(parse_keys(str(KEYS)), KEYS)
        self.assertEqual(make_keys("ⅠX\u00ad".encode(), salt=b"s"), make_keys(b"IX", salt=b"s"))
        for text in ("", "1,2,3", "0,AA==,AA==,AA==", "4096,AA==,AA==,AA=="):
            self.assertRaises(ValueError, parse_keys, text)
