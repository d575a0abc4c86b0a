"""Tests of the doctor's questions about the owners of domains, and about members that are mere addresses."""

import re
import shlex

from tests.unit.host.checks.healthy_service import DoctorTestCase

BO = "bo@shop.example"


class OwnerCheckTests(DoctorTestCase):
    def command(self, line: str) -> None:
        self.run_ok(*shlex.split(line), "-c", str(self.config))

    def add_shop(self) -> None:
        self.command(f"accounts create --email {BO} --password long-enough-password")

    def read_advice(self, check: str) -> list[str]:
        [finding] = self.examine(check)
        return re.findall("`sora-admin (.*?)`", finding.next_step)

    def test_family_and_firm_with_one_helpdesk_are_asked_nothing(self) -> None:
        self.command("administrators set --email ann@example.org --domain example.org")
        self.assertEqual(self.examine("owners"), [])
        self.add_shop()
        self.command("administrators set --email ann@example.org --domain example.org --domain shop.example")
        self.assertEqual(self.examine("owners"), [])

    def test_domain_with_its_own_administrator_is_asked_about_until_either_command_is_run(self) -> None:
        self.add_shop()
        for choice, domain in enumerate(("shop.example", "example.org")):
            self.command(f"administrators set --email {BO} --domain {domain}")
            self.command(self.read_advice("owners")[choice])
            self.assertEqual(self.examine("owners"), [])

    def test_default_owner_answers_for_a_guessed_customer(self) -> None:
        self.add_shop()
        self.successResultOf(self.storage.store.domains.set_owner("shop.example", is_customer=True, declares=False))
        self.assertIn("shop.example (counts as a customer)", self.examine("owners")[0].text)
        self.command("organisations set-default --owner customer")
        self.assertEqual(self.examine("owners"), [])

    def test_advice_turns_an_address_into_a_person(self) -> None:
        self.add_shop()
        self.command(f"forwards add all@example.org {BO}")
        for owner in ("customer", "operator"):
            self.command(f"organisations set shop.example --owner {owner}")
        for line in self.read_advice("forwards"):
            self.command(line)
        self.assertEqual(self.examine("forwards"), [])
