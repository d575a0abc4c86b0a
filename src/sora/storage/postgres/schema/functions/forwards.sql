-- Forwards and lists.

CREATE OR REPLACE FUNCTION expand_targets(names text[], numbers bigint[], ids jsonb, with_members boolean)
RETURNS json LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH named AS (
            SELECT t.address, t.number, t.n, starts_with(t.address, '$') AS is_group,
                   (ids ->> CASE WHEN t.number = 0 THEN t.address ELSE t.number::text END)::uuid AS id
              FROM unnest(names, numbers) WITH ORDINALITY AS t (address, number, n)
        ), named_groups AS (
            -- An earlier program stores no id.
            SELECT t.n, g.id AS row_id, coalesce('$' || g.name || '@' || g.domain, t.address) AS address,
                   coalesce(t.id, g.permanent_id) AS id
              FROM named AS t
              LEFT JOIN groups AS g ON g.permanent_id = coalesce(t.id, (
                   SELECT permanent_id FROM groups
                    WHERE domain = split_part(t.address, '@', 2) AND name = substr(split_part(t.address, '@', 1), 2)))
             WHERE t.is_group
        ), expanded AS (
            SELECT t.n, CASE WHEN a.account_id = p.account_id THEN t.address ELSE coalesce(p.address, t.address) END AS address,
                   coalesce(t.id, x.permanent_id) AS id,
                   CASE WHEN t.id IS NULL AND x.id IS NULL THEN nullif(t.number, 0) END AS unverified,
                   p.account_id AS account, coalesce(x.status = 'deleted' AND k.account_id IS NULL, false) AS is_deleted
              FROM named AS t
              LEFT JOIN addresses AS a ON a.address = regexp_replace(t.address, '\+[^@]*@', '@')
              LEFT JOIN accounts AS x ON x.permanent_id = coalesce(t.id, (
                   SELECT permanent_id FROM accounts WHERE id = t.number AND id = a.account_id))
              LEFT JOIN absent_accounts AS k ON k.account_id = x.id
              LEFT JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
                    AND x.status <> 'deleted' AND k.account_id IS NULL
             WHERE NOT t.is_group
             UNION ALL
            SELECT g.n, g.address, g.id, NULL, NULL, false FROM named_groups AS g
             UNION ALL
            SELECT g.n, p.address, x.permanent_id, NULL, x.id, false
              FROM named_groups AS g
              JOIN group_members AS m ON m.group_id = g.row_id
              JOIN accounts AS x ON x.id = m.account_id AND x.status <> 'deleted'
              JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
             WHERE with_members
        )
        SELECT coalesce(json_agg(json_build_array(e.address, e.id, e.unverified, e.account, e.is_deleted)
                                 ORDER BY e.n, e.account IS NOT NULL, e.address), '[]')
          FROM expanded AS e);
END $$;
COMMENT ON FUNCTION expand_targets IS
    'Return targets, which are given as in the table forwards, with their present names and their rows in this '
    'database. with_members: each group is followed by its members.';

CREATE OR REPLACE FUNCTION read_forward(owner bigint, with_members boolean) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT json_build_array(f.keep_copy, f.members_may_send, f.is_list,
                                    expand_targets(f.addresses, f.members, f.member_ids, with_members))::text
              FROM forwards AS f WHERE f.account_id = owner);
END $$;
COMMENT ON FUNCTION read_forward IS 'Return the forward of an account as JSON, with its targets as of `expand_targets`.';

CREATE OR REPLACE FUNCTION release_foreign_targets() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    own_domain constant text := domain_of(NEW.account_id);
    released text[] := '{}';
    target record;
BEGIN
    IF current_setting('sora.is_moving', true) = 'on' THEN
        RETURN NEW;
    END IF;
    FOR target IN
        -- For an address in an alias domain, `expand_targets` gives the primary address of its holder.
        SELECT t.n, CASE WHEN a.account_id = x.id THEN NEW.addresses[t.n] ELSE t.entry ->> 0 END AS address
          FROM json_array_elements(expand_targets(NEW.addresses, NEW.members, NEW.member_ids, false)) WITH ORDINALITY AS t (entry, n)
          LEFT JOIN accounts AS x ON x.permanent_id = (t.entry ->> 1)::uuid
          LEFT JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
          LEFT JOIN addresses AS a ON a.address = resolve_address(regexp_replace(NEW.addresses[t.n], '\+[^@]*@', '@'))
         WHERE NEW.members[t.n] <> 0
           AND NOT have_same_owner(own_domain, coalesce(p.address, t.entry ->> 0))
           -- The next holder of a deleted member's address was never added.
           AND NOT (t.entry ->> 4)::boolean AND (x.id IS NOT NULL OR EXISTS (SELECT FROM own_cell))
    LOOP
        released := released || NEW.members[target.n]::text;
        NEW.members[target.n] := 0;
        NEW.addresses[target.n] := target.address;
    END LOOP;
    NEW.member_ids := NEW.member_ids - released;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION release_foreign_targets IS 'Keep only the address of each target that is an account of another owner.';
