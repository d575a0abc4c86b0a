"""Tests of the sign-in at an OpenID provider."""

import hashlib
import time
from collections.abc import Mapping
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from sora.auth.sessions import PROVIDER_AGE_MAX
from sora.auth.single_sign_on import SingleSignOn
from sora.auth.throttle import ThrottleRules
from sora.config.oauth import SingleSignOnSection
from sora.config.secret import Secret
from sora.core.formats.encoding import encode_base64url
from sora.servers.http.page_requests import PageCookie
from sora.storage.interfaces.accounts import AccountStatus
from tests.unit.auth.issuer import AUDIENCE, ISSUER, Issuer
from tests.unit.servers.user_api.user_api_case import ANN, BOB
from tests.unit.servers.webmail.sign_in_case import SignInTestCase


class CodeFlowIssuer(Issuer):
    """Issues tokens for the last authorization request, if the code verifier fits."""

    def __init__(self) -> None:
        super().__init__()
        self.described: dict[str, Any] = {
            f"{name}_endpoint": f"{ISSUER}/{name}" for name in ("authorization", "token", "userinfo")
        }
        self.request: dict[str, str] = {}
        self.changes: dict[str, Any] = {}
        self.details: dict[str, Any] = {}
        self.secrets: tuple[str | None, tuple[str, str] | None] = (None, None)
        """The client's secret in the last form, and its name and secret for HTTP Basic."""

    async def fetch_answer(self, url: str, *, form: Mapping[str, str] | None = None, **given: Any) -> tuple[int, Any]:
        if form is None:
            return 200, self.details if url.endswith("/userinfo") else await self.fetch_document(url)
        self.secrets = (form.get("client_secret"), given.get("user"))
        if encode_base64url(hashlib.sha256(form["code_verifier"].encode()).digest()) != self.request["code_challenge"]:
            return 400, {"error": "invalid_grant"}
        return 200, {
            "id_token": self.token(ANN, **{"nonce": self.request["nonce"], **self.changes}),
            "access_token": "a",
        }


class SingleSignOnTests(SignInTestCase):
    def setUp(self) -> None:
        super().setUp()
        # The issuer writes the real time into its tokens.
        self.clock.advance(time.time() - self.clock.seconds())
        self.issuer = CodeFlowIssuer()
        section = SingleSignOnSection(issuer=ISSUER, client_id=AUDIENCE)
        self.page_sign_in.provider = SingleSignOn(self.issuer, section, clock=self.clock.seconds)

    def redeem(self, **changes: str) -> Any:
        """Visit the provider, and send its answer to the server."""
        self.issuer.request = dict(parse_qsl(urlsplit(self.send_step("begin-provider").json["url"]).query))
        return self.send_step("redeem-code", **{"code": "c", "state": self.issuer.request["state"], **changes})

    def test_single_sign_on_session_cannot_add_a_second_factor(self) -> None:
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], None))
        self.assertEqual(self.send_step("finish-provider", **self.redeem().json).json, {"address": ANN})
        self.assertTrue(self.can_read_mail())
        self.assertEqual(self.call("POST", "/app-passwords", {"name": "phone"}, token=self.cookies["sora"]).status, 201)
        self.assertEqual(self.send_step("offer-factor").status, 403)

    def test_single_sign_on_session_cannot_be_renewed_beyond_its_maximum_age(self) -> None:
        self.send_step("finish-provider", **self.redeem().json)
        token, began = self.cookies["sora"], self.clock.seconds()
        while token and self.clock.seconds() - began <= PROVIDER_AGE_MAX:
            self.clock.advance(3_000)
            token = self.call("POST", "/auth/refresh", {}, token=token).json.get("token")
        self.assertEqual((token, self.clock.seconds() - began > PROVIDER_AGE_MAX), (None, True))

    def test_single_sign_on_refuses_an_id_token_with_a_wrong_claim(self) -> None:
        for changes in (
            *({"nonce": "other"}, {"nonce": None}, {"iss": "https://other.example.org"}, {"aud": "other"}),
            *({"aud": [AUDIENCE, "other"], "azp": "other"}, {"exp": 1}, {"sub": None}, {"email_verified": False}),
            {"aud": [AUDIENCE, "other"]},
        ):
            self.issuer.changes = changes
            self.assertEqual(self.redeem().status, 401, changes)

    def test_single_sign_on_refuses_an_oauth_response_with_the_wrong_state_or_issuer(self) -> None:
        self.assertEqual((self.redeem(state="öther").status, self.redeem(iss="https://example.net").status), (401, 401))

    def test_single_sign_on_requires_the_iss_parameter_if_the_oauth_provider_advertises_it(self) -> None:
        self.issuer.described["authorization_response_iss_parameter_supported"] = True
        self.issuer.changes = {"aud": [AUDIENCE, "other"], "azp": AUDIENCE}
        self.assertEqual((self.redeem().status, self.redeem(iss=ISSUER).status), (401, 200))

    def test_oauth_client_prefers_http_basic_for_sending_its_secret(self) -> None:
        section = SingleSignOnSection(issuer=ISSUER, client_id=AUDIENCE, client_secret=Secret("a+b"))
        for methods, expected in (
            (None, (None, (AUDIENCE, "a+b"))),
            (["client_secret_post", "client_secret_basic"], (None, (AUDIENCE, "a+b"))),
            (["client_secret_post"], ("a+b", None)),
        ):
            self.issuer.described["token_endpoint_auth_methods_supported"] = methods
            self.page_sign_in.provider = SingleSignOn(self.issuer, section, clock=self.clock.seconds)
            self.assertEqual((self.redeem().status, self.issuer.secrets), (200, expected))

    def test_single_sign_on_blocks_a_client_that_sends_too_many_invalid_authorization_codes(self) -> None:
        self.redeem()
        state, self.issuer.request["code_challenge"] = self.issuer.request["state"], "another"
        rules = self.services.gate.rules = ThrottleRules(exempt_loopback=False, max_attempts_per_ip=3)
        details = [
            self.send_step("redeem-code", code=f"code {number}", state=state).json["detail"]
            for number in range(rules.max_attempts_per_ip + 1)
        ]
        self.assertEqual(["too many" in detail for detail in details], [False, False, False, True])

    def test_single_sign_on_token_is_bound_to_one_browser_and_account(self) -> None:
        first = self.redeem().json
        self.assertEqual(self.send_step("finish-provider", address=BOB, token=first["token"]).status, 401)
        self.cookies.clear()
        self.assertEqual(self.send_step("finish-provider", **first).status, 401)
        state = self.redeem().json["token"].partition(".")[0]
        for token in (first["token"], f"{state}.{first['token'].partition('.')[2]}"):
            self.assertEqual(self.send_step("finish-provider", address=ANN, token=token).status, 401)

    def test_sign_ins_that_two_tabs_have_begun_both_finish(self) -> None:
        answers = [self.redeem().json, self.redeem().json]
        statuses = [self.send_step("finish-provider", **answer).status for answer in answers]
        self.assertEqual(statuses, [200, 200])

    def test_finished_sign_in_leaves_only_the_secrets_of_other_tabs_in_the_cookie(self) -> None:
        first, _ = self.redeem().json, self.redeem()
        values, make_field = [], PageCookie.make_field

        def record_field(cookie: PageCookie, value: str, **options: Any) -> tuple[bytes, bytes]:
            values.append(value)
            return make_field(cookie, value, **options)

        self.patch(PageCookie, "make_field", record_field)
        self.send_step("finish-provider", **first)
        self.assertEqual(values[-1], self.cookies["sora-provider"].partition(".")[2])

    def test_session_and_half_finished_sign_in_do_not_return_after_a_suspension(self) -> None:
        self.send_step("finish-provider", **self.redeem().json)
        unfinished = self.redeem().json
        self.clock.advance(time.time() - self.clock.seconds())
        for status in (AccountStatus.SUSPENDED, AccountStatus.ACTIVE):
            self.successResultOf(self.store.accounts.set_status(self.ids[ANN], status))
        self.assertFalse(self.can_read_mail())
        self.assertEqual(self.send_step("finish-provider", **unfinished).status, 401)
        self.assertEqual(self.send_step("finish-provider", **self.redeem().json).status, 200)

    def test_user_is_told_the_setting_that_a_further_audience_needs(self) -> None:
        self.issuer.changes = {"aud": [AUDIENCE, "other"]}
        self.assertIn("trusted_audiences", self.redeem().json["detail"])
        section = SingleSignOnSection(issuer=ISSUER, client_id=AUDIENCE, trusted_audiences=("other",))
        self.page_sign_in.provider = SingleSignOn(self.issuer, section, clock=self.clock.seconds)
        self.assertEqual(self.redeem().status, 200)

    def test_required_claim_may_come_from_the_user_information(self) -> None:
        section = SingleSignOnSection(issuer=ISSUER, client_id=AUDIENCE, required_claims={"groups": "mail"})
        self.page_sign_in.provider = SingleSignOn(self.issuer, section, clock=self.clock.seconds)
        for groups, status in ((["staff"], 401), (["mail"], 200)):
            self.issuer.details = {"sub": "1", "groups": groups}
            self.assertEqual(self.redeem().status, status)

    def test_single_sign_on_takes_the_address_from_userinfo_only_if_the_sub_claim_matches(self) -> None:
        self.issuer.changes, self.issuer.details = {"email": None}, {"sub": "2", "email": BOB}
        self.assertEqual(self.redeem().status, 401)
        self.issuer.details["sub"] = "1"
        self.assertEqual(self.redeem().json["address"], BOB)

    def test_single_sign_on_refuses_an_address_that_the_id_token_marks_as_unverified(self) -> None:
        for name, value in (("email_verified", False), ("xms_edov", False)):
            self.issuer.changes = {"email": None, name: value}
            self.issuer.details = {"sub": "1", "email": BOB, name: None}
            self.assertEqual(self.redeem().status, 401, name)

    def test_single_sign_on_to_a_suspended_account_is_refused(self) -> None:
        self.successResultOf(self.store.accounts.set_status(self.ids[ANN], AccountStatus.SUSPENDED))
        self.assertEqual(self.send_step("finish-provider", **self.redeem().json).status, 401)

    def test_single_sign_on_refuses_unsafe_redirect_urls(self) -> None:
        self.assertEqual(self.send_step("begin-provider", page="https://other.example.org/").status, 400)
        self.issuer.described["authorization_endpoint"] = "javascript:alert(1)"
        self.assertEqual(self.send_step("begin-provider").status, 503)
