"""Applies the options `--mailbox-filter` and `--exclude` to names of mailboxes."""

from collections.abc import Sequence
from fnmatch import fnmatchcase

from sora.mail.import_balance import OmissionReason


def is_excluded(name: str, excluded: Sequence[str]) -> bool:
    """Tell whether a pattern names a mailbox, or one above it. Brackets stand for themselves, as in `[Gmail]/Spam`."""
    return any(fnmatchcase(f"{name}/", f"{pattern.replace('[', '[[]').rstrip('/')}/*") for pattern in excluded)


def find_omission(names: Sequence[str], patterns: Sequence[str], excluded: Sequence[str]) -> OmissionReason | None:
    """Return why the options leave out a mailbox, which may have several names; None if it is to be copied."""
    if any(is_excluded(name, excluded) for name in names):
        return OmissionReason.EXCLUDED
    if patterns and not any(fnmatchcase(name, pattern) for name in names for pattern in patterns):
        return OmissionReason.NOT_CHOSEN
    return None
