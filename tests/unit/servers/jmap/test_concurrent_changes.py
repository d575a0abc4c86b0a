"""JMAP: a change loses nothing if another client has changed the same object since the call read the account."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred, succeed

from sora.core.ids import MailboxId
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.servers.jmap.calls.context import READINGS_MAX
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox
from tests.unit.servers.jmap.changing_case import RefusalTestCase
from tests.unit.servers.jmap.submission.sending_case import SendingTestCase
from tests.unit.servers.user_api.user_api_case import ANN

OTHER_CLIENT = Actor(None, ANN, "imap", "other")


class InterferenceTestCase(RefusalTestCase):
    """A test in which another client acts in the middle of a call."""

    def find(self, name: str) -> MailboxId:
        return self.successResultOf(self.store.mailboxes.find(self.ids[ANN], name)).id

    def interfere(self, owner: object, name: str, change: Callable[[], Deferred[Any]]) -> None:
        """Let another client make a change just before the next call of a function."""
        function = getattr(owner, name)

        def change_and_call(*arguments: Any, **named: Any) -> Any:
            patch.restore()
            self.successResultOf(change())
            return function(*arguments, **named)

        patch = self.patch(owner, name, change_and_call)


class MoveDuringReadingTests(InterferenceTestCase):
    """The view has the target of a move from before it, and the source from after it."""

    def setUp(self) -> None:
        super().setUp()
        self.email_id = self.store_email()
        self.thread_id = self.method("Email/get", properties=["threadId"])["list"][0]["threadId"]
        self.state = self.method("Email/get", ids=[])["state"]

    def move_during_readings(self, count: int) -> None:
        """Move the Email just before its mailbox is read, to a new one that the reading does not know."""
        views, names = self.jmap.views, ["INBOX", *(f"Box {number}" for number in range(count))]
        read_version = views._read_version

        def move_and_read(key: Any, row: Any) -> Any:
            if len(names) > 1 and row.name == names[0]:
                del names[0]
                target = self.successResultOf(self.store.mailboxes.create(self.ids[ANN], NewMailbox(names[0])))
                self.successResultOf(self.store.messages.move(row.id, [1], target.id, OTHER_CLIENT))
            return read_version(key, row)

        self.patch(views, "_read_version", move_and_read)

    def list_changes(self, type: str) -> list[list[str]]:
        answer = self.method(f"{type}/changes", sinceState=self.state)
        return [answer[name] for name in ("created", "updated", "destroyed")]

    def test_email_that_is_moved_during_three_readings_is_updated(self) -> None:
        self.move_during_readings(3)
        self.assertEqual(self.list_changes("Email"), [[], [self.email_id], []])

    def test_thread_of_a_moved_email_is_updated(self) -> None:
        self.move_during_readings(1)
        self.assertEqual(self.list_changes("Thread"), [[], [self.thread_id], []])

    def test_email_that_is_moved_during_three_readings_is_found(self) -> None:
        self.move_during_readings(3)
        self.assertEqual(self.method("Email/get", ids=[self.email_id], properties=["id"])["notFound"], [])

    def test_changes_are_refused_if_an_email_is_moved_during_every_reading(self) -> None:
        self.move_during_readings(READINGS_MAX + 1)
        self.assertEqual(self.error("Email/changes", sinceState=self.state)["type"], "cannotCalculateChanges")


class ConcurrentChangeTests(InterferenceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.email_id = self.store_email()
        self.inbox, self.work, self.home = self.mailbox("inbox"), self.create_box("Work"), self.create_box("Home")

    def move_to_work(self) -> Deferred[Any]:
        return self.store.messages.move(self.find("INBOX"), [1], self.find("Work"), OTHER_CLIENT)

    def rename_work(self) -> Deferred[Any]:
        return self.store.mailboxes.rename(self.ids[ANN], "Work", "Office")

    def remove_from_work_during(self, patch: dict[str, Any]) -> Any:
        self.set(update={self.email_id: {f"mailboxIds/{self.work}": True}})
        self.interfere(self.store, "transact", lambda: self.store.messages.remove(self.find("Work"), [1], OTHER_CLIENT))
        return self.set(update={self.email_id: patch})

    def test_concurrent_updates_cannot_remove_an_email_from_its_last_mailbox(self) -> None:
        answer = self.remove_from_work_during({f"mailboxIds/{self.inbox}": None})
        self.assertEqual(answer["notUpdated"][self.email_id]["type"], "invalidProperties")
        self.assertEqual(self.show(self.email_id)["mailboxIds"], {self.inbox: True})

    def test_jmap_move_succeeds_despite_a_concurrent_expunge_from_the_target_mailbox(self) -> None:
        self.remove_from_work_during({"mailboxIds": {self.work: True}})
        self.assertEqual(self.show(self.email_id)["mailboxIds"], {self.work: True})

    def test_jmap_creates_no_duplicate_if_two_clients_add_the_same_email_to_a_mailbox(self) -> None:
        inbox, work = self.find("INBOX"), self.find("Work")
        self.interfere(self.store, "transact", lambda: self.store.messages.copy(inbox, [1], work))
        answer = self.set(update={self.email_id: {f"mailboxIds/{self.work}": True}})
        row = self.successResultOf(self.store.mailboxes.find(self.ids[ANN], "Work"))
        self.assertEqual((answer["updated"], row.messages), ({self.email_id: None}, 1))

    def test_no_changes_are_calculated_from_an_order_that_a_concurrent_move_has_disturbed(self) -> None:
        sort = [{"property": "from"}]
        self.emails()
        self.interfere(self.store.messages, "fetch_columns", self.move_to_work)
        state = self.method("Email/query", sort=sort)["queryState"]
        error = self.error("Email/queryChanges", sort=sort, sinceQueryState=state)
        self.assertEqual(error["type"], "cannotCalculateChanges")

    def test_changes_are_refused_if_a_concurrent_move_disturbs_their_order(self) -> None:
        state = self.method("Email/query")["queryState"]
        self.interfere(self.store.messages, "fetch_columns", self.move_to_work)
        error = self.error("Email/queryChanges", sort=[{"property": "from"}], sinceQueryState=state)
        self.assertEqual(error["type"], "cannotCalculateChanges")

    def test_email_that_is_expunged_between_the_readings_of_its_flags_and_its_id_is_destroyed(self) -> None:
        state, inbox = self.method("Email/get", ids=[])["state"], self.find("INBOX")
        self.successResultOf(
            self.store.messages.store_flags(inbox, [FlagChange((1,), FlagChangeMode.ADD, DELETED, ())])
        )
        # Another process answers, which has not read the id yet.
        self.jmap.views._columns.clear()
        self.interfere(self.jmap.views, "_read_columns", lambda: self.store.messages.remove(inbox, [1], OTHER_CLIENT))
        first = self.method("Email/changes", sinceState=state)
        second = self.method("Email/changes", sinceState=first["newState"])
        self.assertEqual(first["destroyed"] + second["destroyed"], [self.email_id])

    def test_jmap_sets_a_keyword_despite_a_concurrent_move(self) -> None:
        self.interfere(self.store.messages, "store_flags", self.move_to_work)
        self.set(update={self.email_id: {"keywords/$flagged": True}})
        self.assertEqual(self.show(self.email_id)["keywords"], {"$flagged": True})

    def test_jmap_destroys_an_email_even_if_another_client_moves_it_meanwhile(self) -> None:
        self.interfere(self.store.messages, "remove", self.move_to_work)
        self.assertEqual((self.set(destroy=[self.email_id])["destroyed"], self.emails()), ([self.email_id], []))

    def test_jmap_does_not_destroy_a_mailbox_if_mail_arrives_in_it_at_the_same_time(self) -> None:
        self.interfere(self.store, "transact", self.move_to_work)
        answer = self.set("Mailbox", destroy=[self.work])
        self.assertEqual(answer["notDestroyed"][self.work]["type"], "mailboxHasEmail")
        self.assertEqual(self.emails(), [self.email_id])

    def test_jmap_destroys_the_right_mailbox_despite_a_concurrent_rename(self) -> None:
        def pass_name_on() -> Deferred[Any]:
            self.successResultOf(self.rename_work())
            return self.store.mailboxes.rename(self.ids[ANN], "Home", "Work")

        self.interfere(self.store, "transact", pass_name_on)
        self.set("Mailbox", destroy=[self.work], onDestroyRemoveEmails=True)
        self.assertEqual((self.boxes()["Work"]["id"], "Office" in self.boxes()), (self.home, False))

    def test_jmap_can_move_a_mailbox_while_its_new_parent_is_being_renamed(self) -> None:
        self.interfere(self.store, "transact", self.rename_work)
        self.set("Mailbox", update={self.home: {"parentId": self.work}})
        self.assertEqual((self.boxes()["Home"]["parentId"], "Work" in self.boxes()), (self.work, False))

    def test_destroying_a_jmap_email_also_removes_a_concurrently_made_copy(self) -> None:
        inbox, work = self.find("INBOX"), self.find("Work")
        self.interfere(self.store.messages, "remove", lambda: self.store.messages.copy(inbox, [1], work))
        self.assertEqual((self.set(destroy=[self.email_id])["destroyed"], self.emails()), ([self.email_id], []))

    def test_creating_a_jmap_email_succeeds_even_if_another_client_moves_the_email_at_once(self) -> None:
        def move_new() -> Deferred[Any]:
            return self.store.messages.move(self.find("Home"), [1], self.find("Work"), OTHER_CLIENT)

        self.interfere(self.jmap.changer, "record_append", move_new)
        created = self.set(create={"k": {"mailboxIds": {self.home: True}, "subject": "Hi"}})["created"]["k"]
        self.assertEqual((self.show(created["id"])["mailboxIds"], created["size"] > 0), ({self.work: True}, True))

    def test_jmap_ifinstate_detects_a_concurrent_change(self) -> None:
        state = self.method("Email/get", ids=[])["state"]
        self.interfere(self.store.leases, "acquire", self.move_to_work)
        call = {"accountId": self.account_id, "ifInState": state, "destroy": [self.email_id]}
        [[_, error, _]] = self.post(["Email/set", call, "c"])["methodResponses"]
        self.assertEqual((error["type"], self.emails()), ("stateMismatch", [self.email_id]))
        self.set(ifInState=self.method("Email/get", ids=[])["state"], destroy=[self.email_id])
        self.assertEqual(self.emails(), [])


class ConcurrentSendingTests(InterferenceTestCase, SendingTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.draft_id, self.sent = self.make_draft(bcc=None), self.mailbox("sent")
        self.filing = {"#k": {"mailboxIds": {self.sent: True}, "keywords/$draft": None}}

    def send(self, **arguments: Any) -> Any:
        return self.submit(self.draft_id, onSuccessUpdateEmail=self.filing, **arguments)[0]

    def test_draft_submitted_by_two_clients_at_once_is_sent_only_once(self) -> None:
        for filing in (self.filing, {"#k": {"keywords/$draft": None}}):
            self.filing, self.draft_id, before = filing, self.make_draft(bcc=None), len(self.queue())
            self.interfere(self.store.submissions, "submit", lambda: succeed(self.send()))
            self.assertEqual((self.send()["notCreated"]["k"]["type"], len(self.queue())), ("alreadyExists", before + 1))

    def test_draft_is_sent_only_once_if_two_clients_submit_it_concurrently(self) -> None:
        def send() -> Any:
            return self.submit(self.draft_id, onSuccessDestroyEmail=["#k"])[0]

        self.interfere(self.store.submissions, "submit", lambda: succeed(send()))
        self.assertEqual((send()["notCreated"]["k"]["properties"], len(self.queue())), (["emailId"], 1))

    def test_jmap_files_a_submitted_email_in_the_sent_mailbox_despite_a_concurrent_expunge(self) -> None:
        self.set(update={self.draft_id: {f"mailboxIds/{self.sent}": True}})
        sent = self.find("Sent")
        self.interfere(self.store.submissions, "submit", lambda: self.store.messages.remove(sent, [1], OTHER_CLIENT))
        self.send()
        self.assertEqual((self.show(self.draft_id)["mailboxIds"], len(self.queue())), ({self.sent: True}, 1))

    def test_jmap_email_can_be_resubmitted_after_its_submission_is_cancelled(self) -> None:
        self.set("EmailSubmission", update={self.send()["created"]["k"]["id"]: {"undoStatus": "canceled"}})
        self.send()
        self.send(x_envelope={"mailFrom": {"email": ANN}, "rcptTo": [{"email": "other@example.net"}]})
        self.assertEqual(len(self.queue()), 2)
