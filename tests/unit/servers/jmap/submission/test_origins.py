"""JMAP: the Email that a message answers or forwards is marked in the transaction that records the sending."""

from typing import Any

from sora.core import limits
from tests.unit.servers.jmap.sharing_case import SharedAccountTestCase
from tests.unit.servers.jmap.submission.sending_case import HIDDEN, TO, SendingTestCase
from tests.unit.servers.user_api.user_api_case import ANN


class OriginTests(SharedAccountTestCase, SendingTestCase):
    """Ann answers her own mail, and mail in the mailbox that Bob shares."""

    rights = "lrsw"

    def setUp(self) -> None:
        super().setUp()
        self.own = f"{self.account_id}.{self.store_email()}"
        self.shared = f"{self.bob}.{self.call_as_sharee('Email/query')['ids'][0]}"

    def make_envelope(self, parameters: dict[str, str | None]) -> dict[str, Any]:
        return {"mailFrom": {"email": ANN, "parameters": parameters}, "rcptTo": [{"email": TO}, {"email": HIDDEN}]}

    def send(self, origin: str, parameter: str = "X-ANSWERS") -> str:
        """Submit a message for two recipients, and return the id of the submission."""
        return str(self.submit(x_envelope=self.make_envelope({parameter: origin}))[0]["created"]["k"]["id"])

    def accept_one(self) -> None:
        """Let the relay accept the message for one recipient."""
        [mail] = self.successResultOf(self.store.outbox.claim(1, 60.0))
        self.successResultOf(self.store.outbox.record_sent([mail.id]))

    def list_keywords(self, origin: str) -> set[str]:
        account, _, email = origin.partition(".")
        return set(self.email(email, "keywords", accountId=account)["keywords"])

    def update_own(self, patch: dict[str, Any]) -> None:
        id = self.own.partition(".")[2]
        self.assertIn(id, self.set(update={id: patch})["updated"])

    def test_session_announces_the_parameters(self) -> None:
        capabilities = self.session()["accounts"][self.account_id]["accountCapabilities"]
        extensions = capabilities["urn:ietf:params:jmap:submission"]["submissionExtensions"]
        self.assertEqual((extensions["X-ANSWERS"], extensions["X-FORWARDS"]), ([], []))

    def test_answered_email_is_marked_only_when_the_relay_has_accepted_the_answer(self) -> None:
        self.send(self.own)
        self.assertEqual(self.list_keywords(self.own), set())
        self.accept_one()
        self.assertEqual(self.list_keywords(self.own), {"$answered"})

    def test_forwarded_email_of_a_shared_mailbox_is_marked(self) -> None:
        self.send(self.shared, "x-forwards")
        self.accept_one()
        self.assertEqual((self.list_keywords(self.shared), self.list_keywords(self.own)), ({"$forwarded"}, set()))

    def test_cancelled_and_refused_answers_mark_nothing(self) -> None:
        self.method("EmailSubmission/set", update={self.send(self.own): {"undoStatus": "canceled"}})
        self.send(self.own)
        for mail in self.successResultOf(self.store.outbox.claim(9, 60.0)):
            self.successResultOf(self.store.outbox.give_up(mail.id, "550 unknown"))
        self.assertEqual(self.list_keywords(self.own), set())

    def test_answer_marks_if_only_its_second_recipient_is_accepted(self) -> None:
        self.send(self.own)
        [mail] = self.successResultOf(self.store.outbox.claim(1, 60.0))
        self.successResultOf(self.store.outbox.give_up(mail.id, "550 unknown"))
        self.accept_one()
        self.assertEqual(self.list_keywords(self.own), {"$answered"})

    def test_second_recipient_does_not_restore_a_mark_that_the_user_has_removed(self) -> None:
        self.send(self.own)
        self.accept_one()
        self.update_own({"keywords/$answered": None})
        self.accept_one()
        self.assertEqual(self.list_keywords(self.own), set())

    def test_email_that_was_moved_and_copied_meanwhile_is_marked_in_each_mailbox(self) -> None:
        self.send(self.own)
        made = self.set("Mailbox", create={"1": {"name": "One"}, "2": {"name": "Two"}})["created"]
        self.update_own({"mailboxIds": {mailbox["id"]: True for mailbox in made.values()}})
        self.accept_one()
        self.assertEqual(self.store.sql("SELECT count(*) FROM messages WHERE flags & 2 = 2"), [(2,)])

    def test_email_is_marked_if_its_body_has_another_id_as_after_a_move_to_another_cell(self) -> None:
        self.send(self.own)
        self.store.sql("UPDATE submissions SET origin_body = origin_body + 1")
        self.accept_one()
        self.assertEqual(self.list_keywords(self.own), {"$answered"})

    def test_sender_who_has_lost_the_right_to_set_flags_marks_nothing(self) -> None:
        self.send(self.shared)
        self.share("lrs")
        self.accept_one()
        self.assertEqual(self.list_keywords(self.shared), set())

    def test_answer_to_an_email_that_the_sender_cannot_reach_leaves_and_marks_nothing(self) -> None:
        [(private,)] = self.store.sql("SELECT min(email_id) FROM messages")
        for origin in (f"{self.bob}.M{private}", f"{self.account_id}.M{private}", "A999.M1", f"{self.bob}.M999999"):
            self.send(origin)
            self.accept_one()
            self.accept_one()
        self.assertEqual(self.queue(), [])
        self.assertEqual(self.store.sql("SELECT FROM messages WHERE flags & 2 = 2"), [])

    def test_sending_is_recorded_although_the_email_has_no_room_for_the_keyword(self) -> None:
        self.update_own({"keywords": {f"k{number}": True for number in range(limits.KEYWORDS_PER_MESSAGE_MAX)}})
        self.send(self.own, "X-FORWARDS")
        self.accept_one()
        self.assertEqual(len(self.queue()), 1)
        self.assertNotIn("$forwarded", self.list_keywords(self.own))

    def test_malformed_or_contradictory_parameters_are_refused(self) -> None:
        for parameters in ({"X-ANSWERS": "M5"}, {"X-FORWARDS": None}, {"X-ANSWERS": self.own, "X-FORWARDS": self.own}):
            self.assertEqual(self.refused(x_envelope=self.make_envelope(parameters))["properties"], ["envelope"])
