-- compat: 14
-- New messages that the label of their body may not describe, until the catalogue has a supplement with them.

CREATE TABLE unlabelled_messages (
    id           bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    account_ids  bigint[] NOT NULL,
    body_ids     bigint[] NOT NULL,
    noted_at     timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE unlabelled_messages IS
    'Accounts that got messages with bodies that other messages have, or had. The row stays until the object store '
    'has a supplement to the catalogue that says where these messages are.';
