"""Asks the kernel whether a time server corrects its clock (adjtimex(2))."""

import ctypes
from typing import Final

_TIME_ERROR: Final = 5
"""The state of a clock that nothing corrects, or that was set by hand since."""


class _Timex(ctypes.Structure):
    _fields_ = (
        ("modes", ctypes.c_uint),
        *((name, ctypes.c_long) for name in ("offset", "freq", "maxerror", "esterror")),
        ("status", ctypes.c_int),
        *((name, ctypes.c_long) for name in ("constant", "precision", "tolerance", "seconds")),
        ("further_fields", ctypes.c_byte * 512),
    )


def _read_clock() -> tuple[int, int]:
    """Return the state, which is negative if the system does not tell it, and the seconds since 1970."""
    adjtimex, values = getattr(ctypes.CDLL(None), "adjtimex", None), _Timex()
    return -1 if adjtimex is None else adjtimex(ctypes.byref(values)), values.seconds


def lacks_time_server() -> bool:
    """Return whether the kernel says that nothing corrects its clock."""
    return _read_clock()[0] == _TIME_ERROR


def read_confirmed_time() -> float | None:
    """Return the seconds since 1970 if a time server corrects the clock, else None."""
    state, seconds = _read_clock()
    return seconds if 0 <= state < _TIME_ERROR else None
