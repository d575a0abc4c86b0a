"""Quotas: limits, usage, and when to warn (RFC 9208)."""

from collections.abc import Sequence
from typing import Final

import attrs


@attrs.frozen(kw_only=True)
class QuotaLimits:
    """The limits of an account or a domain; None: no limit of that kind."""

    storage: int | None = None
    """Octets of all messages."""
    messages: int | None = None
    mailboxes: int | None = None

    def __bool__(self) -> bool:
        """Whether there is any limit."""
        return (self.storage, self.messages, self.mailboxes) != (None, None, None)


NO_LIMITS: Final = QuotaLimits()


TRASH_MARGIN: Final = 100
"""Percent of the quota by which copies into the trash may exceed it (setting `trash_margin`); 100 is enough to copy
all messages."""


@attrs.frozen(kw_only=True)
class QuotaUsage:
    """The limits and the usage of an account or a domain."""

    limits: QuotaLimits = NO_LIMITS
    storage: int = 0
    """Octets of all messages."""
    messages: int = 0
    mailboxes: int = 0


@attrs.frozen(kw_only=True)
class QuotaRoom:
    """How much an account may still receive; None: no limit of that kind."""

    storage: int | None = None
    """Octets."""
    messages: int | None = None
    filtered: bool = False
    """Whether the account has a filter script, which may file mail elsewhere."""

    def fits(self, octets: int) -> bool:
        """Tell whether a message of this size fits; an unknown size (0) counts as one octet."""
        return (self.storage is None or max(1, octets) <= self.storage) and (self.messages is None or self.messages > 0)


@attrs.frozen
class QuotaFillChange:
    """How full an account's quota was before and after a message arrived, in thousandths."""

    before: int
    after: int

    def find_crossed_threshold(self, thresholds: Sequence[int]) -> int | None:
        """Return the highest threshold, in percent, that this message reached; None if it reached none."""
        reached = [threshold for threshold in thresholds if self.before < threshold * 10 <= self.after]
        return max(reached, default=None)
