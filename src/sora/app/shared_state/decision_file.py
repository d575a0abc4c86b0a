"""Stores the decisions of operators in a file, so that they outlast a restart."""

import json
import os
from pathlib import Path
from typing import Any, Final

from sora.core.errors import ConfigurationInvalid

AFFINITY_FILE: Final = "affinity.json"
"""The file in the state directory with the accounts that are bound to a backend."""
DRAINED_FILE: Final = "drained.json"
"""The file in the state directory with the names of drained backends."""


class OperatorDecisions:
    """A JSON file with decisions. Every process of the server has the same content and rewrites the whole file."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def read(self, kind: type, default: Any) -> Any:
        """Return the stored decisions, or `default`. Raises `ConfigurationInvalid` for a damaged file."""
        try:
            decisions = json.loads(self._file.read_text())
        except FileNotFoundError:
            return default
        except (OSError, ValueError) as error:
            raise ConfigurationInvalid(
                [f"{self._file}: {error}; delete it to start without the saved assignments and states of backends"]
            ) from None
        if not isinstance(decisions, kind):
            raise ConfigurationInvalid(
                [f"{self._file}: is damaged; delete it to start without the saved assignments and states of backends"]
            )
        return decisions

    def write(self, decided: Any) -> None:
        """Replace the stored decisions. Raises `ValueError` if the file cannot be written."""
        draft = self._file.with_name(f"{self._file.name}.{os.getpid()}")
        try:
            draft.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            draft.write_text(json.dumps(decided) + "\n")
            draft.replace(self._file)
        except OSError as error:
            raise ValueError(f"{self._file}: {error.strerror}") from None
