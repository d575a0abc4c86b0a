"""The progress of writing the catalogue, in PostgreSQL."""

from collections.abc import Collection
from typing import Final

from sora.aio import returns_deferred
from sora.core.ids import AccountId, PermanentId
from sora.storage.interfaces.catalogue import (
    CatalogueLocation,
    CatalogueOrigin,
    CatalogueSupplement,
    ExaminedAccount,
    LostTime,
    UnlabelledPage,
)
from sora.storage.postgres.connection.database_client import DatabaseTransaction
from sora.storage.postgres.connection.statement import SqlStatement, format_integers
from sora.storage.postgres.mail.bodies import LOCATION_COLUMNS
from sora.storage.postgres.rows import make_value
from sora.storage.postgres.sql_store import SqlStore

_RECORD_VERSION: Final = 4
"""Part of each account's state, so that a record of an earlier program is written again, also in a rolling upgrade."""
# The state is JSON in `keys`, because a restore must write it together with the rows of a backup of any schema.
_STATE: Final = """
(SELECT jsonb_build_object('name', encode(value, 'hex')) FROM keys WHERE name = 'catalogue')
|| coalesce((SELECT convert_from(value, 'UTF8')::jsonb FROM keys WHERE name = 'catalogue state'), '{}')
"""
# Loading a dump gives the row another transaction, and a copy from a template has another oid. A copy of PostgreSQL's
# files shows only in its later start.
_PLACE: Final = """
(SELECT concat(' ', oid, ' ', extract(epoch FROM pg_postmaster_start_time()))
   FROM pg_database WHERE datname = current_database())
"""
_CHANGE_STATE: Final = f"""
INSERT INTO keys (name, value)
SELECT 'catalogue state', convert_to((({{new}}) - 'written_by' - 'is_in_doubt'
       || jsonb_build_object('checked_by', pg_current_xact_id()::xid::text || {_PLACE}))::text, 'UTF8')
  FROM (SELECT {{state}}) AS present (state)
    ON CONFLICT (name) DO UPDATE SET value = excluded.value
"""  # noqa: S608  the piece is a constant
IS_ORIGINAL: Final = f"""
(SELECT ({_STATE}) ->> 'checked_by' = xmin::text || {_PLACE} FROM keys WHERE name = 'catalogue state')
"""  # noqa: S608  the pieces are constants
"""Whether the database is the one that has last read or written its mark; NULL if it has never done so."""
_MAY_BE_COPY: Final = f"SELECT {IS_ORIGINAL} IS NOT TRUE"
_RECORD_DOUBT: Final = f"""
INSERT INTO keys AS k (name, value)
SELECT 'catalogue state', convert_to(jsonb_build_object('is_in_doubt', true)::text, 'UTF8') WHERE ({_MAY_BE_COPY})
    ON CONFLICT (name) DO UPDATE
   SET value = convert_to((convert_from(k.value, 'UTF8')::jsonb || convert_from(excluded.value, 'UTF8')::jsonb)::text,
                          'UTF8')
"""  # noqa: S608  the piece is a constant
_RENAMED: Final = """
jsonb_build_object(
    'name', encode(uuid_send(gen_random_uuid()), 'hex'), 'former', state -> 'name', 'until', extract(epoch FROM now()),
    'needs_review', true, 'moment', coalesce(%(moment)s::float8, (state ->> 'mark')::float8, 0),
    'declined_before', state -> 'declined_since',
    'since', least((state ->> 'since')::float8, %(moment)s::float8,
                   CASE WHEN %(moment)s::float8 IS NULL OR state ? 'is_in_doubt'
                        THEN coalesce((state ->> 'mark')::float8, 0) END))
"""
RENAME_CATALOGUE: Final = _CHANGE_STATE.format(new=_RENAMED, state=_STATE)
"""Gives a database that was set back to `moment` a catalogue of its own.

Its lost time begins at its last mark if there is no moment, or if it may have been an old copy at that moment.
"""
READ_RESTORED_MOMENT: Final = f"SELECT coalesce((({_STATE}) ->> 'moment')::float8, 0)"
"""The moment to which the database was last set back, in seconds since 1970; 0 if none is known."""
_NEEDS_REVIEW: Final = "?& ARRAY['since', 'needs_review']"
READ_NEEDS_REVIEW: Final = f"SELECT ({_STATE}) {_NEEDS_REVIEW}"
"""The value of `CatalogueOrigin.needs_review`."""
_KEPT_STATE: Final = "CASE WHEN state ? 'former' THEN state ELSE state - 'name' END"
_SET_MARK: Final = _CHANGE_STATE.format(
    new=f"{_KEPT_STATE} || jsonb_build_object('mark', %(mark)s::float8)", state=_STATE
)
_RULE_OUT_COPY: Final = _CHANGE_STATE.format(new=_KEPT_STATE, state=_STATE)
_FORGET_LOST_TIME: Final = _CHANGE_STATE.format(new=f"{_KEPT_STATE} - 'since' - 'until'", state=_STATE)
_FINISH_REVIEW: Final = _CHANGE_STATE.format(new=f"{_KEPT_STATE} - 'needs_review'", state=_STATE)
_DECLINED: Final = """
jsonb_build_object('declined_since',
    CASE WHEN %(is_declined)s::boolean THEN coalesce(state ->> 'declined_before', state ->> 'moment')::float8 END)
"""
_SET_DECLINED: Final = _CHANGE_STATE.format(new=f"{_KEPT_STATE} || {_DECLINED}", state=_STATE)
_REQUEST_CELL_COMPARISON: Final = "SELECT record_comparison(false) FROM cell_comparison WHERE written_by = xmin::text"
_FORGET_AWAITED: Final = "DELETE FROM awaited_addresses"
_AWAIT: Final = "INSERT INTO awaited_addresses SELECT DISTINCT unnest(%(addresses)s::text[])"
# An import may have ended during the review.
_AWAIT_IN_LOST_TIME: Final = f"{_AWAIT} WHERE ({_STATE}) ? 'since'"
_AWAITED: Final = SqlStatement("""
SELECT address FROM awaited_addresses AS w
 WHERE NOT EXISTS (SELECT FROM addresses JOIN mailboxes USING (account_id) WHERE address = w.address)
   AND NOT starts_with(address, '(')
 ORDER BY address LIMIT %(limit)s
""")
_LOCK_STATE: Final = "SELECT FROM keys WHERE name = 'catalogue' FOR UPDATE"
_READ_MARK: Final = f"""
SELECT state ->> 'name', coalesce((state ->> 'mark')::float8, 0), extract(epoch FROM now())::float8
  FROM (SELECT {_STATE}) AS present (state)
"""  # noqa: S608  the piece is a constant
_ORIGIN: Final = SqlStatement(f"""
SELECT state ->> 'name', (SELECT extract(epoch FROM min(applied_at)) FROM schema_version),
       (SELECT last_value + is_called::integer FROM email_ids), coalesce((state ->> 'mark')::float8, 0),
       state {_NEEDS_REVIEW},
       (state ->> 'since')::float8, (state ->> 'until')::float8, state ->> 'former',
       coalesce(state ->> 'moment', state ->> 'since')::float8, (state ->> 'declined_since')::float8
  FROM (SELECT {_STATE}) AS present (state)
""")  # noqa: S608  the piece is a constant
_WITH_ALL_MAILBOXES: Final = """
WITH boxes AS (
    SELECT id FROM mailboxes WHERE account_id = %(account)s
     UNION SELECT id FROM former_mailboxes WHERE account_id = %(account)s)
"""
_DELETED: Final = SqlStatement(f"""
{_WITH_ALL_MAILBOXES}
SELECT encode(b.hash, 'hex'), floor(extract(epoch FROM t.internal_date))::bigint,
       extract(epoch FROM t.expunged_at)::float8
  FROM (SELECT body_id, internal_date, expunged_at FROM tombstones JOIN boxes ON id = mailbox_id WHERE how <> 'move'
         UNION ALL
        SELECT unnest(bodies), unnest(internal_dates), expunged_at FROM burials JOIN boxes ON id = mailbox_id) AS t
  JOIN bodies AS b ON b.id = t.body_id
 ORDER BY t.expunged_at
""")  # noqa: S608  the piece is a constant
_DELETED_MAILBOXES: Final = SqlStatement("""
SELECT name, uid_validity FROM former_mailboxes
 WHERE account_id = %(account)s AND deleted_at > now() - make_interval(secs => %(age)s) AND restored_at IS NULL
""")
_DELETED_BODIES: Final = SqlStatement(f"""
{_WITH_ALL_MAILBOXES}
SELECT object_key FROM bodies WHERE id IN (
       SELECT body_id FROM tombstones JOIN boxes ON id = mailbox_id
        WHERE how <> 'move' AND expunged_at > now() - make_interval(secs => %(age)s)
        UNION ALL
       SELECT unnest(bodies) FROM burials JOIN boxes ON id = mailbox_id
        WHERE expunged_at > now() - make_interval(secs => %(age)s))
 ORDER BY id DESC LIMIT %(limit)s
""")  # noqa: S608  the piece is a constant
_IDS: Final = SqlStatement("SELECT id, permanent_id::text FROM accounts WHERE id = ANY (%(accounts)s::bigint[])")
_PURGED_ID: Final = SqlStatement("SELECT max(purged_id::text) FROM catalogued WHERE account_id = %(account)s")
_WHOLE: Final = SqlStatement("""
SELECT NOT EXISTS (SELECT FROM addresses AS a LEFT JOIN catalogued AS c USING (account_id)
                    WHERE a.is_primary AND account_id > 0 AND coalesce(c.state, '') = '')
""")
# If the account has changed during the writing, the record fits no state, not even the claimed one when that returns.
_WRITTEN: Final = SqlStatement("""
UPDATE catalogued
   SET state = CASE WHEN split_part(%(state)s::text, ' ', 2) IN ('', compute_account_state(account_id))
                    THEN %(state)s::text ELSE 'mixed' END,
       looked_at = CASE WHEN %(state)s::text = '' THEN 'epoch' ELSE looked_at END
 WHERE account_id = %(account)s
""")
_GONE: Final = SqlStatement("DELETE FROM catalogued WHERE account_id = %(account)s")
_UNLABELLED: Final = SqlStatement("""
WITH oldest AS (
    SELECT id, greatest(cardinality(account_ids), cardinality(body_ids)) AS weight
      FROM unlabelled_messages ORDER BY id LIMIT %(limit)s)
SELECT coalesce(array_agg(id), '{}'), coalesce(sum(weight) >= %(limit)s, false), extract(epoch FROM now())::float8
  FROM (SELECT id, weight, sum(weight) OVER (ORDER BY id) - weight AS before FROM oldest) AS summed
 WHERE before < %(limit)s
""")
_UNLABELLED_LOCATIONS: Final = SqlStatement(f"""
WITH noted AS MATERIALIZED (SELECT * FROM unlabelled_messages WHERE id = ANY (%(ids)s::bigint[]))
SELECT (SELECT object_key FROM bodies WHERE id = u.id), {LOCATION_COLUMNS}
  FROM (SELECT DISTINCT unnest(body_ids) AS id FROM noted) AS u
 CROSS JOIN LATERAL (SELECT * FROM messages WHERE body_id = u.id OFFSET 0) AS m
 CROSS JOIN LATERAL (SELECT * FROM mailboxes WHERE id = m.mailbox_id OFFSET 0) AS b
  JOIN accounts AS o ON o.id = b.account_id
  JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary
 WHERE (u.id, b.account_id) IN (
       SELECT body, account FROM noted, unnest(body_ids) AS body, unnest(account_ids) AS account)
""")  # noqa: S608  the piece is a constant
_FORGET_UNLABELLED: Final = SqlStatement("DELETE FROM unlabelled_messages WHERE id = ANY (%(ids)s::bigint[])")
_EXPIRE_UNLABELLED: Final = SqlStatement(
    "DELETE FROM unlabelled_messages WHERE noted_at < now() - make_interval(secs => %(age)s)"
)


class PostgresCatalogue(SqlStore):
    """`storage.interfaces.catalogue.CatalogueStore` on PostgreSQL."""

    @returns_deferred
    async def identify_database(self) -> CatalogueOrigin:
        name, since, arrivals, mark, needs_review, *lost = (await self._database.fetch(_ORIGIN))[0]
        lost_time = None if lost[0] is None else LostTime(*lost)
        return CatalogueOrigin(name, float(since), lost_time, arrivals, mark, needs_review)

    @returns_deferred
    async def may_be_copy(self) -> bool:
        return bool((await self._database.fetch(_MAY_BE_COPY))[0][0])

    @returns_deferred
    async def rule_out_copy(self, compared: CatalogueOrigin) -> None:
        async def record(transaction: DatabaseTransaction) -> None:
            await transaction.fetch(_LOCK_STATE)
            [(name, mark, _)] = await transaction.fetch(_READ_MARK)
            if name == compared.name and mark >= compared.mark:
                await transaction.fetch(_RULE_OUT_COPY)

        await self._database.transact(record)

    @returns_deferred
    async def advance_mark(self, name: str, found: float) -> float | None:
        async def advance(transaction: DatabaseTransaction) -> float | None:
            await transaction.fetch(_LOCK_STATE)
            [(present_name, mark, now)] = await transaction.fetch(_READ_MARK)
            if present_name != name:
                return None
            if found > mark:
                await transaction.fetch(RENAME_CATALOGUE, {"moment": None})
                await transaction.fetch("DELETE FROM catalogued")
                await transaction.fetch(_REQUEST_CELL_COMPARISON)
                return None
            # Whole seconds survive every conversion.
            higher = float(max(int(mark) + 1, int(now)))
            await transaction.fetch(_SET_MARK, {"mark": higher})
            return higher

        return await self._database.transact(advance)

    async def _change_state(self, *statements: str, **values: object) -> None:
        async def change(transaction: DatabaseTransaction) -> None:
            await transaction.fetch(_LOCK_STATE)
            for statement in statements:
                await transaction.fetch(statement, values)

        await self._database.transact(change)

    @returns_deferred
    async def record_doubt(self) -> None:
        await self._change_state(_RECORD_DOUBT)

    @returns_deferred
    async def forget_lost_time(self) -> None:
        await self._change_state(_FORGET_LOST_TIME, _FORGET_AWAITED)

    @returns_deferred
    async def set_later_mail_declined(self, *, is_declined: bool) -> None:
        await self._change_state(_SET_DECLINED, is_declined=is_declined)

    @returns_deferred
    async def finish_review(self, awaited: Collection[str]) -> None:
        await self._change_state(_FINISH_REVIEW, _FORGET_AWAITED, _AWAIT_IN_LOST_TIME, addresses=list(awaited))

    @returns_deferred
    async def set_awaited_addresses(self, addresses: Collection[str]) -> None:
        await self._database.change_together([(_FORGET_AWAITED, {}), (_AWAIT, {"addresses": list(addresses)})])

    @returns_deferred
    async def list_awaited_addresses(self, *, limit: int) -> list[str]:
        return [address for (address,) in await self._database.fetch(_AWAITED, {"limit": limit})]

    @returns_deferred
    async def list_deleted_messages(self, account: AccountId) -> list[tuple[bytes, int, float]]:
        rows = await self._database.fetch(_DELETED, {"account": account})
        return [(bytes.fromhex(digest), date, deleted_at) for digest, date, deleted_at in rows]

    @returns_deferred
    async def list_deleted_mailboxes(self, account: AccountId, *, age: float) -> list[tuple[str, int]]:
        rows = await self._database.fetch(_DELETED_MAILBOXES, {"account": account, "age": float(age)})
        return [(name, uid_validity) for name, uid_validity in rows]

    @returns_deferred
    async def list_deleted_bodies(self, account: AccountId, *, age: float, limit: int) -> list[str]:
        rows = await self._database.fetch(_DELETED_BODIES, {"account": account, "age": float(age), "limit": limit})
        return [key for (key,) in rows]

    @returns_deferred
    async def identify_accounts(self, accounts: Collection[AccountId]) -> dict[AccountId, PermanentId]:
        return dict(await self._database.fetch(_IDS, {"accounts": format_integers(accounts)}))

    @returns_deferred
    async def find_purged_id(self, account: AccountId) -> PermanentId | None:
        [(found,)] = await self._database.fetch(_PURGED_ID, {"account": account})
        return None if found is None else PermanentId(found)

    @returns_deferred
    async def claim_accounts(self, *, age: float, limit: int) -> list[ExaminedAccount]:
        rows = await self._database.call("next_catalogued", {"age": float(age), "step": limit}, mailboxes=())
        accounts = []
        for id, address, digest, recorded_state in rows:
            state = f"{_RECORD_VERSION} {digest}" if address and digest else digest
            accounts.append(ExaminedAccount(AccountId(id), address, state, state != recorded_state))
        return accounts

    @returns_deferred
    async def read_unlabelled(self, *, bodies_max: int) -> UnlabelledPage:
        [(ids, has_more, now)] = await self._database.fetch(_UNLABELLED, {"limit": bodies_max})
        rows = await self._database.fetch(_UNLABELLED_LOCATIONS, {"ids": format_integers(ids)}) if ids else []
        messages = [(row[0], make_value(CatalogueLocation, row[1:])) for row in rows]
        return UnlabelledPage(list(ids), CatalogueSupplement(now, messages), has_more)

    @returns_deferred
    async def forget_unlabelled(self, ids: Collection[int]) -> None:
        await self._database.change(_FORGET_UNLABELLED, {"ids": format_integers(ids)}, mailboxes=())

    @returns_deferred
    async def expire_unlabelled(self, *, age: float) -> None:
        await self._database.change(_EXPIRE_UNLABELLED, {"age": float(age)}, mailboxes=())

    @returns_deferred
    async def is_complete(self) -> bool:
        return bool((await self._database.fetch(_WHOLE))[0][0])

    @returns_deferred
    async def record_written_state(self, account: AccountId, state: str | None) -> None:
        if state is None:
            await self._database.change(_GONE, {"account": account}, mailboxes=())
        else:
            await self._database.change(_WRITTEN, {"account": account, "state": state}, mailboxes=())
