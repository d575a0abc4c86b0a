-- compat: 125
-- Which rights a mailbox has only because its parent had them. Older rows do not tell, and count as given on purpose.

ALTER TABLE grants ADD is_inherited boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN grants.is_inherited IS 'The grant is a copy of that in the mailbox above, and follows it until somebody sets it here.';
