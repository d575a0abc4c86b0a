-- The record of an organisation in several cells.
--
-- The principle: only the home of an organisation has its terms, links and aliases. Other cells know at most that a domain
-- is a customer's. During a move both cells have the record, and it cannot be changed.

CREATE OR REPLACE FUNCTION is_tied(o organisations) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT has_terms(o) OR (SELECT count(*) FROM domains WHERE organisation_id = o.id) > 1
$$;
COMMENT ON FUNCTION is_tied IS 'Return whether an organisation has terms or several domains, and so must be wholly in one cell.';

CREATE OR REPLACE FUNCTION is_moving_domain(name text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT EXISTS (SELECT FROM addresses JOIN move_marks USING (account_id)
                    WHERE address = (SELECT resolve_address(make_domain_owner_address(name))) AND settled_at IS NULL)
$$;
COMMENT ON FUNCTION is_moving_domain IS 'Return whether a domain is being moved into or out of this cell.';

CREATE OR REPLACE FUNCTION refuse_moving_domains(names text[]) RETURNS void LANGUAGE sql AS $$
    SELECT refuse_change(format('%s is being moved to another cell: finish or undo that first', name))
      FROM unnest(names) AS name WHERE is_moving_domain(name)
$$;
COMMENT ON FUNCTION refuse_moving_domains IS 'Raise an error if one of some domains is being moved.';

CREATE OR REPLACE FUNCTION export_organisation(of_domain text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(o) || jsonb_build_object('domains', (
           SELECT jsonb_agg(to_jsonb(d) - 'audit_id' ORDER BY domain) FROM domains AS d WHERE organisation_id = o.id))
      FROM find_organisation(of_domain) AS o
$$;
COMMENT ON FUNCTION export_organisation IS 'Return the record of a domain''s organisation with its domains; NULL if it has none.';

CREATE OR REPLACE FUNCTION detach_domain(name text) RETURNS void LANGUAGE sql AS $$
    WITH made AS (
        INSERT INTO organisations (is_customer, is_declared) SELECT is_customer, is_declared FROM find_organisation(name) RETURNING id
    )
    UPDATE domains SET organisation_id = made.id, main_domain = NULL, is_prepared = false FROM made WHERE domain = name
$$;
COMMENT ON FUNCTION detach_domain IS 'Leave a domain without terms, links and main domain. Its row stays for the keys that name it.';

CREATE OR REPLACE FUNCTION adopt_organisation(given jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted constant organisations := jsonb_populate_record(NULL::organisations, '{"is_declared": false}' || given);
    names constant text[] := ARRAY(SELECT d ->> 'domain' FROM jsonb_array_elements(given -> 'domains') AS d);
    former uuid[];
BEGIN
    IF given IS NULL OR given = export_organisation(names[1]) THEN
        RETURN;
    END IF;
    LOCK TABLE domains IN EXCLUSIVE MODE;
    former := ARRAY(SELECT organisation_id FROM domains WHERE domain = ANY (names));
    -- A domain may have left the organisation since its last stay here.
    PERFORM detach_domain(domain) FROM domains WHERE organisation_id = wanted.id AND domain <> ALL (names);
    INSERT INTO organisations SELECT wanted.* ON CONFLICT (id) DO UPDATE
       SET state = wanted.state, max_accounts = wanted.max_accounts, max_recipients = wanted.max_recipients,
           strangers = wanted.strangers, contact = wanted.contact, is_customer = wanted.is_customer, is_declared = wanted.is_declared;
    INSERT INTO domains (domain, organisation_id, main_domain, owned_since, has_had_addresses, is_prepared)
    SELECT domain, organisation_id, main_domain, owned_since, has_had_addresses, is_prepared
      FROM jsonb_populate_recordset(NULL::domains, given -> 'domains') ON CONFLICT (domain) DO UPDATE
       SET organisation_id = wanted.id, main_domain = excluded.main_domain, owned_since = excluded.owned_since,
           has_had_addresses = excluded.has_had_addresses, is_prepared = excluded.is_prepared;
    PERFORM delete_unused_organisation(id) FROM unnest(former) AS id;
    PERFORM announce_everyone();
END $$;
COMMENT ON FUNCTION adopt_organisation IS 'Store a result of `export_organisation` in place of what this cell knows of its domains.';

CREATE OR REPLACE FUNCTION forget_organisation(of_domain text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    owner uuid;
    forgotten constant jsonb := export_organisation(of_domain);
BEGIN
    SELECT id INTO owner FROM find_organisation(of_domain) AS o
     WHERE is_tied(o) AND NOT EXISTS (SELECT FROM list_organisation_accounts(o.id));
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM detach_domain(domain) FROM domains WHERE organisation_id = owner;
    PERFORM delete_unused_organisation(owner);
    PERFORM announce_everyone();
    RETURN forgotten;
END $$;
COMMENT ON FUNCTION forget_organisation IS
    'Drop the terms, links and aliases of an organisation whose accounts are in another cell, and return its former record.';

CREATE OR REPLACE FUNCTION settle_move(of_move text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    moved record;
BEGIN
    FOR moved IN
        WITH settled AS (
            UPDATE move_marks SET settled_at = now() WHERE move = of_move AND state = 'left' AND settled_at IS NULL RETURNING account_id
        )
        SELECT DISTINCT ON (domain_of(id)) domain_of(id) AS domain, id FROM settled JOIN accounts ON id = account_id
         ORDER BY domain_of(id), status = 'deleted'
    LOOP
        INSERT INTO left_rows
        SELECT moved.id, of_move, 'organisations', kept FROM forget_organisation(moved.domain) AS kept WHERE kept IS NOT NULL;
    END LOOP;
END $$;
COMMENT ON FUNCTION settle_move IS 'Begin the grace period of the rows that a move has left, including the organisation''s record.';
