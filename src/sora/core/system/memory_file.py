"""Files without a name, which need neither a writable directory nor free disk space."""

import os
from typing import IO, Final

_CLOSE_ON_EXEC: Final = 1


def open_memory_file() -> IO[bytes]:
    """Return a new file in memory. Raises `OSError`."""
    import ctypes

    # conda-forge builds Python for an old glibc, so that it lacks `os.memfd_create`.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"sora", _CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return open(descriptor, "w+b")
