"""The tests."""

import gc
import os
import sys

# Looking for garbage after each 700 objects, as Python does, takes a twentieth of the time of tests.
gc.set_threshold(5_000)

if "twisted.trial" in sys.modules:
    from pathlib import Path

    from hypothesis.configuration import set_hypothesis_home_dir
    from hypothesis.internal.conjecture import providers
    from hypothesis.internal.constants_ast import Constants
    from twisted.python.failure import Failure
    from twisted.trial import _synctest
    from twisted.trial._dist.managercommands import TestWrite
    from twisted.trial._dist.workerreporter import WorkerReporter

    from tests.support.host_guard import install_guard, revoke_programs

    install_guard()
    # Tests bring their own authorities. Loading those of the host would take 30 ms for each TLS client.
    os.environ["SSL_CERT_FILE"] = os.devnull

    # Hypothesis would read every loaded module for values to try. That takes long, and its examples would depend on
    # the tests that ran before in the same process.
    providers._get_local_constants = Constants
    # Its table of Unicode takes three seconds, and each worker would make one in its own folder.
    set_hypothesis_home_dir(Path(__file__).resolve().parents[1] / ".hypothesis")
    # Trial would visit every loaded module before each test. Python itself resets these registries when trial changes
    # the filters of warnings.
    _synctest._setWarningRegistryToNone = lambda modules: None

    # A worker would read the answer to each line of its log byte by byte.
    TestWrite.requiresAnswer = False

    _get_class_skip = _synctest.SynchronousTestCase.getSkip

    def _get_skip(test: _synctest.SynchronousTestCase) -> tuple[bool, str | None]:
        """Return whether and why a test is skipped. Trial would notice `skipIf` on a method only after `setUp`."""
        reason = getattr(getattr(test, test._testMethodName), "__unittest_skip_why__", None)
        return _get_class_skip(test) if reason is None else (True, reason)

    _synctest.SynchronousTestCase.getSkip = _get_skip

    _run_test = _synctest.SynchronousTestCase.run

    def _run_without_earlier_programs(test: _synctest.SynchronousTestCase, result: object) -> None:
        revoke_programs()
        _run_test(test, result)

    _synctest.SynchronousTestCase.run = _run_without_earlier_programs

    _get_frames = WorkerReporter._getFrames

    def _list_frames(reporter: WorkerReporter, failure: Failure) -> list[str]:
        """Return the traceback of a failure. Trial drops that of an asynchronous test."""
        traceback = getattr(failure.value, "__traceback__", None)
        return _get_frames(reporter, failure if failure.frames else Failure(failure.value, failure.type, traceback))

    WorkerReporter._getFrames = _list_frames
