-- compat: 125
-- Mail that an administrator has removed, a domain's rules for mail, and the last sign-in of each account.

COMMENT ON COLUMN tombstones.session IS 'For `remove`: the id of the removal, by which alone the message can be restored.';
CREATE INDEX tombstones_removal ON tombstones (session) WHERE how = 'remove';

CREATE TABLE mail_rules (
    domain            text COLLATE "C" PRIMARY KEY REFERENCES domains ON DELETE CASCADE,
    forbids_forwards  boolean NOT NULL DEFAULT false,
    block_list        uuid
);
COMMENT ON TABLE mail_rules IS 'A domain that blocks senders, or forbids its users to forward outside the organisation.';
COMMENT ON COLUMN mail_rules.block_list IS 'Changes with each change of the domain''s blocked senders. Null: there are none.';

CREATE TABLE blocked_senders (
    domain      text COLLATE "C" REFERENCES domains ON DELETE CASCADE,
    sender      text COLLATE "C",
    created_at  timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (domain, sender)
);
COMMENT ON TABLE blocked_senders IS 'An address, or a domain with its subdomains, whose mail goes to Junk in a domain.';

-- Triggers need their functions, which get their real text after the last delta.
DO $stub$
BEGIN
    IF to_regproc('provide_named_domains') IS NULL THEN
        CREATE FUNCTION provide_named_domains() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE serialization_failure; END $$;
    END IF;
END $stub$;
CREATE TRIGGER domain_named BEFORE INSERT ON mail_rules FOR EACH ROW EXECUTE FUNCTION provide_named_domains();

CREATE TABLE last_sign_ins (
    account_id    bigint PRIMARY KEY REFERENCES accounts ON DELETE CASCADE,
    signed_in_at  timestamptz NOT NULL
) WITH (fillfactor = 70);
COMMENT ON TABLE last_sign_ins IS 'When an account''s own user last signed in or used a session, to some minutes.';
