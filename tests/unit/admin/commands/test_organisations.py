"""`sora-admin organisations`."""

import json

from tests.unit.admin.cli_case import CliTestCase

IMPORTED = ("ann@shop.example", "bob@shop.example", "cy@shop.example", "di@other.example")


class OrganisationCommandTests(CliTestCase):
    def run_words(self, words: str, exit_code: int = 0) -> str:
        result = self.admin("organisations", *words.split(), "-c", str(self.config))
        self.assertEqual(result.exit_code, exit_code, result.output)
        return result.output

    def test_terms_are_set_one_by_one(self) -> None:
        self.run_words("set shop.example --status prepared --max-accounts 5 --max-recipients 9 --strangers")
        self.create("ann@shop.example")
        self.run_words("set shop.example --max-recipients none")
        self.assertIn(
            "max accounts:   5\nmax recipients: no limit\npeople are:     strangers\n",
            self.run_words("show shop.example"),
        )
        self.assertEqual(self.run_words("list"), "shop.example: prepared, accounts: 1, a customer\n")

    def test_unlocking_a_mistyped_domain_warns(self) -> None:
        self.assertIn("was unknown", self.run_words("set shpo.example --status active"))
        self.assertNotIn("was unknown", self.run_words("set shpo.example --status active"))

    def test_account_names_its_organisation_only_if_that_is_not_active(self) -> None:
        self.create("ann@shop.example")
        show = ("accounts", "show", "--email", "ann@shop.example", "-c", str(self.config))
        self.assertNotIn("organisation", self.run_ok(*show))
        self.run_words("set shop.example --status locked")
        self.assertIn("its organisation is locked", self.run_ok(*show))

    def test_limit_that_is_no_number_is_refused(self) -> None:
        self.assertIn("--max-accounts", self.run_words("set shop.example --max-accounts many", 2))

    def assert_import_is_limited(self, command: str, content: str) -> None:
        self.run_words("set shop.example --status active --max-accounts 2")
        self.create("ann@shop.example")
        file = self.config.with_name("accounts")
        file.write_text(content)
        for options, field in ((["--dry-run"], "could_be_created"), ([], "created")):
            result = self.admin("accounts", command, str(file), "--json", *options, "-c", str(self.config))
            report = json.loads(result.stdout)
            self.assertEqual((result.exit_code, report[field]), (1, 2))
            self.assertEqual(["max_accounts" in line["reason"] for line in report["not_taken"]], [False, True])

    def test_import_of_a_table_and_its_dry_run_skip_accounts_beyond_the_limit(self) -> None:
        self.assert_import_is_limited("import", "\n".join(("email", *IMPORTED)))

    def test_import_of_a_passwd_file_and_its_dry_run_skip_accounts_beyond_the_limit(self) -> None:
        self.assert_import_is_limited("import-passwd", "".join(f"{name}:{{PLAIN}}secret\n" for name in IMPORTED))

    def test_dry_run_of_an_import_takes_the_last_account_that_fits(self) -> None:
        self.run_words("set shop.example --status active --max-accounts 1")
        file = self.config.with_name("accounts")
        file.write_text("email\nann@shop.example")
        report = self.run_ok("accounts", "import", str(file), "--json", "--dry-run", "-c", str(self.config))
        self.assertEqual(json.loads(report)["could_be_created"], 1)

    def test_passwd_file_is_not_imported_for_the_former_owner_of_a_domain(self) -> None:
        config = ("-c", str(self.config))
        self.create("ann@shop.example")
        self.run_ok("accounts", "delete", "--email", "ann@shop.example", "--purge", "--yes", *config)
        file = self.config.with_name("passwd")
        file.write_text("bob@shop.example:{PLAIN}secret\n")
        self.assertIn("purge-domain", self.admin("accounts", "import-passwd", str(file), *config).output)
        self.run_ok("accounts", "purge-domain", "--domain", "shop.example", "--yes", *config)
        self.assertIn("1 accounts created", self.run_ok("accounts", "import-passwd", str(file), *config))

    def test_table_of_a_prepared_customer_is_imported_only_into_its_own_domains(self) -> None:
        self.run_words("create shop.example")
        self.create("zoe@other.example")
        file = self.config.with_name("accounts")
        file.write_text(
            "email,aliases\na@shop.example,\nb@shop.example,b@new.example\nc@new.example,\nd@other.example,"
        )
        for options in (["--dry-run"], []):
            result = self.admin("accounts", "import", str(file), "--json", *options, "-c", str(self.config))
            self.assertEqual([line["line"] for line in json.loads(result.stdout)["not_taken"]], [3, 4, 5])
        self.assertNotIn("new.example", self.run_words("list"))

    def test_import_and_its_dry_run_refuse_a_declared_customers_alias_in_an_unknown_domain(self) -> None:
        self.run_words("set shop.example --status active")
        self.run_words("set-default --owner customer")
        self.create("zoe@other.example")
        file = self.config.with_name("accounts")
        rows = ("a@shop.example,a@other.example", "b@shop.example,b@new.example", "c@other.example,c@brand.example")
        file.write_text("\n".join(("email,aliases", *rows)))
        for options in (["--dry-run"], []):
            result = self.admin("accounts", "import", str(file), "--json", *options, "-c", str(self.config))
            [skipped] = json.loads(result.stdout)["not_taken"]
            self.assertIn("domains link shop.example new.example", skipped["reason"])
