"""A tab closes while its user writes, sends or answers, or the server refuses a part of that."""

from sora.relay.list_unsubscriber import ListUnsubscriber
from tests.integration.serving import ANNA
from tests.integration.webmail.cut_case import WebmailCutTests
from tests.integration.webmail.cutting import Prepared
from tests.integration.webmail.folder_case import TEAM
from tests.integration.webmail.page_actions import SAVE
from tests.integration.webmail.sample_mail import make_invitation, make_message
from tests.support.long import long_test

EVENT = f"DTSTART:20300114T090000Z\r\nATTENDEE;RSVP=TRUE:mailto:{ANNA}\r\n"
ONE_CLICK = "List-Unsubscribe: <https://list.example/%s>\r\nList-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n"
WRONG_SENDER = '"identityId":"', "$&x"
WRONG_FOLDER = r'(?<=mailboxIds(/|":\{"))\w+(?=":true)', "F999999"
LARGE_WRITES = """Promise.all([1, 2, 3].map(async () => {
  const write = () => it.call(["Blob/upload", { create: { one: { data: [{ "data:asText": "x".repeat(40_000) }] } } }]);
  return [await write(), await write()].length;
}))"""


@long_test
class WritingCutTests(WebmailCutTests):
    group = "writing"

    def begin_draft(self, name: str) -> None:
        self.press("Write")
        self.browser.wait("document.activeElement.id === 'write-to'")
        self.browser.write("zoe@example.net,")
        self.fill("#write-subject", name)

    def begin_saving(self) -> None:
        self.use_module("writing/saving.js", "void it.saveDraft(state.draft)")
        self.browser.wait("cut.held.length")

    def prepare_sending(self, name: str) -> Prepared:
        self.begin_draft(name)
        return ["Send"], lambda: self.find_places(name)

    def prepare_sending_while_saving(self, name: str) -> Prepared:
        steps, read_state = self.prepare_sending(name)
        return [self.begin_saving, lambda: self.fill("#write-subject", f"{name} too"), *steps], read_state

    def prepare_undo_of_sending(self, name: str) -> Prepared:
        earlier = {one["id"] for one in self.list_objects("EmailSubmission")}
        self.begin_draft(name)
        self.press("Send")
        self.see("Message sent.")

        def read_state() -> str:
            [submission] = [one for one in self.list_objects("EmailSubmission") if one["id"] not in earlier]
            return f"{submission['undoStatus']}, {self.find_places(name)}"

        return ["Undo"], read_state

    def prepare_saving_without_a_folder(self, name: str) -> Prepared:
        [drafts] = [one["id"] for one in self.list_objects("Mailbox") if one["role"] == "drafts"]
        self.user.call("Mailbox/set", update={drafts: {"role": None, "name": "Former"}})
        self.reload()
        self.begin_draft(name)
        return [self.begin_saving], lambda: self.find_places(name)

    def prepare_saving_after_a_new_keyword(self, name: str) -> Prepared:
        self.begin_draft(name)
        self.browser.run(SAVE)
        id = self.use_module("store.js", "state.draft.emailId")
        self.user.call("Email/set", update={id: {"keywords/$flagged": True}})
        self.fill("#write-subject", f"{name} too")
        # The news of the keyword has not arrived.
        script = "void (state.emails.delete(state.draft.emailId), it.saveDraft(state.draft))"
        steps = [lambda: self.use_module("writing/saving.js", script)]
        return steps, lambda: "star" if self.has_message(name, "FLAGGED") else "no star"

    def prepare_opening_a_draft_without_its_flag(self, name: str) -> Prepared:
        message = f"From: {ANNA}\r\nSubject: {name}\r\nMessage-ID: <{name}@example.org>\r\n\r\nHello\r\n"
        with self.connect() as client:
            client.append("Drafts", r"(\Seen)", "", message.encode())
        self.open_folder(self.user, "Drafts")
        self.see(name)
        script = f"void it.editDraft([...state.emails.values()].find((one) => one.subject === '{name}'))"
        steps = [lambda: self.use_module("actions/writing.js", script)]
        return steps, lambda: "flag" if self.has_message(name, "DRAFT") else "no flag"

    def prepare_discarding(self, name: str) -> Prepared:
        self.begin_draft(name)
        self.browser.run(SAVE)
        return ["Delete the draft"], lambda: self.find_places(name)

    def prepare_discarding_while_saving(self, name: str) -> Prepared:
        self.begin_draft(name)
        steps = [self.begin_saving, "Delete the draft", lambda: self.user.wait_for_text("Deleting the draft")]
        return steps, lambda: self.find_places(name)

    def prepare_discarding_after_a_lost_answer(self, name: str) -> Prepared:
        self.lose("the answer")
        return self.prepare_discarding(name)

    def prepare_invitation(self, name: str) -> Prepared:
        self.open_new(name, make_invitation(name, EVENT))
        self.press("Accept")
        self.see("Your answer was sent")

        def read_state() -> str:
            shown = "declined" if self.has_message(name, "KEYWORD invitation-declined") else "accepted"
            return f"shown as {shown}, refusal in {self.find_places(name, 'SUBJECT Declined')}"

        return ["Decline"], read_state

    def prepare_refused_invitation(self, name: str) -> Prepared:
        prepared = self.prepare_invitation(name)
        self.spoil(*WRONG_SENDER)
        return prepared

    def prepare_receipt(self, name: str) -> Prepared:
        self.open_new(name, make_message(name, more="Disposition-Notification-To: bob@example.net\r\n"))
        return ["Send receipt"], lambda: "decided" if self.has_message(name, "KEYWORD $mdnsent") else "open"

    def prepare_ignoring_a_receipt(self, name: str) -> Prepared:
        return ["Ignore"], self.prepare_receipt(name)[1]

    def prepare_unsubscribing(self, name: str) -> Prepared:
        asked = []

        async def unsubscribe(_: object, url: str) -> None:
            asked.append(url)

        self.patch(ListUnsubscriber, "unsubscribe", unsubscribe)
        self.open_new(name, make_message(name, more=ONE_CLICK % name))
        return ["Unsubscribe"], lambda: "asked" if asked == [f"https://list.example/{name}"] else "not asked"

    def open_mail_of_team(self, name: str) -> None:
        with self.connect(TEAM) as client:
            client.create("Sales")
            client.setacl("Sales", ANNA, "lr")
            client.append("Sales", r"(\Seen)", "", make_message(name))
        self.reload()
        self.open_folder(self.user, "Sales")
        self.user.open_message(name)

    def prepare_writing_as_a_team(self, name: str) -> Prepared:
        self.open_mail_of_team(name)
        return ["Write"], lambda: "identity" if TEAM in str(self.list_objects("Identity")) else "no identity"

    def prepare_forwarding_from_a_team(self, name: str) -> Prepared:
        self.open_mail_of_team(name)
        self.press("More", "Forward as attachment")
        self.fill("#write-subject", name)
        return [self.begin_saving], lambda: self.find_places(name)

    def prepare_signing_out(self, name: str) -> Prepared:
        self.begin_draft(name)
        steps = [lambda: self.use_module("session.js", "void it.signOut()")]
        return steps, lambda: f"signed {'in' if self.sql('SELECT FROM sessions') else 'out'}, {self.find_places(name)}"

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)

    async def test_action_is_completed_although_its_tab_closes(self) -> None:
        await self.check_with_closed_tabs("undo_of_sending", "invitation", "discarding", "receipt")

    async def test_undo_that_fails_stays_on_offer(self) -> None:
        await self.perform(lambda: self.check_failed_undos("undo_of_sending"))

    async def test_refusal_of_a_part_of_a_request_is_told_and_holds_back_what_depends_on_it(self) -> None:
        cases = [
            ("undo_of_sending", (r'"update":\{"\w+', "$&99"), "no longer there", "pending, Sent"),
            ("undo_of_sending", WRONG_FOLDER, "could not be moved back to Drafts", "canceled, Sent"),
            ("invitation", ('"to":', '"wrong":'), "was not sent", "shown as accepted, refusal in nowhere"),
            ("invitation", WRONG_SENDER, "was not sent", "shown as accepted, refusal in nowhere"),
            ("invitation", ("invitation-declined", "$& ("), "not be noted", "shown as accepted, refusal in Sent"),
            ("receipt", WRONG_SENDER, "was not sent", "open"),
            ("receipt", ('"keywords/', '"size":1,$&'), "Read receipt sent. This could not be noted", "open"),
        ]

        def check() -> None:
            for at, (row, spoiling, text, state) in enumerate(cases):
                steps, read_state = self.prepare(row, suffix=str(at))
                self.spoil(*spoiling)
                self.press(*steps)
                self.see(text)
                self.assertEqual(read_state(), state, text)
                if state == "canceled, Sent":
                    self.press("Undo")
                    self.wait_for_state(row, read_state)
            self.reload()
            self.begin_draft("Unfiled")
            self.browser.run(SAVE)
            self.browser.run("cut.isOn = true")
            self.use_module("store.js", "state.draft.savedAt = 0")
            self.press("Send")
            self.browser.wait("cut.held.length")
            self.spoil(*WRONG_FOLDER)
            self.browser.run("cut.isOn = false, cut.held.shift()()")
            self.see("Message sent. It could not be moved to Sent, and is still in Drafts.")

        await self.perform(check)

    async def test_deleting_a_draft_spares_the_message_that_another_program_has_sent(self) -> None:
        def check() -> None:
            steps, read_state = self.prepare("discarding")
            [sent] = [one["id"] for one in self.list_objects("Mailbox") if one["role"] == "sent"]
            id = self.use_module("store.js", "state.draft.emailId")
            self.user.call("Email/set", update={id: {"keywords/$draft": None, "mailboxIds": {sent: True}}})
            self.press(*steps)
            self.see("Draft deleted.")
            self.assertEqual(read_state(), "Sent")

        await self.perform(check)

    async def test_writes_that_are_together_too_large_to_outlast_the_page_are_sent(self) -> None:
        await self.perform(lambda: self.assertEqual(self.use_module("jmap/connection.js", LARGE_WRITES), [2, 2, 2]))

    async def test_text_of_a_closed_tab_returns_only_if_the_server_never_had_it(self) -> None:
        def returns(name: str, *, arrives: bool, target: str) -> bool:
            self.reload()
            first = self.browser.open_tab()
            self.begin_cuts(self.browser, self.user.url)
            self.browser.set_screen(1_280, 800)
            self.reload()
            self.begin_draft(name)
            self.browser.run(SAVE)
            self.browser.run("cut.isOn = true" if arrives else "void (fetch = () => new Promise(() => {}))")
            self.browser.run("document.querySelector('.composer .text').focus()")
            self.browser.write("seagull")
            self.browser.close_tab(first)
            self.wait_for_count("Drafts", 1, f"SUBJECT {name}" + " BODY seagull" * arrives)
            self.browser.wait("(await navigator.locks.query()).held.every(({ name }) => name === 'news')")
            with self.connect() as client:
                client.select("Drafts")
                if target:
                    client.copy("1:*", target)
                client.store("1:*", "+FLAGS", r"\Deleted")
                client.expunge()
            [key] = self.browser.run("Object.keys(localStorage).filter((key) => key.startsWith('draft '))")
            self.reload()
            self.browser.wait(f"!localStorage.getItem('{key}')")
            if is_back := self.use_module("store.js", "state.draft?.html.includes('seagull')"):
                self.press("Delete the draft")
                self.see("Draft deleted.")
            return bool(is_back)

        def check() -> None:
            cases = [(True, ""), (True, "Trash"), (False, ""), (False, "Trash")]
            found = [returns(f"Draft{at}", arrives=one, target=to) for at, (one, to) in enumerate(cases)]
            self.assertEqual(found, [False, False, True, True])

        await self.perform(check)
