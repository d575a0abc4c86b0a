"""Copies the records of a merged state: a restore undoes changes, but not the fact that somebody made them.

A record keeps its id and its time, so this can be repeated. Later accounts, mailboxes and bodies have other ids here,
so a record's references are translated. The id of an account that is not here is negative until the account comes.
"""

# ruff: noqa: S608  the pieces are constants

from typing import Final

import attrs

from sora.storage.interfaces.audit_trail import UNFINISHED
from sora.storage.postgres.schema.restored_tables import RestoreClass, list_tables
from sora.storage.postgres.store import PostgresStore


@attrs.frozen
class _RecordTable:
    """The SQL that differs between the tables. `t` is a row of the source."""

    sequence: str
    changing_columns: str
    """Those that may differ between two copies of one record."""
    references: str
    """Arguments of `jsonb_build_object`, which name what the record refers to in a way that both states know."""
    statement: str
    """Adds the records `%(rows)s`."""


_OWNER: Final = "'owner', (SELECT permanent_id FROM accounts WHERE id = t.account_id)"
# An account that the source has purged may be back here.
_ROWS_WITH_ACCOUNTS: Final = """
jsonb_array_elements(%(rows)s::jsonb) AS r, CAST(r ->> 'account_id' AS bigint) AS former, coalesce(
    (SELECT id FROM accounts WHERE permanent_id = (r ->> 'owner')::uuid),
    (SELECT account_id FROM addresses
      WHERE r ->> 'owner' IS NULL AND address = r ->> 'address' AND account_id = former),
    -abs(former)) AS account
"""
_ADD_AUDIT_EVENTS: Final = f"""
INSERT INTO audit_events AS own
SELECT added.* FROM {_ROWS_WITH_ACCOUNTS}, jsonb_populate_record(NULL::audit_events, r || jsonb_build_object(
    'account_id', account,
    'domain_id', coalesce((SELECT audit_id FROM domains WHERE audit_id = (r ->> 'domain_id')::uuid),
                          (SELECT audit_id FROM domains WHERE domain = r ->> 'domain' AND domain = domain_of(account)),
                          (r ->> 'domain_id')::uuid))) AS added
    ON CONFLICT (id, at) DO UPDATE
   SET (account_id, domain_id, organisation_id, status, operations)
     = (excluded.account_id, excluded.domain_id, excluded.organisation_id, excluded.status, excluded.operations)
 WHERE own.account_id < 0 AND excluded.account_id > 0 OR own.status = {UNFINISHED} AND excluded.status <> {UNFINISHED}
"""
# Without the id of its mailbox, the trace finds that by its UIDVALIDITY.
_ADD_DELIVERIES: Final = f"""
INSERT INTO deliveries AS own
SELECT added.* FROM {_ROWS_WITH_ACCOUNTS}, jsonb_populate_record(NULL::deliveries, r || jsonb_build_object(
    'account_id', account,
    'mailbox_id', (SELECT id FROM (SELECT id, uid_validity FROM mailboxes
                                    UNION ALL SELECT id, uid_validity FROM former_mailboxes) AS b
                    WHERE id = (r ->> 'mailbox_id')::bigint AND uid_validity = (r ->> 'uid_validity')::bigint LIMIT 1),
    'body_id', (SELECT id FROM bodies WHERE hash = (r #>> '{{body, 0}}')::bytea
                   AND scope IN (r #>> '{{body, 1}}', 'global', 'account/' || account, 'domain/' || domain_of(account))
                 ORDER BY id DESC LIMIT 1))) AS added
    ON CONFLICT (id, at) DO UPDATE
   SET (account_id, mailbox_id, body_id) = (excluded.account_id, excluded.mailbox_id, excluded.body_id)
 WHERE own.account_id < 0 AND excluded.account_id > 0 OR own.body_id IS NULL AND excluded.body_id IS NOT NULL
"""
# Two histories may have used one id for different sign-ins.
_ADD_MASTER_USES: Final = """
INSERT INTO master_uses
SELECT CASE WHEN u.id IN (SELECT id FROM master_uses) THEN nextval('master_uses_id_seq') ELSE u.id END,
       at, master, address, protocol, mechanism, peer
  FROM jsonb_populate_recordset(NULL::master_uses, %(rows)s::jsonb) AS u
 WHERE NOT EXISTS (SELECT FROM master_uses AS own WHERE (own.at, own.master, own.address) = (u.at, u.master, u.address))
"""
_TABLES: Final = {
    "audit_events": _RecordTable(
        "audit_ids",
        "account_id, status",
        f"{_OWNER}, 'domain', (SELECT domain FROM domains WHERE audit_id = t.domain_id)",
        _ADD_AUDIT_EVENTS,
    ),
    "deliveries": _RecordTable(
        "delivery_ids",
        "account_id, body_id",
        f"{_OWNER}, 'body', (SELECT jsonb_build_array(hash, scope) FROM bodies WHERE id = t.body_id)",
        _ADD_DELIVERIES,
    ),
    "master_uses": _RecordTable("master_uses_id_seq", "master", "", _ADD_MASTER_USES),
}
_PAGE_SIZE: Final = 2_000
_FIND_PAGE_END: Final = "SELECT max(id) FROM (SELECT id FROM {} WHERE id > %(after)s ORDER BY id LIMIT %(size)s) AS t"
_PAGE: Final = "AS t WHERE id > %(after)s AND id <= %(last)s"
_RAISE_SEQUENCE: Final = "SELECT setval('{0}', %(last)s::bigint) FROM {0} WHERE last_value <= %(last)s::bigint"


async def merge_records(source: PostgresStore, target: PostgresStore) -> None:
    """Add the records that `target` lacks. This follows the merge of the accounts and the mail."""
    for name in list_tables(RestoreClass.KEEPS_LATER_ROWS):
        await _merge_table(source, target, name, _TABLES[name])


async def _merge_table(source: PostgresStore, target: PostgresStore, name: str, table: _RecordTable) -> None:
    [(highest,)] = await source.database.fetch(f"SELECT max(id) FROM {name}")
    await target.database.change(_RAISE_SEQUENCE.format(table.sequence), {"last": highest}, mailboxes=())
    row_text = f"ROW(id, extract(epoch FROM at), {table.changing_columns})::text"
    digest = f"SELECT md5(string_agg({row_text}, '' ORDER BY id, at)) FROM {name} {_PAGE}"
    rows = f"SELECT jsonb_agg(to_jsonb(t) || jsonb_build_object({table.references}))::text FROM {name} {_PAGE}"
    after = 0
    while after < (highest or 0):
        [(last,)] = await source.database.fetch(_FIND_PAGE_END.format(name), {"after": after, "size": _PAGE_SIZE})
        page, after = {"after": after, "last": last}, last
        # Most pages are older than the restored moment.
        if await source.database.fetch(digest, page) != await target.database.fetch(digest, page):
            [(records,)] = await source.database.fetch(rows, page)
            await target.database.change(table.statement, {"rows": records}, mailboxes=())
