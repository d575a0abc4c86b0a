"""JMAP: a team gets its copy in the transaction that sends a message, and the copy shows the outcome."""

from typing import Any

from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase
from tests.unit.servers.jmap.submission.sending_case import HIDDEN, TO, SendingTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB


class TeamCopyTests(SharedAccountTestCase, SendingTestCase):
    """Ann sends a message to two recipients, with a copy for the mailbox that Bob shares."""

    rights = "lrsi"

    def setUp(self) -> None:
        super().setUp()
        [plans] = self.call_as_sharee("Mailbox/get")["list"]
        self.target = f"{self.bob}.{plans['id']}"
        self.email_id = self.make_draft(keywords={"$draft": True, "private": True})

    def make_envelope(self, **parameters: str | None) -> dict[str, Any]:
        sender = {"email": ANN, "parameters": {"X-COPY-TO": self.target, **parameters}}
        return {"mailFrom": sender, "rcptTo": [{"email": TO}, {"email": HIDDEN}]}

    def send(self, **parameters: str | None) -> str:
        """Submit the message, and return the id of the submission."""
        answer, _ = self.submit(
            self.email_id,
            x_envelope=self.make_envelope(**parameters),
            onSuccessUpdateEmail={"#k": {"keywords/$draft": None}},
        )
        return str(answer["created"]["k"]["id"])

    def cancel(self, id: str) -> None:
        self.assertIn(id, self.method("EmailSubmission/set", update={id: {"undoStatus": "canceled"}})["updated"])

    def claim(self) -> int:
        """Return the id of the message for the next recipient."""
        self.store.sql("UPDATE outbox SET next_at = now()")
        [mail] = self.successResultOf(self.store.outbox.claim(1, 60.0))
        return int(mail.id)

    def accept_one(self) -> None:
        self.successResultOf(self.store.outbox.record_sent([self.claim()]))

    def refuse_one(self) -> None:
        self.successResultOf(self.store.outbox.give_up(self.claim(), "550 unknown"))

    def list_copies(self) -> list[set[str]]:
        """Return the keywords of each copy."""
        found = self.call_as_sharee("Email/get", ids=[self.email_id], properties=["keywords"])["list"]
        return [set(email["keywords"]) for email in found]

    def check_sent_without_copy(self) -> None:
        id = self.send()
        self.assertIsNone(self.submission(id)["envelope"]["mailFrom"]["parameters"])
        self.assertEqual((len(self.queue()), self.list_copies()), (2, []))
        self.assertNotIn("$draft", self.email(self.email_id, "keywords")["keywords"])

    def move_copy_aside(self, rights: str) -> None:
        """Give the copy another UID, as a colleague's move does, and change Ann's rights."""
        plans = self.successResultOf(self.store.mailboxes.find(self.ids[BOB], "Plans"))
        self.successResultOf(self.store.messages.copy(plans.id, [3], plans.id))
        self.share(rights)

    def test_copy_exists_at_once_without_the_keywords_of_its_author(self) -> None:
        id = self.send()
        self.assertEqual(self.list_copies(), [{"$seen"}])
        self.assertEqual(self.submission(id)["envelope"]["mailFrom"]["parameters"], {"X-COPY-TO": self.target})

    def test_accepted_message_is_no_longer_scheduled(self) -> None:
        self.send(HOLDFOR="3600")
        self.assertEqual(self.list_copies(), [{"$seen", "$scheduled"}])
        self.accept_one()
        self.assertEqual(self.list_copies(), [{"$seen"}])

    def test_refused_recipient_marks_the_copy_also_if_another_is_accepted_later(self) -> None:
        self.send()
        self.refuse_one()
        self.accept_one()
        self.assertEqual(self.list_copies(), [{"$seen", "$undelivered"}])

    def test_delay_by_the_relay_is_no_failure(self) -> None:
        self.send()
        self.store.sql("UPDATE outbox SET error = '451 try later'")
        self.assertEqual(self.list_copies(), [{"$seen"}])

    def test_second_attempt_that_succeeds_removes_the_mark(self) -> None:
        self.send()
        self.refuse_one()
        self.store.sql("UPDATE outbox SET failed_at = NULL, leased_until = NULL")
        self.accept_one()
        self.accept_one()
        self.assertEqual(self.list_copies(), [{"$seen"}])

    def test_cancelling_removes_the_copy_and_sending_again_makes_one(self) -> None:
        self.cancel(self.send(HOLDFOR="3600"))
        self.assertEqual(self.list_copies(), [])
        self.send()
        self.assertEqual(self.list_copies(), [{"$seen"}])

    def test_cancelling_removes_a_colleagues_copy_with_the_right_to_delete(self) -> None:
        id = self.send(HOLDFOR="3600")
        self.move_copy_aside("lrsite")
        self.cancel(id)
        self.assertEqual(self.list_copies(), [])

    def test_cancelling_only_marks_a_colleagues_copy_without_the_right_to_delete(self) -> None:
        id = self.send(HOLDFOR="3600")
        self.move_copy_aside("lrswi")
        self.cancel(id)
        self.assertEqual(self.list_copies(), [{"$seen", "$undelivered"}])

    def test_cancelled_repetition_leaves_the_copy_of_the_first_sending(self) -> None:
        self.share("lrswite")
        self.send()
        self.cancel(self.submit(self.email_id, x_envelope=self.make_envelope(HOLDFOR="60"))[0]["created"]["k"]["id"])
        self.assertEqual(self.list_copies(), [{"$seen"}])

    def test_message_leaves_without_a_copy_if_the_user_may_not_add_messages(self) -> None:
        self.share("lrsw")
        self.check_sent_without_copy()

    def test_message_leaves_without_a_copy_for_a_mailbox_that_is_not_shared(self) -> None:
        self.target = f"{self.bob}.F{self.successResultOf(self.store.mailboxes.find(self.ids[BOB], 'INBOX')).id}"
        self.check_sent_without_copy()

    def test_message_leaves_and_is_filed_without_a_copy_if_the_team_is_full(self) -> None:
        self.store.sql("INSERT INTO quotas (account_id, messages_max) VALUES (%s, 3)", [self.ids[BOB]])
        self.check_sent_without_copy()

    def test_refused_submission_makes_no_copy(self) -> None:
        self.refused(self.email_id, x_envelope={**self.make_envelope(), "rcptTo": [{"email": "nobody"}]})
        self.assertEqual(self.list_copies(), [])

    def test_malformed_parameter_is_refused(self) -> None:
        self.target = "F5"
        self.assertEqual(self.refused(self.email_id, x_envelope=self.make_envelope())["properties"], ["envelope"])
