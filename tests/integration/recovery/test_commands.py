"""What `sora-admin` says and refuses in each state of the database, and what a rehearsal leaves alone."""

import json
import os
import time
from unittest import mock

from twisted.internet import reactor

from sora.administration.operations.health import _check_journal
from sora.app.wiring.closers import Closers, close_all
from sora.app.wiring.storage import open_for_administration
from sora.core.errors import ConfigurationInvalid, Temporary
from sora.recovery.errors import BackupFailed
from sora.recovery.journal import names
from sora.recovery.journal.writer import NotTheWriter
from sora.recovery.restore.state_choice import LATEST
from sora.recovery.state_gate import OwnDatabaseGate
from sora.recovery.states import Activity, DatabaseState
from sora.storage.postgres.maintenance.journal import UnmergedState
from tests.integration.recovery.installation import ANN, RESTART_POSTGRESQL, InstallationCase
from tests.support import warm
from tests.support.long import long_test

DISCARD = ("check", "--repair", "--discard-orphans")
SUSPEND = ("accounts", "update", "--email", ANN, "--status", "suspended")
ORPHAN = f"domain/example.org/ab/{'ab' * 32}.01"
CLUSTER = f'[cluster]\nenabled = true\nsecret_key = "{"22" * 32}"\n'


class StateTests(InstallationCase):
    """The object store has an orphan, and all its objects are two days old."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        await self.run_watch()
        await self.stored.put(ORPHAN, b"a body")
        await self.give_foreign_sign(0.0)
        for path in (self.directory / "objects").rglob("*"):
            os.utime(path, (time.time() - 2 * 86_400,) * 2)

    async def assert_reports(self, *, health: str, doctor: str) -> None:
        try:
            status, detail = await _check_journal(mock.Mock(**{"services.store": self.store}))
        except Temporary as error:
            self.assertRegex(f"failed: {error}", health)
        else:
            self.assertRegex(f"{status.value}: {detail}", health)
        self.assertIn(doctor, await self.run_command("doctor", "journal", code=None))

    async def assert_discards(self, *keys: str, code: int = 0, text: str = "") -> None:
        self.assertIn(text, await self.run_command(*DISCARD, code=code))
        self.assertEqual(self.sql("SELECT object_key FROM discarded_objects"), [(key,) for key in keys])

    @long_test
    async def test_writer_is_healthy_and_discards_orphans_but_not_its_journal(self) -> None:
        await self.assert_reports(health="healthy: the journal is up to date", doctor="ok")
        await self.assert_discards(ORPHAN)

    async def test_journal_that_is_behind_is_reported(self) -> None:
        await self.deliver("later")
        self.sql("UPDATE journal_notes SET noted_at = now() - interval '10 minutes'")
        await self.assert_reports(health=r"degraded: the journal is 6\d\d s behind", doctor="10 minutes behind")

    async def test_disabled_triggers_are_reported(self) -> None:
        self.sql("ALTER TABLE messages DISABLE TRIGGER USER")
        self.assertIn("messages has disabled triggers", await self.run_command("doctor", "journal", code=1))

    @long_test
    async def test_old_copy_is_reported_and_changes_no_account_and_no_object_until_the_import(self) -> None:
        await self.run_command("backup", "--to", place := str(self.directory / "backups"))
        copy = await self.copy_database()
        await self.store.accounts.add_alias(self.ann, "later@example.org")
        await self.write_journal()
        await self.use_database(copy)
        self.assertIn("may be an old copy", await self.run_command("backup", "--to", str(self.directory / "copies")))
        self.assertIn("only to a new destination", await self.run_command("backup", "--to", place, code=1))
        await self.assert_reports(health="failed: all mail waits", doctor="import-s3")
        self.assertIn("import-s3", await self.run_command(*SUSPEND, code=75))
        await self.assert_discards(code=75, text="import-s3")
        await self.import_objects()
        await self.run_command(*SUSPEND)

    @long_test
    async def test_unchecked_database_without_its_journal_is_reported_and_discards_nothing(self) -> None:
        await self.stored.delete(await self.list_keys(names.JOURNAL_PREFIX))
        self.sql(RESTART_POSTGRESQL)
        await self.assert_reports(health="degraded.*may have been restored", doctor="lacks the journal")
        await self.assert_discards(code=75, text="lacks the journal")
        self.assertIn("may be an old copy", await self.run_command("backup", "--to", str(self.directory / "copies")))

    @long_test
    async def test_orphans_stay_while_mail_is_expected_and_go_with_declined_mail(self) -> None:
        await self.store.journal.save_unmerged_state(UnmergedState("1-0", is_reviewed=True))
        await self.assert_reports(health="degraded.*import-s3", doctor="has mail that this database lacks")
        await self.assert_discards(code=1, text="import-s3")
        await self.store.journal.save_unmerged_state(UnmergedState("1-0", is_reviewed=True, is_declined=True))
        await self.assert_discards(ORPHAN)
        self.assertEqual(await self.store.journal.list_unmerged_sources(), [])

    @long_test
    async def test_restore_of_the_latest_point_needs_no_backup(self) -> None:
        await self.lose_database()
        await self.disconnect()
        result = json.loads((await self.run_command("restore", "--at", "latest", "--json")).splitlines()[0])
        self.assertEqual((result["backup"], result["losses"]), ("", []))
        self.assert_mail("ann inbox old")


class RehearsalTests(InstallationCase):
    @long_test
    async def test_rehearsal_beside_the_running_server_changes_no_object_and_contacts_nobody(self) -> None:
        await self.deliver("uploaded", is_uploaded=True)
        await self.write_journal()
        await self.give_foreign_sign(20.0)
        before, [key] = await self.read_objects(), await self.list_keys("domain/")
        await self.lose_database()
        await self.restore(is_rehearsal=True)
        self.assert_mail("ann inbox old", "ann inbox uploaded")
        await self.assert_state(DatabaseState.REHEARSAL)

        closers: Closers = []
        self.addCleanup(close_all, closers)
        storage = await open_for_administration(self.configuration, reactor)
        closers.append(storage.close)
        self.assertEqual(await storage.objects.get(key), before[key])
        await storage.objects.put(ORPHAN, b"its own")
        await storage.objects.delete([key])
        gate = OwnDatabaseGate(self.store.accounts, self.store, lambda: self.objects, reactor, needs_journal=True)
        await gate.check_addresses()
        self.assertFalse(await gate.allows(Activity.CONTACT_OTHERS))
        await self.deliver("rehearsed")
        await self.make_keeper().step()
        await self.run_watch(keep=-1)
        with self.assertRaises(NotTheWriter):
            await self.write_journal()
        with self.assertRaisesRegex(BackupFailed, "rehearsal"):
            await self.import_objects()
        for words in (("backup", "--to", str(self.directory / "copies")), DISCARD):
            self.assertIn("rehearsal", await self.run_command(*words, code=1))
        self.assertIn("rehearsal", await self.run_command("doctor", "journal", code=None))
        self.assertEqual(await self.read_objects(), before)

        self.store.journal.is_rehearsal = False
        await self.assert_state(DatabaseState.WAITING)
        self.assertFalse(await self.make_watch().permit_deletion(), "in a server that has opened the real objects")

        self.settings += CLUSTER
        with self.assertRaisesRegex(ConfigurationInvalid, r"remove \[cluster\]"):
            await open_for_administration(self.configuration, reactor)

    @long_test
    def test_rehearsal_needs_a_configuration_of_its_own(self) -> None:
        done = warm.run("sora-admin", "restore", "--rehearse", expect=2)
        self.assertIn("its own --config", done.stderr)

    @long_test
    async def test_rehearsal_does_not_become_the_writer(self) -> None:
        await self.lose_database()
        await self.restore(is_rehearsal=True)
        with self.assertRaisesRegex(BackupFailed, "is a rehearsal: use an empty database"):
            await self.restore(replace=True, at=LATEST)

    @long_test
    async def test_rehearsal_replaces_no_real_database_and_joins_no_cells(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "is not a rehearsal: use an empty database"):
            await self.restore(is_rehearsal=True, replace=True)
        await self.lose_database()
        self.settings += '[cells.directory]\nhosts = ["127.0.0.1"]\n[[pool]]\nname = "one"\nbackends = ["127.0.0.1"]\n'
        with self.assertRaisesRegex(BackupFailed, r"remove \[cells\]"):
            await self.restore(is_rehearsal=True)
