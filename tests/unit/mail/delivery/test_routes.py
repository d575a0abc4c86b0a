"""Tests of messages that reach an account by several routes: only its own stored copy excuses a delivery."""

from collections import Counter
from itertools import count, permutations

from twisted.internet.defer import Deferred

from sora.config.sharing import SharedMailboxesSection
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.mail.delivery.member_copies import MemberCourier
from sora.storage.interfaces.model import NewMailbox
from tests.unit.mail.delivery.forwarding_case import BOB, EVE, INFO, TEAM, ForwardingCase
from tests.unit.mail.filtering.filing_case import ANN

MINUTES = '"Other Users/b/Minutes"'
REQUIRE = 'require ["fileinto", "copy", "envelope", "subaddress", "reject", "vacation", "fcc", "editheader"];'

ALIAS = "alias@example.org"
BY_INFO = f'envelope "to" "{INFO}"'


class RouteCase(ForwardingCase):
    """Everybody may file into Bob's mailbox Minutes."""

    sharing = SharedMailboxesSection(enabled=True)

    def setUp(self) -> None:
        super().setUp()
        self.numbers = count()
        self.share_mailbox("Minutes")

    def share_mailbox(self, name: str) -> None:
        mailbox = self.successResultOf(self.store.mailboxes.create(self.ids[BOB], NewMailbox(name))).id
        for address in self.ids.keys() - {BOB}:
            self.successResultOf(
                self.store.grants.change_rights(
                    mailbox, address, RightsEdit.REPLACE, parse_rights("lp"), negative=False
                )
            )

    def set_filter(self, address: str, text: str) -> None:
        scripts, account = self.store.scripts, self.ids[address]
        self.successResultOf(scripts.store_script(account, "mine", f"{REQUIRE} {text}".encode(), count_max=10))
        self.successResultOf(scripts.activate(account, "mine"))

    def make_letter(self) -> bytes:
        return f"From: eve@example.net\r\nTo: {ANN}\r\nMessage-ID: <{next(self.numbers)}@x>\r\n\r\ntext\r\n".encode()

    def count_copies(self) -> dict[str, int]:
        """Return the numbers of messages, by names such as `b/Minutes`."""
        return {
            f"{address.partition('@')[0]}/{row.name}": row.messages
            for address, account in self.ids.items()
            for row in self.successResultOf(self.store.mailboxes.read_listing(account)).mailboxes
            if row.messages
        }

    def assert_each_order_stores(self, recipients: list[str], expected: dict[str, int]) -> None:
        """Send new letters: jointly and apart, in each order, and each twice. Compare what each one adds."""
        for order in permutations(recipients):
            for transactions in ([order], [[one] for one in order]):
                letter, before = self.make_letter(), Counter(self.count_copies())
                for addresses in transactions * 2:
                    self.deliver(*addresses, raw=letter)
                self.assertEqual(Counter(self.count_copies()) - before, expected, transactions)

    def send_queued_copies(self, letter: bytes) -> None:
        courier = MemberCourier(self.deliverer, self.store.accounts, None)
        for queued in sorted(self.list_queued(), key=lambda one: one.id):
            if queued.member_copy is not None:
                self.successResultOf(Deferred.fromCoroutine(courier.send_copy(queued.member_copy, letter)))


class SharedMailboxTests(RouteCase):
    def test_members_copy_in_a_shared_mailbox_excuses_no_delivery_to_its_owner(self) -> None:
        self.forward(INFO, ANN, BOB, is_list=True)
        self.set_filter(ANN, f"fileinto :copy {MINUTES};")
        self.deliver(INFO, raw=self.make_letter())
        self.assertEqual(self.count_copies(), {"a/INBOX": 1, "b/INBOX": 1, "b/Minutes": 1})

    def test_owners_copy_excuses_no_delivery_to_a_member_who_files_into_his_mailbox(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        self.set_filter(ANN, f"fileinto :copy {MINUTES};")
        self.deliver(BOB, INFO, raw=self.make_letter())
        self.assertEqual(self.count_copies(), {"a/INBOX": 1, "b/INBOX": 1, "b/Minutes": 1})

    def test_copy_in_a_shared_mailbox_does_not_stand_for_the_members_own(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        self.forward(TEAM, ANN, is_list=True)
        self.set_filter(ANN, f"fileinto :copy {MINUTES}; if {BY_INFO} {{ discard; }}")
        for other in (ANN, TEAM):
            self.assert_each_order_stores([INFO, other], {"a/INBOX": 1, "b/Minutes": 1})

    def test_filing_for_one_list_excuses_neither_another_shared_mailbox_nor_a_redirect(self) -> None:
        self.share_mailbox("Plans")
        self.forward(INFO, ANN, is_list=True)
        self.forward(TEAM, ANN, is_list=True)
        other = f'fileinto "Other Users/b/Plans"; redirect "{EVE}";'
        self.set_filter(ANN, f"if {BY_INFO} {{ fileinto {MINUTES}; }} else {{ {other} }}")
        self.assert_each_order_stores([INFO, TEAM], {"b/Minutes": 1, "b/Plans": 1})
        self.assertEqual(len(self.list_queued()), 4)

    def test_two_lists_file_once_into_a_shared_mailbox_also_if_retries_are_not_recognised(self) -> None:
        self.build(duplicate_window=0)
        self.forward(INFO, ANN, is_list=True)
        self.forward(TEAM, ANN, is_list=True)
        self.set_filter(ANN, f'fileinto {MINUTES}; redirect "{EVE}";')
        for sent in (1, 2):
            self.deliver(INFO, TEAM, raw=b"Subject: the same\r\n\r\n")
            self.assertEqual((self.count_copies(), len(self.list_queued())), ({"b/Minutes": sent}, sent))

    def test_lists_filter_files_into_a_shared_mailbox_and_the_list_keeps_nothing(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        for rule in (f"fileinto :copy {MINUTES};", f"fileinto {MINUTES};", f"keep; fileinto {MINUTES};"):
            self.set_filter(INFO, rule)
            self.assert_each_order_stores([INFO], {"a/INBOX": 1, "b/Minutes": 1})


class DiscardTests(RouteCase):
    def setUp(self) -> None:
        super().setUp()
        self.forward(INFO, ANN, is_list=True)
        self.forward(TEAM, ANN, is_list=True)
        self.set_filter(ANN, f"if {BY_INFO} {{ discard; }}")

    def test_discarded_or_refused_list_excuses_no_other_route(self) -> None:
        for action in ("discard;", 'reject "No";', 'vacation :fcc "Other Users/b/Minutes" "Away"; discard;'):
            self.set_filter(ANN, f"if {BY_INFO} {{ {action} }}")
            for other in (TEAM, ANN, ALIAS):
                before = len(self.inbox(ANN))
                for order in permutations([INFO, other]):
                    self.deliver(*order, raw=self.make_letter())
                self.assertEqual(len(self.inbox(ANN)) - before, 2, (action, other))

    def test_discarded_alias_excuses_no_list(self) -> None:
        self.set_filter(ANN, f'if envelope "to" "{ALIAS}" {{ discard; }}')
        self.assert_each_order_stores([ALIAS, INFO], {"a/INBOX": 1})

    def test_forwarding_account_gets_and_forwards_its_own_mail_beside_a_discarded_list(self) -> None:
        self.forward(ANN, BOB, keep_copy=True)
        self.assert_each_order_stores([INFO, ANN], {"a/INBOX": 1, "b/INBOX": 1})

    def test_nested_list_is_expanded_for_each_recipient_that_leads_to_it(self) -> None:
        self.forward(INFO, TEAM, is_list=True)
        self.forward(BOB, TEAM)
        self.forward(TEAM, ANN, is_list=True, keep_copy=True)
        self.set_filter(ANN, f'if envelope "to" "{BOB}" {{ discard; }}')
        self.assert_each_order_stores([INFO, BOB], {"a/INBOX": 1, "team/INBOX": 1})

    def test_member_whom_one_list_reaches_by_two_addresses_is_asked_for_each(self) -> None:
        self.forward(TEAM, ALIAS, is_list=True)
        self.forward(INFO, TEAM, ANN, is_list=True)
        for address in (ALIAS, ANN, EVE):
            self.set_filter(ANN, f'if envelope "to" "{address}" {{ discard; }}')
            self.assert_each_order_stores([INFO], {"a/INBOX": 1})

    def test_full_forward_passes_a_second_route_on_while_its_own_copy_waits(self) -> None:
        self.forward(INFO, BOB, is_list=True)
        self.forward(TEAM, BOB, is_list=True)
        self.forward(BOB, ANN, keep_copy=True)
        self.limit(BOB)
        self.assert_each_order_stores([INFO, TEAM], {"a/INBOX": 1})

    def test_queued_copy_that_is_discarded_excuses_no_other_one(self) -> None:
        self.set_filter(ANN, "keep;")
        self.limit(ANN)
        self.deliver(INFO, TEAM, raw=(letter := self.make_letter()))
        self.set_filter(ANN, f"if {BY_INFO} {{ discard; }}")
        self.limit(ANN, None)
        self.send_queued_copies(letter)
        self.assertEqual(self.count_copies(), {"a/INBOX": 1})


class RetryTests(RouteCase):
    def test_queued_copy_is_recognised_after_days_and_a_rename_wherever_it_was_filed(self) -> None:
        self.forward(INFO, ANN, is_list=True)
        self.limit(ANN)
        self.deliver(INFO, raw=(letter := self.make_letter()))
        self.set_filter(ANN, f"fileinto {MINUTES};")
        self.limit(ANN, None)
        self.send_queued_copies(letter)
        for rename in (lambda: None, lambda: self.rename_account(ANN, "anne@example.org")):
            rename()
            self.clock.advance(2 * 86_400)
            self.send_queued_copies(letter)
            self.assertEqual(self.count_copies(), {"b/Minutes": 1})

    def test_forward_sends_a_message_outside_once_whichever_address_it_came_for(self) -> None:
        self.forward(ANN, EVE)
        self.deliver(ANN, ALIAS, raw=(letter := self.make_letter()))
        self.deliver(ALIAS, raw=letter)
        self.assertEqual([one.recipient for one in self.list_queued()], [EVE])
