-- compat: 113
-- An organisation is the operator's own until a decision makes it a customer (docs/design/organisations.md).

SET LOCAL sora.is_moving = 'on';

ALTER TABLE domains ADD is_prepared boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN domains.is_prepared IS 'The domain was prepared when it joined a served organisation, and is not served yet.';

ALTER TABLE organisations ADD is_customer boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN organisations.is_customer IS 'The provider has given it terms, or a key or an administrator of its own.';
UPDATE organisations SET is_customer = true
 WHERE state <> 'active' OR num_nonnulls(max_accounts, max_recipients) > 0 OR strangers OR contact <> ''
    OR id IN (SELECT organisation_id FROM api_keys JOIN domains USING (domain))
    OR id IN (SELECT (array_agg(d.organisation_id))[1] FROM administrators AS a JOIN domains AS d ON d.domain = ANY (a.domains)
               GROUP BY a.account_id HAVING count(DISTINCT d.organisation_id) = 1);

ALTER TABLE sent_recipients ADD automatic bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN sent_recipients.automatic IS 'The part of `recipients` that incoming mail has caused.';

-- A member with another owner becomes the address under which the forward shows it now.
-- Only the cell directory knows that address for a member in another cell, so the job `hand_overs` converts those.
ALTER TABLE forwards DISABLE TRIGGER USER;
WITH targets AS (
    SELECT f.account_id, t.n, t.member, t.address,
           CASE WHEN a.account_id = x.id OR x.status = 'deleted' THEN t.address ELSE coalesce(p.address, t.address) END AS shown,
           t.member <> 0 AND theirs.organisation_id IS DISTINCT FROM ours.organisation_id
               AND EXISTS (SELECT FROM organisations WHERE is_customer AND id IN (ours.organisation_id, theirs.organisation_id))
               AND NOT (x.id IS NULL AND f.member_ids ? t.member::text AND EXISTS (SELECT FROM own_cell)) AS is_foreign
      FROM forwards AS f JOIN addresses AS o ON o.account_id = f.account_id AND o.is_primary
      JOIN domains AS ours ON ours.domain = split_part(o.address, '@', 2)
     CROSS JOIN unnest(f.addresses, f.members) WITH ORDINALITY AS t (address, member, n)
      LEFT JOIN accounts AS x ON x.permanent_id = (f.member_ids ->> t.member::text)::uuid
                             AND x.id NOT IN (SELECT account_id FROM absent_accounts)
      LEFT JOIN addresses AS p ON p.account_id = x.id AND p.is_primary
      LEFT JOIN addresses AS a ON a.address = regexp_replace(t.address, '\+[^@]*@', '@')
      LEFT JOIN domains AS theirs ON theirs.domain = split_part(coalesce(p.address, t.address), '@', 2)
)
UPDATE forwards AS f SET addresses = c.addresses, members = c.members, member_ids = f.member_ids - c.released
  FROM (SELECT account_id, array_agg(CASE WHEN is_foreign THEN shown ELSE address END ORDER BY n) AS addresses,
               array_agg(CASE WHEN is_foreign THEN 0 ELSE member END ORDER BY n) AS members,
               array_agg(member::text) FILTER (WHERE is_foreign) AS released
          FROM targets GROUP BY account_id HAVING bool_or(is_foreign)) AS c
 WHERE c.account_id = f.account_id;
ALTER TABLE forwards ENABLE TRIGGER USER;
