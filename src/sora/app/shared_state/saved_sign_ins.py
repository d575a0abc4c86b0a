"""Saves verified logins in a file when a server stops, and loads them when the next one starts.

The file contains only logins that are still valid. Without the key, which is in the database, it is useless.
"""

import os
import stat
import time
from pathlib import Path
from typing import Final

from twisted.logger import Logger

from sora.auth.shared_login_cache import RECORD_SIZE, SharedLoginCache
from sora.config.auth import AuthSection
from sora.storage.disk.file_writing import replace_file
from sora.storage.postgres.connection.change_page import ChangePage

FILE_NAME: Final = "sign-ins"
_OPEN_FLAGS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_RUNTIME_DIRECTORY: Final = "RUNTIME_DIRECTORY"
"""The variable in which systemd names the runtime directories that it has created in memory (systemd.exec(5))."""


class SavedSignIns:
    """The file with verified logins. It is read and removed at the start, and written at the stop."""

    log = Logger()

    def __init__(self, section: AuthSection, page: ChangePage) -> None:
        """Load the saved logins into the login cache on the change page."""
        self._login_cache = SharedLoginCache(page.shared_memory)
        runtime_directory = os.environ.get(_RUNTIME_DIRECTORY, "").partition(":")[0]
        directory = section.cache_path or (Path(runtime_directory) if runtime_directory else None)
        self._file = None if directory is None else directory / FILE_NAME
        if self._file is not None:
            saved_records, now = self._read_and_remove(self._file), time.time()
            for at in range(0, len(saved_records) - RECORD_SIZE + 1, RECORD_SIZE):
                self._login_cache.restore_record(saved_records[at : at + RECORD_SIZE], now=now)

    def _read_and_remove(self, file: Path) -> bytes:
        try:
            with os.fdopen(os.open(file, _OPEN_FLAGS), "rb") as stream:
                about = os.fstat(stream.fileno())
                ours = stat.S_ISREG(about.st_mode) and about.st_uid == os.geteuid()
                content = stream.read() if ours else b""
            file.unlink()
        except FileNotFoundError:
            return b""
        except OSError as error:
            self.log.warn(
                "saved sign-ins are lost, passwords are verified again: {file}: {reason}",
                event="sign-ins-not-found",
                file=file,
                reason=error.strerror,
            )
            return b""
        return content

    def save(self) -> None:
        """Save the logins that are still valid."""
        if self._file is not None:
            try:
                replace_file(self._file, b"".join(self._login_cache.iterate_records(time.time())), 0o600)
            except OSError as error:
                self.log.warn(
                    "sign-ins cannot be saved: {file}: {reason}",
                    event="sign-ins-not-kept",
                    file=self._file,
                    reason=error.strerror,
                )
