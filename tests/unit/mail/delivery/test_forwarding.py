"""Tests of forwards and lists at delivery, and of sending as a list."""

from typing import Any

from twisted.internet.defer import fail

from sora.core.errors import AccountMoved, DirectoryUnavailable, OverQuota, Rejected, SoraError
from sora.core.quota import QuotaLimits
from sora.mail.address_directory import AddressDirectory, find_own_addresses
from sora.mail.delivery.forwarding import ForwardingServices
from sora.mail.delivery.forwards import ForwardRules
from sora.mail.filing_decision import HandledWithoutFiling
from sora.mail.filtering.redirects import RedirectRules
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.vacations import VacationRow
from tests.unit.mail.filtering.test_filing import ANN, FilingCase

BOB, INFO, TEAM, EVE = "b@example.org", "info@example.org", "team@example.org", "Eve@example.net"
MAIL = b"From: bob@example.net\r\nTo: info@example.org\r\nSubject: Lunch?\r\n\r\ntext\r\n"


class ForwardingTests(FilingCase):
    rules = ForwardRules()

    def setUp(self) -> None:
        super().setUp()
        self.ids = {ANN: self.owner} | {address: self.account(address) for address in (BOB, INFO, TEAM)}

    def make(self, **options: Any) -> None:
        store = self.store
        services = ForwardingServices(store.accounts, store.outbox, RedirectRules(store.scripts), self.rules)
        super().make(forwarding=services, **options)

    def forward(self, address: str, *targets: str, **options: bool) -> None:
        row = ForwardRow(targets=tuple(ForwardTarget(one, self.ids.get(one)) for one in targets), **options)
        self.successResultOf(self.store.accounts.set_forward(self.ids[address], row))

    def limit(self, address: str, octets: int | None = 1) -> None:
        self.successResultOf(self.store.quotas.set_limits(self.ids[address], QuotaLimits(storage=octets)))

    def count(self, *addresses: str) -> list[int]:
        return [len(self.inbox(address)) for address in addresses]

    def list_queued(self) -> list[Any]:
        return list(self.successResultOf(self.store.outbox.list_messages()))

    def test_member_of_nested_mailing_lists_gets_only_one_copy(self) -> None:
        self.forward(TEAM, ANN, BOB, EVE)
        self.forward(INFO, ANN, TEAM, EVE)
        for _ in range(2):
            self.assertIsInstance(self.deliver(INFO, ANN, raw=MAIL)[0], HandledWithoutFiling)
        self.deliver(BOB, raw=MAIL)
        self.assertEqual(self.count(ANN, BOB, INFO, TEAM), [1, 1, 0, 0])
        self.assertEqual([(one.sender, one.recipient) for one in self.list_queued()], [("sender@example.net", EVE)])

    def test_mailing_list_queues_a_large_message_for_a_member_who_is_over_quota(self) -> None:
        self.forward(INFO, BOB)
        self.limit(BOB)
        self.assertIsInstance(self.send(MAIL + b"x" * 2000, to=INFO), HandledWithoutFiling)
        (queued,) = self.list_queued()
        self.assertEqual(queued.recipient, BOB)
        self.assertIn(b"Lunch?", self.successResultOf(self.objects.get(queued.body.object_key)))

    def queue_copy(self, address: str, member: str) -> bytes:
        """Return the copy that a list queues for a full member, as the relay brings it back."""
        self.forward(address, member)
        self.limit(member)
        self.send(MAIL, to=address)
        self.limit(member, None)
        return b"Received: by relay\r\n" + bytes(self.list_queued()[-1].head) + MAIL

    def test_list_member_gets_no_second_copy_of_a_message_already_received_directly(self) -> None:
        copy = self.queue_copy(INFO, BOB)
        self.send(MAIL, to=BOB)
        self.assertIsInstance(self.send(copy, to=BOB), HandledWithoutFiling)
        self.assertEqual(self.count(BOB), [1])
        self.send(copy + b"other text\r\n", to=BOB)
        self.assertEqual(self.count(BOB), [2])

    def test_member_of_two_mailing_lists_gets_one_copy_of_a_message_sent_to_both(self) -> None:
        for copy in [self.queue_copy(address, BOB) for address in (INFO, TEAM)]:
            self.send(copy, to=BOB)
        self.assertEqual(self.count(BOB), [1])

    def forge_copy(self, member: str, fields: bytes) -> None:
        """Send the message as another recipient can: behind fields of their own, before the member's copy arrives."""
        outcome = self.send(b"%bX-Sora-Member: 0 %b\r\n%b" % (fields, member.encode(), MAIL), to=member)
        self.assertNotIsInstance(outcome, Exception)

    def test_forged_copy_of_a_list_message_does_not_suppress_the_real_one_as_a_duplicate(self) -> None:
        copy = self.queue_copy(INFO, BOB)
        for fields in (b"Content-Type: image/gif\r\n", b"Received: x\n\n", b"X-Padding: x\r\n" * 600):
            self.forge_copy(BOB, fields)
        self.send(copy, to=BOB)
        self.assertEqual(self.count(BOB), [4])

    def test_forged_copy_does_not_suppress_the_delivery_of_the_real_mailing_list_message(self) -> None:
        copy = self.queue_copy(INFO, ANN)
        self.script('require "imap4flags"; if exists "x-a" { discard; } if exists "x-b" { addflag "\\\\Seen"; }')
        for fields in (b"X-A: 1\r\n", b"X-B: 1\r\n"):
            self.forge_copy(ANN, fields)
        self.send(copy, to=ANN)
        self.assertEqual(self.count(ANN), [2])

    def test_mailing_list_forwards_a_genuine_message_even_if_a_forged_copy_arrived_first(self) -> None:
        self.forward(TEAM, EVE)
        for fields in (b"Subject: other\r\n", b"X-Sora-Loop: 9\r\n", b"X-Spam-Flag: YES\r\n"):
            self.forge_copy(TEAM, fields)
        self.forge_copy(TEAM, b"Received: by relay\r\n")
        self.assertEqual(len(self.list_queued()), 2)

    def test_forged_list_member_header_does_not_stop_delivery_to_any_member(self) -> None:
        self.forward(INFO, ANN, BOB)
        self.deliver(INFO, BOB, raw=b"X-Sora-Member: 999 %b\r\n%b" % (BOB.encode(), MAIL))
        self.assertEqual(self.count(ANN, BOB), [1, 1])

    def test_forged_list_member_header_does_not_stop_delivery_of_a_redirected_message(self) -> None:
        self.script(f'redirect "{BOB}";')
        raw = b"Received: by mx\r\nX-Sora-Member: 999 %b\r\n%b" % (BOB.encode(), MAIL)
        self.send(raw, to=ANN)
        self.send(bytes(self.list_queued()[0].head) + raw, to=BOB)
        self.assertEqual(self.count(BOB), [1])

    def test_mailing_list_forwards_a_message_only_once_if_it_arrives_twice(self) -> None:
        self.forward(TEAM, ANN, EVE)
        self.send(MAIL, to=TEAM)
        self.send(b"X-Sora-Member: %d %b\r\n" % (self.ids[TEAM], TEAM.encode()) + MAIL, to=TEAM)
        self.assertEqual((self.count(ANN, TEAM), len(self.list_queued())), ([1, 0], 1))

    def test_queued_list_mail_is_rejected_if_the_recipient_address_has_a_new_owner(self) -> None:
        copy = self.queue_copy(INFO, BOB)
        self.replace_account(BOB)
        self.assertIsInstance(self.send(copy, to=BOB), Rejected)
        self.send(copy, to=ANN)
        self.assertEqual(self.count(BOB, ANN), [0, 1])

    def replace_account(self, address: str) -> None:
        """Delete an account, and give its address to a new one."""
        self.successResultOf(self.store.accounts.set_status(self.ids[address], AccountStatus.DELETED))
        self.successResultOf(self.store.accounts.release_addresses([address]))
        self.ids[address] = self.account(address)

    def fail_lookups(self, address: str, error: SoraError) -> None:
        accounts, find = self.store.accounts, self.store.accounts.find_recipients
        self.patch(accounts, "find_cached_recipient", lambda _: None)
        self.patch(accounts, "find_recipients", lambda names: fail(error) if address in names else find(names))

    def test_mail_for_a_deleted_list_member_is_rejected_even_if_the_loop_header_is_forged(self) -> None:
        copy = self.queue_copy(INFO, BOB)
        self.replace_account(BOB)
        for field in (b'Received: for <"info+X-Sora-Loop: 1"@example.org>', b"X-Note: a\r\n X-Sora-Loop: 1"):
            self.assertIsInstance(self.send(field + b"\r\n" + copy, to=BOB), Rejected)

    def test_delivery_to_a_mailing_list_member_is_deferred_if_the_user_directory_is_down(self) -> None:
        copy = b"X-Sora-Member: 999 alias@example.org\r\n" + MAIL
        self.fail_lookups("alias@example.org", DirectoryUnavailable("away"))
        self.assertIsInstance(self.send(copy, to=BOB), DirectoryUnavailable)
        self.fail_lookups("alias@example.org", AccountMoved("another cell has it"))
        self.send(copy, to=BOB)
        self.assertEqual(self.count(BOB), [1])

    def test_mailing_list_queues_one_copy_even_if_a_member_from_another_cell_is_listed_twice(self) -> None:
        deleted = self.ids[BOB]
        self.replace_account(BOB)
        row = ForwardRow(targets=(ForwardTarget(BOB, deleted), ForwardTarget(BOB, self.ids[BOB])))
        self.successResultOf(self.store.accounts.set_forward(self.ids[INFO], row))
        self.fail_lookups(BOB, AccountMoved("another cell has it"))
        for _ in range(2):
            self.send(MAIL, to=INFO)
        field = b"X-Sora-Member: %d " % self.ids[BOB]
        self.assertEqual(sum(field in bytes(one.head) for one in self.list_queued()), 1)

    def test_mailing_list_creates_no_duplicates_when_delivery_is_retried_after_a_quota_error(self) -> None:
        self.rules = ForwardRules(has_relay=False)
        self.build(sends=False)
        self.forward(INFO, BOB, ANN)
        self.limit(BOB)
        self.assertIsInstance(self.send(MAIL, to=INFO), OverQuota)
        self.limit(BOB, None)
        self.send(MAIL, to=INFO)
        self.assertEqual(self.count(ANN, BOB, INFO), [1, 1, 0])

    def test_message_is_forwarded_only_once_if_its_delivery_is_retried_after_a_quota_error(self) -> None:
        self.forward(BOB, ANN, EVE, keep_copy=True)
        self.limit(BOB)
        self.assertIsInstance(self.send(MAIL, to=BOB), OverQuota)
        self.clock.advance(3 * 86_400)
        self.limit(BOB, None)
        self.send(MAIL, to=BOB)
        self.assertEqual((self.count(ANN, BOB), len(self.list_queued())), ([1, 1], 1))

    def test_spam_is_stored_locally_instead_of_being_forwarded_to_an_external_address(self) -> None:
        self.forward(INFO, ANN, EVE)
        self.send(b"X-Spam-Flag: YES\r\n" + MAIL, to=INFO)
        self.assertEqual((self.count(ANN, INFO), self.list_queued()), ([1, 1], []))

    def test_forwarded_message_that_loops_back_is_not_forwarded_again(self) -> None:
        self.forward(INFO, ANN, EVE)
        self.send(MAIL, sender="", to=INFO)
        (queued,) = self.list_queued()
        self.assertEqual(queued.sender, "")
        self.send(queued.head + MAIL, to=INFO)
        self.assertEqual((self.count(ANN, INFO), len(self.list_queued())), ([1, 1], 1))

    def test_forwarding_loop_between_two_accounts_loses_no_mail(self) -> None:
        self.forward(INFO, TEAM)
        self.forward(TEAM, INFO)
        self.deliver(INFO, TEAM, raw=MAIL)
        self.assertEqual(self.count(INFO, TEAM), [0, 1])

    def test_new_account_gets_no_mailing_list_mail_if_it_reuses_the_address_of_a_deleted_member(self) -> None:
        self.forward(INFO, BOB)
        self.replace_account(BOB)
        self.send(MAIL, to=INFO)
        self.assertEqual((self.count(BOB, INFO), self.list_queued()), ([0, 1], []))

    def test_mailing_list_still_delivers_to_other_members_if_one_member_rejects_the_mail(self) -> None:
        self.script('require "reject"; reject "no";')
        self.forward(INFO, ANN, BOB)
        self.assertIsInstance(self.send(MAIL, to=INFO), HandledWithoutFiling)
        self.assertEqual((self.count(ANN, BOB, INFO), self.list_queued()), ([0, 1, 0], []))

    def test_list_member_on_vacation_sends_no_vacation_reply_to_list_mail(self) -> None:
        self.successResultOf(self.store.vacations.set_vacation(self.owner, VacationRow(text="away")))
        self.forward(INFO, ANN, members_may_send=True)
        self.send(MAIL, to=INFO)
        self.assertEqual((self.count(ANN), self.list_queued()), ([1], []))

    def test_members_may_send_from_the_address_of_a_mailing_list_only_if_the_list_permits_it(self) -> None:
        self.forward(INFO, ANN, EVE, members_may_send=True)
        self.forward(TEAM, ANN)
        for member, expected in ((ANN, {INFO}), (BOB, set())):
            self.assertEqual(self.run_now(find_own_addresses(self.accounts, self.ids[member], [INFO, TEAM])), expected)
        directory = AddressDirectory(self.deliverer.resolve, self.accounts)
        self.assertEqual([self.run_now(directory.find_senders(one)) for one in (INFO, TEAM)], [f"{INFO},{ANN}", TEAM])

    def test_member_may_not_send_as_a_mailing_list_while_the_list_is_suspended(self) -> None:
        self.forward(INFO, ANN, members_may_send=True)
        self.successResultOf(self.store.accounts.set_status(self.ids[INFO], AccountStatus.SUSPENDED))
        self.assertEqual(self.run_now(find_own_addresses(self.accounts, self.ids[ANN], [INFO])), set())
        self.assertEqual(self.run_now(AddressDirectory(self.deliverer.resolve, self.accounts).find_senders(INFO)), INFO)
