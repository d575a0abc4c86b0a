"""The database's own record of how far its changes are in the journal.

The journal is a copy of all changes in the object store, from which a lost database can be made again. It consists of
numbered segments. This module keeps two tables about it, each with at most one row:

* `journal_position` has the last segment that this database has stored. It is locked while the next one is read.
* `journal_watch` has what must not wait for that lock, such as whether this database was compared with the journal,
  and why it takes no mail.

`recovery/journal/snapshots.py` reads the changed rows themselves.
"""

# ruff: noqa: S608  the pieces are constants

import json
from collections.abc import Collection
from contextlib import suppress
from datetime import datetime
from typing import Any, Final, Literal

import attrs

from sora.aio import returns_deferred
from sora.core.errors import Temporary
from sora.core.ids import AccountId, PermanentId
from sora.core.processes.events import EVERYONE_FEED_ID
from sora.storage.interfaces.holds import JournalHold
from sora.storage.interfaces.journal import JournalRecord
from sora.storage.postgres.connection.own_schema import OWN_SCHEMA
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.maintenance.journal_backlog import READ_BACKLOG, JournalBacklog
from sora.storage.postgres.schema.migrate import load_deltas
from sora.storage.postgres.sql_store import SqlStore

UNFINISHED_KEY: Final = "catalogue restore"
"""The row of `keys` with the loaded moment, until a restore has ended. Every schema has that table."""
REHEARSAL_KEY: Final = "catalogue rehearsal"
"""The row of `keys` that `restore --rehearse` adds."""
KnownUids = dict[str, dict[str, int]]
"""The highest UID that two databases both had, by the account's permanent id and the mailbox's `UIDVALIDITY ID`."""

# A loaded dump has another table, and a copy from a template another database. A copy of PostgreSQL's files shows only
# in its later start.
_COPY_NAME: Final = """
(SELECT concat_ws(' ', oid, 'journal_watch'::regclass::oid, extract(epoch FROM pg_postmaster_start_time()))
   FROM pg_database WHERE datname = current_database())
"""
IS_CHECKED: Final = f"(SELECT checked_by = {_COPY_NAME} FROM journal_watch)"
"""The value of `JournalRecord.is_checked`; NULL if the database was never compared."""
_IS_UNFINISHED: Final = f"EXISTS (SELECT FROM keys WHERE name = '{UNFINISHED_KEY}')"
IS_WAITING: Final = (
    f"({_IS_UNFINISHED} OR EXISTS (SELECT FROM journal_watch WHERE coalesce(hold, place_hold) IS NOT NULL))"
)
READ_RESTORED_MOMENT: Final = "SELECT coalesce((SELECT restored_moment FROM journal_watch), 0)"
"""The moment to which the database was last set back, in seconds since 1970; 0 if none is known."""

TRANSACTION_NAME: Final = "(extract(epoch FROM noted_at) * 1000000)::bigint"
"""The SQL for a name of a note's transaction, which is the same in every copy of the database that has its changes."""
SignLocation = Literal["store", "place"]
"""Where signs of life are given: in the object store, or in the place of the backups."""

_ROWS: Final = "(SELECT) AS one LEFT JOIN journal_position ON true LEFT JOIN journal_watch ON true"
_HAS_BASE: Final = "coalesce(base_timeline = timeline, false)"
_RECORD: Final = SqlStatement(f"""
SELECT coalesce(checked_by = {_COPY_NAME}, false), hold, {_IS_UNFINISHED},
       EXISTS (SELECT FROM keys WHERE name = '{REHEARSAL_KEY}'),
       EXISTS (SELECT FROM unmerged_states WHERE NOT is_declined), position, coalesce(attempts, '{{}}'), taken_from,
       {_HAS_BASE}, coalesce(visited_at > now() - interval '1 hour', false), {_COPY_NAME}, place_hold,
       coalesce(rival_position = coalesce(position, ''), false),
       (SELECT max(version) FROM schema_version) > %(version)s, coalesce(hold, place_hold), coalesce(store_sign, 0)
  FROM {_ROWS}
""")
_LAG: Final = SqlStatement(f"""
SELECT coalesce(extract(epoch FROM now() - least((SELECT min(noted_at) FROM journal_notes),
                                                 CASE WHEN NOT {_HAS_BASE} THEN began_at END)), 0)::float8
  FROM {_ROWS}
""")
_DISABLED_TRIGGERS: Final = f"""
SELECT DISTINCT relname::text FROM pg_trigger JOIN pg_class AS c ON c.oid = tgrelid
 WHERE starts_with(tgname, 'journal_') AND tgenabled = 'D' AND relnamespace = {OWN_SCHEMA} ORDER BY 1
"""
_HAS_NOTES: Final = SqlStatement("SELECT EXISTS (SELECT FROM journal_notes WHERE noted_at IS NOT NULL OR %(minor)s)")
_IS_BASE_DUE: Final = SqlStatement(f"""
SELECT NOT {_HAS_BASE} OR base_at > now() OR weight > base_weight AND now() - base_at > make_interval(secs =>
           CASE WHEN weight - base_weight > base_size THEN %(age_min)s::float8 ELSE %(age_max)s::float8 END)
  FROM {_ROWS}
""")

_ADD_WATCH: Final = "INSERT INTO journal_watch DEFAULT VALUES ON CONFLICT DO NOTHING"
_WITHOUT_WAITING: Final = "SELECT set_config('synchronous_commit', 'off', true)"
_ANNOUNCE: Final = f"pg_notify('sora', '{EVERYONE_FEED_ID}:0')"
_REQUEST_CELL_COMPARISON: Final = "SELECT record_comparison(false) FROM cell_comparison WHERE written_by = xmin::text"
# The database may have been exchanged for an older copy while the object store was asked.
_RECORD_CHECK: Final = f"""
UPDATE journal_watch SET checked_by = {_COPY_NAME}, hold = %(hold)s
 WHERE (SELECT position FROM journal_position) IS NOT DISTINCT FROM %(position)s
RETURNING CASE WHEN %(hold)s IS NOT NULL THEN {_ANNOUNCE} END
"""
_UNUSED_SKIP: Final = "'skipped'"
"""The `idle_position` from a skip of UIDs until a node of any release serves, whose `claim_period` replaces it."""
_FORGET_CHECK: Final = f"""
UPDATE journal_watch
   SET checked_by = NULL, place_checked_by = NULL,
       skipped_by = CASE idle_position WHEN {_UNUSED_SKIP} THEN skipped_by END
 WHERE greatest(alive_at, visited_at) < now() - make_interval(secs => %(pause)s)
"""
_CLAIM_PERIOD: Final = SqlStatement("""
INSERT INTO journal_watch AS w (alive_at, visited_at) VALUES (now(), CASE WHEN %(writes)s::boolean THEN now() END)
    ON CONFLICT (is_single) DO UPDATE SET alive_at = now(), visited_at = coalesce(excluded.visited_at, w.visited_at),
       idle_position = (SELECT position FROM journal_position),
       idle_periods = CASE WHEN w.alive_at IS NULL
                             OR w.idle_position IS DISTINCT FROM (SELECT position FROM journal_position)
                           THEN 0 ELSE w.idle_periods + 1 END
 WHERE NOT coalesce(w.alive_at BETWEEN now() - make_interval(secs => %(period)s) AND now(), false)
    OR %(writes)s AND NOT coalesce(w.visited_at > now() - interval '5 minutes', false)
RETURNING idle_periods, set_config('synchronous_commit', 'off', true)
""")
# A process that does not know its site raises no doubt, and ends none.
_READ_SIGNS: Final = """
SELECT {location}_sign, cardinality({location}_sites) = 0 OR coalesce(%(site)s = ANY ({location}_sites), hold IS NULL)
  FROM journal_watch
"""
# The number must survive a crash, and must not wait for a standby. Only the last hundred sites are kept.
_RECORD_SIGN: Final = """
UPDATE journal_watch
   SET {location}_sign = greatest({location}_sign, %(number)s) + %(step)s,
       {location}_sites = (array_remove(ARRAY[%(site)s::text], NULL) || array_remove({location}_sites, %(site)s))[:100]
RETURNING {location}_sign, set_config('synchronous_commit', 'local', true)
"""
# Without a hold, the signs were those of another node of this database.
_RECORD_RIVAL: Final = """
UPDATE journal_watch SET rival_position = coalesce((SELECT position FROM journal_position), '') WHERE hold IS NOT NULL
"""
_IS_PLACE_CHECKED: Final = SqlStatement(f"SELECT place = %(place)s AND place_checked_by = {_COPY_NAME} FROM {_ROWS}")
_BEGIN_DOUBT: Final = f"""
UPDATE journal_watch
   SET place = %(place)s, place_checked_by = NULL, doubted_at = coalesce(doubted_at, now()),
       doubted_mail = ARRAY(SELECT id FROM outbox WHERE submission_id IS NOT NULL AND failed_at IS NULL)
 WHERE skipped_by IS DISTINCT FROM {_COPY_NAME} AND place_checked_by IS DISTINCT FROM {_COPY_NAME}
RETURNING true
"""
_END_DOUBT: Final = "doubted_at = NULL, doubted_until = NULL, doubted_mail = NULL"
_RELEASE_MAIL: Final = "SELECT announce_outgoing_mail_queued() FROM journal_watch WHERE cardinality(doubted_mail) > 0"
_AWAITS_PLACE: Final = "place_hold IS NOT NULL OR doubted_mail IS NOT NULL"
_RECORD_PLACE_CHECK: Final = f"""
UPDATE journal_watch SET place = %(place)s, place_checked_by = {_COPY_NAME}, place_hold = %(hold)s,
       skipped_by = CASE WHEN %(hold)s IS NOT NULL THEN skipped_by END, {_END_DOUBT}
RETURNING CASE WHEN %(hold)s IS NOT NULL THEN {_ANNOUNCE} END
"""
_FORGET_PLACE_CHECK: Final = (
    f"UPDATE journal_watch SET place = NULL, place_hold = NULL, {_END_DOUBT} WHERE {_AWAITS_PLACE}"
)
# The lost history may have begun epochs itself, so two to four are skipped. Only the time since the last round of a
# node tells two starts from one snapshot apart: ten UIDs are skipped a second. From six days on, that count returns to
# three days, so that it has a bound and still differs between two starts.
_SKIP_UNKNOWN_EPOCHS: Final = f"""
DO $$
DECLARE
    pause numeric;
    span constant integer := 3 * 86400;
BEGIN
    -- A start that has served nobody leaves its skip to the next one.
    UPDATE journal_watch SET skipped_by = {_COPY_NAME} WHERE idle_position = {_UNUSED_SKIP};
    UPDATE journal_watch SET skipped_by = {_COPY_NAME}, idle_position = {_UNUSED_SKIP}
     WHERE skipped_by IS DISTINCT FROM {_COPY_NAME}
    RETURNING greatest(abs(extract(epoch FROM now() - visited_at)), 4) INTO pause;
    UPDATE database_epoch
       SET pauses = pauses || jsonb_build_object(number + 1, ceil(10 * least(pause, span + mod(pause, span))))
     WHERE pause IS NOT NULL;
    FOR turn IN 1 .. least(coalesce(log(2, pause), 0), 4) LOOP
        DELETE FROM unbroken;
        PERFORM begin_epoch_if_needed();
    END LOOP;
END $$
"""
_CONFIRM: Final = SqlStatement("""
WITH confirmed AS (
    UPDATE journal_position
       SET position = %(position)s, attempts = '{}', layout = %(layout)s, weight = weight + %(weight)s,
           timeline = CASE WHEN %(is_start)s THEN %(position)s ELSE timeline END,
           began_at = CASE WHEN %(is_start)s THEN now() ELSE began_at END
     WHERE attempts[cardinality(attempts)] = %(position)s RETURNING number
), forgotten AS (
    DELETE FROM journal_notes WHERE cut <= (SELECT number FROM confirmed)
)
SELECT set_config('synchronous_commit', 'off', true) FROM confirmed
""")
_RECORD_BASE: Final = """
UPDATE journal_watch SET base_timeline = %(timeline)s, base_at = now(), base_size = %(size)s, base_weight = %(weight)s
 WHERE (SELECT timeline FROM journal_position) = %(timeline)s
"""
_SKIP_NUMBERS: Final = """
INSERT INTO journal_position DEFAULT VALUES ON CONFLICT DO NOTHING;
UPDATE journal_position SET number = greatest(number, %(number)s);
INSERT INTO journal_notes (relation) VALUES ('*')
"""
_ADD_BARRIER: Final = "INSERT INTO journal_notes (relation) SELECT %(name)s WHERE EXISTS (SELECT FROM journal_notes)"
_HAS_BARRIER: Final = SqlStatement("SELECT EXISTS (SELECT FROM journal_notes WHERE relation IN (%(name)s, '*'))")
_COUNT_NOTES: Final = (
    "SELECT count(*) FROM (SELECT FROM journal_notes WHERE relation <> '*' LIMIT %(limit)s) AS some_notes"
)
_DISCARD_NOTES: Final = """
LOCK journal_position IN EXCLUSIVE MODE;
DELETE FROM journal_notes;
INSERT INTO journal_notes (relation) VALUES ('*')
"""
_TAKE_OVER: Final = f"""
INSERT INTO journal_position DEFAULT VALUES ON CONFLICT DO NOTHING;
UPDATE journal_position
   SET position = NULL, timeline = NULL, attempts = '{{}}', taken_from = greatest(number, %(number)s),
       number = greatest(number, %(number)s);
{_ADD_WATCH};
UPDATE journal_watch SET hold = NULL, rival_position = NULL, checked_by = {_COPY_NAME}, alive_at = NULL,
       restored_moment = coalesce(%(moment)s, restored_moment);
DELETE FROM keys WHERE name = '{UNFINISHED_KEY}'
"""
_BEGIN_RESTORE: Final = f"""
INSERT INTO keys (name, value) VALUES ('{UNFINISHED_KEY}', '') ON CONFLICT DO NOTHING RETURNING {_ANNOUNCE}
"""
_LOADED_MOMENT: Final = f"SELECT (SELECT convert_from(value, 'UTF8') FROM keys WHERE name = '{UNFINISHED_KEY}')"
BEGIN_EPOCH: Final = f"DELETE FROM unbroken; SELECT begin_epoch_if_needed(); {_REQUEST_CELL_COMPARISON}"
END_SIGN_INS: Final = """
DELETE FROM sessions WHERE account_id NOT IN (SELECT account_id FROM held_accounts);
DELETE FROM push_subscriptions WHERE account_id NOT IN (SELECT account_id FROM held_accounts)
"""
"""For an old copy that goes on. The journal does not say who has signed out since, for example on a lost telephone."""

# A message that is not in the journal yet may have a UID that another database has given to another message.
_READ_KNOWN_UIDS: Final = """
WITH noted AS (
    SELECT k.mailbox_id, min(k.uid) AS uid FROM journal_notes AS n, unnest(n.key1, n.key2) AS k (mailbox_id, uid)
     WHERE n.relation = 'messages' AND NOT %(is_recorded)s GROUP BY 1
), known AS (
    SELECT account_id, uid_validity || ' ' || id AS mailbox,
           coalesce((SELECT max(m.uid) FROM messages AS m
                      WHERE m.mailbox_id = b.id AND m.uid < coalesce(noted.uid, 4294967296)), 0) AS uid
      FROM mailboxes AS b LEFT JOIN noted ON noted.mailbox_id = b.id
)
SELECT coalesce(json_object_agg(permanent_id, uids), '{}')::text
  FROM (SELECT account_id, json_object_agg(mailbox, uid) AS uids FROM known GROUP BY 1) AS by_account
  JOIN accounts ON id = account_id
 WHERE id > 0 AND (%(is_recorded)s OR NOT EXISTS (
           SELECT FROM journal_notes WHERE relation = 'accounts' AND id = ANY (key1) AND noted_at <= created_at))
"""
_LIST_UNMERGED: Final = "SELECT source, known::text, is_reviewed, is_declined FROM unmerged_states ORDER BY is_reviewed"
_SAVE_UNMERGED: Final = """
INSERT INTO unmerged_states VALUES (%(source)s, %(known)s::jsonb, %(is_reviewed)s, %(is_declined)s)
    ON CONFLICT (source) DO UPDATE SET is_reviewed = excluded.is_reviewed, is_declined = excluded.is_declined
"""
_ADD_KNOWN_UIDS: Final = "UPDATE unmerged_states SET known = known || %(known)s::jsonb WHERE source = %(source)s"
_FORGET_AWAITED: Final = (
    "DELETE FROM awaited_addresses WHERE NOT EXISTS (SELECT FROM unmerged_states WHERE NOT is_declined)"
)
_FORGET_UNMERGED: Final = f"""
DELETE FROM unmerged_states WHERE source = %(source)s; {_FORGET_AWAITED};
DELETE FROM keys WHERE starts_with(name, 'catalogue owner ') AND NOT EXISTS (SELECT FROM unmerged_states)
"""
_FORGET_DECLINED: Final = "DELETE FROM unmerged_states WHERE is_declined"
_AWAIT: Final = "INSERT INTO awaited_addresses SELECT DISTINCT unnest(%(addresses)s::text[]) ON CONFLICT DO NOTHING"
_AWAITED: Final = SqlStatement("""
SELECT address FROM awaited_addresses AS w
 WHERE NOT EXISTS (SELECT FROM addresses JOIN mailboxes USING (account_id) WHERE address = w.address)
   AND NOT starts_with(address, '(')
 ORDER BY address LIMIT %(limit)s
""")
_DELETED: Final = SqlStatement("""
WITH boxes AS (
    SELECT id FROM mailboxes WHERE account_id = %(account)s
     UNION SELECT id FROM former_mailboxes WHERE account_id = %(account)s)
SELECT encode(b.hash, 'hex'), floor(extract(epoch FROM t.internal_date))::bigint,
       extract(epoch FROM max(t.expunged_at))::float8
  FROM (SELECT body_id, internal_date, expunged_at FROM tombstones JOIN boxes ON id = mailbox_id WHERE how <> 'move'
         UNION ALL
        SELECT unnest(bodies), unnest(internal_dates), expunged_at FROM burials JOIN boxes ON id = mailbox_id) AS t
  JOIN bodies AS b ON b.id = t.body_id GROUP BY 1, 2
""")
_CATALOGUE_STATE: Final = """
SELECT ((SELECT jsonb_build_object('name', encode(value, 'hex')) FROM keys WHERE name = 'catalogue')
        || coalesce((SELECT convert_from(value, 'UTF8')::jsonb FROM keys WHERE name = 'catalogue state'), '{}'))::text
"""
_HAS_HAD_MAIL: Final = "SELECT is_called FROM email_ids"


@attrs.frozen
class UnmergedState:
    """A state in the object store that may have mail which the database lacks."""

    source: str
    """A position of the journal, or a name for the catalogue of an earlier release."""
    known: KnownUids = attrs.Factory(dict)
    is_reviewed: bool = False
    """Whether its addresses need not be compared with those of the database any more."""
    is_declined: bool = False
    """Whether the operator goes on without its mail."""


class PostgresJournal(SqlStore):
    """`storage.interfaces.journal.JournalStore` on PostgreSQL, with the further methods that only recovery uses."""

    is_rehearsal: bool | None = None
    """Whether this process has opened the object store for a rehearsal; None if it does not matter."""
    site: str | None = None
    """Where this process finds the database (`name_site`); None if it does not know."""
    has_private_store = False
    """Whether no clone can share the object store, so that the site does not matter there."""
    highest_sign = 0
    """The last sign of life in the object store that this process has found recorded, in any copy of its database."""

    @returns_deferred
    async def read_record(self) -> JournalRecord:
        [(*row, sign)] = await self._database.fetch(_RECORD, {"version": load_deltas()[-1].version})
        self.highest_sign = max(self.highest_sign, sign)
        values = dict(zip(attrs.fields_dict(JournalRecord), row, strict=True))
        values |= {name: JournalHold.decode(values[name]) for name in ("hold", "place_hold")}
        if self.is_rehearsal not in (None, values["is_rehearsal"]):
            # A restore has replaced the database under this process, whose object store is now the wrong one.
            values |= {"is_rehearsal": True, "is_unfinished": True}
        return JournalRecord(**values | {"attempts": tuple(values["attempts"])})

    @returns_deferred
    async def measure_lag(self) -> float:
        return max(float(await self._read_value(_LAG)), 0.0)

    async def _read_value(self, statement: SqlStatement | str, **values: object) -> Any:
        return (await self._database.fetch(statement, values or None))[0][0]

    async def _change(self, statement: SqlStatement | str, **values: object) -> bool:
        """Run statements in one transaction, and return whether the last one has returned a row."""
        return bool(await self._database.change(statement, values or None, mailboxes=()))

    # ------------------------------------------------------------ the writer

    async def record_check(self, compared: JournalRecord, hold: JournalHold | None) -> None:
        """Record the result of a comparison, unless the database is not the `compared` one any more."""
        statements = [_WITHOUT_WAITING, _ADD_WATCH, _RECORD_CHECK, *[_REQUEST_CELL_COMPARISON] * bool(hold)]
        code = compared.hold_code if hold is JournalHold.UNKNOWN else hold and hold.value
        await self._change(";".join(statements), hold=code, position=compared.position)

    async def forget_check(self, *, after_pause: float) -> None:
        """Make the database unchecked if no node has run for some seconds, in which it may have been replaced."""
        # A read-only database is compared again after each new connection.
        with suppress(Temporary):
            await self._change(f"{_WITHOUT_WAITING}; {_FORGET_CHECK}", pause=after_pause)

    async def record_rival(self) -> None:
        """Record that another database was seen in use while this one had its present position."""
        await self._change(_RECORD_RIVAL)

    async def claim_period(self, period: float, *, writes_journal: bool) -> int | None:
        """Return to one caller in each `period` of seconds how many periods have had no segment; None to others."""
        values = {"period": float(period), "writes": writes_journal}
        rows = await self._database.change(_CLAIM_PERIOD, values, mailboxes=())
        return int(rows[0][0]) if rows else None

    async def read_signs(self, location: SignLocation) -> tuple[int, bool]:
        """Return the number of the last known sign of life, and whether the database has given signs at this site."""
        rows = await self._database.fetch(_READ_SIGNS.format(location=location), {"site": self.site})
        number, is_known_site = rows[0] if rows else (0, True)
        return number, is_known_site or (location == "store" and self.has_private_store)

    async def record_sign(self, location: SignLocation, number: int, *, step: int) -> int:
        """Record the signs up to a number as known, and `step` further ones. Returns the number of the last."""
        statement = f"{_ADD_WATCH}; {_RECORD_SIGN.format(location=location)}"
        rows = await self._database.change(statement, {"number": number, "step": step, "site": self.site}, mailboxes=())
        return int(rows[0][0])

    async def request_sign_of_life(self) -> None:
        """Let the next `claim_period` return 0."""
        await self._change(f"{_WITHOUT_WAITING}; UPDATE journal_watch SET alive_at = NULL")

    async def has_notes(self, *, with_minor: bool = False) -> bool:
        """Return whether rows have changed since the last segment."""
        return bool(await self._read_value(_HAS_NOTES, minor=with_minor))

    async def read_backlog(self) -> JournalBacklog:
        """Return what waits for the next segment."""
        backlog = JournalBacklog(*(await self._database.fetch(READ_BACKLOG))[0])
        self.highest_sign = max(self.highest_sign, backlog.last_sign)
        return backlog

    @returns_deferred
    async def list_disabled_triggers(self) -> list[str]:
        return [table for (table,) in await self._database.fetch(_DISABLED_TRIGGERS)]

    async def measure_notes(self) -> int:
        """Return the octets that a scan of the notes reads."""
        return int(await self._read_value("SELECT pg_relation_size('journal_notes')"))

    async def confirm_segment(self, position: str, *, layout: str, weight: int, is_start: bool) -> bool:
        """Record that a segment is stored, and delete its notes. Returns False if a later attempt has replaced it."""
        return await self._change(_CONFIRM, position=position, layout=layout, weight=weight, is_start=is_start)

    async def is_base_due(self, *, age_min: float, age_max: float) -> bool:
        """Return whether a base is missing, is outgrown and `age_min` old, or is outdated and `age_max` old."""
        return bool(await self._read_value(_IS_BASE_DUE, age_min=age_min, age_max=age_max))

    async def record_base(self, timeline: str, *, size: int, weight: int) -> None:
        """Record a base of `size` octets, which was made when the segments of the database had reached `weight`."""
        await self._change(f"{_ADD_WATCH}; {_RECORD_BASE}", timeline=timeline, size=size, weight=weight)

    async def forget_base(self) -> None:
        """Make a base due at once, and a segment before it, because no position has two bases."""
        await self._change("UPDATE journal_watch SET base_timeline = NULL; INSERT INTO journal_notes VALUES ('base')")

    async def skip_numbers(self, number: int) -> None:
        """Let the next segment begin a timeline with a higher number than `number`."""
        await self._change(_SKIP_NUMBERS, number=number)

    async def add_barrier(self, name: str) -> None:
        """Add a note without rows, if there are any notes. It goes when all earlier changes are in the journal."""
        await self._change(_ADD_BARRIER, name=name)

    async def has_barrier(self, name: str) -> bool:
        """Return whether changes from before `add_barrier` may be missing in the journal."""
        return bool(await self._read_value(_HAS_BARRIER, name=name))

    async def discard_notes(self, *, above: int) -> bool:
        """Replace the notes by the request for a new timeline if there are more than `above`; return whether it did."""
        if await self._read_value(_COUNT_NOTES, limit=above + 1) <= above:
            return False
        await self._change(_DISCARD_NOTES)
        return True

    # ------------------------------------------------------------ the place of the backups

    async def is_place_checked(self, place: str) -> bool:
        """Return whether this copy of the database was compared with a place."""
        return bool(await self._read_value(_IS_PLACE_CHECKED, place=place))

    async def record_place_check(self, place: str, hold: JournalHold | None) -> None:
        """Record the result of the comparison with a place."""
        statements = f"{_WITHOUT_WAITING}; {_ADD_WATCH}; {_RELEASE_MAIL}; {_RECORD_PLACE_CHECK}"
        await self._change(statements, place=place, hold=hold and hold.value)

    async def start_without_place(self, place: str) -> bool:
        """Skip numbers, and let the present submissions wait for some minutes. Returns False if that is done."""
        is_first = await self._change(_BEGIN_DOUBT, place=place)
        await self.skip_unknown_epochs()
        return is_first

    async def find_awaited_place(self) -> str | None:
        """Return the place that makes the database wait, or that has not answered since a start."""
        place: str | None = await self._read_value(f"SELECT (SELECT place FROM journal_watch WHERE {_AWAITS_PLACE})")
        return place

    async def forget_place_check(self) -> None:
        """End the waiting because of a place."""
        await self._change(f"{_WITHOUT_WAITING}; {_RELEASE_MAIL}; {_FORGET_PLACE_CHECK}")

    async def skip_unknown_epochs(self) -> None:
        """Skip the numbers that a history after a snapshot may have used. Only the first of all nodes does that."""
        await self._change(_SKIP_UNKNOWN_EPOCHS)

    # ------------------------------------------------------------ restores

    async def begin_restore(self) -> None:
        """Set `JournalRecord.is_unfinished`."""
        await self._change(_BEGIN_RESTORE)

    async def read_loaded_moment(self) -> float | None:
        """Return the moment of the backup or point that an unfinished restore has loaded, if any."""
        text = await self._read_value(_LOADED_MOMENT)
        return datetime.fromisoformat(text).timestamp() if text else None

    async def begin_epoch(self) -> None:
        """Skip the UIDs, modseqs and ids that clients may know from another copy of the database."""
        await self._change(BEGIN_EPOCH)

    async def end_sign_ins(self) -> None:
        """End the sessions and push subscriptions, which users may have ended in another copy of the database."""
        await self._change(f"{END_SIGN_INS}; SELECT {_ANNOUNCE}")

    async def take_over(self, number: int, *, moment: float | None = None) -> None:
        """End a restore to a `moment`, and let the next segment begin a timeline after the segment `number`."""
        await self._change(_TAKE_OVER, number=number, moment=moment)

    async def read_unverified(self) -> str | None:
        """Return where the reading of all bodies after a restore continues; None if it has ended."""
        position: str | None = await self._read_value(f"SELECT unverified_from FROM {_ROWS}")
        return position

    async def record_unverified(self, position: str | None) -> None:
        """Set the result of `read_unverified`."""
        await self._change(f"{_ADD_WATCH}; UPDATE journal_watch SET unverified_from = %(position)s", position=position)

    async def set_permanent_id(self, account: AccountId, id: PermanentId) -> None:
        """Let an account stand for the one that has a permanent id in another database."""
        await self._change("UPDATE accounts SET permanent_id = %(id)s WHERE id = %(account)s", id=id, account=account)

    async def read_known_uids(self, *, is_recorded: bool) -> KnownUids:
        """Return the accounts and messages that the journal has. `is_recorded`: even those with notes."""
        known: KnownUids = json.loads(await self._read_value(_READ_KNOWN_UIDS, is_recorded=is_recorded))
        return known

    async def list_unmerged_states(self) -> list[UnmergedState]:
        """Return the unmerged states, first those whose addresses are not compared yet."""
        rows = await self._database.fetch(_LIST_UNMERGED)
        return [UnmergedState(source, json.loads(known), *marks) for source, known, *marks in rows]

    @returns_deferred
    async def list_unmerged_sources(self) -> list[str]:
        return [source for (source,) in await self._database.fetch("SELECT source FROM unmerged_states")]

    async def save_unmerged_state(self, state: UnmergedState) -> None:
        """Add a state, or change the marks of an existing one."""
        values = attrs.asdict(state, recurse=False) | {"known": json.dumps(state.known)}
        await self._change(f"{_SAVE_UNMERGED}; {_FORGET_AWAITED}", **values)

    async def add_known_uids(self, source: str, known: KnownUids) -> None:
        """Record that some accounts have got all their mail from an unmerged state."""
        await self._change(_ADD_KNOWN_UIDS, source=source, known=json.dumps(known))

    async def forget_unmerged_state(self, source: str) -> None:
        """Record that the mail of a state is here. After the last one, no address is awaited any longer."""
        await self._change(_FORGET_UNMERGED, source=source)

    @returns_deferred
    async def forget_declined_states(self) -> None:
        await self._change(_FORGET_DECLINED)

    async def await_addresses(self, addresses: Collection[str]) -> None:
        """Let the mail for some addresses wait while no account has them."""
        await self._change(_AWAIT, addresses=list(addresses))

    @returns_deferred
    async def list_awaited_addresses(self, *, limit: int) -> list[str]:
        return [address for (address,) in await self._database.fetch(_AWAITED, {"limit": limit})]

    async def read_deletion_times(self, account: AccountId) -> dict[tuple[bytes, int], float]:
        """Return when an account last deleted each message that it can restore, by its hash and its internal date."""
        rows = await self._database.fetch(_DELETED, {"account": account})
        return {(bytes.fromhex(digest), date): deleted_at for digest, date, deleted_at in rows}

    @returns_deferred
    async def read_catalogue_state(self) -> dict[str, Any]:
        state: dict[str, Any] = json.loads(await self._read_value(_CATALOGUE_STATE))
        return state

    async def read_database_name(self) -> str:
        """Return the random name that the database shares with its copies and backups."""
        return str(await self._read_value("SELECT encode(value, 'hex') FROM keys WHERE name = 'catalogue'"))

    async def has_had_mail(self) -> bool:
        """Return whether the database has ever stored a message."""
        return bool(await self._read_value(_HAS_HAD_MAIL))
