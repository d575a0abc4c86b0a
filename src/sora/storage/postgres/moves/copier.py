"""Makes the rows of some accounts in the target equal to those in the source, page by page.

A page is what one owner has in one table, or a part of that. Its stamp is the number of its rows and a checksum of the
transactions that wrote them. A page is copied unless both stamps are those from its last comparison, so the same code
does the first copy, the later rounds, the continuation after a kill, and the return to a cell with old rows.
"""

# ruff: noqa: S608  the pieces are declarations and names of columns

import json
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from sora import aio
from sora.core.errors import Busy, Corrupt
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.statement import Parameters, format_integers
from sora.storage.postgres.moves.bodies import BodyRowCopier, ObjectCarrier, condemn_unused_bodies
from sora.storage.postgres.moves.marks import MOVED_DOMAINS, TargetMarks
from sora.storage.postgres.schema.moved_tables import MOVED_TABLES, MovedTable, RowOwner

CHUNK_ROWS: Final = 1_024
"""Pages are copied in one transaction until they have this many rows."""
_WIDE_CHUNK_ROWS: Final = 8
"""The same for tables whose rows can have megabytes."""
_OWNERS_MAX: Final = 1_000

Page = tuple[Any, int]
"""An owner and a number."""
Stamp = tuple[int, int]
Row = dict[str, Any]
_EMPTY: Final[Stamp] = (0, 0)

_MAILBOXES: Final = "SELECT list_owned_mailboxes(%(accounts)s::bigint[])"
_DOMAINS: Final = f"SELECT {MOVED_DOMAINS}"
_LAYOUT: Final = """
SELECT ARRAY(SELECT attname::text FROM pg_attribute
              WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = '' ORDER BY attnum),
       ARRAY(SELECT a.attname::text FROM pg_index AS i JOIN pg_attribute AS a ON a.attnum = ANY (i.indkey)
              WHERE i.indrelid = c.oid AND a.attrelid = c.oid AND i.indisprimary
                AND EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid))
  FROM pg_class AS c WHERE c.oid = %(table)s::regclass
"""
_STAMPS: Final = """
SELECT {column}, {page}, count(*), sum(hashtext(t.xmin::text)) FROM {name} AS t {join}
 WHERE {column} = ANY (%(owners)s::{type}[]) AND {condition} GROUP BY 1, 2
"""
_ROWS: Final = """
SELECT p.owner, p.page, r.* FROM unnest(%(owners)s::{type}[], %(pages)s::bigint[]) AS p (owner, page)
 CROSS JOIN LATERAL (SELECT hashtext(t.xmin::text), t.ctid::text, row_to_json(t)::text FROM {name} AS t {join}
                      WHERE {column} = p.owner AND {within} AND {condition} OFFSET 0) AS r
"""
_AT_PLACES: Final = "WHERE ctid = ANY (%(places)s::text[]::tid[])"
_UPDATE_MEMBER_ADDRESSES: Final = """
UPDATE forwards AS f SET addresses = ARRAY(
       SELECT CASE WHEN f.members[n] = 0 THEN f.addresses[n] ELSE target ->> 0 END
         FROM json_array_elements(expand_targets(f.addresses, f.members, f.member_ids, false))
              WITH ORDINALITY AS t (target, n) ORDER BY n)
 WHERE (f.account_id = ANY (%(accounts)s::bigint[]) OR f.members && %(accounts)s::bigint[])
   AND f.account_id NOT IN (SELECT account_id FROM held_accounts)
"""


async def update_member_addresses(database: DatabaseClient, accounts: Collection[int]) -> None:
    """Write the present addresses of members into the forwards that some accounts have, or are members of.

    These addresses are shown while the member is in another cell. Mail follows its permanent id.
    """
    await database.change(_UPDATE_MEMBER_ADDRESSES, {"accounts": format_integers(accounts)})


def _format_query(text: str, table: MovedTable) -> str:
    page, within = "0::bigint", "true"
    if table.page is not None:
        column, bits = table.page
        page = f"t.{column} >> {bits}"
        within = f"t.{column} BETWEEN (p.page << {bits}) AND ((p.page << {bits}) | {2**bits - 1})"
    owner_type = "text" if table.owner is RowOwner.DOMAIN else "bigint"
    return text.format(**{**attrs.asdict(table, recurse=False), "page": page}, within=within, type=owner_type)


def _compute_stamps(rows: Rows) -> dict[Page, Stamp]:
    """Return the stamps of the pages that `_ROWS` has read, as `_STAMPS` would have at the same moment."""
    stamps: dict[Page, Stamp] = {}
    for owner, page, checksum, _, _ in rows:
        count, total = stamps.get((owner, page), _EMPTY)
        stamps[owner, page] = count + 1, total + checksum
    return stamps


def _list_bodies(table: MovedTable, rows: Iterable[Row]) -> set[int]:
    values = [row[table.body_column] for row in rows] if table.body_column else []
    return {body for value in values for body in (value if isinstance(value, list) else [value]) if body is not None}


def _translate_bodies(value: int | list[int] | None, ids: Mapping[int, int]) -> int | list[int] | None:
    return [ids[body] for body in value] if isinstance(value, list) else None if value is None else ids[value]


def _group_pages(sizes: Mapping[Page, int], rows_max: int) -> Iterator[list[Page]]:
    chunk: list[Page] = []
    rows = 0
    for page in sorted(sizes):
        if chunk and rows + sizes[page] > rows_max:
            yield chunk
            chunk, rows = [], 0
        chunk.append(page)
        rows += sizes[page]
    if chunk:
        yield chunk


@attrs.define
class _TableState:
    """The columns of a table, and which of its pages are equal in both cells."""

    table: MovedTable
    columns: list[str]
    key: list[str]
    """The primary key if other tables refer to it. Then rows are updated; otherwise they are replaced."""
    stamps: dict[Page, tuple[Stamp, Stamp]] = attrs.Factory(dict)
    versions: dict[Any, str] = attrs.Factory(dict)

    def parse_row(self, text: str) -> Row:
        """Return the copied columns of a row."""
        row = json.loads(text)
        return {column: row[column] for column in self.columns if column not in self.table.own_columns}

    def identify_row(self, row: Row) -> str:
        """Return what a row has in common with its counterpart in the other cell."""
        return repr([row[column] for column in self.key] if self.key else list(row.values()))

    async def write_rows(self, transaction: DatabaseTransaction, wanted: dict[str, Row], present: Rows) -> list[Row]:
        """Turn the present rows into the wanted ones, and return those that were deleted or overwritten."""
        table, outdated, unchanged = self.table, [], set()
        gone: list[str] = []
        changed: dict[str, str] = {}
        for *_, place, text in present:
            row = self.parse_row(text)
            identity = self.identify_row(row)
            if wanted.get(identity) == row:
                unchanged.add(identity)
                continue
            outdated.append(row)
            if identity in wanted:
                changed[identity] = place
            else:
                gone.append(place)
        names = ", ".join(f'"{column}"' for column in self.columns)
        values = ", ".join(table.own_columns.get(column, f'r."{column}"') for column in self.columns)
        given = f"json_populate_recordset(NULL::{table.name}, %(rows)s::json) AS r"
        if gone:
            await transaction.fetch(f"DELETE FROM {table.name} {_AT_PLACES}", {"places": gone})
        if changed:
            if table.vacate:
                vacate = f"UPDATE {table.name} SET {table.vacate} {_AT_PLACES}"
                await transaction.fetch(vacate, {"places": list(changed.values())})
            is_same = " AND ".join(f't."{column}" = r."{column}"' for column in self.key)
            update = f"UPDATE {table.name} AS t SET ({names}) = ROW({values}) FROM {given} WHERE {is_same}"
            await transaction.fetch(update, {"rows": json.dumps([wanted[identity] for identity in changed])})
        if new := [row for identity, row in wanted.items() if identity not in unchanged and identity not in changed]:
            insert = f"INSERT INTO {table.name} ({names}) SELECT {values} FROM {given}"
            await transaction.fetch(insert, {"rows": json.dumps(new)})
        return outdated


class RowCopier:
    """Copies the rows of `MOVED_TABLES` in rounds. Methods raise the errors of both databases and object stores."""

    def __init__(self, source: DatabaseClient, target: TargetMarks, carrier: ObjectCarrier, *, cell: int) -> None:
        """`cell` is the number of the target."""
        self._source = source
        self._target = target
        self._carrier = carrier
        self._bodies = BodyRowCopier(source, target.database, carrier)
        self._cell = cell
        self._tables: dict[MovedTable, _TableState] = {}
        self._accounts = ""
        self._unequal_pages = 0

    async def copy_round(
        self,
        accounts: Collection[int],
        domain: str | None,
        *,
        is_paused: bool,
        on_step: Callable[[str, int], Awaitable[None]],
    ) -> bool:
        """Copy what differs, and return whether everything was equal already.

        `on_step` gets the name of a table and the number of rows just compared.
        """
        self._accounts, self._unequal_pages = format_integers(accounts), 0
        here, there = [set(rows[0][0]) for rows in await self._fetch_both(_MAILBOXES, {"accounts": self._accounts})]
        tables = [table for table in MOVED_TABLES if is_paused or not table.is_exclusive]
        # Messages have no foreign key, so those of a vanished mailbox must go while its row still names them.
        for table in reversed(tables):
            if table.owner is RowOwner.MAILBOX:
                await self._copy_table(table, sorted(there - here), on_step)
        owners: dict[RowOwner, list[Any]] = {
            RowOwner.ACCOUNT: sorted(accounts),
            RowOwner.MAILBOX: sorted(here),
            RowOwner.DOMAIN: [] if domain is None else (await self._source.fetch(_DOMAINS, {"domain": domain}))[0][0],
        }
        for table in tables:
            if table.owner is RowOwner.MAILBOX and table.body_column:
                # A mailbox that the source has just dropped has no row in the target either.
                ((known,),) = await self._target.database.fetch(_MAILBOXES, {"accounts": self._accounts})
                await self._copy_table(table, sorted(here & set(known)), on_step)
            else:
                await self._copy_table(table, owners[table.owner], on_step)
        return self._unequal_pages == 0

    async def _fetch_both(self, statement: str, values: Parameters) -> list[Rows]:
        databases = self._source, self._target.database
        return await aio.gather([aio.start(database.fetch(statement, values)) for database in databases])

    async def _copy_table(
        self, table: MovedTable, owners: Sequence[Any], on_step: Callable[[str, int], Awaitable[None]]
    ) -> None:
        if owners and table not in self._tables:
            ((columns, key),) = await self._source.fetch(_LAYOUT, {"table": table.name})
            self._tables[table] = _TableState(table, columns, key)
        for start in range(0, len(owners), _OWNERS_MAX):
            state, some = self._tables[table], list(owners[start : start + _OWNERS_MAX])
            versions: dict[Any, str] = (
                dict(await self._source.fetch(table.version, {"owners": some})) if table.version else {}
            )
            some = [owner for owner in some if owner not in versions or versions[owner] != state.versions.get(owner)]
            sizes = await self._find_changed_pages(state, some) if some else {}
            self._unequal_pages += len(sizes)
            for pages in _group_pages(sizes, _WIDE_CHUNK_ROWS if table.has_large_rows else CHUNK_ROWS):
                try:
                    await self._copy_pages(state, pages)
                except Busy:
                    # A row refers to one that is newer than this round, or was locked. The next round copies it.
                    versions = {}
                else:
                    await on_step(table.name, sum(sizes[page] for page in pages))
            state.versions.update({**dict.fromkeys(some, ""), **versions} if table.version else {})
            await on_step(table.name, 0)

    async def _find_changed_pages(self, state: _TableState, owners: Sequence[Any]) -> dict[Page, int]:
        """Return the pages that may differ, with their numbers of rows."""
        answers = await self._fetch_both(
            _format_query(_STAMPS, state.table), {"owners": list(owners), "accounts": self._accounts}
        )
        here, there = [{(owner, page): (count, total) for owner, page, count, total in rows} for rows in answers]
        pairs = {page: (here.get(page, _EMPTY), there.get(page, _EMPTY)) for page in here.keys() | there.keys()}
        return {page: max(pair)[0] for page, pair in pairs.items() if state.stamps.get(page) != pair}

    async def _copy_pages(self, state: _TableState, pages: Sequence[Page]) -> None:
        table = state.table
        query = _format_query(_ROWS, table)
        owners, numbers = zip(*pages, strict=True)
        values = {"owners": list(owners), "pages": list(numbers), "accounts": self._accounts}
        originals = await self._source.fetch(query, values)
        rows = [state.parse_row(row[-1]) for row in originals]
        if table.object_column:
            await self._copy_uploads(state, rows, await self._target.database.fetch(query, values))
        body_ids = _list_bodies(table, rows)
        carried = await self._bodies.carry_bodies(body_ids) if body_ids else None

        async def write_and_verify(transaction: DatabaseTransaction) -> Rows:
            translated = rows
            if carried is not None:
                ids = await self._bodies.record_bodies(transaction, carried)
                translated = [
                    {**row, table.body_column: _translate_bodies(row[table.body_column], ids)} for row in rows
                ]
            wanted = {state.identify_row(row): row for row in translated}
            outdated = await state.write_rows(transaction, wanted, await transaction.fetch(query, values))
            await condemn_unused_bodies(transaction, _list_bodies(table, outdated) - _list_bodies(table, translated))
            copies = await transaction.fetch(query, values)
            written = [state.parse_row(row[-1]) for row in copies]
            if len(written) != len(rows) or any(wanted.get(state.identify_row(row)) != row for row in written):
                raise Corrupt(f"the copied rows of {table.name} differ from those in the source")
            return copies

        here, there = _compute_stamps(originals), _compute_stamps(await self._target.transact(write_and_verify))
        state.stamps.update({page: (here.get(page, _EMPTY), there.get(page, _EMPTY)) for page in pages})

    async def _copy_uploads(self, state: _TableState, rows: Sequence[Row], present: Rows) -> None:
        """Copy the objects that rows name, and give the rows the keys of the copies."""
        column = state.table.object_column
        copied = {state.parse_row(row[-1])[column] for row in present}
        for row in rows:
            if (key := row[column]) is not None:
                row[column] = f"{key.partition('.cell')[0]}.cell{self._cell}"
                if row[column] not in copied:
                    await self._carrier.copy_upload(key, row[column], row["expires_at"])
