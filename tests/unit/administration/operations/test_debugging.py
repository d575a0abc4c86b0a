"""Tests of the operations that log an account's commands."""

from tests.unit.administration.operations.firm_key_case import FirmKeyCase
from tests.unit.administration.operations.removal_case import ANN, BOSS, ZOE

DAY = 86_400


class DebugTests(FirmKeyCase):
    def test_debug_is_recorded_and_ends_by_itself_after_a_day_at_most(self) -> None:
        path = f"/accounts/{ANN}/debug"
        self.refused(422, "PUT", path, {"seconds": DAY + 1})
        self.assertIsNotNone(self.call_ok("PUT", path, {"seconds": 60}, key=self.firm)["until"])
        self.assertEqual(self.list_actions(ANN)[0][0], "start debug")
        self.assertTrue(self.successResultOf(self.store.accounts.find_login_account(ANN)).debug_until)
        self.clock.advance(60)
        self.assertIsNone(self.call_ok("GET", path)["until"])
        self.assertEqual(self.successResultOf(self.store.accounts.find_login_account(ANN)).debug_until, 0)

    def test_administrator_of_a_domain_reaches_neither_a_stranger_nor_a_superior(self) -> None:
        self.call_ok("PUT", f"/administrators/{BOSS}", {"everything": True})
        for address, status in ((ZOE, 404), (BOSS, 403)):
            for method, rest, body in (
                ("PUT", "/debug", {"seconds": 60}),
                ("GET", "/debug", None),
                ("DELETE", "/debug", None),
                ("GET", "/deleted-usage", None),
                ("PATCH", "", {"without_protocols": ["pop3"]}),
            ):
                self.refused(status, method, f"/accounts/{address}{rest}", body, key=self.firm)

    def test_silent_worker_is_named(self) -> None:
        self.assertEqual(self.call_ok("GET", f"/accounts/{ANN}/debug")["missing_nodes"], ["mx.example.org"])
