"""What `sora-admin accounts purge-domain` does to the lists of other domains."""

import json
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

    def purge_domain(self, option: str = "--yes") -> str:
        return self.run_ok("accounts", "purge-domain", "--domain", "shop.example", option)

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

    def test_members_stay_if_all_accounts_of_the_domain_were_deleted_first(self) -> None:
        self.run_ok("forwards", "set", BOARD, CY, DI)
        for address in (CY, DI):
            self.delete(address)
        self.purge_domain()
        self.assertEqual(self.read_board(), ([CY, DI], []))

    def test_member_whom_an_interrupted_run_has_purged_stays(self) -> None:
        self.run_ok("forwards", "set", BOARD, "cy+board@shop.example", DI)
        self.delete(CY, "--purge")
        self.purge_domain()
        self.assertEqual(self.read_board(), (["cy+board@shop.example", DI], []))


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
