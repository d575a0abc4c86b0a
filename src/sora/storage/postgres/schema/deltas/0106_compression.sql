-- compat: 103
-- Programs that know this delta read compressed bodies. An installation that has accounts waits for its operator.
ALTER TABLE switches DISABLE TRIGGER USER;
INSERT INTO switches (name) SELECT 'uncompressed' WHERE EXISTS (SELECT FROM accounts);
ALTER TABLE switches ENABLE TRIGGER USER;
COMMENT ON TABLE switches IS
    'Settings of the whole database. `training`: a move into or out of \Junk trains the spam filter. '
    '`uncompressed`: the default of `storage.compression` is false.';
