"""Keeps the history of findings in files, also while the disk is full.

A file is longer than its content and is overwritten in place, which needs no new blocks on most file systems. Root has
a second copy in memory, for the others.
"""

import fcntl
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import attrs

from sora.core.errors import Busy, StorageFull
from sora.host.reports.history import FindingHistory, FindingState, KnownFinding

ROOT_FOLDERS: Final = (Path("/var/lib/sora-doctor"), Path("/run/sora-doctor"))
FILE_SIZE_MIN: Final = 65_536


def _read_finding(values: dict[str, Any]) -> KnownFinding:
    if "state" not in values:
        # Up to release 1.8, three fields stood for the state.
        is_confirmed, is_reported, absent_since = map(values.pop, ("is_confirmed", "is_reported", "absent_since"))
        present = "reported" if is_reported else "new" if is_confirmed else "suspected"
        values |= {"state": present if absent_since is None else "absent", "changed_at": absent_since or 0.0}
    return KnownFinding(**values | {"state": FindingState(values["state"])})


class HistoryFiles:
    """The open copies of a history."""

    def __init__(self, descriptors: Sequence[int]) -> None:
        self._descriptors = descriptors

    def read_history(self) -> FindingHistory:
        """Return the newest copy that can be read, or an empty history."""
        histories = [FindingHistory()]
        for descriptor in self._descriptors:
            with suppress(OSError, ValueError, TypeError, KeyError):
                values = json.loads(os.pread(descriptor, os.fstat(descriptor).st_size, 0))
                values["findings"] = [_read_finding(finding) for finding in values["findings"]]
                histories.append(FindingHistory(**values))
        return max(histories, key=lambda history: history.run_count)

    def write_history(self, history: FindingHistory) -> None:
        """Write all copies. Raises `StorageFull` if none can be written."""
        content, is_written = json.dumps(attrs.asdict(history)).encode(), False
        for descriptor in self._descriptors:
            with suppress(OSError):
                padded = content.ljust(max(FILE_SIZE_MIN, os.fstat(descriptor).st_size))
                is_written |= os.pwrite(descriptor, padded, 0) >= len(content)
        if not is_written:
            raise StorageFull("the reported findings cannot be recorded, so no message is sent")


def list_history_paths(state: Path, config: Path | None) -> list[Path]:
    """Return the files for a server. Root does not write where the server's account can.

    Root's files are named after the configuration file, so that they are also found while that is invalid.
    """
    if os.geteuid() != 0:
        return [state / "doctor.json"]
    return [folder / f"{quote(str((config or state).absolute()), safe='')}.json" for folder in ROOT_FOLDERS]


@contextmanager
def open_history_files(paths: Sequence[Path]) -> Iterator[HistoryFiles]:
    """Open and lock those files that exist or can be created. Raises `Busy` if another run has them."""
    with ExitStack() as stack:
        descriptors = []
        for path in paths:
            try:
                path.parent.mkdir(mode=0o700, exist_ok=True)
                descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            except OSError:
                continue
            stack.callback(os.close, descriptor)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Busy("another `sora-admin doctor --report` is running") from None
            descriptors.append(descriptor)
        yield HistoryFiles(descriptors)
