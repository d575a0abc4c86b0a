"""The cell directory in PostgreSQL."""

# ruff: noqa: S608  the pieces are constants of this file

import json
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, NamedTuple

import attrs
import psycopg2

from sora.core.errors import AccountExists, DatabaseUnavailable, Impossible, NoSuchCell
from sora.core.ids import PermanentId
from sora.core.mailbox.quota import QuotaLimits
from sora.storage.interfaces.accounts import AccountLocation
from sora.storage.interfaces.cells import (
    ACCOUNT_ROUTE_PREFIX,
    DEFAULT_ROUTE,
    RESERVATION_TIME,
    CellAccount,
    CellConflicts,
    CellDomain,
    CellRow,
    DomainPlacement,
    DomainShare,
    MovePhase,
    MoveRow,
    RouteChanges,
)
from sora.storage.postgres.cells import account_register
from sora.storage.postgres.cells.directory_schema import is_directory_outdated, migrate_directory
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.statement import NamedRowStatement, Parameters
from sora.storage.postgres.rows import clean_text

_NOT_READY_TEXT: Final = "the cell directory is not ready: run `sora-admin cells init`"
_NOT_RECORDED_TEXT: Final = "the cell {} has not reported its accounts yet: try again, or run `sora-admin cells sync`"
_SCHEMA_ERRORS: Final = (
    psycopg2.errors.UndefinedTable,
    psycopg2.errors.UndefinedColumn,
    psycopg2.errors.UndefinedFunction,
)

_CELLS: Final = "SELECT name, number, is_open FROM cells ORDER BY number"
_ADD_CELL: Final = "INSERT INTO cells VALUES (%(name)s, %(number)s, %(is_open)s) ON CONFLICT DO NOTHING"
_ADD_DEFAULT_ROUTE: Final = """
INSERT INTO routes (name, cell) SELECT %(route)s, name FROM cells WHERE number = 0 ON CONFLICT (name) DO NOTHING
"""
_SET_OPEN: Final = "UPDATE cells SET is_open = %(is_open)s WHERE name = %(name)s"
_EMPTIEST: Final = """
SELECT name FROM cells WHERE is_open ORDER BY (SELECT count(*) FROM addresses WHERE cell = name), number LIMIT 1
"""
_MARK_READY: Final = "UPDATE directory_state SET is_ready = true"
_ROUTES: Final = """
SELECT r.name, r.cell FROM directory_state AS s LEFT JOIN routes AS r ON r.name = ANY (%(names)s::text[])
 WHERE s.is_ready
"""
_ROUTE_CHANGES: Final = """
SELECT s.identity::text, coalesce(r.version, (SELECT max(version) FROM routes), 0), r.name, r.cell
  FROM directory_state AS s
  LEFT JOIN (SELECT * FROM routes WHERE version > %(after)s ORDER BY version LIMIT %(limit)s) AS r ON true
 WHERE s.is_ready ORDER BY r.version
"""
_PLACEMENT: Final = """
SELECT d.cell, ARRAY(SELECT c.name FROM cells AS c
                      WHERE EXISTS (SELECT FROM addresses AS a WHERE a.domain = d.domain AND a.cell = c.name)
                      ORDER BY 1),
       d.is_served, d.is_customer,
       d.main_domain IS NOT NULL OR EXISTS (SELECT FROM domains WHERE main_domain = d.domain)
  FROM domains AS d WHERE d.domain = %(domain)s
"""
_RECORD_DOMAINS: Final = """
INSERT INTO domains AS d (domain, cell, main_domain, is_served, is_customer)
SELECT domain, %(cell)s, main_domain, is_served, is_customer FROM jsonb_to_recordset(%(reports)s::jsonb)
    AS g (domain text, main_domain text, is_served boolean, is_customer boolean, is_tied boolean)
 WHERE is_tied OR EXISTS (SELECT FROM domains WHERE domain = g.domain)
    ON CONFLICT (domain) DO UPDATE
   SET main_domain = excluded.main_domain, is_served = excluded.is_served, is_customer = excluded.is_customer
 WHERE d.cell = excluded.cell AND (d.main_domain, d.is_served, d.is_customer)
       IS DISTINCT FROM (excluded.main_domain, excluded.is_served, excluded.is_customer)
"""
_PLACE_ALIASES: Final = """
UPDATE domains SET cell = %(cell)s WHERE main_domain = ANY (%(domains)s::text[]);
SELECT update_routes(ARRAY(SELECT domain FROM domains WHERE main_domain = ANY (%(domains)s::text[])))
"""
_RESERVATION: Final = "SELECT cell FROM addresses WHERE address = %(address)s"
_LOCK: Final = "SELECT lock_routes()"
_UPDATE_ROUTES: Final = "SELECT update_routes(%(addresses)s::text[] || %(domains)s::text[])"
_ELSEWHERE: Final = """
SELECT address, cell FROM addresses WHERE address = ANY (%(addresses)s::text[]) AND cell <> %(cell)s ORDER BY address
"""
_INSERT_ADDRESSES: Final = """
WITH placed AS (
    INSERT INTO domains (domain, cell)
    SELECT DISTINCT split_part(a, '@', 2), %(cell)s FROM unnest(%(addresses)s::text[]) AS a ON CONFLICT DO NOTHING
)
INSERT INTO addresses (address, cell) SELECT DISTINCT a, %(cell)s FROM unnest(%(addresses)s::text[]) AS a
"""
_ASSIGN: Final = f"""
{_INSERT_ADDRESSES} ON CONFLICT (address) DO UPDATE SET cell = excluded.cell, permanent_id = NULL, reserved_at = now()
"""
_SET_HOMES: Final = """
INSERT INTO domains (domain, cell) SELECT DISTINCT d, %(cell)s FROM unnest(%(domains)s::text[]) AS d
    ON CONFLICT (domain) DO UPDATE SET cell = excluded.cell
"""
_RELEASE: Final = """
DELETE FROM addresses WHERE address = ANY (%(addresses)s::text[]) AND cell = %(cell)s
   AND reserved_at <= clock_timestamp()
       - make_interval(secs => CASE WHEN permanent_id IS NULL THEN %(unfinished)s ELSE %(checked)s END)
"""
_RECORD_MISSING: Final = """
UPDATE accounts SET is_missing = true WHERE permanent_id = ANY (%(ids)s::uuid[]) AND cell = %(cell)s
   AND expected_at <= clock_timestamp() - make_interval(secs => %(checked)s)
"""
_MARK_RECORDED: Final = "UPDATE cells SET is_recorded = true WHERE name = %(cell)s AND NOT is_recorded"
_UNRECORDED_CELLS: Final = "SELECT name FROM cells WHERE NOT is_recorded"
_ACCOUNT_IDS: Final = """
SELECT permanent_id::text FROM accounts WHERE cell = %(cell)s AND NOT is_missing AND permanent_id > %(after)s::uuid
 ORDER BY accounts.permanent_id LIMIT %(limit)s
"""
_LAST_REPORTS: Final = """
SELECT permanent_id::text, address, addresses, is_deleted, false, access FROM accounts
 WHERE permanent_id = ANY (%(ids)s::uuid[]) AND access IS NOT NULL
"""
_HAS_LOST_ARRIVALS: Final = f"""
SELECT FROM accounts AS x JOIN routes AS r ON r.name = '{ACCOUNT_ROUTE_PREFIX}' || x.permanent_id
 WHERE x.cell = %(cell)s AND x.is_missing AND NOT x.is_deleted LIMIT 1
"""
_LOCATION: Final = "x.permanent_id::text, x.address, x.cell, x.is_deleted, x.is_missing AND NOT x.is_deleted"
_LOCATE_ADDRESS: Final = f"""
SELECT a.cell, {_LOCATION} FROM addresses AS a LEFT JOIN accounts AS x USING (permanent_id)
 WHERE a.address = coalesce((SELECT split_part(%(address)s, '@', 1) || '@' || main_domain FROM domains
                              WHERE domain = split_part(%(address)s, '@', 2)), %(address)s)
"""
_LOCATE_ACCOUNTS: Final = f"SELECT {_LOCATION} FROM accounts AS x WHERE permanent_id = ANY (%(ids)s::uuid[])"
_ADDRESSES: Final = """
SELECT address FROM addresses WHERE cell = %(cell)s AND address > %(after)s ORDER BY address LIMIT %(limit)s
"""
_SET_LIMITS: Final = """
UPDATE domains SET has_quota = %(has_quota)s, storage_max = %(storage)s, messages_max = %(messages)s
 WHERE domain = %(domain)s
"""
_EXCHANGE_SHARES: Final = """
WITH given AS (
    SELECT * FROM jsonb_to_recordset(%(shares)s::jsonb)
               AS g (domain text, storage bigint, messages bigint, storage_max bigint, messages_max bigint)
), limited AS (
    UPDATE domains AS d SET has_quota = true, storage_max = g.storage_max, messages_max = g.messages_max
      FROM given AS g WHERE d.domain = g.domain AND d.has_quota IS NULL
), forgotten AS (
    DELETE FROM domain_shares WHERE cell = %(cell)s AND domain NOT IN (SELECT domain FROM given)
)
INSERT INTO domain_shares AS s SELECT domain, %(cell)s, storage, messages FROM given
    ON CONFLICT (domain, cell) DO UPDATE SET storage = excluded.storage, messages = excluded.messages
 WHERE (s.storage, s.messages) <> (excluded.storage, excluded.messages);

SELECT d.domain, coalesce(o.storage, 0)::bigint, coalesce(o.messages, 0)::bigint, d.has_quota, d.storage_max,
       d.messages_max
  FROM domains AS d
 CROSS JOIN LATERAL (SELECT sum(storage) AS storage, sum(messages) AS messages FROM domain_shares
                      WHERE domain = d.domain AND cell <> %(cell)s) AS o
 WHERE d.domain IN (SELECT domain FROM domain_shares WHERE cell = %(cell)s)
    OR (d.has_quota AND EXISTS (SELECT FROM addresses WHERE domain = d.domain AND cell = %(cell)s))
"""


class _MoveColumns(NamedTuple):
    """A row with `_MOVE_COLUMNS`."""

    id: int
    subject: str
    source: str
    target: str
    phase: str
    details: str
    started_at: datetime
    updated_at: datetime
    ended_at: datetime | None
    silence: float


_MOVE_COLUMNS: Final = (
    "id, subject, source, target, phase, details::text, started_at, updated_at, ended_at, "
    "extract(epoch FROM now() - updated_at)::float8 AS silence"
)
_BEGIN_MOVE: Final = f"""
INSERT INTO moves (subject, source, target, phase) VALUES (%(subject)s, %(source)s, %(target)s, %(phase)s)
    ON CONFLICT (subject) WHERE ended_at IS NULL DO UPDATE SET subject = excluded.subject RETURNING {_MOVE_COLUMNS}
"""
_UPDATE_MOVE: Final = """
UPDATE moves SET phase = %(phase)s, details = %(details)s::jsonb, updated_at = now(),
       ended_at = CASE WHEN %(has_ended)s THEN now() END
 WHERE id = %(id)s AND ended_at IS NULL RETURNING id
"""
_RENEW_MOVE: Final = "UPDATE moves SET updated_at = now() WHERE id = %(id)s AND ended_at IS NULL"
_END_SILENT_MOVE: Final = f"""
UPDATE moves SET phase = '{MovePhase.UNDONE}', ended_at = now()
 WHERE id = %(id)s AND ended_at IS NULL AND updated_at <= now() - make_interval(secs => %(seconds)s) RETURNING id
"""
_IS_SWITCHED: Final = f"SELECT phase IN ('{MovePhase.SETTLING}', '{MovePhase.DONE}') FROM moves WHERE id = %(id)s"
_MOVES: Final = NamedRowStatement(
    f"""
SELECT {_MOVE_COLUMNS} FROM moves
 WHERE subject = coalesce(%(subject)s, subject) AND (%(with_ended)s OR ended_at IS NULL) ORDER BY id DESC
""",
    row=_MoveColumns,
)


class PostgresCellDirectory:
    """`storage.interfaces.cells.CellDirectory` on PostgreSQL."""

    def __init__(self, database: DatabaseClient) -> None:
        self.database = database

    async def _run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a query, after adding the tables that it needs to the directory of an older program."""
        try:
            try:
                return await work()
            except _SCHEMA_ERRORS:
                if await is_directory_outdated(self.database):
                    await self.update_schema()
            return await work()
        except _SCHEMA_ERRORS:
            raise DatabaseUnavailable(_NOT_READY_TEXT) from None
        except DatabaseUnavailable as error:
            # The error must not be taken for that of a cell.
            raise DatabaseUnavailable(f"the cell directory is unavailable: {error}") from None

    async def _fetch(self, statement: str, values: Parameters | None = None) -> Rows:
        return await self._run(lambda: self.database.fetch(statement, values))

    async def _change(self, statement: str, values: Parameters | None = None) -> Rows:
        return await self._run(lambda: self.database.change(statement, values))

    async def _change_routes[T](
        self,
        change: Callable[[DatabaseTransaction, Parameters], Awaitable[T]],
        cell: str,
        addresses: Collection[str],
        domains: Collection[str] = (),
    ) -> T:
        """Run a change of addresses and domains, and update their routes in the same transaction."""
        values = {"cell": cell, "addresses": list(addresses), "domains": list(domains)}

        async def run_locked(transaction: DatabaseTransaction) -> T:
            await transaction.fetch(_LOCK)
            result = await change(transaction, values)
            await transaction.fetch(_UPDATE_ROUTES, values)
            return result

        return await self._run(lambda: self.database.transact(run_locked))

    async def update_schema(self) -> None:
        await migrate_directory(self.database)

    async def list_cells(self) -> list[CellRow]:
        return [CellRow(*row) for row in await self._fetch(_CELLS)]

    async def find_cell(self, name: str) -> CellRow:
        cells = {cell.name: cell for cell in await self.list_cells()}
        if name not in cells:
            raise NoSuchCell(f"there is no cell {name}; the cells are {', '.join(cells) or 'none'}")
        return cells[name]

    async def add_cell(self, cell: CellRow) -> None:
        async def insert(transaction: DatabaseTransaction, _: Parameters) -> None:
            await transaction.fetch(_ADD_CELL, {"name": cell.name, "number": cell.number, "is_open": cell.is_open})
            await transaction.fetch(_ADD_DEFAULT_ROUTE, {"route": DEFAULT_ROUTE})

        await self._change_routes(insert, cell.name, ())
        for other in await self.list_cells():
            if (other.name == cell.name) != (other.number == cell.number):
                raise Impossible(f"the directory has the cell {other.name} with the number {other.number} already")

    async def set_open(self, name: str, *, is_open: bool) -> None:
        await self.find_cell(name)
        await self._change(_SET_OPEN, {"name": name, "is_open": is_open})

    async def choose_open_cell(self) -> str | None:
        return next((name for (name,) in await self._fetch(_EMPTIEST)), None)

    async def mark_ready(self) -> None:
        await self._change(_MARK_READY)

    async def read_routes(self, names: Collection[str]) -> dict[str, str]:
        rows = await self._fetch(_ROUTES, {"names": [clean_text(name) for name in names]})
        if not rows:
            raise DatabaseUnavailable(_NOT_READY_TEXT)
        return {name: cell for name, cell in rows if cell is not None}

    async def read_route_changes(self, after: int, *, limit: int) -> RouteChanges:
        rows = await self._fetch(_ROUTE_CHANGES, {"after": after, "limit": limit})
        if not rows:
            raise DatabaseUnavailable(_NOT_READY_TEXT)
        return RouteChanges(rows[-1][0], rows[-1][1], [(name, cell) for _, _, name, cell in rows if name is not None])

    async def find_placement(self, domain: str) -> DomainPlacement | None:
        rows = await self._fetch(_PLACEMENT, {"domain": clean_text(domain)})
        return next((DomainPlacement(domain, home, tuple(cells), *facts) for home, cells, *facts in rows), None)

    async def record_domains(self, cell: str, domains: Sequence[CellDomain]) -> None:
        values = {"cell": cell, "reports": json.dumps([attrs.asdict(domain) for domain in domains])}
        names = [one.domain for one in domains]
        await self._change_routes(lambda transaction, _: transaction.fetch(_RECORD_DOMAINS, values), cell, (), names)

    async def find_reservation(self, address: str) -> str | None:
        return next((cell for (cell,) in await self._fetch(_RESERVATION, {"address": clean_text(address)})), None)

    async def reserve_addresses(self, cell: str, addresses: Collection[str]) -> None:
        async def reserve(transaction: DatabaseTransaction, values: Parameters) -> Rows:
            taken = await transaction.fetch(_ELSEWHERE, values)
            return taken or await transaction.fetch(_ASSIGN, values)

        if taken := await self._change_routes(reserve, cell, addresses):
            raise AccountExists(f"{taken[0][0]} is taken in the cell {taken[0][1]}")

    async def release_addresses(self, cell: str, addresses: Collection[str], *, checked: float | None = None) -> None:
        ages = {"checked": checked or 0.0, "unfinished": 0.0 if checked is None else RESERVATION_TIME}
        await self._change_routes(
            lambda transaction, values: transaction.fetch(_RELEASE, {**values, **ages}), cell, addresses
        )

    async def list_addresses(self, cell: str, *, after: str, limit: int) -> list[str]:
        return [row[0] for row in await self._fetch(_ADDRESSES, {"cell": cell, "after": after, "limit": limit})]

    async def claim_account(self, cell: str, permanent_id: PermanentId, address: str) -> None:
        if refusal := await self._change_routes(
            lambda transaction, _: account_register.claim_account(transaction, cell, permanent_id, address), cell, ()
        ):
            raise refusal

    async def record_accounts(
        self, cell: str, accounts: Sequence[CellAccount], *, is_compared: bool = False
    ) -> CellConflicts:
        addresses = [address for account in accounts for address in account.addresses]
        return await self._change_routes(
            lambda transaction, _: account_register.record_accounts(
                transaction, cell, accounts, is_compared=is_compared
            ),
            cell,
            addresses,
        )

    async def record_missing(self, cell: str, ids: Collection[PermanentId], *, checked: float) -> None:
        await self._change(_RECORD_MISSING, {"cell": cell, "ids": list(ids), "checked": checked})

    async def mark_recorded(self, cell: str) -> None:
        await self._change(_MARK_RECORDED, {"cell": cell})

    async def list_account_ids(self, cell: str, *, after: PermanentId, limit: int) -> list[PermanentId]:
        return [row[0] for row in await self._fetch(_ACCOUNT_IDS, {"cell": cell, "after": after, "limit": limit})]

    async def read_last_reports(self, ids: Collection[PermanentId]) -> dict[PermanentId, CellAccount]:
        return {row[0]: CellAccount(*row) for row in await self._fetch(_LAST_REPORTS, {"ids": list(ids)})}

    async def has_lost_arrivals(self, cell: str) -> bool:
        return bool(await self._fetch(_HAS_LOST_ARRIVALS, {"cell": cell}))

    async def locate_address(self, address: str) -> AccountLocation | None:
        for cell, *location in await self._fetch(_LOCATE_ADDRESS, {"address": clean_text(address)}):
            if location[0] is None:
                raise DatabaseUnavailable(_NOT_RECORDED_TEXT.format(cell))
            return AccountLocation(*location)
        return None

    async def locate_accounts(self, ids: Collection[PermanentId]) -> dict[PermanentId, AccountLocation]:
        unrecorded = await self._fetch(_UNRECORDED_CELLS)
        found = {row[0]: AccountLocation(*row) for row in await self._fetch(_LOCATE_ACCOUNTS, {"ids": list(ids)})}
        if unrecorded and found.keys() != set(ids):
            raise DatabaseUnavailable(_NOT_RECORDED_TEXT.format(unrecorded[0][0]))
        return found

    async def place(
        self, cell: str, *, accounts: Sequence[CellAccount] = (), domains: Collection[str] = (), move: int | None = None
    ) -> None:
        async def assign(transaction: DatabaseTransaction, values: Parameters) -> None:
            # The accounts may have been renamed or moved again since another process has placed them.
            if move is not None and any(row[0] for row in await transaction.fetch(_IS_SWITCHED, {"id": move})):
                return
            await transaction.fetch(f"{_SET_HOMES}; {_ASSIGN}; {_PLACE_ALIASES}", values)
            await account_register.place_accounts(transaction, cell, accounts)

        await self.find_cell(cell)
        await self._change_routes(assign, cell, [name for account in accounts for name in account.addresses], domains)

    async def set_domain_limits(self, domain: str, limits: QuotaLimits | None) -> None:
        given = limits or QuotaLimits()
        values = {"storage": given.storage, "messages": given.messages}
        await self._change(_SET_LIMITS, {"domain": domain, "has_quota": limits is not None, **values})

    async def exchange_shares(self, cell: str, shares: Sequence[DomainShare]) -> list[DomainShare]:
        rows = await self._change(_EXCHANGE_SHARES, {"cell": cell, "shares": format_shares(shares)})
        return [
            DomainShare(
                domain,
                storage,
                messages,
                QuotaLimits(storage=storage_max, messages=messages_max) if has_quota else None,
            )
            for domain, storage, messages, has_quota, storage_max, messages_max in rows
        ]

    async def begin_move(self, subject: str, source: str, target: str, phase: str) -> MoveRow:
        values = {"subject": subject, "source": source, "target": target, "phase": str(phase)}
        [row] = await self._change(_BEGIN_MOVE, values)
        return _make_move(_MoveColumns(*row))

    async def update_move(self, id: int, phase: str, details: Mapping[str, Any], *, has_ended: bool = False) -> bool:
        values = {"id": id, "phase": str(phase), "details": json.dumps(dict(details)), "has_ended": has_ended}
        return bool(await self._change(_UPDATE_MOVE, values))

    async def renew_move(self, id: int) -> None:
        await self._change(_RENEW_MOVE, {"id": id})

    async def end_silent_move(self, id: int, seconds: float) -> bool:
        return bool(await self._change(_END_SILENT_MOVE, {"id": id, "seconds": seconds}))

    async def list_moves(self, *, subject: str | None = None, with_ended: bool = False) -> list[MoveRow]:
        rows = await self._fetch(_MOVES.text, {"subject": subject, "with_ended": with_ended})
        return [_make_move(row) for row in _MOVES.name_rows(rows)]


def format_shares(shares: Sequence[DomainShare]) -> str:
    """Return shares of domains as JSON records for a statement."""
    return json.dumps(
        [
            {
                "domain": share.domain,
                "storage": share.storage,
                "messages": share.messages,
                "has_quota": share.limits is not None,
                "storage_max": share.limits and share.limits.storage,
                "messages_max": share.limits and share.limits.messages,
            }
            for share in shares
        ]
    )


def _make_move(row: _MoveColumns) -> MoveRow:
    return MoveRow(**row._asdict() | {"details": json.loads(row.details)})
