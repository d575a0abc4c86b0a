-- A domain's rules for mail: its blocked senders, and whether its users may forward outside the organisation.

CREATE OR REPLACE FUNCTION change_blocked_senders(of_domain text, added text[], removed text[], count_max integer)
RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    total bigint;
BEGIN
    -- Changes of one domain take turns, so that each counts the entries of the others.
    INSERT INTO mail_rules (domain) VALUES (of_domain) ON CONFLICT (domain) DO UPDATE SET block_list = mail_rules.block_list;
    RETURN QUERY
    WITH unblocked AS (
        DELETE FROM blocked_senders WHERE domain = of_domain AND sender = ANY (removed) RETURNING sender
    ), blocked AS (
        INSERT INTO blocked_senders (domain, sender) SELECT of_domain, unnest(added) ON CONFLICT DO NOTHING RETURNING sender
    )
    SELECT sender FROM unblocked UNION ALL SELECT sender FROM blocked;
    SELECT count(*) INTO total FROM blocked_senders WHERE domain = of_domain;
    IF total > count_max AND cardinality(added) > 0 THEN
        RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = format(
            '%s would have %s blocked senders, but the limit is %s', of_domain, total, count_max);
    END IF;
    UPDATE mail_rules SET block_list = CASE WHEN total > 0 THEN gen_random_uuid() END WHERE domain = of_domain;
    PERFORM announce_everyone();
END $$;
COMMENT ON FUNCTION change_blocked_senders IS 'Add and remove blocked senders of a domain, and return those that have changed.';

CREATE OR REPLACE FUNCTION pass_on_mail_rules(former text, present text) RETURNS void LANGUAGE sql AS $$
    INSERT INTO mail_rules AS r
    SELECT present, forbids_forwards, CASE WHEN block_list IS NOT NULL THEN gen_random_uuid() END FROM mail_rules WHERE domain = former
        ON CONFLICT (domain) DO UPDATE SET forbids_forwards = r.forbids_forwards OR excluded.forbids_forwards,
                                           block_list = coalesce(excluded.block_list, r.block_list);
    INSERT INTO blocked_senders SELECT present, sender, created_at FROM blocked_senders WHERE domain = former ON CONFLICT DO NOTHING;
$$;
COMMENT ON FUNCTION pass_on_mail_rules IS 'Add the rules of a domain to those of another.';

CREATE OR REPLACE FUNCTION list_own_domains(name text) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY(SELECT d.domain FROM find_organisation(name) AS o JOIN domains AS d ON d.organisation_id = o.id ORDER BY 1)
$$;
COMMENT ON FUNCTION list_own_domains IS 'Return the linked and alias domains of the organisation with a domain or an address.';
