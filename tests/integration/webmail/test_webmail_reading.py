"""Reading in the webmail page: conversations, attached messages, odd HTML, and several tabs and users."""

from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from tests.integration.serving import ANNA, PASSWORD, PASSWORD_HASH
from tests.integration.webmail.sample_mail import END_SIGN_IN, ONE, make_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

OTHER = "ben@example.org"
HTML = "Content-Type: text/html; charset=utf-8\r\n"
REPLY = "References: <one@example.net>\r\n"
FRAME = "document.querySelector('iframe.mail').contentDocument"
PAGE_AND_STORAGE = "document.documentElement.textContent + JSON.stringify([localStorage, sessionStorage])"
TRICKY_HTML = """<html dir="rtl"><style>a b, a i { opacity: 0 }</style><body bgcolor="#101018" text="#ffffff">
<img name="querySelectorAll"><img name="body"><form><input name="childNodes"><input name="attributes"><p>Code</p></form>
<a href="https://one.example.net/">https://bank.example.org</a>
<a href="https://two.example.net/"><i>x </i>www.ba&#x200b;nk.example.org</a>
<a href="https://www.example.com/">example.com</a>
<table><tr><td nowrap>%s</td></tr></table>""" % ("wide " * 500)
OFFER = make_message("Offer", "PGI+OTAwIEVVUjwvYj4=", more=f"{HTML}Content-Transfer-Encoding: base64\r\n").decode()
ATTACHED = f"--x\r\n\r\nSee.\r\n--x\r\nContent-Type: message/rfc822\r\n\r\n{OFFER}\r\n--x--"


class SeveralTabsTests(WebmailTests):
    """No user data stays in the browser after sign-out."""

    def begin_secret_draft(self, user: WebmailUser) -> None:
        """Sign in, open a message and begin to answer it."""
        self.answers.deliver(make_message("secret subject", "secret text"))
        user.sign_in()
        user.open_message("secret subject")
        user.click("Reply")
        user.wait("document.activeElement.matches('.text')")
        user.browser.write("secret answer")

    @long_test
    async def test_webmail_sign_out_clears_every_browser_tab_and_keeps_the_draft_on_the_server(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin_secret_draft(user)
            user.browser.run("window.other = 1")
            user.wait_for_text("Saved")
            first = user.browser.open_tab()
            user.browser.set_screen(1_280, 800)
            user.browser.go(user.url)
            user.click(ANNA)
            user.click("Sign out")
            user.wait("document.querySelector('.sign-in')")
            user.browser.use_tab(first)
            user.wait("!window.other && document.querySelector('.sign-in')")
            self.assertNotRegex(user.browser.run(PAGE_AND_STORAGE), f"secret|{ANNA}")
            with self.answers.connect() as client:
                client.select("Drafts")
                self.assertIn(b"secret answer", client.fetch("*", "(BODY[])")[1][0][1])
            user.browser.errors.clear()

        await self.visit(visit)

    @long_test
    async def test_webmail_hides_mail_in_every_tab_when_the_sign_in_is_ended(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("secret subject", "secret text"))
            user.sign_in()
            user.wait_for_subjects("secret subject")
            user.browser.open_tab()
            user.browser.go(user.url)
            user.wait_for_subjects("secret subject")
            # Without its timers, which look for news each minute, this tab can only hear it from the first one.
            user.browser.run("for (let id = setTimeout(() => {}); id; id--) clearInterval(id)")
            user.browser.run(END_SIGN_IN)
            user.wait("document.querySelector('.sign-in')")
            user.browser.errors.clear()

        await self.visit(visit)

    @long_test
    async def test_webmail_does_not_save_a_forward_that_has_changed_elsewhere(self) -> None:
        def visit(user: WebmailUser) -> None:
            field, save = "document.querySelector('[name=targets]')", "form.requestSubmit()"
            user.sign_in()
            user.wait_for_text("No messages here.")
            user.browser.run("location.hash = '/settings/forwarding'")
            user.wait(field)
            change = f"['Forward/change', {{ targets: ['{OTHER}'], keepCopy: true }}]"
            user.browser.run(f"{write_import('jmap/connection.js')}.then((jmap) => jmap.call({change}))")
            user.browser.run(f"{field}.{save}")
            user.wait_for_text("the addresses have changed meanwhile")
            self.assertEqual(user.browser.run(f"{field}.value"), OTHER)
            user.browser.run(f"{field}.{save}")
            user.wait("!document.querySelector('.complaint')")

        await self.store.accounts.create(OTHER, PASSWORD_HASH, DEFAULT_MAILBOXES)
        await self.visit(visit)

    @long_test
    async def test_webmail_hides_mail_after_the_session_expires(self) -> None:
        def end_sign_in(user: WebmailUser) -> None:
            user.browser.run(END_SIGN_IN)
            user.browser.run(f"{write_import('jmap/connection.js')}.then((jmap) => jmap.openSession()).catch(() => 1)")
            user.wait("document.querySelector('.sign-in')")
            self.assertNotIn("secret", user.browser.run("document.documentElement.textContent"))

        def visit(user: WebmailUser) -> None:
            self.begin_secret_draft(user)
            end_sign_in(user)
            # The form must work again, although this sign-in has not read everything when it ends.
            user.hold_answer("Identity/get")
            user.sign_in_again()
            user.wait_until_held()
            user.wait_for_text("secret answer")
            user.wait_for_subjects("secret subject")
            end_sign_in(user)
            user.browser.run("document.querySelector('[name=address]').select()")
            user.sign_in(OTHER, PASSWORD)
            user.wait_for_text("No messages here.")
            user.wait(f"!({PAGE_AND_STORAGE}).includes('secret')")
            user.browser.errors.clear()

        await self.store.accounts.create(OTHER, PASSWORD_HASH, DEFAULT_MAILBOXES)
        await self.visit(visit)


@long_test
class ReadingTests(WebmailTests):
    """What a reader sees."""

    def append(self, mailbox: str, message: bytes) -> None:
        """Store a message that was read."""
        with self.answers.connect() as client:
            client.append(mailbox, "(\\Seen)", None, message)

    async def test_webmail_asks_when_a_misleading_link_is_clicked(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Sale", TRICKY_HTML, more=HTML))
            user.sign_in()
            user.open_message("Sale")
            user.wait(f"{FRAME}.links.length")
            self.assertNotIn("leads to", user.browser.run("document.body.innerText"))
            for at, (host, kind) in enumerate([("one.example.net", "click"), ("two.example.net", "auxclick")]):
                click = f"new MouseEvent('{kind}', {{ button: {at}, bubbles: true, cancelable: true }})"
                self.assertFalse(user.browser.run(f"{FRAME}.links[{at}].dispatchEvent({click})"))
                user.wait_for_text(f"leads to {host}")
                self.assertEqual(user.browser.run("document.querySelector('dialog a').hostname"), host)
                user.click("Cancel")
            colours = (
                f"[getComputedStyle({FRAME}.querySelector('p')).color, getComputedStyle({FRAME}.body).backgroundColor]"
            )
            self.assertEqual(user.browser.run(colours), ["rgb(255, 255, 255)", "rgb(16, 16, 24)"])
            self.assertEqual(user.browser.run(f"getComputedStyle({FRAME}.documentElement).overflowX"), "auto")
            self.assertEqual(user.browser.run(f"getComputedStyle({FRAME}.querySelector('p')).direction"), "rtl")

        await self.visit(visit)

    async def test_webmail_shows_an_attached_message_in_a_dialog(self) -> None:
        def visit(user: WebmailUser) -> None:
            text = ATTACHED.replace(
                "See.", "(https://example.org/a_(b)), [www.example.org/c[1]]. 詳細はwww.example.org/d。以上"
            )
            self.answers.deliver(make_message("Look", text, more="Content-Type: multipart/mixed; boundary=x\r\n"))
            user.sign_in()
            user.open_message("Look")
            links = user.browser.run("[...document.querySelectorAll('.plain a')].map((one) => one.innerText)")
            self.assertEqual(links, ["https://example.org/a_(b)", "www.example.org/c[1]", "www.example.org/d"])
            user.browser.run("document.querySelector('.attachments a').click()")
            user.wait(
                f"document.querySelector('dialog h2').innerText === 'Offer' && {FRAME}.body.innerText === '900 EUR'"
            )

        await self.visit(visit)

    async def test_webmail_shows_all_of_a_message_that_limits_the_height_of_its_page(self) -> None:
        def visit(user: WebmailUser) -> None:
            text = "<style>html, body { height: 100%; max-height: 100% }</style>" + "<p>Line</p>" * 30
            self.answers.deliver(make_message("Long", text, more=HTML))
            user.sign_in()
            user.open_message("Long")
            user.wait(f"{FRAME}.body.innerText.includes('Line')")
            end, height = user.browser.run(
                f"[[...{FRAME}.querySelectorAll('p')].at(-1).getBoundingClientRect().bottom,"
                " document.querySelector('iframe.mail').clientHeight]"
            )
            self.assertGreaterEqual(height, end)

        await self.visit(visit)

    async def test_webmail_hides_a_junk_message_when_it_shows_a_conversation(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            self.append("Sent", make_message("Party", f"{'Well. ' * 60}marmalade", more=ONE))
            for number in range(20):
                self.append("INBOX", make_message("Party", f"Point {number}", more=REPLY))
            self.append("Junk", make_message("Party", "New bank", more=REPLY))
            user.wait("document.querySelector('.row').innerText.includes('21')")
            user.open_message("Party")
            user.wait_for_text("Point 19")
            self.assertNotIn("New bank", user.browser.run("document.body.innerText"))
            self.assertTrue(user.browser.run("document.documentElement.scrollHeight <= innerHeight"))
            user.browser.run("location.hash = '#/search/in:nowhere'")
            user.wait_for_text("There is no folder “nowhere”.")
            user.wait_for_subjects()
            user.browser.run("location.hash = '#/search/marmalade -bank'")
            user.open_message("Party")
            user.wait("document.querySelector('.reader').innerText.includes('marmalade')")
            user.browser.press("#")
            user.wait_for_text("Nothing found.")

        await self.visit(visit)
