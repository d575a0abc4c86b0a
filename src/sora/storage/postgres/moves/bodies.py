"""Copies the rows of bodies to another cell. A body is the same in both if it has the same dedup scope and hash."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, Protocol

import attrs

from sora.core.errors import Busy
from sora.storage.interfaces.model import BodyRef
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.statement import Parameters, format_integers
from sora.storage.postgres.rows import make_body_ref

GROUP_COUNT_MAX: Final = 128
GROUP_OCTETS_MAX: Final = 8_388_608

_DESCRIBE: Final = """
SELECT id, hash, size, object_key, stored, scope FROM bodies WHERE id = ANY (%(ids)s::bigint[]) ORDER BY id
"""
_MATCH: Final = """
SELECT u.id, b.id FROM unnest(%(ids)s::bigint[], %(scopes)s::text[], %(hashes)s::bytea[]) AS u (id, scope, hash)
 CROSS JOIN LATERAL (SELECT id FROM bodies WHERE scope = u.scope AND hash = u.hash OFFSET 0 {lock}) AS b
"""
# One statement, because a job may be moving the texts into a pack.
_READ: Final = """
SELECT (SELECT json_agg(b) FROM bodies AS b WHERE id = ANY (%(ids)s::bigint[]))::text,
       (SELECT json_agg(t) FROM body_texts AS t WHERE body_id = ANY (%(ids)s::bigint[]))::text
"""
_COLUMNS: Final = """
SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute
 WHERE attrelid = %(table)s::regclass AND attnum > 0 AND NOT attisdropped AND attname <> ALL (%(own)s::name[])
"""
# Texts in packs are not copied: the job makes them again from the bodies, and the attachments are read again.
_INSERT: Final = """
WITH given AS (
    SELECT * FROM unnest(%(ids)s::bigint[], %(keys)s::text[]) AS u (source_id, new_key)
), made AS (
    INSERT INTO bodies (object_key, stored, attachments, {body_columns})
    SELECT new_key, true, CASE WHEN attachments = 2 THEN 1 ELSE attachments END, {body_columns}
      FROM json_populate_recordset(NULL::bodies, %(bodies)s::json)
      JOIN given ON source_id = id ORDER BY scope, hash
        ON CONFLICT (scope, hash) DO NOTHING
    RETURNING id, object_key
), texts AS (
    INSERT INTO body_texts (body_id, {text_columns})
    SELECT made.id, {text_columns} FROM json_populate_recordset(NULL::body_texts, %(texts)s::json)
      JOIN given ON source_id = body_id JOIN made ON object_key = new_key
    RETURNING body_id
)
INSERT INTO waiting_texts (body_id) SELECT id FROM made EXCEPT SELECT body_id FROM texts
"""
_ANNOUNCE: Final = """
INSERT INTO discarded_objects (object_key, since)
SELECT unnest(%(objects)s::text[]), greatest(now(), %(until)s::timestamptz) + interval '1 day'
    ON CONFLICT (object_key) DO UPDATE SET since = excluded.since
"""
_LOCK_ANNOUNCED: Final = (
    "SELECT FROM discarded_objects WHERE object_key = ANY (%(objects)s::text[]) AND since > now() FOR UPDATE"
)
_KEEP_USED: Final = """
DELETE FROM discarded_objects AS d WHERE object_key = ANY (%(objects)s::text[])
   AND (has_packed_bodies(object_key) OR EXISTS (SELECT FROM bodies AS b WHERE b.object_key = d.object_key OFFSET 0))
"""
_PARDON: Final = "UPDATE bodies SET condemned_at = NULL WHERE id = ANY (%(ids)s::bigint[]) AND condemned_at IS NOT NULL"
_CONDEMN: Final = """
UPDATE bodies AS b SET condemned_at = now()
 WHERE b.id = ANY (%(ids)s::bigint[]) AND b.condemned_at IS NULL
   AND NOT EXISTS (SELECT FROM messages AS m WHERE m.body_id = b.id OFFSET 0)
   AND NOT EXISTS (SELECT FROM tombstones AS t WHERE t.body_id = b.id OFFSET 0)
   AND NOT EXISTS (SELECT FROM outbox AS o WHERE o.body_id = b.id OFFSET 0) AND NOT is_in_bulk_tombstone(b.id)
"""


@attrs.frozen
class SourceBody:
    """A body in the source cell."""

    ref: BodyRef
    scope: str


class ObjectCarrier(Protocol):
    """Copies octets from the source's storage into the target's object store."""

    async def copy_bodies(self, groups: Sequence[Sequence[SourceBody]]) -> tuple[dict[int, str], list[str]]:
        """Store groups of bodies as new objects. Returns the key of each body, and the keys of the objects."""

    async def copy_upload(self, key: str, new_key: str, expires_at: str) -> None:
        """Copy an object that is needed only for a while."""


@attrs.frozen
class CarriedBodies:
    """Bodies whose octets the target has."""

    bodies: Sequence[SourceBody]
    new_keys: Mapping[int, str]
    """The keys of those without a row in the target."""
    objects: Sequence[str]


def group_bodies(bodies: Sequence[SourceBody]) -> Iterator[list[SourceBody]]:
    """Yield bodies in groups that fit into memory and into one statement."""
    group: list[SourceBody] = []
    octets = 0
    for body in bodies:
        if group and (len(group) == GROUP_COUNT_MAX or octets + body.ref.size > GROUP_OCTETS_MAX):
            yield group
            group, octets = [], 0
        group.append(body)
        octets += body.ref.size
    if group:
        yield group


async def announce_objects(database: DatabaseClient, keys: Sequence[str], until: str | None = None) -> None:
    """List objects for deletion a day from now or from `until`, so that a killed command leaves nothing unknown."""
    await database.change(_ANNOUNCE, {"objects": list(keys), "until": until}, mailboxes=())


async def condemn_unused_bodies(transaction: DatabaseTransaction, ids: Collection[int]) -> None:
    """Hand those of the bodies to the collector that no row refers to any more."""
    if ids:
        await transaction.fetch(_CONDEMN, {"ids": format_integers(ids)})


def _make_match_values(bodies: Sequence[SourceBody]) -> Parameters:
    return {
        "ids": format_integers(body.ref.id for body in bodies),
        "scopes": [body.scope for body in bodies],
        "hashes": "{" + ",".join(f'"\\\\x{body.ref.hash.hex()}"' for body in bodies) + "}",
    }


class BodyRowCopier:
    """Gives the target the bodies that moved rows refer to."""

    def __init__(self, source: DatabaseClient, target: DatabaseClient, carrier: ObjectCarrier) -> None:
        self._source = source
        self._target = target
        self._carrier = carrier
        self._insert = ""

    async def carry_bodies(self, ids: Collection[int]) -> CarriedBodies:
        """Copy the octets of those bodies that the target lacks."""
        rows = await self._source.fetch(_DESCRIBE, {"ids": format_integers(ids)})
        if len(rows) < len(ids):
            raise Busy("the clean-up deleted a body while it was being copied")
        bodies = [SourceBody(make_body_ref(body), scope) for *body, scope in rows]
        present: dict[int, int] = dict(await self._target.fetch(_MATCH.format(lock=""), _make_match_values(bodies)))
        missing = [body for body in bodies if body.ref.id not in present]
        return CarriedBodies(bodies, *await self._carrier.copy_bodies(list(group_bodies(missing))))

    async def record_bodies(self, transaction: DatabaseTransaction, carried: CarriedBodies) -> dict[int, int]:
        """Write the missing rows, and return the target's id for each of the source. The caller must refer to all."""
        if carried.objects:
            objects = {"objects": list(carried.objects)}
            if len(await transaction.fetch(_LOCK_ANNOUNCED, objects)) < len(carried.objects):
                raise Busy("the clean-up deleted copied objects before they were recorded")
            for group in group_bodies([body for body in carried.bodies if body.ref.id in carried.new_keys]):
                await self._insert_bodies(transaction, {body.ref.id: carried.new_keys[body.ref.id] for body in group})
            await transaction.fetch(_KEEP_USED, objects)
        ids: dict[int, int] = dict(
            await transaction.fetch(_MATCH.format(lock="FOR KEY SHARE"), _make_match_values(carried.bodies))
        )
        if len(ids) < len(carried.bodies):
            raise Busy("the clean-up deleted a body while it was being copied")
        await transaction.fetch(_PARDON, {"ids": format_integers(ids.values())})
        return ids

    async def _insert_bodies(self, transaction: DatabaseTransaction, keys: Mapping[int, str]) -> None:
        if not self._insert:
            own = ["id", "object_key", "stored", "condemned_at", "attachments"]
            ((body_columns,),) = await transaction.fetch(_COLUMNS, {"table": "bodies", "own": own})
            ((text_columns,),) = await transaction.fetch(_COLUMNS, {"table": "body_texts", "own": ["body_id"]})
            self._insert = _INSERT.format(body_columns=body_columns, text_columns=text_columns)
        values = {"ids": format_integers(keys), "keys": list(keys.values())}
        ((bodies, texts),) = await self._source.fetch(_READ, values)
        await transaction.fetch(self._insert, {**values, "bodies": bodies, "texts": texts})
