"""Tests of the list members that a domain's key names by an alias of its domain."""

from tests.unit.administration.operations.organisation_case import BOB, OrganisationCase


class AliasDomainMemberTests(OrganisationCase):
    def test_member_is_a_person_also_if_written_with_capitals(self) -> None:
        self.call_ok("PUT", "/domains/brand.example/alias", {"main_domain": "firm.example"})
        self.call_ok("PUT", "/forwards/board@firm.example", {"targets": ["Bob@brand.example"]}, key="firm")
        self.call_ok("DELETE", f"/accounts/{BOB}?purge=true")
        self.create(BOB)
        self.assertTrue(self.call_ok("GET", "/forwards/board@firm.example")["reaches_nobody"])
