"""Filters that file into a shared mailbox follow it, and never pass to a newcomer."""

from sora.config.sharing import SharedMailboxesSection
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import Actor, NewMailbox
from tests.unit.mail.filtering.filing_case import ANN, MAIL, FilingCase

EVE, MARRIED = "eve@example.org", "eve.stone@example.org"
RULE = 'require "fileinto"; fileinto "Other Users/eve/Work/Offers";'


class SharedTargetTests(FilingCase):
    sharing = SharedMailboxesSection(enabled=True)

    def setUp(self) -> None:
        super().setUp()
        self.eve = self.account(EVE, MARRIED)
        self.offers = self.share(self.eve)
        self.sent = 0

    def share(self, owner: AccountId, name: str = "Work/Offers") -> MailboxId:
        mailbox: MailboxId = self.successResultOf(self.store.mailboxes.create(owner, NewMailbox(name))).id
        self.grant(mailbox, "lp")
        return mailbox

    def grant(self, mailbox: MailboxId, rights: str) -> None:
        change = self.store.grants.change_rights(mailbox, ANN, RightsEdit.REPLACE, parse_rights(rights), negative=False)
        self.successResultOf(change)

    def rename(self, old: str, new: str) -> None:
        self.successResultOf(self.store.mailboxes.rename(self.eve, old, new))

    def pass_address_on(self) -> MailboxId:
        """Give Eve's address to a newcomer, and return the mailbox of the same name that she shares."""
        self.successResultOf(self.store.accounts.make_primary(self.eve, MARRIED))
        self.successResultOf(self.store.accounts.remove_alias(self.eve, EVE))
        return self.share(self.account(EVE))

    def assert_filed_into(self, *mailboxes: MailboxId) -> None:
        """Deliver a new message, and compare the shared mailboxes that get it; none: it stays in INBOX."""

        def count() -> dict[MailboxId, int]:
            shared = self.successResultOf(self.store.grants.list_shared_mailboxes(self.owner))
            return {one.row.id: one.row.messages for one in shared}

        before, kept = count(), len(self.inbox(ANN))
        self.sent += 1
        self.send(MAIL + b"%d\r\n" % self.sent)
        self.assertEqual(tuple(id for id, number in count().items() if number > before[id]), mailboxes)
        self.assertEqual(len(self.inbox(ANN)) - kept, int(not mailboxes))

    def test_unused_filter_follows_a_rename_of_the_parent_and_not_a_new_mailbox_of_the_old_name(self) -> None:
        self.script(RULE)
        self.rename("Work", "Jobs")
        self.script(RULE + "# another change")
        self.share(self.eve)
        self.assert_filed_into(self.offers)

    def test_filter_follows_the_owner_and_not_the_newcomer_with_her_address(self) -> None:
        self.script(RULE)
        self.pass_address_on()
        self.assert_filed_into(self.offers)

    def test_mailbox_that_is_shared_after_the_script_was_stored_is_followed_from_its_first_message(self) -> None:
        self.script(RULE.replace("Offers", "Later"))
        later = self.share(self.eve, "Work/Later")
        self.assert_filed_into(later)
        self.rename("Work/Later", "Now")
        self.assert_filed_into(later)

    def test_mailboxexists_follows_a_rename(self) -> None:
        name = '"Other Users/eve/Work/Offers"'
        self.script(f'require ["fileinto", "mailbox"]; if mailboxexists {name} {{ fileinto {name}; }}')
        self.rename("Work", "Jobs")
        self.assert_filed_into(self.offers)

    def test_name_with_quotation_marks_and_accents_is_followed(self) -> None:
        odd = self.share(self.eve, 'Entwürfe "alt"')
        self.script('require "fileinto"; fileinto "Other Users/eve/Entwürfe \\"alt\\"";')
        self.rename('Entwürfe "alt"', "Old")
        self.assert_filed_into(odd)

    def test_mailbox_of_the_domain_is_followed(self) -> None:
        self.successResultOf(self.store.grants.create_domain_mailbox(None, "Sales", parse_rights("li"), self.owner))
        sales = self.successResultOf(self.store.grants.find_shared_mailbox(self.owner, None, "Sales"))
        self.script('require "fileinto"; fileinto "Shared/Sales";')
        self.successResultOf(self.store.mailboxes.rename(sales.owner, "Sales", "Trade"))
        self.assert_filed_into(sales.mailbox)

    def test_message_stays_in_inbox_with_a_reason_after_the_right_is_withdrawn(self) -> None:
        self.script(RULE)
        self.grant(self.offers, "lr")
        self.assert_filed_into()
        self.assertIn("you may not add messages", self.failure())

    def test_mailbox_that_the_same_owner_creates_again_takes_over(self) -> None:
        self.script(RULE)
        self.successResultOf(self.store.mailboxes.delete(self.eve, "Work/Offers", Actor(None, "", "", "")))
        again = self.share(self.eve)
        self.assert_filed_into(again)
        self.rename("Work", "Jobs")
        self.assert_filed_into(again)

    def test_storing_the_script_chooses_the_same_owners_new_mailbox_of_the_name(self) -> None:
        self.script(RULE)
        self.rename("Work/Offers", "Work/Offers 2026")
        new = self.share(self.eve)
        self.script(RULE)
        self.assert_filed_into(new)

    def test_newcomer_gets_nothing_after_the_owner_is_deleted(self) -> None:
        self.script(RULE)
        self.successResultOf(self.store.accounts.set_status(self.eve, AccountStatus.DELETED))
        self.successResultOf(self.store.accounts.release_addresses([EVE]))
        self.share(self.account(EVE))
        self.assert_filed_into()
        self.assertIn("passed to another person", self.failure())

    def test_script_that_may_mean_either_person_files_into_inbox_until_it_is_stored_without_the_name(self) -> None:
        self.script(RULE)
        newcomers = self.pass_address_on()
        self.script(RULE)
        self.assert_filed_into()
        self.script("keep;")
        self.script(RULE)
        self.assert_filed_into(newcomers)

    def test_composed_name_stays_with_its_owner_until_the_user_writes_out_a_name_of_the_newcomer(self) -> None:
        composed = 'require ["fileinto", "variables"]; set "who" "eve"; fileinto "Other Users/${who}/Work/Offers";'
        self.script(composed)
        self.assert_filed_into(self.offers)
        self.rename("Work/Offers", "Work/Old")
        self.assert_filed_into(self.share(self.eve))
        newcomers = self.pass_address_on()
        self.script(composed + "# another change")
        self.assert_filed_into()
        self.assertIn("passed to another person", self.failure())
        self.script(RULE)
        self.script(composed)
        self.assert_filed_into(newcomers)
