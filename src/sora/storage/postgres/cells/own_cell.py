"""Reads a cell's description from its database: its name and number, its addresses, and its size."""

import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

import psycopg2

from sora.aio import Reactor
from sora.core.errors import Impossible
from sora.core.ids import ID_RANGE_BITS, PermanentId
from sora.core.mailbox.quota import QuotaLimits
from sora.core.toolkit.value import value
from sora.storage.interfaces.accounts import LoginAccount
from sora.storage.interfaces.cells import CellAccount, CellConflicts, CellDirectory, CellRow, DomainShare
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.interfaces.single_sign_on import ProviderLink
from sora.storage.postgres.cells.directory import format_shares
from sora.storage.postgres.cells.router import CellRouter
from sora.storage.postgres.connection.database_client import DatabaseClient, DatabaseTransaction
from sora.storage.postgres.connection.failures import translate_error
from sora.storage.postgres.connection.opening import ConnectionOpener
from sora.storage.postgres.connection.own_schema import IS_OWN_SEQUENCE
from sora.storage.postgres.connection.settings import DatabaseSettings
from sora.storage.postgres.connection.statement import format_integers
from sora.storage.postgres.maintenance.journal import IS_CHECKED, IS_WAITING
from sora.storage.postgres.rows import clean_text

PAGE_SIZE: Final = 500
ACTIVE_ACCESS: Final = "active"
TEAM_ACCESS: Final = "team"
PASSWORD_ACCESS: Final = "password "  # noqa: S105  the id of its row follows
"""This and the two before are in `CellAccount.access`."""
_BEFORE_ALL_IDS: Final = PermanentId("00000000-0000-0000-0000-000000000000")

_IDENTITY: Final = "SELECT name, number FROM own_cell"
_SET_IDENTITY: Final = "INSERT INTO own_cell (name, number) VALUES (%(name)s, %(number)s)"
_IS_NOT_LOADED: Final = "SELECT FROM cell_comparison WHERE is_compared AND written_by = xmin::text"
_IS_COMPARED: Final = f"{_IS_NOT_LOADED} AND epoch = current_epoch() AND {IS_CHECKED} IS NOT FALSE"
_MAY_HAVE_OLD_ADDRESSES: Final = f"SELECT {IS_WAITING} OR {IS_CHECKED} IS NOT TRUE AND NOT EXISTS ({_IS_COMPARED})"
_MARK_COMPARED: Final = "SELECT note_restore(); SELECT record_comparison(true)"
_OBJECT_STORE: Final = "SELECT objects FROM own_cell"
_SET_OBJECT_STORE: Final = "UPDATE own_cell SET objects = %(name)s"
_IS_USED: Final = """
LOCK accounts IN SHARE MODE;
SELECT EXISTS (SELECT FROM accounts WHERE id > 0) OR EXISTS (SELECT FROM bodies)
"""
# All sequences without a maximum of their own make ids, including those that later deltas add.
_RAISE_SEQUENCES: Final = f"""
SELECT pg_advisory_xact_lock(1667591276);
SELECT setval(format('%I.%I', s.schemaname, s.sequencename), c.number::bigint << {ID_RANGE_BITS})
  FROM own_cell AS c, pg_sequences AS s
 WHERE {IS_OWN_SEQUENCE} AND s.max_value = 9223372036854775807
   AND coalesce(s.last_value, 0) < c.number::bigint << {ID_RANGE_BITS}
"""  # noqa: S608  the pieces are constants
# `catalogue` is the name of the database. Each cell gets its own, because backups are told apart by it.
_KEYS: Final = """
SELECT name, encode(CASE name WHEN 'catalogue' THEN uuid_send(gen_random_uuid()) ELSE value END, 'hex') FROM keys
 WHERE NOT starts_with(name, 'catalogue ')
"""
_SET_KEY: Final = """
INSERT INTO keys (name, value) VALUES (%(name)s, decode(%(value)s, 'hex'))
    ON CONFLICT (name) DO UPDATE SET value = excluded.value
"""
# What opens the account `x`. A new password is a new row. Recovery codes are replaced together.
ACCESS_NAMES: Final = f"""
SELECT CASE x.kind WHEN 'team' THEN '{TEAM_ACCESS}' ELSE '{ACTIVE_ACCESS}' END WHERE x.status = 'active'
 UNION SELECT '{PASSWORD_ACCESS}' || id FROM secrets WHERE account_id = x.id
 UNION SELECT 'no second factor' WHERE NOT EXISTS (SELECT FROM second_factors WHERE account_id = x.id)
 UNION SELECT kind || ' ' || extract(epoch FROM created_at) FROM second_factors WHERE account_id = x.id
 UNION SELECT 'provider ' || md5(concat_ws(' ', purpose, issuer, subject)) FROM provider_links WHERE account_id = x.id
 UNION SELECT 'administers ' || unnest(coalesce(domains, ARRAY['*'])) FROM administrators WHERE account_id = x.id
"""  # noqa: S608  the pieces are constants
# Each cell of a domain has an owner of the domain's mailboxes, so its name is reserved for none of them.
_ACCOUNTS: Final = f"""
SELECT x.permanent_id::text, p.address,
       ARRAY(SELECT address FROM addresses WHERE account_id = x.id AND NOT starts_with(address, %(owner)s) ORDER BY 1),
       x.status = 'deleted', x.id >> {ID_RANGE_BITS} <> (SELECT number FROM own_cell), ARRAY({ACCESS_NAMES} ORDER BY 1)
  FROM accounts AS x JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
"""  # noqa: S608  the piece is a constant
_IS_SERVED: Final = "NOT EXISTS (SELECT FROM absent_accounts WHERE account_id = x.id)"
_ACCOUNT_PAGE: Final = f"""
{_ACCOUNTS} WHERE x.permanent_id > %(after)s::uuid AND {_IS_SERVED} ORDER BY x.permanent_id LIMIT %(limit)s
"""
_SERVED_IDS: Final = f"""
SELECT permanent_id::text FROM accounts AS x WHERE permanent_id = ANY (%(ids)s::uuid[]) AND {_IS_SERVED}
"""  # noqa: S608  the piece is a constant
_SUSPEND: Final = f"""
UPDATE accounts AS x SET status = CASE status WHEN 'active' THEN 'suspended' ELSE status END,
       deleted_at = CASE status WHEN 'deleted' THEN now() END
 WHERE permanent_id = %(id)s::uuid AND {_IS_SERVED};
SELECT mark_given_up(x.id, address, NULL) FROM accounts AS x, unnest(%(given_up)s::text[]) AS address
 WHERE permanent_id = %(id)s::uuid AND {_IS_SERVED}
"""  # noqa: S608  the piece is a constant
_HAS_LEFT: Final = """
SELECT FROM accounts JOIN move_marks ON account_id = id WHERE permanent_id = %(id)s::uuid AND state = 'left'
"""
_ACCOUNTS_BY_ID: Final = f"{_ACCOUNTS} WHERE x.id = ANY (%(accounts)s::bigint[])"
_SERVED_BY_ID: Final = f"{_ACCOUNTS_BY_ID} AND {_IS_SERVED}"
_ACCOUNTS_BY_ADDRESS: Final = f"""
{_ACCOUNTS} WHERE x.id IN (SELECT account_id FROM addresses WHERE address = ANY (%(addresses)s::text[]))
   AND {_IS_SERVED}
"""  # noqa: S608  the pieces are constants
# The rows of a move that is not finished still count.
_COUNTS: Final = """
NOT EXISTS (SELECT FROM move_marks AS k WHERE k.account_id = {} AND (k.settled_at IS NOT NULL OR k.state = 'discarded'))
"""
_ABSENT_ADDRESSES: Final = f"""
SELECT n FROM unnest(%(addresses)s::text[]) AS n
 WHERE NOT EXISTS (SELECT FROM addresses AS a WHERE a.address = n AND {_COUNTS.format("a.account_id")})
"""  # noqa: S608  the piece is a constant
# An awaited address keeps its route, so that no catch-all of another cell gets its mail.
_UNUSED_ADDRESSES: Final = f"""
{_ABSENT_ADDRESSES} AND NOT EXISTS (SELECT FROM awaited_addresses WHERE address = n)
"""
_ABSENT_ACCOUNTS: Final = f"""
SELECT n::text FROM unnest(%(ids)s::uuid[]) AS n
 WHERE NOT EXISTS (SELECT FROM accounts AS x WHERE x.permanent_id = n AND {_COUNTS.format("x.id")})
"""  # noqa: S608  the piece is a constant
_HELD_ADDRESSES: Final = """
SELECT a.address, CASE WHEN k.settled_at IS NOT NULL THEN x.permanent_id::text END
  FROM addresses AS a JOIN move_marks AS k USING (account_id) JOIN accounts AS x ON x.id = a.account_id
 WHERE a.address = ANY (%(addresses)s::text[]) AND k.until > now() AND k.state <> 'draining'
"""
_SHARES: Final = """
SELECT domain, storage - storage_elsewhere, messages - messages_elsewhere, storage_max, messages_max FROM domain_quotas
"""
_APPLY_SHARES: Final = """
WITH given AS (
    SELECT * FROM jsonb_to_recordset(%(shares)s::jsonb)
        AS g (domain text, storage bigint, messages bigint, has_quota boolean, storage_max bigint, messages_max bigint)
), removed AS (
    DELETE FROM domain_quotas WHERE domain IN (SELECT domain FROM given WHERE NOT has_quota)
)
INSERT INTO domain_quotas AS d
       (domain, storage_max, messages_max, storage, messages, storage_elsewhere, messages_elsewhere)
SELECT domain, storage_max, messages_max, storage, messages, storage, messages FROM given WHERE has_quota
    ON CONFLICT (domain) DO UPDATE
   SET storage_max = excluded.storage_max, messages_max = excluded.messages_max,
       storage = d.storage - d.storage_elsewhere + excluded.storage, storage_elsewhere = excluded.storage,
       messages = d.messages - d.messages_elsewhere + excluded.messages, messages_elsewhere = excluded.messages
 WHERE (d.storage_max, d.messages_max, d.storage_elsewhere, d.messages_elsewhere)
       IS DISTINCT FROM (excluded.storage_max, excluded.messages_max, excluded.storage, excluded.messages)
"""
_SIZE: Final = """
SELECT (SELECT count(*) FROM accounts WHERE id > 0 AND id NOT IN (SELECT account_id FROM absent_accounts)),
       coalesce(sum(messages), 0)::bigint, coalesce(sum(size), 0)::bigint, pg_database_size(current_database())
  FROM mailboxes WHERE account_id NOT IN (SELECT account_id FROM absent_accounts)
"""
_ACTIVITY: Final = """
SELECT numbackends, xact_commit + xact_rollback, extract(epoch FROM clock_timestamp())::float8
  FROM pg_stat_database WHERE datname = current_database()
"""


@value
class CellMembership:
    """The cell that a database is, with the routes of all cells."""

    name: str
    router: CellRouter
    is_linked_elsewhere: Callable[[LoginAccount, ProviderLink, float], Awaitable[bool]] | None = None
    """In servers: asks `has_other_account` of the other cells."""


@value
class CellSize:
    """The amount of data in a cell."""

    accounts: int
    messages: int
    size: int
    """Octets of all messages."""
    database_size: int


@value
class CellActivity:
    """The counters of a cell's database at one moment."""

    connections: int
    transactions: int
    at: float
    """Seconds since 1970 on the database's clock."""


async def read_cell_name(settings: DatabaseSettings, reactor: Reactor) -> str | None:
    """Return the name of the cell that a database is, before its store is opened. Raises `DatabaseUnavailable`."""
    connection = await ConnectionOpener(settings, reactor).start()
    try:
        return next((name for name, _ in await connection.query(_IDENTITY)), None)
    except psycopg2.Error as error:
        raise translate_error(error, changes=False) from error
    finally:
        connection.close()


class OwnCell:
    """The database of one cell. Methods raise `DatabaseUnavailable`."""

    def __init__(self, database: DatabaseClient) -> None:
        self.database = database

    async def read_identity(self) -> CellRow | None:
        """Return the name and number of the cell; None if the database is no cell."""
        return next((CellRow(name, number) for name, number in await self.database.fetch(_IDENTITY)), None)

    async def become_cell(self, cell: CellRow, first: OwnCell | None) -> None:
        """Give the database its name and its range of ids, and the keys of the `first` cell, which is None for cell 0.

        Raises `Impossible` if a further cell has accounts: other cells have the same ids.
        """
        keys = [] if first is None else await first.database.fetch(_KEYS)

        async def record(transaction: DatabaseTransaction) -> bool:
            if first is not None and (await transaction.fetch(_IS_USED))[0][0]:
                return False
            await transaction.fetch(_SET_IDENTITY, {"name": cell.name, "number": cell.number})
            for name, key in keys:
                await transaction.fetch(_SET_KEY, {"name": name, "value": key})
            await transaction.fetch(_RAISE_SEQUENCES)
            await transaction.fetch(_MARK_COMPARED)
            return True

        if not await self.database.transact(record):
            raise Impossible(f"the database of {cell.name} has accounts or mail; a further cell must start empty")

    async def is_compared(self) -> bool:
        """Return False from a restore until `mark_compared`. The cell may then have moved accounts, or lack some.

        A crash or a fail-over counts too, because a restore of PostgreSQL's files looks the same. So does a restart,
        until the object store has ruled out a restore.
        """
        return bool(await self.database.fetch(_IS_COMPARED))

    async def may_have_old_addresses(self) -> bool:
        """Return True from a possible restore until that is ruled out, or the database is the writer again."""
        return bool((await self.database.fetch(_MAY_HAVE_OLD_ADDRESSES))[0][0])

    async def was_loaded(self) -> bool:
        """Return True from the loading of a dump until `mark_compared`."""
        return not await self.database.fetch(_IS_NOT_LOADED)

    async def mark_compared(self) -> None:
        """Record that the cell and the directory agree."""
        if not await self.is_compared():
            await self.database.change(_MARK_COMPARED, mailboxes=())

    async def read_object_store(self) -> str | None:
        """Return the name of the object store that the cell's nodes use; None if no node has started in the cell."""
        return next((row[0] for row in await self.database.fetch(_OBJECT_STORE)), None)

    async def record_object_store(self, name: str) -> None:
        """Record a node's object store. A usual start writes nothing, and so does not wait for a standby."""
        if await self.read_object_store() != name:
            await self.database.fetch(_SET_OBJECT_STORE, {"name": name})

    async def raise_sequences(self) -> None:
        """Let sequences that a migration has added start in the cell's range, so that rows can move with their ids."""
        await self.database.fetch(_RAISE_SEQUENCES)

    async def list_absent(self, addresses: Collection[str]) -> list[str]:
        """Return those of the addresses that the database lacks, or has only in the rows that a move has left."""
        return [row[0] for row in await self.database.fetch(_ABSENT_ADDRESSES, {"addresses": list(addresses)})]

    async def find_held_addresses(self, addresses: Collection[str]) -> dict[str, PermanentId | None]:
        """Return the addresses of marked accounts, each with its account if the move is finished."""
        return dict(await self.database.fetch(_HELD_ADDRESSES, {"addresses": list(map(clean_text, addresses))}))

    async def _fetch_accounts(self, statement: str, **values: object) -> list[CellAccount]:
        rows = await self.database.fetch(statement, {"owner": DOMAIN_OWNER_NAME, **values})
        return [CellAccount(*row) for row in rows]

    async def read_accounts(self, accounts: Collection[int]) -> list[CellAccount]:
        """Return accounts, whether the cell serves them or not."""
        return await self._fetch_accounts(_ACCOUNTS_BY_ID, accounts=format_integers(accounts))

    async def find_accounts(self, addresses: Collection[str]) -> list[CellAccount]:
        """Return the accounts that the cell serves under some addresses."""
        return await self._fetch_accounts(_ACCOUNTS_BY_ADDRESS, addresses=list(addresses))

    async def read_served_accounts(self, accounts: Collection[int]) -> list[CellAccount]:
        """Return those of some accounts that the cell serves."""
        return await self._fetch_accounts(_SERVED_BY_ID, accounts=format_integers(accounts))

    async def find_served(self, ids: Collection[PermanentId]) -> set[PermanentId]:
        """Return those accounts that the cell serves, or keeps as deleted ones."""
        return {row[0] for row in await self.database.fetch(_SERVED_IDS, {"ids": list(ids)})}

    async def suspend_account(self, id: PermanentId, given_up_addresses: Collection[str]) -> None:
        """Suspend an account, and mark addresses as given up. If it is deleted, its grace period begins anew."""
        await self.database.change(_SUSPEND, {"id": id, "given_up": list(given_up_addresses)}, mailboxes=())

    async def has_left_rows(self, account: PermanentId) -> bool:
        """Return whether the cell keeps the rows of an account that has moved away."""
        return bool(await self.database.fetch(_HAS_LEFT, {"id": account}))

    async def report_missing(self, name: str, directory: CellDirectory, *, awaits_revival: bool = False) -> bool:
        """Tell the directory which accounts and addresses the cell no longer has, and return True.

        `awaits_revival`: keep the addresses and return False if a restore has lost accounts that had moved here.
        That is always done while the cell `may_have_old_addresses`.
        """
        after = _BEFORE_ALL_IDS
        while ids := await directory.list_account_ids(name, after=after, limit=PAGE_SIZE):
            began = time.monotonic()
            if missing := [row[0] for row in await self.database.fetch(_ABSENT_ACCOUNTS, {"ids": ids})]:
                await directory.record_missing(name, missing, checked=time.monotonic() - began)
            after = ids[-1]
        if await self.may_have_old_addresses():
            return False
        if awaits_revival and not await self.is_compared() and await directory.has_lost_arrivals(name):
            return False
        page = [""]
        while page := await directory.list_addresses(name, after=page[-1], limit=PAGE_SIZE):
            began = time.monotonic()
            if absent := [row[0] for row in await self.database.fetch(_UNUSED_ADDRESSES, {"addresses": page})]:
                await directory.release_addresses(name, absent, checked=time.monotonic() - began)
        return True

    async def report_accounts(self, name: str, directory: CellDirectory) -> CellConflicts:
        """Record all accounts of the cell in the directory, and return what it has recorded for other cells."""
        conflicts, after = CellConflicts({}, []), _BEFORE_ALL_IDS
        is_compared = await self.is_compared()
        while page := await self._fetch_accounts(_ACCOUNT_PAGE, after=after, limit=PAGE_SIZE):
            found = await directory.record_accounts(name, page, is_compared=is_compared)
            conflicts.addresses.update(found.addresses)
            conflicts.accounts.extend(found.accounts)
            after = page[-1].permanent_id
        await directory.mark_recorded(name)
        return conflicts

    async def read_shares(self) -> list[DomainShare]:
        """Return what this cell has of the domains with a quota."""
        return [
            DomainShare(domain, storage, messages, QuotaLimits(storage=storage_max, messages=messages_max))
            for domain, storage, messages, storage_max, messages_max in await self.database.fetch(_SHARES)
        ]

    async def apply_shares(self, shares: Sequence[DomainShare]) -> None:
        """Take over the limits of domains, and count what other cells have stored of them."""
        if shares:
            await self.database.change(_APPLY_SHARES, {"shares": format_shares(shares)}, mailboxes=())

    async def measure_size(self) -> CellSize:
        """Return what the cell has stored."""
        return CellSize(*(await self.database.fetch(_SIZE))[0])

    async def read_activity(self) -> CellActivity:
        """Return the counters of the database."""
        return CellActivity(*(await self.database.fetch(_ACTIVITY))[0])
