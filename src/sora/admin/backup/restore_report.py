"""Prints the result of a restore of everything, or of the bodies."""

import sys
from typing import TYPE_CHECKING

from sora.admin.invocation import REFUSED
from sora.admin.terminal import (
    format_count,
    print_json,
    print_note,
    print_text,
)

if TYPE_CHECKING:
    from sora.recovery.backup.repository import Backup
    from sora.recovery.restore.from_backup import BackupRestoreResult


def name_state(subject: str, result: "BackupRestoreResult") -> str | None:
    """Return the words for a restored point of the journal; None if a backup was restored."""
    from sora.recovery.restore.saved_states import format_moment

    return None if result.point is None else f"{subject} of {format_moment(result.point.timestamp())} UTC"


def print_warnings(warnings: list[str]) -> None:
    """Print a line for each warning."""
    for warning in warnings:
        print_note(f"warning: {warning}")


def print_losses(result: "BackupRestoreResult") -> None:
    """Print a line for each loss, and for each body that could not be read."""
    for loss in result.losses:
        print_note(f"lost: {loss}")
    for body in result.unavailable:
        print_note(f"not read: {body}")


def report_restore(
    as_json: bool, backup: "Backup | None", result: "BackupRestoreResult", text: str, next_step: str = ""
) -> None:
    """Print the result, and end the command with exit code 1 if it is not complete. `text` says what is restored."""
    print_warnings(result.warnings)
    if as_json:
        later = {
            "later_messages": result.later_messages,
            "not_restored": result.not_restored,
            "unavailable": result.unavailable,
        }
        name, moment = ("", None) if backup is None else (backup.name, backup.moment)
        print_json({"backup": name, "moment": result.point or moment, "losses": result.losses} | later)
    else:
        print_losses(result)
        text += (
            f", with {format_count(result.later_messages, 'message')} from after the backup"
            if result.later_messages
            else ""
        )
        _print_outcome(result, text, next_step)
    if result.losses or result.unavailable:
        sys.exit(REFUSED)


def _print_outcome(result: "BackupRestoreResult", text: str, next_step: str) -> None:
    for part in result.not_restored:
        print_note(f"not restored: {part}")
    print_text(text + (f", except for {len(result.losses):,} losses" if result.losses else "") + next_step)
    if result.unavailable:
        print_text(
            "the bodies that were not read are not lost: correct the above, and run `sora-admin restore --bodies`"
        )
    elif result.contents.accounts and not result.losses:
        accounts, messages = result.contents.accounts, result.contents.messages
        print_text(
            f"it has {format_count(accounts, 'account')} and {format_count(messages, 'message')}; no body is missing"
        )
    if result.is_verifying:
        print_text(
            "the server will read all bodies once while it runs, and `sora-admin health` would show damaged ones"
        )
