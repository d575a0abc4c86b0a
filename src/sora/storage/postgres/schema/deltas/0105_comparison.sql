-- compat: 103
-- The comparison with the object store and the backup destination (docs/design/recovery.md).

ALTER TABLE journal_watch
    ADD store_sign       bigint NOT NULL DEFAULT 0,
    ADD store_sites      text[] NOT NULL DEFAULT '{}',
    ADD place_sign       bigint NOT NULL DEFAULT 0,
    ADD place_sites      text[] NOT NULL DEFAULT '{}',
    ADD idle_position    text,
    ADD idle_periods     integer NOT NULL DEFAULT 0,
    ADD place            text,
    ADD place_checked_by text,
    ADD place_hold       text,
    ADD skipped_by       text;
COMMENT ON COLUMN journal_watch.store_sign IS 'The number of the last known heartbeat in the object store.';
COMMENT ON COLUMN journal_watch.store_sites IS 'The sites at which this database has been the writer of the object store.';
COMMENT ON COLUMN journal_watch.place_sign IS 'As `store_sign`, for the backup destination.';
COMMENT ON COLUMN journal_watch.place_sites IS 'As `store_sites`, for the backup destination.';
COMMENT ON COLUMN journal_watch.idle_periods IS 'The periods for which the journal has stayed at `idle_position`.';
COMMENT ON COLUMN journal_watch.place_checked_by IS 'The copy of the database that was last compared with `place`.';
COMMENT ON COLUMN journal_watch.place_hold IS 'Why that comparison makes the database wait for the operator.';
COMMENT ON COLUMN journal_watch.skipped_by IS 'The copy of the database that has skipped UIDs because it may be a snapshot.';

ALTER TABLE journal_position ADD moment double precision;
COMMENT ON COLUMN journal_position.moment IS 'The moment of the last attempt, in seconds since 1970. It never falls.';

ALTER TABLE journal_notes ALTER noted_at DROP NOT NULL;
COMMENT ON COLUMN journal_notes.noted_at IS 'The start of the transaction; NULL for a minor change, which starts no segment.';
