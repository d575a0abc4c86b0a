"""A server whose place is one of two disks at the same path."""

import shutil
from unittest.mock import Mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred, succeed

from sora.core.errors import Temporary
from sora.recovery.backup import follower
from sora.recovery.backup.create import BackupRun, BackupSource
from sora.recovery.backup.follower import BackupFollower
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.journal import signs
from sora.recovery.journal.claims import read_claim
from sora.recovery.journal.listing import expire_journal
from sora.recovery.journal.signs import read_newest_sign
from sora.recovery.states import DatabaseState
from tests.integration.database import server
from tests.integration.recovery.following_case import FollowingCase
from tests.support.long import long_test
from tests.support.waiting import poll_until


@long_test
class DisksInTurnTests(FollowingCase):
    async def fill_installation(self) -> None:
        await super().fill_installation()
        self.watch_signs(is_alive=False)
        await self.follow()
        shutil.copytree(self.directory / "backup", self.directory / "shelf")

    def swap_directories(self, first: str = "backup", second: str = "shelf") -> None:
        for source, target in ((first, "hand"), (second, first), ("hand", second)):
            (self.directory / source).rename(self.directory / target)

    async def copy_message(self, subject: str) -> None:
        await self.deliver(subject, is_uploaded=True)
        await self.assert_state(DatabaseState.WRITER)
        await self.follow()

    async def assert_restorable(self, *subjects: str) -> None:
        await self.lose_host()
        self.assertEqual((await self.restore()).losses, [])
        self.assert_mail(*(f"ann inbox {subject}" for subject in ("old", *subjects)))

    async def change_disk_below_follower(self, *, is_sign_due: bool) -> BackupFollower:
        """Return a follower that has copied `monday` to one disk, and has not seen the other one yet."""
        await self.deliver("monday", is_uploaded=True)
        await self.follow(job := self.make_follower())
        self.swap_directories()
        job._next_period, job._idle_periods = 1.0 if is_sign_due else float("inf"), 0
        self.patch(follower, "_STOP_TIME_MAX", 60.0)
        return job

    async def test_idle_server_brings_a_disk_up_to_date_that_is_changed_while_it_runs(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=True)
        for _ in range(2):
            await job.step()
        await self.assert_restorable("monday")

    async def test_stop_between_two_signs_of_life_brings_a_changed_disk_up_to_date(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=False)
        await job.stopService()
        await self.assert_restorable("monday")

    async def test_stop_when_a_sign_of_life_is_due_brings_a_changed_disk_up_to_date(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=True)
        await job.stopService()
        self.assertEqual((await read_newest_sign(self.copies)).period, 0)
        await self.assert_restorable("monday")

    async def test_stop_after_new_mail_brings_a_changed_disk_up_to_date(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=True)
        await self.deliver("tuesday", is_uploaded=True)
        await self.write_journal()
        await job.stopService()
        await self.assert_restorable("monday", "tuesday")

    async def test_stop_brings_a_changed_disk_up_to_date_that_an_interrupted_round_has_given_a_sign(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=True)
        hanging = self.patch(job, "_copy_journal", copy_journal := Mock(return_value=Deferred()))
        job.startService()
        await poll_until(lambda: copy_journal.called)
        hanging.restore()
        job._next_period = float("inf")
        await job.stopService()
        await self.assert_restorable("monday")

    async def test_stop_marks_an_unchanged_disk_as_stopped_without_comparing_its_whole_journal(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=False)
        self.swap_directories()
        self.patch(follower, "list_bases", lambda _: self.fail("the journal was compared from its base"))
        await job.stopService()
        self.assertEqual((await read_newest_sign(self.copies)).period, 0)
        await self.assert_restorable("monday")

    async def test_idle_stop_reads_the_signs_of_life_only_once(self) -> None:
        job = await self.change_disk_below_follower(is_sign_due=False)
        self.swap_directories()
        self.patch(signs, "read_newest_sign", read_sign := Mock(wraps=read_newest_sign))
        await job.stopService()
        self.assertEqual(read_sign.call_count, 1)

    async def stop_without_disk(self, *new_subjects: str) -> str | None:
        """Remove the disk below a follower, stop that, and return the problem that it has recorded."""
        job = await self.change_disk_below_follower(is_sign_due=False)
        shutil.rmtree(self.directory / "backup")
        # A server expects a backup there, unlike the command that has made this one.
        disk = self.open_directory("backup", is_in_use=lambda: succeed(True))
        self.repository = BackupRepository(disk, reactor, key=None)
        for subject in new_subjects:
            await self.deliver(subject, is_uploaded=True)
            await self.write_journal()
        await job.stopService()
        return (await self.read_progress()).problem

    async def test_stop_records_that_new_mail_could_not_be_copied_to_an_absent_disk(self) -> None:
        self.assertIn("mount its disk", await self.stop_without_disk("tuesday") or "")

    async def test_stop_records_no_problem_if_the_absent_disk_has_everything(self) -> None:
        self.assertIsNone(await self.stop_without_disk())

    async def restore_snapshot_after_both_disks_have_gone_on(self, *, from_last_disk: bool) -> None:
        snapshot = await self.copy_database()
        shutil.copytree(self.directory / "objects", self.directory / "snapshot")
        # The restore first saves the snapshot's own state under the next number.
        await self.copy_message("sunday")
        await self.copy_message("monday")
        self.swap_directories()
        await self.copy_message("tuesday")
        self.swap_directories("objects", "snapshot")
        await self.use_database(snapshot)
        if not from_last_disk:
            self.swap_directories()
        await self.restore(replace=True, is_own_place=True)
        await self.copy_message("wednesday")
        self.swap_directories()

    async def test_earlier_disk_is_continued_after_a_snapshot_was_restored_from_the_last_one(self) -> None:
        await self.restore_snapshot_after_both_disks_have_gone_on(from_last_disk=True)
        await self.follow()
        await self.assert_restorable("sunday", "monday", "tuesday", "wednesday")

    async def test_last_disk_stops_a_snapshot_that_was_restored_from_the_earlier_one(self) -> None:
        await self.restore_snapshot_after_both_disks_have_gone_on(from_last_disk=False)
        with self.assertRaisesRegex(Temporary, "changes that this host lacks"):
            await self.follow()
        await self.assert_state(DatabaseState.WAITING)

    async def test_disk_whose_segments_have_expired_is_continued_while_an_earlier_point_is_kept(self) -> None:
        kept = (await self.list_journal()).head.position
        await self.copy_message("monday")
        self.swap_directories()
        await self.copy_message("tuesday")
        await self.write_base()
        await expire_journal(self.objects, await self.list_journal(), before=float("inf"), kept=[kept])
        self.swap_directories()
        await self.follow()
        await self.assert_restorable("monday", "tuesday")

    async def test_new_host_claims_the_disk_that_it_was_not_restored_from(self) -> None:
        await self.copy_message("monday")
        await self.lose_host()
        await self.restore(is_own_place=True)
        self.swap_directories()
        await self.follow()
        self.assertEqual((await read_claim(self.copies)).token, (await read_claim(self.stored)).token)
        await self.assert_restorable("monday")

    async def test_host_that_was_restored_from_another_path_continues_the_place(self) -> None:
        await self.copy_message("monday")
        await self.lose_host()
        await self.restore()
        await self.follow()
        await self.copy_message("tuesday")
        await self.assert_restorable("monday", "tuesday")

    async def test_host_that_was_restored_from_an_older_copy_waits_until_it_takes_the_place(self) -> None:
        await self.copy_message("lost")
        self.swap_directories()
        await self.lose_host()
        await self.restore()
        self.swap_directories()
        with self.assertRaisesRegex(Temporary, "backup --new-place"):
            await self.follow()
        source = BackupSource(database=server().settings(self.name), objects=self.stored)
        await BackupRun(source, self.repository, reactor, lambda *_: None).take_place_back(self.store)
        await self.copy_message("monday")
        self.assertTrue((await self.read_progress()).is_current)
