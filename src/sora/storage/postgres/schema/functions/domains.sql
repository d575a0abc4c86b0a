-- Linked domains, which form one organisation, and alias domains.
--
-- Two things always hold:
--
-- 1. No right and no membership leads from one organisation to another. Each change that gives one calls `are_linked`,
--    and each change that separates domains or accounts calls `remove_crossing_rights`.
-- 2. An alias domain has no addresses, links or aliases of its own, so one step of `resolve_address` is enough.
--
-- The functions that change the owner of a domain lock `domains`, which makes all changes that depend on it wait.

-- ------------------------------------------------------------ questions

CREATE OR REPLACE FUNCTION list_organisation_domains(of_domain text) RETURNS text[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT array_agg(other.domain ORDER BY other.domain)
                       FROM domains AS own JOIN domains AS other USING (organisation_id)
                      WHERE own.domain = of_domain COLLATE "C" AND own.main_domain IS NULL AND other.main_domain IS NULL), ARRAY[of_domain]);
END $$;
COMMENT ON FUNCTION list_organisation_domains IS
    'Return a domain and those that are linked with it, ascending. To call it once for a statement, write '
    '`= ANY ((SELECT list_organisation_domains(…))::text[])`.';

CREATE OR REPLACE FUNCTION are_linked(one text, other text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE domains IN ROW SHARE MODE;
    RETURN other = ANY (list_organisation_domains(one));
END $$;
COMMENT ON FUNCTION are_linked IS
    'Return whether two domains are one organisation, and keep it so until the end of the transaction.';

CREATE OR REPLACE FUNCTION resolve_address(asked text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT split_part(asked, '@', 1) || '@' || main_domain FROM alias_domains
                      WHERE domain = split_part(asked, '@', 2) COLLATE "C"), asked);
END $$;
COMMENT ON FUNCTION resolve_address IS
    'Return the address in the main domain for one in an alias domain, and any other address unchanged.';

CREATE OR REPLACE FUNCTION refuse_alias_domain() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE domains IN ROW SHARE MODE;
    IF resolve_address(NEW.address) <> NEW.address THEN
        RAISE EXCEPTION USING ERRCODE = 'SO009', MESSAGE = format(
            '%s is in an alias domain, and stands for %s: use that address', NEW.address, resolve_address(NEW.address));
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION refuse_alias_domain IS 'Refuse a new address in an alias domain, which no lookup would find.';

-- ------------------------------------------------------------ steps of the changes

CREATE OR REPLACE FUNCTION refuse_change(reason text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF reason IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'SO014', MESSAGE = reason;
    END IF;
END $$;
COMMENT ON FUNCTION refuse_change IS 'Raise an error with a reason, unless that is NULL.';

CREATE OR REPLACE FUNCTION begin_domain_change(named text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE domains IN EXCLUSIVE MODE;
    PERFORM refuse_moving_domains(named);
    PERFORM refuse_change(format('%s is an alias of %s: name that domain, or remove the alias', domain, main_domain))
       FROM alias_domains WHERE domain = ANY (named);
END $$;
COMMENT ON FUNCTION begin_domain_change IS
    'Lock the table of domains, and refuse alias domains and moving ones among the named ones.';

CREATE OR REPLACE FUNCTION announce_organisation(domains text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    owners constant bigint[] := ARRAY(
        SELECT a.account_id FROM unnest(domains) AS d JOIN addresses AS a ON a.address = make_domain_owner_address(d)
         ORDER BY a.address);
BEGIN
    PERFORM log_object_change(o, 'Principal', 'everyone', 'UPDATE') FROM unnest(owners) AS o;
    UPDATE object_states SET forgotten = state WHERE account_id = ANY (owners) AND type = 'Principal';
    PERFORM announce_domain_accounts(d) FROM unnest(domains) AS d;
    PERFORM announce_everyone();
END $$;
COMMENT ON FUNCTION announce_organisation IS
    'Notify all processes that rights have changed, and make the clients in some domains load all principals again.';

CREATE OR REPLACE FUNCTION announce_domain_accounts(of_domain text) RETURNS void LANGUAGE sql AS $$
    SELECT announce_names(account_id) FROM addresses WHERE split_part(address, '@', 2) = of_domain
$$;
COMMENT ON FUNCTION announce_domain_accounts IS
    'Make all processes forget what they have cached about the accounts with an address in a domain.';

CREATE OR REPLACE FUNCTION remove_crossing_rights(concerned bigint[]) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY
    WITH removed AS (
        DELETE FROM grants AS g USING mailboxes AS b
         WHERE b.id = g.mailbox_id AND g.mailbox_id IN (
                   SELECT id FROM mailboxes WHERE account_id = ANY (concerned)
                    UNION SELECT mailbox_id FROM grants WHERE account_id = ANY (concerned))
           AND coalesce(g.domain, domain_of(g.account_id), (SELECT p.domain FROM groups AS p WHERE p.id = g.group_id))
               <> ALL (list_organisation_domains(domain_of(b.account_id)))
        RETURNING g.*, b.name, b.account_id AS owner, announce_names(b.account_id)::text
    )
    SELECT format('the rights of %s in %s of %s',
                  coalesce(r.address, '$' || p.name || '@' || p.domain, 'anyone'), g.name, o.address)
      FROM removed AS g JOIN addresses AS o ON o.account_id = g.owner AND o.is_primary
      LEFT JOIN addresses AS r ON r.account_id = g.account_id AND r.is_primary
      LEFT JOIN groups AS p ON p.id = g.group_id ORDER BY 1;

    RETURN QUERY
    WITH removed AS (
        DELETE FROM group_members AS m USING groups AS p
         WHERE p.id = m.group_id AND m.account_id = ANY (concerned)
           AND p.domain <> ALL (list_organisation_domains(domain_of(m.account_id)))
        RETURNING m.*, p.name, p.domain, announce_names(m.account_id)::text
    ), forgotten AS (
        -- Otherwise the next sync would take them for losses in the user directory.
        UPDATE groups AS p SET directory_members = ARRAY(
               SELECT unnest(p.directory_members)
               EXCEPT SELECT x.permanent_id FROM removed AS m JOIN accounts AS x ON x.id = m.account_id WHERE m.group_id = p.id)
         WHERE p.directory_members IS NOT NULL AND p.id IN (SELECT group_id FROM removed)
    )
    SELECT format('the membership of %s in $%s@%s', a.address, m.name, m.domain)
      FROM removed AS m JOIN addresses AS a ON a.account_id = m.account_id AND a.is_primary ORDER BY 1;

    RETURN QUERY
    WITH removed AS (
        DELETE FROM sending_rights AS r
         WHERE (r.account_id = ANY (concerned) OR r.sender_id = ANY (concerned))
           AND coalesce(domain_of(r.sender_id), (SELECT p.domain FROM groups AS p WHERE p.id = r.group_id))
               <> ALL (list_organisation_domains(domain_of(r.account_id)))
        RETURNING r.*
    )
    SELECT format('the right of %s to send as %s', coalesce(s.address, '$' || p.name || '@' || p.domain), o.address)
      FROM removed AS r JOIN addresses AS o ON o.account_id = r.account_id AND o.is_primary
      LEFT JOIN addresses AS s ON s.account_id = r.sender_id AND s.is_primary
      LEFT JOIN groups AS p ON p.id = r.group_id ORDER BY 1;

    -- This runs `release_foreign_targets`.
    UPDATE forwards SET addresses = addresses
     WHERE (account_id = ANY (concerned) OR members && concerned) AND account_id NOT IN (SELECT account_id FROM held_accounts);
    DELETE FROM share_notifications
     WHERE account_id = ANY (concerned) AND domain_of(owner_id) <> ALL (list_organisation_domains(domain_of(account_id)));
END $$;
COMMENT ON FUNCTION remove_crossing_rights IS
    'Remove the rights and memberships that connect some accounts with other organisations, and return a text for each.';

CREATE OR REPLACE FUNCTION has_stricter_sign_in(one text, other text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT (one IN (TABLE second_factor_domains) AND other NOT IN (TABLE second_factor_domains))
        OR (one IN (SELECT domain FROM passwordless_domains) AND other NOT IN (SELECT domain FROM passwordless_domains))
$$;
COMMENT ON FUNCTION has_stricter_sign_in IS 'Return whether one domain has a rule for signing in that another one lacks.';

CREATE OR REPLACE FUNCTION follow_domain_change(account bigint, former text, present text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF are_linked(former, present) THEN
        UPDATE grants SET domain = present
         WHERE domain = former AND mailbox_id IN (SELECT id FROM mailboxes WHERE account_id = account);
    ELSE
        PERFORM remove_crossing_rights(ARRAY[account]);
        PERFORM log_principal(former, 'R' || account, 'DELETE');
        PERFORM log_principal(present, 'R' || account, 'INSERT');
    END IF;
    PERFORM end_forbidden_sign_ins(ARRAY[account], present);
    PERFORM announce_everyone();
END $$;
COMMENT ON FUNCTION follow_domain_change IS 'Adapt the rights of an account whose primary address is now in another domain.';

-- ------------------------------------------------------------ links

CREATE OR REPLACE FUNCTION link_domains(one text, other text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept organisations;
    joining organisations;
    is_unclaimed boolean;
BEGIN
    PERFORM begin_domain_change(ARRAY[one, other]);
    kept := provide_organisation(one);
    joining := provide_organisation(other);
    IF NOT (has_terms(kept) OR has_addresses(kept.id) OR kept.is_declared AND NOT has_addresses(joining.id)) THEN
        kept := joining;
        joining := provide_organisation(one);
    END IF;
    is_unclaimed := joining.id <> kept.id AND NOT (joining.is_declared OR has_terms(joining) OR has_addresses(joining.id));
    IF is_unclaimed THEN
        joining.is_customer := kept.is_customer;
        -- Nobody has checked that the customer owns this name.
        UPDATE domains SET is_prepared = true
         WHERE organisation_id = joining.id AND kept.state <> 'prepared'
           AND kept.is_customer AND (kept.is_declared OR is_customer_by_default());
    ELSIF joining.state = 'prepared' AND kept.state IN ('active', 'locked') THEN
        UPDATE domains SET is_prepared = true WHERE organisation_id = joining.id;
        joining.state := kept.state;
    END IF;
    IF (has_terms(joining) OR has_addresses(joining.id)) AND (kept.state, kept.strangers) <> (joining.state, joining.strangers) THEN
        PERFORM refuse_change(format(
            '%s and %s differ in their state, or in whether their people are strangers: see `sora-admin organisations`', one, other));
    END IF;
    UPDATE organisations
       SET is_customer = is_customer OR joining.is_customer,
           is_declared = is_declared AND is_customer >= joining.is_customer OR joining.is_declared AND joining.is_customer >= is_customer,
           max_accounts = coalesce(max_accounts, joining.max_accounts),
           max_recipients = coalesce(max_recipients, joining.max_recipients), contact = coalesce(nullif(contact, ''), joining.contact)
     WHERE id = kept.id;
    UPDATE domains SET organisation_id = kept.id WHERE organisation_id = joining.id;
    PERFORM delete_unused_organisation(joining.id);
    PERFORM release_crossing_forwards(one) WHERE kept.is_customer <> joining.is_customer;
    PERFORM announce_organisation(list_organisation_domains(one));
END $$;
COMMENT ON FUNCTION link_domains IS 'Join the organisations of two domains. That of the first one stays, unless it is unused.';

CREATE OR REPLACE FUNCTION separate_domain(leaving text) RETURNS void LANGUAGE sql AS $$
    WITH made AS (
        INSERT INTO organisations (state, max_accounts, max_recipients, strangers, contact, is_customer, is_declared)
        SELECT CASE WHEN d.is_prepared AND state = 'active' THEN 'prepared' ELSE state END,
               max_accounts, max_recipients, strangers, contact, is_customer, is_declared
          FROM find_organisation(leaving), domains AS d WHERE d.domain = leaving RETURNING id, state
    )
    UPDATE domains SET organisation_id = made.id, is_prepared = is_prepared AND made.state <> 'prepared'
      FROM made WHERE leaving IN (domain, main_domain)
$$;
COMMENT ON FUNCTION separate_domain IS 'Give a domain and its aliases a new organisation with the same terms.';

CREATE OR REPLACE FUNCTION unlink_domain(leaving text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    domains text[];
    concerned bigint[];
BEGIN
    LOCK TABLE domains IN EXCLUSIVE MODE;
    domains := list_organisation_domains(leaving);
    IF cardinality(domains) = 1 THEN
        RETURN;
    END IF;
    PERFORM refuse_moving_domains(domains);
    concerned := ARRAY(SELECT account_id FROM addresses WHERE is_primary AND split_part(address, '@', 2) = ANY (domains));

    -- Without the group, a forward would lose mail, and a denial would open a mailbox to the group's members.
    PERFORM refuse_change(format('%s $%s@%s: remove that first', tie.text, p.name, p.domain))
       FROM addresses AS a JOIN accounts AS x ON x.id = a.account_id AND x.deleted_at IS DISTINCT FROM 'epoch'
      CROSS JOIN LATERAL (
            SELECT a.address || ' forwards to', (target ->> 1)::uuid
              FROM forwards AS f, json_array_elements(expand_targets(f.addresses, f.members, f.member_ids, false)) AS target
             WHERE f.account_id = x.id
             UNION ALL
            SELECT format('%s of %s denies rights to', b.name, a.address), (SELECT permanent_id FROM groups WHERE id = g.group_id)
              FROM mailboxes AS b JOIN grants AS g ON g.mailbox_id = b.id AND g.negative WHERE b.account_id = x.id
            ) AS tie (text, group_id)
       JOIN groups AS p ON p.permanent_id = tie.group_id
      WHERE a.is_primary AND a.account_id = ANY (concerned) AND (p.domain = leaving) <> (split_part(a.address, '@', 2) = leaving);

    PERFORM separate_domain(leaving);
    RETURN QUERY SELECT remove_crossing_rights(concerned);
    PERFORM announce_organisation(domains);
END $$;
COMMENT ON FUNCTION unlink_domain IS
    'Make a domain an organisation by itself. Returns a text for each right and membership that this has removed.';

-- ------------------------------------------------------------ alias domains

CREATE OR REPLACE FUNCTION add_alias_domain(alias text, main text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former organisations;
    present organisations;
BEGIN
    IF (alias, main) IN (TABLE alias_domains) THEN
        RETURN;
    END IF;
    PERFORM begin_domain_change(ARRAY[alias, main]);
    PERFORM refuse_change(format(
           '%s has %s; `sora-admin domains rename` gives all that it has to %s, and makes it an alias', alias, own.text, main))
       FROM (SELECT 'the address ' || a.address FROM addresses AS a JOIN accounts AS x ON x.id = a.account_id
              WHERE split_part(a.address, '@', 2) = alias AND x.deleted_at IS DISTINCT FROM 'epoch'
             UNION ALL SELECT format('the group $%s@%s', name, domain) FROM groups WHERE domain = alias
             UNION ALL SELECT 'a link with other domains' FROM linked_domains WHERE domain = alias
             UNION ALL SELECT 'the alias ' || domain FROM alias_domains WHERE main_domain = alias) AS own (text);
    former := provide_organisation(alias);
    present := provide_organisation(main);
    UPDATE domains
       SET organisation_id = present.id, main_domain = main, owned_since = now(),
           is_prepared = former.state = 'prepared' AND present.state <> 'prepared' OR (SELECT is_prepared FROM domains WHERE domain = main)
     WHERE domain = alias;
    PERFORM delete_unused_organisation(former.id);
    PERFORM announce_everyone();
END $$;
COMMENT ON FUNCTION add_alias_domain IS 'Make a domain that has nothing of its own an alias of another.';

CREATE OR REPLACE FUNCTION remove_alias_domain(alias text) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    main text;
BEGIN
    LOCK TABLE domains IN EXCLUSIVE MODE;
    SELECT main_domain INTO main FROM alias_domains WHERE domain = alias;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM refuse_moving_domains(ARRAY[main]);
    UPDATE domains SET main_domain = NULL, owned_since = now() WHERE domain = alias;
    PERFORM separate_domain(alias);
    PERFORM announce_domain_accounts(main);
    PERFORM announce_everyone();
    RETURN true;
END $$;
COMMENT ON FUNCTION remove_alias_domain IS 'End an alias domain. Returns false if the domain is none.';
