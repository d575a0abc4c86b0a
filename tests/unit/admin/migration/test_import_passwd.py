"""Tests of `sora-admin accounts import-passwd`, which reads Dovecot's passwd-file."""

import json

from sora.core.errors import DatabaseUnavailable
from sora.protocols.sasl.passwords import hash_password, verify_password
from sora.storage.interfaces.accounts import AccountStatus, LoginAccount
from tests.support.long import long_test
from tests.unit.admin.cli_case import RELAY, USER, CliTestCase

ANN = "ann@example.com"
MD5 = "$1$J2Q3fYEm$9B747gn5KyeU.0Jdhr8DT0"
SCRAM = (
    "{SCRAM-SHA-256}4096,vQBk20E0IOHvRFe4WBYxjw==,dEFHyMXJsiej/p4j8aWdPUNmc3/lMpjLsSMGiM10DL8=,"
    "3RPHiRwyFEKtFuhCqR/8Sid4eVeTQuu/+0p++dacV7M="
)


class ImportTests(CliTestCase):
    """Importing a passwd-file."""

    def run_import(self, text: str | bytes, *more: str, code: int = 0) -> tuple[str, str]:
        file = self.folder / "users"
        file.write_bytes(text if isinstance(text, bytes) else text.encode())
        result = self.admin("accounts", "import-passwd", str(file), *more)
        self.assertEqual(result.exit_code, code, result.output)
        return result.stdout, result.stderr.replace(f"{file}:", "")

    def login(self, address: str) -> LoginAccount:
        found = self.successResultOf(self.storage.store.accounts.find_login_account(address))
        assert found is not None
        return found

    def test_passwd_file_users_are_imported_with_their_passwords(self) -> None:
        bcrypt = hash_password("geheim", cost=4)
        out, err = self.run_import(
            b"\xef\xbb\xbf# made by hand\r\n"
            + f"{ANN}:{bcrypt}:500:500:Ann Other:/home/ann:/bin/sh:userdb_quota_rule=*:storage=1G x=y\r\n".encode()
            + f"\r\n:nobody\r\nBob@Example.com:{MD5}\r\n".encode()
            + f"scram@example.com:{SCRAM}::::::allow_nets=192.0.2.0/24,2001:db8::1,local\n".encode()
            + b"plain@example.com:{PLAIN}p:::::\nb64@example.com:{PLAIN.B64}cMOkIHNz"
        )
        self.assertEqual(out, "5 accounts created, 0 passwords replaced, 0 lines skipped\n")
        self.assertIn("userdb_quota_rule (1), x (1)", err)
        hashes = {address: self.login(address).credentials[0] for address in (ANN, "bob@example.com")}
        self.assertEqual({one.hash for one in hashes.values()}, {bcrypt, "{CRYPT}" + MD5})
        (scram,) = self.login("scram@example.com").credentials
        self.assertEqual((scram.hash, scram.scram), (SCRAM, SCRAM))
        self.assertEqual([str(one) for one in scram.networks], ["192.0.2.0/24", "2001:db8::1/128", "127.0.0.1/32"])
        for name, password in (("plain", b"p"), ("b64", "pä ss".encode())):
            (credential,) = self.login(f"{name}@example.com").credentials
            self.assertTrue(credential.hash.startswith("{SCRAM-SHA-256}"))
            self.assertTrue(verify_password(password, credential.hash))
        self.assertEqual(self.successResultOf(self.storage.store.accounts.read_account(ANN)).mailboxes, 6)

    def test_passwd_import_reports_the_numbers_of_skipped_lines_and_prints_no_passwords(self) -> None:
        lines = (
            "des@example.com:LYZpZamhiEd.k",
            "no domain:x",
            "ann:{PLAIN}secret",
            "empty@example.com::500",
            "out@example.com:{PLAIN}secret::::::nopassword=y",
            "out@example.com:{PLAIN}secret::::::allow_nets=home",
            "tag+x@example.com:{PLAIN}secret",
            "twice@example.com:{PLAIN}secret",
            "TWICE@example.com:{PLAIN}secret",
            "odd@example.com:{ROT13}frperg",
            "odd@example.com:{PLAIN.HEX}xyz",
            "nul@example.com:{PLAIN}a\0b",
            "long@example.com:{PLAIN}" + "x" * 70_000,
        )
        out, err = self.run_import("\n".join(lines).encode() + b"\nlatin@example.com:{PLAIN}p\xe4ss\n", code=1)
        self.assertEqual(out, "1 accounts created, 0 passwords replaced, 13 lines skipped\n")
        told = err.splitlines()
        self.assertEqual([int(line.partition(":")[0]) for line in told], [1, 2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 13, 14])
        for line, word in zip(told, ("eight", "", "--domain", "no pass", "nopassword", "allow_nets"), strict=False):
            self.assertIn(word, line)
        self.assertIn("this user is already in line 8", told[7])
        self.assertNotIn("secret", err)
        self.assertNotIn("LYZ", err)

    def test_passwd_import_changes_existing_accounts_only_with_the_replace_passwords_option(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "info@example.com")
        gone = "gone@example.com"
        self.create(gone)
        self.run_ok("accounts", "delete", "--email", gone, "--yes")
        text = f"{USER}:{{PLAIN}}new"
        out, err = self.run_import(text)
        self.assertEqual(out, "0 accounts created, 0 passwords replaced, 1 lines skipped\n")
        self.assertIn(f"1: {USER}: the account exists", err)
        self.assertTrue(verify_password(b"first", self.hash_of()))
        out, err = self.run_import(
            f"{text}\ninfo@example.com:{{PLAIN}}x\n{gone}:{{PLAIN}}x", "--replace-passwords", code=1
        )
        self.assertEqual(out, "0 accounts created, 1 passwords replaced, 2 lines skipped\n")
        self.assertIn(f"taken by {USER}", err)
        self.assertTrue(verify_password(b"new", self.hash_of()))
        self.assertIs(self.login(gone).status, AccountStatus.DELETED)

    def list_states(self, *names: str) -> list[str]:
        return [self.login(f"{name}@example.com").status.value for name in names]

    def test_locked_users_become_suspended_accounts_that_keep_a_usable_hash(self) -> None:
        locks = {"mark": f"!{MD5}", "inner": f"{{MD5-CRYPT}}*{MD5}", "outer": "!!{PLAIN}pä ss"}
        locks |= {name: f"{MD5}::::::{name}=y" for name in ("nologin", "fail", "deny")}
        bare = {"star": "*", "word": "SUSPENDED", "empty": "::::::nologin"}
        out, err = self.run_import("".join(f"{name}@example.com:{rest}\n" for name, rest in (locks | bare).items()))
        self.assertEqual((out, err), ("9 accounts created, 0 passwords replaced, 0 lines skipped\n", ""))
        self.assertEqual(set(self.list_states(*locks, *bare)), {"suspended"})
        for name in locks | bare:
            hashes = [one.hash for one in self.login(f"{name}@example.com").credentials]
            self.assertEqual([verify_password("pä ss".encode(), one) for one in hashes], [True] * (name in locks))

    def test_plain_password_that_begins_like_a_lock_is_a_password(self) -> None:
        self.run_import(f"{ANN}:!first\nbob@example.com:{{PLAIN}}*second", "--scheme", "PLAIN")
        self.assertEqual(self.list_states("ann", "bob"), ["active", "active"])
        self.assertTrue(verify_password(b"!first", self.hash_of(ANN)))

    def test_later_lock_suspends_an_account_only_with_replace_passwords_and_nothing_activates_it(self) -> None:
        self.run_import(f"{ANN}:{MD5}")
        self.assertIn("add --replace-passwords", self.run_import(f"{ANN}:SUSPENDED", code=1)[1])
        planned = self.run_import(f"{ANN}:SUSPENDED", "--replace-passwords", "--dry-run")[1]
        self.assertEqual(
            (self.list_states("ann"), planned), (["active"], f"1: {ANN}: the existing account becomes suspended\n")
        )
        for field in ("SUSPENDED", "SUSPENDED", MD5):
            self.run_import(f"{ANN}:{field}", "--replace-passwords")
            self.assertEqual((self.list_states("ann"), self.hash_of(ANN)), (["suspended"], "{CRYPT}" + MD5))

    def test_lock_of_a_user_who_has_signed_in_here_is_only_named(self) -> None:
        self.create(ANN)
        self.successResultOf(self.storage.store.accounts.record_sign_ins([ANN]))
        self.assertIn("has moved here", self.run_import(f"{ANN}:!{MD5}", "--replace-passwords", code=1)[1])
        self.assertEqual(self.list_states("ann"), ["active"])
        self.assertTrue(verify_password(b"first", self.hash_of(ANN)))

    def test_locked_user_with_an_outside_forward_is_suspended_and_named(self) -> None:
        self.create(ANN)
        self.config.write_text(RELAY)
        self.run_ok("forwards", "add", ANN, "ann@example.net", "-c", str(self.config))
        self.assertIn("--no-password --status active", self.run_import(f"{ANN}:*", "--replace-passwords", code=1)[1])
        self.assertEqual(self.list_states("ann"), ["suspended"])

    def test_passwd_import_applies_the_default_domain_and_password_scheme_options(self) -> None:
        self.run_import("ann:first:\nbob@example.net:$ecret", "--domain", "Example.COM", "--scheme", "plain")
        self.assertTrue(verify_password(b"first", self.hash_of(ANN)))
        self.assertTrue(verify_password(b"$ecret", self.hash_of("bob@example.net")))

    def test_passwd_import_accepts_every_kind_of_line_ending(self) -> None:
        text = f"{ANN}:{{PLAIN}}x:::::\n  \nbob@example.com:{{PLAIN}}y\n"
        for number, end in enumerate(("\r", "\r\n", "\n")):
            out, err = self.run_import(text.replace("\n", end).replace("@", f"{number}@"))
            self.assertEqual((out, err), ("2 accounts created, 0 passwords replaced, 0 lines skipped\n", ""))
        _, err = self.run_import("bad:x\rworse:y\r", code=1)
        self.assertEqual([int(line.partition(":")[0]) for line in err.splitlines()], [1, 2])

    def test_dry_run_of_passwd_import_reports_the_same_as_the_real_run(self) -> None:
        self.create(USER)
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "info@example.com")
        text = f"{ANN}:{{PLAIN}}x\n{USER}:{{PLAIN}}x\ninfo@example.com:{{PLAIN}}x\n"
        out, why = self.run_import(text, "--dry-run", code=1)
        self.assertEqual(out, "1 accounts could be created, 0 passwords could be replaced, 2 lines skipped\n")
        out, _ = self.run_import(text, "--dry-run", "--replace-passwords", code=1)
        self.assertEqual(out, "1 accounts could be created, 1 passwords could be replaced, 1 lines skipped\n")
        self.assertEqual(
            self.run_import(text, code=1), ("1 accounts created, 0 passwords replaced, 2 lines skipped\n", why)
        )

    def test_dry_run_skips_an_address_that_a_deleted_account_has_passed_on_as_an_alias(self) -> None:
        self.run_import(f"{ANN}:{{PLAIN}}x\nbob@example.com:{{PLAIN}}x\n")
        self.run_ok("accounts", "delete", "--email", ANN, "--yes")
        self.run_ok("accounts", "update", "--email", "bob@example.com", "--add-alias", ANN)
        _, why = self.run_import(f"{ANN}:{{PLAIN}}x\n", "--dry-run", code=1)
        self.assertIn(f"{ANN} is taken by bob@example.com", why)

    def test_passwd_import_dry_run_works_without_a_database(self) -> None:
        self.is_database_down = True
        out, err = self.run_import(f"{ANN}:{{PLAIN}}x\nbad:{{PLAIN}}x\n", "--dry-run", code=75)
        self.assertEqual(out, "1 accounts could be created, 0 passwords could be replaced, 1 lines skipped\n")
        self.assertIn("only the file was checked, and not which accounts exist", err)

    def test_passwd_import_creates_accounts_except_in_a_dry_run(self) -> None:
        text = f"{ANN}:{{PLAIN}}x\nbad:{{PLAIN}}x\n"
        self.run_import(text, "--dry-run", code=1)
        self.assertEqual(self.successResultOf(self.storage.store.accounts.list_accounts()), [])
        result = self.admin("accounts", "import-passwd", "-", "--json", stdin=text)
        self.assertEqual(result.exit_code, 1)
        told = json.loads(result.stdout)
        self.assertEqual((told["created"], [one["line"] for one in told["not_taken"]]), (1, [2]))

    @long_test
    def test_passwd_import_can_be_completed_by_a_second_run_after_a_database_outage(self) -> None:
        text = "".join(f"u{number}@example.com:{{PLAIN}}x\n" for number in range(40))
        accounts = self.storage.store.accounts
        create, calls = accounts.create, []

        def create_or_fail(*arguments: object, **more: object) -> object:
            calls.append(arguments)
            if len(calls) == 20:
                raise DatabaseUnavailable("the database is away")
            return create(*arguments, **more)  # type: ignore[arg-type]

        self.patch(accounts, "create", create_or_fail)
        self.assertIn("run the same command again", self.run_import(text, code=75)[1])
        self.assertRegex(
            self.run_import(text)[0], "^[1-9][0-9]* accounts created, 0 passwords replaced, [1-9][0-9] lines skipped\n"
        )
        rows = self.successResultOf(accounts.list_accounts())
        self.assertEqual((len(rows), {row.mailboxes for row in rows}), (40, {6}))
