"""Hand-overs between cells, as rows of the cell directory: the one database that the nodes of all cells can reach."""

import json
import math
from collections.abc import Collection
from typing import Final

import attrs
import psycopg2.errors

from sora.storage.interfaces.cells import DomainPlacement
from sora.storage.interfaces.forwards import ForwardTarget, MemberCopy
from sora.storage.interfaces.hand_overs import HandOver, HandOverAnswer
from sora.storage.postgres.cells.router import CellRouter
from sora.storage.postgres.connection.adapter import Rows
from sora.storage.postgres.connection.database_client import DatabaseClient

PIECE_SIZE: Final = 512 * 1024
"""Octets in one statement, which take a few milliseconds to encode."""
_OFFER: Final = """
INSERT INTO hand_overs (key, cell, member_copy, pieces) VALUES (%(key)s, %(cell)s, %(copy)s::jsonb, %(pieces)s)
    ON CONFLICT (key) DO UPDATE SET offered_at = now()
RETURNING is_complete, answer
"""
_ADD_PIECE: Final = """
INSERT INTO hand_over_pieces SELECT key, %(number)s, %(octets)s FROM hand_overs WHERE key = %(key)s AND answer IS NULL
    ON CONFLICT DO NOTHING
"""
_COMPLETE: Final = """
UPDATE hand_overs SET is_complete = true
 WHERE key = %(key)s AND pieces = (SELECT count(*) FROM hand_over_pieces WHERE key = %(key)s)
"""
_CLAIM: Final = """
UPDATE hand_overs SET leased_until = now() + make_interval(secs => %(lease)s)
 WHERE key = (SELECT key FROM hand_overs
               WHERE cell = %(cell)s AND is_complete AND answer IS NULL AND leased_until <= now()
               ORDER BY leased_until LIMIT 1 FOR UPDATE SKIP LOCKED)
RETURNING key, member_copy, pieces
"""
_READ_PIECE: Final = "SELECT octets FROM hand_over_pieces WHERE key = %(key)s AND number = %(number)s"
_ANSWER: Final = """
WITH gone AS (DELETE FROM hand_over_pieces WHERE key = %(key)s)
UPDATE hand_overs SET answer = %(answer)s::jsonb, member_copy = '{}' WHERE key = %(key)s AND answer IS NULL
"""
_WITHDRAW: Final = "DELETE FROM hand_overs WHERE key = ANY (%(keys)s::text[])"
_DELETE_OLD: Final = "DELETE FROM hand_overs WHERE offered_at < now() - make_interval(secs => %(older)s)"


class DirectoryHandOvers:
    """`storage.interfaces.hand_overs.MemberCells` on the directory's database."""

    def __init__(self, own: str, router: CellRouter, database: DatabaseClient) -> None:
        self.own = own
        self._router = router
        self._database = database

    async def _change(self, statement: str, **values: object) -> Rows:
        try:
            return await self._database.change(statement, values)
        except psycopg2.errors.UndefinedTable:
            await self._router.directory.update_schema()
            return await self._database.change(statement, values)

    async def find_route(self, address: str) -> str | None:
        return await self._router.find_cell(address)

    async def find_placement(self, domain: str) -> DomainPlacement | None:
        return await self._router.find_placement(domain)

    async def list_domain_cells(self, domain: str) -> Collection[str]:
        return await self._router.list_domain_cells(domain)

    async def offer(self, cell: str, hand_over: HandOver) -> HandOverAnswer | None:
        key, content = hand_over.key, hand_over.content
        pieces = math.ceil(len(content) / PIECE_SIZE)
        [(is_complete, answer)] = await self._change(
            _OFFER, key=key, cell=cell, copy=hand_over.copy.encode(), pieces=pieces
        )
        if answer is not None:
            return HandOverAnswer(answer["is_taken"], tuple(ForwardTarget(**target) for target in answer["verified"]))
        if not is_complete:
            for number in range(pieces):
                octets = content[number * PIECE_SIZE : (number + 1) * PIECE_SIZE]
                await self._change(_ADD_PIECE, key=key, number=number, octets=octets)
            await self._change(_COMPLETE, key=key)
        return None

    async def withdraw_offers(self, keys: Collection[str]) -> None:
        await self._change(_WITHDRAW, keys=list(keys))

    async def claim_offer(self, lease: float) -> HandOver | None:
        claimed = await self._change(_CLAIM, cell=self.own, lease=lease)
        if not claimed:
            return None
        [(key, copy, count)] = claimed
        pieces = []
        for number in range(count):
            rows = await self._database.fetch(_READ_PIECE, {"key": key, "number": number})
            if not rows:
                # Another process has answered meanwhile.
                return None
            pieces.append(rows[0][0])
        return HandOver(key, MemberCopy.decode(copy), b"".join(pieces))

    async def answer_offer(self, key: str, answer: HandOverAnswer) -> None:
        await self._change(_ANSWER, key=key, answer=json.dumps(attrs.asdict(answer)))

    async def delete_offers(self, *, older: float) -> None:
        await self._change(_DELETE_OLD, older=older)
