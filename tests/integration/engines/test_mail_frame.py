"""The height of the frame with HTML mail in WebKit, which resizes the page in a frame later than the frame."""

from tests.integration.engines.drivers import WEBKIT
from tests.integration.engines.window_user import WindowTests, WindowUser, write_query
from tests.integration.webmail.sample_mail import HTML, make_message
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

    async def test_frame_gets_only_the_height_of_its_message_in_webkit(self) -> None:
        await self.visit(WEBKIT, self.read_message)
