"""The webmail's template module, called in a browser."""

import json
from typing import Any

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

HOSTILE = '"><img src=x onerror="window.harm = 1"><script>window.harm = 1</script>&amp;\0'
CASES: dict[str, tuple[str, Any]] = {
    "a value is text as content, in an attribute, in a list and in a drawing": (
        """const drawing = svg`<g id=${hostile}/>`;
        draw(html`<p title=${hostile} class="a ${hostile}">${hostile}${[hostile]}<svg>${drawing}</svg></p>`);
        const p = box.firstElementChild;
        return [names(), p.title, p.className, p.textContent, box.querySelector("g") instanceof SVGGElement];""",
        [["p", "svg", "g"], HOSTILE, f"a {HOSTILE}", HOSTILE * 2, True],
    ),
    "an address that would run a script is left out": (
        """return ["#a", "javascript:1", " jaVa\\tscript:1", new URL("javascript:1")].map((url) => {
          draw(html`<a href=${url}></a><a .href=${url}></a><a href="${url}/"></a>`);
          return box.querySelectorAll("[href]").length;
        });""",
        [3, 0, 0, 0],
    ),
    "data that looks like a template is text": (
        """draw(html`${JSON.parse(JSON.stringify(html`<b></b>`))}`);
        return [names(), box.textContent];""",
        [[], "[object Object]"],
    ),
    "code and broken templates are refused": (
        """return [() => html([hostile]), () => html`<p onclick=${1}></p>`, () => html`<p .innerHTML=${1}></p>`,
          () => html`<iframe srcdoc=${1}></iframe>`, () => html`<script>${1}</script>`, () => html`<style>${1}</style>`,
          () => html`<${"p"}></p>`, () => html`<p ${"id"}=1></p>`, () => html`<p>`, () => html`<p></b>`,
        ].filter((make) => { try { draw(make()); return true; } catch { return false; } }).map(String);""",
        [],
    ),
    "elements stay while values change, and nothing removes an attribute": (
        """const view = (value) => html`<input id=${value} ?required=${value} .defaultValue=${value} size="3">${value}`;
        draw(view("a"));
        const input = box.firstElementChild;
        const first = [input.id, input.required, input.value, input.size, box.textContent];
        draw(view(nothing));
        return [first, box.firstElementChild === input, input.hasAttribute("id"), input.required, box.textContent];""",
        [["a", True, "a", 3, "a"], True, False, False, ""],
    ),
    "content changes between text, templates, lists and nodes": (
        """return [0, html`<b>${1}</b>&lt;`, [2, [3, html`${4}`]], new Text("5"), null, new Set([6]), "7", undefined]
          .map((value) => (draw(html`(${value})`), box.textContent)).join("");""",
        "(0)(1<)(234)(5)()(6)(7)()",
    ),
    "only a live value replaces what the user has typed": (
        """const view = () => html`<input .value=${"a"}><input .value=${live("a")}>`;
        draw(view());
        for (const input of box.children) input.value = "typed";
        draw(view());
        return [...box.children].map((input) => input.value);""",
        ["typed", "a"],
    ),
    "only the latest listener is called": (
        """const calls = [];
        for (const listener of [() => calls.push(1), () => calls.push(2), nothing]) {
          draw(html`<b @click=${listener}></b>`);
          box.firstElementChild.click();
        }
        return calls;""",
        [1, 2],
    ),
    "a new key gives a new element, and references follow it": (
        """const calls = [];
        const receive = (element) => calls.push(element?.id ?? null);
        for (const key of ["a", "a", "b"]) draw(keyed(key, html`<b id=${key} ${ref(receive)}></b>`));
        draw(nothing);
        return calls;""",
        ["a", None, "b", None],
    ),
    "an item keeps the focus while others move past it": (
        """const show = (keys) => draw(repeat(keys, (key) => key, (key) => html`<input id=${key}>`));
        show("abcd");
        box.children[2].focus();
        return ["bcda", "abcd", "xcy"].map((keys) => (show(keys), document.activeElement.id));""",
        ["c", "c", "c"],
    ),
    "random changes of a list keep its order and its elements, and leave no nodes behind": (
        """let seed = 1;
        const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
        for (let round = 0; round < 300; round++) {
          const keys = Array.from({ length: random(12) }, () => random(15));
          const before = [...box.children];
          const isUnique = (key) => before.filter((one) => one.id == key).length === 1;
          draw(repeat(keys, (key) => key, (key, at) => html`<b id=${key}>${at}</b>`));
          const after = [...box.children];
          if (after.map((one) => `${one.id}:${one.textContent}`).join() !== keys.map((key, at) => `${key}:${at}`).join()
            || before.some((one) => isUnique(one.id) && keys.includes(Number(one.id)) && !after.includes(one))
          ) return round;
        }
        draw([]);
        return box.childNodes.length === 2;""",
        True,
    ),
}
"""What must be true: a script, and its result."""
SCRIPT = """%s.then(({ html, svg, nothing, render, repeat, keyed, live, ref }) => {
  const box = document.body.appendChild(document.createElement("div"));
  const draw = (value) => render(value, box);
  const names = () => [...box.querySelectorAll("*")].map((one) => one.localName);
  const hostile = %s;
  %s
})"""


class TemplateTests(WebmailTests):
    @long_test
    async def test_webmail_templates_never_treat_a_value_as_markup(self) -> None:
        def visit(user: WebmailUser) -> None:
            for statement, (script, expected) in CASES.items():
                found = user.browser.run(SCRIPT % (write_import("templates.js"), json.dumps(HOSTILE), script))
                self.assertEqual(found, expected, statement)
            self.assertIsNone(user.browser.run("window.harm"))

        await self.visit(visit)
