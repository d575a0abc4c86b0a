"""Converts keywords of Emails to IMAP flags and back (RFC 8621 4.1.1)."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from sora.core.limits import KEYWORDS_PER_MESSAGE_MAX
from sora.core.mailbox import flags

SYSTEM_KEYWORDS: Final = {
    "$seen": flags.SEEN,
    "$answered": flags.ANSWERED,
    "$flagged": flags.FLAGGED,
    "$draft": flags.DRAFT,
}
r"""Keywords that are system flags in IMAP. `\Deleted` is no keyword, and hides the message."""
_FORBIDDEN: Final = frozenset(("$recent", "$deleted"))


def read_keyword(value: Any) -> str:
    """Return a keyword in small letters. Raises `ValueError`."""
    if not isinstance(value, str) or not flags.is_keyword(value):
        raise ValueError(f"is not a keyword: an IMAP atom of at most {flags.KEYWORD_LENGTH_MAX} characters")
    return value.lower()


def read_keywords(value: Any) -> frozenset[str]:
    """Return the keywords of the property `keywords`. Raises `ValueError`.

    Webmails write false where the RFC has no member.
    """
    if not isinstance(value, dict) or not all(isinstance(member, bool | None) for member in value.values()):
        raise ValueError("must be an object with keywords as keys and true as each value")
    keywords = frozenset(read_keyword(name) for name, is_set in value.items() if is_set)
    if keywords & _FORBIDDEN:
        raise ValueError(f"{', '.join(sorted(keywords & _FORBIDDEN))} cannot be set")
    if len(keywords) > KEYWORDS_PER_MESSAGE_MAX:
        raise ValueError(f"has more than {KEYWORDS_PER_MESSAGE_MAX} keywords")
    return keywords


def write_keywords(bits: int, keywords: Iterable[str]) -> dict[str, bool]:
    """Return the property `keywords` of a message with these flags."""
    system_keywords = {name: True for name, bit in SYSTEM_KEYWORDS.items() if bits & bit}
    return system_keywords | {name.lower(): True for name in keywords}


def split_keywords(keywords: Iterable[str]) -> tuple[int, tuple[str, ...]]:
    """Return the system flags and the other keywords."""
    bits, others = 0, []
    for name in sorted(keywords):
        if name in SYSTEM_KEYWORDS:
            bits |= SYSTEM_KEYWORDS[name]
        else:
            others.append(name)
    return bits, tuple(others)


def merge_keywords(copies: Iterable[Mapping[str, bool]]) -> dict[str, bool]:
    """Return the keywords of an Email whose copies differ: `$seen` only if all have it, others if any has."""
    all_copies = list(copies)
    merged: dict[str, bool] = {}
    for copy in all_copies:
        merged.update(copy)
    if not all("$seen" in copy for copy in all_copies):
        merged.pop("$seen", None)
    return merged
