-- compat: 103
-- An organisation is a record, and each domain belongs to one (docs/design/organisations.md).

SET LOCAL sora.is_moving = 'on';
-- Running nodes must not add a domain between the reading of these tables and their new triggers.
LOCK TABLE accounts, addresses, linked_domains, alias_domains, groups, api_keys, administrators, masters, domain_quotas,
    second_factor_domains, passwordless_domains, forwards IN ACCESS EXCLUSIVE MODE;

CREATE TABLE organisations (
    id              uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    state           text NOT NULL DEFAULT 'active' CHECK (state IN ('prepared', 'active', 'locked', 'ended')),
    max_accounts    bigint CHECK (max_accounts >= 0),
    max_recipients  bigint CHECK (max_recipients >= 0),
    strangers       boolean NOT NULL DEFAULT false,
    contact         text NOT NULL DEFAULT ''
);
COMMENT ON TABLE organisations IS 'The owner of one or more domains, with the terms that the provider has set for it.';

CREATE TABLE domains (
    domain             text COLLATE "C" PRIMARY KEY,
    organisation_id    uuid NOT NULL REFERENCES organisations,
    main_domain        text COLLATE "C" CHECK (main_domain <> domain),
    owned_since        timestamptz NOT NULL DEFAULT now(),
    has_had_addresses  boolean DEFAULT false
);
COMMENT ON TABLE domains IS 'A domain and its present owner. The row ends before the name passes to another owner.';
COMMENT ON COLUMN domains.main_domain IS 'For an alias domain: the domain for whose addresses its own ones stand.';
COMMENT ON COLUMN domains.has_had_addresses IS
    'Tells a domain whose accounts are all purged from one that awaits its first. Null if the upgrade could not tell.';
CREATE INDEX domains_organisation ON domains (organisation_id);

CREATE TABLE sent_recipients (
    organisation_id  uuid REFERENCES organisations ON DELETE CASCADE,
    minute           timestamptz,
    recipients       bigint NOT NULL,
    PRIMARY KEY (organisation_id, minute)
);
COMMENT ON TABLE sent_recipients IS 'The recipients of the last hour, for an organisation with a sending limit.';

-- The id is derived from the name, so that an earlier backup gets the same one.
WITH used AS (
    SELECT split_part(a.address, '@', 2) AS domain, bool_or(NOT starts_with(a.address, '(shared)')) AS has_addresses,
           min(x.created_at) FILTER (WHERE a.is_primary AND x.deleted_at IS DISTINCT FROM 'epoch') AS since
      FROM addresses AS a JOIN accounts AS x ON x.id = a.account_id GROUP BY 1
), named AS (
    SELECT domain FROM used
     UNION SELECT domain FROM linked_domains
     UNION SELECT unnest(ARRAY[domain, main_domain]) FROM alias_domains
     UNION SELECT domain FROM groups
     UNION SELECT domain FROM domain_quotas
     UNION SELECT domain FROM second_factor_domains
     UNION SELECT domain FROM passwordless_domains
     UNION SELECT domain FROM api_keys WHERE domain IS NOT NULL
     UNION SELECT unnest(domains) FROM administrators
     UNION SELECT unnest(domains) FROM masters
), added AS (
    INSERT INTO domains (domain, organisation_id, main_domain, owned_since, has_had_addresses)
    SELECT n.domain,
           coalesce(l.organisation, left(encode(sha256(convert_to(
               'organisation ' || coalesce(a.main_domain, n.domain), 'UTF8')), 'hex'), 32)::uuid),
           a.main_domain, coalesce(u.since, now()),
           -- After the clean-up, only the audit log shows that a domain's keys are those of a purged customer.
           -- Its events expire, so without any the answer is unknown.
           CASE WHEN u.has_addresses THEN true
                WHEN a.main_domain IS NOT NULL THEN false
                WHEN n.domain IN (SELECT DISTINCT split_part(address, '@', 2) FROM audit_events
                                   WHERE account_id IS NOT NULL AND NOT starts_with(address, '(')) THEN true END
      FROM named AS n LEFT JOIN used AS u USING (domain) LEFT JOIN alias_domains AS a USING (domain)
      LEFT JOIN linked_domains AS l ON l.domain = coalesce(a.main_domain, n.domain)
    RETURNING organisation_id
)
INSERT INTO organisations (id) SELECT DISTINCT organisation_id FROM added;

DROP TABLE linked_domains, alias_domains;
DROP FUNCTION IF EXISTS journal_insert_linked_domains, journal_update_linked_domains, journal_delete_linked_domains,
    journal_insert_alias_domains, journal_update_alias_domains, journal_delete_alias_domains;
CREATE VIEW alias_domains AS SELECT domain, main_domain FROM domains WHERE main_domain IS NOT NULL;
COMMENT ON VIEW alias_domains IS 'The domains whose addresses stand for those of another.';
CREATE VIEW linked_domains AS
SELECT domain, organisation_id AS organisation FROM domains AS d
 WHERE main_domain IS NULL AND EXISTS (
       SELECT FROM domains AS o WHERE o.organisation_id = d.organisation_id AND o.main_domain IS NULL AND o.domain <> d.domain);
COMMENT ON VIEW linked_domains IS 'The domains of organisations that have several, without alias domains.';

ALTER TABLE groups ADD FOREIGN KEY (domain) REFERENCES domains ON DELETE CASCADE;
ALTER TABLE api_keys ADD FOREIGN KEY (domain) REFERENCES domains ON DELETE CASCADE;
ALTER TABLE domain_quotas ADD FOREIGN KEY (domain) REFERENCES domains ON DELETE CASCADE;
ALTER TABLE second_factor_domains ADD FOREIGN KEY (domain) REFERENCES domains ON DELETE CASCADE;
ALTER TABLE passwordless_domains ADD FOREIGN KEY (domain) REFERENCES domains ON DELETE CASCADE;

ALTER TABLE accounts ADD status_before_lock text;
COMMENT ON COLUMN accounts.status_before_lock IS 'Set while the provider has suspended the account: the status to return to.';

-- Triggers need their functions, which get their real text after the last delta. Until then, changes are repeated.
DO $stub$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY ARRAY['provide_named_domains', 'admit_to_organisation', 'release_foreign_targets'] LOOP
        CONTINUE WHEN to_regproc(name) IS NOT NULL;
        EXECUTE format('CREATE FUNCTION %I() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE serialization_failure; END $$', name);
    END LOOP;
    FOREACH name IN ARRAY ARRAY['groups', 'api_keys', 'domain_quotas', 'second_factor_domains', 'passwordless_domains'] LOOP
        EXECUTE format('CREATE TRIGGER domain_named BEFORE INSERT ON %I FOR EACH ROW EXECUTE FUNCTION provide_named_domains()', name);
    END LOOP;
END $stub$;
CREATE TRIGGER domain_named BEFORE INSERT OR UPDATE OF domains ON administrators
    FOR EACH ROW EXECUTE FUNCTION provide_named_domains();
CREATE TRIGGER domain_named BEFORE INSERT ON masters FOR EACH ROW EXECUTE FUNCTION provide_named_domains();
CREATE TRIGGER admitted AFTER INSERT ON addresses FOR EACH ROW EXECUTE FUNCTION admit_to_organisation();
CREATE TRIGGER admitted AFTER UPDATE OF status ON accounts FOR EACH ROW
    WHEN (OLD.status = 'deleted' AND NEW.status <> 'deleted') EXECUTE FUNCTION admit_to_organisation();
CREATE TRIGGER targets_given BEFORE INSERT OR UPDATE OF addresses ON forwards
    FOR EACH ROW EXECUTE FUNCTION release_foreign_targets();
