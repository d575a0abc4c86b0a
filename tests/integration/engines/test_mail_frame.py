"""The frame with HTML mail in WebKit, which resizes its page later than the frame, and calls no listener in it."""

from tests.integration.engines.drivers import WEBKIT
from tests.integration.engines.window_user import WindowTests, WindowUser, write_query
from tests.integration.webmail.sample_mail import FRAME, HTML, make_message
from tests.support.long import long_test

RECORD_HEIGHTS = """window.heights = [], new MutationObserver((changes) => heights.push(
  ...changes.filter(({ target }) => target.matches("iframe.mail")).map(({ target }) => target.style.height),
)).observe(document.body, { subtree: true, attributeFilter: ["style"] })"""
TWO_FRAMES = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => setTimeout(done))))"


@long_test
class MailFrameTests(WindowTests):
    def read_message(self, user: WindowUser) -> None:
        user.sign_in(self.webmail_url)
        self.server.deliver(make_message("Order", '<div style="height: 200px">Two chairs</div>', more=HTML))
        user.run(RECORD_HEIGHTS)
        user.click("Order", ".rows")
        user.wait(write_query("iframe.mail[data-filled]"))
        user.run(TWO_FRAMES)
        self.assertEqual(user.run("window.heights"), ["200px"])

    def follow_misleading_link(self, user: WindowUser) -> None:
        user.sign_in(self.webmail_url)
        links = (
            '<a href="https://other.example.net/">www.example.com</a> <a href="https://example.com/">example.com</a>'
        )
        self.server.deliver(make_message("Bank", links, more=HTML))
        user.click("Bank", ".rows")
        user.wait(f"{FRAME}.links[0].protocol === 'blob:'")
        self.assertEqual(user.run(f"{FRAME}.links[1].href"), "https://example.com/")
        # Only a click may open a window. The link's own one could not be read from here.
        user.run(f"void (onclick = () => (window.question = open({FRAME}.links[0].href)))")
        user.click_element(write_query("#open-subject"))
        self.assertEqual(user.wait("question.document.links[0].href"), "https://other.example.net/")
        self.assertIn("other.example.net", user.run("question.document.querySelector('p').textContent"))

    async def test_misleading_link_leads_to_a_page_that_asks_in_webkit(self) -> None:
        await self.visit(WEBKIT, self.follow_misleading_link)

    async def test_frame_gets_only_the_height_of_its_message_in_webkit(self) -> None:
        await self.visit(WEBKIT, self.read_message)
