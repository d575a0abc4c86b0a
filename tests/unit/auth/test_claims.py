"""Tests of parsing a login name and an authorization identity into a claim."""

from twisted.trial import unittest

from sora.auth.claims import SignInClaim, parse_claim
from sora.core.errors import AuthorizationFailed

ANN = "ann@example.org"


class ClaimTests(unittest.SynchronousTestCase):
    """`parse_claim`."""

    def test_login_name_is_converted_to_lower_case_and_stripped_of_its_subaddress(self) -> None:
        for login in (ANN, "Ann@EXAMPLE.org", "ann+x@example.org"):
            for acting_for in ("", ANN, "ANN@example.org"):
                self.assertEqual(parse_claim(login, acting_for), SignInClaim(ANN))

    def test_master_login_accepts_both_the_star_separator_and_the_sasl_authzid(self) -> None:
        forms = (
            (f"{ANN}*admin", ""),
            (f"{ANN}@ADMIN", ""),
            ("Ann+x@example.org*Admin", ""),
            ("admin", ANN),
            ("bob@example.org*admin", ANN),
        )
        for login, acting_for in forms:
            claim = parse_claim(login, acting_for)
            self.assertEqual(claim, SignInClaim(ANN, master="admin"), login)
            self.assertEqual((claim.throttled_name, str(claim)), ("*admin", f"{ANN}*admin"))

    def test_login_name_parser_marks_a_malformed_name_as_invalid(self) -> None:
        for login in ("admin", "*admin", "@admin", f"{ANN}*", f"{ANN}@", f"{ANN}*a*b", f"{ANN}*a b", "x y@z*admin", ""):
            claim = parse_claim(login)
            self.assertEqual((claim.is_possible, claim.master), (False, ""), login)
        self.assertEqual(parse_claim("a*b@example.org"), SignInClaim("a*b@example.org"))
        self.assertLess(len(parse_claim("x" * 10_000).throttled_name), 600)
        self.assertEqual(parse_claim("admin", "nonsense"), SignInClaim("nonsense", is_possible=False, master="admin"))

    def test_sasl_authzid_of_another_user_is_refused_except_for_master_users(self) -> None:
        for acting_for in ("bob@example.org", "nonsense"):
            with self.assertRaises(AuthorizationFailed):
                parse_claim(ANN, acting_for)
