"""What the kernel's answer says about a time server."""

import ctypes
import struct
from types import SimpleNamespace
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from sora.core.system.kernel_clock import lacks_time_server, read_confirmed_time

NOW = 1_800_000_000
TIME_OK, TIME_ERROR = 0, 5


class KernelClockTests(SynchronousTestCase):
    def judge_answer(self, state: int, maxerror: int) -> tuple[bool, float | None]:
        def adjtimex(pointer: Any) -> int:
            timex = struct.pack("I4li4l", 0, 0, 0, maxerror, 0, 0, 0, 0, 0, NOW)
            ctypes.memmove(pointer, timex, len(timex))
            return state

        self.patch(ctypes, "CDLL", lambda _: SimpleNamespace(adjtimex=adjtimex))
        return lacks_time_server(), read_confirmed_time()

    def test_a_corrected_clock_is_confirmed(self) -> None:
        self.assertEqual(self.judge_answer(TIME_OK, 20_000), (False, NOW))

    def test_a_time_server_counts_even_if_it_leaves_the_hardware_clock_alone(self) -> None:
        self.assertEqual(self.judge_answer(TIME_ERROR, 20_000), (False, NOW))

    def test_an_uncorrected_clock_is_not_confirmed(self) -> None:
        self.assertEqual(self.judge_answer(TIME_ERROR, 16_000_000), (True, None))

    def test_a_forbidden_call_proves_nothing(self) -> None:
        self.assertEqual(self.judge_answer(-1, 0), (False, None))
