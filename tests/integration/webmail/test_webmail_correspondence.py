"""The webmail in a browser: answers within quotations, signatures, reminders, attachments and invitations."""

import base64
import io
import json
import zipfile
from email import message_from_bytes, policy
from typing import Any

from tests.integration.serving import ANNA, fetched
from tests.integration.webmail.page_actions import PASTE, RELAY, write_subject
from tests.integration.webmail.sample_mail import FRAME, HTML, ONE, PICTURE, make_message
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser, write_import
from tests.support.long import long_test
from tests.support.smtp_sink import SmtpSink
from tests.unit.mime.wrapped_samples import ENTITY, WINMAIL, write_signed

MIXED = "Content-Type: multipart/mixed; boundary=x\r\n"
QUESTIONS = """<style>p.odd { color: #a00 } .composer { display: none }</style>
<p class="odd" style="position: fixed; margin-top: -900px">First question?</p><p>Second question?</p>
<p>Attached secret.</p><img src="https://example.net/chart.png">\
<img src="https://example.net/spy.png" width="1" height="1">"""
OUTLOOK = """<p><span style="color: #1f497d">Blue</span> <a href="#boots">to the boots</a></p>
<p style="height: 2000px"></p><a name="boots">Boots</a>
<div><div style="border: none; border-top: solid #e1e1e1 1pt">\
<b>From:</b> Ann<br><b>Sent:</b> Monday</div></div><p>Old</p>"""
TABLE_TEXT = (
    "Ask eva@example.net.\r\nTea    2\r\nMilk   3\r\n\r\n"
    "-----Original Message-----\r\nFrom: Ann\r\nSent: Monday\r\n\r\nOld"
)
INVITATION = f"""BEGIN:VCALENDAR
METHOD:REQUEST
BEGIN:VTIMEZONE
TZID:America/Los_Angeles
END:VTIMEZONE
BEGIN:VEVENT
UID:{"ü" * 60}
RECURRENCE-ID;TZID=America/Los_Angeles:20270118T170000
SEQUENCE:3
END:VEVENT
BEGIN:VEVENT
UID:{"ü" * 60}
SEQUENCE:2
SUMMARY:Roadmap
DESCRIPTION:Bring figures -::~:~::~:~:~:~::- Dial 555 -::~:~::~:~:~:~::-
DTSTART;TZID=America/Los_Angeles:20270111T170000
RRULE:FREQ=WEEKLY;INTERVAL=2;BYDAY=MO,TH;COUNT=6
LOCATION:https://meet.example.net/r7
ORGANIZER;CN=Olga:MAILTO:olga@example.net
ATTENDEE;PARTSTAT=ACCEPTED;CN=Eva:mailto:eva@example.net
ATTENDEE;RSVP=TRUE:mailto:{ANNA}
BEGIN:VALARM
UID:alarm
END:VALARM
END:VEVENT
BEGIN:VEVENT
UID:unseen
END:VEVENT
END:VCALENDAR"""
REPETITIONS = {
    "FREQ=DAILY;UNTIL=20270301": "Every day, until March 1, 2027",
    "FREQ=MONTHLY;BYDAY=-1FR": "Every month on the last Friday",
    "FREQ=MONTHLY;BYDAY=TU;BYSETPOS=2": "Every month on the second Tuesday",
    "FREQ=YEARLY;BYMONTH=3;BYMONTHDAY=8": "Every year on day 8 in March",
    "FREQ=MONTHLY;BYDAY=MO,TU;BYSETPOS=-1": None,
    "FREQ=YEARLY;BYMONTH=x": None,
    "FREQ=MONTHLY;BYDAY=MO,TU,WE,TH,FR;BYSETPOS=-1": "Every month on the last working day",
}
SELECT = """((words, isWhole) => {
  const field = document.querySelector(".composer .text");
  const { firstChild } = [...field.querySelectorAll("p")].find((one) => one.textContent === words);
  field.focus();
  getSelection().setBaseAndExtent(firstChild, isWhole ? 0 : words.length, firstChild, words.length);
})(...%s)"""
CATCH_ARCHIVE = """(() => {
  const { createObjectURL } = URL;
  URL.createObjectURL = (blob) => createObjectURL((window.archive = blob));
  HTMLAnchorElement.prototype.click = () => {};
})()"""


def write_parts(*parts: tuple[str, bytes]) -> str:
    """Return the body of a multipart with a short text and parts of some types."""
    written = [
        f"Content-Type: {type}\r\nContent-Transfer-Encoding: base64\r\n\r\n{base64.b64encode(data).decode()}"
        for type, data in parts
    ]
    return "".join(f"--x\r\n{part}\r\n" for part in ["\r\nSee.", *written]) + "--x--"


class CorrespondenceTests(WebmailTests):
    """A user whose server has a relay."""

    async def _set_up(self) -> None:
        await super()._set_up()
        sink = self.enterContext(SmtpSink())
        self.tables = TABLE + RELAY.format(port=sink.port)

    def read_last_sent(self) -> Any:
        """Return the newest message in Sent."""
        with self.answers.connect() as client:
            client.select("Sent", readonly=True)
            return message_from_bytes(fetched(client)[-1], policy=policy.default)

    def send(self, user: WebmailUser, label: str = "Send") -> Any:
        """Send what is being written, and return it as it is stored."""
        user.click(label)
        user.wait("!document.querySelector('.composer')")
        return self.read_last_sent()

    def call(self, user: WebmailUser, module: str, expression: str) -> Any:
        """Return the value of an expression that begins with the name of a module's function."""
        return user.browser.run(f"{write_import(module)}.then((module) => module.{expression})")

    def answer_between_lines(self, user: WebmailUser) -> None:
        """A reply stands below its message, asks for a name, and has a quotation that can be edited."""
        user.open_message("Questions")
        user.wait_for_text("Pictures from the internet are not shown.")
        user.browser.run("document.querySelector('.answering .reply').click()")
        user.wait("document.activeElement.matches('.scroller .composer .text')")
        user.browser.write("Hello Bob")
        top, bottom = (f"document.querySelector('{one}').getBoundingClientRect()" for one in (".composer", ".message"))
        user.wait(f"{top}.top >= {bottom}.bottom")
        user.browser.run(SELECT % json.dumps(["Attached secret.", True]))
        user.browser.run("document.execCommand('delete')")
        for question, answer in (("First question?", "First answer."), ("Second question?", "Second answer.")):
            user.browser.run(SELECT % json.dumps([question, False]))
            user.browser.press("Enter")
            user.browser.write(answer)
            # As in Firefox.
            user.browser.run("void (document.execCommand = () => false)")
        user.browser.run("delete document.execCommand")
        user.click("Enlarge")
        user.wait(f"{top}.height > 700 && {top}.width > 1000")
        user.browser.run("document.querySelector('#write-name').focus()")
        user.browser.write("Anna Berg")
        sent = self.send(user)
        self.assertEqual(sent["From"], f"Anna Berg <{ANNA}>")
        text, markup = (sent.get_body((type,)).get_content() for type in ("plain", "html"))
        lines = [line for line in text.splitlines() if line.strip("> ") and not line.endswith("wrote:")]
        self.assertEqual(
            lines, ["Hello Bob", "> First question?", "First answer.", "> Second question?", "Second answer."]
        )
        self.assertRegex(markup, r'(?s)color: rgb\(170, 0, 0\);">First question.*src="https://example.net/chart.png"')
        self.assertNotRegex(markup, "fixed|-900|<style|spy|data-remote")

    def format_lines(self, user: WebmailUser) -> None:
        """The cursor stays in its place when its line changes its format, and a quotation can be ended."""
        user.click("Compose")
        user.wait("document.activeElement.id === 'write-to'")
        user.browser.run("document.querySelector('.composer .text').focus()")
        user.browser.write("a")
        for label, letter, around in (
            ("List", "b", "ul"),
            ("Numbered list", "c", "ol"),
            ("Numbered list", "d", ""),
            ("Quote", "e", "blockquote"),
            ("Quote", "f", ""),
        ):
            user.click(label)
            user.browser.write(letter)
            found = "document.querySelector('.composer .text :is(ul, ol, blockquote)')?.localName ?? ''"
            self.assertEqual(user.browser.run(found), around)
        self.assertEqual(user.browser.run("document.querySelector('.composer .text').innerText.trim()"), "abcdef")
        user.click("Delete the draft")
        user.wait("!document.querySelector('.composer')")
        # Chromium tries to give the text that it moves a style, which the page's policy refuses.
        user.browser.errors[:] = [error for error in user.browser.errors if "inline style" not in error]

    def write_with_signature(self, user: WebmailUser) -> None:
        """A formatted signature leaves with its picture as a part, and the page asks for what is missing."""
        user.browser.run("location.hash = '#/settings/names'")
        user.wait("document.querySelector('.signature-editor .text')")
        signature = f'<b style="color: #060">Files attached are private</b><img src="data:image/png;base64,{PICTURE}">'
        user.browser.run(PASTE % json.dumps([".signature-editor .text", {"text/html": signature}, ""]))
        user.click("Save")
        user.wait_for_text("Saved.")
        user.browser.run("document.activeElement.blur()")
        user.browser.press("c")
        user.wait("document.activeElement.id === 'write-to' && document.querySelector('.composer .signature img')")
        self.assertIsNone(user.browser.run("document.querySelector('#write-name')"))
        user.browser.write("zoe@example.net,")
        user.click("Minimize")
        user.wait("document.querySelector('.composer').clientHeight < 100")
        user.click("Restore the size")
        user.click("Send")
        user.wait_for_text("Send without a subject?")
        user.click("Cancel")
        user.wait("!document.querySelector('dialog')")
        write_subject(user)
        user.browser.run("document.querySelector('.composer .text').focus()")
        user.browser.write("I have attached the plan.")
        user.click("Send")
        user.wait_for_text("You mention an attachment")
        sent = self.send(user, "Send anyway")
        (logo,) = (part for part in sent.walk() if part.get_content_maintype() == "image")
        self.assertEqual(logo.get_content(), base64.b64decode(PICTURE))
        self.assertRegex(sent.get_body(("html",)).get_content(), r'rgb\(0, 102, 0\);">Files.*<img src="cid:')

    def forward_as_attachment(self, user: WebmailUser) -> None:
        """The words of a signature are no reason to ask, and the original leaves unchanged."""
        user.browser.run("location.hash = '#/'")
        user.open_message("Plan: A/B")
        user.click("More")
        user.click("Forward as attachment")
        user.wait("document.activeElement.id === 'write-to'")
        user.browser.write("zoe@example.net,")
        (attached,) = self.send(user).iter_attachments()
        self.assertEqual((attached.get_content_type(), attached.get_filename()), ("message/rfc822", "Plan_ A_B.eml"))
        self.assertEqual(attached.get_content()["Message-ID"], "<one@example.net>")
        for text, is_asked in (
            ("Thanks\n\nBob wrote:\n> See the attachment", False),
            ("https://example.net/attachments/1\n\n-- \nAttached files are private", False),
            ("Hi\n\n---------- Forwarded message ----------\nAttached", False),
            ("Bob wrote:\n> Where?\nEnclosed.", True),
        ):
            draft = {"isPlain": True, "text": text, "subject": "Re: attached", "references": [], "attachments": []}
            self.assertIs(bool(self.call(user, "writing/reminders.js", f"findReminder({json.dumps(draft)})")), is_asked)

    @long_test
    async def test_webmail_user_can_reply_between_quoted_lines_and_format_the_text(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Questions", QUESTIONS, more=HTML))
            self.answers.deliver(make_message("Plan: A/B", more=ONE))
            user.sign_in()
            self.answer_between_lines(user)
            self.format_lines(user)
            self.write_with_signature(user)
            self.forward_as_attachment(user)

        await self.visit(visit)

    def open_attachments(self, user: WebmailUser) -> None:
        """Attachments stand above the text, have names, and are saved together."""
        user.open_message("Files")
        names = "[...document.querySelectorAll('.attachments .name')].map((one) => one.innerText).join('|')"
        user.wait(f"{names} === 'דוח 2027.pdf|счёт.txt|a:.txt|A?.txt|Digital signature|Offer'")
        user.wait("document.querySelector('.attachment-area ~ .content')")
        viewer = "fetch(document.querySelector('.attachments a[target=_blank]').href)"
        self.assertRegex(user.browser.run(f"{viewer}.then((one) => one.headers.get('content-disposition'))"), "^inline")
        user.browser.run(CATCH_ARCHIVE)
        user.click("Save all")
        user.wait("window.archive")
        user.browser.run("delete HTMLAnchorElement.prototype.click")
        octets = bytes(user.browser.run("archive.arrayBuffer().then((all) => [...new Uint8Array(all)])"))
        with zipfile.ZipFile(io.BytesIO(octets)) as archive:
            self.assertEqual(
                archive.namelist(),
                ["דוח 2027.pdf", "счёт.txt", "a_.txt", "A_ (2).txt", "Digital signature.asc", "Offer.eml"],
            )
            self.assertEqual([archive.read(one) for one in archive.namelist()[:4]], [b"%PDF-1", b"900", b"1", b"2"])
        user.browser.set_screen(390, 800)
        user.browser.run("document.querySelector('.attachments li:last-child a').click()")
        user.wait("document.querySelector('dialog[open] .attached').getBoundingClientRect().width < 390")
        user.browser.press("Escape")
        user.wait("!document.querySelector('dialog')")
        user.browser.set_screen(1_280, 800)
        user.open_message("Signed")
        user.wait_for_text("The signed words.")
        user.wait_for_text("The signature is not checked here.")
        user.click("Reply")
        user.wait("document.querySelector('.composer blockquote').innerText.includes('The signed words.')")
        user.click("Delete the draft")

    def answer_invitation(self, user: WebmailUser) -> None:
        """The reply goes to the organizer, for the series and its changed date."""
        user.open_message("Meeting")
        user.wait_for_text("Bring figures")
        self.assertNotIn("Dial 555", user.browser.run("document.querySelector('.invitation').innerText"))
        user.click("How to join")
        user.wait_for_text("Dial 555")
        user.wait_for_text("Every 2 weeks on Tuesday and Friday, 6 times")
        user.wait_for_text("Eva (accepted)")
        user.wait_for_text("comes from bob@example.net, not from olga@example.net")
        self.assertEqual(user.browser.run("document.querySelector('.invitation dd a').host"), "meet.example.net")
        for label, answer in (("Accept", "ACCEPTED"), ("Decline", "DECLINED")):
            user.click(label)
            pressed = "[...document.querySelectorAll('.answers[aria-busy=false] [aria-pressed=true]')]"
            user.wait(f"{pressed}.map((one) => one.innerText.trim()).join() === '{label}'")
            sent = self.read_last_sent()
            (part,) = (one for one in sent.walk() if one.get_content_type() == "text/calendar")
            self.assertEqual((sent["To"], part.get_param("method")), ("Olga <olga@example.net>", "REPLY"))
            calendar = part.get_content().replace("\r\n", "\n")
            self.assertLessEqual(max(map(len, calendar.encode().splitlines())), 75)
            lines = calendar.replace("\n ", "").splitlines()
            for name, expected in (
                ("ATTENDEE", [f"ATTENDEE;PARTSTAT={answer}:mailto:{ANNA}"] * 2),
                ("UID", [f"UID:{'ü' * 60}"] * 2),
                ("SEQUENCE", ["SEQUENCE:2", "SEQUENCE:3"]),
                ("RECURRENCE-ID", ["RECURRENCE-ID;TZID=America/Los_Angeles:20270118T170000"]),
                ("TZID", ["TZID:America/Los_Angeles"]),
                ("METHOD", ["METHOD:REPLY"]),
            ):
                self.assertEqual([line for line in lines if line.startswith(name)], expected)
        for rule, words in REPETITIONS.items():
            event = json.dumps({"repeats": True, "rule": rule})
            self.assertEqual(self.call(user, "invitations/repetition.js", f"describeRepetition({event})"), words)

    def read_odd_texts(self, user: WebmailUser) -> None:
        """Unknown quotations are shown, links lead somewhere, and doubtful senders are named."""
        user.open_message("Outlook")
        user.wait(f"{FRAME}.body.innerText.includes('Old')")
        self.assertFalse(user.browser.run("document.querySelector('iframe.mail').matches('.paper')"))
        user.browser.set_screen(1_280, 800, dark=True)
        user.wait(f"getComputedStyle({FRAME}.querySelector('p')).color === 'rgb(228, 230, 234)'")
        user.wait(f"getComputedStyle({FRAME}.querySelector('span')).color === 'rgb(165, 182, 203)'")
        user.browser.run(f"{FRAME}.querySelector('a').click()")
        user.wait("document.querySelector('.scroller').scrollTop > 1000")
        user.open_message("Table")
        user.wait("document.querySelector('.plain.aligned a').href === 'mailto:eva@example.net'")
        self.assertIn("Old", user.browser.run("document.querySelector('.plain').innerText"))
        for text in ("failed the sender check (DMARC) of example.net", "reads “boss@example.org”", "Doe, Jo; Roe, Al"):
            user.wait_for_text(text)
        for fields, spam_filter, fails in (
            (["mx; dmarc=pass", "list; dmarc=fail"], "", False),
            (['mx; spf=pass (a; dmarc=fail) smtp.helo="b; dmarc=fail"'], "DMARC_POLICY_ALLOW(-0.50)", False),
            (["mx; dkim=none", "mx; DMARC = Fail"], "", True),
            (["forged; dmarc=pass"], "default: False; DMARC_POLICY_SOFTFAIL(0.10)[example.net]", True),
        ):
            email = {
                "header:Authentication-Results:asText:all": fields,
                "header:X-Spamd-Result:asText:all": [spam_filter],
            }
            self.assertIs(
                self.call(user, "views/sender-warnings.js", f"failsDmarc({json.dumps(email)})"), fails, fields
            )

    @long_test
    async def test_webmail_handles_special_mail_such_as_tnef_attachments_and_invitations(self) -> None:
        files = write_parts(
            ("application/ms-tnef; name=winmail.dat", WINMAIL),
            ('text/plain; name="a:.txt"', b"1"),
            ('text/plain; name="A?.txt"', b"2"),
            ("application/pgp-signature", b"3"),
        ).replace("--x--", "--x\r\nContent-Type: message/rfc822\r\n\r\nSubject: Offer\r\n\r\n900\r\n--x--")
        signed = "Content-Type: application/pkcs7-mime; smime-type=signed-data\r\nContent-Transfer-Encoding: base64\r\n"
        forged = (
            "Authentication-Results: mx.example.org; spf=none; dmarc=fail (p=none) header.from=example.net\r\n"
            'From: "boss@example.org" <bob@example.net>\r\nSubject: Table\r\n'
            f'To: "Doe, Jo" <jo@example.org>, "Roe, Al" <al@example.org>\r\n\r\n{TABLE_TEXT}\r\n'
        )

        def visit(user: WebmailUser) -> None:
            user.browser.ask("Emulation.setTimezoneOverride", timezoneId="Europe/Berlin")
            for message in (
                make_message("Files", files, more=MIXED),
                make_message("Signed", base64.b64encode(write_signed(ENTITY)).decode(), more=signed),
                make_message(
                    "Meeting", write_parts(("text/calendar; method=REQUEST", INVITATION.encode())), more=MIXED
                ),
                make_message("Outlook", OUTLOOK, more=HTML),
                forged.encode(),
            ):
                self.answers.deliver(message)
            user.sign_in()
            self.open_attachments(user)
            self.answer_invitation(user)
            self.read_odd_texts(user)

        await self.visit(visit)
