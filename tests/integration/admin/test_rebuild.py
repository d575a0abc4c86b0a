"""`sora-admin import-s3` rebuilds a lost database from the object store."""

from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any
from unittest import skipIf

from sora.admin.rebuild.run import RebuildOptions, RebuildTotals, run_rebuild
from sora.mail.catalogue_writer import CatalogueWriter
from sora.mail.rebuild import catalogue_survey, label_reading, survey
from twisted.internet import reactor
from twisted.trial.unittest import SkipTest

from sora import aio
from sora.admin.migration.bulk_run import open_bulk_run
from sora.config.load import parse_configuration
from sora.config.secret import Secret
from sora.config.storage import S3Section, UploaderSection
from sora.core.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.ids import AccountId, BodyId
from sora.core.rights import ALL_RIGHTS
from sora.jobs import upload
from sora.jobs.packing import BodyPacker
from sora.jobs.upload import Uploader
from sora.mail.account_report import AccountReport
from sora.mail.append import Appender
from sora.mail.body_reader import CachedBodyReader
from sora.mail.importing import MailboxExporter
from sora.mail.mailbox_rules import DEFAULT_MAILBOXES
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.accounts import AccountStatus
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox, NewMessage
from sora.storage.packing import PackingObjectStore
from sora.storage.packs import find_slot
from sora.storage.s3.client import S3ObjectStore
from sora.storage.seal import KeyRing, SealedObjectStore
from tests.faults.environment import SKIP_LONG
from tests.integration.admin.test_maildir import OpenStores
from tests.integration.database import USED_TABLES, DatabaseTests, write_emptying_sql
from tests.integration.s3 import fake_s3
from tests.unit.auth.issuer import LINK

ANNA, BOB = "anna@example.org", "bob@example.org"
HASH = "{BLF-CRYPT}x"
TRACE = b"Return-Path: <carl@example.net>\r\nDelivered-To: anna@example.org\r\n"
DATE = datetime(2024, 2, 3, 4, 5, 6, tzinfo=UTC)
NOBODY = Actor(None, "", "test", "")
SMALL = 4_000


def make_message(subject: str, *, to: str = ANNA, size: int = 0) -> bytes:
    """Return a message."""
    head = f"From: carl@example.net\r\nTo: {to}\r\nDate: Mon, 05 Feb 2024 10:00:00 +0000\r\nSubject: {subject}\r\n\r\n"
    return head.encode() + b"x" * size


class RebuildCase(DatabaseTests):
    """Two accounts whose bodies lie in an S3."""

    timeout = 300
    packs = False
    reuses_connections = True

    async def _set_up(self) -> None:
        await super()._set_up()
        # So that a few objects need several rounds of requests.
        for module in (catalogue_survey, survey):
            self.patch(module, "REQUESTS_AT_ONCE", 4)
        # Tests share their table of keys, and a database that was set back has its name there.
        self.addCleanup(self.sql, "DELETE FROM keys WHERE name = 'catalogue state'")
        self.objects: Any = await self.make_objects()
        self.account = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES, aliases=["a@example.org"])
        self.bob = await self.store.accounts.create(BOB, HASH, DEFAULT_MAILBOXES)
        self.appender = Appender(
            self.store.messages,
            self.store.mailboxes,
            objects=self.objects,
            background=partial(aio.run_in_thread, reactor, reactor.getThreadPool()),  # type: ignore[attr-defined]
            staging_max=SMALL,
            catalogue=self.store.catalogue,
        )

    async def make_objects(self) -> Any:
        """Return an empty object store."""
        self.server = fake_s3.Server(reactor)
        settings = S3Section(
            endpoint=self.server.endpoint,
            bucket="mail",
            region=fake_s3.REGION,
            path_style=True,
            disable_tls=True,
            access_key=fake_s3.ACCESS,
            secret_key=Secret(fake_s3.SECRET),
        )
        objects = S3ObjectStore(settings, reactor)
        self.addCleanup(self.server.stop)
        self.addCleanup(objects.close)
        return objects

    # ------------------------------------------------------------ helpers

    async def append(self, name: str, raw: bytes, *, account: AccountId | None = None, **around: Any) -> int:
        """Store a message and return its UID."""
        owner = account or self.account
        box = (await self.store.mailboxes.find(owner, name)).id
        stored = await self.appender.append(box, raw, account=owner, address="a@example.org", **around)
        return stored.uid

    async def deliver(self, raw: bytes, *accounts: AccountId) -> None:
        """Store one body for several accounts, as a delivery does."""
        scope = self.appender.find_dedup_scope(accounts[0], "a@example.org")
        owners = {account: {self.account: ANNA, self.bob: BOB}[account] for account in accounts}
        body = await self.appender.place_body(await self.appender.describe_message(raw), scope, owners=owners)
        boxes = [(await self.store.mailboxes.find(account, "INBOX")).id for account in accounts]
        await self.store.messages.insert([NewMessage(box, body, trace=TRACE, internal_date=DATE) for box in boxes])

    async def upload(self) -> None:
        """Upload what is staged, as the server does."""
        packer = BodyPacker(self.store.bodies, self.objects) if self.packs else None
        uploader = Uploader(
            self.store.bodies, self.objects, clock=reactor, settings=UploaderSection(wake_interval=0.05), packer=packer
        )  # type: ignore[arg-type]
        uploader.startService()
        while (await self.store.bodies.read_upload_backlog())[0]:
            await aio.sleep(reactor, 0.05)  # type: ignore[arg-type]
        await uploader.stopService()

    async def catalogue(self) -> None:
        """Write the catalogue of all accounts to the object store."""
        cataloguer = CatalogueWriter(self.store, self.objects)
        for one in await self.store.catalogue.claim_accounts(age=-1.0, limit=100):
            if one.address:
                await cataloguer.write_account(one.address)
                await self.store.catalogue.record_written_state(one.account, one.state)
            elif one.address is None:
                await cataloguer.remove_account(one.account)
                await self.store.catalogue.record_written_state(one.account, None)
        self.assertTrue(await cataloguer.mark_complete())

    def lose_database(self) -> None:
        """Lose the database, and begin with another one."""
        self.sql(write_emptying_sql(table for table, _ in self.sql(USED_TABLES)))
        # Otherwise the next connection would assume a crash and skip UIDs.
        self.sql("INSERT INTO unbroken DEFAULT VALUES")
        self.sql("DELETE FROM keys WHERE name = 'catalogue state'")
        self.sql("UPDATE keys SET value = uuid_send(gen_random_uuid()) WHERE name = 'catalogue'")

    async def rebuild(self, **chosen: Any) -> tuple[RebuildTotals, dict[str, AccountReport]]:
        """Rebuild the database from the object store."""
        reports: list[AccountReport] = []
        here = OpenStores(self.store, self.objects)
        wanted = RebuildOptions(**{"folder": "Recovered"} | chosen)
        async with open_bulk_run(here, parse_configuration(""), reactor, jobs=2, on_report=reports.append) as run:
            total = await run_rebuild(run, wanted)
        return total, {report.account: report for report in reports}

    async def read_account_contents(self, address: str) -> dict[str, Any]:
        """Return what an account has, with its messages' octets."""
        row = await self.store.accounts.read_account(address)
        listing = await self.store.mailboxes.read_listing(row.id)
        reader = CachedBodyReader(self.store.bodies, self.objects, clock=reactor, memory_max=0)  # type: ignore[arg-type]
        exporter = MailboxExporter(self.store.messages, reader)
        found: dict[str, Any] = {"aliases": row.aliases, "status": row.status, "subscribed": listing.subscriptions}
        for box in listing.mailboxes:
            columns = (await self.store.mailboxes.open(row.id, box.name, claim_recent=False)).columns
            carried = [one async for part in exporter.read_messages(box.id, columns.uids) for one in part]
            found[box.name] = (
                *(box.special_use, box.uid_validity, list(columns.uids), list(columns.flags), columns.keywords),
                [(one.raw, one.internal_date) for one in carried],
            )
        reader.close()
        return found

    async def fill(self) -> None:
        """Fill the accounts with mailboxes, a script and 11 messages: 8 in Anna's INBOX, and 2 in Bob's."""
        store, anna = self.store, self.account
        await store.mailboxes.create(anna, NewMailbox("Entwürfe  und/Mehr", subscribed=True))
        for number in range(6):
            await self.append("INBOX", make_message(f"Number {number}"), flags=SEEN, internal_date=DATE)
        await self.append(
            "Entwürfe  und/Mehr", make_message("Plan"), keywords=("Work", "$Forwarded"), internal_date=DATE
        )
        await self.deliver(make_message("To both"), anna, self.bob)
        await self.deliver(make_message("Large to both", size=2 * SMALL), anna, self.bob)
        await store.scripts.store_script(anna, "main", b"keep;", count_max=3)
        await store.scripts.activate(anna, "main")

    async def change(self) -> None:
        """Move, delete and mark some of it."""
        store = self.store
        inbox, trash = [(await store.mailboxes.find(self.account, name)).id for name in ("INBOX", "Trash")]
        await store.messages.store_flags(inbox, [FlagChange((1, 2), FlagChangeMode.ADD, FLAGGED, ("Urgent",))])
        await store.messages.move(inbox, [3, 4], trash, NOBODY)
        await store.messages.remove(inbox, [5, 6], NOBODY)


class CommonRebuildTests(RebuildCase):
    """Behaviour that is the same for every object store, tested with S3."""

    async def test_second_database_rebuild_does_not_bring_back_deleted_mail(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        self.lose_database()
        await self.rebuild()
        self.account = (await self.store.accounts.read_account(ANNA)).id
        await self.change()
        before = await self.read_account_contents(ANNA)
        total, _ = await self.rebuild()
        self.assertEqual((total.messages, total.problems), (0, []))
        self.assertEqual(await self.read_account_contents(ANNA), before)

    async def test_database_rebuild_from_s3_leaves_an_intact_account_unchanged(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        await self.change()
        before = await self.read_account_contents(ANNA)
        total, reports = await self.rebuild()
        self.assertEqual((total.messages, total.recovered, total.problems), (0, 0, []))
        self.assertEqual(reports[ANNA].remarks, ["it is here as it was, and is left alone"])
        self.assertEqual(await self.read_account_contents(ANNA), before)

    async def test_interrupted_database_rebuild_can_be_resumed_after_new_mail_has_arrived(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        self.lose_database()
        insert, calls = self.store.messages.insert, 0

        def fail_later(messages: Any) -> Any:
            nonlocal calls
            calls += 1
            return insert(messages) if calls < 2 else aio.start(_break())

        self.patch(self.store.messages, "insert", fail_later)
        with self.assertRaises(ConnectionError):
            await self.rebuild()
        self.store.messages.insert = insert  # type: ignore[method-assign]
        self.account = (await self.store.accounts.read_account(ANNA)).id
        await self.append("INBOX", make_message("New"))
        total, _ = await self.rebuild()
        self.assertEqual(total.problems, [])
        subjects = [raw for raw, _ in (await self.read_account_contents(ANNA))["INBOX"][-1]]
        self.assertEqual(len(subjects), 9)
        self.assertEqual(len(set(subjects)), 9)
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_database_rebuild_from_s3_restores_the_public_mailboxes_of_a_domain(self) -> None:
        await self.store.grants.create_domain_mailbox("example.org", "Team/Plans", ALL_RIGHTS, self.account)
        common = (await self.store.accounts.read_account("(shared)@example.org")).id
        await self.append("Team/Plans", make_message("For all"), account=common)
        await self.upload()
        await self.catalogue()
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((total.accounts, total.messages, total.problems), (3, 1, []))
        found = await self.read_account_contents("(shared)@example.org")
        self.assertEqual([raw for raw, _ in found["Team/Plans"][-1]], [make_message("For all")])
        self.assertNotIn("INBOX", found)
        await self.store.grants.create_domain_mailbox(
            "example.org", "Team/More", ALL_RIGHTS, (await self.store.accounts.read_account(ANNA)).id
        )
        self.assertEqual(await self.store.checks.find_contradictions(), [])

    async def test_rebuild_from_s3_adds_the_mail_that_a_restored_backup_lacks(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        self.lose_database()
        await self.rebuild()
        expected = (await self.read_account_contents(ANNA))["INBOX"][-1]
        # As if the dump were from before the last four messages; numbers are new, as after every restore.
        inbox = (await self.store.mailboxes.find((await self.store.accounts.read_account(ANNA)).id, "INBOX")).id
        self.sql("DELETE FROM messages WHERE mailbox_id = %s AND uid > 4", (inbox,))
        self.sql("DELETE FROM bodies AS b WHERE NOT EXISTS (SELECT FROM messages AS m WHERE m.body_id = b.id)")
        self.sql("UPDATE mailboxes SET uid_validity = nextval('uid_validities')")
        # The store has cached the listing, and learns nothing of these statements.
        await self.store.mailboxes.create((await self.store.accounts.read_account(ANNA)).id, NewMailbox("Later"))
        total, reports = await self.rebuild()
        self.assertEqual((total.messages, reports[ANNA].known, total.problems), (4, 5, []))
        self.assertEqual((await self.read_account_contents(ANNA))["INBOX"][-1], expected)

    async def test_database_rebuild_from_s3_keeps_uidvalidity_and_gives_clients_a_full_resync(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        row = await self.store.mailboxes.find(self.account, "INBOX")
        self.lose_database()
        await self.rebuild()
        account = (await self.store.accounts.read_account(ANNA)).id
        found = await self.store.mailboxes.find(account, "INBOX")
        self.assertEqual(found.uid_validity, row.uid_validity)
        self.assertGreater(found.uid_next, row.uid_next + 10_000_000)
        changes = await self.store.mailboxes.read_changes(found.id, row.highest_modseq)
        self.assertTrue(changes.is_complete)
        self.assertEqual(len(changes.columns.uids), 8)


class RebuildTests(RebuildCase):
    """Everything is lost except the bucket."""

    async def test_database_rebuild_restores_accounts_from_the_latest_catalogue_in_s3(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        await self.change()
        await self.catalogue()
        before = {address: await self.read_account_contents(address) for address in (ANNA, BOB)}
        self.lose_database()
        total, reports = await self.rebuild(dry_run=True)
        self.assertEqual((total.messages, total.deleted, total.lost), (9, 2, 0))
        self.assertEqual(await self.store.accounts.list_accounts(), [])
        total, reports = await self.rebuild()
        self.assertEqual((total.accounts, total.messages, total.deleted, total.recovered), (2, 9, 2, 0))
        self.assertEqual((total.problems, total.unclaimed, total.lost), ([], 0, 0))
        for address, expected in before.items():
            self.assertEqual(await self.read_account_contents(address), expected)
        scripts = await self.store.scripts.list_script_rows((await self.store.accounts.read_account(ANNA)).id)
        self.assertEqual([(one.name, one.active) for one in scripts], [("main", True)])
        self.assertEqual(await self.store.checks.find_contradictions(), [])
        self.assertEqual(reports[ANNA].remarks, ["it is new here", "it has no password"])

    async def test_rebuilt_account_keeps_its_link_with_a_provider_and_has_a_higher_generation(self) -> None:
        before = await self.store.accounts.find_login_account(ANNA)
        await self.store.accounts.link_provider(before, LINK)
        await self.catalogue()
        self.lose_database()
        await self.rebuild()
        after = await self.store.accounts.find_login_account(ANNA)
        self.assertEqual((after.provider_links, after.generation > before.generation), ((LINK,), True))

    async def test_database_rebuild_from_s3_recovers_mail_that_is_newer_than_the_metadata_backup(self) -> None:
        await self.catalogue()
        await self.fill()
        await self.upload()
        before = {address: await self.read_account_contents(address) for address in (ANNA, BOB)}
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((total.messages, total.recovered, total.problems), (9, 2, []))
        for address, expected in before.items():
            found = await self.read_account_contents(address)
            # A large message's mailbox is not known yet when its body is stored.
            ((large, _),) = found.pop("Recovered")[-1]
            self.assertEqual(large, make_message("Large to both", size=2 * SMALL))
            uids, flags, messages = expected["INBOX"][2], expected["INBOX"][3], expected["INBOX"][5]
            self.assertEqual(messages.pop()[0], TRACE + large)
            self.assertEqual((uids.pop(), flags.pop()), (len(uids) + 1, 0))
            found["subscribed"] = tuple(name for name in found["subscribed"] if name != "Recovered")
            # No label refers to an empty mailbox.
            for mailboxes in (found, expected):
                mailboxes.pop("Entwürfe  und", None)
            self.assertEqual(found, expected)

    @skipIf(SKIP_LONG, SKIP_LONG)
    async def test_rebuild_of_a_lost_database_ignores_catalogues_written_after_the_loss(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        before = await self.read_account_contents(ANNA)
        self.lose_database()
        # Another account has Anna's former id, and Anna already has a new account.
        await self.store.accounts.create("carl@example.org", HASH, DEFAULT_MAILBOXES)
        await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES)
        await self.catalogue()
        total, _ = await self.rebuild()
        self.assertEqual((total.messages, total.recovered, total.problems), (11, 0, []))
        found = await self.read_account_contents(ANNA)
        self.assertEqual(found, before)
        self.assertEqual((await self.read_account_contents("carl@example.org"))["INBOX"][-1], [])
        # After a second loss, the first database's catalogue is no longer used.
        self.account = (await self.store.accounts.read_account(ANNA)).id
        await self.change()
        await self.catalogue()
        before = await self.read_account_contents(ANNA)
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((total.accounts, total.deleted, total.problems), (3, 2, []))
        self.assertEqual(await self.read_account_contents(ANNA), before)

    async def test_database_rebuild_from_s3_does_not_restore_a_deleted_large_message(self) -> None:
        self.patch(label_reading, "UPLOAD_MARGIN", 0.0)
        await self.deliver(make_message("Large", size=2 * SMALL), self.account)
        inbox = (await self.store.mailboxes.find(self.account, "INBOX")).id
        await self.store.messages.remove(inbox, [1], NOBODY)
        await aio.sleep(reactor, 0.01)  # type: ignore[arg-type]
        await self.catalogue()
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((total.messages, total.recovered, total.deleted), (0, 0, 1))

    async def test_database_rebuild_gives_mail_without_a_label_only_to_the_recovery_account(self) -> None:
        await self.append("INBOX", make_message("For Anna", to="Anna <A@example.org>"))
        await self.append("INBOX", make_message("For both", to=f"{ANNA}, {BOB}"))
        await self.append("INBOX", make_message("For a list", to="list@example.com"))
        await self.upload()
        self.server.s3.labels.clear()
        self.lose_database()
        self.account = await self.store.accounts.create(ANNA, HASH, DEFAULT_MAILBOXES, aliases=["a@example.org"])
        self.bob = await self.store.accounts.create(BOB, HASH, DEFAULT_MAILBOXES)
        total, _ = await self.rebuild()
        self.assertEqual((total.accounts, total.recovered, total.unclaimed), (0, 0, 3))
        total, _ = await self.rebuild(owner=BOB)
        self.assertEqual((total.recovered, total.unclaimed), (3, 0))
        self.assertNotIn("Recovered", await self.read_account_contents(ANNA))
        recovered = (await self.read_account_contents(BOB))["Recovered"][-1]
        self.assertEqual([date for _, date in recovered], [datetime(2024, 2, 5, 10, tzinfo=UTC)] * 3)

    async def test_rebuilding_the_database_from_s3_reports_a_body_that_was_never_uploaded(self) -> None:
        await self.fill()
        await self.upload()
        await self.store.accounts.set_status(self.bob, AccountStatus.DELETED)
        await self.append("INBOX", make_message("Only staged"))
        await self.catalogue()
        self.lose_database()
        total, reports = await self.rebuild()
        self.assertEqual((list(reports), total.lost), ([ANNA], 1))
        self.assertRegex(total.problems[0], f"^{ANNA}: INBOX, UID 9: its body is not in the object store")


async def _break() -> None:
    raise ConnectionError("the cable is cut")


class SealedRebuildTests(RebuildTests):
    """The same tests with encrypted objects."""

    async def make_objects(self) -> Any:
        inner = PackingObjectStore(await super().make_objects())
        return SealedObjectStore(inner, KeyRing([b"k" * 32]), reactor=reactor)

    async def test_sealed_objects_in_s3_reveal_no_metadata_such_as_mailbox_names(self) -> None:
        await self.fill()
        await self.upload()
        await self.catalogue()
        stored = b"".join(data for data, _ in self.server.s3.objects.values())
        told = stored + "".join(self.server.s3.labels.values()).encode()
        # Four letters alone occur by chance in labels, which are in Base64.
        for word in (b"anna@", b"INBOX", b"Entw\xc3", b"Entw\\", b"Entw%", b"Subject"):
            self.assertNotIn(word, told)


class PackedRebuildTests(SealedRebuildTests):
    """The same with all small bodies in packs."""

    packs = True

    async def _set_up(self) -> None:
        self.patch(upload, "PACK_MIN", 1)
        await super()._set_up()

    async def test_database_rebuild_gives_mail_without_a_label_only_to_the_recovery_account(self) -> None:
        self.packs = False
        await super().test_database_rebuild_gives_mail_without_a_label_only_to_the_recovery_account()

    async def test_database_rebuild_finds_bodies_even_if_the_catalogue_still_names_their_old_pack(self) -> None:
        await self.fill()
        await self.catalogue()
        await self.upload()
        refs = [
            ref for ref in await self.store.checks.list_bodies(after=BodyId(0), limit=99) if find_slot(ref.object_key)
        ]
        (old,) = {key.partition("+")[0].rpartition("/")[0] for key in [ref.object_key for ref in refs]}
        members = [(ref, await self.objects.get(ref.object_key)) for ref in refs]
        moved = await BodyPacker(self.store.bodies, self.objects).pack(members, {}, left=old)
        await self.objects.delete([old])
        before = {address: await self.read_account_contents(address) for address in (ANNA, BOB)}
        self.lose_database()
        total, _ = await self.rebuild()
        self.assertEqual((moved, total.messages, total.lost, total.recovered), (8, 11, 0, 0))
        for address, expected in before.items():
            self.assertEqual(await self.read_account_contents(address), expected)


class DirectoryRebuildTests(RebuildTests):
    """The same with a directory."""

    async def make_objects(self) -> Any:
        self.folder = Path(self.mktemp())
        objects = DirectoryObjectStore(self.folder, reactor=reactor)
        self.addCleanup(objects.close)
        return objects

    async def test_database_rebuild_gives_mail_without_a_label_only_to_the_recovery_account(self) -> None:
        raise SkipTest("the test removes the labels in the S3 server; bodies without labels are read by the same code")
