"""Tests of garbage collector tuning and memory trimming."""

import gc

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from sora.app.processes import memory_tuning


class CollectorTests(SynchronousTestCase):
    """Freezing and unfreezing objects."""

    def test_python_garbage_collector_ignores_frozen_objects_until_they_are_unfrozen(self) -> None:
        """A frozen object is in no generation; an unfrozen object is in one again."""
        here = {"built": [1]}
        self.addCleanup(memory_tuning.unfreeze_objects)
        memory_tuning.freeze_objects()
        self.assertGreater(gc.get_freeze_count(), 0)
        self.assertEqual(gc.get_threshold()[0], memory_tuning.YOUNG_OBJECTS_MAX)
        self.assertFalse(any(one is here for one in gc.get_objects()))
        memory_tuning.unfreeze_objects()
        self.assertEqual(gc.get_freeze_count(), 0)
        self.assertLess(gc.get_threshold()[0], memory_tuning.YOUNG_OBJECTS_MAX)
        self.assertTrue(any(one is here for one in gc.get_objects()))

    def test_python_gc_is_limited_to_the_youngest_generation_while_modules_are_imported(self) -> None:
        usual = gc.get_threshold()
        with memory_tuning.collect_young_garbage():
            self.assertTrue(gc.isenabled())
            self.assertEqual(gc.get_threshold()[0], memory_tuning.YOUNG_OBJECTS_MAX)
            self.assertGreater(gc.get_threshold()[1], 1_000)
        self.assertEqual(gc.get_threshold(), usual)


class TrimmerTests(SynchronousTestCase):
    def test_memory_trimmer_releases_free_memory_periodically_until_stopped(self) -> None:
        clock, returned = Clock(), []
        trimmer = memory_tuning.MemoryTrimmer(clock)
        trimmer._trim = returned.append
        trimmer.startService()
        clock.pump([memory_tuning.TRIM_INTERVAL] * 2)
        self.assertEqual(returned, [0, 0])
        trimmer.stopService()
        self.assertEqual(clock.getDelayedCalls(), [])
