"""A tab closes while the request of a click is still on its way, in each engine."""

from collections.abc import Callable
from functools import partial

from tests.integration.engines.drivers import CHROMIUM, FIREFOX, WEBKIT, BrowserEngine
from tests.integration.engines.window_user import WindowTests, WindowUser, write_control, write_query
from tests.integration.webmail.slow_link import SlowLink
from tests.support.long import long_test
from tests.support.waiting import wait_until

KEEP_NOTICES = """((plan) => {
  window.setTimeout = (act, delay) => (delay >= 2_000 ? 0 : plan(act, delay));
})(window.setTimeout.bind(window))"""


@long_test
class ClosedTabTests(WindowTests):
    undo_delay = "1h"

    def read_state(self) -> tuple[int, ...]:
        """Return the numbers of drafts, of messages in Sent, of messages that wait to leave, and of scripts."""
        with self.server.connect() as client:
            counts = [int(client.select(name, readonly=True)[1][0]) for name in ("Drafts", "Sent")]
        return *counts, len(self.sql("SELECT FROM outbox")), len(self.sql("SELECT FROM scripts"))

    def wait_for_state(self, *state: int) -> None:
        wait_until(lambda: self.read_state() == state, f"the state {state}", details=lambda: str(self.read_state()))

    def cut_actions(self, user: WindowUser) -> None:
        with SlowLink(self.server.ports["http_user_api"]) as link:
            user.sign_in(link.url)
            user.open_page("about:blank")
            spare = user.open_tab()

            def cut(prepare: Callable[[], object], button: str, area: str) -> None:
                user.open_tab()
                user.open_page(link.url)
                user.wait(write_query(".mailboxes [aria-current=page]"))
                user.run(KEEP_NOTICES)
                prepare()
                link.keep_requests()
                user.click(button, area)
                wait_until(link.has_request.is_set, f"the request of {button}")
                user.close_tab(spare)
                link.is_open.set()

            cut(partial(self.write_message, user), "Send", ".composer")
            self.wait_for_state(1, 0, 0, 0)
            cut(partial(self.send_recovered_message, user), "Undo", ".notice")
            self.wait_for_state(1, 0, 0, 0)
            cut(partial(self.write_filter, user), "Save", ".rule")
            self.wait_for_state(1, 0, 0, 1)
        user.open_page(self.webmail_url)

    def write_message(self, user: WindowUser) -> None:
        user.click("Write")
        user.wait_for_focus("#write-to")
        user.press(*"zoe@example.net,")
        user.click_element(write_query("#write-subject"))
        user.press(*"Plan")

    def send_recovered_message(self, user: WindowUser) -> None:
        user.wait_for_text("“Plan” was not sent", ".composer")
        user.click("Send", ".composer")
        user.wait(write_control("Undo", ".notice"))
        self.wait_for_state(0, 1, 1, 0)

    def write_filter(self, user: WindowUser) -> None:
        user.run("location.hash = '#/settings/filters'")
        user.click("Add a rule")
        user.click_element(write_query(".rule .value"))
        user.press(*"zoe")

    async def check_closed_tabs(self, engine: BrowserEngine) -> None:
        await self.visit(engine, self.cut_actions)

    async def test_sending_its_undo_and_a_filter_survive_their_tab_in_webkit(self) -> None:
        await self.check_closed_tabs(WEBKIT)

    async def test_sending_its_undo_and_a_filter_survive_their_tab_in_firefox(self) -> None:
        await self.check_closed_tabs(FIREFOX)

    async def test_sending_its_undo_and_a_filter_survive_their_tab_in_chromium(self) -> None:
        await self.check_closed_tabs(CHROMIUM)
