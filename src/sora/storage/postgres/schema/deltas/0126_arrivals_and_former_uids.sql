-- compat: 125

ALTER TABLE mailboxes ADD renamed_at timestamptz;
COMMENT ON COLUMN mailboxes.renamed_at IS
    'When it got its place, as by a move into Trash. A maximum age for that place counts from then. NULL: it was made there.';

ALTER TABLE database_epoch ADD former_uid_next bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN database_epoch.former_uid_next IS
    'The highest UIDNEXT of a mailbox that was deleted, or that a restore has left behind. Those of imports may be left out.';
