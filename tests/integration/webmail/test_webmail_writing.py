"""Tests of composing in the webmail: replies, attachments, undo, and drafts that survive a server restart."""

import json
from datetime import UTC, datetime
from email import message_from_bytes, policy
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import quote

from tests.integration.webmail.page_actions import (
    ATTACH,
    HOLD_UPLOADS,
    PASTE,
    RELAY,
    SAVE,
    begin_message,
    write_subject,
)
from tests.integration.webmail.sample_mail import ONE, make_message
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser, write_import
from tests.support.long import long_test
from tests.support.smtp_sink import SmtpSink

ADD_IDENTITY = f"""(async () => {{
  const {{ changeObjects }} = await {write_import("jmap/connection.js")};
  const {{ loadIdentities }} = await {write_import("mail/identities.js")};
  await changeObjects(["Identity/set", {{ create: {{ new: {{ email: "anna+club@example.org" }} }} }}]);
  await loadIdentities();
}})()"""

CHANGE_SENDER = f"""(async () => {{
  const {{ changeObjects }} = await {write_import("jmap/connection.js")};
  const {{ findSenderIdentity, loadIdentities }} = await {write_import("mail/identities.js")};
  const {{ changeSender, makeDraft, togglePlain }} = await {write_import("writing/draft.js")};
  await (await {write_import("content/parse-html.js")}).prepareParser();
  const email = "anna+two@example.org";
  const describe = (name) => ({{
    name, email, textSignature: `${{name}} sig`, htmlSignature: `<b>${{name}} sig</b>`,
    bcc: [{{ name: null, email: `${{name}}@example.net` }}],
  }});
  await changeObjects(["Identity/set", {{ create: {{ club: describe("Club"), work: describe("Work") }} }}]);
  await loadIdentities();
  const [club, work] = ["Club", "Work"].map((name) => findSenderIdentity({{ from: [{{ name, email }}] }}));
  const draft = makeDraft({{ identityId: club.id, isPlain: false }});
  draft.html = `<div>Hi</div>${{draft.html}}<div class="quotation"><br>Bob wrote:<blockquote>Hello</blockquote></div>`;
  draft.bcc = [...draft.bcc, {{ email: "own@example.net" }}];
  togglePlain(draft);
  changeSender(draft, work);
  const plain = draft.text;
  togglePlain(draft);
  changeSender(draft, club);
  return {{ plain, html: draft.html, bcc: draft.bcc.map((one) => one.email), names: [club.name, work.name] }};
}})()"""
DESCRIBE_FILES = f"""(async () => {{
  const {{ makeDraft, toEmail }} = await {write_import("writing/draft.js")};
  const attachments = ["multipart/related", "text/html"].map((type) => ({{ blobId: "b", type, name: "page" }}));
  return toEmail({{ ...makeDraft({{ isPlain: true }}), attachments }}, "m").attachments.map((one) => one.type);
}})()"""
READ_COLOURS = """(() => {
  const theirs = document.querySelector("blockquote p");
  const [own, text, box] = [document.querySelector(".quotation"), theirs, theirs.parentElement]
    .map((one) => getComputedStyle(one));
  return [own.color, text.color, box.backgroundColor, document.querySelectorAll("b").length];
})()"""
PHOTOS = """--x
Content-Type: text/html

<form><input name=childNodes><p>The ceiling</p></form><table background="cid:wall%40a"></table>
--x
Content-Type: image/png
Content-Disposition: inline

between
--x
Content-Type: text/plain

From my phone
--x
Content-Type: image/png
Content-Disposition: attachment
Content-ID: <wall@a>

behind
--x--""".replace("\n", "\r\n")


def wait_for_keyword(user: WebmailUser, keyword: str) -> None:
    """Wait until an Email has a keyword."""
    user.browser.run(f"{write_import('store.js')}.then(({{ state }}) => void (window.emails = state.emails))")
    user.wait(f"[...emails.values()].some((email) => email.keywords.{keyword})")


def list_pictures(message: Any) -> list[bytes]:
    """Return the contents of a message's pictures."""
    return sorted(part.get_content() for part in message.walk() if part.get_content_maintype() == "image")


class WritingTests(WebmailTests):
    """A user who composes mail, with a relay on this host."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.sink = self.enterContext(SmtpSink())
        self.tables = TABLE + RELAY.format(port=self.sink.port)

    def send(self, user: WebmailUser) -> Any:
        """Send what is being written, and return it as it is stored."""
        user.click("Send")
        user.wait("!document.querySelector('.composer')")
        return message_from_bytes(self.read_all("Sent")[-1], policy=policy.default)

    @long_test
    async def test_quoted_html_styles_do_not_leak_into_a_webmail_reply(self) -> None:
        pages = {
            "Attributes": '<body bgcolor="112233"><p style="color: #fff">Theirs</p>',
            "Rules": "<style>html body.night { background: #123 } a, body, div { color: #fff }</style>"
            '<body class="night"><p>Theirs</p>',
            "Queries": '<html style="background: #123"><style>@media screen { * { color: #fff } }'
            ' i::after { content: "\\3c/style><b>" }</style><p>Theirs</p>',
        }

        def visit(user: WebmailUser) -> None:
            for subject, page in pages.items():
                self.answers.deliver(make_message(subject, page, more="Content-Type: text/html\r\n"))
            user.sign_in()
            sent = []
            for subject in pages:
                user.open_message(subject)
                user.click("Reply")
                user.wait("document.activeElement.matches('.composer .text')")
                user.browser.write("Mine")
                sent.append(self.send(user).get_body(("html",)).get_content())
            for text in sent:
                user.browser.go(f"data:text/html,{quote(text)}")
                colours = user.browser.run(READ_COLOURS)
                self.assertEqual(colours, ["rgb(0, 0, 0)", "rgb(255, 255, 255)", "rgb(17, 34, 51)", 0], text)
            user.browser.errors.clear()

        await self.visit(visit)

    @long_test
    async def test_webmail_shows_an_error_and_retries_if_the_server_is_unreachable_at_page_load(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Waiting"))
            user.sign_in()
            user.browser.ask("Network.enable")
            for number, pattern in enumerate(("*/.well-known/jmap", "*/jmap/api*")):
                user.browser.ask("Network.setBlockedURLs", urls=[pattern])
                user.browser.go(f"{user.url}?{number}")
                user.wait_for_text("No connection")
                user.browser.ask("Network.setBlockedURLs", urls=[])
                user.wait_for_subjects("Waiting")
            user.browser.errors.clear()

        await self.visit(visit)

    @long_test
    async def test_webmail_keeps_all_text_and_images_when_it_forwards_a_message(self) -> None:
        def visit(user: WebmailUser) -> None:
            # A second forward in one conversation would be of the first one's copy, as soon as that is shown.
            for subject in ("Leak", "Stain"):
                fields = f"Content-Type: multipart/mixed; boundary=x\r\nMessage-ID: <{subject}@example.net>\r\n"
                self.answers.deliver(make_message(subject, PHOTOS, more=fields))
            user.sign_in()
            for subject, is_plain in (("Leak", True), ("Stain", False)):
                user.open_message(subject)
                user.click("Forward")
                user.wait("document.activeElement.id === 'write-to'")
                user.browser.write("zoe@example.net,")
                if is_plain:
                    user.click("More ways to send")
                    user.click("Write plain text")
                    user.browser.run("localStorage.removeItem('plain-text')")
                    user.browser.run(SAVE)
                    user.browser.go(user.url + "?again" + user.browser.run("location.hash"))
                    user.wait("document.querySelector('textarea.text')")
                sent = self.send(user)
                self.assertEqual(list_pictures(sent), [b"behind", b"between"])
                self.assertRegex(sent.get_body(("html", "plain")).get_content(), "(?s)The ceiling.*From my phone")
                if not is_plain:
                    markup = sent.get_body(("html",)).get_content()
                    self.assertRegex(markup, r'(?s)ceiling.*url\(&quot;cid:wall%40a.*<img[^>]* src="cid:.*my phone')
                wait_for_keyword(user, "$forwarded")
            user.browser.errors.clear()

        self.tables += '[submission]\nundo_delay = "0s"\n'
        await self.visit(visit)

    @long_test
    async def test_webmail_sends_a_message_with_pasted_recipients_pasted_images_and_a_pasted_table(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.click("Write")
            user.wait("document.activeElement.id === 'write-to'")
            write_subject(user)
            table = '<table><tr><td colspan="2">שלום</td></tr></table><img src="data:image/png;base64,ZGF0YQ==">'
            for pasted in (
                ("#write-to", {"text/plain": "dele@example.net\neva@example.com"}, ""),
                (".composer .text", {"text/html": table}, ""),
                (".composer .text", {"text/html": '<img src="https://example.net/a.png">'}, "copied"),
            ):
                user.browser.run(PASTE % json.dumps(pasted))
            sent = self.send(user)
            self.assertEqual(
                (sent["To"], list_pictures(sent)), ("dele@example.net, eva@example.com", [b"copied", b"data"])
            )
            self.assertRegex(
                sent.get_body(("html", "plain")).get_content(), '<div dir="rtl">.*<td colspan="2" style="[^"]*border'
            )

        await self.visit(visit)

    @long_test
    async def test_webmail_can_send_a_draft_that_another_client_has_expunged(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("News", more="List-Unsubscribe: <mailto:leave@example.net>\r\n"))
            user.sign_in()
            user.open_message("News")
            user.click("Unsubscribe")
            self.assertEqual(self.send(user)["To"], "leave@example.net")
            user.click("Reply")
            user.wait("document.activeElement.matches('.text')")
            user.browser.run(SAVE)
            with self.answers.connect() as client:
                client.select("Drafts")
                client.store("1:*", "+FLAGS", "\\Deleted")
                client.expunge()
            self.assertEqual(self.send(user)["To"], "Bob <bob@example.net>")

        await self.visit(visit)

    @long_test
    async def test_webmail_does_not_send_a_message_twice_if_the_server_response_is_lost(self) -> None:
        def lose_answer(user: WebmailUser) -> None:
            user.click("Reply")
            user.wait("document.activeElement.matches('.text')")
            user.hold_answer("EmailSubmission/set")
            user.click("Send")
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait_for_text("it will not leave twice")

        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Thursday?", more=ONE))
            user.sign_in()
            user.open_message("Thursday?")
            lose_answer(user)
            user.click("Send")
            user.wait_for_text("This message was sent already.")
            lose_answer(user)
            user.click("Delete the draft")
            lose_answer(user)
            user.browser.run("document.querySelector('.composer .text').focus()")
            user.browser.write("More")
            user.browser.run(SAVE)
            user.wait_for_text("An earlier version was sent already.")
            stored = [*self.read_all("Sent"), *self.read_all("Drafts")]
            self.assertEqual(len({message_from_bytes(raw)["Message-ID"] for raw in stored}), 4)

        await self.visit(visit)

    @long_test
    async def test_webmail_cancels_sending_if_the_user_clicks_send_and_then_keeps_typing(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            for field, text in (("#write-to", "eva@example.net,"), ("#write-subject", "Late"), (".text", "Later")):
                user.browser.run("document.querySelector('#write-subject').focus()")
                user.hold_answer("Email/set")
                user.browser.write("x")
                user.click("Send")
                user.wait_until_held()
                user.browser.run(f"document.querySelector('.composer {field}').focus()")
                user.browser.write(text)
                user.release_answer()
                user.wait_for_text("because you have just changed it")
            self.send(user)
            (sent,) = self.read_all("Sent")
            self.assertIn("eva@example.net", message_from_bytes(sent)["To"])

        await self.visit(visit)

    @long_test
    async def test_webmail_sends_a_message_only_after_its_attachments_are_uploaded(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.run(HOLD_UPLOADS)
            begin_message(user, "deleted@example.net")
            user.browser.run(ATTACH)
            user.click("Send")
            user.click("Delete the draft")
            user.browser.run("uploads.shift().finish()")
            begin_message(user, "zoe@example.net")
            user.browser.run(ATTACH)
            user.click("Close and keep the draft")
            user.browser.run("uploads.shift().fail()")
            user.wait_for_text("An attachment could not be uploaded.")
            user.click("Remove table.csv")
            user.browser.run(ATTACH)
            user.click("Send")
            user.browser.run(ATTACH)
            user.browser.run("uploads.shift().finish()")
            user.wait("document.querySelectorAll('.composer progress').length === 1")
            user.browser.run("uploads.shift().finish()")
            user.wait_for_text("Message sent.")
            (sent,) = self.read_all("Sent")
            self.assertEqual((sent.count(b'filename="table.csv"'), self.read_all("Drafts")), (2, []))

        await self.visit(visit)

    @long_test
    async def test_webmail_does_not_send_a_draft_that_another_client_has_already_sent(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            self.send(user)
            begin_message(user, "eva@example.net")
            user.browser.run(SAVE)
            (draft,) = self.read_all("Drafts")
            with self.answers.connect() as client:
                client.append("Sent", None, None, b"Comments: edited\r\n" + draft)
                client.select("Drafts")
                client.store("1:*", "+FLAGS", "\\Deleted")
                client.expunge()
            user.click("Send")
            user.wait_for_text("This message was sent already.")
            self.assertEqual(len(self.read_all("Sent")), 2)

        await self.visit(visit)

    @long_test
    async def test_outdated_version_of_a_draft_is_sent_only_after_a_question(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.browser.write("Friday")
            user.browser.run(SAVE)
            newer = self.read_all("Drafts")[0].replace(b"Friday", b"Monday")
            with self.answers.connect() as client:
                client.select("Drafts")
                client.store("1:*", "+FLAGS", r"\Deleted")
                client.expunge()
                client.append("Drafts", r"(\Draft \Seen)", None, newer)
            user.click("Send")
            user.wait_for_text("has saved a different version in Drafts.")
            user.click("Cancel")
            user.wait("document.querySelector('.composer footer .primary:enabled')")
            user.click("Send")
            user.click("Send anyway")
            user.wait_for_text("Message sent.")
            self.assertEqual([b"Friday" in one for one in self.read_all("Sent")], [True])
            self.assertEqual(self.read_all("Drafts"), [newer])

        await self.visit(visit)

    @long_test
    async def test_webmail_saves_the_open_draft_before_it_reopens_a_deleted_draft(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            begin_message(user, "zoe@example.net")
            user.click("Delete the draft")
            user.browser.run(f"{write_import('store.js')}.then(({{ state }}) => void (window.undo = state.notice.act))")
            begin_message(user, "eva@example.net")
            user.browser.run("undo()")
            user.wait("document.querySelector('.chip').title === 'zoe@example.net'")
            self.assertIn("eva@example.net", [message_from_bytes(raw)["To"] for raw in self.read_all("Drafts")])

        await self.visit(visit)

    @long_test
    async def test_webmail_does_not_replace_a_fully_typed_address_with_a_longer_suggestion(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(b"From: bob@example.net.au\r\nSubject: Hello\r\n\r\nHi\r\n")
            user.sign_in()
            user.click("Write")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("bob@example.net")
            user.wait_for_text("bob@example.net.au")
            user.browser.press("Enter")
            user.wait("document.querySelector('.chip').title === 'bob@example.net'")
            user.browser.run("document.querySelector('#write-subject').focus()")
            user.browser.write("Later")
            for label in ("More ways to send", "Choose when to send …", "Send later"):
                user.click(label)
            user.wait("!document.querySelector('.composer')")
            user.click("Sent")
            user.open_message("Later")
            user.wait_for_text("Do not send it")
            user.browser.press("#")
            user.wait_for_text("Nothing was deleted")
            self.assertEqual(len(self.read_all("Sent")), 1)

        await self.visit(visit)

    @long_test
    async def test_webmail_updates_the_date_when_it_sends_an_old_draft(self) -> None:
        def visit(user: WebmailUser) -> None:
            head = "From: anna@example.org\r\nTo: bob@example.net\r\nReply-To: club@example.net\r\nSubject: Old\r\n"
            with self.answers.connect() as client:
                client.append("INBOX", "(\\Draft)", None, f"{head}Date: 5 Jan 2015 10:00 +0100\r\n\r\nHi\r\n".encode())
            user.sign_in()
            user.open_message("Old")
            user.click("Continue writing")
            sent = self.send(user)
            self.assertGreater(sent["Date"].datetime.year, 2015)
            self.assertEqual(sent["Reply-To"], "club@example.net")

        await self.visit(visit)

    @long_test
    async def test_back_button_on_a_phone_closes_the_webmail_editor_and_keeps_the_draft(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Thursday?", more=ONE))
            user.sign_in()
            user.browser.set_screen(390, 844)
            user.open_message("Thursday?")
            user.click("Reply")
            user.wait("document.activeElement.matches('.text')")
            user.browser.write("Yes")
            user.browser.run("history.back()")
            user.wait("!document.querySelector('.composer')")
            user.click("Continue writing")
            user.wait("document.activeElement.matches('.text')")
            user.browser.write(", at ten.")
            self.assertIn("Yes, at ten.", self.send(user).get_body(("html", "plain")).get_content())
            wait_for_keyword(user, "$answered")

        self.tables += '[submission]\nundo_delay = "0s"\n'
        await self.visit(visit)

    @long_test
    async def test_webmail_inserts_the_signature_of_the_chosen_sender_identity(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.run(ADD_IDENTITY.replace("email:", 'textSignature: "Treasurer", email:'))
            user.click("Write")
            user.wait("document.querySelector('#write-from')")
            # As in Safari before version 18.
            user.browser.run("delete Element.prototype.getHTML")
            user.browser.run(SAVE)
            sender = "document.querySelector('#write-from')"
            user.browser.run(f"{sender}.selectedIndex = 1; {sender}.dispatchEvent(new Event('change'))")
            user.wait("document.querySelector('.composer .signature').innerText.includes('Treasurer')")
            user.click("Close and keep the draft")
            user.wait("!document.querySelector('.composer')")
            user.browser.run("location.hash = '#/settings/deleted'")
            user.wait_for_text("There is nothing to restore.")
            user.click("Show 1 version of a draft")
            user.wait_for_text("Deleted from Drafts")

        await self.visit(visit)

    @long_test
    async def test_webmail_can_resend_a_reply_after_the_user_undoes_sending(self) -> None:
        def visit(user: WebmailUser) -> None:
            text = "<p>Shall we <b>meet</b>?</p>"
            self.answers.deliver(make_message("Plan", text, more=f"Content-Type: text/html\r\n{ONE}"))
            user.sign_in()
            user.open_message("Plan")
            user.browser.press("r")
            user.wait("document.activeElement.matches('.text')")
            user.browser.write("Yes, gladly.")
            user.browser.run(ATTACH)
            user.click("Send")
            user.wait_for_text("Message sent.")
            (sent,) = self.read_all("Sent")
            for part in (
                b"In-Reply-To: <one@example.net>",
                b"> Shall we meet?",
                b"<b>meet</b>",
                b'filename="table.csv"',
            ):
                self.assertIn(part, sent.replace(b"=\r\n", b""))
            user.click("Undo")
            user.wait_for_text("table.csv")
            user.wait("document.querySelector('.composer .text').innerText.includes('Yes, gladly.')")
            self.assertEqual((self.read_all("Sent"), len(self.read_all("Drafts"))), ([], 1))
            self.assertEqual(self.sink.subjects, {})
            user.click("Send")
            user.wait_for_text("Message sent.")
            user.wait("!document.querySelector('.composer')")
            self.assertEqual((len(self.read_all("Sent")), self.read_all("Drafts")), (1, []))

        await self.visit(visit)

    @long_test
    async def test_webmail_draft_survives_a_server_restart_and_a_page_reload(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.press("c")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("Zoe <zoe@example.net>,")
            user.wait("document.querySelector('.chip')")
            user.browser.run("document.querySelector('.composer .text').focus()")
            user.browser.write("First.")
            user.wait_for_text("Saved")
            self.stop_server()
            user.browser.write(" Second.")
            user.wait_for_text("The draft is not saved yet.")
            self.start_server()
            user.browser.go(user.url + "?again")
            user.wait("document.querySelector('.composer .text').innerText === 'First. Second.'")
            user.browser.run("document.querySelector('.composer .text').focus()")
            user.browser.write("!")
            user.wait_for_text("Saved")
            (draft,) = self.read_all("Drafts")
            self.assertIn(b"First. Second.", draft)
            self.assertIn(b"To: Zoe <zoe@example.net>", draft.replace(b'"', b""))
            user.browser.errors.clear()

        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_write_a_plain_text_message_and_send_it_later(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Hello"))
            user.sign_in()
            user.wait_for_subjects("Hello")
            user.click("Write")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("bo")
            user.wait_for_text("bob@example.net")
            user.browser.press("Enter")
            user.wait("document.querySelector('.chip').title === 'bob@example.net'")
            user.click("More ways to send")
            user.click("Write plain text")
            user.wait("document.querySelector('textarea.text')")
            user.browser.run("document.querySelector('textarea.text').focus()")
            user.browser.write("Line one\nLine two")
            write_subject(user)
            user.click("More ways to send")
            user.click("Choose when to send …")
            user.click("Send later")
            user.wait_for_text("This message will be sent on")
            (sent,) = self.read_all("Sent")
            self.assertIn(b"Content-Type: text/plain", sent)
            self.assertIn(b"Line one\r\nLine two", sent)
            self.assertGreater(parsedate_to_datetime(message_from_bytes(sent)["Date"]), datetime.now(UTC))
            self.assertEqual(self.sink.subjects, {})

        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_begin_writing_a_message_before_the_jmap_identities_have_loaded(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.hold_answer("Identity/get")
            user.sign_in()
            user.wait_until_held()
            user.click("Write")
            user.wait("document.activeElement.id === 'write-to'")
            user.release_answer()
            user.browser.write("zoe@example.net,")
            user.wait("document.querySelector('.chip')")
            write_subject(user)
            user.click("Send")
            user.wait_for_text("Message sent.")

        await self.visit(visit)

    @long_test
    async def test_webmail_lists_a_message_from_the_users_own_address_under_the_name_of_the_recipient(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.run(ADD_IDENTITY)
            self.answers.deliver(
                b"From: anna+club@example.org\r\nTo: Bob <bob@example.net>\r\nSubject: Plan\r\n\r\nHi\r\n"
            )
            user.wait_for_subjects("Plan")
            user.wait("document.querySelector('.row .people').innerText === 'Bob'")

        await self.visit(visit)

    @long_test
    async def test_webmail_updates_signature_and_bcc_when_the_sender_is_changed(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            self.check_change_of_sender(user)
            # JMAP takes no file with the type of a saved web page.
            self.assertEqual(user.browser.run(DESCRIBE_FILES), ["application/octet-stream", "text/html"])
            self.check_completion(user)

        await self.visit(visit)

    def check_change_of_sender(self, user: WebmailUser) -> None:
        """Signature and blind copies follow the sender, also after a change between plain and formatted text."""
        found = user.browser.run(CHANGE_SENDER)
        self.assertEqual(found["plain"], "Hi\n\n-- \nWork sig\n\nBob wrote:\n> Hello")
        self.assertRegex(found["html"], '^<div>Hi</div>.*"signature"><b>Club sig</b></div>.*Bob wrote:')
        self.assertNotIn("Work sig", found["html"])
        self.assertEqual(found["bcc"], ["own@example.net", "Club@example.net"])
        self.assertEqual(found["names"], ["Club", "Work"])

    def check_completion(self, user: WebmailUser) -> None:
        """A recipient is suggested right after the sending, however the name is typed."""
        begin_message(user, "Roy, Jean-René <jr@example.net>")
        user.browser.run(f"{write_import('writing/people.js')}.then((people) => void (window.people = people))")
        user.browser.run("people.findPeople('roy')")
        user.click("Send")
        user.wait("!document.querySelector('.composer')")
        for typed in ("jean-r", "rene", "Roy, Jean-René", "jr@ex"):
            found = user.browser.run(f"people.findPeople({json.dumps(typed)})")
            self.assertEqual([one["email"] for one in found], ["jr@example.net"], typed)
