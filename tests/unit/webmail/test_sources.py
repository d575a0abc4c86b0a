"""Static checks of the webmail's source files: imports, translations and forbidden constructs."""

import re
from pathlib import Path

from twisted.trial import unittest

from sora.servers.http.exchange import HttpRequestData
from sora.servers.webmail.files import OWN_FOLDER, OwnWebmailFiles, remove_comments
from sora.servers.webmail.joining import list_first_modules
from tests.unit.webmail.script_reading import (
    TEXTS,
    ScriptBroken,
    check_brackets,
    list_exports,
    list_imports,
    list_modules,
    read_language,
)

LINES_MAX = 500
FIRST_VISIT_MAX = 190_000
"""Octets that a browser loads on the first visit, compressed; with the answers of JMAP it stays below 200 KB."""
HEADER_SIZE = 300
"""Octets that browsers count for the header of a response."""
ASKED = re.compile(r"""\b(?:t|fullAddresses)\(\s*"([\w.-]+)\"""")
BEGINNING = re.compile(r"`([a-z-]+\.)\$\{")
ACTION = re.compile(r'\bname: "([\w-]+)"|\btoRole\("([\w-]+)"')
FORBIDDEN = (
    r"innerHTML(?!;)|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function|unsafeHTML|\bsrcdoc\b"
    r"|[ \n]style=[\"$]"
)


def name(path: Path) -> str:
    return path.relative_to(OWN_FOLDER).as_posix()


class WebmailSourceTests(unittest.SynchronousTestCase):
    """Checks that need no JavaScript engine."""

    def test_webmail_scripts_have_balanced_brackets_and_quotes(self) -> None:
        for path in list_modules():
            try:
                check_brackets(path.read_text())
            except ScriptBroken as error:
                self.fail(f"{name(path)}: {error}")

    def test_javascript_bracket_check_detects_unbalanced_code(self) -> None:
        check_brackets('const a = `x ${b ? "}" : `${c}`} (`; /[)/]/.test(a); // (')
        for broken in ("f(", "f(]", "`${a`", 'f("a);\n', "}", "`a\n  // b`"):
            self.assertRaises(ScriptBroken, check_brackets, broken)

    def test_webmail_javascript_has_no_broken_or_unused_imports(self) -> None:
        wrong = []
        for path in list_modules():
            text = path.read_text()
            for one in list_imports(path):
                if not one.source.is_file():
                    wrong.append(f"{name(path)}: there is no {one.source}")
                    continue
                wrong += [
                    f"{name(path)}: {name(one.source)} exports no {wanted}"
                    for wanted in set(one.names) - list_exports(one.source)
                ]
                wrong += [
                    f"{name(path)}: {local} is not used"
                    for local in one.local_names
                    if len(re.findall(rf"(?<![\w$]){re.escape(local)}\b", text)) < 2
                ]
        self.assertEqual(wrong, [])

    def test_modules_that_are_loaded_on_demand_exist(self) -> None:
        loaded = {one for path in list_modules() for one in re.findall(r'loadModule\("(.+?)"', path.read_text())}
        self.assertIn("settings/page.js", loaded)
        self.assertEqual(loaded - set(map(name, list_modules())), set())

    def test_webmail_modules_have_no_import_cycles(self) -> None:
        imports = {path: [one.source for one in list_imports(path)] for path in list_modules()}
        while leaves := [path for path, sources in imports.items() if not any(one in imports for one in sources)]:
            for path in leaves:
                del imports[path]
        self.assertEqual([name(path) for path in imports], [])

    def test_every_webmail_module_has_a_header_comment_and_a_limited_length(self) -> None:
        for path in list_modules():
            lines = path.read_text().splitlines()
            self.assertRegex(lines[0], r"^// [A-Z].*", name(path))
            self.assertLess(len(lines), LINES_MAX, name(path))
            if path.parent.parent != TEXTS:
                self.assertEqual([line for line in lines if len(line) > 130], [], name(path))

    def test_english_language_file_of_the_webmail_has_no_missing_or_unused_strings(self) -> None:
        english = set(read_language("en"))
        scripts = "\n".join(path.read_text() for path in list_modules() if path.parent.parent != TEXTS)
        rows = "\n".join(path.read_text() for path in (OWN_FOLDER / "actions").glob("*.js"))
        actions = {f"action.{one or other}" for one, other in ACTION.findall(rows)}
        self.assertEqual((set(ASKED.findall(scripts)) | actions) - english, set(), "texts that are missing")
        named = {key for key in english if f'"{key}"' in scripts or key.startswith(tuple(BEGINNING.findall(scripts)))}
        self.assertEqual(english - named, {"direction"}, "texts that nothing shows")

    def test_webmail_sources_have_no_html_injection_or_external_urls(self) -> None:
        for path in [*list_modules(), *OWN_FOLDER.rglob("*.html"), *OWN_FOLDER.rglob("*.css")]:
            text = path.read_text()
            self.assertNotRegex(text, FORBIDDEN, name(path))
            if path.suffix == ".css":
                self.assertNotRegex(text, r"(?i)url\(|@import", name(path))
            if path.suffix == ".html":
                self.assertNotRegex(text, r"https?://|<script>|\son\w+=", name(path))

    def test_server_strips_only_whole_line_comments_from_the_webmail_javascript(self) -> None:
        kept = b'/** @type {A} */ (a).b("//"); // c\n/** d */ e(); /** f */\n'
        self.assertEqual(remove_comments(b"// a\n  /**\n   * b/*c\n   */\n" + kept + b"/** g */"), b"\n" * 4 + kept)

    def test_first_modules_of_the_webmail_have_only_imports_and_exports_that_the_server_can_join(self) -> None:
        scripts = {name(path): path.read_text() for path in list_modules()}
        first = list_first_modules(scripts)
        self.assertNotIn("settings/page.js", first)
        for path, script in scripts.items():
            self.assertNotRegex(script, r"(?m)^import (?!\{)|^export .* from ", path)
        for path in first:
            self.assertNotRegex(scripts[path], r"(?m)^export (?!(async )?function|const \w|let \w+ =|class)", path)
        variables = [one for path in first for one in re.findall(r"(?m)^export let (\w+)", scripts[path])]
        self.assertEqual(len(variables), len(set(variables)))

    def test_first_load_of_the_webmail_stays_below_the_download_size_limit(self) -> None:
        files = OwnWebmailFiles()
        languages = [f"texts/{folder.name}.js" for folder in TEXTS.iterdir() if folder.is_dir()]

        def measure(uri: str) -> int:
            answer = files.find(HttpRequestData("GET", uri, "", [], {"accept-encoding": "gzip"}, b"", 0))
            assert answer is not None
            return len(answer.body) + HEADER_SIZE

        page = files.find(HttpRequestData("GET", "/", "", [], {}, b"", 0))
        assert page is not None
        linked = set(re.findall(r'"(webmail/[^"]+)"', page.body.decode()))
        texts = max(measure(f"/webmail/{files.version}/{path}") for path in languages)
        self.assertLess(measure("/") + sum(measure(f"/{path}") for path in linked) + texts, FIRST_VISIT_MAX)
