"""The SQL statements that insert messages. They call the functions of `schema/functions/arrivals.sql`."""

# ruff: noqa: S608  the pieces are constants of this folder

from typing import Final

from sora.storage.postgres.connection.binary import BinaryStatement
from sora.storage.postgres.mail.body_parameters import (
    BODY_PARAMETERS,
    SHORT_VALUES,
)
from sora.storage.postgres.mail.mailbox_rows import IS_IN_EPOCH

_ADD_MESSAGES: Final = f"""
SELECT json_agg(json_build_array(m.ordinal, m.outcome, m.uid_validity, m.uid, m.modseq, m.body_id, m.object_key,
                                 m.stored, m.filled, m.box_id))::text{{more}}
  FROM {{before}} add_bodies({BODY_PARAMETERS}) AS b CROSS JOIN LATERAL
       add_messages(b.ids, b.made, {{boxes}}, %(arrivals)s, %(traces)s, %(keywords_max)s, %(storage_default)s,
                    %(messages_default)s) AS m
"""


def _make_statement(
    *more: str, before: str = "", boxes: str = "find_mailbox_ids(%(boxes)s, %(accounts)s, %(names)s)"
) -> BinaryStatement:
    """Return a statement that inserts messages with their bodies.

    `more` are further columns, `before` is a function that is called first.
    """
    return BinaryStatement(_ADD_MESSAGES.format(more="".join(more), before=before, boxes=boxes))


# Measured without gain: one INSERT for each message of a batch, and a commit that does not wait for the disk, followed
# by a statement that does.
INSERT: Final = _make_statement()
"""Inserts any number of messages. One that cannot be stored does not affect the others."""

# The statements that insert all messages or none.
_ALL: Final = ", raise_refusal(min(outcome) FILTER (WHERE outcome <> 'inserted'))"
_SEEN: Final = """,
       note_seen(%(seen_by)s, %(seen_in)s,
                 make_single_runs(array_agg(uid) FILTER (WHERE ordinal = ANY (%(seen)s))), true, max(modseq))"""
INSERT_ALL: Final = _make_statement(_ALL)
INSERT_ALL_SEEN: Final = _make_statement(_ALL, _SEEN)
_MAKE_ROOM: Final = """make_room(%(source)s, %(uid)s, %(target)s, %(target_account)s, %(target_name)s,
           %(storage_default)s, %(messages_default)s, %(who_account)s, %(who_address)s, %(protocol)s,
           %(session)s) AS room (box) CROSS JOIN"""
REPLACE: Final = _make_statement(_ALL, before=_MAKE_ROOM, boxes="ARRAY[room.box]")
REPLACE_SEEN: Final = _make_statement(_ALL, _SEEN, before=_MAKE_ROOM, boxes="ARRAY[room.box]")

# ------------------------------------------------------------ the shortcut for one message
#
# `INSERT_ONE` repeats the usual case of `add_bodies` and `add_messages` in plain SQL, because that is faster. A change
# of these functions must be made here too. Each step selects from the one before it, so all later steps do nothing if
# one finds no row. Then the statement calls the functions after all.

_FIND_MAILBOX: Final = f"""
quota AS MATERIALIZED (
    SELECT EXISTS (SELECT FROM quotas) OR EXISTS (SELECT FROM domain_quotas) AS applies
), target AS MATERIALIZED (
    SELECT b.id FROM mailboxes AS b
     WHERE b.id = coalesce(%(box)s::bigint, (SELECT x.id FROM mailboxes AS x
                                              WHERE x.account_id = %(account)s::bigint AND x.name = %(name)s::text))
       AND b.uid_next <= 4294967295 AND {IS_IN_EPOCH} AND NOT (SELECT applies FROM quota)
)"""
"""Finds no row if there are quotas, or if the mailbox is missing, has no UID left, or has not entered the epoch."""

_ADD_BODY: Final = """
body AS (
    INSERT INTO bodies (scope, hash, size, object_key, stored, sent_at, sent_day, thread, envelope, structure, body,
                        header, subject, base_subject, sort_from, sort_to, sort_cc, display_from, display_to,
                        message_id, in_reply_to, refs, preview, description, summary, attachments)
    SELECT %(scope)s::text, %(hash)s::bytea, %(size)s::bigint, %(object_key)s::text, %(data)s::bytea IS NULL,
           %(sent_at)s::timestamptz, %(sent_day)s::date, %(thread)s::bigint, %(envelope)s::bytea, %(structure)s::bytea,
           %(plain_structure)s::bytea, %(header)s::bytea, %(subject)s::text, %(base_subject)s::text,
           %(sort_from)s::text, %(sort_to)s::text, %(sort_cc)s::text, %(display_from)s::text, %(display_to)s::text,
           %(message_id)s::text, %(in_reply_to)s::text, %(refs)s::text[], %(preview)s::text, %(description)s::integer,
           %(summary)s::text::bytea, %(attachments)s::integer
      FROM target
        ON CONFLICT DO NOTHING
    RETURNING id
)"""
"""Finds no row if the body exists already, as it does for a repeated delivery."""

_COUNT_MESSAGE: Final = """
counted AS (
    UPDATE mailboxes AS b
       SET uid_next = b.uid_next + 1, highest_modseq = b.highest_modseq + 1, messages = b.messages + 1,
           unseen = b.unseen + 1 - (%(flags)s::integer & 1), deleted = b.deleted + (%(flags)s::integer >> 3 & 1),
           recent = CASE WHEN %(told)s::boolean THEN 0 ELSE b.recent + 1 END,
           recent_from = CASE WHEN %(told)s::boolean THEN b.uid_next + 1 ELSE b.recent_from END,
           size = b.size + %(full_size)s::bigint,
           deleted_size = b.deleted_size + (%(flags)s::integer >> 3 & 1) * %(full_size)s::bigint
      FROM body WHERE b.id = (SELECT id FROM target) AND b.uid_next <= 4294967295
    RETURNING b.id, b.uid_validity, b.uid_next - 1 AS uid, b.highest_modseq AS modseq, body.id AS body
)"""
"""Assigns the UID and the modseq. The lowest bit of the flags is \\Seen, the fourth is \\Deleted."""

_ADD_CONTENT: Final = """
text AS (
    INSERT INTO body_texts (body_id, complete, fields, header_text, body_text)
    SELECT coalesce((SELECT c.body FROM counted AS c), 0), %(complete)s::boolean, %(fields)s::text::jsonb,
           %(header_text)s::text, %(text)s::text
      FROM body WHERE %(summary)s::text IS NULL
), waiting AS (
    INSERT INTO waiting_texts (body_id)
    SELECT coalesce((SELECT c.body FROM counted AS c), 0) FROM body WHERE %(summary)s::text IS NOT NULL
), staged AS (
    INSERT INTO staged_bodies (body_id, size, data)
    SELECT id, %(size)s::bigint, %(data)s::bytea FROM body WHERE %(data)s::bytea IS NOT NULL
)"""
"""Stores the body's texts or lets them wait for a pack, and stages its octets.

If the mailbox was deleted or filled in this very moment, the id 0 violates a foreign key. `DatabaseClient.change` then
repeats the statement.
"""

_ADD_MESSAGE: Final = """
message AS (
    INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, trace)
    SELECT id, uid, body, modseq, nextval('email_ids'), %(thread)s::bigint, coalesce(%(date)s::timestamptz, now()),
           %(full_size)s::bigint, %(flags)s::integer, %(trace)s::bytea
      FROM counted
)"""

_CALL_FUNCTIONS: Final = f"""
add_message(json_build_object('n', 1, {", ".join([f"'{name}', %({name})s" for name in SHORT_VALUES])}),
            %(hash)s, %(data)s, %(envelope)s, %(structure)s, %(plain_structure)s, %(header)s, %(complete)s,
            %(fields)s, %(header_text)s, %(text)s, %(box)s, %(account)s, %(name)s,
            json_build_object('n', 1, 'body', 1, 'size', %(full_size)s, 'flags', %(flags)s, 'date', %(date)s,
                              'line', %(line)s::text, 'seconds', %(seconds)s::float8, 'told', %(told)s),
            %(trace)s)"""

INSERT_ONE: Final = BinaryStatement(f"""
WITH {_FIND_MAILBOX}, {_ADD_BODY}, {_COUNT_MESSAGE}, {_ADD_CONTENT}, {_ADD_MESSAGE}
SELECT coalesce(
           (SELECT json_build_array(
                       json_build_array(1, 'inserted', uid_validity, uid, modseq, body, NULL, NULL, NULL, id))
              FROM counted),
           {_CALL_FUNCTIONS})::text,
       (SELECT 'has quotas' FROM quota WHERE applies),
       (SELECT send_notice(id || ':' || modseq) FROM counted)
""")
"""Inserts one message without keywords, in two thirds of the time of `INSERT`, and returns the same.

The second column is NULL unless there are quotas.
"""
