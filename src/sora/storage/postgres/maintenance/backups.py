"""The record of backups in PostgreSQL."""

from datetime import datetime
from typing import Final

import attrs

from sora.aio import returns_deferred
from sora.storage.interfaces.backups import BackupRecord, FollowingProgress
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import clean_text
from sora.storage.postgres.sql_store import SqlStore

# The backup storage itself lists older backups.
_RECORD: Final = SqlStatement("""
WITH former AS (DELETE FROM backups WHERE moment < now() - interval '1 year'),
     checked AS (UPDATE backup_progress SET lacking = 0 WHERE place = %(place)s)
INSERT INTO backups (moment, place, size) VALUES (%(moment)s, %(place)s, %(size)s) ON CONFLICT DO NOTHING
""")
_LAST: Final = SqlStatement("""
SELECT moment, place, size FROM backups WHERE moment < now() + interval '1 day' ORDER BY moment DESC LIMIT 1
""")
_PROGRESS: Final = SqlStatement("""
SELECT place, position, complete_at,
       coalesce(position = (SELECT position FROM journal_position), false)
           AND NOT EXISTS (SELECT FROM journal_notes WHERE noted_at IS NOT NULL),
       visited_at, problem, lacking
  FROM backup_progress
""")
_TARGET: Final = SqlStatement("""
SELECT position, least((SELECT min(noted_at) FROM journal_notes), now()), timeline,
       EXISTS (SELECT FROM backups WHERE rtrim(place, '/') = %(place)s),
       (SELECT position FROM backup_progress WHERE place = %(place)s)
  FROM journal_position WHERE position IS NOT NULL
""")
# A node that cannot reach the place says so only if no other one does the work.
_RECORD_ROUND: Final = SqlStatement("""
INSERT INTO backup_progress AS p (place, position, complete_at, node, problem, lacking)
VALUES (%(place)s, %(position)s, %(complete_at)s, %(node)s, %(problem)s, %(lacking)s)
    ON CONFLICT (is_single) DO UPDATE
   SET place = excluded.place, node = excluded.node, visited_at = now(), problem = excluded.problem,
       position = CASE WHEN excluded.problem IS NOT NULL AND p.place = excluded.place THEN p.position
                       ELSE excluded.position END,
       complete_at = coalesce(excluded.complete_at, CASE p.place WHEN excluded.place THEN p.complete_at END),
       lacking = excluded.lacking + CASE p.place WHEN excluded.place THEN p.lacking ELSE 0 END
 WHERE excluded.problem IS NULL OR p.problem IS NOT NULL OR p.node = excluded.node
    OR p.visited_at < now() - interval '1 minute'
RETURNING true
""")


@attrs.frozen
class FollowingTarget:
    """The state of the journal that the place of the backups should reach."""

    position: str
    """The last segment of the database."""
    complete_at: datetime
    """That segment has all changes that were acknowledged before."""
    timeline: str
    """The first segment of its timeline."""
    has_backup: bool
    """Whether the place has got a complete backup."""
    copied_position: str | None
    """`FollowingProgress.position`."""


class PostgresBackups(SqlStore):
    """`storage.interfaces.backups.Backups` on PostgreSQL, with the further methods that only the copying uses."""

    @returns_deferred
    async def read_progress(self) -> FollowingProgress | None:
        return next((FollowingProgress(*row) for row in await self._database.fetch(_PROGRESS)), None)

    async def forget_progress(self) -> None:
        """Let the next round of copying compare the journals from their bases."""
        await self._database.change("UPDATE backup_progress SET position = NULL", mailboxes=())

    async def read_target(self, place: str) -> FollowingTarget | None:
        """Return what a place should have; None if the journal has no segment."""
        rows = await self._database.fetch(_TARGET, {"place": clean_text(place)})
        return next((FollowingTarget(*row) for row in rows), None)

    async def record_round(
        self,
        place: str,
        node: str,
        *,
        reached: FollowingTarget | None = None,
        problem: str | None = None,
        lacking: int = 0,
    ) -> bool:
        """Record a round of copying. Returns False, and records no problem, while another node succeeds."""
        values = {
            "place": clean_text(place),
            "node": clean_text(node),
            "position": reached and reached.position,
            "complete_at": reached and reached.complete_at,
            "problem": problem and clean_text(problem),
            "lacking": lacking,
        }
        return bool(await self._database.change(_RECORD_ROUND, values, mailboxes=()))

    @returns_deferred
    async def record(self, backup: BackupRecord) -> None:
        values = {"moment": backup.moment, "place": clean_text(backup.place), "size": backup.size}
        await self._database.change(_RECORD, values, mailboxes=())

    @returns_deferred
    async def last(self) -> BackupRecord | None:
        rows = await self._database.fetch(_LAST)
        return BackupRecord(*rows[0]) if rows else None
