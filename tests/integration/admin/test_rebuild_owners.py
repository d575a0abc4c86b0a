"""`sora-admin import-s3` gives mail only to the account that had it, and restores nothing that was deleted for good."""

import json
import time
from pathlib import Path
from typing import Any

from sora.mail.rebuild import label_reading
from twisted.internet import reactor

from sora.core.ids import AccountId
from sora.core.password_marker import make_marker
from sora.mail import catalogue, catalogue_writer, object_labels
from sora.mail.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.forwards import ForwardRow, ForwardTarget
from sora.storage.interfaces.model import MailboxByName, NewMailbox, NewMessage
from sora.storage.interfaces.single_sign_on import LinkPurpose, ProviderLink
from tests.integration.admin.test_rebuild import ANNA, BOB, DATE, HASH, NOBODY, SMALL, RebuildCase, make_message

SECRET, LARGE = make_message("Secret"), make_message("Payslip", size=2 * SMALL)


async def write_earlier_catalogue(case: Any, account: AccountId) -> None:
    """Write the catalogue of a test case as programs did that knew mailboxes only by their UIDVALIDITY."""
    earlier = case.patch(catalogue_writer, "derive_uid_validity", lambda shared, _: shared)
    writer = catalogue_writer.CatalogueWriter(case.store, case.objects)
    key = catalogue.make_account_key((await writer.confirm_origin()).name, account)
    await writer.write_all_accounts()
    earlier.restore()
    record = json.loads(await case.objects.get(key))
    for box in record["boxes"]:
        del box["id"], box["parts"]
    await case.objects.put(key, json.dumps(record).encode())


class OwnerCase(RebuildCase):
    """Anna has a small and a large message."""

    async def make_objects(self) -> Any:
        objects = DirectoryObjectStore(Path(self.mktemp()), reactor=reactor)
        self.addCleanup(objects.close)
        return objects

    async def give_mail_to_anna(self) -> None:
        await self.deliver(SECRET, self.account)
        await self.deliver(LARGE, self.account)
        await self.upload()

    async def count_messages(self) -> dict[str, int]:
        return {row.address: row.messages for row in await self.store.accounts.list_accounts()}

    async def purge(self, account: AccountId) -> None:
        """Remove an account as the collector does, while its objects stay as they do in a pack."""
        await self.store.accounts.set_status(account, AccountStatus.DELETED)
        self.sql("DELETE FROM messages USING mailboxes AS b WHERE b.id = mailbox_id AND b.account_id = %s", (account,))
        self.sql("DELETE FROM mailboxes WHERE account_id = %s", (account,))
        self.sql("DELETE FROM accounts WHERE id = %s", (account,))

    async def rename(self, account: AccountId, old: str, new: str) -> None:
        await self.store.accounts.add_alias(account, new)
        await self.store.accounts.make_primary(account, new)
        await self.store.accounts.remove_alias(account, old)

    async def lose_and_rebuild(self) -> list[str]:
        self.lose_database()
        return (await self.rebuild())[0].problems


class RebuildOwnerTests(OwnerCase):
    async def test_rebuilt_account_keeps_its_permanent_id_also_if_only_a_label_names_it(self) -> None:
        await self.catalogue()
        self.bob = await self.store.accounts.create("new@example.org", HASH, DEFAULT_MAILBOXES)
        await self.append("INBOX", SECRET, account=self.bob)
        await self.upload()
        before = {row.address: row.permanent_id for row in await self.store.accounts.list_accounts()}
        self.assertEqual(await self.lose_and_rebuild(), [])
        self.assertEqual({row.address: row.permanent_id for row in await self.store.accounts.list_accounts()}, before)

    async def test_second_rebuild_from_a_copy_of_the_bucket_brings_no_deleted_mail_back(self) -> None:
        await self.store.mailboxes.create(self.account, NewMailbox("Abroad"))
        await self.append("Abroad", SECRET, internal_date=DATE)
        await self.upload()
        await self.catalogue()
        await self.lose_and_rebuild()
        row = await self.store.mailboxes.find((await self.store.accounts.read_account(ANNA)).id, "Abroad")
        await self.store.messages.remove(row.id, [1], NOBODY)
        await self.catalogue()
        list_keys, copied_at = self.objects.list_keys, time.time() + 5

        def list_copies(**chosen: Any) -> Any:
            return list_keys(**chosen).addCallback(lambda page: [(key, size, copied_at) for key, size, _ in page])

        self.patch(self.objects, "list_keys", list_copies)
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {ANNA: 0, BOB: 0}))

    async def test_mail_follows_its_account_after_two_accounts_have_swapped_addresses(self) -> None:
        await self.catalogue()
        await self.give_mail_to_anna()
        await self.rename(self.account, ANNA, "between@example.org")
        await self.rename(self.bob, BOB, ANNA)
        await self.rename(self.account, "between@example.org", BOB)
        # Only the records are written again, as if the messages had arrived a moment later.
        for key, _, _ in await self.objects.list_keys(prefix=catalogue.PREFIX, limit=99):
            if "/accounts/" in key:
                record = json.loads(await self.objects.get(key))
                record |= {"address": {ANNA: BOB, BOB: ANNA}[record["address"]], "at": reactor.seconds() + 1}
                await self.objects.put(key, json.dumps(record).encode())
        self.assertEqual(await self.lose_and_rebuild(), [])
        self.assertEqual(await self.count_messages(), {ANNA: 0, BOB: 2})

    async def test_account_whose_address_has_passed_to_a_newer_one_is_suspended_under_another_address(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        await self.rename(self.account, ANNA, "renamed@example.org")
        newcomer = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.append("INBOX", make_message("Welcome"), account=newcomer)
        await self.upload()
        [problem] = await self.lose_and_rebuild()
        parked = await self.store.accounts.read_account(problem.rpartition(" ")[2])
        self.assertEqual(await self.count_messages(), {ANNA: 1, BOB: 0, parked.address: 2})
        self.assertIs(parked.status, AccountStatus.SUSPENDED)

    async def test_mail_of_a_deleted_account_reaches_nobody_in_two_rebuilds(self) -> None:
        await self.store.accounts.add_alias(self.bob, "*@example.org")
        await self.give_mail_to_anna()
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.store.accounts.release_addresses([ANNA])
        await self.catalogue()
        for _ in range(2):
            self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {BOB: 0}))

    async def test_purged_account_stays_gone_and_the_next_holder_of_its_address_gets_nothing(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        await self.purge(self.account)
        await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.catalogue()
        for _ in range(2):
            self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {ANNA: 0, BOB: 0}))

    async def test_account_that_is_purged_before_its_first_record_stays_gone(self) -> None:
        await self.give_mail_to_anna()
        await self.store.accounts.set_status(self.account, AccountStatus.DELETED)
        await self.store.accounts.purge(self.account)
        for _ in range(4):
            await self.store.bodies.collect_garbage(grace=3600, generation=3600, limit=100)
        await self.catalogue()
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {BOB: 0}))

    async def test_account_that_is_purged_after_a_partial_rebuild_stays_gone(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        for is_made_in_advance in (True, False):
            self.lose_database()
            if is_made_in_advance:
                await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
            address = ANNA if is_made_in_advance else BOB
            await self.rebuild(only=frozenset({address}))
            await self.catalogue()
            await self.purge((await self.store.accounts.read_account(address)).id)
            await self.catalogue()
            await self.rebuild(only=frozenset({address}))
            self.assertEqual(await self.count_messages(), {})

    async def test_account_made_in_advance_stays_a_member_of_its_lists(self) -> None:
        accounts = self.store.accounts
        member = ForwardTarget(ANNA, (await accounts.read_account(ANNA)).permanent_id)
        await accounts.set_forward(self.bob, ForwardRow(targets=(member,)))
        await self.catalogue()
        self.lose_database()
        heir = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        total, _ = await self.rebuild()
        forward = await self.store.accounts.find_forward((await self.store.accounts.read_account(BOB)).id)
        assert forward is not None
        self.assertEqual(([target.account for target in forward.targets], total.notices), ([heir], []))

    async def test_account_made_in_advance_for_another_person_gets_nothing(self) -> None:
        async def link(address: str, subject: str) -> None:
            login = await self.store.accounts.find_login_account(address)
            assert login is not None
            await self.store.accounts.link_provider(login, ProviderLink(LinkPurpose("bearer token"), "id", subject))

        await self.store.accounts.set_password(self.account, make_marker("anna", ""))
        await link(BOB, "bob")
        await self.give_mail_to_anna()
        await self.append("INBOX", LARGE, account=self.bob)
        await self.catalogue()
        self.lose_database()
        await self.store.accounts.create(ANNA, make_marker("newcomer", ""), DEFAULT_MAILBOXES)
        await self.store.accounts.create(BOB, HASH, DEFAULT_MAILBOXES)
        await link(BOB, "newcomer")
        _, reports = await self.rebuild()
        counts = await self.count_messages()
        self.assertEqual((counts.pop(ANNA), counts.pop(BOB), sorted(counts.values())), (0, 0, [1, 2]))
        [parked] = [address for address, count in counts.items() if count == 1]
        self.assertIn(f"{parked} has no password", reports[BOB].remarks)

    async def test_account_made_in_advance_and_then_deleted_does_not_return_in_a_second_rebuild(self) -> None:
        await self.give_mail_to_anna()
        await self.catalogue()
        self.lose_database()
        heir = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.rebuild(only=frozenset({ANNA}))
        await self.store.accounts.set_status(heir, AccountStatus.DELETED)
        await self.catalogue()
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {BOB: 0}))

    async def test_catalogue_is_due_at_once_for_an_account_that_gives_up_an_address(self) -> None:
        accounts, alias = self.store.accounts, "a@example.org"
        await self.store.catalogue.claim_accounts(age=3600, limit=9)
        for change, address in ((accounts.make_primary, alias), (accounts.remove_alias, ANNA)):
            await change(self.account, address)
            due = await self.store.catalogue.claim_accounts(age=3600, limit=9)
            self.assertEqual([one.address for one in due], [alias])

    async def test_account_without_an_address_neither_holds_up_the_catalogue_nor_counts_as_purged(self) -> None:
        await self.catalogue()
        self.sql("DELETE FROM addresses WHERE address LIKE 'a%'")
        await self.catalogue()
        self.sql("DELETE FROM catalogued")
        await self.catalogue()
        self.assertEqual(await self.store.catalogue.claim_accounts(age=3600, limit=1), [])
        self.assertEqual(await self.objects.list_keys(prefix=catalogue.PURGED_PREFIX, limit=1), [])

    async def test_purged_account_that_has_returned_from_a_backup_is_rebuilt(self) -> None:
        await self.catalogue()
        permanent_id = (await self.store.accounts.read_account(ANNA)).permanent_id
        await self.purge(self.account)
        await self.catalogue()
        self.account = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES, permanent_id=permanent_id)
        await self.give_mail_to_anna()
        await self.catalogue()
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {ANNA: 2, BOB: 0}))

    async def test_refused_delivery_leaves_its_object_to_an_accepted_one_of_the_same_statement(self) -> None:
        described, scope = await self.appender.describe_message(LARGE), self.appender.find_dedup_scope(self.bob, BOB)
        bodies = [await self.appender.place_body(described, scope) for _ in range(2)]
        boxes = [MailboxByName(self.account, "Missing"), MailboxByName(self.bob, "INBOX")]
        outcomes = await self.store.messages.insert(list(map(NewMessage, boxes, bodies)))
        for body, outcome in zip(bodies, outcomes, strict=True):
            await self.appender.finish_insertion(body, LARGE, [outcome])
        self.assertEqual(await self.objects.get(outcomes[1].body.object_key), LARGE)

    async def test_object_that_two_dedup_scopes_need_belongs_to_one_body(self) -> None:
        other = await self.store.accounts.create("eve@example.net", HASH, DEFAULT_MAILBOXES)
        await self.append("INBOX", LARGE)
        await self.append("INBOX", LARGE, account=other)
        await self.catalogue()
        self.assertEqual(await self.lose_and_rebuild(), [])
        self.assertEqual(self.sql("SELECT count(*), count(DISTINCT object_key) FROM bodies"), [(2, 2)])


class OlderLabelTests(OwnerCase):
    """Labels that name accounts only by their addresses."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.patch(object_labels, "_name_account", lambda address, _: {"account": address})

    async def test_newer_mail_reaches_the_only_account_that_had_the_address(self) -> None:
        await self.catalogue()
        await self.give_mail_to_anna()
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {ANNA: 2, BOB: 0}))

    async def test_mail_in_a_mailbox_that_the_catalogue_lacks_is_kept_apart(self) -> None:
        await self.catalogue()
        await self.rename(self.account, ANNA, "renamed@example.org")
        await self.append("INBOX", SECRET, account=await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES))
        await self.upload()
        [problem] = await self.lose_and_rebuild()
        self.assertEqual(await self.count_messages(), {ANNA: 0, BOB: 0, problem.rpartition(" ")[2]: 1})

    async def test_mail_of_an_account_that_a_later_catalogue_lacks_stays_deleted(self) -> None:
        # As if the mail were a day older than the catalogue.
        self.patch(label_reading, "UPLOAD_MARGIN", -86_400.0)
        await self.store.accounts.add_alias(self.bob, "*@example.org")
        await self.give_mail_to_anna()
        await self.purge(self.account)
        await self.catalogue()
        self.assertEqual((await self.lose_and_rebuild(), await self.count_messages()), ([], {BOB: 0}))


class SharedUidValidityTests(OwnerCase):
    """All mailboxes have one UIDVALIDITY, as after an import from some servers."""

    validity = 1_500_000_000

    async def _set_up(self) -> None:
        await super()._set_up()
        self.sql("UPDATE mailboxes SET uid_validity = %s", (self.validity,))
        await self.append_to_two_mailboxes("catalogued")
        await self.catalogue()

    async def append_to_two_mailboxes(self, subject: str) -> None:
        for name in ("INBOX", "Sent"):
            await self.append(name, make_message(f"{subject} in {name}"), internal_date=DATE)
        await self.upload()

    async def test_each_mailbox_returns_with_its_own_mail(self) -> None:
        await self.append_to_two_mailboxes("labelled")
        before = await self.read_account_contents(ANNA)
        self.assertEqual(await self.lose_and_rebuild(), [])
        after = await self.read_account_contents(ANNA)
        self.assertEqual(await self.count_messages(), {ANNA: 4, BOB: 0})
        self.assertEqual((after["INBOX"][3:], after["Sent"][3:]), (before["INBOX"][3:], before["Sent"][3:]))

    async def test_uid_validity_rises_and_a_second_rebuild_adds_no_copies(self) -> None:
        for _ in range(2):
            await self.lose_and_rebuild()
            self.assertGreater((await self.read_account_contents(ANNA))["Sent"][1], self.validity)
            self.assertEqual(await self.count_messages(), {ANNA: 2, BOB: 0})

    async def test_idle_account_that_an_earlier_program_has_written_is_written_once_more(self) -> None:
        self.sql("UPDATE catalogued SET state = compute_account_state(account_id)")
        for is_changed in (True, False):
            examined = await self.store.catalogue.claim_accounts(age=-1.0, limit=9)
            self.assertEqual({one.is_changed for one in examined}, {is_changed})
            await self.catalogue()

    async def test_old_label_puts_no_mail_into_the_mailbox_that_has_taken_its_name(self) -> None:
        self.patch(label_reading, "CLOCK_SKEW", 0.0)
        for old, new in (("Sent", "Former"), ("Trash", "Sent")):
            self.sql("UPDATE mailboxes SET name = %s WHERE name = %s", (new, old))
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertEqual((await self.read_account_contents(ANNA))["Sent"][-1], [])

    async def test_account_that_was_never_lost_is_left_alone(self) -> None:
        self.assertEqual((await self.rebuild())[1][ANNA].remarks, ["it is here as it was, and is left alone"])

    async def test_mailbox_that_has_taken_the_name_of_another_returns_with_its_own_mail(self) -> None:
        await self.append("Trash", SECRET, internal_date=DATE)
        await self.upload()
        await self.catalogue()
        for old, new in (("Sent", "Former"), ("Trash", "Sent")):
            self.sql("UPDATE mailboxes SET name = %s WHERE name = %s", (new, old))
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertEqual((await self.read_account_contents(ANNA))["Sent"][-1], [(SECRET, DATE)])

    async def read_subjects(self) -> dict[str, list[str]]:
        """Return the subjects in Anna's mailboxes that have mail."""
        rows = self.sql(
            "SELECT b.name, array_agg(lower(o.subject) ORDER BY o.subject) FROM messages AS m"
            " JOIN bodies AS o ON o.id = m.body_id JOIN mailboxes AS b ON b.id = m.mailbox_id GROUP BY b.name"
        )
        return dict(rows)

    async def test_later_mail_stays_with_its_mailbox_if_two_swap_names_after_the_record(self) -> None:
        for old, new in (("Sent", "Between"), ("Trash", "Sent"), ("Between", "Trash")):
            # Earlier programs have allowed this.
            self.sql("UPDATE mailboxes SET name = %s WHERE name = %s", (new, old))
        for name in ("Sent", "Trash"):
            await self.append(name, make_message(f"later in new {name}"))
        await self.upload()
        await self.lose_and_rebuild()
        expected = {"Sent": ["catalogued in sent", "later in new trash"], "Trash": ["later in new sent"]}
        self.assertEqual(await self.read_subjects(), {"INBOX": ["catalogued in inbox"], **expected})

    async def test_mailboxes_that_got_one_uid_validity_after_the_record_keep_their_later_mail(self) -> None:
        for name in ("One", "Two"):
            await self.store.mailboxes.create(self.account, NewMailbox(name))
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name IN ('One', 'Two')")
        for name in ("One", "Two"):
            await self.append(name, make_message(f"in {name}"))
        await self.upload()
        await self.lose_and_rebuild()
        subjects = await self.read_subjects()
        self.assertEqual((subjects["One"], subjects["Two"]), (["in one"], ["in two"]))

    async def test_new_mailbox_with_the_uid_validity_of_a_recorded_one_keeps_its_later_mail(self) -> None:
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Sent'")
        await self.catalogue()
        await self.store.mailboxes.create(self.account, NewMailbox("New"))
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'New'")
        await self.append("New", make_message("in new"))
        await self.upload()
        await self.lose_and_rebuild()
        subjects = await self.read_subjects()
        self.assertEqual((subjects["Sent"], subjects["New"]), (["catalogued in sent"], ["in new"]))

    async def test_mail_of_a_deleted_mailbox_does_not_return_into_the_last_one_with_its_uid_validity(self) -> None:
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name IN ('Sent', 'Trash')")
        await self.append("Sent", SECRET)
        await self.upload()
        await self.store.mailboxes.delete(self.account, "Sent", NOBODY)
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertNotIn("secret", [one for subjects in (await self.read_subjects()).values() for one in subjects])

    async def test_mailbox_that_replaces_one_with_its_uid_validity_gets_parts_of_its_own(self) -> None:
        self.patch(label_reading, "CLOCK_SKEW", 0.0)
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'Sent'")
        await self.catalogue()
        await self.store.mailboxes.delete(self.account, "Sent", NOBODY)
        await self.store.mailboxes.create(self.account, NewMailbox("New"))
        self.sql("UPDATE mailboxes SET uid_validity = 7 WHERE name = 'New'")
        await self.append("New", make_message("in new"))
        await self.upload()
        await self.catalogue()
        await self.lose_and_rebuild()
        self.assertEqual(await self.read_subjects(), {"INBOX": ["catalogued in inbox"], "New": ["in new"]})

    async def test_labels_without_the_id_of_their_mailbox_lose_no_mail(self) -> None:
        encode = object_labels.encode_location
        self.patch(object_labels, "encode_location", lambda location: encode(location) | {"box": 0})
        await self.append_to_two_mailboxes("labelled")
        before = await self.read_subjects()
        await self.lose_and_rebuild()
        self.assertEqual(await self.read_subjects(), before)

    async def test_catalogue_whose_mailboxes_an_earlier_program_has_mixed_up_proves_no_deletion(self) -> None:
        await self.objects.delete([key for key, _, _ in await self.objects.list_keys(prefix=catalogue.PREFIX)])
        await write_earlier_catalogue(self, self.account)
        self.patch(label_reading, "CLOCK_SKEW", 0.0)
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((await self.count_messages(), total.complete), ({ANNA: 2, BOB: 0}, True))
        self.assertIn("mixed up", total.notices[0])
