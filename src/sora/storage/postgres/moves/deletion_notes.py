"""Remembers that accounts were deleted on purpose, in rows of the table `leases`.

A note outlives its account, so that a copy in another cell is not taken for the last one of a lost account.
"""

from typing import Final

from sora.storage.postgres.connection.database_client import DatabaseClient

_DELETION: Final = "'deleted account '"
_NOTE_DELETION: Final = f"""
DELETE FROM leases WHERE starts_with(name, {_DELETION}) AND until < now() - interval '1 year';
INSERT INTO leases (name, turn, holder, until) VALUES ({_DELETION} || %(account)s::bigint, 1, '', now())
    ON CONFLICT (name) DO UPDATE SET until = now()
"""  # noqa: S608  the piece is a constant
NOTE_DELETED_ARRIVALS: Final = f"""
INSERT INTO leases (name, turn, holder, until)
SELECT {_DELETION} || id, 1, '', now() FROM accounts WHERE id = ANY (%(accounts)s::bigint[]) AND status = 'deleted'
    ON CONFLICT (name) DO UPDATE SET until = now()
"""  # noqa: S608  the piece is a constant
"""Does the same in the target for accounts that were deleted before they moved."""
FIND_DELETED: Final = f"""
SELECT id, extract(epoch FROM until)::float8
  FROM unnest(%(accounts)s::bigint[]) AS id JOIN leases ON name = {_DELETION} || id
"""  # noqa: S608  the piece is a constant
"""Returns the time of each note. One from before a move to this cell is outdated: the account was undeleted since."""


async def note_deletion(database: DatabaseClient, account: int) -> None:
    """Remember for a year that an account was deleted on purpose."""
    await database.change(_NOTE_DELETION, {"account": account}, mailboxes=())
