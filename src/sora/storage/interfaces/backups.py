"""The storage interface for the record of backups, which monitoring reads."""

from datetime import datetime
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from sora.core.toolkit.value import value
from sora.storage.interfaces.holds import CopyObstacle

if TYPE_CHECKING:
    from twisted.internet.defer import Deferred


class BackupRisk(Enum):
    """Why no backup would outlast the host."""

    NO_BACKUP = "no-backup"
    LOCAL_BACKUP = "local-backup"
    """All backups are on the host itself."""


@value
class BackupRecord:
    """A backup that was completed."""

    moment: datetime
    """Everything that was acknowledged before is in the backup."""
    place: str
    size: int
    """Octets of everything in the backup."""


@value
class FollowingProgress:
    """How far the server has copied its journal and its bodies to the place of the backups."""

    place: str
    position: str | None
    """The last segment that the place can restore; None while the place lacks a base, or catches up."""
    complete_at: datetime | None
    """The place has all changes that were acknowledged before."""
    is_current: bool
    """Whether nothing has changed since."""
    visited_at: datetime
    """When a node has last tried to copy. It does so every few seconds."""
    problem: str | None
    """Why that attempt has failed."""
    lacking: int
    """Bodies since the last backup that the server could not copy, because they are missing or damaged."""

    @property
    def obstacle(self) -> CopyObstacle | None:
        """The kind of the problem, if it has its own remedy."""
        return CopyObstacle.decode(self.problem)


class Backups(Protocol):
    """Completed backups, and the copying between them."""

    def read_progress(self) -> Deferred[FollowingProgress | None]:
        """Return the progress; None if no node has followed since PostgreSQL's last crash or fail-over."""

    def record(self, backup: BackupRecord) -> Deferred[None]:
        """Remember a backup that is complete."""

    def last(self) -> Deferred[BackupRecord | None]:
        """Return the backup with the latest moment; None if there has been no backup.

        Moments more than a day ahead come from a wrong clock, and are passed over.
        """
