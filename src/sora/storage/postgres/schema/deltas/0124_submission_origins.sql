-- compat: 121
-- The Email that a submission answers or forwards.

ALTER TABLE submissions ADD origin_keyword text, ADD origin_account bigint, ADD origin_email bigint, ADD origin_body bigint;
COMMENT ON COLUMN submissions.origin_keyword IS
    '$answered or $forwarded: what `origin_email` of `origin_account` gets when the message leaves. NULL after that.';
COMMENT ON COLUMN submissions.origin_body IS
    'Finds the messages of `origin_email` by an index. It is only a hint, because bodies have other ids in each cell.';
