"""Performs the actions of `action_table.py`, and stops each where a closed tab would."""

import json
from collections.abc import Callable, Sequence
from typing import Any, ClassVar, Final

from tests.integration.webmail.action_table import ACTIONS
from tests.integration.webmail.browser import Browser
from tests.integration.webmail.page_actions import TYPE
from tests.integration.webmail.slow_link import SlowLink
from tests.integration.webmail.write_steps import name_action
from tests.support.waiting import wait_until

type Step = str | Callable[[], object]
"""The words or the selector of something to click, or any other thing to do."""
type Prepared = tuple[Sequence[Step], Callable[[], object]]
"""What begins an action, and a function that tells its state on the server."""

ASKS: Final = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
_CUTTER: Final = r"""(() => {
  // No draft is saved by itself, and no notice ends, however slow the machine is.
  const plan = window.setTimeout;
  window.setTimeout = (act, delay) => (delay >= 2_000 ? 0 : plan(act, delay));
  const send = window.fetch;
  const cut = (window.cut = { isOn: false, running: 0, held: [], readsFirst: undefined, spoiled: [] });
  window.fetch = async (url, options) => {
    const isChange = isWrite(url, options);
    if (!isChange && !/api/.test(url)) return send(url, options);
    if (isChange && cut.isOn) cut.readsFirst ??= openAnswers > 0;
    const [pattern, replacement] = isChange ? cut.spoiled.splice(0) : [];
    cut.running += 1;
    let isRead = false;
    try {
      if (replacement === "lose the request") throw new TypeError("the connection was lost");
      const body = pattern ? options.body.replace(new RegExp(pattern), replacement) : options?.body;
      const answer = await send(url, { ...options, body });
      if (isChange && cut.isOn) await new Promise((release) => cut.held.push(release));
      if (replacement === "lose the answer") throw new TypeError("the connection was lost");
      isRead = answer.ok && answer.status !== 204 && /api/.test(url);
      const readJson = answer.json;
      if (isRead) answer.json = () => readJson().finally(() => (cut.running -= 1));
      return answer;
    } finally {
      if (!isRead) cut.running -= 1;
    }
  };
})()"""
_FIND: Final = """((wanted) => {
  const area = [...document.querySelectorAll("dialog[open]")].at(-1) ?? document;
  const isUsable = (one) => !one.disabled && one.ariaDisabled !== "true" && one.checkVisibility();
  if (/^[.#]/.test(wanted)) return [...area.querySelectorAll(wanted)].find(isUsable);
  const listWords = (one) => [one.ariaLabel, one.title, one.textContent.trim().replace(/\\s+/g, " ")];
  return [...area.querySelectorAll("button, a, summary, label")].find((one) =>
    isUsable(one) && listWords(one).some((text) => text === wanted || text?.startsWith(`${wanted} (`)));
})(%s)"""


class CutChecks:
    """Checks for a test of either page. Its method `prepare_ROW(name)` leads up to the last click of an action.

    `name` is new for each action. `begin_cuts` must be called first.
    """

    group: ClassVar[str]
    """The part of `ACTIONS` that the class performs."""
    loaded: ClassVar[str]
    """What is true once the page has started."""
    timeout = 900
    browser: Browser
    assertEqual: Any

    def begin_cuts(self, browser: Browser, url: str) -> None:
        """Use a browser that is signed in at an address."""
        self.browser, self._url = browser, url
        browser.ask("Page.addScriptToEvaluateOnNewDocument", source=_CUTTER)

    def reload(self, url: str = "") -> None:
        """Replace the page, and wait for the end of its start."""
        self.browser.run("window.isOld = true, location.protocol === 'http:' && sessionStorage.clear()")
        self.browser.ask("Page.navigate", url=url or self._url)
        self.browser.wait(f"!window.isOld && {self.loaded} && !cut.running")

    def press(self, *steps: Step) -> None:
        """Click on things in the uppermost dialog, or else in the page."""
        for step in steps:
            if callable(step):
                step()
            else:
                self.browser.wait(f"{_FIND % json.dumps(step)}.click() ?? true")

    def fill(self, selector: str, text: str) -> None:
        """Replace the value of a field."""
        self.browser.wait(f"document.querySelector({json.dumps(selector)})")
        self.browser.run(TYPE % json.dumps([selector, text]))

    def see(self, text: str) -> None:
        """Wait for a text, and for the end of all requests."""
        self.browser.wait(f"document.body.innerText.includes({json.dumps(text)}) && !cut.running")

    def go_to(self, place: str) -> None:
        """Open a part of the page."""
        self.browser.run(f"location.hash = {json.dumps(place)}")

    def spoil(self, pattern: str, replacement: str) -> None:
        """Change the body of the next write, so that the server refuses a part of it."""
        self.browser.run(f"cut.spoiled = {json.dumps([pattern, replacement])}")

    def lose(self, what: str) -> None:
        """Lose "the request" or "the answer" of the next write."""
        self.spoil("", f"lose {what}")

    def prepare(self, row: str, url: str = "", *, suffix: str = "") -> Prepared:
        """Lead up to an action in a new page."""
        self.reload(url)
        prepared: Prepared = getattr(self, f"prepare_{row}")(f"q{row.replace('_', '')}{suffix}q")
        self.browser.wait("!cut.running")
        return prepared

    def _list_states(self, row: str) -> list[str]:
        """Perform an action, and read the server's state whenever the page waits for the answer to a write."""
        steps, read_state = self.prepare(row)
        states = [str(read_state())]
        self.browser.run("cut.isOn = true")
        self.browser.late_writes, earlier = set(), self.browser.late_writes
        self.press(*steps)
        self.browser.wait("cut.held.length")
        self.assertEqual(self.browser.run(ASKS), True, f"{row} lets the page go without a question")
        if not self.browser.run("cut.readsFirst"):
            states.clear()
        while self.browser.run("cut.held.length"):
            states.append(str(read_state()))
            self.browser.run("void cut.held.shift()()")
            is_last = len(states) >= len(ACTIONS[self.group][row].states)
            self.browser.wait("cut.held.length" + " || !cut.running" * is_last)
        unmet = set(ACTIONS[self.group][row].functions) - set(map(name_action, self.browser.late_writes))
        self.browser.late_writes |= earlier
        return states + [f"without {name}" for name in sorted(unmet)]

    def check_cuts(self) -> None:
        """Compare the states of all actions with the table."""
        for row, action in ACTIONS[self.group].items():
            self.assertEqual(self._list_states(row), action.states, row)
            self.assertEqual(bool(action.reason and action.functions), len(action.states) > 1, f"the reason of {row}")

    def check_closed_tabs(self, port: int, *rows: str) -> None:
        """Close a tab before the request of each action has reached the server. The action must be complete."""
        self.reload()
        with SlowLink(port) as link:
            for row in rows:
                errors, first = self.browser.errors[:], self.browser.open_tab()
                self.browser.errors += errors
                self.begin_cuts(self.browser, self._url)
                self.browser.set_screen(1_280, 800)
                # The cookie is valid for both ports, but the webmail's note of it is not.
                self.browser.ask("Page.addScriptToEvaluateOnNewDocument", source="localStorage['signed-in'] = ''")
                steps, read_state = self.prepare(row, link.url + self._url.split("/", 3)[3], suffix="closed")
                link.keep_requests()
                self.press(*steps)
                wait_until(link.has_request.is_set, f"the request of {row}")
                self.browser.close_tab(first)
                link.is_open.set()
                self.wait_for_state(row, read_state)

    def check_failed_undos(self, *rows: str) -> None:
        """Lose the first write of each Undo. It must be offered again, and then succeed."""
        for row in rows:
            steps, read_state = self.prepare(row, suffix="failed")
            before = read_state()
            self.lose("the request")
            self.press(*steps)
            self.browser.wait("!cut.spoiled.length && /undone|did not/.test(document.body.innerText) && !cut.running")
            self.assertEqual(read_state(), before, row)
            self.press("Undo")
            self.wait_for_state(row, read_state)

    def wait_for_state(self, row: str, read_state: Callable[[], object]) -> None:
        """Wait until an action is complete."""
        last = ACTIONS[self.group][row].states[-1]
        wait_until(lambda: str(read_state()) == last, f"{row}: {last}", details=lambda: str(read_state()))
