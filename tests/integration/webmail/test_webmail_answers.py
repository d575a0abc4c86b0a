"""What the page and a team are told of answers: marks, waiting answers, drafts, blind copies and invitations."""

import json
from collections.abc import Callable

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import REPLY, TEAM, FolderTests
from tests.integration.webmail.page_actions import SAVE, begin_message, write_subject
from tests.integration.webmail.sample_mail import FRAME, HTML, ONE, make_invitation, make_message
from tests.integration.webmail.webmail_user import WebmailUser
from tests.support.long import long_test

SERIES = "DTSTART:20300107T090000Z\r\nRRULE:FREQ=WEEKLY\r\nATTENDEE:mailto:eva@example.net\r\n"
CARDS = "document.querySelectorAll('.invitation')"


def write_date(day: int) -> str:
    """Return the lines of one date of a series, to which Anna is invited."""
    return f"RECURRENCE-ID:203001{day}T090000Z\r\nDTSTART:203001{day}T100000Z\r\nATTENDEE:mailto:{ANNA}\r\n"


@long_test
class AnswerTests(FolderTests):
    """Anna answers for herself, and for a team whose folder Sales has a question."""

    async def visit_team(self, visitor: Callable[[WebmailUser], None], *, undo_delay: str = "0s") -> None:
        def visit(user: WebmailUser) -> None:
            self.append("Sales", make_message("Order", more=ONE).replace(ANNA.encode(), TEAM.encode()), address=TEAM)
            with self.connect(TEAM) as client:
                client.setacl("Sales", ANNA, "lrswite")
            user.sign_in()
            visitor(user)
            user.browser.errors.clear()

        await self.create_team()
        self.tables += f'[submission]\nundo_delay = "{undo_delay}"\n'
        await self.visit(visit)

    def begin_answer(self, user: WebmailUser) -> None:
        self.open_folder(user, "Sales")
        user.open_message("Order")
        user.click("Reply")
        user.wait("document.activeElement.matches('.text')")
        user.browser.write("It left today.")

    def schedule(self, user: WebmailUser) -> None:
        user.click("More ways to send")
        user.click("Choose when to send …")
        user.click("Send later")

    async def test_closed_team_draft_is_continued_in_its_conversation_and_marks_when_it_has_left(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin_answer(user)
            user.browser.run(SAVE)
            user.click("Close and keep the draft")
            user.click("Continue writing")
            user.wait("document.querySelector('.composer .text')?.innerText.includes('It left today.')")
            user.click("Send")
            self.wait_for_count("Sales", 1, "ANSWERED", address=TEAM)
            self.assertEqual(list(self.sink.subjects), ["Re: Order"])
            user.wait("!document.querySelector('.unsent')")

        await self.visit_team(visit)

    async def test_waiting_answer_marks_nothing_and_undo_leaves_the_mark_of_a_colleague(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin_answer(user)
            user.click("Send")
            user.wait_for_text("The team has a copy")
            with self.connect(TEAM) as client:
                client.select("Sales")
                self.assertEqual(client.search(None, "ANSWERED")[1], [b""])
                client.store("1", "+FLAGS", "\\Answered")
            user.hold_answer("canceled")
            user.click("Undo")
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait_for_text("the message may still be sent")
            user.click("Undo")
            user.wait("document.querySelector('.composer')")
            self.wait_for_count("Sales", 1, address=TEAM)
            self.wait_for_count("Sales", 1, "ANSWERED", address=TEAM)

        await self.visit_team(visit, undo_delay="1h")

    async def test_team_sees_a_scheduled_answer_also_after_a_lost_answer_and_its_author_stops_it(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin_answer(user)
            user.hold_answer("HOLDUNTIL")
            self.schedule(user)
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait_for_text("The server did not answer.")
            self.schedule(user)
            self.wait_for_count("Sales", 1, "KEYWORD $scheduled", address=TEAM)
            user.wait("document.querySelector('.unsent')?.innerText.includes('will be sent on')")
            user.click("Do not send it")
            self.wait_for_count("Sales", 1, address=TEAM)
            self.wait_for_count("Sales", 0, "ANSWERED", address=TEAM)
            self.assertEqual([one["undoStatus"] for one in user.call("EmailSubmission/get")["list"]], ["canceled"])

        await self.visit_team(visit)

    async def test_team_has_its_copy_although_the_page_never_hears_that_the_relay_accepts(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.begin_answer(user)
            user.hold_answer("HOLDFOR")
            user.click("Send")
            self.wait_for_count("Sales", 1, "ANSWERED", address=TEAM)
            self.wait_for_count("Sales", 1, f"FROM {TEAM} SEEN UNDRAFT UNKEYWORD $undelivered", address=TEAM)
            user.release_answer()
            user.wait_for_text("The team has a copy")

        await self.visit_team(visit)

    def answer_with_reply(self, user: WebmailUser, reply: str) -> None:
        """Send an answer, and wait until the server has recorded the relay's reply to its recipient."""
        self.patch(self.sink, "answer_recipient", lambda _: reply)
        self.begin_answer(user)
        user.click("Send")
        self.wait_until(lambda: reply in json.dumps(user.call("EmailSubmission/get")), "the relay was not asked")

    async def test_team_sees_that_the_relay_has_refused_an_answer(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answer_with_reply(user, "550 5.1.1 unknown")
            user.wait("document.querySelector('.row')?.innerText.includes('Not delivered')")
            user.wait_for_text("This message was not delivered to at least one of its recipients.")
            self.wait_for_count("Sales", 0, "ANSWERED", address=TEAM)

        await self.visit_team(visit)

    async def test_answer_that_the_relay_delays_is_neither_failed_nor_marks_the_question(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answer_with_reply(user, "451 4.3.0 later")
            self.wait_for_count("Sales", 2, "UNANSWERED UNKEYWORD $undelivered", address=TEAM)

        await self.visit_team(visit)

    async def test_message_that_is_forwarded_as_an_attachment_names_no_blind_recipients(self) -> None:
        def visit(user: WebmailUser) -> None:
            hidden = "BCC: Carol\r\n <carol@example.com>\r\nResent-Bcc: dan@example.com\r\n"
            self.answers.deliver(make_message("Offer", "Bcc: stays in the text", more=hidden))
            user.open_message("Offer")
            user.browser.run("[...document.querySelectorAll('.message summary')].at(-1).click()")
            user.click("Forward as attachment")
            user.wait("document.activeElement.id === 'write-to'")
            user.browser.write("zoe@example.net,")
            write_subject(user)
            user.click("Send")
            self.wait_for_count("INBOX", 1, "KEYWORD $Forwarded BCC carol")
            [sent] = self.sink.received
            [attached] = [part for part in sent.message.walk() if part["Subject"] == "Offer"]
            self.assertEqual((attached["Bcc"], attached["Resent-Bcc"], attached["To"]), (None, None, ANNA))
            self.assertIn("Bcc: stays in the text", str(attached.get_payload()))

        await self.visit_team(visit)

    async def test_deleting_a_small_search_takes_its_sent_matches_and_leaves_other_sent_mail(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.append("Sent", *(make_message("Re: Roof", text, more=REPLY) for text in ("Slate, yes.", "Or tiles.")))
            self.answers.deliver(make_message("Roof", "Slate?", more=ONE))
            self.search(user, "slate")
            user.wait("location.hash.includes('search') && document.querySelector('.row .number')?.innerText === '3'")
            user.browser.run("document.querySelector('.row input').click()")
            user.hold_answer("Email/query")
            user.click("Delete")
            user.wait_for_text("moved to Trash")
            user.release_answer()
            self.wait_for_count("Trash", 2, "BODY slate")
            self.wait_for_count("Sent", 1)
            user.click("Undo")
            self.wait_for_count("Trash", 0)
            self.wait_for_count("Sent", 2)

        await self.visit_team(visit)

    def accept(self, user: WebmailUser, subject: str, cards: int) -> None:
        """Open an invitation, and accept the last of its cards."""
        user.open_message(subject)
        user.wait(f"{CARDS}.length === {cards}")
        user.browser.run(f"{CARDS}[{cards - 1}].querySelector('.answers button').click()")

    async def test_answer_to_an_invitation_for_one_date_names_only_that_date(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_invitation("Dates", write_date(14), write_date(21)))
            self.answers.deliver(make_invitation("Guest", SERIES, write_date(21)))
            self.answers.deliver(make_invitation("Member", SERIES.replace("eva@example.net", ANNA), write_date(21)))
            for number, (subject, cards, events) in enumerate((("Dates", 2, 1), ("Guest", 2, 1), ("Member", 1, 2))):
                self.accept(user, subject, cards)
                self.wait_until(lambda number=number: len(self.sink.received) > number, subject)
                reply = self.sink.received[number].data
                self.assertEqual((reply.count(b"BEGIN:VEVENT"), reply.count(b"RECURRENCE-ID")), (events, 1), subject)
                self.assertIn(b"RECURRENCE-ID:20300121T090000Z", reply)

        await self.visit_team(visit)

    async def test_answer_to_an_invitation_leaves_once_although_the_answer_of_the_server_was_lost(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_invitation("Date", write_date(14)))
            user.hold_answer("EmailSubmission/set")
            self.accept(user, "Date", 1)
            user.wait_until_held()
            user.release_answer(is_lost=True)
            user.wait("document.querySelector('.notice') && document.querySelector('.answers[aria-busy=false]')")
            user.click("Accept")
            self.wait_for_count("INBOX", 1, "KEYWORD invitation-accepted")
            self.assertEqual(len(user.call("EmailSubmission/get")["list"]), 1)

        await self.visit_team(visit)

    async def test_move_offers_a_new_folder_and_the_title_never_has_the_subject(self) -> None:
        def visit(user: WebmailUser) -> None:
            self.answers.deliver(make_message("Diagnosis"))
            user.open_message("Diagnosis")
            user.click("Move to …")
            self.type_into(user, "dialog input", "Health")
            user.click("New folder: Health")
            self.wait_for_count("INBOX", 0)
            self.wait_for_count("Health", 1)
            self.assertNotIn("Diagnosis", json.dumps(user.browser.ask("Page.getNavigationHistory")))

        await self.visit_team(visit)

    async def test_half_typed_recipient_survives_a_reload_and_the_time_of_sending_has_a_limit(self) -> None:
        def visit(user: WebmailUser) -> None:
            begin_message(user, "bob@example.net")
            user.browser.run("document.querySelector('#write-to').focus()")
            user.browser.write("zoe@example.net")
            user.browser.go(f"{user.url}?again")
            user.wait("document.querySelectorAll('.chip').length === 2")
            user.click("More ways to send")
            user.click("Choose when to send …")
            self.type_into(user, "dialog [name=date]", "2999-01-01T08:00")
            self.assertTrue(user.browser.run("document.querySelector('dialog [name=date]').validity.rangeOverflow"))

        await self.visit_team(visit)

    async def test_wide_table_scrolls_by_itself_and_the_text_around_it_keeps_its_size(self) -> None:
        def visit(user: WebmailUser) -> None:
            row = "<tr>" + "<td>1234567890.00</td>\r\n" * 30
            self.answers.deliver(make_message("Figures", f"<p>See below.</p><table>{row * 3}</table>", more=HTML))
            user.open_message("Figures")
            user.wait(f"{FRAME}.querySelector('table[data-scrolled]')")
            self.assertEqual(user.browser.run(f"{FRAME}.body.style.zoom"), "1")

        await self.visit_team(visit)
