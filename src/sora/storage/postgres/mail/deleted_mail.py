"""The deleted view in PostgreSQL. `functions/deleted_mail.sql` keeps its mailboxes up to date."""

# ruff: noqa: S608  the pieces are constants of this folder

from typing import Final

from sora.aio import returns_deferred
from sora.core.errors import NoSuchMailbox
from sora.core.ids import AccountId, MailboxId
from sora.storage.interfaces.deleted_mail import DeletedMailboxRow
from sora.storage.interfaces.model import MailboxRow
from sora.storage.postgres.connection.statement import SqlStatement
from sora.storage.postgres.mail.mailbox_rows import MAILBOX_COLUMNS, make_mailbox_row
from sora.storage.postgres.sql_store import SqlStore

_MESSAGES_PER_STEP: Final = 5_000
"""Messages that one transaction adds to the view at most. The source mailbox is locked meanwhile."""
_SOURCE_MAILBOXES: Final = SqlStatement(f"""
SELECT s.id, s.name, s.deleted_at, {MAILBOX_COLUMNS}
  FROM (SELECT id, name, NULL::timestamptz AS deleted_at, attic_id FROM mailboxes WHERE account_id = %(account)s
         UNION ALL
        SELECT id, name, deleted_at, attic_id FROM former_mailboxes WHERE account_id = %(account)s) AS s
  LEFT JOIN mailboxes AS b ON b.id = s.attic_id
 WHERE (s.attic_id IS NOT NULL AND s.deleted_at IS NULL)
    OR EXISTS (SELECT FROM tombstones AS t
                WHERE t.mailbox_id = s.id AND t.restored_at IS NULL AND t.how <> 'move'
                  AND t.expunged_at >= now() - make_interval(secs => %(grace)s))
    OR EXISTS (SELECT FROM burials AS x
                WHERE x.mailbox_id = s.id AND x.expunged_at >= now() - make_interval(secs => %(grace)s))
""")
_VIEW_MAILBOX: Final = SqlStatement(f"SELECT {MAILBOX_COLUMNS} FROM mailboxes AS b WHERE b.id = %(mailbox)s")


class PostgresDeletedMail(SqlStore):
    """`storage.interfaces.deleted_mail.DeletedMailStore` on PostgreSQL."""

    step: int = _MESSAGES_PER_STEP

    @returns_deferred
    async def list_source_mailboxes(self, account: AccountId, *, grace: float) -> list[DeletedMailboxRow]:
        rows = await self._database.fetch(_SOURCE_MAILBOXES, {"account": account, "grace": grace})
        return [
            DeletedMailboxRow(
                source=source,
                name=name,
                deleted_at=deleted_at,
                view_mailbox=None if view[0] is None else make_mailbox_row(view),
            )
            for source, name, deleted_at, *view in rows
        ]

    @returns_deferred
    async def open_view(self, account: AccountId, source: MailboxId, *, grace: float) -> MailboxRow:
        parameters = {"account": account, "source": source, "grace": grace, "step": self.step}
        complete = False
        while not complete:
            ((view_id, complete),) = await self._database.call("show_deleted", parameters)
        rows = await self._database.fetch(_VIEW_MAILBOX, {"mailbox": view_id})
        if not rows:
            raise NoSuchMailbox("the mailbox does not exist")
        return make_mailbox_row(rows[0])
