"""One Email/set for many Emails: each gets what its own patch and its own mailboxes and flags require."""

from typing import Any

from sora.mail.emails import email_editor
from tests.unit.servers.jmap.jmap_case import JmapTestCase


class BulkChangeTests(JmapTestCase):
    """Ann has six Emails in her inbox."""

    def setUp(self) -> None:
        super().setUp()
        for number in range(6):
            self.upload(b"Subject: m%d\r\n\r\ntext\r\n" % number)
        self.all = self.emails()
        self.inbox, self.trash, self.archive = map(self.mailbox, ("inbox", "trash", "archive"))

    def read(self, property: str) -> list[Any]:
        return [sorted(self.email(id, property)[property]) for id in self.all]

    def test_emails_in_the_same_situation_are_planned_once(self) -> None:
        plans, plan = list[Any](), email_editor.plan_operations
        self.patch(email_editor, "plan_operations", lambda *given, **more: plans.append(1) or plan(*given, **more))
        answer = self.method("Email/set", update={id: {"mailboxIds": {self.trash: True}} for id in self.all})
        self.assertEqual((answer["updated"], len(plans)), (dict.fromkeys(self.all), 1))
        self.assertEqual(self.read("mailboxIds"), [[self.trash]] * 6)

    def test_same_patch_keeps_the_other_mailboxes_and_keywords_of_each_email(self) -> None:
        self.method("Email/set", update={id: {f"mailboxIds/{self.archive}": True} for id in self.all[1:3]})
        self.method("Email/set", update={self.all[3]: {"keywords/a": True}, self.all[4]: {"keywords/$seen": True}})
        patch = {f"mailboxIds/{self.inbox}": None, f"mailboxIds/{self.trash}": True, "keywords/a": None}
        answer = self.method("Email/set", update=dict.fromkeys(self.all, patch))
        self.assertEqual(answer["updated"], dict.fromkeys(self.all))
        both = sorted([self.trash, self.archive])
        self.assertEqual(self.read("mailboxIds"), [[self.trash], both, both, *[[self.trash]] * 3])
        self.assertEqual(self.read("keywords"), [[], [], [], [], ["$seen"], []])

    def test_each_email_gets_its_own_patch_and_a_number_is_not_taken_for_true(self) -> None:
        patches = [{"keywords/a": True}, {"keywords/a": 1}, {"keywords/b": True}]
        answer = self.method("Email/set", update=dict(zip(self.all, patches, strict=False)))
        self.assertEqual(list(answer["notUpdated"]), [self.all[1]])
        self.assertEqual(self.read("keywords")[:3], [["a"], [], ["b"]])

    def test_patch_that_repeats_an_immutable_property_is_checked_for_each_email(self) -> None:
        patch = {"subject": self.email(self.all[0], "subject")["subject"], "keywords/a": True}
        answer = self.method("Email/set", update=dict.fromkeys(self.all[:2], patch))
        self.assertEqual((list(answer["updated"]), list(answer["notUpdated"])), (self.all[:1], self.all[1:2]))
