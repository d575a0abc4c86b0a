-- compat: 14
-- Imported mailboxes can have one UIDVALIDITY, so it does not identify a mailbox.

ALTER TABLE deliveries ADD COLUMN mailbox_id bigint;
COMMENT ON COLUMN deliveries.mailbox_id IS 'The mailbox that got the message. Earlier programs write only uid_validity.';
COMMENT ON TABLE deliveries IS
    'The outcome of a delivery to one recipient. It has no foreign keys, because it outlives account and mailbox.';

CREATE TABLE former_names (
    account_id    bigint NOT NULL REFERENCES accounts ON DELETE CASCADE,
    uid_validity  bigint NOT NULL,
    name_hash     bytea NOT NULL,
    mailbox_id    bigint NOT NULL,
    PRIMARY KEY (account_id, uid_validity, name_hash)
);
COMMENT ON TABLE former_names IS
    'A name with the last mailbox that has given it up, if another one of the account has had the same UIDVALIDITY.';
COMMENT ON COLUMN former_names.name_hash IS 'SHA-256, so that the name of a deleted mailbox leaves no text.';
