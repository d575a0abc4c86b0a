-- compat: 14
-- A database that was set back lacks the later accounts until they are imported. No catch-all may get their mail.

CREATE TABLE awaited_addresses (address text COLLATE "C" PRIMARY KEY);
COMMENT ON TABLE awaited_addresses IS
    'The addresses of accounts that only the catalogue has. Mail for one waits, unless an account has it.';
