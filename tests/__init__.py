"""The tests."""

import gc
import sys

# Looking for garbage after each 700 objects, as Python does, takes a twentieth of the time of tests.
gc.set_threshold(5_000)

if "twisted.trial" in sys.modules:
    from pathlib import Path

    from hypothesis.configuration import set_hypothesis_home_dir
    from hypothesis.internal.conjecture import providers
    from hypothesis.internal.constants_ast import Constants
    from twisted.trial import _synctest

    # Hypothesis would read every loaded module for values to try. That takes long, and its examples would depend on
    # the tests that ran before in the same process.
    providers._get_local_constants = Constants
    # Its table of Unicode takes three seconds, and each worker would make one in its own folder.
    set_hypothesis_home_dir(Path(__file__).resolve().parents[1] / ".hypothesis")
    # Trial would visit every loaded module before each test. Python itself resets these registries when trial changes
    # the filters of warnings.
    _synctest._setWarningRegistryToNone = lambda modules: None

    _get_class_skip = _synctest.SynchronousTestCase.getSkip

    def _get_skip(test: _synctest.SynchronousTestCase) -> tuple[bool, str | None]:
        """Return whether and why a test is skipped. Trial would notice `skipIf` on a method only after `setUp`."""
        reason = getattr(getattr(test, test._testMethodName), "__unittest_skip_why__", None)
        return _get_class_skip(test) if reason is None else (True, reason)

    _synctest.SynchronousTestCase.getSkip = _get_skip
