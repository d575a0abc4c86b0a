"""Tests of the operations on second factors."""

from sora.storage.interfaces.audit_trail import AuditQuery
from sora.storage.interfaces.second_factors import FactorKind, NewFactor
from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN = "ann@example.org"
FACTORS = f"/accounts/{ANN}/second-factors"


class SecondFactorOperationTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.call_ok("POST", "/accounts", {"email": ANN})

    def test_admin_can_reset_the_second_factors_and_recovery_codes_of_an_account(self) -> None:
        account = self.successResultOf(self.store.accounts.read_account(ANN)).id
        factors = [NewFactor(id=kind.value, kind=kind, data="hidden") for kind in FactorKind]
        self.successResultOf(self.store.second_factors.add_factors(account, factors, are_first=True))
        listed = self.call_ok("GET", FACTORS)
        self.assertEqual(
            ([row["kind"] for row in listed["factors"]], listed["recovery_codes"]), (["passkey", "totp"], 1)
        )
        self.assertNotIn("hidden", str(listed))
        self.assertEqual(self.call("DELETE", FACTORS).status, 204)
        self.assertEqual(self.call_ok("GET", FACTORS), {"factors": [], "recovery_codes": 0, "required": False})
        events = self.successResultOf(self.store.audit_trail.list_events(AuditQuery(action="reset"), limit=9))
        self.assertEqual([event.email for event in events], [ANN])

    def test_admin_api_can_turn_mandatory_second_factors_on_and_off_for_a_domain(self) -> None:
        for required in (True, False):
            self.call_ok("PUT", "/domains/Example.org/second-factor", {"required": required})
            self.assertEqual(self.call_ok("GET", "/domains/example.org/second-factor")["required"], required)
            self.assertEqual(self.call_ok("GET", FACTORS)["required"], required)
