-- compat: 103
ALTER TABLE certificates ADD COLUMN order_directory text NOT NULL DEFAULT '';
COMMENT ON COLUMN certificates.order_directory IS 'The authority of the unfinished order and of the failures.';
