"""What `sora-admin accounts purge-domain` does to the lists of other domains."""

import json
import re
from typing import Any

from tests.unit.admin.cli_case import CliTestCase

ANN, BOARD = "ann@firm.example", "board@firm.example"
CY, DI = "cy@shop.example", "di@shop.example"


class PurgedMemberTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, CY, DI):
            self.create(address)

    def delete(self, address: str, *options: str) -> None:
        self.run_ok("accounts", "delete", "--email", address, "--yes", *options)

    def purge_domain(self, option: str = "--yes", *more: str) -> str:
        return self.run_ok("accounts", "purge-domain", "--domain", "shop.example", option, *more)

    def assert_choice_is_needed(self, member: str) -> None:
        for option in ("--dry-run", "--yes"):
            result = self.admin("accounts", "purge-domain", "--domain", "shop.example", option)
            self.assertEqual((result.exit_code, result.stdout), (1, ""))
            self.assertRegex(result.stderr, f"{re.escape(member)} in {BOARD}.*--former-members")

    def read_board(self) -> Any:
        forward = json.loads(self.run_ok("forwards", "show", BOARD, "--json"))
        return forward["targets"], forward["missing"]

    def test_deleted_member_is_named_and_removed_and_a_present_one_becomes_an_address(self) -> None:
        self.run_ok("forwards", "set", BOARD, ANN, CY, DI)
        self.delete(CY, "--free-address")
        self.assertIn(f"{BOARD}: would lose the deleted {CY}\n", self.purge_domain("--dry-run"))
        self.assertEqual(self.read_board(), ([ANN, CY, DI], [CY]))
        self.assertIn(f"{BOARD}: lost the deleted {CY}\n", self.purge_domain())
        self.assertEqual(self.read_board(), ([ANN, DI], []))

    def test_deleted_member_is_found_by_an_alias_in_another_domain_and_others_stay(self) -> None:
        self.run_ok("accounts", "update", "--email", CY, "--add-alias", "cy@firm.example")
        self.run_ok("forwards", "set", BOARD, ANN, "cy+board@firm.example", DI)
        for address in (ANN, CY):
            self.delete(address)
        self.purge_domain()
        self.assertEqual(self.read_board(), ([ANN, DI], [ANN]))

    def test_operator_can_keep_the_members_if_all_accounts_of_the_domain_were_deleted_first(self) -> None:
        self.run_ok("forwards", "set", BOARD, CY, DI)
        for address in (CY, DI):
            self.delete(address)
        self.assert_choice_is_needed(CY)
        self.purge_domain("--yes", "--former-members", "keep")
        self.assertEqual(self.read_board(), ([CY, DI], []))

    def test_operator_can_remove_a_member_whom_an_interrupted_run_may_have_purged(self) -> None:
        self.run_ok("forwards", "set", BOARD, "cy+board@shop.example", DI)
        self.delete(CY, "--purge")
        self.assert_choice_is_needed("cy+board@shop.example")
        self.purge_domain("--yes", "--former-members", "remove")
        self.assertEqual(self.read_board(), ([DI], []))

    def test_keeping_does_not_apply_to_a_member_who_is_known_to_be_deleted(self) -> None:
        self.run_ok("forwards", "set", BOARD, CY, DI)
        self.delete(CY)
        self.purge_domain("--yes", "--former-members", "keep")
        self.assertEqual(self.read_board(), ([DI], []))


class LinkedDomainTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        for address in (ANN, CY):
            self.create(address)
        self.run_ok("domains", "link", "firm.example", "shop.example", "--yes")
        self.run_ok("shared", "create", "--domain", "shop.example", "--mailbox", "Contracts")
        self.storage.store.sql("UPDATE mailboxes SET messages = 1 WHERE name = 'Contracts'")

    def grant_contracts(self, reader: str) -> None:
        mailbox = "--domain", "shop.example", "--mailbox", "Contracts"
        self.run_ok("acl", "grant", *mailbox, "--identifier", reader, "--rights", "read")

    def test_shared_mail_that_a_linked_domain_uses_stops_the_purge_and_its_dry_run(self) -> None:
        self.grant_contracts(ANN)
        for option in ("--dry-run", "--yes"):
            result = self.admin("accounts", "purge-domain", "--domain", "shop.example", option)
            self.assertEqual((result.exit_code, result.stdout), (1, ""))
            self.assertIn("people of firm.example still use the shared mailbox Contracts", result.stderr)
        self.assertIn("active", self.run_ok("accounts", "show", "--email", CY))

    def test_shared_mail_that_only_the_domain_itself_uses_is_purged(self) -> None:
        self.grant_contracts(CY)
        said = self.run_ok("accounts", "purge-domain", "--domain", "shop.example", "--yes")
        self.assertIn("removed the shared mailboxes", said)
