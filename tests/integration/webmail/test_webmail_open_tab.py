"""A tab that stays open: answers arrive unseen, uploads expire, and the connection fails."""

import json
from email import message_from_bytes

from tests.integration.webmail.page_actions import ATTACH, SAVE, begin_message
from tests.integration.webmail.sample_mail import ONE, make_message
from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

ANSWER = "In-Reply-To: <one@example.net>\r\nContent-Type: text/html\r\n"
KEEP_STATE = f"{write_import('store.js')}.then((it) => void (window.state = it.state))"
UNREAD = "[...state.emails.values()].filter((one) => !one.keywords.$seen).length"
SET_HIDDEN = """Object.defineProperty(document, "hidden", { value: %s, configurable: true })
  .dispatchEvent(new Event("visibilitychange"))"""
SILENT_STREAMS = """
  window.streams = [];
  window.EventSource = class extends EventTarget { number = streams.push(this); close() {} };
  const { setTimeout: plan } = window;
  window.silences = [];
  window.setTimeout = (act, delay) => (delay === 40_000 ? -silences.push(act) : plan(act, delay));"""


def count_unread(user: WebmailUser, *, frames: int, is_hidden: bool = False) -> int:
    """Wait for the texts of HTML messages, let the page look what is in sight, and count the unread messages."""
    user.wait(f"document.querySelectorAll('iframe[data-filled]').length === {frames}")
    user.browser.run(SET_HIDDEN % json.dumps(is_hidden))
    return int(user.browser.run(UNREAD))


def set_offline(user: WebmailUser, *, is_offline: bool) -> None:
    limits = {"latency": 0, "downloadThroughput": -1, "uploadThroughput": -1}
    user.browser.ask("Network.emulateNetworkConditions", offline=is_offline, **limits)
    user.wait(f"Boolean(document.querySelector('.offline')) === {json.dumps(is_offline)}")


@long_test
class OpenTabTests(WebmailTests):
    async def test_answers_are_read_only_in_a_visible_tab_and_on_the_screen_and_show_a_new_subject(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Monday", more=ONE))
            user.sign_in()
            user.browser.run(KEEP_STATE)
            user.open_message("Monday")
            user.wait(f"{UNREAD} === 0")
            user.browser.run(SET_HIDDEN % "true")
            self.answers.deliver(make_message("AW: Re: Monday", "Long<br>" * 100, more=ANSWER))
            self.assertEqual(count_unread(user, frames=1, is_hidden=True), 1)
            self.answers.deliver(make_message("Friday instead", more=ANSWER))
            self.assertEqual(count_unread(user, frames=2), 1)
            user.browser.run("document.querySelector('.answering').scrollIntoView()")
            user.wait(f"{UNREAD} === 0")
            subjects = user.browser.run("[...document.querySelectorAll('.own-subject')].map((one) => one.innerText)")
            self.assertEqual(subjects, ["Friday instead"])
            user.browser.press("U")
            user.wait(f"{UNREAD} === 1")
            self.assertEqual(count_unread(user, frames=2), 1)

        await self.visit(visit)

    async def test_mail_to_oneself_is_shown_once_unless_its_text_differs(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.answers.connect() as client:
                for subject, received in (("Note", "Milk"), ("Forged", "Gold")):
                    field = f"Message-ID: <{subject}@example.org>\r\n"
                    client.append("Sent", r"\Seen", None, make_message(subject, "Milk", more=field))
                    self.answers.deliver(make_message(subject, received, more=field))
            user.sign_in()
            for subject, count in (("Note", 1), ("Forged", 2)):
                user.open_message(subject)
                self.assertEqual(user.browser.run("document.querySelectorAll('.message').length"), count)

        await self.visit(visit)

    def save_text(self, user: WebmailUser, text: str) -> list[bytes]:
        """Write and save some text, and return the files of the saved draft."""
        user.browser.run("document.querySelector('.composer .text').focus()")
        user.browser.write(text)
        user.browser.run(SAVE)
        (draft,) = self.read_all("Drafts")
        self.assertIn(text.encode(), draft)
        return [one.get_payload(decode=True) for one in message_from_bytes(draft).walk() if one.get_filename()]

    async def test_draft_outlives_its_uploads_and_is_continued_in_its_last_version(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.browser.run(KEEP_STATE)
            begin_message(user, "zoe@example.net")
            user.browser.run(ATTACH)
            user.wait("state.draft.attachments[0].blobId")
            self.save_text(user, "Friday")
            first = user.browser.run("({ id: state.draft.emailId, messageId: [state.draft.messageId] })")
            self.sql("UPDATE uploaded_blobs SET expires_at = now() - interval '2 days'")
            self.assertEqual(self.save_text(user, "Monday"), [b"a,b"])
            user.browser.run("state.draft.attachments[0].blobId = 'gone'")
            self.assertEqual(self.save_text(user, "Tuesday"), [b"a,b"])
            user.browser.run("state.draft.attachments.push({ blobId: 'gone', name: 'x', type: 'a/b', size: 3 })")
            self.assertEqual(self.save_text(user, "Wednesday"), [b"a,b"])
            user.wait_for_text("The server no longer has this file.")
            user.hold_answer("Email/set")
            user.browser.write("Thursday")
            user.browser.run("document.querySelector('.composer header > :last-child').click()")
            user.wait_until_held()
            user.browser.write("Last")
            user.release_answer()
            user.wait("!document.querySelector('.composer')")
            user.browser.run(f"{write_import('actions/writing.js')}.then((it) => it.editDraft({json.dumps(first)}))")
            self.assertIn("ThursdayLast", user.browser.run("state.draft.html"))

        await self.visit(visit)

    async def test_page_replaces_a_silent_stream_and_works_again_after_being_offline(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.wait("document.querySelector('.sign-in')")
            user.browser.run(SILENT_STREAMS)
            user.sign_in()
            user.wait("streams.length === 1")
            self.assertEqual(user.browser.run("streams[0].dispatchEvent(new Event('ping')), silences.length"), 2)
            self.answers.deliver(make_message("Unheard", more=ANSWER))
            user.browser.run("silences.at(-1)()")
            user.wait_for_subjects("Unheard")
            user.wait("streams.length === 2")
            user.browser.ask("Network.enable")
            user.browser.ask("Network.setCacheDisabled", cacheDisabled=True)
            set_offline(user, is_offline=True)
            user.click("Write")
            user.wait("document.querySelector('.notice p')")
            user.browser.run("document.querySelector('.row a').click()")
            user.wait("document.querySelector('.reader .complaint')")
            set_offline(user, is_offline=False)
            user.wait("document.querySelector('iframe[data-filled]')")
            user.click("Reply")
            user.wait("document.querySelector('.composer .quotation')")
            user.browser.errors[:] = [one for one in user.browser.errors if "ERR_INTERNET_DISCONNECTED" not in one]

        await self.visit(visit)
