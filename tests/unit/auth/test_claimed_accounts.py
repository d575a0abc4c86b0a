"""Which account a token opens, and when a sign-in that is under way has ended."""

import math
from functools import partial
from typing import Any

import attrs
import jwt

from sora import aio
from sora.auth.claims import SignInClaim, parse_exact_address
from sora.auth.sessions import is_session_token
from sora.auth.sign_in_reception import SignInRefused
from sora.auth.tokens import TokenIdentity
from sora.core.errors import AddressPassesOn, AuthenticationFailed
from sora.core.ids import AccountId
from sora.core.processes.events import AccountChanged, AccountLeftCell, PasswordRevoked, SignInsEnded
from sora.mail.address_directory import assign_addresses
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.credentials import NewCredential
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.single_sign_on import LinkPurpose
from tests.unit.auth.issuer import LINK
from tests.unit.auth.login_case import USER, LoginTestCase

ALIAS = "alias-" + USER


class ClaimTests(LoginTestCase):
    def find_refusal(self, name: str = USER, issued_before: float = math.inf, **link: Any) -> str:
        """Return why a token is refused; empty if it opens an account."""
        bearer = TokenIdentity(name, math.inf, attrs.evolve(LINK, **link), issued_before)
        finding = self.authenticator.claimed_accounts.find_for_token(bearer, SignInClaim(""), b"")
        verdict = self.successResultOf(aio.start(finding))
        return verdict.reason if isinstance(verdict, SignInRefused) else ""

    def test_claim_may_differ_only_in_ascii_case_and_in_the_encoding_of_its_domain(self) -> None:
        self.assertEqual(parse_exact_address("Kate@Example.ORG"), "kate@example.org")
        self.assertEqual(parse_exact_address("jörg@bücher.example"), "jörg@xn--bcher-kva.example")
        for name in (
            *("kate+x@example.org", "kate+@example.org", '"kate"@example.org', "kate@example.org.", "*@example.org"),
            *(" kate@example.org", "\N{KELVIN SIGN}ate@example.org", "kate@example\N{IDEOGRAPHIC FULL STOP}org", ""),
        ):
            self.assertIsNone(parse_exact_address(name), name)

    def test_first_token_links_the_account_and_other_users_with_its_address_are_refused(self) -> None:
        self.assertEqual([self.find_refusal(), self.find_refusal()], ["", ""])
        self.assertIn("providers release", self.find_refusal(subject="2"))
        self.assertIn("subject_claim", self.find_refusal(subject="2", purpose=LinkPurpose.SINGLE_SIGN_ON))
        self.assertIn("subject_claim", self.find_refusal(subject=""))

    def test_linked_user_does_not_get_another_account_by_taking_its_address(self) -> None:
        self.create("other@example.org", "secret")
        self.find_refusal()
        self.assertIn("linked with another account", self.find_refusal("other@example.org"))

    def test_token_of_a_deleted_account_does_not_open_the_next_one_with_its_address(self) -> None:
        self.find_refusal()
        self.clock.advance(100)
        self.successResultOf(self.store.accounts.set_status(self.account, AccountStatus.DELETED))
        create = partial(self.store.accounts.create, USER, None, ())
        self.successResultOf(
            aio.start(assign_addresses(create, partial(self.store.accounts.release_addresses, [USER])))
        )
        self.assertIn("when the token was issued", self.find_refusal(issued_before=self.clock.seconds() - 1))
        self.assertEqual(self.find_refusal(subject="newcomer", issued_before=self.clock.seconds() - 1), "")

    def test_new_provider_needs_the_release_of_the_links(self) -> None:
        self.find_refusal()
        self.assertIn("change of providers", self.find_refusal(issuer="https://new.example"))
        self.successResultOf(self.store.single_sign_on.release_links(issuer=LINK.issuer))
        self.assertEqual(self.find_refusal(issuer="https://new.example"), "")

    def test_alias_opens_the_account_only_for_its_linked_user(self) -> None:
        self.assertIn("accept_alias_claims", self.find_refusal(ALIAS))
        self.assertEqual([self.find_refusal(), self.find_refusal(ALIAS)], ["", ""])
        self.assertIn("only an alias", self.find_refusal(ALIAS, issuer="other", purpose=LinkPurpose.SINGLE_SIGN_ON))

    def test_address_in_a_database_that_may_be_outdated_opens_an_account_only_for_its_linked_user(self) -> None:
        self.find_refusal()
        self.create("other@example.org", "secret")
        claimed, find = self.authenticator.claimed_accounts, self.store.accounts.find_login_account
        self.patch(
            claimed.accounts,
            "find_login_account",
            lambda address: find(address).addCallback(attrs.evolve, is_unreviewed=True),
        )
        self.assertEqual(self.find_refusal(), "")
        bearer = TokenIdentity("other@example.org", math.inf, attrs.evolve(LINK, subject="2"), math.inf)
        self.failureResultOf(aio.start(claimed.find_for_token(bearer, SignInClaim(""), b"")), AddressPassesOn)
        self.failureResultOf(aio.start(claimed.find_for_certificate(USER, SignInClaim(""), b"")), AddressPassesOn)

    def test_token_without_a_subject_makes_no_link(self) -> None:
        self.assertEqual([self.find_refusal(subject=""), self.find_refusal()], ["", ""])

    def test_token_does_not_open_a_list(self) -> None:
        forward = ForwardRow(targets=(ForwardTarget("a@example.net", None),), is_list=True)
        self.successResultOf(self.store.accounts.set_forward(self.account, forward))
        self.assertIn("list", self.find_refusal())

    def test_token_from_before_the_end_of_the_sign_ins_is_refused(self) -> None:
        self.clock.advance(100)
        self.successResultOf(self.store.accounts.disconnect(self.account))
        self.assertIn("issued before", self.find_refusal(issued_before=self.clock.seconds() - 1))
        self.assertEqual(self.find_refusal(issued_before=self.clock.seconds() + 1), "")


class EndedSignInTests(LoginTestCase):
    def test_password_that_is_replaced_while_it_is_hashed_is_refused(self) -> None:
        self.hashing.held = True
        signing_in = self.sign_in(USER)
        self.assertNoResult(signing_in)
        self.successResultOf(self.store.accounts.set_password(self.account, None))
        self.authenticator.count_account_change()
        self.hashing.held = False
        self.hashing.release()
        self.failureResultOf(signing_in, AuthenticationFailed)

    def test_sign_in_that_is_under_way_follows_a_switch_of_the_log_of_commands(self) -> None:
        self.successResultOf(self.store.accounts.set_debug(self.account, 3_600))
        self.hashing.held = True
        signing_in = self.sign_in(USER)
        self.successResultOf(self.store.accounts.set_debug(self.account, 0))
        self.authenticator.count_account_change()
        self.hashing.held = False
        self.hashing.release()
        user = self.successResultOf(signing_in)
        self.assertEqual(user.debug_until, 0)
        self.successResultOf(self.store.accounts.set_debug(self.account, 3_600))
        self.assertTrue(self.successResultOf(aio.start(self.authenticator.confirm_sign_in(user))).debug_until)

    def test_last_step_of_a_sign_in_is_refused_after_a_kick(self) -> None:
        user = self.successResultOf(self.sign_in(USER))
        self.successResultOf(aio.start(self.authenticator.confirm_sign_in(user)))
        self.successResultOf(self.store.accounts.disconnect(self.account))
        self.failureResultOf(aio.start(self.authenticator.confirm_sign_in(user)), AuthenticationFailed)

    def test_domain_without_main_passwords_accepts_app_passwords(self) -> None:
        user = self.successResultOf(self.sign_in(USER))
        self.successResultOf(self.store.single_sign_on.set_passwordless("example.org", is_passwordless=True))
        self.failureResultOf(self.sign_in(USER), AuthenticationFailed)
        self.failureResultOf(aio.start(self.authenticator.confirm_sign_in(user)), AuthenticationFailed)
        main = self.successResultOf(self.store.accounts.find_login_account(USER)).main_credential
        new = NewCredential(hash=main.hash, name="phone")
        app = self.successResultOf(self.store.credentials.add(self.account, new, count_max=9))
        self.assertEqual(self.successResultOf(self.sign_in(USER)).credential, app)

    def test_ended_session_is_not_taken_for_a_token_of_the_provider(self) -> None:
        tokens = [jwt.encode({"iss": issuer}, "k" * 32) for issuer in ("sora", LINK.issuer)]
        self.assertEqual(list(map(is_session_token, [*tokens, "opaque"])), [True, False, False])

    def test_notice_ends_only_older_sign_ins_or_those_of_its_password(self) -> None:
        account = AccountId(1)
        for notice, expected in (
            (SignInsEnded(account, 11), True),
            (SignInsEnded(account, 10), False),
            (AccountLeftCell(account), True),
            (PasswordRevoked(account, 7), True),
            (PasswordRevoked(account, 11), False),
            (AccountChanged(account), False),
        ):
            self.assertEqual(notice.ends_sign_in(10, 7), expected, notice)
