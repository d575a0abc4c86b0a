-- compat: 113
-- Scheduled mail waits only some minutes for the backup destination, and sessions do not wait at all.

ALTER TABLE journal_watch ADD doubted_at timestamptz;
COMMENT ON COLUMN journal_watch.doubted_at IS 'The first start since which `place` has not been compared.';
COMMENT ON COLUMN journal_watch.doubted_mail IS 'The rows of `outbox` that wait for some minutes from `doubted_at`.';
COMMENT ON COLUMN journal_watch.doubted_until IS 'Only the previous release uses this.';
