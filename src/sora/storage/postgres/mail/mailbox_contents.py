"""Reads the messages of many small mailboxes with one statement."""

# ruff: noqa: S608  the pieces are constants of this folder

from collections.abc import Sequence
from functools import cache

from sora.aio import returns_deferred
from sora.core.ids import MailboxId
from sora.storage.interfaces.mailbox_contents import MailboxContent
from sora.storage.interfaces.model import FetchWant, ListedMessages, MailboxRow
from sora.storage.postgres.connection.binary import OctetStatement
from sora.storage.postgres.connection.statement import format_integers
from sora.storage.postgres.mail.mailbox_rows import HIGHEST_MODSEQ
from sora.storage.postgres.mail.message_columns import COLUMNS
from sora.storage.postgres.rows import PACKED_COLUMNS, read_packed_columns
from sora.storage.postgres.sql_store import SqlStore


@cache
def _make_statement(want: FetchWant) -> OctetStatement:
    wanted = [kind.packed.format(column) for column, _, kind in map(COLUMNS.__getitem__, want)]
    return OctetStatement(f"""
SELECT int8send(b.id), packed.*
  FROM unnest(%(mailboxes)s::bigint[], %(validities)s::bigint[], %(modseqs)s::bigint[]) AS asked (id, validity, modseq)
 CROSS JOIN LATERAL (SELECT * FROM mailboxes WHERE id = asked.id OFFSET 0) AS b
 CROSS JOIN LATERAL (
       SELECT {PACKED_COLUMNS}, {", ".join(wanted)}
         FROM (SELECT * FROM messages WHERE mailbox_id = b.id ORDER BY uid) AS m HAVING count(*) > 0) AS packed
 WHERE b.uid_validity = asked.validity AND {HIGHEST_MODSEQ} = asked.modseq
""")


class PostgresMailboxContents(SqlStore):
    """`storage.interfaces.mailbox_contents.MailboxContentReader` on PostgreSQL."""

    @returns_deferred
    async def read_contents(self, rows: Sequence[MailboxRow], want: FetchWant) -> dict[MailboxId, MailboxContent]:
        parameters = {
            "mailboxes": format_integers(row.id for row in rows),
            "validities": format_integers(row.uid_validity for row in rows),
            "modseqs": format_integers(row.highest_modseq for row in rows),
        }
        wanted = [COLUMNS[item] for item in want]
        contents = {}
        for mailbox, *packed in await self._database.fetch(_make_statement(want), parameters):
            flags = read_packed_columns(*packed[:4])
            columns = {name: kind.read(octets) for (_, name, kind), octets in zip(wanted, packed[4:], strict=True)}
            content = MailboxContent(flags, ListedMessages(flags.uids, **columns))
            contents[MailboxId(int.from_bytes(mailbox, "big"))] = content
        return contents
