"""The contract of `QuotaStore`: usage is exact for accounts, and that of the last count for domains."""

import attrs

from sora.core.errors import NoSuchAccount, OverQuota
from sora.core.ids import AccountId
from sora.core.mailbox.flags import DELETED, FlagChangeMode
from sora.core.mailbox.quota import QuotaFillChange, QuotaLimits, QuotaRoom
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import MailboxByName, NewMailbox, NewMessage, RetryCheck
from tests.contract.base import HASH
from tests.contract.mail import message, new_message
from tests.contract.store_cases import BlockingStoreCase


class QuotasTests(BlockingStoreCase):
    """Quotas of accounts and domains."""

    async def set_account_limits(self, **limits: int) -> None:
        """Set limits for the account."""
        await self.store.quotas.set_limits(self.account, QuotaLimits(**limits))

    async def test_quota_usage_is_the_sum_over_all_mailboxes(self) -> None:
        raw = message("One")
        await self.insert(new_message(self.inbox, raw), new_message(self.work, message("Two")))
        usage = await self.store.quotas.read_account_usage(self.account)
        held = (await self.read_row("INBOX")).size + (await self.read_row("Work")).size
        self.assertEqual((usage.storage, usage.messages, usage.mailboxes), (held, 2, 3))
        self.assertFalse(usage.limits)

    async def test_setting_the_quota_of_an_account_replaces_all_its_previous_limits(self) -> None:
        await self.set_account_limits(storage=1000, messages=5)
        usage = await self.store.quotas.set_limits(self.account, QuotaLimits(mailboxes=7))
        self.assertEqual(usage.limits, QuotaLimits(mailboxes=7))
        self.assertEqual((await self.store.quotas.set_limits(self.account, None)).limits, QuotaLimits())

    async def test_reading_or_setting_a_quota_raises_an_error_if_the_account_does_not_exist(self) -> None:
        with self.assertRaises(NoSuchAccount):
            await self.store.quotas.read_account_usage(AccountId(10**9))
        with self.assertRaises(NoSuchAccount):
            await self.store.quotas.set_limits(AccountId(10**9), QuotaLimits(messages=1))

    async def test_batch_insert_refuses_only_the_messages_that_exceed_the_quota(self) -> None:
        await self.set_account_limits(messages=2)
        other = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX")])
        theirs = (await self.store.mailboxes.find(other, "INBOX")).id
        made = [
            new_message(box, message(f"Mail {n}")) for n, box in enumerate([self.inbox, self.inbox, theirs, self.work])
        ]
        results = await self.store.messages.insert(made)
        self.assertEqual(
            [type(one).__name__ for one in results],
            ["InsertedMessage", "InsertedMessage", "InsertedMessage", "OverQuota"],
        )
        self.assertEqual((await self.store.quotas.read_account_usage(self.account)).messages, 2)

    async def test_retry_of_a_refused_large_message_does_not_use_the_object_that_its_caller_has_deleted(self) -> None:
        def upload(key: str) -> NewMessage:
            new = new_message(self.inbox, message("Large"))
            return attrs.evolve(new, body=attrs.evolve(new.body, data=None, object_key=key))

        await self.fill(1)
        await self.set_account_limits(messages=1)
        (refusal,) = await self.store.messages.insert([upload("example.org/aa/first")])
        self.assertIsInstance(refusal, OverQuota)
        await self.set_account_limits(messages=2)
        (inserted,) = await self.store.messages.insert([upload("example.org/aa/second")])
        self.assertEqual(inserted.body.object_key, "example.org/aa/second")

    async def test_over_quota_error_has_the_same_text_for_every_operation(self) -> None:
        (uid,) = await self.fill(1)
        await self.set_account_limits(messages=1)
        messages, outbox = self.store.messages, self.store.outbox
        refusals = await messages.insert([new_message(self.inbox), new_message(self.work)])
        for work in (
            lambda: messages.insert_all_or_none([new_message(self.inbox), new_message(self.inbox)]),
            lambda: messages.copy(self.inbox, [uid], self.work),
            lambda: outbox.insert_and_queue([new_message(self.inbox), new_message(self.work)], []),
        ):
            with self.assertRaises(OverQuota) as caught:
                await work()
            refusals.append(caught.exception)
        await self.set_account_limits(storage=1)
        with self.assertRaises(OverQuota) as caught:
            await messages.replace(self.inbox, uid, new_message(self.inbox, message("Longer" * 100)), self.actor)
        for one in (*refusals, caught.exception):
            self.assertIn("the quota leaves no room", str(one))

    async def test_quota_usage_includes_the_header_fields_added_at_delivery(self) -> None:
        raw, trace = message("Exactly"), b"Delivered-To: alice@example.org\r\n"
        await self.set_account_limits(storage=len(raw) + len(trace) - 1)
        (refused,) = await self.store.messages.insert([new_message(self.inbox, raw, trace=trace)])
        self.assertIsInstance(refused, OverQuota)
        await self.set_account_limits(storage=len(raw) + len(trace))
        (done,) = await self.insert(new_message(self.inbox, raw, trace=trace))
        self.assertEqual(done.quota_fill, QuotaFillChange(0, 1000))

    async def test_duplicate_delivery_is_recognized_even_if_the_quota_is_full(self) -> None:
        raw = message("Again")
        await self.set_account_limits(messages=1)
        await self.insert(
            new_message(
                self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 3600.0), trace=b"Delivered-To: a\r\n"
            )
        )
        (done,) = await self.insert(
            new_message(
                self.inbox, raw, retry_check=RetryCheck("Delivered-To: a", 3600.0), trace=b"Delivered-To: a\r\n"
            )
        )
        self.assertTrue(done.is_duplicate)

    async def test_repetition_of_a_delivery_that_is_refused_in_the_same_call_is_refused_too(self) -> None:
        await self.fill(1)
        await self.set_account_limits(messages=1)
        check = RetryCheck("Delivered-To: a", 3600.0)
        new = new_message(self.inbox, message("Twice"), retry_check=check, trace=b"Delivered-To: a\r\n")
        self.assertEqual([type(one) for one in await self.store.messages.insert([new, new])], [OverQuota] * 2)

    async def test_inserting_a_message_returns_the_quota_usage_before_and_after(self) -> None:
        await self.set_account_limits(messages=4)
        results = await self.insert(*[new_message(self.inbox, message(f"Mail {n}")) for n in range(3)])
        self.assertEqual(
            [one.quota_fill for one in results],
            [QuotaFillChange(0, 250), QuotaFillChange(250, 500), QuotaFillChange(500, 750)],
        )
        await self.store.quotas.set_limits(self.account, None)
        (done,) = await self.insert(new_message(self.inbox, message("No quota")))
        self.assertIsNone(done.quota_fill)

    async def test_copy_raises_quota_usage_but_a_move_within_the_account_does_not(self) -> None:
        uids = await self.fill(2)
        await self.set_account_limits(messages=3)
        with self.assertRaises(OverQuota):
            await self.store.messages.copy(self.inbox, uids, self.work)
        await self.store.messages.copy(self.inbox, uids[:1], MailboxByName(self.account, "Work"))
        moved = await self.store.messages.move(self.inbox, uids, self.work, self.actor)
        self.assertEqual(len(moved.source_uids), 2)

    async def test_copy_to_trash_may_exceed_the_quota_unless_the_account_is_already_over_quota(self) -> None:
        trash = (await self.store.mailboxes.create(self.account, NewMailbox("Trash", "\\Trash"))).id
        uids = await self.fill(3)
        full = await self.store.quotas.read_account_usage(self.account)
        for limits in (QuotaLimits(messages=3), QuotaLimits(storage=full.storage)):
            await self.store.quotas.set_limits(self.account, limits)
            with self.assertRaises(OverQuota):
                await self.store.messages.copy(self.inbox, uids[:1], self.work)
            copied = await self.store.messages.copy(self.inbox, uids, MailboxByName(self.account, "Trash"))
            with self.assertRaises(OverQuota):
                await self.store.messages.copy(self.inbox, uids[:1], trash)
            with self.assertRaises(OverQuota):
                await self.store.messages.copy(trash, copied.target_uids[:1], self.work)
            await self.store.messages.remove(trash, copied.target_uids, self.actor)

    async def test_user_can_copy_all_messages_to_the_trash_even_if_the_account_is_over_quota(self) -> None:
        trash = (await self.store.mailboxes.create(self.account, NewMailbox("Trash", "\\Trash"))).id
        uids = await self.fill(5)
        await self.set_account_limits(messages=1, storage=1)
        copied = await self.store.messages.copy(self.inbox, uids, trash)
        self.assertEqual(len(copied.target_uids), 5)
        with self.assertRaises(OverQuota):
            await self.store.messages.copy(self.inbox, uids[:1], trash)

    async def test_copy_to_trash_is_allowed_even_if_the_domain_has_reached_its_quota(self) -> None:
        trash = (await self.store.mailboxes.create(self.account, NewMailbox("Trash", "\\Trash"))).id
        uids = await self.fill(2)
        await self.store.quotas.set_domain_limits("example.org", QuotaLimits(messages=2))
        with self.assertRaises(OverQuota):
            await self.store.messages.copy(self.inbox, uids, self.work)
        copied = await self.store.messages.copy(self.inbox, uids, trash)
        self.assertEqual(len(copied.target_uids), 2)

    async def test_quota_also_limits_messages_copied_into_the_trash_of_another_account(self) -> None:
        other = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("Trash", "\\Trash")])
        theirs = (await self.store.mailboxes.find(other, "Trash")).id
        uids = await self.fill(1)
        await self.store.quotas.set_limits(other, QuotaLimits(messages=0))
        with self.assertRaises(OverQuota):
            await self.store.messages.copy(self.inbox, uids, theirs)

    async def test_expunge_frees_quota(self) -> None:
        uids = await self.fill(1)
        await self.set_account_limits(messages=1)
        (refused,) = await self.store.messages.insert([new_message(self.inbox, message("Full"))])
        self.assertIsInstance(refused, OverQuota)
        await self.change(uids, FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        await self.insert(new_message(self.inbox, message("Room")))

    async def test_quota_on_the_number_of_mailboxes_counts_implicitly_created_parents(self) -> None:
        await self.set_account_limits(mailboxes=4)
        with self.assertRaises(OverQuota):
            await self.store.mailboxes.create(self.account, NewMailbox("a/b"))
        await self.store.mailboxes.create(self.account, NewMailbox("a"))
        with self.assertRaises(OverQuota):
            await self.store.mailboxes.create(self.account, NewMailbox("a/b"))

    async def test_domain_quota_applies_to_the_sum_of_its_accounts(self) -> None:
        other = await self.store.accounts.create("bob@example.org", HASH, [NewMailbox("INBOX")])
        stranger = await self.store.accounts.create("bob@example.net", HASH, [NewMailbox("INBOX")])
        await self.fill(2)
        usage = await self.store.quotas.set_domain_limits("example.org", QuotaLimits(messages=2))
        self.assertEqual((usage.messages, usage.mailboxes, usage.limits), (2, 4, QuotaLimits(messages=2)))
        for account, admitted in ((other, False), (stranger, True)):
            inbox = (await self.store.mailboxes.find(account, "INBOX")).id
            (result,) = await self.store.messages.insert([new_message(inbox, message(f"For {account}"))])
            self.assertEqual(not isinstance(result, OverQuota), admitted)
        await self.store.quotas.set_domain_limits("example.org", None)
        self.assertFalse((await self.store.quotas.read_domain_usage("example.org")).limits)
        await self.insert(new_message(self.inbox, message("Free")))

    async def test_recounting_a_domain_updates_its_stored_quota_usage(self) -> None:
        await self.store.quotas.set_domain_limits("example.org", QuotaLimits(messages=100))
        await self.fill(3)
        self.assertEqual(await self.store.quotas.count_domains(older=0.0), 1)
        self.assertEqual((await self.store.quotas.read_domain_usage("example.org")).messages, 3)

    async def test_usage_of_a_domain_follows_its_messages_mailboxes_and_accounts(self) -> None:
        accounts, quotas = self.store.accounts, self.store.quotas
        domains = "example.org", "example.net"

        async def assert_usage(*expected: tuple[int, int]) -> None:
            await quotas.count_domains(older=0.0)
            usages = [await quotas.read_domain_usage(domain) for domain in domains]
            self.assertEqual([(usage.messages, usage.mailboxes) for usage in usages], list(expected))
            self.assertEqual(sum(usage.storage for usage in usages), (await quotas.read_account_usage(owner)).storage)

        owner = self.account
        await self.fill(1)
        for domain in domains:
            await quotas.set_domain_limits(domain, QuotaLimits(messages=100))
        await self.fill(2, self.work)
        await self.store.mailboxes.create(owner, NewMailbox("More"))
        await assert_usage((3, 4), (0, 0))
        await self.change([1], FlagChangeMode.ADD, DELETED)
        await self.store.messages.expunge(self.inbox, None, self.actor)
        await assert_usage((2, 4), (0, 0))
        await assert_usage((2, 4), (0, 0))
        other = await accounts.create("bob@example.net", HASH, [NewMailbox("INBOX")])
        await assert_usage((2, 4), (0, 1))
        await accounts.add_alias(owner, "alice@example.net")
        await accounts.make_primary(owner, "alice@example.net")
        await assert_usage((0, 0), (2, 5))
        await accounts.set_status(other, AccountStatus.DELETED)
        await accounts.purge(other)
        await self.store.bodies.collect_garbage(grace=600.0, generation=600.0, limit=10)
        await assert_usage((0, 0), (2, 4))

    async def test_remaining_quota_can_be_looked_up_by_recipient_address(self) -> None:
        accounts, quotas = self.store.accounts, self.store.quotas
        await accounts.add_alias(self.account, "al@example.net")
        asked = ["alice@example.org", "al@example.net", "nobody@example.net", "*@example.org", "a@example.com", ""]
        wanted = {asked[0]: QuotaRoom(), asked[1]: QuotaRoom(), asked[2]: None, asked[3]: None}
        self.assertEqual(await self.store.accounts.read_rooms(asked), wanted)
        await self.insert(new_message(self.work, message("One")))
        held = (await self.read_row("Work")).size
        await self.set_account_limits(storage=held + 10, messages=3)
        self.assertEqual(await self.store.accounts.read_rooms(asked[:1]), {asked[0]: QuotaRoom(storage=10, messages=2)})
        # A domain's limits apply to its accounts, even through an alias in another domain.
        await quotas.set_domain_limits("example.org", QuotaLimits(storage=held, messages=9))
        self.assertEqual(await self.store.accounts.read_rooms(asked[1:2]), {asked[1]: QuotaRoom(storage=0, messages=2)})
        await self.store.scripts.store_script(self.account, "on", b"keep;", count_max=5)
        await self.store.scripts.activate(self.account, "on")
        self.assertEqual(
            await self.store.accounts.read_rooms(asked[:1]), {asked[0]: QuotaRoom(storage=0, messages=2, filtered=True)}
        )
        await accounts.set_status(self.account, AccountStatus.DELETED)
        self.assertEqual(await self.store.accounts.read_rooms(asked), {})

    async def test_message_is_stored_if_it_exactly_fills_the_quota_and_refused_if_one_octet_too_large(self) -> None:
        one = new_message(self.inbox, message("One"))
        size = len(message("One"))
        for left, taken in ((size, True), (size - 1, False)):
            await self.set_account_limits(storage=left)
            room = (await self.store.accounts.read_rooms(["alice@example.org"]))["alice@example.org"]
            self.assertIs(room.fits(size), taken)
            (result,) = await self.store.messages.insert([one])
            self.assertIs(isinstance(result, OverQuota), not taken)
            await self.store.messages.remove(self.inbox, [1], self.actor)


class DefaultQuotasTests(BlockingStoreCase):
    """Accounts of a server that has default limits."""

    defaults = QuotaLimits(storage=100_000, messages=2)

    async def is_insert_refused(self) -> bool:
        """Return whether one more message is refused."""
        (result,) = await self.store.messages.insert([new_message(self.inbox)])
        return isinstance(result, OverQuota)

    async def test_account_uses_default_quota_limits_until_it_gets_its_own(self) -> None:
        usage = await self.store.quotas.set_limits(self.account, QuotaLimits(storage=50_000))
        self.assertEqual(usage.limits, QuotaLimits(storage=50_000))
        self.assertEqual((await self.store.quotas.set_limits(self.account, None)).limits, self.defaults)

    async def test_setting_the_storage_quota_keeps_the_default_limit_on_the_number_of_messages(self) -> None:
        usage = await self.store.quotas.update_limits(self.account, {"storage": 50_000})
        self.assertEqual(usage.limits, QuotaLimits(storage=50_000, messages=2))
        await self.fill(2)
        self.assertTrue(await self.is_insert_refused())
        usage = await self.store.quotas.update_limits(self.account, {"messages": None})
        self.assertEqual(usage.limits, QuotaLimits(storage=50_000))
        self.assertFalse(await self.is_insert_refused())
        usage = await self.store.quotas.update_limits(self.account, {"mailboxes": 3})
        self.assertEqual(usage.limits, QuotaLimits(storage=50_000, mailboxes=3))
        with self.assertRaises(OverQuota):
            await self.store.mailboxes.create(self.account, NewMailbox("More"))

    async def test_account_no_longer_inherits_default_quotas_after_all_its_limits_are_replaced(self) -> None:
        await self.store.quotas.update_limits(self.account, {"mailboxes": 9})
        usage = await self.store.quotas.set_limits(self.account, QuotaLimits(mailboxes=8))
        self.assertEqual(usage.limits, QuotaLimits(mailboxes=8))

    async def test_updating_the_quota_of_an_unknown_account_raises_an_error(self) -> None:
        with self.assertRaises(NoSuchAccount):
            await self.store.quotas.update_limits(AccountId(10**9), {"messages": 1})

    async def test_storage_usage_of_a_domain_can_be_read_even_if_the_domain_has_no_quota(self) -> None:
        await self.fill(2)
        usage = await self.store.quotas.read_domain_usage("example.org")
        self.assertEqual((usage.messages, usage.mailboxes, usage.limits), (2, 3, QuotaLimits()))
        self.assertGreater(usage.storage, 0)
        self.assertEqual((await self.store.quotas.read_domain_usage("example.net")).mailboxes, 0)
