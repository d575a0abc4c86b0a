"""The SQL statements that read mailboxes for session views, and their changes.

Each statement has two forms: for the owner of a mailbox, and for a reader with a private \\Seen.
"""

# ruff: noqa: S608  the pieces are constants of this folder

from typing import Final

from sora.storage.postgres.connection.binary import OctetStatement
from sora.storage.postgres.mail.mailbox_rows import (
    HISTORY_COLUMNS,
    LOST_MODSEQS,
    MAILBOX_AS_OCTETS,
    MAILBOX_COLUMNS,
    select_private_columns,
)
from sora.storage.postgres.rows import PACKED_COLUMNS

_VANISHED: Final = """
       SELECT coalesce(string_agg(uid_octets(uid), '' ORDER BY uid), '') AS octets
         FROM (SELECT uid FROM tombstones WHERE mailbox_id = box.id AND modseq > {since}
                UNION ALL
               SELECT unnest(uids) FROM burials WHERE mailbox_id = box.id AND modseq > {since}) AS one"""
_EARLIER_VANISHED: Final = f" CROSS JOIN LATERAL ({_VANISHED.format(since='%(vanished)s::bigint')}) AS earlier"
# One statement has one snapshot, so the mailbox row and the messages match. Only the claim of \Recent waits for
# writers, and only if there is something to claim.
_CLAIMED: Final = """, claimed AS (
    UPDATE mailboxes AS b SET recent_from = b.uid_next, recent = 0
      FROM box WHERE b.id = box.id AND %(claim)s AND b.recent_from < b.uid_next
)"""
# Sessions are about to be told of new messages. Locked mailboxes are skipped instead of waiting, since the change that
# holds the lock causes another read. Losing this update in a crash does no harm.
_CLAIMED_IF_FREE: Final = """, free AS (
    SELECT b.id FROM mailboxes AS b JOIN box ON b.id = box.id
     WHERE box.claims_recent <> 0 AND b.recent_from < b.uid_next
       FOR NO KEY UPDATE OF b SKIP LOCKED
), taken AS (
    UPDATE mailboxes AS b SET recent_from = b.uid_next, recent = 0 FROM free WHERE b.id = free.id
    RETURNING set_config('synchronous_commit', 'off', true)
)"""
_OPENED: Final = f"""
WITH box AS (
    SELECT {{columns}}, {HISTORY_COLUMNS}, {LOST_MODSEQS} AS lost FROM mailboxes AS b
     WHERE b.account_id = %(account)s AND b.name = %(name)s
){{claim}}
SELECT {MAILBOX_AS_OCTETS}, packed.*, earlier.octets
  FROM box CROSS JOIN LATERAL (
       SELECT {PACKED_COLUMNS} FROM (
              SELECT uid, flags, modseq, keywords FROM {{messages}}
                 AND (%(most)s::integer IS NULL OR box.messages <= %(most)s::integer) ORDER BY uid) AS m) AS packed
{_EARLIER_VANISHED}
"""


def _make_claiming_statement(form: str, claim: str, **pieces: str) -> OctetStatement:
    """Return a statement that claims \\Recent, with a form for read-only databases that does not."""
    return OctetStatement(form.format(claim=claim, **pieces), plain=OctetStatement(form.format(claim="", **pieces)))


OPEN: Final = _make_claiming_statement(
    _OPENED, _CLAIMED, columns=MAILBOX_COLUMNS, messages="messages WHERE mailbox_id = box.id"
)
OPEN_PRIVATE: Final = _make_claiming_statement(
    _OPENED,
    _CLAIMED,
    columns=select_private_columns("%(reader)s"),
    messages="list_messages_for_reader(%(reader)s, box.id, 0, 0) WHERE true",
)
PAGE: Final = OctetStatement(f"""
SELECT {PACKED_COLUMNS} FROM (
       SELECT uid, flags, modseq, keywords FROM messages
        WHERE mailbox_id = %(mailbox)s::bigint AND uid > %(after)s::bigint AND uid < %(uid_next)s::bigint
        ORDER BY uid LIMIT %(limit)s::integer) AS m
""")
_CHANGED: Final = f"""
WITH box AS (
    SELECT {{columns}}, {HISTORY_COLUMNS}, gaps.modseqs AS lost, b.changed_modseq,
           asked.n, asked.claims_recent, lost.it AS whole,
           CASE WHEN lost.it THEN 0 ELSE asked.since END AS since,
           CASE WHEN lost.it THEN least(b.lost_from, asked.since) ELSE asked.since END AS gone_since{{reader}}
      FROM {{asked}}
      JOIN mailboxes AS b ON b.id = asked.mailbox
     CROSS JOIN LATERAL (SELECT {LOST_MODSEQS} OFFSET 0) AS gaps (modseqs)
     CROSS JOIN LATERAL (SELECT asked.since <@ gaps.modseqs OR asked.since < b.forgotten_modseq) AS lost (it)
){{claim}}
SELECT int4send(box.n::integer), {MAILBOX_AS_OCTETS}, packed.*, gone.octets,
       CASE WHEN box.whole THEN '\\x01'::bytea ELSE '' END{{more}}
  FROM box CROSS JOIN LATERAL (
       SELECT {PACKED_COLUMNS} FROM (
              SELECT uid, flags, modseq, keywords FROM {{messages}}) AS m) AS packed
  CROSS JOIN LATERAL ({_VANISHED.format(since="box.gone_since")}) AS gone{{earlier}}
"""
_OWNER_VIEW: Final = {
    "columns": MAILBOX_COLUMNS,
    "reader": "",
    # The runs are ascending, and a lateral join keeps their order, so that no sorting is necessary.
    "messages": """find_changed_runs(box.id, box.since, box.changed_modseq) AS run
               CROSS JOIN LATERAL (
                     SELECT uid, flags, modseq, keywords FROM messages
                      WHERE mailbox_id = box.id AND uid >= run.first_uid AND uid < run.end_uid AND modseq > box.since
                      ORDER BY uid OFFSET 0) AS changed
               WHERE box.highest_modseq > box.since""",
}
_READER_VIEW: Final = {
    "columns": select_private_columns("asked.reader"),
    "reader": ", asked.reader",
    "messages": """list_changes_for_reader(box.reader, box.id, box.since, box.changed_modseq)
               WHERE box.highest_modseq > box.since ORDER BY uid""",
}
_BATCHED: Final = {"more": "", "earlier": ""}
_SINGLE: Final = {"more": ", earlier.octets", "earlier": _EARLIER_VANISHED}


def _write_requests(**columns: str) -> str:
    """Return the SQL for the requests of several views as rows. `columns` maps each column to its parameter.

    Each array is in a subquery that hides its size. Otherwise PostgreSQL would plan the statement each time, which
    takes ten times as long as running it.
    """
    arrays = ", ".join(f"(SELECT %({parameter})s::bigint[])" for parameter in columns.values())
    return f"unnest({arrays}) WITH ORDINALITY AS asked ({', '.join(columns)}, n)"


CHANGES: Final = _make_claiming_statement(
    _CHANGED,
    _CLAIMED_IF_FREE,
    asked=_write_requests(mailbox="mailboxes", since="since_modseqs", claims_recent="recent_claims"),
    **_OWNER_VIEW,
    **_BATCHED,
)
CHANGES_ALONE: Final = _make_claiming_statement(
    _CHANGED,
    _CLAIMED,
    asked="(VALUES (%(mailbox)s::bigint, %(since)s::bigint, 0, 1)) AS asked (mailbox, since, claims_recent, n)",
    **_OWNER_VIEW,
    **_SINGLE,
)
CHANGES_PRIVATE: Final = _make_claiming_statement(
    _CHANGED,
    _CLAIMED_IF_FREE,
    asked=_write_requests(mailbox="mailboxes", since="since_modseqs", claims_recent="recent_claims", reader="readers"),
    **_READER_VIEW,
    **_BATCHED,
)
CHANGES_PRIVATE_ALONE: Final = _make_claiming_statement(
    _CHANGED,
    _CLAIMED,
    asked="""(VALUES (%(mailbox)s::bigint, %(since)s::bigint, 0, %(reader)s::bigint, 1))
       AS asked (mailbox, since, claims_recent, reader, n)""",
    **_READER_VIEW,
    **_SINGLE,
)
