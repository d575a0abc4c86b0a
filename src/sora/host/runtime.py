"""Tells which Python and which copies of OpenSSL run sora, how old they are, and what updates them."""

import ctypes
import importlib
import platform
import ssl
import sys
from contextlib import suppress
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Final

from sora.core.system.file_status import is_present

_RECORD: Final = "fetched.json"
"""`scripts/fetch_python.py` leaves this file in the folder of its Python."""
_CLONE_PYTHON: Final = ".python"
"""The folder of the Python for `make run` and the tests."""
_NEW_LIBRARY: Final = "only a newer {} updates it"


def _is_own(path: Path) -> bool:
    """Tell whether a file belongs to a Python that was fetched for a server."""
    folder = Path(sys.base_prefix).resolve()
    return folder.name != _CLONE_PYTHON and path.resolve().is_relative_to(folder) and is_present(folder / _RECORD)


def _list_loaded(name: str) -> list[Path]:
    """Return the shared libraries of this process whose names begin with `name`."""
    paths = (
        Path(line.split(maxsplit=5)[-1]) for line in Path("/proc/self/maps").read_text("utf-8", "replace").splitlines()
    )
    return sorted({path for path in paths if path.name.startswith(name)})


def _parse_day(words: list[str], form: str) -> date:
    return datetime.strptime(" ".join(words), form).replace(tzinfo=UTC).date()


def read_own_dates() -> dict[str, date]:
    """Return when Python was built and its OpenSSL released, by name and version; only what was fetched for sora."""
    dates = {}
    if _is_own(Path(sys.base_prefix)):
        dates[f"Python {platform.python_version()}"] = _parse_day(platform.python_build()[1].split()[:3], "%b %d %Y")
    if any(map(_is_own, _list_loaded("libcrypto.so"))):
        words = ssl.OPENSSL_VERSION.split()
        dates[" ".join(words[:2])] = _parse_day(words[-3:], "%d %b %Y")
    return dates


def _describe_update(library: Path) -> str:
    if _is_own(library):
        return "a rebuild of sora updates it"
    if library.parts[1:3] in (("usr", "lib"), ("usr", "lib64")):
        return "the system's packages update it"
    return f"whatever has installed {library.parent} updates it"


def describe_openssls() -> list[str]:
    """Return a line for each OpenSSL that a worker loads."""
    from cryptography.hazmat.backends.openssl import backend

    for name in ("psycopg2", "ldap"):
        with suppress(ImportError):
            importlib.import_module(name)
    lines = []
    for path in _list_loaded("libcrypto"):
        read_version = ctypes.CDLL(str(path)).OpenSSL_version
        read_version.restype = ctypes.c_char_p
        version, wheel = read_version(0).decode(), path.parent.name.removesuffix(".libs")
        if wheel != path.parent.name:
            lines.append(f"{version} in {wheel}: {_NEW_LIBRARY.format(wheel)}")
        else:
            use = "for the TLS ports" if version == ssl.OPENSSL_VERSION else "for other libraries"
            lines.insert(0, f"{version} {use}: {_describe_update(path)}")
    return [*lines, f"{backend.openssl_version_text()} in cryptography: {_NEW_LIBRARY.format('cryptography')}"]
