-- compat: 14
-- The journal (docs/design/recovery.md). `schema/journal_tables.py` makes the triggers that write its notes.

CREATE TABLE journal_notes (
    relation  text COLLATE "C" NOT NULL,
    key1      bigint[],
    key2      bigint[],
    key3      bigint[],
    others    jsonb,
    cut       bigint,
    noted_at  timestamptz NOT NULL DEFAULT now()
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_truncate = false);
-- Compressing the keys of 1,000 messages takes five times as long as deleting these.
ALTER TABLE journal_notes ALTER key1 SET STORAGE EXTERNAL, ALTER key2 SET STORAGE EXTERNAL, ALTER key3 SET STORAGE EXTERNAL,
                          ALTER others SET STORAGE EXTERNAL;
-- In a database that publishes all tables, PostgreSQL would otherwise refuse to delete notes.
ALTER TABLE journal_notes REPLICA IDENTITY FULL;
COMMENT ON TABLE journal_notes IS
    'The keys of the rows that one statement has changed, until a segment has these rows. Keys of integers are in key1 '
    'to key3, all others in `others`. `cut` is the number of the first segment that was made of the note.';

CREATE TABLE journal_position (
    is_single   boolean PRIMARY KEY DEFAULT true CHECK (is_single),
    position    text,
    timeline    text,
    began_at    timestamptz,
    layout      text,
    weight      bigint NOT NULL DEFAULT 0,
    number      bigint NOT NULL DEFAULT 0,
    attempts    text[] NOT NULL DEFAULT '{}',
    taken_from  bigint
);
COMMENT ON TABLE journal_position IS
    'The last segment that this database has stored, the first one of its timeline, and the size of all its segments. '
    '`attempts` are later segments whose storing is not confirmed, and `number` is that of the last attempt. '
    '`taken_from` is the number of the last segment of an earlier writer that this database has replaced.';

CREATE TABLE journal_watch (
    is_single        boolean PRIMARY KEY DEFAULT true CHECK (is_single),
    checked_by       text,
    hold             text,
    rival_position   text,
    restored_moment  double precision,
    alive_at         timestamptz,
    visited_at       timestamptz,
    base_timeline    text,
    base_at          timestamptz,
    base_size        bigint,
    base_weight      bigint
);
COMMENT ON TABLE journal_watch IS
    'The copy of the database that was last compared with the journal, why it waits for the operator, its position when '
    'it saw another database in use, the last heartbeat, the last round of a node that writes the journal, and the '
    'newest base.';

CREATE TABLE unmerged_states (
    source       text COLLATE "C" PRIMARY KEY,
    known        jsonb NOT NULL DEFAULT '{}',
    is_reviewed  boolean NOT NULL DEFAULT false,
    is_declined  boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE unmerged_states IS
    'A state in the object store that may have mail which this database lacks: a position of the journal, or the '
    'catalogue of an earlier release. `known` has the highest UID that both had, by account and mailbox.';

-- An earlier release has restored this database, and has not imported its later mail yet.
INSERT INTO unmerged_states (source, is_reviewed, is_declined)
SELECT 'catalogue', NOT state ? 'needs_review', state ->> 'declined_since' IS NOT NULL
  FROM (SELECT convert_from(value, 'UTF8')::jsonb FROM keys WHERE name = 'catalogue state') AS saved (state)
 WHERE state ? 'since';

COMMENT ON TABLE awaited_addresses IS
    'The addresses of accounts that only an unmerged state has. Mail for one waits, unless an account has it.';
COMMENT ON TABLE catalogued IS 'Only earlier programs use this table, during an upgrade.';
COMMENT ON TABLE unlabelled_messages IS 'Only earlier programs use this table, during an upgrade.';
