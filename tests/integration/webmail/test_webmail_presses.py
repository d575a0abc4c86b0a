"""A click counts although the page changes between the press and the release of the mouse's button."""

from tests.integration.webmail.sample_mail import make_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

PUSH_DOWN = "document.querySelector('.scroller .subject').style.height = '200px'"
"""What a picture or a frame does when it has loaded."""
NEXT_DRAWING = "new Promise((done) => requestAnimationFrame(() => setTimeout(done)))"
WRITTEN_SUBJECT = "document.querySelector('#write-subject')?.value"


class PressTests(WebmailTests):
    """Presses on the buttons of an open conversation."""

    @long_test
    async def test_click_counts_if_its_button_moves_or_is_redrawn_but_not_if_the_pointer_leaves(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Leak"))
            user.sign_in()
            user.open_message("Leak")
            user.browser.run(f"{write_import('store.js')}.then((store) => void (window.store = store))")

            x, y = user.press_on("Forward")
            user.browser.use_mouse("mouseMoved", x - 200, y + 200)
            user.browser.run("addEventListener('click', (event) => (window.clicked = event.target), {once: true})")
            user.browser.use_mouse("mouseReleased", x - 200, y + 200)
            self.assertFalse(user.browser.run("Boolean(window.clicked?.closest('button'))"))

            place = user.press_on("Forward")
            user.browser.run(PUSH_DOWN)
            user.browser.use_mouse("mouseReleased", *place)
            user.wait(f"{WRITTEN_SUBJECT} === 'Fwd: Leak'")

            place = user.press_on("Reply")
            user.browser.run(f"store.state.threads.set(store.state.route.thread, []), store.changed(), {NEXT_DRAWING}")
            user.browser.run("addEventListener('click', (event) => (window.clicked = event.target), {once: true})")
            user.browser.use_mouse("mouseReleased", *place)
            self.assertTrue(user.browser.run("Boolean(window.clicked?.closest('button.reply'))"))
            user.wait("!document.querySelector('.reader .message')")

        await self.visit(visit)
