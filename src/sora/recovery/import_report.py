"""What `sora-admin import-s3` works with, and what it reports."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol

import attrs

from sora.aio import Reactor
from sora.core.errors import ObjectStoreUnavailable
from sora.mail.account_report import AccountReport
from sora.mail.storing.append import Appender
from sora.mail.storing.described_body import DescribedBody
from sora.storage.interfaces.account_parts import CELL_DATA, list_lost_parts
from sora.storage.interfaces.objects import PackStore
from sora.storage.postgres.store import PostgresStore


class MessageProgress(Protocol):
    """Shows how many messages of a run are done."""

    def add_expected(self, more: int) -> None:
        """Add messages to the expected total."""

    def add_done(self, more: int) -> None:
        """Add finished messages."""

    def clear_line(self) -> None:
        """Clear the display, so that other output can follow."""


@attrs.frozen(kw_only=True)
class RebuildSite:
    """The stores of a rebuild, and the means that the command lends it."""

    store: PostgresStore
    objects: PackStore
    appender: Appender
    reactor: Reactor
    describe: Callable[[Sequence[bytes]], Awaitable[list[DescribedBody]]]
    """Parses messages outside the reactor's thread."""
    jobs: int
    """The number of accounts at the same time."""
    progress: MessageProgress
    on_report: Callable[[AccountReport], None]
    """Called with the report of each account."""
    show: Callable[[str, int], None]
    """Called with the name of a long step, and the number of things that it has done."""


@attrs.frozen(kw_only=True)
class RebuildOptions:
    """The options of the command."""

    only: frozenset[str] = frozenset()
    """The main addresses of the accounts to rebuild. Empty: all accounts."""
    folder: str
    """The mailbox for messages whose former mailbox is unknown."""
    owner: str | None = None
    """The account that gets messages without a known owner."""
    dry_run: bool = False
    accepts_missing_parts: bool = False
    """Whether to do without the parts of the catalogue that the object store lacks."""
    on_problem: Callable[[str], None] = lambda _: None
    """Called with each problem that is in no account's report."""


@attrs.define
class RebuildTotals:
    """The totals of a run."""

    objects: int = 0
    accounts: int = 0
    messages: int = 0
    lost: int = 0
    """Messages whose bodies are not in the object store."""
    deleted: int = 0
    """Bodies that had been deleted from all accounts."""
    recovered: int = 0
    """Messages whose former mailbox is unknown."""
    unclaimed: int = 0
    """Bodies for which no account was found."""
    complete: bool = True
    """Whether repeating the command would achieve nothing more."""
    problems: list[str] = attrs.Factory(list)
    notices: list[str] = attrs.Factory(list)
    """What needs the operator's attention, although the object store has nothing more to give."""
    not_restored: list[str] = attrs.Factory(lambda: [*list_lost_parts(by_rebuild=True), *CELL_DATA])


def raise_unavailable(reasons: Mapping[str, str]) -> None:
    """Raise `ObjectStoreUnavailable` if an import has left out objects. `reasons` says why, by key."""
    for key, reason in reasons.items():
        raise ObjectStoreUnavailable(
            f"objects that cannot be read now: {len(reasons):,}, such as {key}: {reason}."
            " They are not known to be lost: repeat the command when they can be read"
        )
