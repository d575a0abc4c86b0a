"""Tests of the backup that follows the server: what reaches the place, and what comes back from it."""

import shutil
from datetime import timedelta
from typing import Any
from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import fail

from sora.admin.backup.command_host import CommandHost
from sora.core.errors import ObjectStoreUnavailable, StorageFull, Temporary
from sora.recovery.backup import expiry, follower
from sora.recovery.backup.follower import BackupFollower
from sora.recovery.backup.ownership import claim_place
from sora.recovery.errors import BackupFailed
from sora.recovery.journal import content, signs
from sora.recovery.journal.claims import read_claim
from sora.recovery.journal.listing import JournalListing
from sora.recovery.journal.names import OWNER_KEY
from sora.recovery.restore import place_handover
from sora.recovery.restore.from_backup import RestoreRun
from sora.recovery.restore.state_choice import LATEST, choose_backup
from sora.recovery.restore.take_over import TakeOver
from sora.recovery.restore.verification import BodyVerifier
from sora.recovery.states import DatabaseState
from sora.storage.seal import SealingKeyMissing
from tests.integration.recovery.following_case import FollowingCase
from tests.integration.recovery.installation import BACKUP_KEY, HASH, SEALING_KEY, run_in_host
from tests.support.long import long_test


# Covers P15 of docs/develop/test-cases.md.
class LostHostTests(FollowingCase):
    @long_test
    async def test_lost_host_comes_back_with_the_changes_after_the_backup(self) -> None:
        await self.follow()
        await self.deliver("staged")
        await self.deliver("uploaded", is_uploaded=True)
        await self.expunge("old")
        await self.follow()
        await self.lose_host()
        result = await self.restore(is_own_place=True)
        self.assertEqual((result.losses, result.contents.messages), ([], 2))
        self.assert_mail("ann inbox staged", "ann inbox uploaded")
        self.assertIn(b"uploaded", await self.objects.get(self.find_key("uploaded")))
        self.assertEqual(await self.read_password(), HASH)
        await self.follow()
        self.assertTrue((await self.read_progress()).is_current)


# Covers P15 of docs/develop/test-cases.md.
@long_test
class SealedLostHostTests(LostHostTests):
    settings = BACKUP_KEY + SEALING_KEY

    def setUp(self) -> Any:
        self.patch(content, "PART_SIZE", 200)
        return super().setUp()

    @long_test
    async def test_changes_under_a_lost_sealing_key_are_given_up_only_on_request(self) -> None:
        await self.deliver("readable")
        await self.follow()
        former = self.settings
        self.settings = former.replace('"k1"', '"k2"').replace("{ k1", f'{{ k2 = "{"22" * 32}", k1')
        await self.deliver("unreadable")
        await self.follow()
        await self.lose_host()
        self.settings = former
        with self.assertRaisesRegex(SealingKeyMissing, "--without-later-mail"):
            await self.restore()
        [loss] = (await self.restore(with_later_mail=False)).losses
        self.assertIn("storage.sealing.keys", loss)
        self.assert_mail("ann inbox old", "ann inbox readable")


# Covers P15 of docs/develop/test-cases.md.
@long_test
class KilledServerTests(FollowingCase):
    """The last signs of life promise further ones. No mail may be accepted while only the place is still watched."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        await self.run_watch()
        await self.follow()
        self.patch(CommandHost, "open_followed_place", lambda _: self.repository)

    async def assert_copied_without_watching(self, job: BackupFollower) -> None:
        self.patch(signs, "aio", mock.Mock(sleep=lambda *_: self.fail("the server watches the place")))
        await self.deliver("new")
        await self.follow(job)
        self.assertTrue((await self.read_progress()).is_current)

    async def test_server_copies_at_once_after_an_import_into_a_new_database(self) -> None:
        await self.lose_database()
        self.watch_signs(is_alive=False)
        await self.import_objects()
        await self.assert_copied_without_watching(self.make_follower())

    async def test_import_leaves_the_signs_of_a_server_that_still_writes_to_the_place(self) -> None:
        await self.lose_database()
        await signs.mark_writer_stopped(self.objects)
        self.watch_signs(is_alive=True, objects=self.copies)
        await self.import_objects()
        with self.assertRaises(Temporary):
            await self.make_follower().step()

    async def test_old_copy_watches_the_place_while_it_waits_for_the_object_store(self) -> None:
        for objects in (self.objects, self.copies):
            await self.give_foreign_sign(objects=objects)
        await self.use_database(await self.copy_database())
        await self.assert_state(DatabaseState.WAITING)
        self.watch_signs(is_alive=False)
        job = self.make_follower()
        job.running = True
        await job.step()
        job.running = False
        for _ in range(2):
            await self.run_watch()
        await self.assert_copied_without_watching(job)


# Covers P15 of docs/develop/test-cases.md.
class RestoreFromPlaceTests(FollowingCase):
    @long_test
    async def test_earlier_moment_on_a_new_host_keeps_the_later_mail_that_only_the_place_has(self) -> None:
        await self.deliver("first", is_uploaded=True)
        moment = await self.follow()
        await self.expunge("first")
        await self.deliver("second", is_uploaded=True)
        await self.follow()
        await self.lose_host()
        patch = self.patch(TakeOver, "run", lambda *_, **__: fail(Temporary("interrupted")))
        with self.assertRaisesRegex(Temporary, "interrupted"):
            await self.restore(at=moment)
        patch.restore()
        self.assertEqual((await self.restore(at=moment)).losses, [])
        self.assert_mail("ann inbox old", "ann inbox first", "ann inbox second")

    @long_test
    async def test_backup_takes_the_place_of_a_damaged_copy_of_the_journal_and_the_loss_is_named(self) -> None:
        await self.follow()
        await self.deliver("later")
        await self.follow()
        for segment in (await self.list_copies()).segments.values():
            await self.copies.put(segment.key, b"damaged")
        self.assertIn("damaged", (await self.check_place())[0])
        await self.lose_host()
        [loss] = (await self.restore()).losses
        self.assertIn("the journal in the backup destination is damaged", loss)
        self.assert_mail("ann inbox old")

    @long_test
    async def test_whole_copy_takes_the_place_of_a_journal_that_lacks_a_segment(self) -> None:
        await self.deliver("first")
        await self.write_journal()
        middle = (await self.list_journal()).head
        await self.deliver("second")
        await self.follow()
        await self.stored.delete([middle.key])
        await self.lose_database()
        self.assertEqual((await self.restore()).losses, [])
        self.assert_mail("ann inbox old", "ann inbox first", "ann inbox second")

    @long_test
    async def test_object_store_that_is_an_older_copy_gets_the_later_state_from_the_place(self) -> None:
        await self.follow()
        await self.deliver("later")
        await self.follow()
        await self.stored.delete([(await self.list_journal()).head.key])
        await self.lose_database()
        await self.restore(is_own_place=True)
        self.assert_mail("ann inbox old", "ann inbox later")

    @long_test
    async def test_restore_warns_of_a_gap_in_the_place_and_stops_before_it(self) -> None:
        for subject in ("first", "second", "third"):
            await self.deliver(subject)
            await self.follow()
        await self.copies.delete([sorted((await self.list_copies()).segments.items())[-2][1].key])
        await self.lose_host()
        notes: list[str] = []
        self.patch(CommandHost, "tell", lambda _, text: notes.append(text))
        await self.restore()
        self.assertIn("the journal in the backup destination has a gap", notes[0])
        self.assert_mail("ann inbox old", "ann inbox first")

    @long_test
    async def test_restore_on_another_host_is_refused_while_the_server_still_follows(self) -> None:
        await self.follow()
        await self.lose_host()
        self.watch_signs(is_alive=True, objects=self.copies)
        with self.assertRaisesRegex(BackupFailed, "another server still copies"):
            await self.restore(is_own_place=True)

    @long_test
    async def test_bodies_from_after_the_backup_are_copied_back(self) -> None:
        await self.deliver("later", is_uploaded=True)
        await self.follow()
        await self.stored.delete([key := self.find_key("later")])
        chosen = await choose_backup(self.repository, None)
        await run_in_host(self.configuration, lambda host, _: RestoreRun(host, chosen).restore_bodies())
        self.assertIn(b"later", await self.stored.get(key))

    @long_test
    async def test_server_finds_the_damaged_body_that_a_restore_has_not_read(self) -> None:
        await self.deliver("later", is_uploaded=True)
        await self.follow()
        whole = await self.stored.get(key := self.find_key("later"))
        await self.stored.put(key, whole[::-1])
        await self.lose_database()
        result = await self.restore()
        self.assertEqual((result.losses, result.is_verifying), ([], True))
        job = BodyVerifier(self.store, self.objects, reactor=reactor)
        job.guard_items(self.store.stuck_items, self.objects)
        while await job.step():
            pass
        [stuck] = await self.store.stuck_items.summarize()
        self.assertIn("restore --bodies", stuck.error)
        await self.stored.put(key, whole)
        self.sql("UPDATE stuck_items SET due_at = now()")
        await job.step()
        self.assertEqual(await self.store.stuck_items.summarize(), [])


# Covers P15 of docs/develop/test-cases.md.
@long_test
class FormerHostTests(FollowingCase):
    """A successor has taken the place over, and has got the message `there`. The former host is back."""

    async def fill_installation(self) -> None:
        await super().fill_installation()
        await self.follow()
        former, objects = self.name, self.directory / "objects"
        shutil.copytree(objects, self.directory / "former")
        await self.lose_host()
        await self.restore(is_own_place=True)
        await self.deliver("there")
        await self.follow()
        await self.store.stop()
        shutil.rmtree(objects)
        (self.directory / "former").rename(objects)
        await self.use_database(former)

    async def restore(self, **wishes: Any) -> Any:
        with mock.patch.object(place_handover, "is_writer_alive", mock.AsyncMock(return_value=False)):
            return await super().restore(**wishes)

    async def test_restore_brings_in_the_state_of_the_successor_and_takes_the_place_back(self) -> None:
        with self.assertRaisesRegex(BackupFailed, "have different mail"):
            await self.restore(replace=True, is_own_place=True, at=LATEST)
        await self.restore(replace=True, is_own_place=True)
        self.assert_mail("ann inbox old", "ann inbox there")
        await self.follow()
        self.assertTrue((await self.read_progress()).is_current)

    async def test_restore_adds_the_mail_that_only_the_former_host_has(self) -> None:
        self.sql("UPDATE accounts SET created_at = created_at - interval '1 hour'")
        await self.deliver("here")
        await self.restore(replace=True, is_own_place=True)
        self.assert_mail("ann inbox old", "ann inbox there", "ann inbox here")


# Covers P15 of docs/develop/test-cases.md.
class FollowerTests(FollowingCase):
    @long_test
    async def test_segment_reaches_the_place_only_after_its_bodies(self) -> None:
        await self.follow()
        head = (await self.list_copies()).head
        await self.deliver("later", is_uploaded=True)
        get, key = self.stored.get, self.find_key("later")
        patch = self.patch(self.stored, "get", lambda one: fail(ObjectStoreUnavailable()) if one == key else get(one))
        with self.assertRaisesRegex(Temporary, "object-unavailable"):
            await self.follow()
        self.assertEqual((await self.list_copies()).head, head)
        patch.restore()
        await self.follow()
        self.assertEqual((await self.list_copies()).head, (await self.list_journal()).head)
        self.assertIn(b"later", await self.copies.get(key))

    @long_test
    async def test_full_place_is_recorded_until_copying_works_again(self) -> None:
        job = self.make_follower()
        await self.follow(job)
        complete_at = (await self.read_progress()).complete_at
        await self.deliver("later")
        patch = self.patch(self.copies, "put", lambda *_: fail(StorageFull()))
        with self.assertRaisesRegex(Temporary, "nothing can be copied to /place: no space is left"):
            await self.follow(job)
        progress = await self.read_progress()
        self.assertEqual((progress.problem, progress.complete_at), ("no space is left", complete_at))
        self.assertFalse(progress.is_current)
        patch.restore()
        await self.follow(job)
        self.assertEqual(((progress := await self.read_progress()).problem, progress.is_current), (None, True))

    @long_test
    async def test_node_without_the_place_stays_silent_while_another_one_copies(self) -> None:
        await self.follow()
        self.patch(self.repository, "open", lambda: fail(BackupFailed("absent")))
        await self.make_follower("other").step()
        self.assertIsNone((await self.read_progress()).problem)
        self.sql("UPDATE backup_progress SET visited_at = now() - interval '2 minutes'")
        with self.assertRaisesRegex(Temporary, "absent"):
            await self.make_follower("other").step()

    @long_test
    async def test_nothing_is_copied_to_a_place_without_a_backup_of_this_database(self) -> None:
        self.sql("DELETE FROM backups; UPDATE keys SET value = 'other' WHERE name = 'catalogue'")
        await self.follow()
        self.assertEqual((await self.list_copies(), await self.read_progress()), (JournalListing({}, {}), None))

    @long_test
    async def test_missing_body_is_counted_only_if_the_database_still_needs_it(self) -> None:
        await self.follow()
        for subject in ("lost", "collected"):
            await self.deliver(subject, is_uploaded=True)
            await self.stored.delete([self.find_key(subject)])
        await self.write_journal()
        self.sql("UPDATE bodies SET object_key = 'all/elsewhere', stored = false WHERE subject ILIKE 'collected'")
        await self.follow()
        self.assertEqual(((progress := await self.read_progress()).lacking, progress.is_current), (1, True))

    @long_test
    async def test_damaged_segment_of_the_server_is_replaced_by_a_new_base(self) -> None:
        job = self.make_follower()
        await self.follow(job)
        await self.deliver("later")
        await self.write_journal()
        await self.stored.put((await self.list_journal()).head.key, b"damaged")
        await job.step()
        self.assertFalse((await self.store.journal.read_record()).has_base)
        await self.follow(job)
        await self.lose_host()
        await self.restore()
        self.assert_mail("ann inbox old", "ann inbox later")

    async def test_place_that_has_lost_its_journal_gets_it_again(self) -> None:
        job = self.make_follower()
        await self.follow(job)
        await self.copies.delete([key for key, _, _ in await self.copies.list_keys(prefix="journal/")])
        await self.deliver("later")
        await self.follow(job)
        self.assertEqual((await self.list_copies()).find_last_point(), (await self.list_journal()).find_last_point())

    @long_test
    async def test_whole_place_gets_a_further_base_only_after_a_day(self) -> None:
        await self.follow()
        await self.deliver("later")
        await self.write_base()
        await self.follow()
        self.assertEqual(len((await self.list_copies()).bases), 1)
        self.patch(follower, "_BASE_AGE_MIN", 0.0)
        await self.follow_with_further_base()
        self.assertEqual(len((await self.list_copies()).bases), 2)

    @long_test
    async def test_database_from_an_old_backup_numbers_its_journal_after_that_in_the_place(self) -> None:
        backup = (await choose_backup(self.repository, None)).source.moment
        for subject in ("one", "two", "three"):
            await self.deliver(subject)
            await self.follow()
        await self.lose_host()
        await self.restore(at=backup + timedelta(microseconds=1), with_later_mail=False, is_own_place=True)
        await self.deliver("new")
        await self.follow()
        await self.follow()
        await self.lose_host()
        await self.restore()
        self.assert_mail("ann inbox old", "ann inbox new")

    @long_test
    async def test_former_host_neither_copies_nor_backs_up_until_it_takes_the_place_back(self) -> None:
        await self.follow(job := self.make_follower())
        await self.copies.put(f"journal/log/000000000/500-{'a' * 12}_start_1", b"")
        await claim_place(await self.open_store(self.create_database()), self.open_directory("successor"), self.copies)
        await self.deliver("stale")
        with self.assertRaisesRegex(Temporary, "has taken over this backup destination"):
            await self.follow()
        with self.assertRaisesRegex(BackupFailed, "has taken over this backup destination"):
            await self.back_up()
        await claim_place(self.store, self.stored, self.copies)
        await self.deliver("later")
        await self.follow(job)
        await self.lose_host()
        await self.restore()
        self.assert_mail("ann inbox old", "ann inbox stale", "ann inbox later")

    @long_test
    async def test_server_stops_copying_when_its_clone_has_written_to_the_place(self) -> None:
        await self.follow(job := self.make_follower())
        number = (await self.list_copies()).head.position.number + 1
        await self.copies.put(f"journal/log/000000000/{number:03}-{'f' * 12}_start_1", b"")
        self.watch_signs(is_alive=True, objects=self.copies)
        for subject in ("same number", "higher number"):
            await self.deliver(subject)
            with self.assertRaisesRegex(Temporary, "has written there"):
                await self.follow(job)
            self.watch_signs(is_alive=False)
        self.assertIsNone((await self.store.journal.read_record()).place_hold)

    @long_test
    async def test_server_that_has_lost_its_object_store_stays_the_owner(self) -> None:
        await self.follow()
        await self.stored.delete([OWNER_KEY])
        await self.follow()
        self.assertEqual(await read_claim(self.stored), await read_claim(self.copies))

    @long_test
    async def test_body_that_stays_unreadable_holds_up_no_later_mail(self) -> None:
        await self.follow(job := self.make_follower())
        await self.deliver("later", is_uploaded=True)
        get, key = self.stored.get, self.find_key("later")
        patch = self.patch(self.stored, "get", lambda one: fail(ObjectStoreUnavailable()) if one == key else get(one))
        with self.assertRaises(Temporary):
            await self.follow(job)
        await self.follow(job)
        self.assertEqual(((progress := await self.read_progress()).lacking, progress.is_current), (1, True))
        patch.restore()
        job._next_survey = 0.0
        await job.step()
        self.assertIn(b"later", await self.copies.get(key))

    @long_test
    async def test_place_that_has_lost_its_backups_is_a_problem(self) -> None:
        await self.follow(job := self.make_follower())
        await self.repository.remove_descriptions([one.name for one in (await self.repository.list_backups()).backups])
        job._next_survey = 0.0
        with self.assertRaisesRegex(Temporary, "no backup of this database"):
            await job.step()


# Covers P15 of docs/develop/test-cases.md.
class FollowedExpiryTests(FollowingCase):
    def setUp(self) -> Any:
        self.patch(expiry, "_CLOCK_DIFFERENCE_MAX", 0.0)
        self.patch(follower, "_BASE_AGE_MIN", 0.0)
        return super().setUp()

    async def collect(self, subject: str) -> str:
        """Remove a message and its body from the database, and return the key of its object."""
        key = self.find_key(subject)
        self.sql("DELETE FROM messages USING bodies AS b WHERE b.id = body_id AND object_key = %s", (key,))
        self.sql("DELETE FROM bodies WHERE object_key = %s", (key,))
        return key

    async def copy_new_base(self) -> None:
        await self.deliver("filler")
        await self.write_base()
        await self.follow_with_further_base()

    @long_test
    async def test_bodies_stay_exactly_while_a_point_of_the_journal_needs_them(self) -> None:
        await self.follow()
        await self.deliver("in base", is_uploaded=True)
        await self.follow()
        await self.copy_new_base()
        await self.deliver("in segment", is_uploaded=True)
        await self.follow()
        keys = [await self.collect("in base"), await self.collect("in segment")]
        await self.back_up(keep=0.001, is_followed=True)
        self.assertEqual(len((await self.list_copies()).bases), 1)
        self.assertNotIn(None, [await self.copies.get(key) for key in keys])
        await self.copy_new_base()
        await self.back_up(keep=0.001, is_followed=True)
        self.assertEqual([await self.copies.get(key) for key in keys], [None, None])

    @long_test
    async def test_journal_that_no_server_continues_expires_as_a_whole(self) -> None:
        await self.follow()
        await self.back_up(keep=3600.0)
        self.assertIsNotNone((await self.list_copies()).find_last_point())
        await self.back_up(keep=0.001)
        self.assertEqual(await self.list_copies(), JournalListing({}, {}))


# Covers P15 of docs/develop/test-cases.md.
@long_test
class CopiedJournalCheckTests(FollowingCase):
    """The place has three segments with parts, which two backups have seen."""

    part_size = 200

    async def fill_installation(self) -> None:
        await super().fill_installation()
        for subject in ("one", "two", "three"):
            await self.deliver(subject)
            await self.follow()
        await self.back_up()
        self.middle = sorted((await self.list_copies()).segments.items())[-2][1].key

    async def assert_repair(self, *keys: str) -> None:
        await self.back_up(verify_days=365)
        self.assertEqual([await self.copies.get(key) for key in keys], [await self.stored.get(key) for key in keys])

    async def test_backup_replaces_a_missing_segment_and_one_with_a_wrong_size(self) -> None:
        await self.copies.delete([self.middle])
        await self.copies.put(head := (await self.list_copies()).head.key, b"")
        await self.assert_repair(self.middle, head)

    async def test_backup_replaces_the_part_whose_damage_a_check_has_found(self) -> None:
        part, size, _ = (await self.copies.list_keys(prefix="journal/parts/"))[-1]
        await self.copies.put(part, bytes(size))
        self.assertIn(part, (await self.check_place())[0])
        await self.assert_repair(part)
