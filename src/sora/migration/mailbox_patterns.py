"""Applies the options `--mailbox-filter` and `--exclude` to names of mailboxes."""

from collections.abc import Sequence
from fnmatch import fnmatchcase

from sora.mail.import_balance import OmissionReason
from sora.mail.mailbox.mailbox_rules import normalize_mailbox_name


def is_excluded(name: str, excluded: Sequence[str]) -> bool:
    """Tell whether a pattern names a mailbox, or one above it. Brackets stand for themselves, as in `[Gmail]/Spam`."""
    return any(_matches_pattern(f"{name}/", f"{pattern.rstrip('/')}/*") for pattern in excluded)


def _matches_pattern(name: str, pattern: str) -> bool:
    pattern = pattern.replace("[", "[[]")
    return fnmatchcase(name, pattern) or fnmatchcase(normalize_mailbox_name(name), normalize_mailbox_name(pattern))


def find_omission(names: Sequence[str], patterns: Sequence[str], excluded: Sequence[str]) -> OmissionReason | None:
    """Return why the options leave out a mailbox, which may have several names; None if it is to be copied."""
    if any(is_excluded(name, excluded) for name in names):
        return OmissionReason.EXCLUDED
    # In these patterns, brackets can also be a set of characters.
    if patterns and not any(
        _matches_pattern(name, pattern) or fnmatchcase(name, pattern) for name in names for pattern in patterns
    ):
        return OmissionReason.NOT_CHOSEN
    return None
