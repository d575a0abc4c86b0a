"""A simulated user at a real window, who clicks by coordinates. `element.click()` would also reach what is covered."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final

from tests.integration.engines.drivers import BrowserEngine, DriverRefusal, VirtualDisplay
from tests.integration.serving import ANNA, HOST, PASSWORD, ServiceTests, in_thread
from tests.integration.webmail import admin_page_user, webmail_user
from tests.integration.webmail.page_actions import RELAY
from tests.support.needs import require
from tests.support.smtp_sink import SmtpSink
from tests.support.waiting import wait_until

_KEYS: Final = {
    "Tab": "\ue004",
    "Enter": "\ue006",
    "\n": "\ue006",
    "Ctrl": "\ue009",
    "Escape": "\ue00c",
    "End": "\ue010",
}
_FIND_CONTROL: Final = """((label, area) => [...document.querySelectorAll(`${area} :is(button, a, summary, label)`)]
  .find((one) => one.checkVisibility({ visibilityProperty: true }) && !one.disabled && !one.ariaDisabled &&
    [one.ariaLabel, one.title, ...one.innerText.split("\\n")]
      .some((text) => text?.trim() === label || text?.startsWith(`${label} (`))))(...%s)"""
# Pictures, frames and answers of the server move things, so the place must be the same in two frames.
_LOCATE: Final = """(async () => {
  const locate = async () => {
    await new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    const target = (window.target = %s);
    target.scrollIntoView({ block: "nearest" });
    const { x, y, width, height } = target.getBoundingClientRect();
    return width && [x + width / 2, y + height / 2].map(Math.round);
  };
  const [before, place] = [await locate(), await locate()];
  return String(before) === String(place) && place;
})()"""
# A person sees a target until the moment of the press. A test aims earlier, so it withholds a press from the page
# if the target has moved away since. A press on something that covers the target passes.
_WATCH_PRESSES: Final = """["pointerdown", "mousedown", "pointerup", "mouseup", "click"].forEach((type) =>
  addEventListener(type, (event) => {
    if (!window.target || !event.isTrusted) return;
    const { left, right, top, bottom } = target.getBoundingClientRect();
    if (type === "pointerdown") window.isHit = event.x > left && event.x < right && event.y > top && event.y < bottom;
    if (type === "pointerup") window.outcome = isHit ? "hit" : "missed";
    if (isHit) return;
    event.stopImmediatePropagation();
    if (type !== "pointerdown") event.preventDefault();
  }, { capture: true }))"""
# A ResizeObserver that leaves work for the next frame is reported too, but without an error object.
_RECORD_ERRORS: Final = """(window.errors = [],
  addEventListener("error", ({ error }) => error && errors.push(String(error))),
  addEventListener("unhandledrejection", ({ reason }) => errors.push(String(reason))))"""
# On Apple's systems, but not with GTK, WebKit gives the focus to what is around a pressed control without `tabindex`.
_IMITATE_SAFARI_FOCUS: Final = """addEventListener("mousedown", (event) => {
  const pressed = event.target.closest(":is(button, a[href], [type=checkbox], [type=radio]):not([tabindex])");
  if (!pressed || event.defaultPrevented) return;
  event.preventDefault();
  document.activeElement.blur();
  pressed.closest("[tabindex], [contenteditable], summary, dialog")?.focus({ preventScroll: true });
})"""


def write_query(selector: str) -> str:
    """Return a JavaScript expression for the first element that matches."""
    return f"document.querySelector({json.dumps(selector)})"


def write_control(label: str, area: str = "body") -> str:
    """Return a JavaScript expression for a visible button or link, by its title or a line of its text."""
    return _FIND_CONTROL % json.dumps([label, area])


class WindowUser:
    """What a user does with the mouse and the keyboard. Everything here blocks."""

    def __init__(self, engine: BrowserEngine, display: VirtualDisplay) -> None:
        self._engine = engine
        self.display = display
        self._session = engine.start_browser(display)
        self.resize_window(1_300)

    def resize_window(self, width: int) -> None:
        self._session.send_command("SetWindowRect", width=width, height=900)
        self.wait(f"Math.abs(innerWidth - {width}) < 60")

    def open_page(self, url: str) -> None:
        self._session.send_command("Navigate", url=url)
        self.run(f"{_RECORD_ERRORS}, {_WATCH_PRESSES}")
        if self._engine.has_safari_focus:
            self.run(_IMITATE_SAFARI_FOCUS)

    def open_tab(self) -> str:
        """Open a tab, use it from now on, and return it. It gets a window, because WebKit's driver shows no new tab."""
        handle = str(self._session.send_command("NewWindow", type="window")["handle"])
        self._session.send_command("SwitchToWindow", handle=handle)
        self.resize_window(1_300)
        return handle

    def close_tab(self, following: str) -> None:
        """Close the tab that is in use, without the question that its page would ask, and use another one."""
        self.run("void (BeforeUnloadEvent.prototype.preventDefault = () => {})")
        self._session.send_command("CloseWindow")
        self._session.send_command("SwitchToWindow", handle=following)

    def sign_in(self, url: str) -> None:
        """Open either page, and sign in as Anna."""
        self.open_page(url)
        self.wait_for_focus("[name=address], #address")
        self.press(*ANNA, "Tab", *PASSWORD, "Enter")
        self.wait(write_query("#accounts a, .mailboxes [aria-current=page]"))

    def run(self, expression: str) -> Any:
        """Return the value of an expression in the page; a promise is awaited."""
        return self._session.send_command("ExecuteScript", script=f"return ({expression})", args=[])

    def wait(self, expression: str) -> Any:
        """Return the first true value of an expression. Until then it may throw, such as for a missing element."""
        refusal = ""

        def evaluate_expression() -> Any:
            nonlocal refusal
            try:
                return self.run(expression)
            except DriverRefusal as error:
                refusal = str(error)
                return None

        state = "[document.body.innerText, document.activeElement.cloneNode().outerHTML, window.errors]"
        return wait_until(evaluate_expression, expression, details=lambda: f"{refusal}\n{self.run(state)}")

    def wait_for_text(self, text: str, selector: str = "body") -> None:
        self.wait(f"{write_query(selector)}.innerText.includes({json.dumps(text)})")

    def wait_for_focus(self, selector: str) -> None:
        self.wait(f"document.activeElement.matches({json.dumps(selector)})")

    def wait_until_gone(self, selector: str) -> None:
        self.wait(f"!{write_query(selector)}")

    def click(self, label: str, area: str = "body") -> None:
        """Click on a button or link by its words. `area` is a selector."""
        self.click_element(write_control(label, area))

    def click_element(self, expression: str) -> None:
        """Click on the middle of an element, whatever lies above it."""

        def try_click() -> bool:
            x, y = self.wait(f"window.outcome = '', {_LOCATE % expression}")
            steps = [{"type": "pointerMove", "x": x, "y": y, "duration": 0}]
            steps += [{"type": kind, "button": 0} for kind in ("pointerDown", "pointerUp")]
            self._perform_actions("pointer", steps)
            return bool(self.wait("window.outcome") == "hit")

        wait_until(try_click, f"a click on {expression}")

    def double_click_at(self, x: int, y: int) -> None:
        """Click twice on a place of the page."""
        self.run("window.target = null")
        steps = [{"type": "pointerMove", "x": x, "y": y, "duration": 0}]
        steps += [{"type": kind, "button": 0} for kind in ("pointerDown", "pointerUp") * 2]
        self._perform_actions("pointer", steps)

    def drag_element(self, source: str, target: str) -> None:
        """Drag with the display's own pointer, because drivers begin no drag."""

        def move_until(x: int, y: int, condition: str) -> Any:
            def move_pointer() -> Any:
                self.display.run_program("xdotool", *f"mousemove {x + 1} {y} mousemove {x} {y}".split())
                return self.run(condition)

            return wait_until(move_pointer, condition)

        self.run("onmousemove = (event) => (window.corner = [event.screenX - event.x, event.screenY - event.y]), 1")
        left, top = move_until(100, 600, "window.corner")
        (to_x, to_y), (x, y) = self.wait(_LOCATE % target), self.wait(_LOCATE % source)
        move_until(left + x, top + y, f"{source}.matches(':hover')")
        self.run("addEventListener('dragstart', (event) => (window.draggedTypes = [...event.dataTransfer.types]))")
        self.display.run_program("xdotool", "mousedown", "1")
        move_until(left + x - 60, top + y, "window.draggedTypes")
        # The browser learns some events later than the page that the target accepts a drop.
        self.run(f"window.offers = 0, {target}.addEventListener('dragover', () => (window.offers += 1))")
        move_until(left + to_x, top + to_y, "window.offers > 4")
        self.display.run_program("xdotool", "mouseup", "1")

    def press(self, *chords: str) -> None:
        """Press keys such as `a`, `Enter` and `Ctrl+b`."""
        steps = []
        for chord in chords:
            keys = [_KEYS.get(name, name) for name in chord.split("+")]
            steps += [{"type": "keyDown", "value": key} for key in keys]
            steps += [{"type": "keyUp", "value": key} for key in reversed(keys)]
        self._perform_actions("key", steps)

    def _perform_actions(self, device: str, steps: list[dict[str, Any]]) -> None:
        self._session.send_command("PerformActions", actions=[{"type": device, "id": device, "actions": steps}])

    def choose_file(self, selector: str, name: str, content: bytes) -> None:
        (file := self.display.home / name).write_bytes(content)
        [field] = self.run(write_query(selector)).values()
        self._session.send_command("ElementSendKeys", id=field, text=str(file))


class WindowTests(ServiceTests):
    """Base class of tests with both pages, a relay and a window."""

    timeout = 600
    undo_delay = "0s"

    async def visit(self, engine: BrowserEngine, *steps: Callable[[WindowUser], None]) -> None:
        """Start a server and a browser, and run some steps in a thread. No script of the page may fail."""
        require("Xvfb", engine.need)
        self.relay = self.enterContext(SmtpSink())
        tables = (webmail_user.TABLE, admin_page_user.TABLE, RELAY.format(port=self.relay.port))
        sora, self.server = await self.serve(*tables, f'[submission]\nundo_delay = "{self.undo_delay}"')
        self.admin_port = sora.roles.apis.listeners["http_api"].bound_address.port
        self.webmail_url = f"http://{HOST}:{self.server.ports['http_user_api']}/"

        def run_steps() -> None:
            with ExitStack() as stack:
                user = WindowUser(engine, VirtualDisplay(stack))
                for step in steps:
                    step(user)
                    self.assertEqual(user.run("window.errors"), [], step.__name__)

        await in_thread(run_steps)
