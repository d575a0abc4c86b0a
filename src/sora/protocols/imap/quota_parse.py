"""The commands GETQUOTA, GETQUOTAROOT and SETQUOTA (RFC 9208), their parsers and answers."""

from collections.abc import Iterable, Mapping
from typing import Final, Self

import attrs

from sora.core.mailbox.quota import QuotaLimits, QuotaUsage
from sora.protocols.imap import responses
from sora.protocols.imap.commands import MailboxCommand
from sora.protocols.imap.tokens import MODSEQ_MAX, ArgumentCursor, ImapSyntaxError

STORAGE: Final = b"STORAGE"
MESSAGE: Final = b"MESSAGE"
MAILBOX: Final = b"MAILBOX"
RESOURCES: Final = (STORAGE, MESSAGE, MAILBOX)
"""RFC 9208 5."""
STORAGE_UNIT: Final = 1024
"""The unit of STORAGE in octets (RFC 9208 5.1)."""
_LIMITS_MAX: Final = 16
"""Limits in one SETQUOTA, including unknown resources, which are refused later."""


@attrs.frozen
class GetQuotaCommand:
    """GETQUOTA (RFC 9208 4.1.1)."""

    root: str

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        return cls(cursor.read_text("a quota root"))


class GetQuotaRootCommand(MailboxCommand):
    """GETQUOTAROOT (RFC 9208 4.1.2)."""


@attrs.frozen
class SetQuotaCommand:
    """SETQUOTA (RFC 9208 4.1.3); `limits` are in the units of their resources."""

    root: str
    limits: Mapping[bytes, int]

    @classmethod
    def parse(cls, cursor: ArgumentCursor) -> Self:
        root = cursor.read_text("a quota root")
        cursor.skip_space()
        limits: dict[bytes, int] = {}
        for _ in cursor.iterate_list("resource limits", items_max=_LIMITS_MAX):
            resource = cursor.read_keyword("a resource")
            cursor.skip_space()
            if resource in limits:
                raise ImapSyntaxError("a resource is named twice")
            limits[resource] = cursor.read_number(MODSEQ_MAX)
        return cls(root, limits)


def convert_limits(command: SetQuotaCommand) -> QuotaLimits | None:
    """Return the limits of SETQUOTA, with storage in octets; None if it names an unsupported resource."""
    if any(resource not in RESOURCES for resource in command.limits):
        return None
    storage = command.limits.get(STORAGE)
    return QuotaLimits(
        storage=None if storage is None else min(storage * STORAGE_UNIT, MODSEQ_MAX),
        messages=command.limits.get(MESSAGE),
        mailboxes=command.limits.get(MAILBOX),
    )


def format_quota(root: str, usage: QuotaUsage) -> bytes:
    """Return QUOTA (RFC 9208 4.2.1), without resources that have no limit."""
    limits = usage.limits
    triplets = []
    if limits.storage is not None:
        triplets.append(b"STORAGE %d %d" % (-(-usage.storage // STORAGE_UNIT), limits.storage // STORAGE_UNIT))
    if limits.messages is not None:
        triplets.append(b"MESSAGE %d %d" % (usage.messages, limits.messages))
    if limits.mailboxes is not None:
        triplets.append(b"MAILBOX %d %d" % (usage.mailboxes, limits.mailboxes))
    return b"* QUOTA %b (%b)\r\n" % (responses.encode_string(root.encode()), b" ".join(triplets))


def format_quotaroot(mailbox: bytes, roots: Iterable[str]) -> bytes:
    """Return QUOTAROOT (RFC 9208 4.2.2); `mailbox` is encoded already."""
    return b"* QUOTAROOT %b\r\n" % b" ".join([mailbox, *(responses.encode_string(root.encode()) for root in roots)])
