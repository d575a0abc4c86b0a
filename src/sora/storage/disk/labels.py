"""Reads the labels that earlier versions gave a directory's objects: a file for each day, a line for each object."""

import os
from pathlib import Path
from typing import Final

from blake3 import blake3

from sora.core.system.file_status import is_folder

_DIGEST: Final = 12
"""Octets of a key's hash that are stored in memory."""


class DirectoryLabels:
    """Reads labels. All methods block."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._places: dict[bytes, tuple[str, int]] = {}
        """The file and offset of each key's label, by the hash of the key."""
        self._read_up_to: dict[str, int] = {}
        """The offset up to which each file was read."""

    def get(self, key: str) -> str:
        """Return the label of a key, or an empty text. Raises `OSError`."""
        self._read_new_lines()
        name, position = self._places.get(_hash_key(key.encode()), ("", 0))
        if not name:
            return ""
        with (self._folder / name).open("rb") as file:
            file.seek(position)
            stored_key, _, label = file.readline().decode("utf-8", "replace").rstrip("\n").partition(" ")
        return label if stored_key == key else ""

    def _read_new_lines(self) -> None:
        """Read the lines that were written since the last call."""
        names = sorted(os.listdir(self._folder)) if is_folder(self._folder) else []
        for name in names:
            position = self._read_up_to.get(name, 0)
            with (self._folder / name).open("rb") as file:
                if file.seek(0, os.SEEK_END) <= position:
                    continue
                file.seek(position)
                for line in file:
                    if not line.endswith(b"\n"):
                        break
                    self._places[_hash_key(line.partition(b" ")[0])] = name, position
                    position += len(line)
            self._read_up_to[name] = position


def _hash_key(key: bytes) -> bytes:
    return blake3(key).digest(_DIGEST)
