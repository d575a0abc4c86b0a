"""The commands for the table of accounts, and for names, replies and signatures."""

from tests.unit.admin.commands.relaying_case import ANN, TEAM, RelayingCliCase


class AccountSettingCommandTests(RelayingCliCase):
    def test_accounts_are_listed_although_a_script_of_the_server_is_missing(self) -> None:
        script = self.folder / "main.sieve"
        script.write_text('redirect "out@example.net";')
        self.run_words(f"sieve put --email {ANN} --activate {script}")
        self.config.write_text(f'{self.config.read_text()}[sieve]\nbefore = ["{self.folder}/missing.sieve"]\n')
        result = self.run_words("accounts list")
        self.assertIn("mail leaves by script", result.stdout)
        self.assertIn("a script of the server is invalid", result.stderr)

    def test_own_table_is_imported_with_its_states(self) -> None:
        for address in ("off@example.org", "gone@example.org"):
            self.create(address)
        for words in (
            "accounts update --email off@example.org --status suspended",
            "accounts leave --email gone@example.org --yes",
            f"teams create {TEAM} {ANN}",
            f"forwards add all@example.org {ANN}",
        ):
            self.run_words(words)
        table = self.folder / "accounts.csv"
        table.write_text(self.run_words("accounts list --csv").stdout.replace("@example.org", "@example.com"))
        result = self.run_words(f"accounts import {table} --make-up-passwords", 1)
        self.assertIn("all@example.com: it is a list", result.stderr)
        rows = self.run_words("accounts list --csv --domain example.com").stdout.splitlines()[1:]
        self.assertEqual([row.split(",")[2] for row in rows], ["active", "left", "suspended", "team"])

    def test_refused_import_prints_no_hash(self) -> None:
        file = self.folder / "accounts.txt"
        for hash in ("{SHA512-CRYPT}$6$salt$secret", "$2y$05$secret", "secret" * 6):
            for command, text in (
                ("import-passwd", f"bob@example.org|{hash}"),
                ("import", f"email\nbob@example.org {hash}"),
                ("import", f"email,status\n{hash},active\nbob@example.org,{hash}"),
            ):
                file.write_text(text)
                self.assertNotIn("secret", self.run_words(f"accounts {command} {file}", 1).output)

    def test_new_reply_takes_over_nothing_of_an_earlier_absence(self) -> None:
        reply = f"accounts auto-reply {ANN}"
        self.assertIn(
            "until 2099-01-01", self.run_words(f"{reply} --text Away --subject Old --until 2099-01-01").stdout
        )
        self.assertIn("is on from now until it is ended", self.run_words(f"{reply} --text Ill").stdout)
        self.assertIn("is off", self.run_words(f"{reply} --off").stdout)
        self.assertEqual(self.storage.store.sql("SELECT enabled, subject, text FROM vacations"), [(False, "", "Ill")])
        self.run_words(reply, 2)
        self.assertNotIn("Ill", self.run_words("audit --json").stdout)

    def test_account_that_becomes_a_team_loses_its_signature(self) -> None:
        self.create(TEAM)
        store = self.storage.store
        account = self.successResultOf(store.accounts.read_account(TEAM)).id
        [identity] = self.successResultOf(store.identities.list_identities(account))
        self.successResultOf(
            store.identities.set_identity(account, identity.id, identity.settings.with_signature("Kim"))
        )
        self.run_words(f"teams create {TEAM} {ANN} --existing")
        self.assertNotIn("Kim", self.run_words(f"teams signature {TEAM}").output)

    def test_name_and_a_teams_signature_are_set_and_recorded(self) -> None:
        self.assertIn("writes as Ann Bär", self.run_words(f"accounts set-name {ANN} --name 'Ann Bär'").stdout)
        self.run_words(f"teams create {TEAM} {ANN}")
        self.run_words(f"teams signature {TEAM} --set 'Support\nExample Ltd'")
        self.assertEqual(self.run_words(f"teams signature {TEAM}").stdout, "Support\nExample Ltd\n")
        self.assertIn("has no signature", self.run_words(f"teams signature {TEAM} --set ''").stdout)
        self.assertEqual(self.run_words(f"audit --account {TEAM}").stdout.count("teams signature"), 2)
        self.assertIn("team", self.run_words(f"teams signature {ANN} --set x", 1).stderr)
