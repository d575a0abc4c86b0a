"""A command with several steps that is refused has changed nothing."""

import shlex
from typing import Any

from sora.storage.postgres.schema.restored_tables import RestoreClass, list_tables
from tests.unit.admin.cli_case import CONFIG, CliTestCase

ANN, BOB, GONE, HELD = "ann@firm.example", "bob@firm.example", "gone@firm.example", "held@shop.example"
UPDATE = f"accounts update --email {ANN}"
REFUSALS = {
    f"accounts delete --email {HELD} --purge --yes": "on hold",
    f"accounts delete --email {HELD} --purge --dry-run": "on hold",
    "accounts purge-domain --domain shop.example --yes": "on hold",
    "accounts purge-domain --domain shop.example --dry-run": "on hold",
    f"{UPDATE} --add-alias ann@home.example": "--new-domain",
    f"{UPDATE} --add-alias a@firm.example --add-alias ann@home.example": "--new-domain",
    f"{UPDATE} --add-alias {GONE} --add-alias {BOB}": BOB,
    f"{UPDATE} --add-alias a@firm.example --add-alias ann@next.example": "prepared",
    f"{UPDATE} --add-alias a@firm.example --remove-alias {ANN}": "own address",
    f"{UPDATE} --remove-alias info@firm.example --password-hash nonsense": "hash",
    f"{UPDATE} --quota 1gb --backend 'no host'": "backend",
    f"accounts update --email info@firm.example --make-primary --add-alias {BOB}": BOB,
    "accounts update --email team@firm.example --add-alias a@firm.example --password lantern-1717": "team",
    f"accounts create --email {GONE} --no-password --alias {BOB}": BOB,
    f"accounts create --email {GONE} --no-password": "max_accounts",
    f"forwards set {GONE} {ANN}": "max_accounts",
    """accounts create --credentials '[{"email": "cy@shop.example", "password": "lantern-1717"},"""
    """ {"email": "di@shop.example", "password_hash": "nonsense"}]'""": "hash",
    f"credentials add --primary {ANN} --email a@firm.example --password-hash nonsense": "hash",
    f"credentials add --primary {ANN} --email {BOB}": BOB,
}


# Covers P18 of docs/develop/test-cases.md.
class RefusalTests(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.config.write_text(f"{CONFIG}[shared_mailboxes]\nenabled = true\n")
        for address in (ANN, BOB, GONE, HELD):
            self.create(address)
        for words in (
            f"{UPDATE} --add-alias info@firm.example",
            f"accounts delete --email {GONE} --yes",
            f"accounts hold --email {HELD} --reason case",
            f"teams create team@firm.example {ANN} -c {self.config}",
            "organisations create next.example",
            "organisations set firm.example --max-accounts 3",
        ):
            self.run_ok(*words.split())

    def read_tables(self) -> dict[str, Any]:
        tables = list_tables(RestoreClass.GOES_BACK, RestoreClass.OWN_RULE)
        return {
            name: self.storage.store.sql(f"SELECT t::text FROM {name} AS t ORDER BY 1")  # noqa: S608
            for name in tables
            if not name.startswith("journal_")
        }

    def assert_refused(self, words: str, reason: str) -> None:
        before = self.read_tables()
        result = self.admin(*shlex.split(words))
        self.assertEqual(result.exit_code, 1, f"{words}: {result.output}")
        self.assertIn(reason, result.stderr, words)
        self.assertEqual([name for name, rows in self.read_tables().items() if rows != before[name]], [], words)

    def test_refused_command_has_changed_nothing(self) -> None:
        for words, reason in REFUSALS.items():
            self.assert_refused(words, reason)

    def test_domain_whose_shared_mail_is_on_hold_keeps_its_groups(self) -> None:
        for words in (
            "groups create --group $staff@old.example",
            "shared create --domain old.example --mailbox Contracts",
            "accounts hold --email (shared)@old.example --reason case",
        ):
            self.run_ok(*words.split())
        before = self.read_tables()
        self.assertIn("on legal hold", self.admin("accounts", "purge-domain", "--domain", "old.example", "-y").stderr)
        self.assertEqual(self.read_tables(), before)

    def test_alias_begins_a_domain_if_the_operator_says_so(self) -> None:
        self.run_ok(*f"{UPDATE} --add-alias ann@home.example --add-alias {GONE} --new-domain".split())
        self.assertIn("ann@home.example", self.run_ok("accounts", "show", "--email", ANN))
