"""How the cell directory records the cell of each account. Callers hold the lock of the routes."""

import json
from collections.abc import Sequence
from typing import Final

import attrs

from sora.core.errors import AccountExists
from sora.core.ids import PermanentId
from sora.storage.interfaces.cells import (
    ACCOUNT_ROUTE_PREFIX,
    RESERVATION_TIME,
    AccountConflict,
    CellAccount,
    CellConflicts,
)
from sora.storage.interfaces.grants import DOMAIN_OWNER_NAME
from sora.storage.postgres.connection.database_client import DatabaseTransaction

_GIVEN: Final = """
SELECT * FROM jsonb_to_recordset(%(accounts)s::jsonb)
           AS g (permanent_id uuid, address text, addresses text[], is_deleted boolean, access text[])
"""
# The last columns: whether the directory routes the account's primary address to the asking cell only, and whether
# a person's account is deleted there, or has a way in or an address that its last report does not confirm.
_RECORDED_ELSEWHERE: Final = f"""
SELECT x.permanent_id::text, x.cell, x.is_deleted, x.is_missing,
       x.is_disputed OR NOT (SELECT is_recorded FROM cells WHERE name = %(cell)s),
       EXISTS (SELECT FROM addresses WHERE address = g.address AND cell = %(cell)s)
       AND NOT EXISTS (SELECT FROM addresses WHERE address = x.address AND cell = x.cell),
       NOT starts_with(g.address, '{DOMAIN_OWNER_NAME}')
       AND (g.is_deleted OR NOT coalesce(g.access <@ x.access AND g.addresses <@ x.addresses, false))
  FROM ({_GIVEN}) AS g JOIN accounts AS x USING (permanent_id) WHERE x.cell <> %(cell)s
"""  # noqa: S608  the pieces are constants
_RECORD: Final = f"""
INSERT INTO accounts AS x (permanent_id, cell, address, is_deleted, addresses, access)
SELECT permanent_id, %(cell)s, address, is_deleted, addresses, access FROM ({_GIVEN}) AS g
    ON CONFLICT (permanent_id) DO UPDATE
   SET cell = excluded.cell, address = excluded.address, is_deleted = excluded.is_deleted, is_missing = false,
       expected_at = now(), addresses = excluded.addresses, access = excluded.access
 WHERE (x.cell, x.address, x.is_deleted, x.is_missing) <> (excluded.cell, excluded.address, excluded.is_deleted, false)
    OR x.expected_at > now() OR (x.addresses, x.access) IS DISTINCT FROM (excluded.addresses, excluded.access)
"""  # noqa: S608  the piece is a constant
_ADOPT_ADDRESSES: Final = f"""
WITH named AS (
    SELECT unnest(addresses) AS address, permanent_id FROM ({_GIVEN}) AS g
), placed AS (
    INSERT INTO domains (domain, cell) SELECT DISTINCT split_part(address, '@', 2), %(cell)s FROM named
        ON CONFLICT DO NOTHING
), adopted AS (
    INSERT INTO addresses AS a (address, cell, permanent_id) SELECT address, %(cell)s, permanent_id FROM named
        ON CONFLICT (address) DO UPDATE SET permanent_id = excluded.permanent_id, reserved_at = now()
     WHERE a.cell = excluded.cell AND a.permanent_id IS DISTINCT FROM excluded.permanent_id
)
SELECT address, cell FROM addresses WHERE address IN (SELECT address FROM named) AND cell <> %(cell)s
"""  # noqa: S608  the piece is a constant
_RELEASE_AWAITED: Final = """
DELETE FROM addresses WHERE address = ANY (%(addresses)s::text[]) AND cell = %(other)s AND permanent_id = %(id)s::uuid
"""
_SET_DISPUTED: Final = "UPDATE accounts SET is_disputed = %(is_disputed)s WHERE permanent_id = ANY (%(ids)s::uuid[])"
_UPDATE_ROUTES: Final = """
INSERT INTO routes AS r (name, cell)
SELECT %(prefix)s || permanent_id, CASE WHEN NOT is_disputed THEN cell END FROM accounts
 WHERE permanent_id = ANY (%(ids)s::uuid[])
    ON CONFLICT (name) DO UPDATE SET cell = excluded.cell, version = excluded.version
 WHERE r.cell IS DISTINCT FROM excluded.cell
"""
_FIND: Final = "SELECT cell, address, is_missing FROM accounts WHERE permanent_id = %(id)s"
_CLAIM: Final = """
INSERT INTO accounts (permanent_id, cell, address, expected_at)
VALUES (%(id)s, %(cell)s, %(address)s, now() + make_interval(secs => %(seconds)s))
    ON CONFLICT (permanent_id) DO UPDATE
   SET cell = excluded.cell, is_missing = false, expected_at = excluded.expected_at
"""


def _format_accounts(accounts: Sequence[CellAccount]) -> str:
    return json.dumps([attrs.asdict(account) for account in accounts])


async def _update_routes(transaction: DatabaseTransaction, ids: Sequence[PermanentId]) -> None:
    if ids:
        await transaction.fetch(_UPDATE_ROUTES, {"prefix": ACCOUNT_ROUTE_PREFIX, "ids": list(ids)})


async def record_accounts(
    transaction: DatabaseTransaction, cell: str, accounts: Sequence[CellAccount], *, is_compared: bool
) -> CellConflicts:
    """Do as `CellDirectory.record_accounts`, without updating the routes of addresses."""
    by_id = {account.permanent_id: account for account in accounts}
    rows = await transaction.fetch(_RECORDED_ELSEWHERE, {"cell": cell, "accounts": _format_accounts(accounts)})
    conflicts: dict[PermanentId, AccountConflict] = {}
    disputed = []
    for id, other, is_deleted, is_missing, is_disputed, has_the_address, is_outdated in rows:
        if is_disputed:
            disputed.append(id)
            is_taken_over = is_missing or (not by_id[id].is_deleted and (is_deleted or has_the_address))
        else:
            is_taken_over = is_missing and not is_deleted
        if not is_taken_over:
            conflicts[id] = AccountConflict(by_id[id], other, is_disputed=is_disputed, is_purged=is_missing)
        elif is_outdated and not (is_disputed or is_compared):
            conflicts[id] = AccountConflict(by_id[id], other, is_disputed=False, is_purged=False, needs_suspension=True)
        elif is_missing:
            # The cell that has lost the account may still await it.
            await transaction.fetch(
                _RELEASE_AWAITED, {"addresses": list(by_id[id].addresses), "other": other, "id": id}
            )
    if disputed:
        await transaction.fetch(_SET_DISPUTED, {"ids": disputed, "is_disputed": True})
    own = [account for account in accounts if account.permanent_id not in conflicts]
    await transaction.fetch(_RECORD, {"cell": cell, "accounts": _format_accounts(own)})
    await _update_routes(transaction, [*(row[0] for row in rows), *(one.permanent_id for one in own if one.has_moved)])
    # A copy must not bring back the addresses that its account has given up.
    served = own + [conflict.account for conflict in conflicts.values() if conflict.is_disputed]
    taken = await transaction.fetch(_ADOPT_ADDRESSES, {"cell": cell, "accounts": _format_accounts(served)})
    return CellConflicts(dict(taken), list(conflicts.values()))


async def place_accounts(transaction: DatabaseTransaction, cell: str, accounts: Sequence[CellAccount]) -> None:
    """Record that accounts have moved to a cell, which has their addresses already."""
    values, ids = {"cell": cell, "accounts": _format_accounts(accounts)}, [one.permanent_id for one in accounts]
    await transaction.fetch(_RECORD, values)
    await transaction.fetch(_ADOPT_ADDRESSES, values)
    await transaction.fetch(_SET_DISPUTED, {"ids": ids, "is_disputed": False})
    await _update_routes(transaction, ids)


async def claim_account(
    transaction: DatabaseTransaction, cell: str, permanent_id: PermanentId, address: str
) -> AccountExists | None:
    """Do as `CellDirectory.claim_account`, but return the error."""
    values = {"id": permanent_id, "cell": cell, "address": address, "seconds": RESERVATION_TIME}
    others = [row for row in await transaction.fetch(_FIND, values) if row[0] != cell]
    for other, name, is_missing in others:
        if not is_missing:
            advice = "restore it there, or run `sora-admin cells sync` if that cell has lost it"
            return AccountExists(f"this account is in the cell {other}, as {name}: {advice}")
    await transaction.fetch(_CLAIM, values)
    await _update_routes(transaction, [permanent_id] if others else [])
    return None
