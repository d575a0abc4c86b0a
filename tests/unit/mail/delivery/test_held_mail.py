"""An account on hold keeps the mail that it accepts without storing it, and its user does not notice."""

from tests.unit.mail.delivery.forwarding_case import BOB, ForwardingCase
from tests.unit.mail.filtering.filing_case import ANN, MAIL


class HeldMailTests(ForwardingCase):
    def setUp(self) -> None:
        super().setUp()
        self.successResultOf(self.store.recoveries.set_hold(self.owner, "case 1"))

    def list_kept(self) -> list[tuple[str, int]]:
        losses = self.successResultOf(self.store.recoveries.count_by_mailbox(self.owner))
        return [(lost.name, lost.messages) for lost in losses]

    def test_discarded_mail_is_kept_once_although_the_account_is_full_and_is_not_shown_to_the_user(self) -> None:
        self.script("discard;")
        self.limit(ANN)
        for raw in (MAIL, MAIL, MAIL + b"more\r\n"):
            self.send(raw)
        self.assertEqual((self.list_kept(), self.counts()), ([("Not stored", 2)], {}))
        shown = self.store.deleted_mail.list_source_mailboxes(self.owner, grace=86_400.0)
        self.assertEqual(self.successResultOf(shown), [])

    def test_forward_without_a_copy_is_kept(self) -> None:
        self.forward(ANN, BOB)
        self.send()
        self.assertEqual((self.list_kept(), self.count(ANN, BOB)), ([("Not stored", 1)], [0, 1]))

    def test_original_of_a_message_that_a_script_changes_is_kept(self) -> None:
        self.script('require "editheader"; deleteheader "Subject";')
        self.send()
        self.assertEqual((self.list_kept(), self.counts()), ([("Not stored", 1)], {"INBOX": 1}))

    def test_stored_and_rejected_mail_is_not_kept(self) -> None:
        self.send()
        self.make_mailbox("Work")
        self.script('require "fileinto"; fileinto "Work";')
        self.send(MAIL + b"filed\r\n")
        self.script('require "ereject"; ereject "no";')
        self.send(MAIL + b"rejected\r\n")
        self.assertEqual((self.list_kept(), self.counts()), ([], {"INBOX": 1, "Work": 1}))

    def test_kept_message_is_no_earlier_delivery(self) -> None:
        self.script("discard;")
        self.send()
        self.script("keep;")
        self.send()
        self.assertEqual(self.counts(), {"INBOX": 1})

    def test_nothing_is_kept_after_the_hold(self) -> None:
        self.script("discard;")
        self.send()
        self.successResultOf(self.store.recoveries.set_hold(self.owner, None))
        self.send(MAIL + b"later\r\n")
        self.assertEqual(self.list_kept(), [("Not stored", 1)])

    def test_collector_removes_kept_mail_only_after_the_hold(self) -> None:
        self.script("discard;")
        self.send()
        for reason, expected in (("case 1", [("Not stored", 1)]), (None, [])):
            self.successResultOf(self.store.recoveries.set_hold(self.owner, reason))
            self.successResultOf(self.store.bodies.collect_garbage(grace=86_400.0, generation=0.0, limit=100))
            self.assertEqual(self.list_kept(), expected)
