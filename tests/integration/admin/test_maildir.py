"""`sora-admin import-maildir` and `export-maildir` as operators call them, beside the server's database."""

import bz2
import gzip
import json
import os
import shutil
import socket
import sqlite3
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, cast

from twisted.internet import reactor

from sora.admin.migration.bulk_command import open_bulk_run
from sora.config.load import load_configuration
from sora.core.mailbox.flags import FLAGGED, SEEN, FlagChangeMode
from sora.core.mailbox.quota import QuotaLimits
from sora.core.mailbox.rights import RightsEdit, parse_rights
from sora.mail.account_report import AccountReport
from sora.mail.mailbox.mailbox_rules import DEFAULT_MAILBOXES
from sora.migration.dovecot.doveadm import Dovecot, DovecotMailLocation
from sora.migration.dovecot.move_directions import MoveToDovecot, MoveTools
from sora.migration.maildir.folder_names import FolderLayout
from sora.migration.maildir.import_options import ImportOptions
from sora.storage.disk.object_store import DirectoryObjectStore
from sora.storage.interfaces.contacts import FIRST_BOOK, CardContent, StoredCard
from sora.storage.interfaces.model import Actor, FlagChange, NewMailbox
from tests.contract.mail import new_message
from tests.integration.admin.admin_case import USER
from tests.integration.admin.dovecot_maildir import FIRST, MaildirBuilder, contents, mail
from tests.integration.admin.maildir_case import MaildirCase, OpenStores
from tests.support.long import long_test

SCRIPT = b'require "fileinto";\nif header :contains "subject" "plan" { fileinto "Work"; }\n'


class RoundTripTests(MaildirCase):
    """Importing a Maildir and exporting it again."""

    # Covers U4 of docs/develop/test-cases.md.
    async def test_maildir_is_unchanged_after_import_and_export(self) -> None:
        made = self.made
        for uid, letters in ((3, ""), (4, "S"), (9, "DFRSTab")):
            made.add("", mail(f"Number {uid}"), uid, letters, pop3="old-9" if uid == 9 else "")
        made.add("", mail("Fresh"), 29, None)
        made.mailbox(".Entw&APw-rfe.2026", 1_600_000_002, uid_next=5_000, keywords=("Later",))
        for uid in (7, 8, 4_999):
            made.add(".Entw&APw-rfe.2026", mail("The same"), uid, "a", arrived=FIRST)
        made.mailbox(".50% *off*", 1_600_000_002, uid_next=1)
        (made.path / "subscriptions").write_text("V\t2\n\nINBOX\nEntw&APw-rfe\t2026\nGone\n")
        scripts = self.folder / "sieve"
        scripts.mkdir()
        (scripts / "work.sieve").write_bytes(SCRIPT)
        (scripts / "other.sieve").write_bytes(b"keep;\n")
        (self.folder / ".dovecot.sieve").symlink_to("sieve/work.sieve")
        before = contents(made.path)

        own = ("--email", USER, "--path", str(made.path), "--sieve-path", str(scripts), "--json")
        report = json.loads(await self.admin("import-maildir", *own, "--preserve-uids"))
        self.assertEqual((report["messages"], report["scripts"], report["problems"]), (7, 2, []))
        inbox = await self.row()
        self.assertEqual((inbox.uid_validity, inbox.uid_next, inbox.recent), (1_600_000_001, 30, 1))
        names = await self.store.messages.read_foreign_unique_ids(inbox.id)
        self.assertEqual((names[9], names[4]), ("old-9", f"00000004{1_600_000_001:08x}"))

        back = self.folder / "Back"
        out = ("--email", USER, "--path", str(back), "--sieve-path", str(self.folder / "scripts"))
        said = await self.admin("export-maildir", *out)
        self.assertRegex(said, rf"{USER}: 7 messages \(900 bytes\) in \d+ mailboxes copied, 2 filter scripts\n")
        after = contents(back)
        self.assertEqual({name: after[name] for name in before}, before)
        self.assertIn(" Pold-9 :", (back / "dovecot-uidlist").read_text())
        lines = set((back / "subscriptions").read_text().removeprefix("V\t2\n\n").splitlines())
        self.assertEqual(lines, {"INBOX", "Entw&APw-rfe\t2026", "Gone"})
        self.assertEqual((self.folder / "scripts" / ".dovecot.sieve").read_bytes(), SCRIPT)

    async def test_second_maildir_import_picks_up_new_mail_and_flag_changes(self) -> None:
        first = self.made.add("", mail("One"), 1, "S")
        self.made.add("", mail("Two"), 2, "Sa")
        self.assertEqual((await self.run_import(preserve_uids=True)).messages, 2)
        inbox = await self.row()
        await self.store.messages.store_flags(inbox.id, [FlagChange((1, 2), FlagChangeMode.ADD, FLAGGED, ())])
        first.rename(first.with_name(first.name.replace(":2,S", ":2,Rb")))
        self.made.add("", mail("Three"), 30, "")
        report = await self.run_import(preserve_uids=True)
        self.assertEqual((report.messages, report.known, report.flagged), (1, 2, 1))
        columns = (await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)).columns
        self.assertEqual((list(columns.uids), list(columns.flags)), ([1, 2, 30], [2 | FLAGGED, SEEN | FLAGGED, 0]))
        self.assertEqual(columns.keywords, {1: ("Urgent",), 2: ("$Forwarded",)})

    async def test_maildir_import_mirrors_deletions_only_with_the_delete_option(self) -> None:
        gone = self.made.add("", mail("One"), 1, "S")
        self.made.add("", mail("Two"), 2, "S")
        for folder in (".Old", ".Old.Older"):
            self.made.mailbox(folder, 9, uid_next=2)
            self.made.add(folder, mail(folder), 1, "S")
        await self.run_import(delete=True)
        gone.unlink()
        for folder in (".Old", ".Old.Older"):
            shutil.rmtree(self.made.path / folder)
        self.assertEqual(((await self.run_import()).deleted, (await self.row()).messages), (0, 2))
        (self.made.path / "cur" / "new:2,S").write_bytes(mail("Three"))
        report = await self.run_import(delete=True)
        self.assertEqual((report.deleted, report.messages, (await self.row()).messages), (3, 1, 2))
        names = [row.name for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes]
        self.assertNotIn("Old", names)

    async def test_maildir_export_updates_the_original_maildir_with_changes_made_since_the_import(self) -> None:
        for uid in (3, 4, 5):
            self.made.add("", mail(f"Number {uid}"), uid, "Sa", pop3="old-3" if uid == 3 else "")
        unlisted = self.made.add("", mail("Dovecot has not seen it"), None, "")
        await self.run_import(preserve_uids=True, until=datetime(2020, 1, 1, tzinfo=UTC))
        self.assertEqual((await self.row()).messages, 0)
        await self.run_import(preserve_uids=True)
        unlisted.unlink()
        before = contents(self.made.path)["."]["messages"]
        inbox = await self.row()
        who = Actor(self.account, USER, "imap", "")
        await self.store.messages.store_flags(
            inbox.id, [FlagChange((3,), FlagChangeMode.REMOVE, SEEN, ()), FlagChange((4,), FlagChangeMode.ADD, 8, ())]
        )
        await self.store.messages.expunge(inbox.id, None, who)
        await self.store.messages.insert(
            [new_message(inbox.id, mail("New"), internal_date=datetime(2025, 1, 1, tzinfo=UTC))]
        )
        report = await self.run_export(self.made.path, delete=True)
        self.assertEqual((report.messages, report.flagged, report.deleted, report.problems), (2, 1, 1, []))
        after = contents(self.made.path)["."]
        self.assertEqual(
            (after["validity"], after["next"], sorted(after["messages"])), (1_600_000_001, 32, [3, 5, 30, 31])
        )
        self.assertEqual(after["messages"][5], before[5])
        self.assertEqual(after["messages"][3][1], {"$Forwarded"})
        lines = (self.made.path / "dovecot-uidlist").read_text()
        self.assertRegex(lines, r"\n3 Pold-3 :\S+\n5 :")

    async def test_import_names_a_mailbox_that_the_namespace_of_shared_mailboxes_hides(self) -> None:
        self.made.mailbox(".Shared.Plans", 1_600_000_002, uid_next=1)
        self.assertEqual((await self.run_import()).remarks, [])
        self.config.write_text(self.config.read_text() + "\n[shared_mailboxes]\nenabled = true\n")
        (remark,) = (await self.run_import()).remarks
        self.assertIn("Shared: it is hidden", remark)

    async def test_maildir_export_applies_mailbox_renames_and_deletions(self) -> None:
        for number, name in enumerate((".Work", ".Old", ".Kept"), 1):
            self.made.mailbox(name, 1_600_000_001 + number, uid_next=9)
            self.made.add(name, mail(name), 3, "S")
        await self.run_import(preserve_uids=True)
        who = Actor(self.account, USER, "imap", "")
        await self.store.mailboxes.rename(self.account, "Work", "Job")
        await self.store.mailboxes.delete(self.account, "Old", who)
        await self.store.mailboxes.delete(self.account, "Kept", who)
        again = await self.store.mailboxes.create(self.account, NewMailbox("Kept"))
        self.made.add(".Old", mail("Nobody here has seen it"), 4, "")
        report = await self.run_export(self.made.path, delete=True)
        self.assertEqual((report.messages, report.deleted, report.problems), (1, 3, []))
        after = contents(self.made.path)
        self.assertNotIn(".Work", after)
        self.assertEqual([len(after[name]["messages"]) for name in (".Job", ".Old", ".Kept")], [1, 1, 0])
        self.assertEqual(after[".Job"]["validity"], 1_600_000_002)
        self.assertEqual(after[".Kept"]["validity"], again.uid_validity)

    async def test_migration_from_a_running_dovecot_skips_a_message_until_it_has_a_uid(self) -> None:
        self.made.add("", mail("Numbered"), 7, "")
        file = self.made.add("", mail("Not yet"), None, "")
        self.assertEqual((await self.run_import(preserve_uids=True, is_part_of_move=True)).messages, 1)
        with (self.made.path / "dovecot-uidlist").open("a") as lines:
            lines.write(f"35 :{file.name.partition(':')[0]}\n")
        self.assertEqual((await self.run_import(preserve_uids=True, is_part_of_move=True)).messages, 1)
        opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        self.assertEqual(list(opened.columns.uids), [7, 35])

    async def test_maildir_import_copies_mail_that_reached_dovecot_after_the_migration(self) -> None:
        for uid in (3, 4):
            self.made.add("", mail(f"Number {uid}"), uid, "")
        await self.run_import(preserve_uids=True)
        await self.store.accounts.pause(self.account, 30)
        self.assertTrue(await self.store.accounts.move_to_backend(self.account, "here", is_served_here=True))
        inbox = await self.row()
        await self.store.messages.remove(inbox.id, [3], Actor(self.account, USER, "imap", ""))
        next((self.made.path / "cur").glob("*M2P7*")).unlink()
        self.made.add("", mail("Late"), 30, "S")
        report = await self.run_import(preserve_uids=True, delete=True, is_part_of_move=True)
        self.assertEqual((report.messages, report.deleted, report.problems), (1, 0, []))
        opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        # The late message gets a UID that no client knows for another message.
        self.assertEqual(list(opened.columns.uids), [4, inbox.uid_next])
        (self.made.path / "sora-maildir.db").unlink()
        report = await self.run_import(preserve_uids=True, is_part_of_move=True)
        self.assertIn("late messages cannot be found", report.problems[0])

    async def test_importing_a_maildir_that_sora_exported_creates_no_duplicate_messages(self) -> None:
        inbox = await self.row()
        await self.store.messages.insert([new_message(inbox.id, mail(f"Number {number}")) for number in range(3)])
        await self.run_export(self.made.path)
        state = sqlite3.connect(self.made.path / "sora-maildir.db")
        state.execute("DELETE FROM messages WHERE uid > 1")
        state.commit()
        state.close()
        [file] = (self.made.path / "new").glob("*.M2P*")
        file.rename(self.made.path / "cur" / f"{file.name}:2,S")
        report = await self.run_import(preserve_uids=True, delete=True)
        self.assertEqual((report.messages, report.known, report.flagged), (0, 3, 1))
        opened = await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)
        self.assertEqual(list(opened.columns.flags), [0, SEEN, 0])
        report = await self.run_export(self.made.path, delete=True)
        self.assertEqual((report.messages, report.known, report.deleted), (0, 3, 0))

    @long_test
    async def test_maildir_export_ignores_a_uidlist_lock_left_by_a_dead_process(self) -> None:
        for text, free in (("1:elsewhere", False), (f"999999999:{socket.gethostname()}", True)):
            (self.made.path / "dovecot-uidlist.lock").write_text(text)
            self.assertEqual(not (await self.run_export(self.made.path)).problems, free)

    async def test_repeated_maildir_import_stores_no_duplicates_even_without_its_state_file(self) -> None:
        twin = mail("The same")
        for uid in (1, 2):
            self.made.add("", twin, uid, "S", arrived=FIRST)
        await self.run_import(clean=True)
        self.assertFalse((self.made.path / "sora-maildir.db").exists())
        self.made.add("", twin, 3, "S", arrived=FIRST)
        report = await self.run_import()
        self.assertEqual((report.messages, report.known, (await self.row()).messages), (1, 2, 3))
        report = await self.run_import(again=True)
        self.assertEqual((report.messages, report.known, (await self.row()).messages), (0, 3, 3))

    async def test_maildir_import_ignores_progress_that_was_saved_for_another_account(self) -> None:
        self.made.add("", mail("One"), 1, "S")
        await self.run_import()
        await self.store.accounts.create("other@example.com", "{BLF-CRYPT}x", DEFAULT_MAILBOXES)
        self.assertEqual((await self.run_import(user="other@example.com")).messages, 1)

    async def test_maildir_import_does_not_skip_a_message_listed_in_an_old_format_progress_file(self) -> None:
        file = self.made.add("", mail("One"), 1, "S")
        database = sqlite3.connect(self.made.path / "sora-maildir.db")
        database.execute(
            "CREATE TABLE messages (id INTEGER PRIMARY KEY, path TEXT, filename TEXT, hash TEXT, size INTEGER, "
            "mailbox TEXT, UNIQUE (hash, mailbox), UNIQUE (filename, mailbox))"
        )
        values = (str(file), file.name, "ab", 3, "INBOX")
        database.execute("INSERT INTO messages (path, filename, hash, size, mailbox) VALUES (?, ?, ?, ?, ?)", values)
        database.execute("INSERT INTO messages (path, filename, hash, size, mailbox) VALUES ('x', 'y', 'cd', 1, 'Old')")
        database.commit()
        database.close()
        self.assertEqual((await self.run_import()).messages, 1)
        database = sqlite3.connect(self.made.path / "sora-maildir.db")
        self.addCleanup(database.close)
        rows = database.execute("SELECT mailbox, s3_uploaded, uid FROM messages ORDER BY mailbox").fetchall()
        self.assertEqual(rows, [("INBOX", 1, 1), ("Old", 1, None)])

    async def test_dry_run_of_maildir_import_or_export_changes_nothing(self) -> None:
        self.made.add("", mail("One"), 1, "S")
        self.made.mailbox(".Work", 7, uid_next=1)
        report = await self.run_import(dry_run=True)
        self.assertEqual((report.messages, report.mailboxes), (1, 2))
        self.assertEqual(((await self.row()).messages, (self.made.path / "sora-maildir.db").exists()), (0, False))
        await self.store.messages.insert([new_message((await self.row()).id)])
        back = self.folder / "Back"
        self.assertEqual((await self.run_export(back, dry_run=True)).messages, 1)
        self.assertFalse(back.exists())

    async def test_maildir_import_and_export_preserve_acls_and_quota(self) -> None:
        await self.store.accounts.create("bob@example.com", "{BLF-CRYPT}x", DEFAULT_MAILBOXES)
        self.made.mailbox(".Sent Items", 7, uid_next=1)
        (self.made.path / ".Sent Items" / "dovecot-acl").write_text("user=bob lr\nuser=nobody l\nowner lrwstipekxa\n")
        (self.made.path / "maildirsize").write_text("1000000S,500C\n12 1\n")
        report = await self.run_import()
        self.assertIn("nobody@example.com has no rights here", " ".join(report.remarks))
        sent = await self.row("Sent Items")
        self.assertEqual(sent.special_use, "\\Sent")
        names = [row.name for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes]
        self.assertNotIn("Sent", names)
        (entry,) = await self.store.grants.read_acl_entries(sent.id)
        self.assertEqual((entry.identifier, entry.grant.rights), ("bob@example.com", parse_rights("lr")))
        self.assertEqual(
            (await self.store.quotas.read_account_usage(self.account)).limits,
            QuotaLimits(storage=1_000_000, messages=500),
        )
        back = self.folder / "Back"
        await self.store.grants.change_rights(sent.id, "anyone", RightsEdit.REPLACE, parse_rights("l"), negative=False)
        await self.run_export(back, layout=FolderLayout.FOLDERS)
        self.assertEqual((back / "Sent Items" / "dovecot-acl").read_text(), "anyone l\nuser=bob@example.com lr\n")
        self.assertEqual((back / "maildirsize").read_text(), "1000000S,500C\n0 0\n")

    async def test_maildir_export_has_the_present_contacts_with_their_photos(self) -> None:
        card = CardContent(FIRST_BOOK, "u1", '{"uid":"u1"}', '{"1":{"kind":"photo"}}')
        await self.store.contacts.add_cards(self.account, [card], count_max=9, size_max=999)
        file = self.folder / "Back/sora-contacts.json"
        await self.run_export(file.parent)
        self.assertEqual(json.loads(file.read_text()), [{"uid": "u1", "media": {"1": {"kind": "photo"}}}])
        await self.store.contacts.remove_book_cards(self.account, FIRST_BOOK)
        await self.run_export(file.parent)
        self.assertFalse(file.exists())

    async def read_cards(self) -> dict[str, Any]:
        stored = await self.store.contacts.read_cards(self.account, None)
        return {card.content.uid: json.loads(card.content.text)["prodId"] for card in stored}

    def write_cards(self, *others: Any, **versions: str) -> None:
        moment = "2026-01-02T03:04:05Z"
        common = {"@type": "Card", "version": "1.0", "created": moment, "updated": moment}
        cards = [common | {"uid": uid, "prodId": version} for uid, version in versions.items()]
        others = tuple(common | other if isinstance(other, dict) else other for other in others)
        (self.made.path / "sora-contacts.json").write_text(json.dumps([*cards, *others]))

    async def test_exported_contacts_return_with_their_photos(self) -> None:
        photo = {"1": {"kind": "photo", "uri": "data:image/png;base64,AAAA"}}
        self.write_cards({"uid": "u1", "name": {"full": "Zoë"}, "media": photo})
        self.assertEqual((await self.run_import(dry_run=True)).problems, [])
        self.assertEqual((await self.run_import(patterns=("INBOX",))).problems, [])
        self.assertEqual(await self.read_cards(), {})
        self.assertEqual((await self.run_import()).problems, [])
        await self.run_export(self.folder / "Back")
        files = (self.made.path / "sora-contacts.json", self.folder / "Back/sora-contacts.json")
        self.assertEqual(*[json.loads(file.read_text()) for file in files])

    async def test_repeated_import_spares_contacts_that_were_changed_or_deleted_here(self) -> None:
        contacts = self.store.contacts
        self.write_cards(edited="old", deleted="old", untouched="old", dropped="old")
        await self.run_import()
        await contacts.remove_cards(self.account, [await contacts.find_card(self.account, "deleted") or 0])
        (card,) = await contacts.read_cards(self.account, [await contacts.find_card(self.account, "edited") or 0])
        own = CardContent(FIRST_BOOK, "edited", card.content.text.replace("old", "own"))
        await contacts.replace_card(self.account, StoredCard(card.id, card.version, own), size_max=9_999)
        self.write_cards(edited="new", deleted="new", untouched="new", added="new")
        report = await self.run_import()
        self.assertEqual(
            await self.read_cards(), {"edited": "own", "untouched": "new", "dropped": "old", "added": "new"}
        )
        self.assertIn("sora-contacts.json: these cards differ here, and stay: edited", report.remarks)

    async def test_import_names_bad_contacts_and_takes_the_others(self) -> None:
        blob = {"1": {"kind": "photo", "blobId": "b1"}}
        self.write_cards(7, {"uid": "a", "emails": 1}, {"uid": "b", "media": blob}, good="new")
        problems = (await self.run_import()).problems
        self.assertEqual([text.split(": ")[1] for text in problems], ["card 2", "card 3", "card 4"])
        self.assertEqual(await self.read_cards(), {"good": "new"})
        for text in ("[", "{}", '["\\ud800"]', "[" * 9_999):
            (self.made.path / "sora-contacts.json").write_text(text)
            (problem,) = (await self.run_import()).problems
            self.assertRegex(problem, "^sora-contacts.json: ")

    async def test_repeated_maildir_export_applies_flag_changes_and_deletions(self) -> None:
        inbox = await self.row()
        await self.store.messages.insert([new_message(inbox.id, mail(f"Number {n}")) for n in range(3)])
        back = self.folder / "Back"
        self.assertEqual((await self.run_export(back)).messages, 3)
        await self.store.messages.store_flags(inbox.id, [FlagChange((2,), FlagChangeMode.ADD, SEEN, ("Work",))])
        await self.store.messages.store_flags(inbox.id, [FlagChange((3,), FlagChangeMode.ADD, 8, ())])
        await self.store.messages.expunge(inbox.id, None, Actor(self.account, USER, "imap", ""))
        report = await self.run_export(back)
        self.assertEqual((report.messages, report.flagged, len(contents(back)["."]["messages"])), (0, 1, 3))
        (back / "sora-maildir.db").unlink()
        await self.run_export(back, delete=True)
        messages = contents(back)["."]["messages"]
        self.assertEqual({uid: flags for uid, (_, flags, _, _) in messages.items()}, {1: set(), 2: {"S", "Work"}})


class LateMailTests(MaildirCase):
    """An account that has moved back to Dovecot, while a delivery through a proxy still arrives here."""

    async def _set_up(self) -> None:
        await super()._set_up()
        self.made.add("", mail("From before"), 1, "S")
        self.saved: list[tuple[str, str, bytes]] = []
        await self.run_import(preserve_uids=True)

    def save(self, *words: Any) -> None:
        """Take a message as `Dovecot.save` does."""
        self.saved.append(words)

    async def fetch_late(self, *, copied: bool) -> AccountReport:
        """Deliver a message, and run the last step of a move back."""
        await self.store.messages.insert([new_message((await self.row()).id, mail("Late"))])
        objects = DirectoryObjectStore(self.objects.absolute(), reactor=reactor)
        home = DovecotMailLocation(str(self.made.path.absolute()), None, is_copy=copied)
        try:
            async with open_bulk_run(OpenStores(self.store, objects), load_configuration(self.config), reactor) as run:
                tools = MoveTools(
                    run=run,
                    dovecot=cast(Dovecot, SimpleNamespace(save_message=self.save)),
                    staging="",
                    options=ImportOptions(size_max=1_000_000),
                    report_step=lambda *_: None,
                )
                account = await self.store.accounts.read_account(USER)
                return await MoveToDovecot(tools, account, USER, home).fetch_late_mail()
        finally:
            await objects.close()

    async def test_mail_arriving_during_a_migration_back_to_dovecot_is_written_into_the_maildir(self) -> None:
        report = await self.fetch_late(copied=False)
        self.assertEqual((report.messages, report.problems), (1, []))
        files = [file.read_text() for name in ("cur", "new") for file in (self.made.path / name).iterdir()]
        self.assertEqual(sorted("Late" in text for text in files), [False, True])

    async def test_migration_back_to_dovecot_also_transfers_new_mail_to_a_non_maildir_store(self) -> None:
        for number in range(2):
            self.assertEqual((await self.fetch_late(copied=True)).messages, 1)
            self.assertEqual(len(self.saved), number + 1)
            self.assertEqual(self.saved[-1][:2], (USER, "INBOX"))
            self.assertIn(b"Subject: Late\r\n", self.saved[-1][2])


class SubscriptionTests(MaildirCase):
    """Subscriptions after an import; mail clients show only subscribed mailboxes."""

    async def subscriptions(self) -> set[str]:
        """Return the subscribed mailboxes, without those that every account has."""
        listing = await self.store.mailboxes.read_listing(self.account)
        return set(listing.subscriptions) - {"INBOX", "Archive", "Drafts", "Junk", "Sent", "Trash"}

    def make(self, *folders: str) -> None:
        """Make empty mailboxes."""
        for number, folder in enumerate(folders, 7):
            self.made.mailbox(folder, number, uid_next=1)

    async def test_import_subscribes_the_user_to_new_mailboxes_if_the_maildir_has_no_subscriptions_file(self) -> None:
        self.make(".Clients", ".Clients.2026")
        await self.run_import()
        self.assertEqual(await self.subscriptions(), {"Clients", "Clients/2026"})
        await self.store.mailboxes.unsubscribe(self.account, "Clients")
        self.make(".New")
        await self.run_import()
        self.assertEqual(await self.subscriptions(), {"Clients/2026", "New"})

    async def test_maildir_import_understands_a_hand_edited_subscriptions_file(self) -> None:
        self.make(".Clients", ".Work.2026", ".Sent Items ", ".Other")
        for data in (
            b"INBOX\r\nClients \r\nWork.2026\r\nSent Items \r\n",
            b"INBOX.Clients\rINBOX.Work.2026\rSent Items ",
        ):
            (self.made.path / "subscriptions").write_bytes(data)
            report = await self.run_import(again=True)
            self.assertEqual(report.problems, [])
            self.assertEqual(await self.subscriptions(), {"Clients", "Work/2026", "Sent Items "})
            for name in await self.subscriptions():
                await self.store.mailboxes.unsubscribe(self.account, name)

    async def test_maildir_import_strips_the_inbox_prefix_from_courier_subscriptions(self) -> None:
        self.make(".Clients", ".Other")
        (self.made.path / "courierimapsubscribed").write_bytes(b"INBOX\nINBOX.Clients\nInbox.Gone.Long\n")
        await self.run_import()
        self.assertEqual(await self.subscriptions(), {"Clients", "Gone/Long"})


class PublicNamespaceTests(MaildirCase):
    """Mailboxes without an INBOX."""

    async def mailboxes(self) -> set[str]:
        """Return the names of mailboxes that have messages."""
        return {row.name for row in (await self.store.mailboxes.read_listing(self.account)).mailboxes if row.messages}

    async def test_public_folders_are_imported_from_every_maildir_layout(self) -> None:
        for folders, file in (
            ((".Company", ".Company.2026"), "x"),
            (("News", "News/2026"), "y"),
            (("Plans", "Notes"), "dovecot.list.index.log"),
        ):
            made = MaildirBuilder(self.folder / f"public{file}")
            for folder in folders:
                made.mailbox(folder, 9, uid_next=2)
                made.add(folder, mail(folder), 1, "S")
            (made.path / file).touch()
            self.assertEqual((await self.run_import(path=made.path, preserve_uids=True)).messages, 2)
            self.assertEqual((await self.run_import(path=made.path, preserve_uids=True)).known, 2)
            self.assertTrue((made.path / "sora-maildir.db").exists())
        expected = {"Company", "Company/2026", "News", "News/2026", "Plans", "Notes"}
        self.assertEqual(await self.mailboxes(), expected)

    async def test_import_accepts_a_directory_of_several_maildirs_only_as_public_mailboxes(self) -> None:
        made = MaildirBuilder(self.folder / "public")
        for folder in ("Plans", "Notes"):
            made.mailbox(folder, 9, uid_next=2)
            made.add(folder, mail(folder), 1, "S")
        self.assertIn("add --public", (await self.run_import(path=made.path)).problems[0])
        self.assertEqual((await self.run_import(path=made.path, public=True)).messages, 2)
        self.assertEqual((await self.run_import(path=made.path, public=True)).known, 2)
        self.assertEqual(await self.mailboxes(), {"Plans", "Notes"})

    async def test_import_refuses_a_directory_that_holds_the_maildirs_of_several_users(self) -> None:
        for folders in (("ann", "bob"), (".maildir",), ("ann/Maildir", "bob/Maildir"), ("carl", "carl/Work", "dora")):
            made = MaildirBuilder(self.folder / folders[0].replace("/", "_"))
            for folder in folders:
                made.mailbox(folder, 9, uid_next=1)
            (made.path / folders[0] / "subscriptions").touch()
            report = await self.run_import(path=made.path)
            self.assertRegex(" ".join(report.problems), f"it is no Maildir.*; is .*/{folders[0]} the one")

    async def test_maildir_import_refuses_a_dbox_directory_with_an_explanation(self) -> None:
        (self.folder / "mdbox" / "mailboxes" / "INBOX" / "dbox-Mails").mkdir(parents=True)
        report = await self.run_import(path=self.folder / "mdbox")
        self.assertIn("it is an mdbox or sdbox, which only Dovecot can read", report.problems[0])


# Covers U4 of docs/develop/test-cases.md.
class BadInputTests(MaildirCase):
    """A bad input is reported and does not prevent the import of the rest."""

    async def test_maildir_import_reports_broken_messages_and_imports_the_rest(self) -> None:
        made = self.made
        good = [made.add("", raw, uid, "S") for uid, raw in enumerate(self.make_malformed_messages(), 1)]
        made.add("", mail("packed"), 20, "S", pack=gzip.compress)
        made.add("", mail("packed, too"), 21, "S", pack=bz2.compress)
        made.add("", mail("cut"), 22, "S", pack=lambda data: gzip.compress(data)[:-9])
        made.add("", b"", 23, "S")
        made.add("", mail("large", "x" * 2_000), 24, "S")
        made.add("", b"CRYPTED\x03\x07\x02" + bytes(90), 25, "S")
        (made.path / "cur" / "link:2,S").symlink_to("/etc/passwd")
        (made.path / "cur" / "folder:2,S").mkdir()
        os.mkfifo(made.path / "cur" / "pipe:2,S")
        (made.path / ".Link").symlink_to("/etc")
        report = await self.run_import(size_max=1_500)
        self.assertEqual(report.messages, len(good) + 2, report)
        problems = "\n".join(report.problems)
        for expected in (
            r"cur/\S+: its compressed octets are cut off",
            r"cur/\S+: it is empty",
            r"cur/\S+: it has \d+ octets, and 1500 is the limit",
            r"cur/\S+: Dovecot has encrypted it \(mail_crypt\)",
            r"cur/link:2,S: it is a link, and links are not followed",
            r"cur/folder:2,S: it is no file",
            r"cur/pipe:2,S: it is no file",
            r"\.Link: it is no folder, or a link",
        ):
            self.assertRegex(problems, expected)
        self.assertEqual(len(report.problems), 8)

    def make_malformed_messages(self) -> list[bytes]:
        """Return malformed messages that must still be imported."""
        return [
            b"Subject: no date\r\n\r\nText\r\n",
            b"Subject: NUL\r\n\r\nA\0B\r\n",
            b"no header at all",
            b"\r\n\r\n",
            b"Subject: =?x?q?=FF?=\r\nDate: yesterday\r\n\r\n\xff\xfe\r\n",
        ]

    async def test_maildir_import_stores_every_message_even_if_the_dovecot_uidlist_is_damaged(self) -> None:
        made = self.made
        for uid in (1, 2, 3):
            made.add("", mail(f"Number {uid}"), uid, "S")
        made.add("", mail("Twice"), 3, "S")
        path = made.path / "dovecot-uidlist"
        path.write_bytes(path.read_bytes() + b"4 :17000")
        made.add("", mail("Lost"), None, "S")
        report = await self.run_import(preserve_uids=True)
        uids = list((await self.store.mailboxes.open(self.account, "INBOX", claim_recent=False)).columns.uids)
        self.assertEqual((uids[:3], report.messages), ([1, 2, 3], 5))
        self.assertGreater(uids[3], 100_000)
        self.assertRegex(" ".join(report.remarks), "dovecot-uidlist: line 5 gives UID 3 once more")

    async def test_maildir_import_adds_a_suffix_to_colliding_mailbox_names(self) -> None:
        for number, folder in enumerate((".Work", ".work", ".inbox", ".Caf&AOk-", ".Cafe\u0301")):
            self.made.mailbox(folder, number + 7, uid_next=1)
            self.made.add(folder, mail(folder), 1, "S")
        report = await self.run_import()
        rows = (await self.store.mailboxes.read_listing(self.account)).mailboxes
        found = {row.name for row in rows if row.messages}
        self.assertEqual((found, report.problems), ({"Work", "work", "inbox_", "Café", "Café_"}, []))

    async def test_maildir_import_stops_at_the_quota_and_resumes_after_the_quota_is_raised(self) -> None:
        for uid in (1, 2, 3):
            self.made.add("", mail(f"Number {uid}"), uid, "S")
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=2))
        report = await self.run_import()
        self.assertIn("the quota leaves no room", report.problems[0])
        await self.store.quotas.set_limits(self.account, QuotaLimits(messages=9))
        await self.run_import()
        self.assertEqual((await self.row()).messages, 3)

    @long_test
    async def test_maildir_import_refuses_a_path_that_is_not_a_maildir(self) -> None:
        for path, reason in ((self.folder / "none", "it is not there"), (self.folder, "is .*/Maildir the one")):
            report = await self.run_import(path=path)
            self.assertRegex(" ".join(report.problems), reason)
        (self.folder / "link").symlink_to(self.made.path.absolute())
        self.assertRegex(
            (await self.run_import(path=self.folder / "link")).problems[0], "or a link, and links are not followed"
        )
        users = self.folder / "users"
        users.write_text(f"{USER} '{self.made.path}'\nnobody@example.com {self.folder}/x\n")
        out = await self.admin("import-maildir", "--users", str(users), "--json", code=1)
        found = {line["account"]: len(line["problems"]) for line in map(json.loads, out.splitlines())}
        self.assertEqual(found, {USER: 0, "nobody@example.com": 1})
