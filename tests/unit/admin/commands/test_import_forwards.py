"""`sora-admin forwards import`. In the maps of these tests, a name that ends with `@` is in example.org."""

import json
import re

from sora.admin.client.operation_caller import OperationCaller
from sora.admin.commands import import_forwards
from sora.administration.operations.accounts import add_alias
from tests.unit.admin.cli_case import RELAY, CliTestCase
from tests.unit.admin.client.caller_cases import RemoteCliTestCase

OUTSIDE = "out@outside.example"


def complete(text: str) -> str:
    return re.sub(r"@(?![\w.])", "@example.org", text)


class ImportCase(CliTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.config.write_text(self.config.read_text() + RELAY)
        self.run_words("accounts import -", "email,status\nann@,\nbob@,\nlocked@,suspended\ncy@firm.example,\n")

    def run_words(self, words: str, stdin: str = "", code: int = 0) -> str:
        result = self.admin(*complete(words).split(), "-c", str(self.config), stdin=complete(stdin))
        self.assertEqual(result.exit_code, code, result.output)
        return result.output.replace("@example.org", "@")

    def import_map(self, text: str, options: str = "", code: int = 0) -> dict[str, str]:
        """Return what each entry has become, which a dry run must have shown before."""
        planned, done = (
            json.loads(
                re.findall(r"(?m)^\{.*", self.run_words(f"forwards import - --json {options} {more}", text, code))[0]
            )
            for more in ("--dry-run", "")
        )
        self.assertEqual(planned["entries"], done["entries"])
        return {
            one["address"]: " ".join(
                filter(None, (one["kind"], *one["targets"], "+copy" * one["keep_copy"], one["reason"]))
            )
            for one in done["entries"]
        }

    def assert_results(self, results: dict[str, str], patterns: dict[str, str]) -> None:
        self.assertEqual(results.keys(), patterns.keys())
        for name, pattern in patterns.items():
            self.assertRegex(results[name], f"^{pattern}", name)


class EntryTests(ImportCase):
    def test_entries_become_aliases_lists_and_forwards_and_a_repetition_changes_nothing(self) -> None:
        text = (
            "example.org anything\n@ team@\nall@ team@\nteam@ hello@, cy@firm.example\nhello@ info@\ninfo@ Ann@\n"
            "shop@ ann+shop@\nann@ ann@\nbob@ bob@, info@\nlocked@ ann@brand.example\n@brand.example @\n"
            "info@brand.example info@\n"
        )
        expected = {
            "*@": "list team@",
            "all@": "list team@",
            "team@": "list ann@ cy@firm.example",
            "hello@": "alias ann@",
            "info@": "alias ann@",
            "shop@": "list ann+shop@",
            "ann@": "unchanged",
            "bob@": "forward ann@ +copy",
            "locked@": "forward ann@",
            "*@brand.example": "alias domain example.org",
        }
        self.assertEqual(self.import_map(text, "--new-domain brand.example"), expected)
        self.assertEqual(self.import_map(text), dict.fromkeys(expected, "unchanged"))
        self.assertRegex(self.run_words("forwards list"), r"bob@ +account, keeps a copy +ann@\nlocked@ +account +ann@")
        self.assertIn("brand.example is an alias of example.org", self.run_words("domains list"))

    def test_existing_addresses_stay_and_their_differences_are_named(self) -> None:
        self.import_map("info@ ann@\nteam@ ann@, bob@\nbob@ ann@\n")
        self.assert_results(
            self.import_map("info@ bob@\nteam@ ann@\nbob@ bob@, ann@\nnew@ team@\n@ ann@\n", code=1),
            {
                "info@": "different .* to ann@ instead of bob@",
                "team@": "different .* to ann@, bob@ instead of ann@",
                "bob@": "different .* to ann@ instead of ann@, bob@",
                "new@": "left out it leads to team@, whose line 2",
                "*@": "left out it would get the mail .* line 4",
            },
        )


class RemoteEntryTests(EntryTests, RemoteCliTestCase):
    """The same by way of the HTTP API."""


class LeftOutTests(ImportCase):
    def test_entry_that_cannot_reach_all_its_people_is_left_out_with_those_that_lead_to_it(self) -> None:
        text = (
            "pipe@ ann@, |cat\nabove@ pipe+x@, bob@\none@ two@\ntwo@ one@, ann@\nself@ self@, ann@\n"
            f"gone@ nobody@, ann@\nlocked@ {OUTSIDE}\nx@other.example ann@\nfar@ x@other.example\n"
            "@third.example ann@\nrest@ y@third.example\n@ ann@\n@firm.example ann@, bob@\nfine@ bob@\n"
        )
        self.assert_results(
            self.import_map(text, code=1),
            {
                "pipe@": "left out it has a pipe",
                "above@": "left out it leads to pipe@, whose line 1",
                "one@": "left out .* circle",
                "two@": "left out .* circle",
                "self@": "left out it names itself",
                "gone@": "left out no account has the address nobody@",
                "locked@": "left out .* suspended .* --no-password",
                "x@other.example": "left out .* --new-domain other.example",
                "far@": "left out it leads to x@other.example",
                "*@third.example": "left out .* --new-domain",
                "rest@": r"left out it leads to \*@third.example",
                "*@": "left out it would get the mail",
                "*@firm.example": "list ann@ bob@",
                "fine@": "alias bob@",
            },
        )
        self.assertEqual(len(self.run_words("forwards list --json").splitlines()), 1)

    def test_pattern_keeps_out_the_catch_all_of_its_domain_or_else_all(self) -> None:
        catch_alls = "@ ann@\n@firm.example cy@firm.example\n"
        for pattern, kinds in (("/^x/", ["left", "left"]), (r"/^x.*@firm\.example$/", ["alias", "left"])):
            results = self.import_map(f"{catch_alls}{pattern} bob@\n", code=1)
            self.assertEqual([results[name].split()[0] for name in ("*@", "*@firm.example")], kinds)

    def test_inactive_row_is_named_and_keeps_out_no_catch_all(self) -> None:
        table = "address,goto,active,sender_allowed,created\nold@,bob@,0,1\n@,ann@,1,1\nmute@,bob@,1,0\n"
        self.assertIn("mute@  list   bob@", self.run_words("forwards import - --dry-run", table))
        told = self.run_words("forwards import -", table)
        for text in (
            ":2: old@: left out: it is not active",
            "1 aliases, 1 lists,",
            "send from it",
            "not imported: created",
            "accounts keep their mail",
        ):
            self.assertIn(text, told)

    def test_etc_aliases_gives_no_account_a_forward(self) -> None:
        self.assert_results(
            self.import_map("postmaster: root\nroot: ann\nbob: ann\nann: \\ann\n", "--domain example.org", code=1),
            {
                "postmaster@": "alias ann@",
                "root@": "alias ann@",
                "bob@": "left out .* virtual mailboxes",
                "ann@": "unchanged",
            },
        )

    def test_domain_with_addresses_or_a_gap_becomes_no_alias_domain(self) -> None:
        text = (
            "@firm.example @\n@a.example @\nx@a.example /dev/null\n@b.example @a.example\n@c.example @outside.example\n"
        )
        self.assert_results(
            self.import_map(text, " ".join(f"--new-domain {name}.example" for name in "abc"), code=1),
            {
                "*@firm.example": "left out .* addresses of its own",
                "*@a.example": "left out it would get the mail",
                "x@a.example": "left out it has a file",
                "*@b.example": "left out it leads to a.example",
                "*@c.example": "left out outside.example has no addresses",
            },
        )

    def test_limits_of_the_server_apply_also_in_a_dry_run(self) -> None:
        self.config.write_text("[submission]\nmax_forward_targets = 2\nmax_forward_depth = 2\n")
        self.assert_results(
            self.import_map(f"a@ ann@ bob@\nb@ a@\nc@ b@\nd@ ann@ bob@ locked@\ne@ {OUTSIDE}\n", code=1),
            {
                "a@": "list",
                "b@": "list",
                "c@": ".*max_forward_depth",
                "d@": ".*max_forward_targets",
                "e@": ".*no relay",
            },
        )

    def test_address_of_a_customer_becomes_no_alias_of_another_owner(self) -> None:
        self.run_words("organisations set firm.example --owner customer")
        self.run_words("organisations create new.example")
        self.run_words("organisations set new.example --status active")
        self.assert_results(
            self.import_map("info@firm.example ann@\nboss@ cy@firm.example\n@new.example @\n", code=1),
            {"info@firm.example": "list ann@", "boss@": "list cy@", "*@new.example": "left out .* another owner"},
        )
        results = self.import_map("bob@ cy@firm.example\n", "--domain firm.example", code=1)
        self.assertIn("outside the organisation", results["bob@"])

    def test_many_aliases_of_one_account_are_added_together_or_after_a_refusal_one_by_one(self) -> None:
        text, read_holders = "".join(f"a{n}@ ann@\nb{n}@ bob@\n" for n in range(20)), import_forwards._read_holders

        async def read_and_take_address(api: OperationCaller) -> object:
            holders = await read_holders(api)
            await api(add_alias, email="ann@example.org", alias="late@example.org")
            return holders

        self.patch(import_forwards, "_read_holders", read_and_take_address)
        told = self.run_words("forwards import -", f"{text}late@ bob@", 1)
        self.assertRegex(told, r":41: late@: left out: .*taken.*\n40 aliases")
        self.assertIn("40 entries unchanged", self.run_words("forwards import -", text))

    def test_entries_that_lead_outside_under_a_ban_are_imported_and_named(self) -> None:
        self.run_words("forwards forbid-outside example.org")
        self.assert_results(
            self.import_map(f"ann@ {OUTSIDE}\nbob@ ann@\ncy@firm.example {OUTSIDE}\n"),
            {"ann@": "forward .* despite the ban", "bob@": "forward ann@$", "cy@firm.example": f"forward {OUTSIDE}$"},
        )
