"""SASL exchanges: what is malformed fails cleanly (A7)."""

import base64
import contextlib
from itertools import pairwise

from twisted.trial import unittest

from sora.core import limits
from sora.core.addressing import address
from sora.protocols.sasl.exchange import LINE_MAX, SaslExchange, decode
from sora.protocols.sasl.mechanisms import (
    ExternalMechanism,
    LoginMechanism,
    OAuthBearerMechanism,
    PlainMechanism,
    XOAuth2Mechanism,
    plain,
)
from sora.protocols.sasl.steps import (
    CertificateEvidence,
    PasswordEvidence,
    SaslCancelled,
    SaslChallenge,
    SaslError,
    Step,
    TokenEvidence,
)
from tests.cost.growth import measure_growth
from tests.cost.hostile_text import HostileText


class PlainTests(unittest.SynchronousTestCase):
    """PLAIN messages (RFC 4616)."""

    def test_sasl_plain_message_is_parsed_into_its_three_fields(self) -> None:
        self.assertEqual(
            plain(b"\0tim\0tanstaaftanstaaf"),
            PasswordEvidence(authorization="", authentication="tim", password=b"tanstaaftanstaaf"),
        )
        self.assertEqual(
            plain(b"Ursel\0Kurt\0xipj3plmq"),
            PasswordEvidence(authorization="Ursel", authentication="Kurt", password=b"xipj3plmq"),
        )

    def test_sasl_plain_treats_a_different_authzid_as_impersonation(self) -> None:
        self.assertFalse(plain(b"\0me\0x").acts_for_another)
        self.assertFalse(plain(b"me\0me\0x").acts_for_another)
        self.assertTrue(plain(b"you\0me\0x").acts_for_another)

    # Covers A7 of docs/develop/test-cases.md.
    def test_sasl_plain_messages_with_too_few_or_too_many_nuls_are_refused(self) -> None:
        for message in (b"", b"a", b"a\0b", b"\0a\0b\0c", b"\0a\0b\0", b"\0\0", b"\0\0\0"):
            self.assertRaises(SaslError, plain, message)

    # Covers A7 of docs/develop/test-cases.md.
    def test_sasl_plain_refuses_an_empty_name_or_password(self) -> None:
        for message in (b"\0\0password", b"\0name\0", b"as\0\0password"):
            self.assertRaises(SaslError, plain, message)

    # Covers A7 of docs/develop/test-cases.md.
    def test_sasl_plain_user_names_must_be_valid_utf8(self) -> None:
        self.assertEqual(plain("\0jörg@example.org\0pässword".encode()).authentication, "jörg@example.org")
        for message in (b"\0j\xf6rg\0x", "\0jö".encode()[:-1] + b"\0x", b"\xff\0me\0x", b"\0\xed\xa0\x80\0x"):
            self.assertRaises(SaslError, plain, message)

    def test_sasl_plain_password_need_not_be_utf8(self) -> None:
        self.assertEqual(plain(b"\0me\0p\xe4ss").password, b"p\xe4ss")

    # Covers A7 of docs/develop/test-cases.md.
    def test_sasl_plain_refuses_overlong_names_and_passwords(self) -> None:
        name, password = b"n" * address.ADDRESS_MAX, b"p" * limits.PASSWORD_MAX
        self.assertEqual(plain(b"\0" + name + b"\0" + password).password, password)
        self.assertRaises(SaslError, plain, b"\0" + name + b"n\0x")
        self.assertRaises(SaslError, plain, name + b"n\0me\0x")
        self.assertRaises(SaslError, plain, b"\0me\0" + password + b"p")

    def test_repr_of_sasl_credentials_hides_the_password(self) -> None:
        self.assertNotIn("hunter2", repr(plain(b"\0me\0hunter2")))


class ExchangeTests(unittest.SynchronousTestCase):
    """The state machine."""

    def test_sasl_plain_sends_no_challenge_if_the_client_gives_an_initial_response(self) -> None:
        self.assertEqual(
            SaslExchange(PlainMechanism()).start(base64.b64encode(b"\0me\0pw")),
            PasswordEvidence(authorization="", authentication="me", password=b"pw"),
        )

    def test_sasl_plain_without_an_initial_response_gets_an_empty_challenge(self) -> None:
        exchange = SaslExchange(PlainMechanism())
        self.assertEqual(exchange.start(), SaslChallenge(b""))
        self.assertEqual(
            exchange.respond(base64.b64encode(b"\0me\0pw")),
            PasswordEvidence(authorization="", authentication="me", password=b"pw"),
        )

    # Covers A7 of docs/develop/test-cases.md.
    def test_asterisk_cancels_a_sasl_exchange_but_is_invalid_as_an_initial_response(self) -> None:
        exchange = SaslExchange(PlainMechanism())
        exchange.start()
        self.assertRaises(SaslCancelled, exchange.respond, b"*")
        error = self.assertRaises(SaslError, SaslExchange(PlainMechanism()).start, b"*")
        self.assertNotIsInstance(error, SaslCancelled)

    # Covers A7 of docs/develop/test-cases.md.
    def test_finished_sasl_exchange_refuses_further_responses(self) -> None:
        for line in (b"*", b"!!!", base64.b64encode(b"nonsense"), base64.b64encode(b"\0me\0pw")):
            exchange = SaslExchange(PlainMechanism())
            exchange.start()
            with contextlib.suppress(SaslError):
                exchange.respond(line)
            self.assertRaises(SaslError, exchange.respond, base64.b64encode(b"\0me\0pw"))

    # Covers A7 of docs/develop/test-cases.md.
    def test_sasl_response_with_invalid_base64_is_refused(self) -> None:
        for line in (b"A", b"AGE=AGI=", b"AGEA\nYg==", b"A GEA", b"AGEA-_", b"=", b"====", b"\xff\xfe", b"AGEAYg"):
            self.assertRaises(SaslError, decode, line)

    # Covers A7 of docs/develop/test-cases.md.
    def test_overlong_sasl_response_is_refused_before_it_is_decoded(self) -> None:
        error = self.assertRaises(SaslError, decode, b"A" * (LINE_MAX + 4))
        self.assertIn("too long", str(error))

    def test_longest_valid_sasl_plain_message_fits_the_line_limit(self) -> None:
        message = b"\0".join([b"n" * address.ADDRESS_MAX] * 2 + [b"p" * limits.PASSWORD_MAX])
        self.assertEqual(decode(base64.b64encode(message)), message)

    def test_equals_sign_is_decoded_as_an_empty_sasl_initial_response(self) -> None:
        self.assertEqual(decode(b"=", initial=True), b"")
        self.assertRaises(SaslError, SaslExchange(PlainMechanism()).start, b"=")

    def test_sasl_error_messages_do_not_echo_the_client_input(self) -> None:
        for message in (b"hunter2", b"\0\xffhunter2\0hunter2", b"\0\0hunter2", b"\0a\0hunter2\0hunter2"):
            error = self.assertRaises(SaslError, plain, message)
            self.assertNotIn("hunter2", str(error))

    def test_truncated_sasl_plain_message_is_refused_or_yields_a_truncated_password(self) -> None:
        message = "you\0jörg\0pässwörd".encode()
        for first, second in pairwise(range(len(message))):
            try:
                cut = plain(message[:second])
            except SaslError:
                continue
            self.assertTrue(b"p\xc3\xa4ssw\xc3\xb6rd".startswith(cut.password), first)


class MechanismTests(unittest.SynchronousTestCase):
    """The other mechanisms."""

    def test_sasl_login_mechanism_prompts_for_the_name_and_then_the_password(self) -> None:
        login = LoginMechanism()
        self.assertEqual(
            [login.handle_message(None), login.handle_message(b"me")],
            [SaslChallenge(b"Username:"), SaslChallenge(b"Password:")],
        )
        self.assertEqual(login.handle_message(b"pw"), PasswordEvidence(authentication="me", password=b"pw"))
        self.assertRaises(SaslError, LoginMechanism().handle_message, b"")

    def test_sasl_external_takes_an_optional_authzid(self) -> None:
        self.assertEqual(ExternalMechanism().handle_message(b""), CertificateEvidence())
        self.assertEqual(ExternalMechanism().handle_message(b"me"), CertificateEvidence(authorization="me"))

    def test_oauthbearer_and_xoauth2_messages_are_parsed(self) -> None:
        wanted: Step = TokenEvidence(
            authorization="me@example.org", authentication="me@example.org", token="vF9.dft-x="
        )
        message = b"n,a=me@example.org,\x01host=mail.example.org\x01port=143\x01auth=Bearer vF9.dft-x=\x01\x01"
        self.assertEqual(OAuthBearerMechanism().handle_message(message), wanted)
        self.assertEqual(
            XOAuth2Mechanism().handle_message(b"user=me@example.org\x01auth=Bearer vF9.dft-x=\x01\x01"), wanted
        )
        self.assertNotIn("vF9", repr(wanted))

    # Covers A7 of docs/develop/test-cases.md.
    def test_malformed_oauthbearer_or_xoauth2_message_is_refused(self) -> None:
        for mechanism, message in (
            (OAuthBearerMechanism, b""),
            (OAuthBearerMechanism, b"n,,\x01auth=Basic x\x01\x01"),
            (OAuthBearerMechanism, b"n,,\x01auth=Bearer a b\x01\x01"),
            (OAuthBearerMechanism, b"n,a=\xff,\x01auth=Bearer x\x01\x01"),
            (XOAuth2Mechanism, b"user=me"),
            (XOAuth2Mechanism, b"user=me\x01auth=Bearer " + b"x" * 20_000 + b"\x01\x01"),
        ):
            self.assertRaises(SaslError, mechanism().handle_message, message)


class CostTests(unittest.SynchronousTestCase):
    """Parsing before authentication takes linear time."""

    def test_oauthbearer_and_xoauth2_messages_are_parsed_in_linear_time(self) -> None:
        def step(mechanism: type[OAuthBearerMechanism | XOAuth2Mechanism], text: str) -> None:
            with contextlib.suppress(SaslError):
                mechanism().handle_message(text.encode())

        for mechanism, before in ((XOAuth2Mechanism, "user=a\x01"), (OAuthBearerMechanism, "n,,\x01")):
            for repeated in ("A", "auth", "a=\x01"):
                text = HostileText(before, (repeated,), "\x01\x01")
                found = measure_growth(lambda text, mechanism=mechanism: step(mechanism, text), text)  # type: ignore[misc]
                self.assertIsNone(found, text)
