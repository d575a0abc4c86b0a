"""Asks the kernel whether a time server corrects its clock (adjtimex(2))."""

import ctypes
from typing import Final

_UNKNOWN_ERROR: Final = 16_000_000
"""The `maxerror`, in microseconds, of a clock that nothing corrects, or that was set by hand since.

`timedatectl` judges by this too. The state TIME_ERROR says less: chrony without `rtcsync` leaves it on.
"""


class _Timex(ctypes.Structure):
    _fields_ = (
        ("modes", ctypes.c_uint),
        *((name, ctypes.c_long) for name in ("offset", "freq", "maxerror", "esterror")),
        ("status", ctypes.c_int),
        *((name, ctypes.c_long) for name in ("constant", "precision", "tolerance", "seconds")),
        ("further_fields", ctypes.c_byte * 512),
    )


def _read_clock() -> _Timex | None:
    """Return None if the system does not tell."""
    adjtimex, values = getattr(ctypes.CDLL(None), "adjtimex", None), _Timex()
    return None if adjtimex is None or adjtimex(ctypes.byref(values)) < 0 else values


def lacks_time_server() -> bool:
    """Return whether the kernel says that nothing corrects its clock."""
    clock = _read_clock()
    return clock is not None and clock.maxerror >= _UNKNOWN_ERROR


def read_confirmed_time() -> float | None:
    """Return the seconds since 1970 if a time server corrects the clock, else None."""
    clock = _read_clock()
    return clock.seconds if clock is not None and clock.maxerror < _UNKNOWN_ERROR else None
