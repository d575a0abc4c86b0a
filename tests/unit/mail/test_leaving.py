"""What happens to the mail of a person who has left."""

from sora.aio import start
from sora.core.errors import ListWithoutMembers, NoSuchAccount, SoraError
from sora.mail.delivery.delivery_tracer import DeliveryTracer
from sora.mail.delivery.recipient_admission import RecipientAdmission
from sora.mail.delivery.recipient_lookup import resolve_recipients
from sora.mail.leaving import let_account_leave
from sora.storage.interfaces.accounts import AccountChangeScope, AccountStatus
from sora.storage.interfaces.deliveries import DeliveryQuery
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import NewMailbox
from sora.storage.interfaces.outbox import OutgoingReason
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.mail.delivery.forwarding_case import BOB, EVE, INFO, TEAM, ForwardingCase
from tests.unit.mail.filtering.filing_case import ANN


class LeaverMailTests(ForwardingCase):
    def leave(self, address: str = ANN, **options: bool) -> None:
        row = self.successResultOf(self.store.accounts.read_account(address))
        scope = AccountChangeScope(account=row.id)
        self.successResultOf(self.store.change_accounts(lambda store: let_account_leave(store, row, **options), scope))

    def test_private_forward_and_redirect_stay_dead_after_the_return(self) -> None:
        self.forward(ANN, EVE, keep_copy=True)
        self.script(f'require "copy"; redirect :copy "{EVE}";')
        self.leave()
        self.successResultOf(self.store.accounts.set_status(self.owner, AccountStatus.ACTIVE))
        self.send()
        self.assertEqual((self.count(ANN), self.list_queued()), ([1], []))

    def test_forward_keeps_only_its_targets_on_this_server(self) -> None:
        self.forward(ANN, EVE, BOB)
        self.leave()
        forward = self.successResultOf(self.store.accounts.find_forward(self.owner))
        self.assertEqual([target.address for target in forward.targets], [BOB])

    def test_forward_to_an_account_of_another_organisation_ends_unless_it_names_the_successor(self) -> None:
        private = "ann@private.example"
        self.successResultOf(self.store.accounts.create(private, None, [NewMailbox("INBOX")]))
        for expected in ([BOB], [private, BOB]):
            self.forward(ANN, private, BOB)
            self.leave()
            forward = self.successResultOf(self.store.accounts.find_forward(self.owner))
            self.assertEqual([target.address for target in forward.targets], expected)

    def test_mail_stays_with_a_person_who_forwards_to_a_leaver_without_a_successor(self) -> None:
        self.forward(ANN, BOB)
        self.leave(BOB)
        self.send()
        self.assertEqual(self.count(ANN, BOB), [1, 0])

    def test_forward_keeps_a_group(self) -> None:
        group = "$crew@example.org"
        self.successResultOf(self.store.grants.create_group(group))
        crew = ForwardTarget(group, self.successResultOf(self.store.grants.read_group_id(group)))
        self.successResultOf(
            self.store.accounts.set_forward(self.owner, ForwardRow(targets=(ForwardTarget(EVE), crew)))
        )
        self.leave()
        forward = self.successResultOf(self.store.accounts.find_forward(self.owner))
        self.assertEqual([target.address for target in forward.targets], [group])

    def test_retired_script_that_was_activated_again_ends_at_the_next_leaving(self) -> None:
        self.script(f'redirect "{EVE}";', "mine (before leaving)")
        self.leave()
        [row] = self.successResultOf(self.store.scripts.list_script_rows(self.owner))
        self.assertFalse(row.active)

    def test_leavers_filter_pauses_until_the_return(self) -> None:
        self.script("discard;")
        self.leave()
        self.send()
        self.successResultOf(self.store.accounts.set_status(self.owner, AccountStatus.ACTIVE))
        self.send(b"Subject: later\r\n\r\n")
        self.assertEqual(self.count(ANN), [1])

    def test_only_a_reply_that_is_set_after_the_leaving_is_sent(self) -> None:
        letter = f"From: bob@example.net\r\nTo: {ANN}\r\nSubject: %d\r\n\r\n".encode()
        self.successResultOf(self.store.vacations.set_vacation(self.owner, VacationRow(text="On holiday.")))
        self.leave()
        self.send(letter % 1)
        self.assertEqual(self.list_queued(), [])
        self.successResultOf(self.store.vacations.set_vacation(self.owner, VacationRow(text="Ann has left.")))
        self.leave()
        self.send(letter % 2)
        self.assertEqual([mail.reason for mail in self.list_queued()], [OutgoingReason.VACATION])

    def test_successor_gets_the_leavers_own_mail_but_not_that_of_lists(self) -> None:
        self.forward(INFO, ANN, TEAM, is_list=True)
        self.forward(ANN, BOB, keep_copy=True)
        self.leave()
        self.send(to=INFO)
        self.assertEqual(self.count(ANN, BOB, TEAM), [0, 0, 1])
        self.send()
        self.assertEqual(self.count(ANN, BOB), [1, 1])

    def test_mail_follows_a_chain_of_successors(self) -> None:
        for leaver, successor in ((ANN, BOB), (BOB, TEAM)):
            self.forward(leaver, successor)
            self.leave(leaver)
        self.send()
        self.assertEqual(self.count(TEAM), [1])

    def test_list_of_leavers_is_refused_at_the_door_and_at_delivery(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        self.leave()
        self.assertIsInstance(self.send(to=INFO), ListWithoutMembers)
        self.failureResultOf(
            start(RecipientAdmission(self.store.accounts).check_recipient(INFO, 0)), ListWithoutMembers
        )

    def test_full_leaver_causes_no_bounce_if_the_successor_has_the_message(self) -> None:
        self.forward(ANN, BOB, keep_copy=True)
        self.leave()
        self.limit(ANN)
        self.assertNotIsInstance(self.send(), SoraError)
        self.assertEqual(self.count(ANN, BOB), [0, 1])

    def test_trace_names_no_filing_for_a_full_leaver(self) -> None:
        self.build(after='require "fileinto"; fileinto "INBOX";')
        self.forward(ANN, BOB, keep_copy=True)
        self.leave()
        self.limit(ANN)
        self.deliverer._tracer = DeliveryTracer(self.store.deliveries, self.clock)
        self.send()
        self.clock.advance(1)
        [traced] = self.successResultOf(self.store.deliveries.list_deliveries(DeliveryQuery(recipient=ANN), limit=10))
        self.assertEqual(traced.delivery.reasons, ("forwarded",))

    def test_refusal_holds_despite_a_catch_all(self) -> None:
        self.successResultOf(self.store.accounts.add_alias(self.ids[BOB], "*@example.org"))
        self.leave(refuses_mail=True)
        (outcome,) = self.run_now(resolve_recipients(self.store.accounts, [ANN]))
        self.assertIsInstance(outcome, NoSuchAccount)
        self.failureResultOf(start(RecipientAdmission(self.store.accounts).check_recipient(ANN, 0)), NoSuchAccount)
