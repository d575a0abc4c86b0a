-- compat: 117
-- The owner of a domain is declared, and audit records have their facts as fields (docs/design/organisations.md).

ALTER TABLE organisations ADD is_declared boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN organisations.is_customer IS 'It is an owner by itself, and not one of the operator''s organisations.';
COMMENT ON COLUMN organisations.is_declared IS 'A command has named its owner, so the default owner does not apply.';
COMMENT ON TABLE switches IS
    'Settings of the whole database. `training`: a move into or out of \Junk trains the spam filter. '
    '`uncompressed`: the default of `storage.compression` is false. `owner customer`, `owner operator`: the default owner.';

-- Release 1.2 has also guessed customers. Only its audit log tells which ones were ordered.
ALTER TABLE organisations DISABLE TRIGGER USER;
UPDATE organisations SET is_declared = true
 WHERE is_customer AND (state = 'prepared' OR id IN (
       SELECT d.organisation_id FROM audit_events AS e JOIN domains AS d ON d.domain = substring(e.detail FROM 'domain=(\S+)')
        WHERE e.address = '' AND e.action IN ('organisations create', 'create organisation') AND e.status IN (200, 201)
          AND e.at > d.owned_since - interval '1 minute'));
ALTER TABLE organisations ENABLE TRIGGER USER;

ALTER TABLE domains ADD audit_id uuid NOT NULL DEFAULT gen_random_uuid();
COMMENT ON COLUMN domains.audit_id IS 'Stands for the domain in the audit log of this database. A rename passes it on.';

ALTER TABLE audit_events ADD operations jsonb, ADD organisation_id uuid, ADD domain_id uuid, ADD is_by_owner boolean;
COMMENT ON COLUMN audit_events.operations IS 'The operations with their values. NULL for events of older programs.';
COMMENT ON COLUMN audit_events.domain_id IS 'The `audit_id` of the domain in whose log the event is.';
COMMENT ON COLUMN audit_events.is_by_owner IS 'Whether a key or an administrator of that domain has acted. NULL: `who` decides.';
CREATE INDEX audit_events_domain ON audit_events (domain_id) WHERE domain_id IS NOT NULL;
