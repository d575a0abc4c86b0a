-- compat: 125

ALTER TABLE accounts ADD was_unlinked boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN accounts.was_unlinked IS
    'Whether it was taken out of the user directory. The removal of its entry there then does not suspend it.';
