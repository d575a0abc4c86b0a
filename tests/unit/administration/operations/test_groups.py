"""Tests of the calls that change several members of a group."""

from tests.unit.servers.admin_api.api_case import ApiTestCase

ANN, BEN, STRANGER = "ann@example.org", "ben@example.org", "zoe@example.net"
GROUP = "/groups/sales@example.org"


class GroupMemberTests(ApiTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, BEN, STRANGER):
            self.call_ok("POST", "/accounts", {"email": address})

    def test_group_with_a_refused_member_is_not_created(self) -> None:
        self.refused(404, "PUT", GROUP, {"members": [ANN, "typo@example.org"]})
        self.refused(404, "PATCH", GROUP, {"added_members": [ANN]})
        self.assertEqual(self.call_ok("GET", "/groups")["groups"], [])

    def test_member_is_replaced_only_if_the_new_one_is_accepted(self) -> None:
        self.call_ok("PUT", GROUP, {"members": [ANN]})
        for wrong in ("typo@example.org", STRANGER):
            problem = self.refused(404, "PATCH", GROUP, {"removed_members": [ANN], "added_members": [BEN, wrong]})
            self.assertIn(wrong, problem["detail"])
            self.assertEqual(self.call_ok("GET", "/groups")["groups"][0]["members"], [ANN])
        saved = self.call_ok("PATCH", GROUP, {"removed_members": [ANN], "added_members": [BEN]})
        self.assertEqual(saved["members"], [BEN])

    def test_key_of_a_domain_adds_only_members_that_it_may_change(self) -> None:
        key = self.key("tenant", domain="example.org")
        self.call_ok("PUT", f"/administrators/{BEN}", {"everything": True})
        self.call_ok("PUT", GROUP, {"members": [ANN]}, key=key)
        for address in (BEN, STRANGER):
            self.refused(403, "PATCH", GROUP, {"added_members": [address]}, key=key)
