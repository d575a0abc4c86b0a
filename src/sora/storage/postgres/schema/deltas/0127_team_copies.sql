-- compat: 125
-- The copy of a sent message that a team gets.

ALTER TABLE submissions ADD copy_account bigint, ADD copy_mailbox bigint, ADD copy_uid bigint, ADD copy_body bigint;
COMMENT ON COLUMN submissions.copy_account IS
    'The account that got a copy of the sent Email, as `copy_uid` in `copy_mailbox`. The copy shows the outcome.';
COMMENT ON COLUMN submissions.copy_body IS 'Finds the copy by an index after a move. Like `origin_body`, it is only a hint.';
