-- compat: 14
-- An account may be deleted for good before the catalogue has a record with its permanent id.

ALTER TABLE catalogued ADD COLUMN purged_id uuid;
COMMENT ON COLUMN catalogued.purged_id IS 'The permanent id of an account that was deleted for good.';
