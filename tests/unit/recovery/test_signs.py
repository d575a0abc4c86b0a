"""Tests of the deletion of old signs of life."""

from unittest.mock import AsyncMock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.core.errors import ObjectsRemain
from sora.recovery.journal.signs import SignOfLife, WriterSigns
from tests.support.memory_objects import MemoryObjects

NEWEST = 64_000


def make_keys(first: int, last: int) -> set[str]:
    return {SignOfLife(number, 20.0).key for number in range(first, last + 1)}


class SignDeletionTests(SynchronousTestCase):
    def find_remaining_signs(self, unlocked: set[str], locked: set[str]) -> set[str]:
        """Return the keys in a bucket after a sign that is followed by a deletion."""
        bucket = MemoryObjects(Clock())
        for key in unlocked | locked:
            bucket.put(key, b"")

        async def delete_unlocked(keys: list[str]) -> None:
            await MemoryObjects.delete(bucket, set(keys) - locked)
            if refused := frozenset(keys) & locked:
                raise ObjectsRemain("locked", refused)

        self.patch(bucket, "delete", delete_unlocked)
        journal = AsyncMock(record_sign=AsyncMock(return_value=NEWEST))
        self.successResultOf(WriterSigns(journal, bucket, "place").give_sign(20.0))
        return set(bucket.objects)

    def test_three_newest_signs_stay(self) -> None:
        remaining = self.find_remaining_signs(make_keys(NEWEST - 40, NEWEST - 1), set())
        self.assertEqual(remaining, make_keys(NEWEST - 2, NEWEST))

    def test_signs_whose_lock_has_ended_are_found_behind_a_page_of_locked_ones(self) -> None:
        locked = make_keys(NEWEST - 1_100, NEWEST)
        self.assertEqual(self.find_remaining_signs(make_keys(1, 40), locked), locked)
