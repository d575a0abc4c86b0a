"""The exit code of a restore, its dry run and the mail of a legal hold: after two restores, and with two cells."""

from collections.abc import Awaitable, Callable
from pathlib import Path

import attrs
from twisted.trial import unittest

from sora.core.mailbox.quota import NO_LIMITS, QuotaLimits
from sora.storage.postgres.store import PostgresStore
from tests.contract.base import ADDRESS, FIRST, HASH
from tests.contract.mail import message, new_message
from tests.integration.cells.move_case import RestoredCellCase
from tests.integration.database import server
from tests.integration.recovery.installation import ANN, BOB, NOBODY, InstallationCase
from tests.support.long import long_test

EVE = "eve@two.example"
LABELS = [f"label{number}" for number in range(30)]
"""More than a Maildir has letters."""
GRACE = 7 * 86_400
AGE_DELETIONS = "UPDATE tombstones SET expunged_at = now() - interval '1 year' WHERE protocol <> 'hold'"
MAIL = """
SELECT lower(b.subject), m.keywords FROM messages AS m JOIN bodies AS b ON b.id = m.body_id WHERE mailbox_id = %(id)s
"""


class HeldMailCase(unittest.TestCase):
    """The steps that are the same with and without cells."""

    timeout = 900
    run_command: Callable[..., Awaitable[str]]

    async def add_held_mail(self, store: PostgresStore, address: str) -> None:
        """Put an account on hold. It gets a message with labels, a discarded one, and one that was deleted long ago."""
        await self.run_command("accounts", "hold", "--email", address, "--reason", "case 17")
        account = (await store.accounts.read_account(address)).id
        inbox = (await store.mailboxes.find(account, "INBOX")).id
        _, deleted = await store.messages.insert(
            [new_message(inbox, message("labelled"), keywords=tuple(LABELS)), new_message(inbox, message("deleted"))]
        )
        await store.messages.remove(inbox, [deleted.uid], NOBODY)
        await store.outbox.keep_for_hold(account, new_message(inbox, message("discarded")).body, b"")
        await store.database.change(AGE_DELETIONS, {}, mailboxes=())

    async def assert_user_sees(self, store: PostgresStore, address: str, *subjects: str) -> None:
        """Assert the mail in an account's mailboxes and in its `Recently Deleted`, and that no label is missing."""
        account = (await store.accounts.read_account(address)).id
        rows = list((await store.mailboxes.read_listing(account)).mailboxes)
        for deleted in await store.deleted_mail.list_source_mailboxes(account, grace=GRACE):
            self.assertNotEqual(deleted.name, "Not stored")
            rows.append(await store.deleted_mail.open_view(account, deleted.source, grace=GRACE))
        mail = [found for row in rows for found in await store.database.fetch(MAIL, {"id": row.id})]
        self.assertCountEqual([subject for subject, _ in mail], subjects)
        self.assertCountEqual(dict(mail)["labelled"], LABELS)

    async def export_account(self, address: str, path: Path) -> None:
        """Export an account, and assert that an auditor gets each held message once."""
        await self.run_command("export-maildir", "--email", address, "--path", str(path), "--with-held-mail")
        folders = [file.parent.parent.name for file in path.glob(".Deleted on hold*/cur/*")]
        self.assertCountEqual(folders, [".Deleted on hold.INBOX", ".Deleted on hold.Not stored"])

    async def import_account(self, address: str, path: Path, *options: str) -> None:
        (path / "sora-maildir.db").unlink()
        await self.run_command("import-maildir", "--email", address, "--path", str(path), *options)


@long_test
class SecondRestoreTests(HeldMailCase, InstallationCase):
    settings = ""

    async def go_back(self, *options: str, code: int = 0) -> str:
        await self.disconnect()
        place = str(self.directory / "backup")
        said = await self.run_command("restore", "--replace", "--from", place, *options, code=code)
        await self.use_database(self.name)
        return said

    async def test_second_restore_ends_with_1_only_while_later_mail_is_missing(self) -> None:
        await self.store.quotas.set_limits(self.ann, QuotaLimits(messages=1))
        await self.back_up()
        await self.store.quotas.set_limits(self.ann, NO_LIMITS)
        await self.deliver("later")
        self.assertNotEqual((await self.restore(replace=True)).losses, [])
        # The replaced database lacks that message too, and only refers to the state that has it.
        self.assertIn("lost: some later mail is still missing", await self.go_back(code=1))
        await self.store.quotas.set_limits(self.ann, NO_LIMITS)
        await self.back_up()
        self.assertNotIn("left out", await self.go_back())
        self.assert_mail("ann inbox old", "ann inbox later")

    async def test_second_restore_names_the_mail_that_the_first_has_left_out(self) -> None:
        await self.back_up()
        await self.deliver("declined")
        await self.restore(replace=True, with_later_mail=False)
        await self.deliver("between")
        for options in (["--dry-run"], []):
            self.assertIn("an earlier `--without-later-mail` has left out", await self.go_back(*options))
        self.assert_mail("ann inbox old", "ann inbox between")
        await self.import_objects()
        self.assert_mail("ann inbox old", "ann inbox between", "ann inbox declined")

    async def test_held_mail_stays_hidden_after_two_restores_a_merge_and_a_rollback(self) -> None:
        moment, path = await self.back_up(), self.directory / "export"
        await self.add_held_mail(self.store, ANN)
        await self.create_account(BOB)
        for _ in range(2):
            await self.restore(replace=True)
        await self.assert_user_sees(self.store, ANN, "old", "labelled")
        await self.export_account(ANN, path)
        await self.import_account(BOB, path)
        await self.assert_user_sees(self.store, BOB, "old", "labelled")

        await self.restore(at=moment, replace=True, with_later_mail=False)
        await self.import_account(ANN, path, "--exclude", "Deleted on hold")
        await self.assert_user_sees(self.store, ANN, "old", "labelled")


@long_test
class CellRestoreTests(HeldMailCase, RestoredCellCase):
    async def back_up(self) -> None:
        await self.write_journal("one")
        await self.run_command("backup", "--cell", "one", "--to", str(self.home / "backup"))

    async def go_back(self, *options: str, code: int = 0) -> str:
        """Restore the cell `one`."""
        await self.cells.close()
        server().end_connections(self.databases["one"])
        place = str(self.home / "backup")
        said = await self.run_command("restore", "--cell", "one", "--replace", "--from", place, *options, code=code)
        self.cells = await self.open_cells()
        self.store, self.two = [(await self.cells.open_cell(name)).store for name in ("one", "two")]
        return said

    async def test_restore_of_a_cell_ends_with_1_for_a_lost_body_and_not_for_its_pending_import(self) -> None:
        old = new_message(self.inbox, message("old"))
        await (await self.cells.open_cell("one")).objects.put(old.body.object_key, old.body.data)
        old.body = attrs.evolve(old.body, data=None)
        await self.insert(old)
        await self.back_up()
        await self.fill(1)
        self.assertIn("would leave later mail and accounts for `sora-admin import-s3`", await self.go_back("--dry-run"))
        self.assertIn("`sora-admin import-s3` after `cells sync` brings it in", await self.go_back())
        self.assertEqual(await self.read_uids(), [1])

        stored, backed_up = self.home.rglob(Path(old.body.object_key).name)
        stored.unlink()
        backed_up.unlink()
        self.assertIn("lost: ", await self.go_back(code=1))
        await self.run_command("cells", "sync")
        await self.run_command("import-s3", "--cell", "one")
        self.assertEqual(len(await self.read_uids()), 2)

    async def test_held_mail_stays_hidden_after_a_merge_into_another_cell_a_rollback_and_the_import(self) -> None:
        await self.back_up()
        await self.add_held_mail(self.store, ADDRESS)
        await self.export_account(ADDRESS, path := self.home / "export")
        await self.two.accounts.create(EVE, HASH, FIRST)
        await self.import_account(EVE, path)
        await self.assert_user_sees(self.two, EVE, "labelled")

        await self.go_back("--without-later-mail")
        await self.run_command("cells", "sync")
        await self.import_account(ADDRESS, path, "--exclude", "Deleted on hold")
        await self.assert_user_sees(self.store, ADDRESS, "labelled")
        await self.run_command("import-s3", "--cell", "one")
        await self.assert_user_sees(self.store, ADDRESS, "labelled")
        await self.export_account(ADDRESS, self.home / "audit")
