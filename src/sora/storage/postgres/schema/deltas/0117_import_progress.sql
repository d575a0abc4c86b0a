-- compat: 113
-- The progress of an import belongs to the source's folder, and outlasts the mailbox here.

CREATE TABLE import_progress (
    account_id  bigint NOT NULL REFERENCES accounts ON DELETE CASCADE,
    folder      text COLLATE "C" NOT NULL,
    page        integer NOT NULL,
    data        bytea NOT NULL,
    PRIMARY KEY (account_id, folder, page)
);
COMMENT ON TABLE import_progress IS 'What was imported from a folder of a source.';
COMMENT ON COLUMN import_progress.folder IS 'Identifies the source and its folder.';
COMMENT ON COLUMN import_progress.page IS 'Page 0 describes the folder, and the others its messages.';
