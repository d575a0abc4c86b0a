"""Joining the webmail's first modules, texts and style sheets."""

from twisted.trial import unittest

from sora.servers.webmail.joining import join_modules, join_styles, join_texts, list_first_modules

SCRIPTS = {
    "main.js": 'import { count, show as draw } from "./views/a-b.js";\ndraw(count);',
    "views/a-b.js": 'export let count = 0;\nexport function show() { import("../later.js"); return import.meta.url; }',
    "later.js": 'import {\n  show,\n} from "./views/a-b.js";\nimport { other } from "./other.js";',
    "other.js": "export const other = 1;",
}


class JoiningTests(unittest.SynchronousTestCase):
    def test_first_modules_are_joined_after_their_imports_and_keep_their_own_addresses(self) -> None:
        self.assertEqual(list_first_modules(SCRIPTS), ["views/a-b.js", "main.js"])
        joined = join_modules(SCRIPTS)["main.js"]
        self.assertIn('import("./views/../later.js"); return new URL("views/a-b.js", import.meta.url).href;', joined)
        self.assertIn("const draw = views_a_b$show;", joined)
        self.assertNotIn("const count", joined, "a copy would miss later assignments")

    def test_later_modules_import_from_the_joined_module_and_keep_their_line_numbers(self) -> None:
        joined = join_modules(SCRIPTS)
        self.assertEqual(
            joined["later.js"].split("\n"),
            ['import { views_a_b$show as show } from "./main.js";', "", "", 'import { other } from "./other.js";'],
        )
        self.assertEqual(
            joined["views/a-b.js"], 'export { views_a_b$count as count, views_a_b$show as show } from "../main.js";\n'
        )

    def test_areas_of_a_language_become_one_module(self) -> None:
        scripts = {
            "texts/en/a.js": "export default { a: 1 };\n",
            "texts/en/b.js": "export default {};",
            "texts/t.js": "",
        }
        self.assertEqual(join_texts(scripts), {"texts/en.js": "export default { ...{ a: 1 }, ...{} };\n"})

    def test_linked_style_sheets_become_one_in_their_order(self) -> None:
        link = '<link rel="stylesheet" href="v/styles/%s.css">\n'
        joined = join_styles(link % "b" + link % "a", {"styles/a.css": b"A", "styles/b.css": b"B"})
        self.assertEqual(joined, (link % "first", b"B\nA"))
