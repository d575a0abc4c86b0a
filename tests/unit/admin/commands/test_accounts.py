"""Tests of the `sora-admin` commands for accounts, aliases, passwords, quotas and rights."""

import codecs
import json

from click import testing

from sora.core.mailbox.quota import QuotaLimits
from sora.host.setup import host
from sora.host.setup.postfix_domains import OWN_TRANSPORT
from sora.protocols.sasl.passwords import hash_password, verify_password
from tests.support.blocking_store import BlockingStore
from tests.support.long import long_test
from tests.unit.admin.cli_case import USER, CliTestCase
from tests.unit.admin.client.caller_cases import RemoteCliTestCase, RunningServerTestCase

OTHER = "other@example.com"


class AddressTests(CliTestCase):
    """Primary addresses and aliases."""

    def test_address_of_deleted_account_can_be_reused_immediately(self) -> None:
        self.create()
        self.create(OTHER)
        self.run_ok("accounts", "delete", "--email", USER, "--yes")
        result = self.admin("accounts", "update", "--email", OTHER, "--add-alias", USER)
        self.assertEqual((result.exit_code, result.stdout), (0, f"updated {OTHER}\n"))
        name = f"(deleted-1){USER}"
        self.assertIn(f"{USER} belonged to a deleted account, which is {name} until it is gone", result.stderr)
        self.assertIn("deleted", self.run_ok("accounts", "show", "--email", name))
        # It can come back, under another address.
        result = self.admin("accounts", "update", "--email", name, "--status", "active")
        self.assertEqual(result.exit_code, 1)
        self.assertIn("--add-alias", result.stderr)
        again = self.run_ok(
            "accounts", "update", "--email", name, "--add-alias", "u2@example.com", "--status", "active"
        )
        self.assertEqual(again, "updated u2@example.com\n")

    def test_adding_an_address_warns_if_postfix_does_not_accept_its_domain(self) -> None:
        settings = {"virtual_transport": [OWN_TRANSPORT], "virtual_mailbox_domains": ["Example.com"]}
        self.patch(host, "read_postfix_list", lambda name: settings.get(name, []))
        create, update = ("accounts", "create", "--no-password", "--email"), ("accounts", "update", "--email", USER)
        self.assertNotIn("Postfix", self.admin(*create, USER).stderr)
        for words in (
            (*create, "a@example.net"),
            (*create, OTHER, "--alias", "b@example.net"),
            (*update, "--add-alias", "*@example.net"),
            ("forwards", "add", "list@example.net", USER),
        ):
            self.assertIn("refuses its mail: run `sora-admin quickstart example.net`", self.admin(*words).stderr)
        settings["virtual_mailbox_domains"] = ["hash:/etc/postfix/domains"]
        self.assertNotIn("Postfix", self.admin(*create, "c@example.net").stderr)
        settings.clear()
        self.assertNotIn("Postfix", self.admin(*create, "d@example.net").stderr)

    def test_account_can_be_assigned_to_a_backend(self) -> None:
        self.create()
        self.assertEqual(self.run_ok("accounts", "update", "--email", USER, "--backend", "mail2"), f"updated {USER}\n")
        self.assertIn("backend:    mail2\n", self.run_ok("accounts", "show", "--email", USER))
        self.run_ok("accounts", "update", "--email", USER, "--backend", "")
        self.assertEqual(json.loads(self.run_ok("accounts", "list", "--json"))["backend"], "")

    def test_deleted_account_is_renamed_when_a_new_account_takes_the_same_address(self) -> None:
        self.create()
        self.run_ok("accounts", "delete", "--email", USER, "--yes")
        self.create()
        shown = [json.loads(line) for line in self.run_ok("accounts", "list", "--json").splitlines()]
        self.assertEqual(
            [(row["address"], row["status"]) for row in shown],
            [(f"(deleted-1){USER}", "deleted"), (USER, "active")],
        )

    def test_cli_can_delete_an_account_and_free_all_its_addresses_at_once(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "info@example.com")
        result = self.admin("accounts", "delete", "--email", USER, "--yes", "--free-address")
        self.assertEqual((result.exit_code, result.stdout), (0, f"deleted {USER}\n"))
        self.assertIn(f"(deleted-1){USER}", result.stderr)
        self.assertEqual(self.admin("accounts", "show", "--email", "info@example.com").exit_code, 1)
        self.assertEqual(
            self.run_ok("accounts", "update", "--email", f"(deleted-1){USER}", "--status", "active"),
            f"updated {USER}\n",
        )
        self.assertIn("info@example.com", self.run_ok("accounts", "show", "--email", USER))

    def test_purging_a_domain_removes_only_the_addresses_in_that_domain(self) -> None:
        for address in (USER, OTHER, "carl@example.net"):
            self.create(address)
        self.run_ok("accounts", "update", "--email", "carl@example.net", "--add-alias", "carl@example.com")
        planned = self.run_ok("accounts", "purge-domain", "--domain", "example.com", "--dry-run")
        self.assertIn(f"{USER}: would be purged", planned)
        self.assertEqual(self.admin("accounts", "purge-domain", "--domain", "example.com", stdin="n\n").exit_code, 1)
        for _ in range(2):
            self.run_ok("accounts", "purge-domain", "--domain", "example.com", "--yes")
        # Each step removes one account.
        for _ in range(2):
            self.successResultOf(self.storage.store.bodies.collect_garbage(grace=86_400.0, generation=0.0, limit=9))
        [left] = [json.loads(line) for line in self.run_ok("accounts", "list", "--json").splitlines()]
        self.assertEqual((left["address"], left["aliases"]), ("carl@example.net", []))

    def test_account_can_be_created_with_a_separate_password_for_each_address(self) -> None:
        credentials = [
            {"email": OTHER, "password": "one"},
            {"email": USER, "password": "two", "is_primary": True, "hash_type": "bcrypt"},
            {"email": "info@example.com"},
        ]
        said = self.run_ok("accounts", "create", "--credentials", "-", stdin=json.dumps(credentials))
        self.assertEqual(said, f"created {USER}\n")
        login = self.successResultOf(self.storage.store.accounts.find_login_account(OTHER))
        assert login is not None
        opening = {one.name: one.hash for one in login.credentials}
        self.assertEqual((login.address, opening.keys()), (USER, {"", OTHER}))
        self.assertTrue(verify_password(b"two", opening[""]) and verify_password(b"one", opening[OTHER]))
        for wrong in ("{", "[]", "[1]", '[{"email": "a@b.example", "pass": "x"}]', '[{"email": "nonsense"}]'):
            result = self.admin("accounts", "create", "--credentials", wrong)
            self.assertEqual(result.exit_code, 2, result.output)
        self.assertEqual(self.admin("accounts", "create").exit_code, 2)

    def test_cli_refuses_to_create_an_account_with_a_taken_address_and_says_who_has_it(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "info@example.com")
        result = self.admin("accounts", "create", "--email", "info@example.com", "--password-stdin", stdin="x\n")
        self.assertEqual(result.exit_code, 1)
        self.assertIn(f"info@example.com is taken by {USER}", result.stderr)

    def test_setting_a_new_primary_address_keeps_the_old_one_as_alias(self) -> None:
        self.create()
        new = "ann.married@example.com"
        self.run_ok(
            "accounts", "update", "--email", USER, "--add-alias", new, "--add-alias", "ann@example.net", "--new-domain"
        )
        self.assertEqual(self.run_ok("accounts", "update", "--email", new, "--make-primary"), f"updated {new}\n")
        self.assertIn(new, self.run_ok("accounts", "list"))
        self.assertIn(USER, self.run_ok("accounts", "show", "--email", USER))
        refused = self.admin("accounts", "update", "--email", "ann@example.net", "--make-primary")
        self.assertEqual(refused.exit_code, 1)
        self.assertIn("another domain", refused.stderr)

    def test_typed_password_is_followed_by_a_question_about_a_new_domain(self) -> None:
        self.patch(testing._NamedTextIOWrapper, "isatty", lambda _: True)
        typed, create = "a long password\n" * 2, ("accounts", "create", "--email")
        self.run_ok(*create, USER, stdin=typed)
        self.assertEqual(self.admin(*create, "bob@exmaple.com", stdin=typed + "n\n").exit_code, 1)
        self.assertNotIn("exmaple", self.run_ok("accounts", "list"))
        self.run_ok(*create, "bob@example.com", stdin=typed)
        self.run_ok(*create, "bob@example.net", stdin=typed + "y\n")
        self.run_ok(*create, "bob@script.example", "--password-stdin", stdin=typed)

    def test_catch_all_alias_is_accepted_but_other_patterns_are_refused(self) -> None:
        self.create()
        for text in ("*@example.com", "@example.com"):
            self.run_ok("accounts", "update", "--email", USER, "--add-alias", text)
            self.assertIn("*@example.com", self.run_ok("accounts", "show", "--email", USER))
            self.run_ok("accounts", "update", "--email", USER, "--remove-alias", text)
            self.assertNotIn("*@example.com", self.run_ok("accounts", "show", "--email", USER))
        result = self.admin("accounts", "update", "--email", USER, "--add-alias", "info-*@example.com")
        self.assertEqual(result.exit_code, 2)
        self.assertIn("*@example.com, which takes the mail", " ".join(result.stderr.split()))

    def test_removing_an_unknown_alias_prints_a_note(self) -> None:
        self.create()
        result = self.admin("accounts", "update", "--email", USER, "--remove-alias", "inof@example.com")
        self.assertEqual((result.exit_code, result.stdout), (0, f"unchanged {USER}\n"))
        self.assertIn(f"inof@example.com is not an alias of {USER}", result.stderr)

    def test_cli_can_look_up_an_account_by_an_alias_and_remove_that_alias_in_one_command(self) -> None:
        self.create()
        alias = "info@example.com"
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", alias)
        self.assertEqual(
            self.run_ok("accounts", "update", "--email", alias, "--remove-alias", alias), f"updated {USER}\n"
        )

    def test_admin_command_warns_if_the_given_domain_has_no_accounts(self) -> None:
        result = self.admin("accounts", "create", "--email", "a@exmaple.com", "--password-stdin", stdin="long enough\n")
        self.assertIn("this is the first account of exmaple.com", result.stderr)
        result = self.admin("accounts", "create", "--email", "b@exmaple.com", "--password-stdin", stdin="long enough\n")
        self.assertEqual(result.stderr, "")
        for command in (
            ("quota", "show", "--domain", "exampel.com"),
            ("quota", "set", "--domain", "exampel.com", "--messages", "5"),
        ):
            result = self.admin(*command)
            self.assertEqual(result.exit_code, 0, result.output)
            self.assertIn("exampel.com has no accounts", result.stderr)
        self.assertEqual(self.admin("accounts", "create", "--email", "a@192.0.2.1", "--password", "x").exit_code, 2)


class DomainResourceTests(CliTestCase):
    """Groups and shared mailboxes of a domain."""

    def test_cli_warns_when_a_group_or_shared_mailbox_is_created_in_a_domain_without_accounts(self) -> None:
        for command in (
            ("groups", "create", "--group", "$sales@exampel.com"),
            ("shared", "create", "--domain", "exampel.com", "--mailbox", "X"),
        ):
            result = self.admin(*command)
            self.assertEqual(result.exit_code, 0, result.output)
            self.assertIn("exampel.com has no accounts", result.stderr)

    def test_cli_warns_when_a_rule_or_a_right_names_a_domain_without_accounts(self) -> None:
        self.create()
        for command in (
            ("providers", "main-passwords", "DOMAIN", "off"),
            ("providers", "release", "--domain", "DOMAIN", "--yes"),
            ("administrators", "set", "--email", USER, "--domain", "DOMAIN"),
        ):
            for domain, is_unknown in (("exampel.com", True), ("Example.com", False)):
                result = self.admin(*(word.replace("DOMAIN", domain) for word in command))
                self.assertEqual(result.exit_code, 0, result.output)
                self.assertEqual("has no accounts" in result.stderr, is_unknown)

    def test_further_domain_is_listed_as_prepared_and_only_a_mistyped_one_gets_a_warning(self) -> None:
        self.create()
        for command in (
            "organisations set example.com --owner customer",
            "organisations create brand.example",
            "domains link example.com brand.example --yes",
            f"administrators set --email {USER} --domain example.com --domain brand.example",
        ):
            result = self.admin(*command.split())
            self.assertEqual((result.exit_code, result.stderr), (0, ""))
        self.assertIn("active; brand.example is still prepared", self.admin("organisations", "list").stdout)
        result = self.admin("domains", "link", "example.com", "barnd.example", "--yes")
        self.assertIn("barnd.example has no accounts", result.stderr)

    def test_cli_names_the_list_that_loses_its_last_member_with_a_group(self) -> None:
        self.create()
        group = ("--group", "$sales@example.com")
        self.run_ok("groups", "create", *group)
        for command in (("remove", *group, "--email", USER), ("delete", *group, "--yes")):
            self.run_ok("groups", "add", *group, "--email", USER)
            self.run_ok("forwards", "add", "list@example.com", group[1])
            self.assertIn("list@example.com reaches nobody", self.admin("groups", *command).stderr)

    def test_cli_says_how_to_add_the_new_holder_of_a_deleted_members_address(self) -> None:
        self.create()
        self.assertEqual(self.admin("forwards", "add", "list@example.com", USER).stderr, "")
        self.run_ok("accounts", "delete", "--email", USER, "--yes")
        self.create()
        self.assertIn("remove it, and add it again", self.admin("forwards", "add", "list@example.com", USER).stderr)
        self.run_ok("forwards", "remove", "list@example.com", USER)
        self.assertNotIn("no mail", self.admin("forwards", "add", "list@example.com", USER).output)

    def test_cli_removes_a_member_from_a_list_by_any_of_its_addresses(self) -> None:
        self.create()
        self.run_ok("accounts", "update", "--email", USER, "--add-alias", "second@example.com")
        self.run_ok("accounts", "create", "--email", "third@example.com", "--password", "long enough password")
        self.run_ok("forwards", "add", "list@example.com", "second@example.com", "third@example.com")
        for stranger in ("other@example.net", "$team@example.com", "list@example.com"):
            self.assertIn("does not forward to", self.admin("forwards", "remove", "list@example.com", stranger).stderr)
        self.assertNotIn("second@", self.admin("forwards", "remove", "list@example.com", USER).output)
        self.assertIn("does not forward to", self.admin("forwards", "remove", "list@example.com", USER).stderr)

    def test_cli_refuses_to_delete_the_account_that_owns_the_shared_mailboxes_of_a_domain(self) -> None:
        self.create()
        self.run_ok("shared", "create", "--domain", "example.com", "--mailbox", "Sales")
        for line in self.run_ok("accounts", "list", "--json").splitlines():
            address = json.loads(line)["address"]
            self.assertIn(address, self.run_ok("accounts", "show", "--email", address))
        for command in (("delete", "--yes"), ("update", "--status", "suspended")):
            result = self.admin("accounts", command[0], "--email", "(shared)@example.com", *command[1:])
            self.assertEqual(result.exit_code, 1)
            self.assertIn("sora-admin shared", result.stderr)


class PasswordTests(CliTestCase):
    """`--password-stdin` and `--password-hash-stdin`."""

    def set_password(self, data: bytes, how: str = "--password-stdin") -> str:
        """Set the password from standard input and return the error output."""
        runner = self.admin("accounts", "update", "--email", USER, how, stdin=data)
        self.assertEqual(runner.exit_code, 1 if runner.stderr else 0, runner.output)
        return runner.stderr

    def setUp(self) -> None:
        super().setUp()
        self.create()

    def test_cli_reads_a_password_from_stdin_despite_a_bom_or_crlf(self) -> None:
        for data in (
            "pässword".encode(),
            "pässword\r\n".encode(),
            codecs.BOM_UTF8 + "pässword\r\n".encode(),
            "\ufeffpässword\r\n".encode("utf-16-le"),
            "\ufeffpässword\n".encode("utf-16-be"),
            "pässword\nand more\n".encode(),
        ):
            self.run_ok("accounts", "update", "--email", USER, "--password", "before")
            self.assertEqual(self.set_password(data), "")
            self.assertTrue(verify_password("pässword".encode(), self.hash_of()), data)

    def test_password_on_stdin_keeps_its_leading_and_trailing_spaces(self) -> None:
        self.set_password(b" two words \n")
        self.assertTrue(verify_password(b" two words ", self.hash_of()))

    def test_cli_refuses_a_new_password_that_is_empty_or_not_utf_8(self) -> None:
        before = self.hash_of()
        self.assertIn("Latin-1", self.set_password("pässword\n".encode("latin-1")))
        self.assertIn("UTF-16", self.set_password("password\n".encode("utf-16-le")))
        self.assertIn("empty", self.set_password(b"\n"))
        self.assertIn("empty", self.set_password(b""))
        self.assertEqual(self.hash_of(), before)

    def test_account_can_be_given_a_password_hash_from_another_mail_server(self) -> None:
        for hash in (hash_password("old one", cost=4), hash_password("old one", cost=4).partition("}")[2]):
            self.assertEqual(self.set_password(hash.encode() + b"\r\n", "--password-hash-stdin"), "")
            self.assertEqual(self.hash_of(), hash)
            self.assertTrue(verify_password(b"old one", self.hash_of()))
        self.run_ok("accounts", "create", "--email", OTHER, "--password-hash-stdin", stdin=hash + "\n")
        self.assertEqual(self.hash_of(OTHER), hash)

    def test_cli_refuses_to_set_a_malformed_or_unsupported_password_hash(self) -> None:
        for text, reason in (
            ("{MD4}abc", "scheme"),
            ("secret", "scheme"),
            ("{BLF-CRYPT}$2b$10$short", "not a valid bcrypt hash"),
            ("", "scheme"),
            ("$6$ü", "malformed"),
        ):
            said = self.set_password(text.encode() + b"\n", "--password-hash-stdin")
            self.assertIn(reason, said)
            self.assertNotIn("secret", said)

    def test_cli_refuses_a_password_and_a_password_hash_in_the_same_command(self) -> None:
        result = self.admin("accounts", "update", "--email", USER, "--password-stdin", "--password-hash-stdin")
        self.assertEqual(result.exit_code, 2)


class QuotaTests(CliTestCase):
    """Account limits when the configuration has default limits."""

    def setUp(self) -> None:
        super().setUp()
        self.storage.store = BlockingStore(self.clock, quota=QuotaLimits(messages=100, mailboxes=10))

    def limits(self, address: str = USER) -> QuotaLimits:
        account = self.successResultOf(self.storage.store.accounts.read_account(address)).id
        return self.successResultOf(self.storage.store.quotas.read_account_usage(account)).limits

    def test_setting_one_quota_limit_leaves_the_other_limits_at_their_defaults(self) -> None:
        self.run_ok("accounts", "create", "--email", USER, "--password-stdin", "--quota", "10mb", stdin="x\n")
        self.create(OTHER)
        self.run_ok("quota", "set", "--email", OTHER, "--mailboxes", "none")
        self.assertEqual(self.limits(), QuotaLimits(storage=10_485_760, messages=100, mailboxes=10))
        # The configuration is changed, and the server started anew.
        self.storage.store = self.storage.store.restart(quota=QuotaLimits(messages=200, mailboxes=20))
        self.assertEqual(self.limits(), QuotaLimits(storage=10_485_760, messages=200, mailboxes=20))
        self.assertEqual(self.limits(OTHER), QuotaLimits(messages=200))
        self.run_ok("accounts", "update", "--email", USER, "--quota", "none")
        self.assertEqual(self.limits(), QuotaLimits(messages=200, mailboxes=20))

    def test_small_quota_without_a_unit_is_set_with_a_warning(self) -> None:
        self.create()
        for size, is_warned in (("500mb", False), ("2kb", False), ("10000000", False), ("500", True)):
            result = self.admin("quota", "set", "--email", USER, "--storage", size)
            self.assertEqual((result.exit_code, "write 500mb" in result.stderr), (0, is_warned), size)
        self.assertEqual(self.limits().storage, 500)

    def test_cli_refuses_a_quota_of_zero_and_suggests_the_value_none(self) -> None:
        self.create()
        for command in (
            ("quota", "set", "--email", USER, "--storage", "0"),
            ("quota", "set", "--email", USER, "--messages", "0"),
            ("accounts", "update", "--email", USER, "--quota", "0"),
        ):
            result = self.admin(*command)
            self.assertEqual(result.exit_code, 2)
            self.assertIn("none", result.stderr)

    def test_quota_usage_of_a_domain_without_limits_is_computed_on_demand(self) -> None:
        self.create()
        self.assertIn("mailboxes:  6, no limit", self.run_ok("quota", "show", "--domain", "example.com"))


class RightsTests(CliTestCase):
    """Rights in words, and mailboxes of a domain by the names that clients show."""

    def setUp(self) -> None:
        super().setUp()
        self.create()
        self.create(OTHER)

    def grant(self, rights: str) -> tuple[int, str]:
        result = self.admin(
            "acl", "grant", "--email", USER, "--mailbox", "INBOX", "--identifier", OTHER, "--rights", rights
        )
        return result.exit_code, result.stdout.partition(": ")[2].strip() or result.stderr

    def test_acl_grant_accepts_rights_as_words_or_letters(self) -> None:
        for text, letters in (
            ("read", "lr"),
            ("Read", "lr"),
            ("list", "l"),
            ("write", "lrswipkxte"),
            ("all", "lrswipkxtea"),
            ("read,post", "lrsp"),
            ("lrs", "lrs"),
            ("lrwstipekxa", "lrswipkxtea"),
            ("lrcd", "lrkxte"),
        ):
            self.assertEqual(self.grant(text), (0, letters), text)

    def test_acl_grant_refuses_an_unknown_right_and_lists_the_valid_ones(self) -> None:
        for text in ("delete", "reader", "admin", "seen", "lrq"):
            code, said = self.grant(text)
            self.assertEqual(code, 2, text)
            self.assertIn("lookup, list, read, post", " ".join(said.split()))

    def test_shared_mailbox_name_may_include_the_namespace_prefix(self) -> None:
        place = ("--domain", "example.com", "--mailbox")
        self.assertEqual(self.run_ok("shared", "create", *place, "Shared/Sales"), "created Sales of example.com\n")
        self.assertIn("Sales", self.run_ok("shared", "list", "--domain", "example.com"))
        for name in ("Sales", "Shared/Sales"):
            self.run_ok("acl", "grant", *place, name, "--identifier", USER, "--rights", "read")
            self.assertIn(" lr  own read marks\n", self.run_ok("acl", "list", *place, name))
        self.assertEqual(
            self.run_ok("shared", "delete", *place, "Shared/Sales", "--yes"), "deleted Sales of example.com\n"
        )

    def test_cli_can_delete_a_shared_mailbox_whose_path_contains_the_word_shared_twice(self) -> None:
        self.run_ok("shared", "create", "--domain", "example.com", "--mailbox", "Shared/Shared/Old")
        place = ("--domain", "example.com", "--mailbox", "Shared/Old")
        self.assertEqual(self.run_ok("shared", "delete", *place, "--yes"), "deleted Shared/Old of example.com\n")


@long_test
class RemoteAddressTests(AddressTests, RemoteCliTestCase):
    """Address commands through the HTTP API."""


class RemotePasswordTests(PasswordTests, RemoteCliTestCase):
    """Password commands through the HTTP API."""


@long_test
class RunningServerAddressTests(AddressTests, RunningServerTestCase):
    """Addresses, by way of the server."""
