"""Tests of the sign-in with a second factor, and of what the main password opens without it."""

import hashlib
import json
from base64 import b64encode
from typing import Any

import cbor2
import pyotp
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from twisted.internet.defer import ensureDeferred

from sora.auth import second_factors
from sora.auth.new_password import PasswordHasher
from sora.auth.scram_keys import ProofVerifier
from sora.core.errors import AuthenticationFailed
from sora.core.formats.encoding import encode_base64url
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.second_factors import FREE_GUESSES, GUESS_WAIT
from tests.unit.servers.user_api.user_api_case import ANN, BOB, HASH, PASSWORD, hashed
from tests.unit.servers.webmail.sign_in_case import ORIGIN, SignInTestCase, make_factor_calls

APP_PASSWORD = "the password of her phone"


class SoftwarePasskey:
    """A passkey that counts no signatures, like those that are shared between devices."""

    def __init__(self) -> None:
        self._key, self._id = Ed25519PrivateKey.generate(), b"sixteen octets.."

    def _make_answer(self, **response: bytes) -> dict[str, Any]:
        id, fields = encode_base64url(self._id), {name: encode_base64url(value) for name, value in response.items()}
        return {"id": id, "rawId": id, "type": "public-key", "response": fields}

    def answer(self, challenge: str, *, is_new: bool = False, origin: str = ORIGIN) -> dict[str, Any]:
        kind = "webauthn.create" if is_new else "webauthn.get"
        client = json.dumps({"type": kind, "challenge": challenge, "origin": origin}).encode()
        data = hashlib.sha256(b"mail.example.org").digest() + (b"\x41" if is_new else b"\x01") + bytes(4)
        if not is_new:
            signature = self._key.sign(data + hashlib.sha256(client).digest())
            return self._make_answer(clientDataJSON=client, authenticatorData=data, signature=signature)
        public = cbor2.dumps({1: 1, 3: -8, -1: 6, -2: self._key.public_key().public_bytes_raw()})
        attested = {"fmt": "none", "attStmt": {}, "authData": data + bytes(16) + b"\0\x10" + self._id + public}
        return self._make_answer(clientDataJSON=client, attestationObject=cbor2.dumps(attested))


class SecondFactorTests(SignInTestCase):
    def send_password(self, address: str = ANN, password: str = PASSWORD) -> Any:
        self.cookies.clear()
        return self.send_step("sign-in", address=address, password=password)

    def make_code(self) -> str:
        return pyotp.HOTP(self.secret).at(int(self.clock.seconds()) // 30)

    def add_app(self, **step: str) -> Any:
        offer = self.send_step("offer-factor", **step).json
        self.secret = offer["secret"]
        return self.send_step("add-factor", offer=offer["offer"], code=self.make_code(), **step)

    def enrol(self) -> list[str]:
        """Give Ann an authenticator app, and return her recovery codes."""
        self.send_password()
        codes: list[str] = self.add_app().json["recoveryCodes"]
        self.clock.advance(30)
        return codes

    def prove(self, code: str) -> int:
        return self.send_step("prove", token=self.send_password().json["token"], code=code).status

    def add_app_password(self) -> None:
        new = NewCredential(hash=hashed(APP_PASSWORD), name="phone")
        self.successResultOf(self.store.credentials.add(self.ids[ANN], new, count_max=5))

    def opens(self, protocol: str, password: str) -> bool:
        authenticator = self.services.gate.authenticator
        result = ensureDeferred(authenticator.sign_in(ANN, password, mechanism="PLAIN", protocol=protocol, peer=""))
        self.clock.advance(20)
        return bool(self.successResultOf(result.addErrback(lambda failure: not failure.trap(AuthenticationFailed))))

    def test_adding_a_second_factor_makes_mail_clients_need_an_app_password(self) -> None:
        self.add_app_password()
        protocols = ("imap", "pop3", "managesieve", "smtp", "http")
        self.assertTrue(all(self.opens(protocol, PASSWORD) for protocol in protocols))
        self.enrol()
        for protocol in protocols:
            self.assertEqual((self.opens(protocol, PASSWORD), self.opens(protocol, APP_PASSWORD)), (False, True))

    def test_user_api_and_jmap_refuse_the_main_password_once_the_account_has_a_second_factor(self) -> None:
        earlier = self.sign_in()
        self.enrol()
        self.assertTrue(self.can_read_mail())
        self.assertEqual(self.call("GET", "/account", token=earlier).status, 401)
        self.assertEqual(self.call("POST", "/auth/login", {"email": ANN, "password": PASSWORD}, token=None).status, 401)
        basic = {"authorization": "Basic " + b64encode(f"{ANN}:{PASSWORD}".encode()).decode()}
        self.assertEqual(self.call("GET", "/.well-known/jmap", token=None, base="", headers=basic).status, 401)

    def test_scram_refuses_the_main_password_once_the_account_has_a_second_factor(self) -> None:
        keys = PasswordHasher(4, 4_096).hash_new_password(PASSWORD, None)
        self.successResultOf(self.store.accounts.set_password(self.ids[ANN], HASH, scram=keys.scram))
        proofs = ProofVerifier(self.accounts, iterations=4_096)
        self.assertIsNotNone(self.successResultOf(proofs.find_claimant(ANN, "imap", "")).credential)
        self.enrol()
        self.assertIsNone(self.successResultOf(proofs.find_claimant(ANN, "imap", "")).credential)

    def test_login_token_grants_no_access_until_the_second_factor_is_verified(self) -> None:
        self.enrol()
        answer = self.send_password()
        self.assertEqual((answer.status, answer.json["step"], self.cookies), (202, "prove", {}))
        token = self.cookies["sora"] = answer.json["token"]
        self.assertFalse(self.can_read_mail())
        self.assertEqual(self.call("GET", "/account", token=token).status, 401)
        for action in ("offer-factor", "add-factor", "list-factors", "remove-factor", "renew-codes"):
            self.assertEqual(self.send_step(action, token=token, id="totp").status, 401)

    def test_webmail_login_expires_if_the_second_factor_comes_too_late_or_the_account_changes(self) -> None:
        codes, accounts, account = self.enrol(), self.store.accounts, self.ids[ANN]
        for end in (
            lambda: self.clock.advance(601),
            lambda: accounts.set_password(account, HASH),
            lambda: accounts.set_status(account, AccountStatus.SUSPENDED),
        ):
            token = self.send_password().json["token"]
            end()
            self.assertEqual(self.send_step("prove", token=token, code=codes[0]).status, 401)

    def test_code_from_an_authenticator_app_is_accepted_only_once(self) -> None:
        self.enrol()
        self.assertEqual(self.prove(self.make_code()), 200)
        self.assertTrue(self.can_read_mail())
        self.assertEqual(self.prove(self.make_code()), 403)
        self.assertFalse(self.can_read_mail())

    def test_recovery_code_works_only_once(self) -> None:
        codes = self.enrol()
        self.assertEqual(
            [self.prove(code) for code in (codes[0].upper(), codes[0], "totp", codes[1])], [200, 403, 403, 200]
        )
        renewed = self.send_step("renew-codes").json["recoveryCodes"]
        self.assertEqual((self.prove(codes[2]), self.prove(renewed[0])), (403, 200))

    def test_wrong_totp_codes_do_not_block_recovery_codes(self) -> None:
        codes = self.enrol()
        self.assertEqual({self.prove("abcdef") for _ in range(FREE_GUESSES)}, {403})
        self.assertEqual((self.prove(self.make_code()), self.prove(codes[0])), (429, 200))
        self.clock.advance(GUESS_WAIT)
        self.assertEqual(self.prove(self.make_code()), 200)

    def test_app_password_cannot_open_the_account_page_or_change_second_factors(self) -> None:
        self.add_app_password()
        self.assertEqual(self.send_password(password=APP_PASSWORD).status, 200)
        self.assertEqual(self.send_step("offer-factor").status, 403)
        self.enrol()
        self.assertEqual(self.send_password(password=APP_PASSWORD).status, 401)
        token = self.sign_in(password=APP_PASSWORD)
        self.assertEqual(self.call("POST", "/app-passwords", {"name": "more"}, token=token).status, 403)

    def test_changing_second_factors_needs_a_recent_login(self) -> None:
        self.enrol()
        self.clock.advance(600)
        for action in ("offer-factor", "add-factor", "remove-factor", "renew-codes"):
            self.assertEqual(self.send_step(action, id="totp").json["code"], "SignInTooOld")
        self.prove(self.make_code())
        self.assertEqual(self.send_step("remove-factor", id="totp").status, 200)
        self.assertTrue(self.opens("imap", PASSWORD))

    def test_user_who_has_a_second_factor_can_still_change_the_account_password(self) -> None:
        self.enrol()
        change = {"current": PASSWORD, "new": "another secret of hers"}
        self.assertEqual(self.call("PUT", "/password", change, token=self.cookies["sora"]).status, 204)

    def test_change_of_the_password_does_not_undo_a_reset_during_its_hashing(self) -> None:
        self.enrol()
        hash_new_password = PasswordHasher.hash_new_password
        account = self.successResultOf(self.store.accounts.read_account(ANN))

        def reset_and_hash(*arguments: Any) -> Any:
            self.successResultOf(self.store.accounts.set_password(account.id, None))
            return hash_new_password(*arguments)

        self.patch(PasswordHasher, "hash_new_password", reset_and_hash)
        change = {"current": PASSWORD, "new": "another secret of hers"}
        self.assertEqual(self.call("PUT", "/password", change, token=self.cookies["sora"]).status, 401)
        self.assertIsNone(self.successResultOf(self.store.credentials.find_main_hash(account.id)))

    def test_user_must_add_a_second_factor_at_login_if_the_domain_requires_one(self) -> None:
        self.send_password()
        self.successResultOf(self.store.second_factors.set_required("example.org", is_required=True))
        self.assertFalse(self.can_read_mail() or self.opens("imap", PASSWORD))
        step = self.send_password().json
        self.assertEqual((step["step"], self.add_app(token=step["token"]).status), ("enrol", 200))
        self.assertTrue(self.can_read_mail())
        self.assertEqual(self.send_step("remove-factor", id="totp").status, 409)
        self.assertEqual(self.send_step("offer-factor", token=step["token"]).status, 401)

    def test_step_after_the_password_does_not_return_after_a_suspension(self) -> None:
        self.successResultOf(self.store.second_factors.set_required("example.org", is_required=True))
        token = self.send_password().json["token"]
        for status in (AccountStatus.SUSPENDED, AccountStatus.ACTIVE):
            self.successResultOf(self.store.accounts.set_status(self.ids[ANN], status))
        self.assertEqual(self.send_step("offer-factor", token=token).status, 401)

    def test_totp_setup_refuses_a_wrong_code_and_a_secret_that_was_offered_to_another_account(self) -> None:
        self.send_password(BOB)
        offer = self.send_step("offer-factor").json
        self.secret = offer["secret"]
        self.assertEqual(self.send_step("add-factor", offer=offer["offer"], code="abcdef").status, 403)
        self.send_password()
        self.assertEqual(self.send_step("add-factor", offer=offer["offer"], code=self.make_code()).status, 401)

    def test_totp_secret_is_reencrypted_when_a_new_key_is_configured(self) -> None:
        self.enrol()
        [(data,)] = self.store.sql("SELECT data FROM second_factors WHERE id = 'totp'")
        self.assertNotIn(self.secret.encode().hex(), data)
        self.page_sign_in.factors = make_factor_calls(self, ["a configured key"])
        self.assertEqual(self.prove(self.make_code()), 200)
        self.page_sign_in.factors = make_factor_calls(self)
        self.assertEqual(self.prove(self.make_code()), 503)

    def add_passkey(self) -> Any:
        offer = self.send_step("offer-factor").json
        answer = SoftwarePasskey().answer(offer["challenge"], is_new=True)
        return self.send_step("add-factor", offer=offer["offer"], passkey=answer)

    def test_recovery_codes_stay_valid_when_the_user_adds_another_second_factor(self) -> None:
        codes = self.enrol()
        self.assertEqual(self.add_passkey().json, {"recoveryCodes": []})
        self.assertEqual(self.prove(codes[0]), 200)

    def test_user_can_still_add_an_authenticator_app_after_reaching_the_passkey_limit(self) -> None:
        self.patch(second_factors, "PASSKEYS_MAX", 1)
        self.send_password()
        self.assertEqual(self.add_passkey().status, 200)
        self.assertIn("already has 1 passkeys", self.add_passkey().json["detail"])
        self.assertEqual(self.add_app().status, 200)

    def test_passkey_is_refused_on_a_page_without_tls(self) -> None:
        self.send_password()
        self.add_passkey()
        step, origin = self.send_password().json, ORIGIN.replace("https", "http")
        headers = self._make_headers() | {"origin": origin}
        self.patch(self, "_make_headers", lambda: headers)
        answer = SoftwarePasskey().answer(step["challenge"], origin=origin)
        refusal = self.send_step("prove", token=step["token"], passkey=answer, page=f"{origin}/")
        self.assertIn("https://", refusal.json["detail"])

    def test_passkey_response_is_refused_if_replayed_or_signed_for_another_challenge_or_origin(self) -> None:
        passkey = SoftwarePasskey()
        self.send_password()
        offer = self.send_step("offer-factor").json
        added = self.send_step(
            "add-factor", offer=offer["offer"], passkey=passkey.answer(offer["challenge"], is_new=True)
        )
        self.assertEqual(added.status, 200)
        step = self.send_password().json
        right = passkey.answer(step["challenge"])
        answers = [
            passkey.answer(offer["challenge"]),
            passkey.answer(step["challenge"], origin="https://mail.example.net"),
            {**right, "response": 7},
            right,
            right,
        ]
        statuses = [self.send_step("prove", token=step["token"], passkey=answer).status for answer in answers]
        self.assertEqual(statuses, [403, 403, 403, 200, 403])
