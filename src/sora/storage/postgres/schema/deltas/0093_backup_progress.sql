-- compat: 14
-- The backup that follows the server (docs/design/recovery.md).

-- After a crash or a fail-over, the place itself shows how far it has got.
CREATE UNLOGGED TABLE backup_progress (
    is_single    boolean PRIMARY KEY DEFAULT true CHECK (is_single),
    place        text NOT NULL,
    position     text,
    complete_at  timestamptz,
    node         text NOT NULL,
    visited_at   timestamptz NOT NULL DEFAULT now(),
    problem      text,
    lacking      bigint NOT NULL DEFAULT 0
);
COMMENT ON TABLE backup_progress IS
    'The last segment that the backup destination can restore, and the moment before which it has all changes. The '
    'node that has last tried to copy, why that failed, and the bodies that could not be copied since the last backup.';

ALTER TABLE journal_watch ADD unverified_from text;
COMMENT ON COLUMN journal_watch.unverified_from IS
    'Where the reading of all bodies after a restore continues; NULL if it has ended.';
