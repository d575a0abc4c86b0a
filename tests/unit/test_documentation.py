"""Tests that the documentation matches the product: commands parse, configurations load, settings exist."""

import re
import shlex
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import click
from twisted.trial import unittest

from sora.admin.cli import main
from sora.admin.manual import iterate_commands as all_commands
from sora.administration.operations.table import OPERATIONS as ADMIN_OPERATIONS
from sora.config.load import SecretRequirement, parse_configuration
from sora.config.model import Configuration
from sora.config.servers import TIMEOUTS, ServerSection
from sora.config.setting import NestedTable, list_settings
from sora.core.errors import ConfigurationInvalid
from sora.core.network.listening import TcpAddress
from sora.protocols.imap import states
from sora.servers.imap.table import COMMANDS
from sora.servers.user_api.table import OPERATIONS as USER_OPERATIONS
from sora.sieve.compile import EXTENSIONS
from tests.documentation import machines
from tests.documentation.example_files import NEW_FILES
from tests.documentation.pages import CLEAN_DEBIAN, GUIDES, has_shape, list_blocks

ROOT = Path(__file__).resolve().parents[2]
PAGES = (*sorted(ROOT.glob("*.md")), *sorted((ROOT / "docs").rglob("*.md")))
BLOCK = re.compile(r"(?m)(?:^(?: {4}.*|[ \t]*)\n)+")
FENCE = re.compile(r"(?ms)^ *```.*?^ *```$")
SPAN = re.compile(r"`([^`\n]+)`")
SETTING = re.compile(r"\[{0,2}([a-z][a-z0-9_]*(?:\.(?:[a-z][a-z0-9_]*|NAME|\*))*)\]{0,2}(?: = .*)?\Z")
HERE = re.compile(r"(?ms)<<'END'\n(.*?)^END$")
"""What a command writes into a file."""
COMMAND = re.compile(r"(?m)^(apt-get|cat|install|mkdir|sora-admin|systemctl|useradd) ")
LINK = re.compile(r"\]\(([^)\s]+)\)")
PAGE_NAME = re.compile(r"\b(?:(?:start|operate|use|reference|design|develop|adr)/)?[\w-]+\.md\b(?:#[\w-]+)?")
"""How a program names a page, or a section of one."""
FILES = frozenset({"md", "toml", "py", "txt", "sql", "conf", "pem", "key", "cf", "service", "lock", "pid"})
"""What follows the dot of a file's name, not of a setting's."""


@cache
def list_sources() -> list[str]:
    """Return the paths of the repository's files."""
    folders = ("src/sora", "tests", "twisted", "bench", "docs")
    return [str(path) for folder in folders for path in (ROOT / folder).rglob("*")]


def find_sources(name: str) -> Iterator[Path]:
    """Yield the files of the repository whose paths end with a name."""
    end = f"/{name}"
    return (Path(path) for path in list_sources() if path.endswith(end))


def blocks(text: str) -> Iterator[str]:
    """Yield the code blocks of a page; files that follow each other in one are yielded one by one."""
    for block in list_whole_blocks(text):
        yield from HERE.findall(block)
        yield from re.split(r"\n\s*\n(?=# /)", HERE.sub("", block))


def list_whole_blocks(text: str) -> Iterator[str]:
    """Yield the fenced blocks of a page except outputs and files of other programs, and its indented blocks."""
    yield from (block.text for block in list_blocks(text) if block.language != "ini")
    for found in BLOCK.findall(FENCE.sub("", text)):
        if found.strip():
            yield re.sub(r"(?m)^ {4}", "", found).strip("\n")


def commands(text: str) -> Iterator[str]:
    """Yield the arguments of each call of sora-admin; `accounts list` alone means it, too."""
    for line in (
        *(line for block in blocks(text) for line in block.replace("\\\n", "").splitlines()),
        *SPAN.findall(FENCE.sub("", text)),
    ):
        words = line.split()
        line = line.replace("\\|", "|")
        group = main.commands.get(words[0]) if words else None
        if (call := re.search(r"sora-admin ([a-z-].*)", line)) is not None:
            yield call[1].partition(" | ")[0]
        elif isinstance(group, click.Group) and len(words) > 1 and words[1] in group.commands:
            yield line


def find_usage_error(arguments: str) -> str | None:
    """Return why sora-admin would not understand a call; values are not looked at."""
    words = shlex.split(arguments, comments=True)
    command: click.Command = main
    try:
        while isinstance(command, click.Group):
            while words and words[0].startswith("-"):
                del words[:2]
            if not words or words[0] == "…":
                return None
            name = words.pop(0)
            if name not in command.commands:
                return f"no command {name}"
            command = command.commands[name]
        command.make_parser(click.Context(command)).parse_args(list(words))
    except click.BadOptionUsage as error:
        # An option may be named without a value at the end.
        return None if error.option_name == words[-1] else error.format_message()
    except click.UsageError as error:
        return error.format_message()
    return None


def find_undocumented(names: Iterable[str], *pages: str) -> list[str]:
    """Return the names that no page of docs/reference has between characters that could not belong to a name."""
    text = "\n".join((ROOT / "docs/reference" / page).read_text("utf-8") for page in pages)
    return [name for name in names if not re.search(rf"(?<![\w/=;-]){re.escape(name)}(?![\w/=;-])", text)]


def list_anchors(page: Path) -> set[str]:
    """Return the anchors of a page's headings."""
    titles = re.findall(r"(?m)^#+ (.+)$", FENCE.sub("", page.read_text()))
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def has_page(name: str) -> bool:
    """Whether the page exists whose path ends with a name, and has the section after its `#`."""
    path, _, anchor = name.partition("#")
    return any(not anchor or anchor in list_anchors(page) for page in PAGES if page.match(path))


def is_configuration(block: str) -> bool:
    """Whether a block is TOML of ours, and no unit of systemd or configuration of another program."""
    sections = re.findall(r"(?m)^\[+([^\]]+)\]+$", block)
    return bool(sections) and all(
        name.partition(".")[0] in (*list_settings(Configuration), "servers") for name in sections
    )


def exists(path: list[str]) -> bool:
    """Whether a setting or a section is described."""
    section: type = Configuration
    if path[0] == "servers":
        if len(path) < 3:
            return True
        section, path = ServerSection, path[2:]
        if path[0] == "timeouts":
            return set(path[1:]) <= set(TIMEOUTS)
    for index, name in enumerate(path):
        if name == "*" or (name == "NAME" and index):
            return True
        if name not in list_settings(section):
            return False
        description, _ = list_settings(section)[name]
        if not isinstance(description, NestedTable):
            return index == len(path) - 1 or name == "keys"
        section = description.section
    return True


class DocumentationTests(unittest.SynchronousTestCase):
    """README.md and docs/."""

    def assert_no_errors(self, found: dict[str, object]) -> None:
        self.assertEqual({name: why for name, why in found.items() if why}, {})

    def test_every_admin_command_in_the_docs_has_valid_syntax(self) -> None:
        calls = {
            f"{page.name}: {call}": find_usage_error(call) for page in PAGES for call in commands(page.read_text())
        }
        self.assertGreater(len(calls), 20)
        self.assert_no_errors({**calls})

    def test_docs_check_detects_an_unknown_command_or_option(self) -> None:
        self.assertEqual(find_usage_error("acounts list"), "no command acounts")
        self.assertIn("--mail", find_usage_error("accounts show --mail x") or "")
        self.assertIsNone(find_usage_error("accounts show --email ADDRESS"))

    def test_every_documented_configuration_loads(self) -> None:
        seen = 0
        for page in PAGES:
            for block in filter(is_configuration, blocks(page.read_text())):
                seen += 1
                try:
                    parse_configuration(block, page, {}, secrets=SecretRequirement.WHEN_NEEDED)
                except ConfigurationInvalid as error:
                    self.fail(f"{page.name}: {error.complaints}\n{block}")
        self.assertGreater(seen, 3)

    def test_no_code_block_in_the_docs_mixes_commands_and_file_content(self) -> None:
        for page in PAGES:
            for found in list_whole_blocks(page.read_text()):
                block = HERE.sub("", found)
                if re.search(r"(?m)^(\[+[a-z_.]+\]+|# /etc/.*)$", block):
                    self.assertIsNone(COMMAND.search(block), f"{page.name}: this cannot be pasted:\n{block}")

    def test_config_examples_in_the_docs_never_use_one_port_for_two_server_types(self) -> None:
        types: dict[int, set[str]] = {}
        for page in PAGES:
            for block in filter(is_configuration, blocks(page.read_text())):
                for server in parse_configuration(
                    block, page, {}, secrets=SecretRequirement.WHEN_NEEDED
                ).servers.values():
                    if isinstance(server.listen_address, TcpAddress) and server.listen_address.host == "127.0.0.1":
                        types.setdefault(server.listen_address.port, set()).add(server.type)
        self.assertEqual({port: found for port, found in types.items() if len(found) > 1}, {})

    def test_every_documented_setting_exists(self) -> None:
        sections = (*list_settings(Configuration), "servers")
        named = {
            f"{page.name}: {span}": match[1].split(".")
            for page in PAGES
            for span in SPAN.findall(page.read_text())
            if (match := SETTING.match(span)) is not None and match[1].partition(".")[0] in sections
        }
        settings = {where: path for where, path in named.items() if len(path) > 1 and path[-1] not in FILES}
        self.assertGreater(len(settings), 50)
        self.assert_no_errors({where: not exists(path) for where, path in settings.items()})

    def test_every_link_and_anchor_in_the_docs_has_a_target(self) -> None:
        for page in PAGES:
            for link in LINK.findall(page.read_text()):
                if "://" in link or link.startswith("mailto:"):
                    continue
                path, _, anchor = link.partition("#")
                target = (page.parent / path).resolve() if path else page
                self.assertTrue(target.exists(), f"{page.name}: {link}")
                if anchor:
                    self.assertIn(anchor, list_anchors(target), f"{page.name}: {link}")

    def test_manual_links_to_no_page_that_the_site_and_the_package_lack(self) -> None:
        packaged = [ROOT / name for name in (ROOT / "debian/sora.docs").read_text().split() if "/" in name]
        manual = {page for page in PAGES if any(page.is_relative_to(path) for path in packaged)}
        self.assertEqual({page.parent.name for page in {*PAGES} - manual}, {ROOT.name, "adr", "design", "develop"})
        for page in manual:
            paths = (link.partition("#")[0] for link in LINK.findall(page.read_text()) if "://" not in link)
            targets = {(page.parent / path).resolve() for path in paths if path.endswith(".md")}
            self.assertEqual(targets - manual, set(), page.name)

    def test_every_source_file_named_in_developer_docs_exists(self) -> None:
        pages = [page for page in PAGES if page.parent.name in ("design", "develop")]
        spans = {span for page in pages for span in SPAN.findall(page.read_text())}
        named = {span for span in spans if re.fullmatch(r"[\w/]+\.(py|sql)", span)}
        self.assertEqual({span for span in named - NEW_FILES if not list(find_sources(span))}, set())

    def test_functions_named_in_the_architecture_overview_exist_in_the_named_files(self) -> None:
        steps = re.findall(r"(?m)^\d\. (.*(?:\n   .*)*)", (ROOT / "docs/design/overview.md").read_text())
        self.assertGreater(len(steps), 30)
        for step in steps:
            spans = SPAN.findall(step)
            text = "".join(path.read_text() for span in spans if "." in span for path in find_sources(span))
            names = [span.rpartition(".")[2] for span in spans if re.fullmatch(r"[A-Za-z_.]+", span)]
            missing = [name for name in names if name not in ("py", "sql") and not re.search(rf"\b{name}\b", text)]
            self.assertEqual(missing, [], step)

    def test_an_index_links_to_every_page(self) -> None:
        indexes = list((ROOT / "docs").rglob("README.md"))
        listed = {index.parent / link for index in indexes for link in LINK.findall(index.read_text())}
        self.assertEqual(set((ROOT / "docs").rglob("*.md")) - listed, set(indexes))

    def test_readme_has_the_commands_that_are_tested_in_the_guides(self) -> None:
        pages = [ROOT / "docs/start" / name for name in ("try-it.md", "first-host.md")]
        guides = (block for page in pages for block in list_blocks(page.read_text()))
        tested = {line for block in guides if CLEAN_DEBIAN in block.notes for line in block.text.splitlines()}
        tested |= set(next(list_blocks((ROOT / "docs/start/compose.md").read_text())).text.splitlines())
        readme = list_blocks((ROOT / "README.md").read_text())
        shown = {line.partition("#")[0].strip() for block in readme for line in block.text.splitlines()}
        self.assertEqual(shown, {*tested, "git clone URL sora", "cd sora", "make test"})

    def test_guides_show_only_outputs_of_commands_that_are_run(self) -> None:
        outputs = [(page.name, block) for page in GUIDES for block in list_blocks(page.read_text()) if block.output]
        self.assertGreater(len(outputs), 50)
        self.assertEqual([name for name, block in outputs if "not run" in block.notes], [])
        self.assertEqual([name for name, block in outputs if block.output and not block.output.text.strip()], [])

    def test_only_blocks_that_need_the_internet_are_not_run(self) -> None:
        for page in GUIDES:
            for block in list_blocks(page.read_text()):
                self.assertRegex(block.notes.get("not run", "needs the internet"), "^needs the internet", page.name)

    def test_every_guide_with_blocks_for_machines_is_followed(self) -> None:
        pages = {page.stem for page in GUIDES if "<!-- on: " in page.read_text()}
        self.assertEqual(pages, set(machines.PAGES))

    def test_pages_that_messages_web_pages_units_and_alerts_name_exist(self) -> None:
        files = [ROOT / name for name in ("Makefile", "Dockerfile", "compose.yaml", "docs/man/sora-server.8")]
        files += [path for folder in ("src/sora", "etc", "scripts") for path in (ROOT / folder).rglob("*")]
        files += (ROOT / "debian").glob("sora*")
        texts = (file.read_text(errors="replace") for file in files if file.is_file() and file.suffix != ".pyc")
        named = {name for text in texts for name in PAGE_NAME.findall(text)}
        self.assertGreater(len(named), 10)
        self.assertEqual({name for name in named if not has_page(name)}, set())

    def test_docs_check_detects_a_missing_page_or_section(self) -> None:
        text = (
            "see operate/upgrade.md#with-pip, docs/operate/upgrade.md#without-pip, use/upgrade.md or the page gone.md."
        )
        self.assertEqual([has_page(name) for name in PAGE_NAME.findall(text)], [True, False, False, False])

    def test_docs_never_tell_the_reader_to_install_sora_from_pypi(self) -> None:
        lines = [line for page in PAGES for line in page.read_text().splitlines() if re.search(r"pip3? install", line)]
        self.assertTrue(any("/sora-*.whl" in line for line in lines), lines)
        for line in lines:
            self.assertNotRegex(line, r"install(?: -\S+)* ['\"]?sora\b(?! @)")


class OutputShapeTests(unittest.SynchronousTestCase):
    """How `make test-docs` compares a real output with the one in a guide."""

    def test_numbers_times_ids_and_column_widths_may_differ(self) -> None:
        shown = "4VfX2s1Q2Z  2026-03-04 10:00  900 B  stored\npassword: abcde-fghij-kmnpq-rstuv\n"
        self.assertTrue(
            has_shape("ABCDEFABCD 2027-11-14 09:59 1.2 KB stored\npassword: vutsr-2pnmk-jihgf-edcba\n", shown)
        )

    def test_changed_added_or_missing_words_and_lines_are_noticed(self) -> None:
        shown = "restored 2 messages\ndone\n"
        for printed in (
            "deleted 2 messages\ndone\n",
            "restored 2 messages\n",
            f"{shown}warning\n",
            "restored messages\ndone\n",
        ):
            self.assertFalse(has_shape(printed, shown), printed)

    def test_omission_stands_for_any_lines_but_not_for_the_others(self) -> None:
        self.assertTrue(has_shape("first\na\nb\nlast\n", "first\n…\nlast\n"))
        self.assertFalse(has_shape("first\na\nb\n", "first\n…\nlast\n"))

    def test_text_block_is_an_output_only_right_below_commands(self) -> None:
        page = "<!-- answers: a, b -->\n```sh\nx\n```\n\n```text\ny\n```\n\n```sh\nz\n```\nOr:\n```text\np\n```\n"
        found = [(block.text, block.answers, block.output and block.output.text) for block in list_blocks(page)]
        self.assertEqual(found, [("x\n", ["a", "b"], "y\n"), ("z\n", [], None), ("p\n", [], None)])


class ReferenceTests(unittest.SynchronousTestCase):
    """docs/reference names everything that the program offers."""

    def test_docs_check_detects_an_undocumented_imap_command_or_capability(self) -> None:
        self.assertEqual(find_undocumented(["FETCH", "FETC", "FROBNICATE"], "imap.md"), ["FETC", "FROBNICATE"])
        self.assertEqual(
            find_undocumented(["SEARCH=FUZZY", "SEARCH=FUZZ", "FUZZY"], "imap.md"), ["SEARCH=FUZZ", "FUZZY"]
        )

    def test_every_http_operation_is_documented(self) -> None:
        for title, operations in (("HTTP API", ADMIN_OPERATIONS), ("User API", USER_OPERATIONS)):
            page = (ROOT / "docs/reference/http-operations.md").read_text("utf-8")
            section = page.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
            names = [f"`{one.method} {one.path}`" for one in operations]
            self.assertEqual([name for name in names if name not in section], [])

    def test_every_admin_command_is_listed_in_the_reference_documentation(self) -> None:
        page = (ROOT / "docs/reference/command-line.md").read_text("utf-8")
        runnable = (typed for typed, command in all_commands(main) if not isinstance(command, click.Group))
        names = [f"| `{typed.removeprefix('sora-admin ')}`" for typed in runnable]
        self.assertGreater(len(names), 100)
        self.assertEqual([name for name in names if name not in page], [])

    def test_every_imap_command_and_capability_is_documented(self) -> None:
        self.assertEqual(find_undocumented([row.name.decode() for row in COMMANDS.rows], "imap.md"), [])
        capabilities = {*states.CAPABILITIES_BEFORE_LOGIN, *COMMANDS.advertised}
        self.assertEqual(find_undocumented(sorted(name.decode() for name in capabilities), "imap.md"), [])

    def test_every_sieve_extension_is_documented(self) -> None:
        self.assertEqual(find_undocumented(sorted(EXTENSIONS), "sieve.md"), [])
