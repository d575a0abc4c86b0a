-- Expiry of old messages.

CREATE OR REPLACE FUNCTION expire_old(
    after bigint, boxes integer, step integer, everywhere double precision, names text[], ages double precision[],
    OUT places bigint[], OUT uids bigint[], OUT upto bigint
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    one record;
    box mailboxes%ROWTYPE;
    gone tid[];
    named bigint[];
BEGIN
    places := '{}';
    uids := '{}';
    SELECT max(k.id) INTO upto FROM (SELECT id FROM mailboxes WHERE id > after ORDER BY id LIMIT boxes) AS k;
    -- Save dates ascend with UIDs, so the message with the lowest UID is the oldest.
    FOR one IN
        -- The mailboxes that the rules name are looked up once for each account, which may have thousands of others.
        WITH ruled AS MATERIALIZED (
            SELECT a.account_id, p.roots, p.root_ages
              FROM (SELECT DISTINCT account_id FROM mailboxes WHERE id > after AND id <= upto) AS a
             CROSS JOIN LATERAL (
                   SELECT array_agg(p.name) AS roots, array_agg(u.age) AS root_ages
                     FROM (SELECT name, special_use FROM mailboxes WHERE account_id = a.account_id OFFSET 0) AS p
                     JOIN unnest(names, ages) AS u (name, age) ON p.name = u.name OR p.special_use = '\' || u.name) AS p
             WHERE a.account_id <> 0
        )
        SELECT b.id, r.since
          FROM mailboxes AS b JOIN ruled USING (account_id)
         CROSS JOIN LATERAL (
               SELECT now() - make_interval(secs => least(everywhere, min(u.age))) AS since
                 FROM unnest(ruled.roots, ruled.root_ages) AS u (root, age)
                WHERE starts_with(b.name || '/', u.root || '/')
                  AND (b.renamed_at IS NULL OR b.renamed_at < now() - make_interval(secs => u.age))) AS r
         WHERE b.id > after AND b.id <= upto AND b.messages > 0
           AND NOT EXISTS (SELECT FROM held_accounts AS k WHERE k.account_id = b.account_id)
           AND (SELECT m.save_date FROM messages AS m WHERE m.mailbox_id = b.id ORDER BY m.uid LIMIT 1) < r.since
         ORDER BY b.id
    LOOP
        SELECT * INTO box FROM mailboxes WHERE id = one.id FOR NO KEY UPDATE;
        CONTINUE WHEN NOT FOUND;
        SELECT array_agg(k.place ORDER BY k.uid), array_agg(k.uid ORDER BY k.uid) INTO gone, named
          FROM (SELECT ctid AS place, uid, save_date FROM messages WHERE mailbox_id = box.id
                 ORDER BY uid LIMIT step - cardinality(uids)) AS k
         WHERE k.save_date < one.since;
        CONTINUE WHEN gone IS NULL;
        PERFORM expunge_rows(box.id, gone, 'expunge', NULL, '', 'cleanup', '');
        places := places || array_fill(box.id, ARRAY[cardinality(named)]);
        uids := uids || named;
        IF cardinality(uids) >= step THEN
            upto := box.id - 1;
            RETURN;
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION expire_old IS
    'Expunge at most `step` messages that exceed their maximum age, in the next `boxes` mailboxes after `after`. '
    'everywhere: the maximum age in seconds; names, ages: those of mailboxes with this name or special use, and of those '
    'below. Returns the UIDs with their mailboxes, and in `upto` the last examined mailbox, NULL after the last one.';
