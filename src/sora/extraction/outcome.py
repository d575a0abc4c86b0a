"""The outcomes of extracting the text of a file."""

from enum import IntEnum


class ExtractionOutcome(IntEnum):
    """The result for one file. The value is the exit code of an extraction process."""

    EXTRACTED = 0
    CUT = 10
    """Only the beginning of its text is kept."""
    EMPTY = 11
    """It has no text, like a scanned page."""
    UNSUPPORTED = 12
    DAMAGED = 13
    ENCRYPTED = 14
    TOO_LARGE = 15
    """It needs too much memory, expands too far, or is nested too deeply."""
    TOO_SLOW = 16
    TOO_MANY = 17
    """Its message has too many files before it."""


class FileSkipped(Exception):
    """The text of a file cannot be read."""

    def __init__(self, outcome: ExtractionOutcome) -> None:
        super().__init__(outcome.name.lower())
        self.outcome = outcome
