-- compat: 103
-- Only programs from before schema 103 needed these.
DROP TRIGGER member_copy_claimed ON outbox;
DROP FUNCTION keep_member_copy;
DROP VIEW credentials;
DROP TABLE catalogued, unlabelled_messages;
COMMENT ON COLUMN database_epoch.is_in_all_rows IS 'Not used any more.';
