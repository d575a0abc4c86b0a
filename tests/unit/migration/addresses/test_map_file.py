"""Maps of addresses, as Postfix reads them and as panels export them."""

from twisted.trial.unittest import SynchronousTestCase

from sora.migration.addresses.map_file import read_address_map

ANN, BOB, INFO = "ann@example.org", "bob@example.org", "info@example.org"


def read_entries(text: str, domain: str | None = None) -> dict[str, object]:
    """Return the problem of each entry, or else where it leads."""
    entries = read_address_map(text.encode(), domain=domain).entries
    return {one.name: one.problem or one.main_domain or one.targets for one in entries}


class MapFileTests(SynchronousTestCase):
    def test_all_formats_give_the_same_entry(self) -> None:
        for text in (
            f"# address\tgoto\r\nInfo@Example.ORG\t{ANN}\r\n\r\n  # and\r\n\t{BOB},\r\n",
            f"info {ANN} bob",
            f'"Info" : "Berg, Ann" <{ANN}>,\\bob (the second)\n',
            f'Our aliases\n\naddress;goto;domain;active\n{INFO};"{ANN},\n{BOB}";example.org;1\n',
            f"id\taddress\tgoto\tactive\tinternal\n7\t{INFO}\t{ANN},{BOB}\t2\t0\n",
            f"address,forwarding\n{INFO},{ANN}\n{INFO},{BOB}\n",
        ):
            self.assertEqual(read_entries(text, "example.org"), {INFO: (ANN, BOB)}, text)

    def test_domain_as_a_target_keeps_the_name(self) -> None:
        self.assertEqual(
            read_entries(f"@brand.example @Example.org\ninfo@old.example @example.org, {ANN}\n@example.org {ANN}"),
            {"*@brand.example": "example.org", "info@old.example": (INFO, ANN), "*@example.org": (ANN,)},
        )
        self.assertEqual(read_entries(f"address,forwarding\nexample.org,{ANN}"), {"*@example.org": (ANN,)})
        table = "alias_domain,target_domain,active\nbrand.example,example.org,t\n"
        self.assertEqual(read_entries(table), {"*@brand.example": "example.org"})

    def test_entry_with_one_unusable_target_has_a_problem(self) -> None:
        for target, problem in (
            ('"|/usr/bin/list post"', "a pipe"),
            ("/dev/null", "a file"),
            (":include:/etc/list", ":include:"),
            ("null@localhost", "localhost"),
            ("# Bob", "a comment"),
            ("ann#example.org@autoreply.example.org", "absence replies"),
            ("$staff@example.org", "a variable"),
            ("bob", "--domain"),
            ("@example.net", "invalid"),
            (f"{BOB} <{INFO}>", "invalid"),
        ):
            self.assertIn(problem, str(read_entries(f"{INFO} {ANN}, {target}")[INFO]), target)

    def test_lines_that_postfix_would_read_otherwise_have_a_problem(self) -> None:
        for text, problem in (
            (f"/^info@/ {ANN}", "a pattern"),
            (f"*@example.org {ANN}", "a pattern"),
            (f"info+x@example.org {ANN}", "detail"),
            (f" {INFO} {ANN}", "begins with a space"),
            (f"{INFO}\n", "no targets"),
            (f"{INFO} {ANN}\n{INFO} {BOB}", "line 2 gives it other targets"),
            (f"ann {BOB}\nroot: ann\nabuse: ann", "lacks the colon"),
            (f"address,goto\n,{ANN}", "no address"),
            (f"address,goto\n{INFO},{ANN},{BOB}", "more cells"),
            (f"address,goto,active\n{INFO},{ANN},{BOB}", "must be 1 or 0"),
            (f"address,goto,active\n{INFO},{ANN},", "whether it is active"),
            (f"address,goto,internal\n{INFO},{ANN},1", "anybody could"),
        ):
            self.assertIn(problem, str(next(iter(read_entries(text, "example.org").values()))), text)

    def test_table_without_the_headings_of_a_map_is_named_so_and_its_cells_are_not_repeated(self) -> None:
        entries = read_entries(f"email,password\n{ANN},secret\n{BOB};secret\n")
        self.assertEqual(["lacks the headings" in str(problem) for problem in entries.values()], [True] * 3)
        self.assertNotIn("secret", str(entries))

    def test_file_without_entries_and_aliases_without_a_domain_are_refused(self) -> None:
        for text, reason in (("# nothing\n", "no entries"), ("root: ann\n", "--domain")):
            with self.assertRaisesRegex(ValueError, reason):
                read_entries(text)
