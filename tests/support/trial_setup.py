"""Prepares a process for tests. This changes private parts of trial and Hypothesis, whose versions are fixed."""

import imaplib
import os
import sys

from hypothesis.configuration import set_hypothesis_home_dir
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants
from twisted.python.failure import Failure
from twisted.trial import _synctest
from twisted.trial._dist.managercommands import TestWrite
from twisted.trial._dist.workerreporter import WorkerReporter

from tests.support.host_guard import CHECKOUT, install_guard, revoke_programs
from tests.support.package_resources import enter_module

_get_class_skip = _synctest.SynchronousTestCase.getSkip
_run_test = _synctest.SynchronousTestCase.run
_get_frames = WorkerReporter._getFrames


def set_up_trial() -> None:
    """Guard the host, and make each test independent of the machine and of earlier tests."""
    install_guard()
    # Tests bring their own authorities. Loading those of the host would take 30 ms for each TLS client.
    os.environ["SSL_CERT_FILE"] = os.devnull
    # Hypothesis would read every loaded module for values to try. That takes long, and its examples would depend on
    # the tests that ran before in the same process.
    providers._get_local_constants = Constants
    # Its table of Unicode takes three seconds, and each worker would make one in its own folder.
    set_hypothesis_home_dir(CHECKOUT / ".hypothesis")
    # For the whole process, imaplib would allow ID only in the state in which a test first sends it.
    imaplib.Commands["ID"] = ("NONAUTH", "AUTH", "SELECTED")
    _synctest.SynchronousTestCase.getSkip = _get_skip
    _synctest.SynchronousTestCase.run = _run_without_earlier_programs
    if sys.argv[0].endswith("workertrial.py"):
        _set_up_worker()


def _set_up_worker() -> None:
    """Speed up a worker of `tests.run` or `trial --jobs`, and let it report all tracebacks."""
    # Trial would visit every loaded module before each test. Python itself resets these registries when trial changes
    # the filters of warnings.
    _synctest._setWarningRegistryToNone = lambda modules: None
    # A worker would read the answer to each line of its log byte by byte.
    TestWrite.requiresAnswer = False
    WorkerReporter._getFrames = _list_frames


def _get_skip(test: _synctest.SynchronousTestCase) -> tuple[bool, str | None]:
    """Return whether and why a test is skipped. Trial would notice `skipIf` on a method only after `setUp`."""
    reason = getattr(getattr(test, test._testMethodName), "__unittest_skip_why__", None)
    return _get_class_skip(test) if reason is None else (True, reason)


def _run_without_earlier_programs(test: _synctest.SynchronousTestCase, result: object) -> None:
    enter_module(type(test).__module__)
    revoke_programs()
    _run_test(test, result)


def _list_frames(reporter: WorkerReporter, failure: Failure) -> list[str]:
    """Return the traceback of a failure. Trial drops that of an asynchronous test."""
    traceback = getattr(failure.value, "__traceback__", None)
    return _get_frames(reporter, failure if failure.frames else Failure(failure.value, failure.type, traceback))
