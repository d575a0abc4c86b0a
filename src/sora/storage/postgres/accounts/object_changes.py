"""The log of changes of objects that change seldom, in PostgreSQL. Triggers write it (`functions/objects.sql`)."""

from collections.abc import Mapping
from typing import Final

from twisted.internet.defer import Deferred, succeed

from sora.aio import returns_deferred
from sora.core.ids import AccountId
from sora.core.processes.events import get_objects_feed_id
from sora.core.toolkit.object_size import measure_objects
from sora.storage.interfaces.object_changes import ObjectChanges
from sora.storage.postgres.answer_cache import AnswerCache
from sora.storage.postgres.audit_trail import PostgresAuditTrail
from sora.storage.postgres.connection.database_client import DatabaseClient
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.sql_store import SqlStore, StoragePolicy

_CACHE_OCTETS_MAX: Final = 8_388_608
_STATES: Final = SqlStatement("SELECT type, state FROM object_states WHERE account_id = %(account)s")
# An object that was created and deleted since is of no interest.
_LIST: Final = SqlStatement("""
SELECT s.state, %(since)s < s.forgotten OR s.lost_states @> %(since)s::bigint,
       c.id, c.changed, c.gone_at IS NOT NULL, c.created > %(since)s
  FROM (SELECT) AS one
  LEFT JOIN object_states AS s ON s.account_id = %(account)s AND s.type = %(type)s
  LEFT JOIN LATERAL (
       SELECT id, changed, gone_at, created FROM object_changes
        WHERE account_id = %(account)s AND type = %(type)s AND changed > %(since)s
          AND (gone_at IS NULL OR created <= %(since)s)
        ORDER BY changed LIMIT %(limit)s) AS c ON true
 ORDER BY c.changed
""")


class PostgresObjectChanges(SqlStore):
    """`storage.interfaces.object_changes.ObjectChangeLog` on PostgreSQL."""

    def __init__(self, database: DatabaseClient, policy: StoragePolicy, trail: PostgresAuditTrail) -> None:
        super().__init__(database, policy, trail)
        self._cached_states: AnswerCache[AccountId, Mapping[str, int]] = AnswerCache(
            database, _CACHE_OCTETS_MAX, measure_objects
        )

    def read_states(self, account: AccountId) -> Deferred[Mapping[str, int]]:
        cached = self._cached_states.get(account)
        return self._fetch_states(account) if cached is None else succeed(cached)

    @returns_deferred
    async def _fetch_states(self, account: AccountId) -> Mapping[str, int]:
        before = self._cached_states.mark_scope(account)
        states: dict[str, int] = dict(await self._database.fetch(_STATES, {"account": account}))
        self._cached_states.store(account, ((get_objects_feed_id(account), 0),), before, states)
        return states

    @returns_deferred
    async def list_changes(
        self, account: AccountId, object_type: str, since: int, *, count_max: int | None = None
    ) -> ObjectChanges | None:
        limit = None if count_max is None else count_max + 1
        parameters = {"account": account, "type": object_type, "since": since, "limit": limit}
        rows = await self._database.fetch(_LIST, parameters)
        state, is_forgotten_or_lost = rows[0][0] or 0, rows[0][1]
        if is_forgotten_or_lost or not 0 <= since <= state:
            return None
        changes = [row[2:] for row in rows if row[2] is not None]
        reported = changes[:count_max]
        has_more = len(reported) < len(changes)
        return ObjectChanges(
            created=[id for id, _, is_gone, is_new in reported if is_new and not is_gone],
            updated=[id for id, _, is_gone, is_new in reported if not is_new and not is_gone],
            destroyed=[id for id, _, is_gone, _ in reported if is_gone],
            state=reported[-1][1] if has_more else state,
            has_more=has_more,
        )

    @returns_deferred
    async def wait_for_standby(self, *, is_for_flags: bool) -> None:
        if self._policy.flags_wait_for_disk or not is_for_flags:
            await self._database.wait_for_standby()
