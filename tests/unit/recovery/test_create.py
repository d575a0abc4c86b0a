"""Tests of creating backups: completeness, repair of damaged copies, and expiry of old backups."""

import json
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import attrs
from twisted.internet.defer import fail, succeed
from twisted.internet.task import Clock

from sora import aio
from sora.certificates.vault import VAULT_PREFIX, make_vault_ring
from sora.core.errors import ObjectStoreUnavailable, StorageFull
from sora.recovery.backup.copying import SEALED, UNAVAILABLE, ObjectCopier, list_lost_bodies
from sora.recovery.backup.create import BackupOutcome, run_alone
from sora.recovery.backup.inventory import NeededContent, NeededObject
from sora.recovery.backup.repository import BackupRepository
from sora.recovery.errors import BackupFailed
from sora.storage.interfaces.leases import LeaseLost
from sora.storage.interfaces.objects import BucketFull
from sora.storage.s3.refusal import make_refusal
from sora.storage.seal import KeyRing, seal_object
from sora.transport.web_client import WebAnswer
from tests.unit.recovery.memory_backups import DAY, FIRST, KEY, MemoryBackupCase, flip_octet

LATER = FIRST + timedelta(seconds=1)


def count_problems(outcome: BackupOutcome) -> tuple[int, int]:
    """Return the numbers of bodies that the backup lacks, and that only the server lacks."""
    return len(outcome.lost), len(outcome.only_in_backup)


class CreateTests(MemoryBackupCase):
    def read_copy(self, key: str) -> bytes | None:
        return self.wait(self.repository.objects.get(key))

    def test_backup_copies_only_objects_that_the_database_refers_to(self) -> None:
        key = self.add_body(b"mail")
        self.wait(self.objects.put("backup/format", b"other"))
        self.assertEqual(count_problems(self.back_up(0)), (0, 0))
        self.assertEqual((self.read_copy(key), self.read_copy("backup/format")), (b"mail", None))

    def test_backup_keeps_its_intact_copy_of_a_body_that_is_damaged_on_the_server(self) -> None:
        key = self.add_body(b"mail")
        self.back_up(0)
        for day, wrong in enumerate((b"ma", b"mail and more", None), 1):
            self.wait(self.objects.delete([key]) if wrong is None else self.objects.put(key, wrong))
            self.assertEqual(count_problems(self.back_up(day, keep=1.0)), (0, 1))
            self.assertEqual(self.read_copy(key), b"mail")
        self.assertEqual(self.list_days(), [0, 1, 2, 3])

    def test_old_backups_are_kept_if_a_new_backup_finds_damaged_bodies(self) -> None:
        self.back_up(0)
        missing, altered = self.add_body(b"one"), self.add_body(b"two")
        self.wait(self.objects.delete([missing]))
        flip_octet(self.objects, altered, 0)
        outcome = self.back_up(1, keep=1.0)
        self.assertEqual({damage.content.key for damage in outcome.lost}, {missing, altered})
        self.assertEqual((outcome.backup.lost, self.list_days()), (2, [0, 1]))

    def lose_bodies(self, day: int, count: int = 1) -> frozenset[int]:
        """Lose new bodies, and return them as the backup of a day has found them."""
        self.wait(self.objects.delete([self.add_body(b"lost %d" % number) for number in range(count)]))
        return frozenset(list_lost_bodies(self.back_up(day).lost))

    def test_known_loss_lets_backups_expire_except_the_last_complete_one(self) -> None:
        self.back_up(0)
        outcome = self.back_up(2, self.lose_bodies(1), keep=1.0)
        self.assertEqual((outcome.lost, len(outcome.lost_before), outcome.backup.lost), ([], 1, 1))
        self.assertEqual(self.list_days(), [0, 2])

    def test_known_loss_lets_backups_expire_in_a_new_place_but_a_further_loss_does_not(self) -> None:
        self.back_up(1, known := self.lose_bodies(0), keep=1.0)
        self.wait(self.objects.delete([self.add_body(b"other")]))
        self.assertEqual((count_problems(self.back_up(2, known, keep=1.0)), self.list_days()), ((1, 0), [1, 2]))

    def test_backup_without_most_of_the_mail_fails_although_the_loss_is_known(self) -> None:
        self.assertEqual(count_problems(self.back_up(1, self.lose_bodies(0, 11))), (11, 0))

    def test_body_deleted_during_a_backup_is_not_reported_as_lost(self) -> None:
        key = self.add_body(b"mail")
        dumps = [self.open_dump()]
        del self.bodies[key], self.objects.objects[key]
        dumps.append(self.open_dump())
        self.open_dump = iter(dumps).__next__  # type: ignore[method-assign]
        self.assertEqual(count_problems(self.back_up(0)), (0, 0))

    def test_backup_fails_if_the_database_dump_is_malformed(self) -> None:
        whole = self.open_dump().read()
        for end in (b"COPY a (b) FROM stdin;\n1\n", b"COPY a (b, c) FROM stdin;\n1\n\\.\n", b'COPY "a" ("b\nc")\n'):
            dump = SimpleNamespace(read=iter((whole + end, b"")).__next__, stop=lambda: None)
            self.open_dump = iter([dump]).__next__  # type: ignore[method-assign]
            with self.assertRaisesRegex(BackupFailed, "the dump of the database is malformed"):
                self.back_up(0)
        self.assertEqual(self.list_days(), [])

    def test_backup_ignores_a_missing_body_if_the_body_was_already_marked_for_deletion(self) -> None:
        self.wait(self.objects.delete([self.add_body(b"mail")]))
        self.condemned_at = "2026-04-01"
        self.assertEqual(count_problems(self.back_up(0)), (0, 0))

    def test_damaged_body_never_overwrites_its_backup_copy(self) -> None:
        key = self.add_body(b"mail")
        self.back_up(0)
        self.wait(self.objects.put(key, b"other mail"))
        copy, get = self.place.objects[f"objects/{key}"], self.place.get
        patch = self.patch(self.place, "get", lambda name: fail(ObjectStoreUnavailable()) if key in name else get(name))
        self.assertEqual((count_problems(self.back_up(1)), self.place.objects[f"objects/{key}"]), ((1, 0), copy))
        patch.restore()
        self.wait(self.repository.objects.put(key, b"maiL"))
        self.assertEqual((count_problems(self.back_up(2)), self.read_copy(key)), ((1, 0), b"maiL"))

    def test_database_dump_is_stopped_after_a_backup_error(self) -> None:
        dump, stops = self.open_dump(), []
        dump.stop = lambda: stops.append(1)
        self.patch(self, "open_dump", lambda: dump)
        self.patch(self.place, "put", lambda *_: fail(ObjectStoreUnavailable()))
        self.assertRaises(ObjectStoreUnavailable, self.back_up, 0)
        self.assertEqual(stops, [1])

    def test_two_backups_in_the_same_second_are_both_kept(self) -> None:
        self.back_up(0)
        self.patch(aio, "sleep", lambda *_: succeed(setattr(self, "facts", attrs.evolve(self.facts, now=LATER))))
        self.back_up(0)
        self.assertEqual(self.list_days(), [0, 0])

    def test_old_backups_are_kept_if_a_key_file_could_not_be_saved_in_the_new_backup(self) -> None:
        self.back_up(0)
        self.missing_files = ("a key cannot be saved",)
        self.assertEqual(self.back_up(1, keep=1.0).deleted, 0)
        listed = self.wait(self.repository.list_backups()).backups
        self.assertEqual([backup.missing_files for backup in listed], [(), self.missing_files])

    def test_last_complete_backup_is_kept_when_old_backups_are_deleted_on_a_full_disk(self) -> None:
        self.back_up(0)
        self.missing_files = ("a key cannot be saved",)
        self.back_up(1)
        self.back_up(2)
        self.patch(self.place, "put", lambda *_: fail(StorageFull("full")))
        self.assertRaises(StorageFull, self.back_up, 3, keep=1.0)
        self.assertEqual(self.list_days(), [0, 2])

    def test_backup_repairs_a_body_that_is_damaged_in_the_backup_repository(self) -> None:
        key = self.add_body(b"mail")
        self.back_up(0)
        flip_octet(self.place, f"objects/{key}", -1)
        self.assertEqual(count_problems(outcome := self.back_up(1)), (0, 0))
        self.assertEqual(self.read_copy(key), b"mail")
        self.assertIn("were replaced (1)", outcome.warnings[0])

    def test_private_key_is_right_only_if_the_secret_of_the_database_opens_it(self) -> None:
        key, copier = f"{VAULT_PREFIX}one", ObjectCopier(KEY, [], self.reactor)
        for data, is_right in ((seal_object(make_vault_ring(KEY), key, b"key"), True), (b"key", False)):
            self.wait(self.objects.put(key, data))
            reading = self.wait(copier.read_object(self.objects, NeededObject(key, (NeededContent(key),))))
            self.assertEqual(reading.is_right, is_right)

    def test_full_bucket_lets_old_backups_expire(self) -> None:
        self.back_up(0)
        self.back_up(1)
        self.patch(self.place, "put", lambda *_: fail(make_refusal("put", WebAnswer(507, {}, b""), "")))
        self.assertRaises(BucketFull, self.back_up, 2, keep=1.0)
        self.assertEqual(self.list_days(), [1])

    def test_periodic_verification_repairs_a_damaged_message_in_the_backup(self) -> None:
        key = self.add_body(b"mail")
        self.back_up(0)
        repairs = 0
        for day in (1, 2, 3):
            flip_octet(self.place, f"objects/{key}", -day)
            damaged = self.place.objects[f"objects/{key}"]
            self.back_up(day, verify_days=3)
            repairs += self.place.objects[f"objects/{key}"] != damaged
        self.assertEqual(repairs, 1)

    def list_read_files(self, day: float, days: int) -> list[str]:
        """Make a backup, and return the objects that it reads in the place."""
        read, get = [], self.place.get
        patch = self.patch(self.place, "get", lambda name: (read.append(name), get(name))[1])
        self.back_up(day, verify_days=days)
        patch.restore()
        return [name.removeprefix("objects/") for name in read if name.startswith("objects/all/")]

    def test_each_object_is_read_once_in_the_period_however_irregular_the_backups_are(self) -> None:
        keys = [self.add_body(b"mail %d" % number) for number in range(60)]
        self.assertEqual(self.list_read_files(0, 30), [])
        runs = [self.list_read_files(day, 30) for day in (1, 1.5, 2, 9, 10, 29, 30)]
        self.assertEqual(sorted(key for run in runs for key in run), sorted(keys))
        self.assertLess(len(runs[0]), 8)

    def test_damaged_body_is_reported_by_each_backup_until_it_is_right_again(self) -> None:
        key = self.add_body(b"mail")
        flip_octet(self.objects, key, 0)
        self.assertEqual([len(self.back_up(day / 100, verify_days=365).lost) for day in (0, 1)], [1, 1])
        flip_octet(self.objects, key, 0)
        self.assertEqual((self.list_read_files(0.02, 365), self.read_copy(key)), ([key], b"mail"))
        self.assertEqual(self.list_read_files(0.03, 365), [])

    def test_body_that_cannot_be_read_now_is_unavailable_and_does_not_stop_the_others(self) -> None:
        key, other, get = self.add_body(b"one"), self.add_body(b"two"), self.objects.get
        self.patch(self.objects, "get", lambda name: fail(ObjectStoreUnavailable()) if name == key else get(name))
        self.assertEqual(([one.kind for one in self.back_up(0).lost], self.read_copy(other)), ([UNAVAILABLE], b"two"))

    def test_outage_of_the_whole_store_ends_the_backup_without_a_verdict(self) -> None:
        self.add_body(b"mail")

        def begin_outage(_: str) -> Any:
            self.patch(self.objects, "list_keys", lambda **_: fail(ObjectStoreUnavailable()))
            return fail(ObjectStoreUnavailable())

        self.patch(self.objects, "get", begin_outage)
        self.assertRaises(ObjectStoreUnavailable, self.back_up, 0)
        self.assertEqual(self.list_days(), [])

    def test_next_backup_repairs_a_damaged_backup_file_from_the_spare_copy(self) -> None:
        name = self.back_up(0).backup.name
        flip_octet(self.place, f"backups/{name}", -5)
        self.back_up(1)
        del self.place.objects[f"spare-backups/{name}"]
        self.assertEqual(self.list_days(), [0, 1])

    def test_one_corrupt_octet_in_a_backup_loses_only_one_message_body(self) -> None:
        pack = self.add_pack(b"a" * 500, b"b" * 500, b"c" * 500)
        self.back_up(0)
        flip_octet(self.place, f"objects/{pack}", 750)
        self.wait(self.objects.delete([pack]))
        self.assertEqual(len(self.back_up(1).lost), 1)
        self.assertEqual(self.wait(self.repository.objects.get_range(pack, 1000, 500)), b"c" * 500)

    def test_backup_repairs_a_pack_by_combining_the_intact_parts_of_two_damaged_copies(self) -> None:
        pack = self.add_pack(b"a" * 70_000, b"b" * 70_000, b"c" * 70_000)
        whole = self.objects.objects[pack][0]
        self.back_up(0)
        flip_octet(self.place, f"objects/{pack}", 200)
        flip_octet(self.objects, pack, 200_000)
        self.assertEqual(self.back_up(1).lost, [])
        self.assertEqual(self.read_copy(pack), whole)

    def test_backup_reports_a_sealed_body_as_lost_if_the_sealing_key_is_missing(self) -> None:
        key = self.add_body(b"mail")
        self.wait(self.objects.put(key, seal_object(KeyRing([KEY[::-1]]), key, b"mail")))
        [damage] = self.back_up(0).lost
        self.assertEqual((damage.kind, "storage.sealing.keys" in damage.reason), (SEALED, True))
        self.sealing_keys = [KEY, KEY[::-1]]
        self.assertEqual(count_problems(self.back_up(1)), (0, 0))

    def test_backup_refuses_a_location_that_holds_backups_of_another_database(self) -> None:
        self.back_up(0)
        before, self.database = dict(self.place.objects), "02"
        with self.assertRaisesRegex(BackupFailed, "backups of another database"):
            self.back_up(1, keep=1.0)
        self.assertEqual(self.place.objects, before)

    def test_expiring_a_backup_keeps_the_bodies_that_a_newer_backup_needs(self) -> None:
        first, second = self.add_body(b"one"), self.add_body(b"two")
        self.back_up(0)
        del self.bodies[first]
        self.remove_files(self.back_up(1).backup.object_list[0])
        del self.bodies[second]
        self.assertEqual(self.back_up(2, keep=DAY).deleted, 1)
        self.assertEqual((self.list_days(), self.read_copy(first), self.read_copy(second)), ([1, 2], None, b"two"))

    def test_bodies_of_a_damaged_backup_are_kept_until_the_backup_expires(self) -> None:
        key = self.add_body(b"mail")
        name = self.back_up(0).backup.name
        for prefix in ("backups/", "spare-backups/"):
            flip_octet(self.place, prefix + name, -5)
        del self.bodies[key]
        self.assertIn(name, self.back_up(1, keep=DAY * 2).warnings[0])
        self.assertEqual(self.read_copy(key), b"mail")
        self.assertEqual(self.back_up(3, keep=DAY * 2).deleted, 1)
        self.assertIsNone(self.read_copy(key))

    def test_no_backup_expires_while_the_clock_is_not_trusted(self) -> None:
        self.facts = attrs.evolve(self.facts, is_clock_trusted=False)
        self.assertEqual([self.back_up(day, keep=1).deleted for day in (0, 2, 4)], [0, 0, 0])
        self.facts = attrs.evolve(self.facts, is_clock_trusted=True)
        self.assertEqual(self.back_up(6, keep=1).deleted, 3)

    def test_recent_backups_are_kept_when_the_clock_jumps_years_ahead(self) -> None:
        for day in (0, 1, 2, 3, 4000, 4001):
            self.back_up(day, keep=DAY * 3)
        self.assertEqual(self.list_days(), [1, 2, 3, 4000, 4001])
        self.back_up(4004, keep=DAY * 3)
        self.assertEqual(self.list_days(), [4001, 4004])

    def test_old_backups_expire_even_if_backups_are_made_rarely(self) -> None:
        for day in (0, 30, 60, 90):
            self.back_up(day, keep=DAY * 14)
        self.assertEqual(self.list_days(), [60, 90])

    def test_latest_backup_does_not_expire_even_if_another_backup_is_dated_in_the_future(self) -> None:
        for day in (0, 4000, 1):
            self.back_up(day)
        self.patch(self.place, "put", lambda *_: fail(StorageFull("full")))
        self.assertRaises(StorageFull, self.back_up, 3, keep=1.0)
        self.assertEqual(self.list_days(), [1, 4000])

    def test_backup_changes_nothing_after_losing_its_lock(self) -> None:
        self.back_up(0)
        self.repository.confirm_lease = lambda: fail(BackupFailed("lost"))
        self.assertRaises(BackupFailed, self.back_up, 1, keep=1.0)
        self.assertEqual(self.list_days(), [0])
        self.repository.confirm_lease = iter((succeed(None), fail(BackupFailed("lost")))).__next__
        self.assertRaises(BackupFailed, self.back_up, 2, keep=1.0)
        self.assertEqual(self.list_days(), [0, 2])

    def test_backup_fails_if_its_files_are_deleted_while_it_runs(self) -> None:
        key, put = self.add_body(b"mail"), self.place.put
        for lost in (f"objects/{key}", "chunks/"):
            self.patch(
                self.place, "put", lambda name, *more, lost=lost: succeed(None) if lost in name else put(name, *more)
            )
            self.remove_files("")
            with self.assertRaisesRegex(BackupFailed, "were deleted while it ran"):
                self.back_up(0)
            self.assertEqual(self.list_days(), [])

    def test_cleanup_on_a_full_disk_keeps_the_last_complete_backup(self) -> None:
        self.back_up(0)
        self.back_up(1)
        self.add_body(b"mail")
        self.remove_files(self.back_up(2).backup.dump[0])
        self.wait(self.objects.delete([self.add_body(b"lost")]))
        self.back_up(3)

        def refuse(*_: Any) -> None:
            raise StorageFull("full")

        self.patch(self.place, "put", refuse)
        self.assertRaises(StorageFull, self.back_up, 4)
        self.assertEqual(self.list_days(), [0, 1, 2, 3])
        self.assertRaises(StorageFull, self.back_up, 4, keep=1.0)
        self.assertEqual(self.list_days(), [1, 3])


class EncryptedCreateTests(CreateTests):
    key = KEY


class BackupLeaseTests(MemoryBackupCase):
    """The lease runs out after turn 1."""

    def confirm(self, next_turn: int | None) -> None:
        turns = iter((1, next_turn))
        self.released: list[int] = []
        leases: Any = SimpleNamespace(
            acquire=lambda *_, seconds: succeed(next(turns)),
            extend=lambda *_, seconds: fail(LeaseLost()),
            release=lambda _, turn: succeed(self.released.append(turn)),
        )

        async def work() -> None:
            async with run_alone(leases, Clock()) as confirm:
                await confirm()

        self.wait(work())

    def test_backup_reacquires_an_expired_lock_that_is_still_free(self) -> None:
        self.confirm(2)
        self.assertEqual(self.released, [2])

    def test_restore_in_progress_blocks_a_second_restore_but_not_a_backup(self) -> None:
        leases: Any = SimpleNamespace(
            acquire=lambda name, *_, seconds: succeed(None if name == "restore" else 1),
            release=lambda *_: succeed(None),
        )

        async def work(job: str) -> None:
            async with run_alone(leases, Clock(), job):
                pass

        self.wait(work("backup"))
        self.assertIn("another restore", str(self.assertRaises(BackupFailed, self.wait, work("restore"))))

    def test_backup_fails_if_another_run_has_taken_its_lock(self) -> None:
        self.assertRaises(BackupFailed, self.confirm, None)
        self.assertRaises(BackupFailed, self.confirm, 3)
        self.assertEqual(self.released, [3, 1])


class ExistingLocationTests(MemoryBackupCase):
    """Locations with backups in an older format or with another key."""

    def test_backup_refuses_a_location_where_another_database_left_a_backup_in_the_old_format(self) -> None:
        backup = self.back_up(0).backup
        values = attrs.asdict(backup, filter=lambda field, _: field.name not in ("database", "files", "lost"))
        self.wait(self.place.delete([key for key in self.place.objects if key.startswith("spare-")]))
        self.wait(self.place.put(f"backups/{backup.name}", json.dumps(values, default=str).encode()))
        self.database = "02"
        self.assertRaises(BackupFailed, self.back_up, 1)
        self.database = "01"
        self.back_up(1, keep=DAY * 9)
        self.assertEqual(self.list_days(), [0, 1])

    def test_old_backups_are_not_deleted_if_they_are_encrypted_with_another_key(self) -> None:
        self.repository = BackupRepository(self.place, self.reactor, key=KEY)
        key = self.add_body(b"mail")
        self.back_up(0)
        before = dict(self.place.objects)
        del self.bodies[key]
        self.repository = BackupRepository(self.place, self.reactor, key=KEY[::-1])
        self.assertIn("another key than backup.key", self.back_up(5, keep=1.0).warnings[0])
        self.assertLessEqual(before.items(), self.place.objects.items())
