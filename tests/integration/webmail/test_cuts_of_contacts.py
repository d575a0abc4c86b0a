"""A tab closes while its user changes contacts, or the server refuses a card."""

import json

from tests.integration.webmail.cut_case import WebmailCutTests
from tests.integration.webmail.cutting import Prepared
from tests.support.long import long_test

BOOK = {"addressBookIds": {"B0": True}}
FILE = (
    "BEGIN:VCARD\nFN:{0}a\nEMAIL:{0}a@example.net\nEMAIL:more@example.net\nEND:VCARD\n"
    "BEGIN:VCARD\nFN:{0}b\nEMAIL:{0}b@example.net\nCATEGORIES:{0}\nEND:VCARD\n"
)


@long_test
class ContactCutTests(WebmailCutTests):
    group = "contacts"

    def add_contact(self, name: str) -> str:
        return self.create("ContactCard", name={"full": name}, emails={"a": {"address": f"{name}@example.net"}}, **BOOK)

    def add_group(self, name: str) -> str:
        return self.create("ContactCard", kind="group", name={"full": name}, members={}, **BOOK)

    def describe_contacts(self, name: str) -> str:
        """Return the number of addresses of each contact with a name, and the number of members of its group."""
        cards = [one for one in self.list_objects("ContactCard") if name in str(one["name"])]
        addresses = sorted(len(one.get("emails") or {}) for one in cards if one.get("kind") != "group")
        return f"{addresses} in {sum(len(one.get('members') or {}) for one in cards)}"

    def describe_group(self, name: str) -> str:
        return "stored" if {"full": name} in [one["name"] for one in self.list_objects("ContactCard")] else "missing"

    def prepare_new_contact(self, name: str) -> Prepared:
        self.add_group(name)
        self.go_to("/contacts")
        self.press("New contact")
        self.fill("[name=given]", name)
        self.press(name)
        return ["Save"], lambda: self.describe_contacts(name)

    def prepare_changed_contact(self, name: str) -> Prepared:
        self.add_group(name)
        self.go_to(f"/contacts/{self.add_contact(f'{name}a')}")
        self.press("Edit")
        self.fill("[name=company]", "Acme")
        self.press(name)
        return ["Save"], lambda: self.describe_contacts(name)

    def prepare_new_group(self, name: str) -> Prepared:
        self.go_to("/contacts")
        self.press("Groups, import and export", "New group")
        self.fill("dialog [name=name]", name)
        return ["Save"], lambda: self.describe_group(name)

    def prepare_renaming_a_group(self, name: str) -> Prepared:
        self.go_to(f"/contacts/{self.add_group(name)}")
        self.press("Rename")
        self.fill("dialog [name=name]", f"{name}2")
        return ["Save"], lambda: self.describe_group(f"{name}2")

    def prepare_deleting(self, name: str) -> Prepared:
        self.go_to(f"/contacts/{self.add_contact(name)}")
        return ["Delete"], lambda: self.describe_contacts(name)

    def do_first(self, prepared: Prepared, undo: str = "Undo") -> Prepared:
        steps, read_state = prepared
        self.press(*steps)
        self.see(undo)
        return [undo], read_state

    def prepare_undo_of_deleting(self, name: str) -> Prepared:
        return self.do_first(self.prepare_deleting(name))

    def prepare_merging(self, name: str) -> Prepared:
        for letter in "ab":
            self.add_contact(name + letter)
        self.go_to("/contacts")
        self.press(*(f".contact-list input[aria-label*={name}{one}]" for one in "ab"), "Merge")
        self.see("Name of the merged contact")
        return [".primary"], lambda: self.describe_contacts(name)

    def prepare_undo_of_merging(self, name: str) -> Prepared:
        return self.do_first(self.prepare_merging(name))

    def prepare_importing(self, name: str) -> Prepared:
        self.add_contact(f"{name}a")
        self.go_to("/contacts")
        self.see(f"{name}a")
        file = f"new File([{json.dumps(FILE.format(name))}], 'people.vcf')"
        self.use_module("contacts/import-dialog.js", f"void it.importFile({file})")
        self.see("1 new contact")
        return ["Import"], lambda: self.describe_contacts(name)

    def prepare_undo_of_importing(self, name: str) -> Prepared:
        return self.do_first(self.prepare_importing(name), "Undo the import")

    async def test_each_action_may_stop_after_each_request(self) -> None:
        await self.perform(self.check_cuts)

    async def test_action_is_completed_although_its_tab_closes(self) -> None:
        await self.check_with_closed_tabs("undo_of_deleting")

    async def test_undo_that_fails_stays_on_offer(self) -> None:
        await self.perform(lambda: self.check_failed_undos("undo_of_deleting", "undo_of_merging"))

    async def test_groups_of_a_refused_contact_stay_as_they_are(self) -> None:
        def check() -> None:
            for row, member in (("new_contact", '"addressBookIds"'), ("changed_contact", '"organizations"')):
                steps, read_state = self.prepare(row)
                before = read_state()
                self.spoil(member, '"id":"C1",$&')
                self.press(*steps)
                self.browser.wait("document.querySelector('.contact-form .complaint') && !cut.running")
                self.assertEqual(read_state(), before)

        await self.perform(check)

    async def test_group_cannot_get_the_name_of_another_one(self) -> None:
        def check() -> None:
            self.add_group("Choir")
            self.prepare("renaming_a_group")
            for name, complaint in (("Choir", "Another group has this name."), ("qrenamingagroupq", "")):
                self.fill("dialog [name=name]", name)
                self.assertEqual(
                    self.browser.run("document.querySelector('dialog input').validationMessage"), complaint
                )

        await self.perform(check)
