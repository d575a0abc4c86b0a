"""Tests of bearer token verification and of the reason given for each refusal (A8)."""

import json
import math
import time
from base64 import urlsafe_b64encode
from typing import Any

import attrs
import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.aio import start
from sora.auth.issuer_keys import MISSING_KEY_INTERVAL, RETRY_INTERVAL, STALE_MAX, IssuerKeys, make_discovery_url
from sora.auth.tokens import (
    GOOGLE_ISSUER,
    INTROSPECTIONS_MAX,
    IntrospectedTokenVerifier,
    RequiredClaims,
    SignedTokenVerifier,
    TokenIdentity,
    TokenRefused,
)
from sora.core.errors import Busy, IssuerUnavailable
from tests.unit.auth.issuer import AUDIENCE, CLIENT, ISSUER, LINK, Issuer

NAME = "user@example.org"


class TokensCase(SynchronousTestCase):
    tokens: Any

    def setUp(self) -> None:
        self.clock = Clock()
        self.issuer = Issuer()

    def good(self, token: str) -> TokenIdentity:
        return self.successResultOf(start(self.tokens.verify(token)))

    def refused(self, token: str) -> str:
        return str(self.failureResultOf(start(self.tokens.verify(token)), TokenRefused).value)


class SignedTokensTests(TokensCase):
    """JWTs that are verified locally."""

    def setUp(self) -> None:
        super().setUp()
        self.tokens = self.make_verifier()

    def make_verifier(self, *, url: str | None = None, **claims: Any) -> SignedTokenVerifier:
        keys = IssuerKeys(self.issuer, issuer=ISSUER, url=url, clock=self.clock.seconds, lifetime=3_600.0)
        wanted = RequiredClaims(**{"issuer": ISSUER, "audience": (AUDIENCE, "other"), "clock_skew": 30.0, **claims})
        return SignedTokenVerifier(keys, wanted, ("RS256", "ES256"))

    def test_refusal_of_a_default_token_names_the_setting_that_the_provider_needs(self) -> None:
        for claims, setting in (
            ({"email_verified": False}, "accept_unverified_email"),
            ({"tid": "tenant"}, 'account_claim = "upn"'),
            ({"tid": "tenant", "email": None}, 'account_claim = "upn"'),
            ({"aud": "account"}, "its aud 'account': compare issuer and audience"),
            ({"iss": "https://sts.windows.net/t/"}, "its iss is 'https://sts.windows.net/t/'"),
        ):
            self.assertIn(setting, self.refused(self.issuer.token(NAME, **claims)))
        self.assertIn("signing key", self.refused(jwt.encode({}, "s" * 32, "HS256")))
        self.assertIn("introspection_url", self.refused("opaque"))

    def test_unverified_address_is_accepted_with_the_setting(self) -> None:
        self.tokens = self.make_verifier(accept_unverified_email=True)
        self.assertEqual(self.good(self.issuer.token(NAME, email_verified=False)).name, NAME)

    def test_token_of_google_may_lack_the_scheme_and_must_be_of_an_organisation(self) -> None:
        self.tokens = self.make_verifier(issuer=GOOGLE_ISSUER)
        claims: dict[str, Any] = {"iss": "accounts.google.com", "email_verified": True}
        self.assertEqual(self.good(self.issuer.token(NAME, hd="example.org", **claims)).link.issuer, GOOGLE_ISSUER)
        self.assertIn("private account", self.refused(self.issuer.token(NAME, **claims)))

    def test_token_of_entra_id_was_issued_five_minutes_after_its_iat(self) -> None:
        for issuer, issued_before in (
            ("https://login.microsoftonline.com/tenant/v2.0", 1_301.0),
            ("https://sts.windows.net/tenant/", 1_301.0),
            ("https://login.microsoftonline.com.example/tenant/", 1_001.0),
        ):
            claims = {"upn": NAME, "tid": "tenant", "iat": 1_000}
            identity = RequiredClaims(issuer=issuer, account_claim="upn").check_claims(claims)
            self.assertEqual(identity.issued_before, issued_before, issuer)

    def test_required_claim_must_have_the_value_or_be_a_list_with_it(self) -> None:
        self.tokens = self.make_verifier(required_claims={"groups": "mail"})
        for groups in ("mail", ["staff", "mail"]):
            self.good(self.issuer.token(NAME, groups=groups))
        for other in (None, "no mail", ["mailer"], {"mail": 1}):
            self.assertIn("required_claims", self.refused(self.issuer.token(NAME, groups=other)))

    def test_subject_is_read_from_the_configured_claim_and_must_be_printable(self) -> None:
        self.tokens = self.make_verifier(subject_claim="oid")
        self.assertEqual(self.good(self.issuer.token(NAME, oid=17)).link.subject, "17")
        for oid in (None, "a\0", "x" * 256):
            self.assertIn("subject_claim", self.refused(self.issuer.token(NAME, oid=oid)))

    def test_verifying_a_valid_jwt_returns_the_account_and_the_expiry(self) -> None:
        end = int(time.time()) + 900
        for key in ("first", "curve"):
            self.assertEqual(
                self.good(self.issuer.token(NAME, key=key, exp=end, iat=7)), TokenIdentity(NAME, end + 30.0, LINK, 8.0)
            )
        self.assertEqual(self.good(self.issuer.token(aud=["x", "other"])).name, NAME)
        self.assertEqual(self.issuer.asked, ["/.well-known/openid-configuration", "/keys"])

    def test_jwt_is_refused_if_a_claim_such_as_issuer_or_audience_is_invalid(self) -> None:
        now = int(time.time())
        for flaw, words in (
            ({"iss": "https://evil.example"}, "Invalid issuer"),
            ({"iss": None}, "iss"),
            ({"aud": "another service"}, "Audience"),
            ({"aud": None}, "aud"),
            ({"exp": now - 60}, "expired"),
            ({"exp": None}, "exp"),
            ({"exp": "tomorrow"}, "exp"),
            ({"nbf": now + 300}, "not yet valid"),
            ({"email": None}, "no claim email"),
            ({"email": ["user@example.org"]}, "no claim email"),
            ({"email_verified": False}, "not verified"),
            ({"email_verified": "false"}, "not verified"),
            ({"email_verified": "no"}, "not verified"),
            ({"email_verified": [False]}, "not verified"),
        ):
            self.assertIn(words, self.refused(self.issuer.token(**flaw)), flaw)
        self.assertEqual(self.good(self.issuer.token(exp=now - 10, nbf=now + 10)).name, NAME)

    def test_microsoft_entra_token_is_refused_if_the_domain_of_its_email_claim_is_unverified(self) -> None:
        tenant = {"tid": "72f988bf-86f1-41af-91ab-2d7cd011db47"}
        self.assertIn("xms_edov", self.refused(self.issuer.token(**tenant)))
        for unverified in (False, "false", 0, "0"):
            self.assertIn("not verified", self.refused(self.issuer.token(**tenant, xms_edov=unverified)))
        for verified in (True, "true", 1, "1"):
            self.assertEqual(self.good(self.issuer.token(**tenant, xms_edov=verified)).name, NAME)
        self.tokens = self.make_verifier(account_claim="upn")
        self.assertEqual(self.good(self.issuer.token("else@example.org", **tenant, upn=NAME)).name, NAME)

    def test_jwt_with_a_disallowed_signature_algorithm_is_refused(self) -> None:
        claims = {"iss": ISSUER, "aud": AUDIENCE, "exp": int(time.time()) + 600, "email": NAME}
        unsigned = jwt.encode(claims, None, algorithm="none", headers={"kid": "first"})
        public = self.issuer.keys["first"].public_key()
        pem = public.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        parts = [{"alg": "HS256", "typ": "JWT", "kid": "first"}, claims]
        head = b".".join(urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=") for part in parts)
        signature = jwt.algorithms.HMACAlgorithm(jwt.algorithms.HMACAlgorithm.SHA256).sign(head, pem)
        confused = (head + b"." + urlsafe_b64encode(signature).rstrip(b"=")).decode()
        strong = jwt.encode(claims, self.issuer.keys["first"], algorithm="PS256", headers={"kid": "first"})
        for token in (unsigned, confused, strong):
            self.assertIn("not allowed", self.refused(token))

    def test_jwt_signed_by_another_key_with_the_same_key_id_is_refused(self) -> None:
        forger = Issuer()
        forger.keys = {"first": rsa.generate_private_key(65_537, 2_048)}
        self.assertIn("Signature verification failed", self.refused(forger.token()))
        good = self.issuer.token()
        head, _, signature = good.split(".")
        other = self.issuer.token("root@example.org").split(".")[1]
        self.refused(f"{head}.{other}.{signature}")
        self.assertEqual(self.good(good).name, NAME)

    def test_urls_in_the_kid_jku_and_x5u_headers_of_a_jwt_are_never_fetched(self) -> None:
        claims = {"iss": ISSUER, "aud": AUDIENCE, "exp": int(time.time()) + 600, "email": NAME}
        for name in ("../../etc/passwd", "https://evil.example/keys", "", "FIRST"):
            self.assertIn("does not publish", self.refused(self.issuer.signed(claims, kid=name)), name)
        headers = {"jku": "https://evil.example/keys", "x5u": "https://evil.example/x"}
        self.assertEqual(self.good(self.issuer.signed(claims, **headers)).name, NAME)
        self.assertLessEqual(set(self.issuer.asked), {"/.well-known/openid-configuration", "/keys"})

    def test_malformed_token_is_refused_without_contacting_the_issuer(self) -> None:
        good = self.issuer.token()
        for token in ("x", "a.b.c", "...", good[:20], good.replace(".", ""), "é" * 10, "[]." + good):
            self.assertIn("not a JWT", self.refused(token), token)
        self.assertEqual(self.issuer.asked, [])

    def test_required_oauth_scope_and_account_claim_are_configurable(self) -> None:
        self.tokens = self.make_verifier(scope="mail", account_claim="upn")
        self.assertIn("scope", self.refused(self.issuer.token(scope="mailing openid", upn=NAME)))
        for written in ({"scope": "openid mail"}, {"scp": ["mail"]}):
            self.assertEqual(self.good(self.issuer.token("x", upn=NAME, **written)).name, NAME)

    def test_oauth_login_appends_the_configured_domain_to_a_user_name_that_has_none(self) -> None:
        self.tokens = self.make_verifier(account_claim="preferred_username", account_domain="example.org")
        for name in ("user", NAME):
            self.assertEqual(self.good(self.issuer.token(None, preferred_username=name)).name, NAME)

    # ------------------------------------------------------------ keys

    def test_unknown_jwt_key_id_triggers_a_rate_limited_jwks_refresh(self) -> None:
        self.good(self.issuer.token())
        asked = len(self.issuer.asked)
        self.issuer.keys["second"] = rsa.generate_private_key(65_537, 2_048)
        self.clock.advance(MISSING_KEY_INTERVAL)
        self.assertEqual(self.good(self.issuer.token(key="second")).name, NAME)
        claims = {"iss": ISSUER}
        for number in range(5):
            self.refused(self.issuer.signed(claims, kid=str(number)))
        self.assertEqual(len(self.issuer.asked), asked + 2)
        self.clock.advance(MISSING_KEY_INTERVAL)
        self.refused(self.issuer.signed(claims, kid="x"))
        self.assertEqual(len(self.issuer.asked), asked + 4)

    def test_jwt_without_a_key_id_is_refused_if_several_keys_could_match(self) -> None:
        claims = {"iss": ISSUER, "aud": AUDIENCE, "exp": int(time.time()) + 600, "email": NAME}
        nameless = jwt.encode(claims, self.issuer.keys["first"], algorithm="RS256")
        self.assertEqual(self.good(nameless).name, NAME)
        self.issuer.keys["second"] = rsa.generate_private_key(65_537, 2_048)
        self.clock.advance(3_600)
        self.assertIn("does not publish", self.refused(nameless))

    def test_jwt_verification_fails_temporarily_while_the_issuer_is_down(self) -> None:
        self.issuer.away = "no route"
        token = self.issuer.token()
        for _ in range(3):
            self.failureResultOf(start(self.tokens.verify(token)), IssuerUnavailable)
        self.assertEqual(len(self.issuer.asked), 1)
        self.issuer.away = ""
        self.clock.advance(RETRY_INTERVAL)
        self.good(token)

    def test_cached_jwks_keys_are_used_for_a_day_while_the_issuer_is_down(self) -> None:
        self.good(self.issuer.token())
        self.issuer.away = "no route"
        self.clock.advance(3_600 + STALE_MAX - 1)
        self.good(self.issuer.token())
        self.clock.advance(RETRY_INTERVAL)
        for _ in range(2):
            self.failureResultOf(start(self.tokens.verify(self.issuer.token())), IssuerUnavailable)

    def test_jwt_verification_fails_temporarily_if_the_oidc_discovery_document_is_invalid(self) -> None:
        for wrong in (
            {"issuer": "https://evil.example"},
            {"jwks_uri": None},
            {"jwks_uri": "http://login.example.org/"},
        ):
            self.issuer.described = wrong
            self.tokens = self.make_verifier()
            self.failureResultOf(start(self.tokens.verify(self.issuer.token())), IssuerUnavailable)

    def test_oidc_discovery_ignores_a_trailing_slash_in_the_issuer_url(self) -> None:
        self.assertEqual(make_discovery_url(ISSUER + "/"), make_discovery_url(ISSUER))

    def test_configured_jwks_url_is_used_without_oidc_discovery(self) -> None:
        self.tokens = self.make_verifier(url=ISSUER + "/keys")
        self.good(self.issuer.token())
        self.assertEqual(self.issuer.asked, ["/keys"])


class IntrospectedTokensTests(TokensCase):
    """Tokens that are verified by introspection."""

    def setUp(self) -> None:
        super().setUp()
        self.tokens = self.make_verifier()
        self.issuer.active = {"good": {"email": NAME, "exp": 1_000}}

    def make_verifier(self, **claims: Any) -> IntrospectedTokenVerifier:
        wanted = RequiredClaims(**{"issuer": ISSUER, "clock_skew": 0.0, **claims})
        url = ISSUER + "/introspect"
        return IntrospectedTokenVerifier(
            self.issuer, wanted, url=url, client=CLIENT, now=self.clock.seconds, introspection_ttl=60.0
        )

    def test_result_of_token_introspection_is_cached_for_a_limited_time(self) -> None:
        self.assertEqual(self.good("good"), TokenIdentity(NAME, 1_000.0, attrs.evolve(LINK, subject="")))
        self.clock.advance(59)
        self.good("good")
        self.assertEqual(len(self.issuer.asked), 1)
        self.clock.advance(1)
        self.good("good")
        self.assertEqual(len(self.issuer.asked), 2)
        self.clock.advance(930)
        self.good("good")
        self.clock.advance(10)
        self.assertIn("expired", self.refused("good"))

    def test_revoked_oauth_token_is_refused_after_the_cached_introspection_result_expires(self) -> None:
        self.good("good")
        del self.issuer.active["good"]
        self.clock.advance(60)
        self.assertIn("as inactive", self.refused("good"))

    def test_token_is_refused_if_its_introspection_response_has_wrong_claims(self) -> None:
        self.tokens = self.make_verifier(audience=("mail",))
        for flaw, words in (
            ({"iss": "https://evil.example"}, "another issuer"),
            ({"aud": "other"}, "someone else"),
            ({"aud": None}, "someone else"),
            ({"nbf": 500}, "not valid yet"),
            ({"exp": 0}, "expired"),
            ({"exp": math.nan}, "expired"),
            ({"email": None}, "no claim email"),
        ):
            self.issuer.active["flawed"] = {"email": NAME, "aud": ["mail"], **flaw}
            self.assertIn(words, self.refused("flawed"), flaw)
        self.issuer.active["endless"] = {"email": NAME, "aud": "mail"}
        self.assertEqual(self.good("endless").expires_at, math.inf)

    def test_token_for_another_service_is_refused_although_no_audience_is_configured(self) -> None:
        self.issuer.active["for the wiki"] = {"email": NAME, "aud": "wiki", "client_id": "wiki"}
        self.issuer.active["for us"] = {"email": NAME, "aud": ["wiki", CLIENT[0]]}
        self.issuer.active["our own"] = {"email": NAME, "aud": "account", "client_id": CLIENT[0]}
        self.assertIn("set oauth.audience", self.refused("for the wiki"))
        self.assertEqual(self.good("for us"), self.good("our own"))

    def test_token_without_an_audience_is_judged_by_its_client(self) -> None:
        for client in ("wiki", "roundcube", CLIENT[0]):
            self.issuer.active[client] = {"email": NAME, "client_id": client}
        self.assertIn("lacks its client 'roundcube'", self.refused("roundcube"))
        self.tokens = self.make_verifier(audience=("roundcube",))
        self.assertIn("lacks its client 'wiki'", self.refused("wiki"))
        self.assertEqual(self.good("roundcube"), self.good(CLIENT[0]))

    def test_token_introspection_fails_temporarily_while_the_issuer_is_down(self) -> None:
        self.issuer.away = "no route"
        self.failureResultOf(start(self.tokens.verify("good")), IssuerUnavailable)
        self.issuer.away = ""
        self.good("good")

    def test_number_of_concurrent_token_introspections_is_limited(self) -> None:
        held: Deferred[dict[str, Any]] = Deferred()

        class Slow:
            async def fetch_document(self, url: str, **_: Any) -> dict[str, Any]:
                return await held

        self.tokens._web = Slow()
        waiting = [start(self.tokens.verify(str(number))) for number in range(INTROSPECTIONS_MAX)]
        self.failureResultOf(start(self.tokens.verify("one more")), Busy)
        for one in waiting:
            one.cancel()
            one.addErrback(lambda _: None)
        self.assertEqual(self.tokens._request_count, 0)
