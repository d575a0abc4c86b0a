"""Copies the waiting events of webhooks from a merged state. They keep their ids, so this can be repeated."""

from collections.abc import Collection
from typing import Final
from uuid import UUID

from sora.storage.postgres.store import PostgresStore

_READ_PAGE: Final = """
SELECT max(id::text COLLATE "C"), json_agg(e)::text
  FROM (SELECT * FROM webhook_events WHERE id > %(after)s::uuid ORDER BY id LIMIT 1000) AS e
"""
_ADD_PAGE: Final = """
INSERT INTO webhook_events SELECT * FROM json_populate_recordset(NULL::webhook_events, %(rows)s::json)
 WHERE webhook_id IN (SELECT id FROM webhooks)
   AND coalesce(data ->> 'permanent_id' = ANY (%(accounts)s::text[]), true)
    ON CONFLICT DO NOTHING;
SELECT announce_job_work_queued()::text
"""


async def merge_webhook_events(source: PostgresStore, target: PostgresStore, accounts: Collection[str] | None) -> None:
    """Copy the events of the accounts with these permanent ids, or of all, for the receivers that `target` has."""
    after, chosen = str(UUID(int=0)), None if accounts is None else list(accounts)
    while True:
        [(after, rows)] = await source.database.fetch(_READ_PAGE, {"after": after})
        if rows is None:
            return
        await target.database.change(_ADD_PAGE, {"rows": rows, "accounts": chosen}, mailboxes=())
