-- compat: 121
-- A mailbox that returns with its UIDVALIDITY needs a higher modseq than it has ever had. The clock does not always
-- give that, because restores and epochs skip ahead of it.

ALTER TABLE database_epoch ADD former_modseq bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN database_epoch.former_modseq IS
    'The highest modseq, among those ahead of the clock, of a mailbox that was deleted, or that a restore has left behind.';
UPDATE database_epoch SET former_modseq = coalesce(
    (SELECT max(highest_modseq) FROM mailboxes WHERE highest_modseq > extract(epoch FROM now()) * 1024), 0);

-- A placeholder; the function is in functions/adoption.sql.
DO $do$
BEGIN
    IF to_regproc('record_deleted_modseqs') IS NULL THEN
        CREATE FUNCTION record_deleted_modseqs() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
    END IF;
END $do$;
CREATE TRIGGER modseqs_deleted AFTER DELETE ON mailboxes REFERENCING OLD TABLE AS old_rows
    EXECUTE FUNCTION record_deleted_modseqs();

-- Earlier upgrades have put changed functions into the first schema of the search path, which need not be sora's. The
-- ones in sora's schema are then outdated, so they are installed again.
UPDATE schema_functions SET digest = ''
 WHERE name IN (SELECT proname FROM pg_proc JOIN pg_namespace AS n ON n.oid = pronamespace
                 WHERE nspname = ANY (current_schemas(false)) AND nspname <> current_schema());
