"""Where the copies of one run go: once into each mailbox, and into INBOX if a shared mailbox is full."""

from sora.config.sharing import SharedMailboxesSection
from sora.core.errors import OverQuota
from sora.core.ids import AccountId
from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.model import NewMailbox
from tests.unit.mail.filtering.filing_case import ANN, MAIL, FilingCase

REQUIRE = 'require ["fileinto", "copy", "editheader", "imap4flags", "mailbox", "vacation", "fcc"];'
EVE, JOE = '"Other Users/eve/Orders"', '"Other Users/joe/Orders"'
EDIT = 'addheader "X-Sorted" "yes";'


class SingleCopyTests(FilingCase):
    def run_script(self, text: str) -> dict[str, int]:
        self.script(REQUIRE + text)
        self.send()
        self.assertIsNone(self.failure())
        return self.counts()

    def test_mailbox_gets_the_first_version_of_an_edited_message(self) -> None:
        self.assertEqual(self.run_script(f'fileinto "Club"; {EDIT} fileinto :create "Club";'), {"Club": 1})
        self.assertNotIn(b"X-Sorted", self.contents("Club")[0])

    def test_inbox_replaces_missing_mailboxes_once(self) -> None:
        self.assertEqual(self.run_script(f'fileinto "Gone"; {EDIT} fileinto "Lost"; {EDIT} keep;'), {"INBOX": 1})

    def test_copy_of_a_reply_is_no_copy_of_the_message(self) -> None:
        self.assertEqual(self.run_script('vacation :fcc "INBOX" "away";'), {"INBOX": 2})

    def test_copy_of_a_reply_stays_beside_the_message_if_its_mailbox_is_missing(self) -> None:
        self.assertEqual(self.run_script('vacation :fcc "Gone" "away"; fileinto "Lost";'), {"INBOX": 2})

    def test_edited_message_that_cannot_be_redirected_is_kept_once(self) -> None:
        self.build(sends=False)
        self.assertEqual(self.run_script(f'{EDIT} redirect :copy "c@example.com";'), {"INBOX": 1})
        self.assertIn(b"X-Sorted", self.contents("INBOX")[0])

    def test_each_address_gets_one_redirect_and_repeats_do_not_count_for_the_limit(self) -> None:
        self.build(duplicate_window=0, before='require "copy"; redirect :copy "c@bücher.example";')
        self.run_script(f'redirect "c@XN--bcher-kva.example"; {EDIT}' * 30 + 'redirect "C@example.com";')
        self.assertEqual([mail.recipient[0] for mail in self.queue()], ["c", "C"])

    def test_vacation_takes_an_own_address_with_a_name(self) -> None:
        self.script(REQUIRE + 'vacation :addresses "Ann Stone <old@example.com>" "away";')
        self.send(MAIL.replace(b"a@example.org", b"old@example.com"))
        self.assertEqual([mail.recipient for mail in self.queue()], ["bob@example.net"])


class SharedCopyTests(FilingCase):
    sharing = SharedMailboxesSection(enabled=True, seen_per_user=True)

    def setUp(self) -> None:
        super().setUp()
        self.eve, self.joe = owners = self.account("eve@example.org"), self.account("joe@example.org")
        for owner in owners:
            orders = self.successResultOf(self.store.mailboxes.create(owner, NewMailbox("Orders"))).id
            rights = parse_rights("lrswi")
            self.successResultOf(self.store.grants.change_rights(orders, ANN, RightsEdit.ADD, rights, negative=False))

    def limit(self, account: AccountId, storage: int | None = 1) -> None:
        self.successResultOf(self.store.quotas.update_limits(account, {"storage": storage}))

    def count(self, item: str = "messages", reader: AccountId | None = None) -> list[int]:
        """Return a counter of Ann's INBOX, and of the mailboxes of Eve and Joe."""
        find = self.store.mailboxes.find
        shared = (find(owner, "Orders", reader=reader) for owner in (self.eve, self.joe))
        return [getattr(self.successResultOf(row), item) for row in (find(self.owner, "INBOX"), *shared)]

    def test_message_for_a_full_owner_goes_to_inbox_with_its_flags_and_a_reason(self) -> None:
        self.limit(self.eve)
        self.script(rf'{REQUIRE} fileinto :flags "\\Seen" {EVE};')
        self.send()
        self.assertEqual((self.count(), self.count("unseen")), ([1, 0, 0], [0, 0, 0]))
        self.assertIn(f"{EVE} was filed into INBOX: the quota", self.failure())

    def test_full_owner_stops_neither_another_owner_nor_a_redirect(self) -> None:
        self.limit(self.joe)
        self.script(rf'{REQUIRE} keep; fileinto {EVE}; fileinto :flags "\\Seen" {JOE}; redirect "c@example.com";')
        self.send()
        self.assertEqual((self.count("unseen"), self.count(), len(self.queue())), ([1, 1, 0], [1, 1, 0], 1))

    def test_inbox_replaces_full_and_missing_mailboxes_once(self) -> None:
        self.limit(self.eve)
        self.limit(self.joe)
        self.script(f'{REQUIRE} fileinto {EVE}; {EDIT} fileinto "Gone"; fileinto {JOE};')
        self.send()
        self.assertEqual(self.count(), [1, 0, 0])

    def test_retry_is_recognised_after_the_owner_has_made_room(self) -> None:
        self.limit(self.eve)
        self.script(f"{REQUIRE} fileinto :copy {EVE};")
        self.send()
        self.limit(self.eve, None)
        self.assertTrue(self.send().is_duplicate)
        self.assertEqual(self.count(), [1, 0, 0])

    def test_own_quota_defers_the_whole_delivery(self) -> None:
        self.limit(self.owner)
        self.limit(self.joe)
        for text in (f"fileinto :copy {EVE};", f"fileinto {EVE}; fileinto {JOE};"):
            self.script(REQUIRE + text)
            self.assertIsInstance(self.send(), OverQuota)
            self.assertEqual((self.count(), self.failure()), ([0, 0, 0], None))

    def test_quota_of_the_domain_defers_the_delivery(self) -> None:
        self.successResultOf(self.store.quotas.set_domain_limits("example.org", QuotaLimits(storage=1)))
        self.script(f"{REQUIRE} fileinto {EVE};")
        self.assertIsInstance(self.send(), OverQuota)

    def test_seen_flag_in_shared_mailboxes_is_that_of_the_scripts_user(self) -> None:
        self.script(rf'{REQUIRE} addflag "\\Seen"; keep; fileinto {EVE}; fileinto {JOE};')
        self.send()
        self.assertEqual((self.count("unseen"), self.count("unseen", self.owner)), ([0, 1, 1], [0, 0, 0]))
