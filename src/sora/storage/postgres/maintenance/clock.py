"""The record of the database's clock. `storage/interfaces/clock.py` has the rule."""

# ruff: noqa: S608  the pieces are constants

from typing import Final

from sora.aio import returns_deferred
from sora.storage.interfaces.clock import DOUBT_TIME, DOWNTIME_MAX, JUMP_MIN, ClockState
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.rows import make_value
from sora.storage.postgres.sql_store import SqlStore

_RECORD_INTERVAL: Final = 300.0
"""Seconds after which the time is recorded again."""
_PAUSE_MAX: Final = "interval '9 days'"
"""More than the longest pause before a retry, which is that of a certificate authority."""

_PASSED: Final = "extract(epoch FROM now() - w.seen_at)::float8"
_HAS_JUMPED: Final = f"{_PASSED} NOT BETWEEN -{JUMP_MIN} AND %(elapsed)s::float8 + {DOWNTIME_MAX}"
_READ: Final = SqlStatement(f"""
SELECT now(), CASE WHEN {_HAS_JUMPED} THEN {DOUBT_TIME} ELSE coalesce(doubt_left, 0) END,
       CASE WHEN {_HAS_JUMPED} THEN seen_at ELSE jumped_from END, CASE WHEN {_HAS_JUMPED} THEN now() ELSE jumped_to END,
       coalesce(abs({_PASSED}) >= {_RECORD_INTERVAL}, true)
  FROM (SELECT) AS one LEFT JOIN clock_watch AS w ON true
""")
_RECORD: Final = f"""
UPDATE clock_watch AS w
   SET seen_at = now(), doubt_left = {DOUBT_TIME}, jumped_from = seen_at, jumped_to = now(),
       behind_from = CASE WHEN jumped_to < jumped_from THEN jumped_to END
 WHERE {_HAS_JUMPED};
INSERT INTO clock_watch AS w (seen_at) VALUES (now()) ON CONFLICT (is_single) DO UPDATE
   SET seen_at = now(), doubt_left = greatest(w.doubt_left - least(greatest({_PASSED}, 0), 2 * {_RECORD_INTERVAL}), 0)
"""
"""The time between two records counts as running time only as far as a running server leaves such a gap."""

FIND_DOUBT: Final = f"SELECT 1 FROM clock_watch AS w WHERE doubt_left > 0 OR {_HAS_JUMPED % {'elapsed': 0}}"
"""Has a row while the clock is not trusted."""
_LEAP_MIN: Final = "interval '20 days'"
TIME_WITHOUT_LEAP: Final = f"""coalesce((
    SELECT CASE WHEN now() - seen_at > {_LEAP_MIN} THEN seen_at
                WHEN doubt_left > 0 AND jumped_to - jumped_from > {_LEAP_MIN} THEN now() - (jumped_to - jumped_from) END
      FROM clock_watch), now())"""
"""The time without a jump far ahead that is not trusted yet. A shorter one is more often a host that was off."""

_NOT_MOVING: Final = "account_id NOT IN (SELECT k.account_id FROM held_accounts AS k)"
_WAITS: Final = (
    ("leases", "until", "true"),
    ("describing", "leased_until", "true"),
    ("text_indexes", "leased_until", "true"),
    ("staged_bodies", "leased_until", "true"),
    ("staged_bodies", "due_at", "true"),
    ("waiting_texts", "due_at", "true"),
    ("stuck_items", "due_at", "true"),
    ("mailbox_events", "due_at", "true"),
    ("domain_usage", "valid_until", "true"),
    ("certificates", "retry_at", "true"),
    ("certificates", "ask_at", "true"),
    ("destinations", "paused_until", "true"),
    ("push_subscriptions", "next_at", _NOT_MOVING),
    ("outbox", "leased_until", "true"),
    # A user has chosen the time of a submission's first attempt.
    ("outbox", "next_at", "(submission_id IS NULL OR attempts > 0)"),
)
"""The columns with the end of a pause or a lease, each with the condition for its rows."""
_END_WAIT: Final = f"""
UPDATE {{0}} SET {{1}} = now() WHERE {{2}} AND isfinite({{1}}) AND {{1}} > now() + least({_PAUSE_MAX},
    (SELECT (jumped_from - jumped_to) / 2 FROM clock_watch
      WHERE jumped_to < jumped_from AND now() < jumped_to + interval '10 minutes'))
"""
"""Soon after a jump back, a much shorter distance than the longest pause tells that a time is from before it."""
_AGES: Final = (
    ("tombstones", "expunged_at"),
    ("burials", "expunged_at"),
    ("former_mailboxes", "deleted_at"),
    ("accounts", "deleted_at"),
    ("move_marks", "settled_at"),
    ("bodies", "condemned_at"),
    ("outbox", "tried_at"),
    ("outbox", "failed_at"),
)
"""The columns from which a grace period counts."""
_DATE_ANEW: Final = """
UPDATE {0} SET {1} = w.jumped_to FROM clock_watch AS w
 WHERE {1} BETWEEN w.behind_from - interval '10 minutes' AND w.jumped_from + interval '10 minutes'
"""
_WAS_BEHIND: Final = (
    "SELECT FROM clock_watch WHERE doubt_left > 0 AND jumped_to > jumped_from AND behind_from IS NOT NULL"
)


class PostgresClock(SqlStore):
    """`storage.interfaces.clock.DatabaseClock` on PostgreSQL."""

    _observed_at: float | None = None
    """The monotonic time of this process's last observation."""

    @returns_deferred
    async def read_state(self) -> ClockState:
        [(*state, _)] = await self._database.fetch(_READ, {"elapsed": 0.0})
        return make_value(ClockState, state)

    @returns_deferred
    async def observe(self) -> ClockState:
        now = self._database.pool.reactor.seconds()
        values = {"elapsed": 0.0 if self._observed_at is None else now - self._observed_at}
        [(*state, is_record_due)] = await self._database.fetch(_READ, values)
        if is_record_due:
            await self._database.change(_RECORD, values, mailboxes=())
        self._observed_at = now
        return make_value(ClockState, state)

    @returns_deferred
    async def end_doubt(self) -> None:
        await self.repair_times()
        await self._database.change("UPDATE clock_watch SET doubt_left = 0", mailboxes=())

    @returns_deferred
    async def repair_times(self) -> None:
        for wait in _WAITS:
            await self._database.change(_END_WAIT.format(*wait), mailboxes=())
        if await self._database.fetch(_WAS_BEHIND):
            for age in _AGES:
                await self._database.change(_DATE_ANEW.format(*age))
