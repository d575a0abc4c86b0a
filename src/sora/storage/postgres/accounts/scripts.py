"""Filter scripts and their remembered keys in PostgreSQL."""

from collections.abc import Sequence
from typing import Final

import psycopg2
from blake3 import blake3

from sora.aio import returns_deferred
from sora.core.errors import LimitReached, NoSuchScript, ScriptActive, ScriptExists
from sora.core.ids import AccountId, MailboxId
from sora.core.mailbox.rights import parse_rights
from sora.core.processes.events import get_account_feed_id, get_objects_feed_id
from sora.core.toolkit.value import value
from sora.storage.interfaces.scripts import FilterTarget, ScriptRow
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.batch import RequestBatcher, make_commit_batcher
from sora.storage.postgres.connection.binary import BinaryStatement, make_octet_array, make_text_array
from sora.storage.postgres.connection.database_client import DatabaseClient, write_sign_in
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.rows import clean_text, make_value
from sora.storage.postgres.sql_store import SqlStore, StoragePolicy

_LISTING: Final = SqlStatement("""
SELECT name, length(text), active, changed_at, failed_at, failure, id, hash FROM scripts
 WHERE account_id = %(account)s ORDER BY name
""")
_TEXTS: Final = SqlStatement("""
SELECT s.account_id, s.name, s.text
  FROM unnest(%(accounts)s::bigint[], %(names)s::text[]) AS u (account, name)
  JOIN scripts AS s ON s.account_id = u.account AND s.name = u.name
""")
# A single upload takes a tenth less time without arrays.
_STORE_ONE: Final = BinaryStatement("""
SELECT put_script(%(account)s, %(name)s, %(text)s, %(hash)s, %(count_max)s)::text WHERE check_sign_in(%(sign_in)s)
""")
# The subquery hides the size of the array, so that PostgreSQL plans the statement only once.
_STORE_EACH: Final = BinaryStatement("""
SELECT put_script(asked.account, (%(names)s::text[])[n], (%(texts)s::bytea[])[n], (%(hashes)s::bytea[])[n],
                  (%(counts_max)s::integer[])[n])::text
  FROM unnest((SELECT %(accounts)s::bigint[])) WITH ORDINALITY AS asked (account, n)
 WHERE check_sign_in((%(sign_ins)s::text[])[n])
""")
_ACTIVATE: Final = SqlStatement("SELECT activate_script(%(account)s, %(name)s)")
_RENAME: Final = SqlStatement("""
UPDATE scripts SET name = %(new)s WHERE account_id = %(account)s AND name = %(old)s RETURNING 1
""")
# Both parts of the result see the table as it was before the deletion.
_DELETE: Final = SqlStatement("""
WITH gone AS (DELETE FROM scripts WHERE account_id = %(account)s AND name = %(name)s AND NOT active RETURNING 1)
SELECT (SELECT count(*) FROM gone), EXISTS (SELECT FROM scripts WHERE account_id = %(account)s AND name = %(name)s)
""")
_FAILED: Final = SqlStatement("""
UPDATE scripts SET failed_at = now(), failure = %(reason)s WHERE account_id = %(account)s AND name = %(name)s
""")
_FIND_TARGET: Final = SqlStatement("""
SELECT t.owner_id, coalesce(t.mailbox_id, 0),
       coalesce((SELECT compute_rights(v.mailbox_id, t.account_id) FROM list_shared_mailboxes(t.account_id) AS v
                  WHERE v.mailbox_id = t.mailbox_id), '')
  FROM filter_targets AS t
 WHERE t.account_id = %(account)s AND t.owner_name = %(owner)s AND t.mailbox_name IN (%(name)s, '')
 ORDER BY t.mailbox_name DESC LIMIT 1
""")
_RECORD_TARGET: Final = SqlStatement("""
INSERT INTO filter_targets AS t (account_id, owner_name, mailbox_name, owner_id, mailbox_id)
SELECT %(account)s::bigint, %(owner)s::text, CASE WHEN is_named THEN %(name)s::text ELSE '' END, %(owner_id)s::bigint,
       CASE WHEN is_named THEN %(mailbox)s::bigint END
  FROM is_named_by_scripts(%(account)s, %(owner)s, %(name)s) AS is_named WHERE is_named OR %(owner)s <> ''
    ON CONFLICT (account_id, owner_name, mailbox_name) DO UPDATE SET mailbox_id = excluded.mailbox_id
 WHERE t.owner_id = excluded.owner_id AND excluded.mailbox_id IS NOT NULL
""")
_KNOWN: Final = SqlStatement("""
SELECT key FROM remembered WHERE account_id = %(account)s AND key = ANY (%(keys)s::bytea[]) AND until > now()
""")


@value
class _ScriptUpload:
    account: AccountId
    name: str
    text: bytes
    count_max: int
    sign_in: str


class PostgresScripts(SqlStore):
    """`ScriptStore` on PostgreSQL. Uploads of the same moment share a statement and a commit."""

    def __init__(self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail) -> None:
        super().__init__(database, policy, trail)
        self._uploads: RequestBatcher[_ScriptUpload, bool] = make_commit_batcher(
            self._store_batch, database.pool.reactor, list_locks=lambda upload: [upload.account]
        )
        self._uploading_accounts: set[AccountId] = set()

    @returns_deferred
    async def list_script_rows(self, account: AccountId) -> list[ScriptRow]:
        rows = await self._database.fetch(_LISTING, {"account": account})
        return [make_value(ScriptRow, row) for row in rows]

    @returns_deferred
    async def read_script(self, account: AccountId, name: str) -> bytes:
        scripts = await self.read_scripts([(account, name)])
        if (account, name) not in scripts:
            raise NoSuchScript(f"there is no script {name!r}")
        return scripts[account, name]

    @returns_deferred
    async def read_scripts(self, wanted: Sequence[tuple[AccountId, str]]) -> dict[tuple[AccountId, str], bytes]:
        accounts, names = [account for account, _ in wanted], [clean_text(name) for _, name in wanted]
        rows = await self._database.fetch(_TEXTS, {"accounts": accounts, "names": names})
        return {(AccountId(account), name): bytes(text) for account, name, text in rows}

    @returns_deferred
    async def store_script(self, account: AccountId, name: str, text: bytes, *, count_max: int) -> None:
        upload = _ScriptUpload(account, name, text, count_max, write_sign_in())
        if account in self._uploading_accounts:
            # A batch with two scripts of an account could deadlock with another process that stores the second one.
            is_stored = await self._store_alone(upload)
        else:
            self._uploading_accounts.add(account)
            try:
                is_stored = await self._uploads.add(upload, len(text))
            finally:
                self._uploading_accounts.remove(account)
        if not is_stored:
            raise LimitReached(f"the account already has {count_max} scripts")

    async def _store_alone(self, upload: _ScriptUpload) -> bool:
        """Store a script; return whether its account had room for it."""
        values = {
            "account": str(upload.account),
            "name": clean_text(upload.name),
            "text": upload.text,
            "hash": blake3(upload.text).digest(),
            "count_max": str(upload.count_max),
            "sign_in": upload.sign_in,
        }
        rows = await self._database.change(_STORE_ONE, values, mailboxes=_list_changed_ids(upload.account))
        return rows == [("true",)]

    async def _store_batch(self, uploads: list[_ScriptUpload]) -> list[bool]:
        """Store scripts of different accounts in one transaction; return for each whether there was room for it."""
        if len(uploads) == 1:
            return [await self._store_alone(uploads[0])]
        # All processes lock accounts in the same order, which avoids deadlocks.
        ordered = sorted(uploads, key=lambda upload: upload.account)
        values = {
            "accounts": format_integers([upload.account for upload in ordered]),
            "names": make_text_array([upload.name for upload in ordered]),
            "texts": make_octet_array([upload.text for upload in ordered]),
            "hashes": make_octet_array([blake3(upload.text).digest() for upload in ordered]),
            "counts_max": format_integers([upload.count_max for upload in ordered]),
            "sign_ins": make_text_array([upload.sign_in for upload in ordered]),
        }
        changed = [feed_id for upload in uploads for feed_id in _list_changed_ids(upload.account)]
        rows = await self._database.change(_STORE_EACH, values, mailboxes=changed)
        stored = {upload.account for upload, row in zip(ordered, rows, strict=True) if row == ("true",)}
        return [upload.account in stored for upload in uploads]

    @returns_deferred
    async def rename(self, account: AccountId, old: str, new: str) -> None:
        try:
            rows = await self._database.change_access(
                _RENAME,
                {"account": account, "old": clean_text(old), "new": clean_text(new)},
                mailboxes=_list_changed_ids(account),
            )
        except psycopg2.errors.UniqueViolation:
            raise ScriptExists(f"a script named {new!r} already exists") from None
        if not rows:
            raise NoSuchScript(f"there is no script {old!r}")

    @returns_deferred
    async def delete(self, account: AccountId, name: str) -> None:
        rows = await self._database.change(
            _DELETE, {"account": account, "name": clean_text(name)}, mailboxes=_list_changed_ids(account)
        )
        is_deleted, was_there = rows[0]
        if not was_there:
            raise NoSuchScript(f"there is no script {name!r}")
        if not is_deleted:
            raise ScriptActive(f"the script {name!r} is active: deactivate it before you delete it")

    @returns_deferred
    async def activate(self, account: AccountId, name: str | None) -> None:
        clean_name = None if name is None else clean_text(name)
        rows = await self._database.change_access(
            _ACTIVATE, {"account": account, "name": clean_name}, mailboxes=_list_changed_ids(account)
        )
        if not rows[0][0]:
            raise NoSuchScript(f"there is no script {name!r}")

    @returns_deferred
    async def save_failure(self, account: AccountId, name: str, reason: str) -> None:
        await self._database.change(
            _FAILED, {"account": account, "name": clean_text(name), "reason": clean_text(reason)}, mailboxes=()
        )

    @returns_deferred
    async def find_filter_target(self, account: AccountId, owner: str | None, name: str) -> FilterTarget | None:
        rows = await self._database.fetch(_FIND_TARGET, _make_target_key(account, owner, name))
        return FilterTarget(rows[0][0], rows[0][1], parse_rights(rows[0][2])) if rows else None

    @returns_deferred
    async def record_filter_target(
        self, account: AccountId, owner: str | None, name: str, target: FilterTarget
    ) -> None:
        parameters = _make_target_key(account, owner, name) | {"owner_id": target.owner, "mailbox": target.mailbox}
        await self._database.change(_RECORD_TARGET, parameters, mailboxes=())

    @returns_deferred
    async def find_remembered_keys(self, account: AccountId, keys: Sequence[bytes]) -> frozenset[bytes]:
        rows = await self._database.fetch(_KNOWN, {"account": account, "keys": make_octet_array(keys)})
        return frozenset(bytes(row[0]) for row in rows)


def _make_target_key(account: AccountId, owner: str | None, name: str) -> dict[str, object]:
    return {"account": account, "owner": clean_text(owner or ""), "name": clean_text(name)}


def _list_changed_ids(account: AccountId) -> tuple[MailboxId, ...]:
    """Return the ids on the change page that a change of an account's scripts concerns."""
    return get_account_feed_id(account), get_objects_feed_id(account)
