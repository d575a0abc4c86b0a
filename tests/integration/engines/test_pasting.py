"""Runs the table of `paste_cases.py` in each engine, with the real clipboard and the real keys."""

import base64
import json

from tests.integration.engines.drivers import CHROMIUM, FIREFOX, WEBKIT
from tests.integration.engines.paste_cases import PASTE_CASES, PasteCase
from tests.integration.engines.window_user import WindowTests, WindowUser, write_query
from tests.integration.webmail.sample_mail import PICTURE
from tests.support.long import long_test
from tests.support.waiting import wait_until

FIELD = write_query(".composer .text")
# The policy of the page allows no markup, but that of its hidden frame does.
WRITE_LETTER = """((field, markup) => {
  const parser = new (document.querySelector("html > iframe").contentWindow.DOMParser)();
  const { body } = parser.parseFromString(markup.replaceAll("~", "\\ufeff"), "text/html");
  const styles = [...body.querySelectorAll("[style]")].map((one) => one.getAttribute("style"));
  field.replaceChildren(...document.importNode(body, true).childNodes);
  for (const one of field.querySelectorAll("[style]")) one.style.cssText = styles.shift();
  const [texts, ends] = [document.createTreeWalker(field, NodeFilter.SHOW_TEXT), []];
  while (texts.nextNode()) {
    for (const mark of "[]") {
      const at = texts.currentNode.data.indexOf(mark);
      if (at >= 0) texts.currentNode.deleteData(at, 1), ends.push(texts.currentNode, at);
    }
  }
  if (ends.length) getSelection().setBaseAndExtent(...ends);
  field.normalize();
  field.dispatchEvent(new Event("input"));
  window.pasted = null;
  field.onpaste = ({ clipboardData }) => (window.pasted = clipboardData.types.map((one) => clipboardData.getData(one)));
})(%s, %s)"""
TAKE_SELECTION = """((selection) => {
  const [word, { x, y, width, height }] = [String(selection), selection.getRangeAt(0).getBoundingClientRect()];
  selection.collapseToStart();
  return [word, Math.round(x + width / 2), Math.round(y + height / 2)];
})(getSelection())"""
# Engines write different markup for the same look, so this returns the lines as they are laid out.
DESCRIBE_LINES = """((field) => {
  const BOXES = "ol, ul, li, blockquote, table, tr, td, h1, h2";
  const boxes = [...field.querySelectorAll(BOXES)];
  const [nodes, lines] = [document.createTreeWalker(field), []];
  let [bottom, place, look] = [-Infinity, "", ""];
  while (nodes.nextNode()) {
    const [node, range] = [nodes.currentNode, new Range()];
    const text = (node.data ?? "").replaceAll("\\ufeff", "").replace(/[ \\n]+/g, " ").replaceAll("\\xa0", " ");
    range.selectNode(node);
    const box = (text ? range : node.nodeName === "BR" ? node : null)?.getBoundingClientRect();
    if (!box?.height || (text && !box.width)) continue;
    const style = getComputedStyle(node.parentElement);
    const outer = boxes.flatMap((one, at) => one.contains(node) ? [one.tagName + at, one.getAttribute("type")] : []);
    const newPlace = [...outer, style.textAlign === "center" ? "centred" : ""].join(" ");
    if (box.top + box.height / 2 > bottom || newPlace !== place) lines.push(`${newPlace}:`), (look = "");
    [bottom, place] = [box.bottom, newPlace];
    const { fontWeight, fontStyle, fontSize, color } = style;
    const newLook = [fontWeight > 500, fontStyle, fontSize, color, node.parentElement.closest("a")?.href].join();
    if (text) lines.push(lines.pop() + (newLook === look ? "" : `{${(look = newLook)}}`) + text);
  }
  // Firefox keeps the empty last line into which blocks were pasted.
  while (lines.at(-1) === ":") lines.pop();
  return [...lines, `${boxes.length} boxes`];
})(%s)"""


def find_difference(user: WindowUser, case: PasteCase) -> str:
    """Paste into the open editor. Return a description of the letter if it looks wrong, or else an empty text."""
    expected = user.run(f"{WRITE_LETTER % (FIELD, json.dumps(case.result))}, {DESCRIBE_LINES % FIELD}")
    user.run(WRITE_LETTER % (FIELD, json.dumps(case.letter)))
    if case.is_double_clicked:
        word, x, y = user.run(TAKE_SELECTION)
        user.double_click_at(x, y)
        user.wait(f"String(getSelection()) === {json.dumps(word)}")
    if case.clipboard:
        user.display.copy_html(case.clipboard)
    else:
        user.press("Ctrl+x")
        wait_until(lambda: user.run(DESCRIBE_LINES % FIELD) != expected, f"a cut from {case.letter}")
    user.press("Ctrl+v", *case.typed_after)
    assert "\ufeff" not in "".join(user.wait("window.pasted")), f"FORMAT_END was copied from {case.letter}"
    if case.is_undone:
        # WebKitGTK leaves Ctrl+Z to the program around it.
        user.run("document.execCommand('undo')")
    lines, markup = user.run(f"[{DESCRIBE_LINES % FIELD}, {FIELD}.innerHTML]")
    assert "data-" not in markup, markup
    return "" if lines == expected else f"{markup!r}\n  looks like {lines}\n  instead of {expected}"


@long_test
class PasteTableTests(WindowTests):
    def run_table(self, user: WindowUser) -> None:
        user.sign_in(self.webmail_url)
        user.click("Compose")
        user.wait_for_focus("#write-to")
        user.click_element(FIELD)
        differences = {name: find_difference(user, case) for name, case in PASTE_CASES.items()}
        if any(differences.values()):
            self.fail("".join(f"\n{name}: {text}" for name, text in differences.items() if text))

    def send_screenshot(self, user: WindowUser) -> None:
        user.run(WRITE_LETTER % (FIELD, json.dumps("<div>Look: []</div>")))
        user.display.copy_data(base64.b64decode(PICTURE), "image/png")
        user.press("Ctrl+v")
        user.wait(f"{FIELD}.querySelector('img[data-cid]')")
        for field, text in (("#write-to", "bob@example.net,"), ("#write-subject", "Screen")):
            user.click_element(write_query(field))
            user.press(*text)
        user.click("Send", ".composer")
        [sent] = wait_until(lambda: self.relay.received, "the message")
        self.assertEqual([part.get_content_type() for part in sent.message.walk()].count("image/png"), 1)

    async def test_each_paste_has_its_result_in_webkit(self) -> None:
        await self.visit(WEBKIT, self.run_table, self.send_screenshot)

    async def test_each_paste_has_its_result_in_firefox(self) -> None:
        await self.visit(FIREFOX, self.run_table, self.send_screenshot)

    async def test_each_paste_has_its_result_in_chromium(self) -> None:
        await self.visit(CHROMIUM, self.run_table, self.send_screenshot)
