"""Positions in the journal say which of two states is the later one."""

from datetime import UTC, datetime
from unittest.mock import AsyncMock, Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.recovery.journal.claims import PlaceClaim, write_claim
from sora.recovery.journal.comparison import SAME, compare_with_place
from sora.recovery.journal.names import JournalPosition, SegmentName
from sora.recovery.restore.saved_states import ReadableBackup
from sora.recovery.restore.state_choice import ChosenBackup, StateChoice
from tests.support.memory_objects import MemoryObjects

OWN_SIGNS = Mock(has_foreign_sign=AsyncMock(return_value=False))
FOREIGN_SIGNS = Mock(has_foreign_sign=AsyncMock(return_value=True))


class PlacePositionTests(SynchronousTestCase):
    def is_continued(self, own: list[int], copied: list[int], claim: tuple[int, str], signs: Mock | None) -> bool:
        """Compare an object store that has the token `own` with a place. No segment is in both."""
        stores = []
        for numbers, letter, values in ((own, "a", (0, "own")), (copied, "b", claim)):
            stores.append(store := MemoryObjects(Clock()))
            self.successResultOf(write_claim(store, PlaceClaim(*values)))
            for number in numbers:
                store.put(SegmentName(JournalPosition(number, letter * 12), None, 1.0).key, b"x")
        return self.successResultOf(compare_with_place(*stores, signs=signs)) == SAME

    def test_other_segment_with_the_same_number_proves_another_history(self) -> None:
        self.assertFalse(self.is_continued([1, 5, 9], [5], (0, "own"), OWN_SIGNS))

    def test_signs_decide_about_a_segment_in_a_gap(self) -> None:
        self.assertTrue(self.is_continued([1, 9], [5], (0, "other"), OWN_SIGNS))
        self.assertFalse(self.is_continued([1, 9], [5], (0, "own"), FOREIGN_SIGNS))

    def test_claim_decides_only_without_signs_and_comparable_segments(self) -> None:
        for copied in ([], [5]):
            self.assertTrue(self.is_continued([9], copied, (0, "own"), None))
            self.assertFalse(self.is_continued([9], copied, (0, "other"), None))
            self.assertTrue(self.is_continued([9], copied, (0, "other"), OWN_SIGNS))

    def test_only_the_own_claim_settles_the_segments_before_it(self) -> None:
        self.assertTrue(self.is_continued([1], [5], (5, "own"), OWN_SIGNS))
        self.assertFalse(self.is_continued([1], [5], (5, "other"), OWN_SIGNS))


class PointAfterBackupTests(SynchronousTestCase):
    def is_preferred(self, number: int, moment: float, at: datetime | None = None) -> bool:
        """Return whether a point takes the place of a backup with the number 5 and the moment 100."""
        backup = Mock(ReadableBackup, moment=datetime.fromtimestamp(100, UTC), facts=Mock(journal_number=5))
        choice = StateChoice(Mock(), ChosenBackup(backup, [], []), at)
        return choice._follows_state(SegmentName(JournalPosition(number), None, moment), backup)

    def test_latest_state_is_chosen_whatever_its_date(self) -> None:
        self.assertTrue(self.is_preferred(6, 50))
        self.assertFalse(self.is_preferred(5, 150))

    def test_point_with_too_early_a_date_does_not_count_for_a_named_moment(self) -> None:
        at = datetime.fromtimestamp(200, UTC)
        self.assertFalse(self.is_preferred(6, 50, at))
        self.assertTrue(self.is_preferred(6, 150, at))
