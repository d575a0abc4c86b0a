"""Copies the waiting events of webhooks from a merged state. They keep their ids, so this can be repeated."""

import json
from collections.abc import Collection
from typing import Any, Final
from uuid import UUID

from sora.protocols.jmap.object_ids import ObjectKind, write_id
from sora.storage.interfaces.webhooks import WebhookEventType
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
_FIND_EMAIL: Final = """
SELECT m.email_id FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id
 WHERE m.body_id = ANY (%(bodies)s::bigint[]) AND b.account_id = %(account)s
 ORDER BY m.trace = %(trace)s::text::bytea DESC, b.name = %(mailbox)s DESC LIMIT 1
"""


async def merge_webhook_events(source: PostgresStore, target: PostgresStore, accounts: Collection[str] | None) -> None:
    """Copy the events of the accounts with these permanent ids, or of all, for the receivers that `target` has."""
    after, chosen = str(UUID(int=0)), None if accounts is None else list(accounts)
    while True:
        [(after, rows)] = await source.database.fetch(_READ_PAGE, {"after": after})
        if rows is None:
            return
        events = json.loads(rows)
        for event in events:
            if event["type"] == WebhookEventType.MESSAGE_DELIVERED.value:
                event["data"] |= await _find_jmap_ids(target, event["data"], event["trace"])
        await target.database.change(_ADD_PAGE, {"rows": json.dumps(events), "accounts": chosen}, mailboxes=())


async def _find_jmap_ids(target: PostgresStore, data: dict[str, Any], trace: str) -> dict[str, str | None]:
    """Return the present ids of an event's message. Merged mail has new ones, and the former may name other mail."""
    if (account := await target.accounts.find_account(data["permanent_id"])) is not None:
        bodies = [
            row.ref.id for row in await target.checks.find_bodies_by_hash(account.id, bytes.fromhex(data["hash"]))
        ]
        values = {"bodies": bodies, "account": account.id, "trace": trace, "mailbox": data["mailbox"]}
        for (email,) in await target.database.fetch(_FIND_EMAIL, values):
            return {
                "jmap_account_id": write_id(ObjectKind.ACCOUNT, account.id),
                "jmap_email_id": write_id(ObjectKind.EMAIL, email),
            }
    return {"jmap_account_id": None, "jmap_email_id": None}
