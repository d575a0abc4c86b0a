"""JMAP: a call that fails says whether it has changed anything (RFC 8620 3.6.2)."""

from typing import Any

from twisted.internet.defer import fail

from sora.core.errors import CommitUnknown, DatabaseUnavailable
from tests.unit.servers.jmap.jmap_case import RAW, JmapTestCase


class PartialFailureTests(JmapTestCase):
    def fail_after(self, count: int, owner: object, name: str) -> Any:
        """Let a function fail after some calls."""
        function, left = getattr(owner, name), list(range(count))

        def call(*arguments: Any, **named: Any) -> Any:
            if not left:
                return fail(DatabaseUnavailable("away"))
            left.pop()
            return function(*arguments, **named)

        return self.patch(owner, name, call)

    def test_jmap_reports_a_partial_failure_if_only_one_of_two_mailboxes_can_be_created(self) -> None:
        self.mailbox("inbox")
        self.fail_after(1, type(self.store.mailboxes), "create")
        call = ["Mailbox/set", {"accountId": self.account_id, "create": {"a": {"name": "A"}, "b": {"name": "B"}}}, "c"]
        again = ["Mailbox/set", {"accountId": self.account_id, "create": {"b": {"name": "B"}}}, "d"]
        types = [found["type"] for _, found, _ in self.post(call, again)["methodResponses"]]
        self.assertEqual(types, ["serverPartialFail", "serverUnavailable"])

    def test_jmap_answers_serverpartialfail_if_storage_fails_between_two_new_emails(self) -> None:
        draft = {"mailboxIds": {self.mailbox("drafts"): True}, "subject": "one"}
        self.fail_after(1, type(self.services.appender), "append_all")
        self.assertEqual(self.error("Email/set", create={"a": draft, "b": draft})["type"], "serverPartialFail")
        self.assertEqual(self.error("Email/set", create={"b": draft})["type"], "serverUnavailable")

    def test_jmap_answers_serverpartialfail_if_it_updates_one_email_but_fails_to_destroy_another(self) -> None:
        for number in range(2):
            self.upload(RAW.replace(b"<1@", b"<%d@" % number))
        first, second = self.emails()
        self.fail_after(0, self.store.messages, "remove")
        self.assertEqual(self.error("Email/set", destroy=[second])["type"], "serverUnavailable")
        failed = self.error("Email/set", update={first: {"keywords/a": True}}, destroy=[second])
        self.assertEqual(failed["type"], "serverPartialFail")

    def test_jmap_waits_for_the_database_standby_even_if_an_update_changes_nothing(self) -> None:
        self.upload(RAW)
        [email], inbox, waits = self.emails(), self.mailbox("inbox"), []

        def wait(*, is_for_flags: bool) -> Any:
            waits.append(is_for_flags)
            return fail(CommitUnknown("no standby"))

        self.patch(self.store.object_changes, "wait_for_standby", wait)
        for name, update in (
            ("Email/set", {email: {"keywords/a": None}}),
            ("Email/set", {email: {f"mailboxIds/{inbox}": True}}),
            ("VacationResponse/set", {"singleton": {"isEnabled": False}}),
        ):
            self.assertEqual(self.error(name, update=update)["type"], "serverPartialFail")
        self.assertEqual(waits, [True, False, False])
