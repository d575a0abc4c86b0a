"""Folders that all workers of a test run share, so that what is costly to make is made only once.

Outside of a run of `tests.contained`, each process has folders of its own.
"""

import atexit
import fcntl
import functools
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.contained import DIRECTORY_PREFIX


def make_once(name: str, make: Callable[[Path], None]) -> Path:
    """Return a folder that `make` has filled, in this worker or in another one. Tests only read or copy it."""
    with lock_shared_path(name) as folder:
        complete = folder.with_name(f"{folder.name}.complete")
        if not complete.exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            # Under root, PostgreSQL runs as another user and must be able to reach its directory.
            folder.chmod(0o755)
            make(folder)
            complete.touch()
    return folder


@contextmanager
def lock_shared_path(name: str) -> Iterator[Path]:
    """Yield the path that has this name in all workers, while the other workers wait for it."""
    path = _find_run_directory() / f"shared-{name}"
    with path.with_name(f"{path.name}.lock").open("ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            yield path
        finally:
            # A child process may have inherited the file.
            fcntl.flock(lock, fcntl.LOCK_UN)


@functools.cache
def _find_run_directory() -> Path:
    directory = Path(tempfile.gettempdir())
    if not directory.name.startswith(DIRECTORY_PREFIX):
        directory = Path(tempfile.mkdtemp(prefix="sora-shared-"))
        directory.chmod(0o755)
        atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return directory
