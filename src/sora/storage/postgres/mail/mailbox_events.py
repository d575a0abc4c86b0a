"""Events that wait for event scripts, in PostgreSQL."""

from collections.abc import Sequence
from itertools import chain
from typing import Final

from sora.aio import returns_deferred
from sora.core.ids import ID_RANGE_BITS, MailboxId
from sora.storage.interfaces.mailbox_events import EventCause, EventMessages, MailboxEvent
from sora.storage.postgres.connection.statement import SqlStatement, format_runs
from sora.storage.postgres.rows import clean_text, make_value
from sora.storage.postgres.sql_store import SqlStore

_NAMING: Final = SqlStatement("""
SELECT b.id FROM annotations AS a JOIN mailboxes AS b ON b.id = a.mailbox_id
 WHERE a.entry = '/shared/imapsieve/script'
""")
_NAMES: Final = SqlStatement("""
SELECT b.id,
       EXISTS (SELECT FROM annotations AS a WHERE a.mailbox_id = b.id AND a.entry = '/shared/imapsieve/script')
  FROM mailboxes AS b WHERE b.id = %(mailbox)s
""")
# An annotation may contain any octets, so it is compared with the octets of script names.
_ADD: Final = SqlStatement("""
WITH noted AS (
    INSERT INTO mailbox_events (mailbox_id, script, cause, who, runs, changed, flags)
    SELECT b.id, s.name, %(cause)s, %(who)s, u.runs::bigint[], u.changed, u.flags
      FROM mailboxes AS b
      LEFT JOIN annotations AS a ON a.mailbox_id = b.id AND a.entry = '/shared/imapsieve/script'
      JOIN scripts AS s ON s.account_id = b.account_id
                       AND convert_to(s.name, 'UTF8') = coalesce(a.value, convert_to(%(fallback)s, 'UTF8'))
     CROSS JOIN unnest(%(runs)s::text[], %(changed)s::text[], %(flags)s::text[])
           WITH ORDINALITY AS u (runs, changed, flags, n)
     WHERE b.id = %(mailbox)s
     ORDER BY u.n
    RETURNING mailbox_id
)
SELECT announce_script_event_queued(mailbox_id) FROM noted GROUP BY mailbox_id
""")
_LAST_OWN_ID: Final = f"(SELECT (coalesce(max(number), 0) + 1::bigint << {ID_RANGE_BITS}) - 1 FROM own_cell)"  # noqa: S608
# Events that came with an account from a cell with higher ids are older than those of this cell.
_CLAIM: Final = SqlStatement(f"""
WITH due AS (
    SELECT id FROM mailbox_events AS e
     WHERE due_at <= now()
       AND NOT EXISTS (SELECT FROM mailbox_events AS o WHERE o.mailbox_id = e.mailbox_id AND o.id < e.id
                          AND o.id > CASE WHEN e.id > {_LAST_OWN_ID} THEN {_LAST_OWN_ID} ELSE 0 END)
       AND (e.id > {_LAST_OWN_ID}
            OR NOT EXISTS (SELECT FROM mailbox_events AS o WHERE o.mailbox_id = e.mailbox_id AND o.id > {_LAST_OWN_ID}))
       AND NOT EXISTS (SELECT FROM held_accounts AS k JOIN mailboxes AS b USING (account_id) WHERE b.id = e.mailbox_id)
     ORDER BY id LIMIT %(limit)s FOR UPDATE SKIP LOCKED
), e AS (
    UPDATE mailbox_events AS x SET due_at = now() + make_interval(secs => %(lease)s), attempts = attempts + 1
      FROM due WHERE x.id = due.id
    RETURNING x.*
)
SELECT e.id, e.mailbox_id, b.name, b.account_id, coalesce(a.address, ''), e.script, e.cause, e.who, e.runs, e.changed,
       e.flags, e.attempts - 1
  FROM e JOIN mailboxes AS b ON b.id = e.mailbox_id
  LEFT JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary
 ORDER BY e.id
""")  # noqa: S608  the piece is a constant
_SEEN: Final = SqlStatement("""
UPDATE mailbox_events SET attempts = 1, due_at = now() + make_interval(secs => %(lease)s), runs = ARRAY(
           SELECT greatest(runs[k + side], CASE side WHEN 0 THEN %(upto)s + 1 ELSE 0 END)
             FROM generate_series(1, cardinality(runs), 2) AS k, generate_series(0, 1) AS side
            WHERE runs[k + 1] > %(upto)s ORDER BY k, side)
 WHERE id = %(id)s AND runs[cardinality(runs)] > %(upto)s
""")
_GONE: Final = SqlStatement(
    "DELETE FROM mailbox_events WHERE id = %(id)s AND runs[cardinality(runs)] <= %(upto)s RETURNING 1"
)
_POSTPONE: Final = SqlStatement("""
UPDATE mailbox_events SET due_at = now() + make_interval(secs => %(seconds)s) WHERE id = %(id)s
""")


class PostgresMailboxEvents(SqlStore):
    """`storage.interfaces.mailbox_events.MailboxEventStore` on PostgreSQL."""

    @returns_deferred
    async def find_scripted_mailboxes(self, mailbox: MailboxId | None = None) -> dict[MailboxId, bool]:
        if mailbox is None:
            return {MailboxId(row[0]): True for row in await self._database.fetch(_NAMING)}
        return dict(await self._database.fetch(_NAMES, {"mailbox": mailbox}))

    @returns_deferred
    async def add(
        self, mailbox: MailboxId, cause: EventCause, touched: Sequence[EventMessages], *, user: str, fallback: str = ""
    ) -> None:
        parameters = {
            "mailbox": mailbox,
            "cause": cause.value,
            "who": clean_text(user),
            "fallback": clean_text(fallback),
            "runs": [format_runs(event.uids) for event in touched],
            "changed": [event.changed_flags for event in touched],
            "flags": [event.flags for event in touched],
        }
        await self._database.change(_ADD, parameters, mailboxes=())

    @returns_deferred
    async def claim(self, limit: int, lease: float) -> list[MailboxEvent]:
        rows = await self._database.change(_CLAIM, {"limit": limit, "lease": lease}, mailboxes=())
        return [
            make_value(MailboxEvent, (*about, EventMessages(_expand_runs(runs), changed, flags), attempts))
            for *about, runs, changed, flags, attempts in rows
        ]

    @returns_deferred
    async def record_processed(self, id: int, upto: int, lease: float) -> None:
        if not await self._database.change(_GONE, {"id": id, "upto": upto}, mailboxes=()):
            await self._database.change(_SEEN, {"id": id, "upto": upto, "lease": lease}, mailboxes=())

    @returns_deferred
    async def postpone(self, id: int, seconds: float) -> None:
        await self._database.change(_POSTPONE, {"id": id, "seconds": seconds}, mailboxes=())


def _expand_runs(runs: list[int]) -> tuple[int, ...]:
    return tuple(chain.from_iterable(range(first, last + 1) for first, last in zip(runs[::2], runs[1::2], strict=True)))
