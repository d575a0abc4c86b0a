"""The one question that the journal's job asks an idle database."""

from typing import Final

import attrs

from sora.storage.postgres.connection.statement import SqlStatement

# The newest bodies are enough to tell whether an upload pays. After an outage there may be millions.
READ_BACKLOG: Final = SqlStatement("""
SELECT oldest IS NOT NULL, NOT coalesce(base_timeline = timeline, false),
       greatest(extract(epoch FROM now() - oldest), 0)::float8, coalesce(has_bodies, false),
       (SELECT coalesce(sum(size), 0)::bigint
          FROM (SELECT size, staged_at FROM staged_bodies ORDER BY body_id DESC LIMIT 128) AS newest
         WHERE staged_at >= oldest),
       position, alive_at IS NULL, coalesce(store_sign, 0)
  FROM (SELECT min(noted_at) AS oldest, bool_or(relation = 'bodies') AND bool_or(relation = 'messages') AS has_bodies
          FROM journal_notes) AS notes
  LEFT JOIN journal_position ON true LEFT JOIN journal_watch ON true
""")


@attrs.frozen
class JournalBacklog:
    """The journal's pending work, and other nodes' progress. The fields are the columns of `READ_BACKLOG`."""

    has_notes: bool
    """Whether changes wait for their segment. Minor ones do not count."""
    lacks_base: bool
    age: float
    """Seconds since the oldest of these changes."""
    has_new_mail: bool
    staged_octets: int
    """The size of the bodies that were staged since then."""
    position: str | None
    is_sign_requested: bool
    last_sign: int
