"""The text that is stored in place of a hash if the user directory checks a password."""

from typing import Final

MARKER_PREFIX: Final = "{DIRECTORY}"
UNKNOWN_STAMP: Final = ""
"""The stamp of a rebuilt account. It does not tell whether the person has ever had a password."""


def make_marker(person_id: str, password_stamp: str) -> str:
    """Return the marker for a person's present password. Neither part has spaces."""
    return f"{MARKER_PREFIX}{person_id} {password_stamp}"


def is_marker(hash: str) -> bool:
    """Return whether a stored hash is a marker."""
    return hash.startswith(MARKER_PREFIX)


def get_person_id(marker: str) -> str:
    """Return the id of the person whose password a marker stands for."""
    return marker.removeprefix(MARKER_PREFIX).partition(" ")[0]
