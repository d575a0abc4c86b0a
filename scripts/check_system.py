"""Ends with one sentence on a system for which sora's libraries have no wheels. pip would fail with a traceback."""

import platform
import sys

GLIBC_MIN = (2, 34)
"""What the wheels of office-oxide need."""


def find_obstacle() -> str | None:
    """Return why the libraries cannot be installed for this Python, or None."""
    if sys.platform != "linux":
        return None
    name, version = platform.libc_ver()
    if name == "glibc" and tuple(map(int, version.split(".")[:2])) >= GLIBC_MIN:
        return None
    present = f"glibc {version}" if name == "glibc" else "another C library, such as Alpine's musl"
    return (
        f"sora's libraries are built for glibc {GLIBC_MIN[0]}.{GLIBC_MIN[1]} or newer, and this system has {present}; "
        "use a Debian 12 or newer in a container, or set ANY_SYSTEM=1 to let pip try to compile them"
    )


if __name__ == "__main__":
    sys.exit(find_obstacle())
