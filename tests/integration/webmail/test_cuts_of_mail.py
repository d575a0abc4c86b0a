"""A tab closes while its user moves, deletes or labels mail, or undoes that."""

import json

from tests.integration.serving import ANNA
from tests.integration.webmail.cut_case import WebmailCutTests
from tests.integration.webmail.cutting import Prepared
from tests.integration.webmail.folder_case import TEAM
from tests.integration.webmail.sample_mail import make_message
from tests.support.long import long_test

DELETE = ".reader .delete"
LABELS_CARD = "urn:sora:labels"


@long_test
class MailCutTests(WebmailCutTests):
    group = "mail"

    def prepare_undo_while_deleting(self, name: str) -> Prepared:
        self.open_new(name)

        def check_hidden() -> None:
            self.browser.wait("!document.querySelector('.notice button')")
            self.assertNotIn(name, self.user.list_subjects())

        return [DELETE, "Undo", check_hidden], lambda: self.find_places(name)

    def prepare_undo_of_deleting(self, name: str) -> Prepared:
        self.open_new(name)
        self.press(DELETE)
        self.see("Undo")
        return ["Undo"], lambda: self.find_places(name)

    def prepare_move_to_a_new_folder(self, name: str) -> Prepared:
        self.open_new(name)
        self.press("Move to …")
        self.fill("dialog input", "New")
        return ["New folder: New"], lambda: self.find_places(name)

    def prepare_move_from_a_team(self, name: str) -> Prepared:
        with self.connect(TEAM) as client:
            client.create("Sales")
            client.setacl("Sales", ANNA, "lrswite")
            client.append("Sales", r"(\Seen)", "", make_message(name))
        self.reload()
        self.open_folder(self.user, "Sales")
        self.user.open_message(name)
        self.press("Move to …")
        return ["Spam"], lambda: f"{self.find_places(name, address=TEAM)}, {self.find_places(name)}"

    def prepare_destroying(self, name: str) -> Prepared:
        self.open_new(name, folder="Trash")
        self.press(".reader .destroy")
        self.browser.wait("document.querySelector('dialog[open]')")
        return [".primary"], lambda: self.find_places(name)

    def prepare_undo_of_destroying(self, name: str) -> Prepared:
        steps, read_state = self.prepare_destroying(name)
        self.press(*steps)
        self.see("Undo")
        return ["Undo"], read_state

    def prepare_undo_of_destroying_after_renaming(self, name: str) -> Prepared:
        _, read_state = self.prepare_undo_of_destroying(name)
        # The news of the present name has not arrived.
        script = "void (it.findRole('trash').name = 'Former', state.notice.act())"
        return [lambda: self.use_module("mail/mailboxes.js", script)], read_state

    def prepare_blocking(self, name: str) -> Prepared:
        self.open_new(name)
        self.press("More")

        def read_state() -> str:
            return f"{'blocked' if name in str(self.read_scripts()['blocked']) else 'free'}, {self.find_places(name)}"

        return ["Block this sender"], read_state

    def prepare_undo_of_blocking(self, name: str) -> Prepared:
        steps, read_state = self.prepare_blocking(name)
        self.press(*steps)
        self.see("Undo")
        return ["Undo"], read_state

    def list_labels(self, name: str) -> str:
        return " ".join(one for one in ("one", "three", "two") if self.has_message(name, f"KEYWORD {one}")) or "none"

    def prepare_first_label(self, name: str) -> Prepared:
        self.open_new(name)
        self.press("Labels …")
        self.fill("dialog input", "One")

        def read_state() -> str:
            has_card = LABELS_CARD in str(self.list_objects("ContactCard"))
            return f"{'card' if has_card else 'no card'}, {self.list_labels(name)}"

        return ["Create “One”"], read_state

    def prepare_several_labels(self, name: str) -> Prepared:
        for label in ("one", "two", "three"):
            self.use_module("mail/labels.js", f"it.provideLabel('{label}')")
        self.open_new(name, flags="one")
        self.press("Labels …")
        self.browser.wait("document.querySelectorAll('dialog .choice input').length === 3")
        self.browser.run("document.querySelectorAll('dialog .choice input').forEach((box) => box.click())")
        return ["Apply"], lambda: self.list_labels(name)

    def prepare_deleting_a_label(self, name: str) -> Prepared:
        self.use_module("mail/labels.js", f"it.provideLabel('{name}')")
        self.open_new(name, flags=name)
        self.go_to("/settings/labels")
        self.press(f"Delete: {name}")
        self.see("Delete the label")

        def read_state() -> str:
            is_listed, is_set = name in str(self.list_objects("ContactCard")), self.has_message(name, f"KEYWORD {name}")
            return f"{'listed' if is_listed else 'unlisted'}, {'set' if is_set else 'unset'}"

        return [".primary"], read_state

    def prepare_applying_a_rule(self, name: str) -> Prepared:
        [junk] = [one["id"] for one in self.list_objects("Mailbox") if one["role"] == "junk"]
        self.open_new(name)
        self.store_rule(name, isStarred=True, mailbox={"id": junk, "name": "Junk"})
        self.go_to("/settings/filters")
        self.press("Apply to existing messages")
        self.see("1 message matches.")
        return [
            "Apply"
        ], lambda: f"{self.find_places(name)}, {'star' if self.has_message(name, 'FLAGGED') else 'no star'}"

    def prepare_undo_of_applying_a_rule(self, name: str) -> Prepared:
        steps, read_state = self.prepare_applying_a_rule(name)
        self.press(*steps)
        self.see("1 message updated.")
        # The page knows few messages of a large folder.
        script = f"""void [...state.emails.values()].filter((one) => one.subject === "{name}")
          .map((one) => state.emails.delete(one.id)).concat(state.notice.act())"""
        return [lambda: self.use_module("store.js", script)], read_state

    def prepare_importing_a_message(self, name: str) -> Prepared:
        text = json.dumps(make_message(name, more=f"Message-ID: <{name}@example.net>\r\n").decode())
        inbox = "[...state.mailboxes.values()].find((one) => one.name === 'INBOX' || one.role === 'inbox')"
        script = f"void it.importMessages([new File([{text}], 'one.eml')], {inbox})"
        return [lambda: self.use_module("views/message-import.js", script)], lambda: self.find_places(name)

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)

    async def test_action_is_completed_although_its_tab_closes(self) -> None:
        await self.check_with_closed_tabs("undo_of_deleting", "undo_of_destroying", "several_labels")

    async def test_undo_that_fails_stays_on_offer(self) -> None:
        await self.perform(
            lambda: self.check_failed_undos("undo_of_deleting", "undo_of_destroying", "undo_of_blocking")
        )

    async def test_message_is_not_listed_as_back_if_its_undo_has_failed(self) -> None:
        def check() -> None:
            steps, _ = self.prepare("undo_of_deleting")
            self.lose("the request")
            self.press(*steps)
            self.see("Not everything was undone.")
            self.user.wait_for_subjects()

        await self.perform(check)
