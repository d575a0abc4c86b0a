"""The report on one account that imports, exports and rebuilds print."""

import os
from pathlib import Path

import attrs


@attrs.define
class AccountReport:
    """The result of an import or export for one account."""

    account: str
    path: str
    mailboxes: int = 0
    messages: int = 0
    """Messages that were copied, or would be in a dry run."""
    octets: int = 0
    known: int = 0
    """Messages that earlier runs have copied."""
    flagged: int = 0
    """Messages whose flags were updated."""
    deleted: int = 0
    """Copied messages that were deleted because the source no longer has them."""
    scripts: int = 0
    renumbered: int = 0
    """Mailboxes in which Dovecot had assigned other UIDs, so that its indexes were removed."""
    problems: list[str] = attrs.Factory(list)
    """The things that could not be copied, with the reasons."""
    remarks: list[str] = attrs.Factory(list)
    """Differences between the source and the copy."""

    def add_problem(self, where: str, reason: str) -> None:
        """Add something that could not be copied."""
        self.problems.append(f"{format_path(where)}: {reason}")

    def add_remark(self, where: str, text: str) -> None:
        """Add a difference between the source and the copy."""
        self.remarks.append(f"{format_path(where)}: {text}")


def format_path(path: str | Path) -> str:
    """Return a path as printable text, without characters that would control a terminal."""
    text = os.fsencode(path).decode("utf-8", "backslashreplace")
    return "".join(character if character.isprintable() else f"\\x{ord(character):02x}" for character in text)
