CREATE OR REPLACE FUNCTION remember(
    accounts bigint[], keys bytea[], seconds double precision[], agains boolean[]
) RETURNS integer[] LANGUAGE plpgsql AS $$
DECLARE
    fresh integer[] := '{}';
    one record;
BEGIN
    -- Sorted by key, so that concurrent callers cannot deadlock.
    FOR one IN
        SELECT u.account, u.key, u.seconds, u.again, u.n
          FROM unnest(accounts, keys, seconds, agains) WITH ORDINALITY AS u (account, key, seconds, again, n)
         ORDER BY u.account, u.key, u.n
    LOOP
        INSERT INTO remembered AS r (account_id, key, until)
        VALUES (one.account, one.key, clock_timestamp() + make_interval(secs => one.seconds))
            ON CONFLICT (account_id, key) DO UPDATE SET until = excluded.until WHERE r.until <= clock_timestamp();
        IF FOUND THEN
            fresh := fresh || one.n::integer;
        ELSIF one.again THEN
            UPDATE remembered SET until = clock_timestamp() + make_interval(secs => one.seconds)
             WHERE account_id = one.account AND key = one.key;
        END IF;
    END LOOP;
    RETURN fresh;
END $$;
COMMENT ON FUNCTION remember IS
    'Remember keys for some seconds. Returns the positions of those that were not known. A known key keeps its expiry '
    'time, unless `again` is set.';

CREATE OR REPLACE FUNCTION queue_outgoing(
    bodies_of bigint[], accounts bigint[], reasons text[], senders text[], recipients text[], heads bytea[],
    wishes_of text[], lifetimes double precision[],
    keys bytea[], seconds double precision[], member_copies text[]
) RETURNS void LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    once integer[] := ARRAY(SELECT n::integer FROM unnest(keys) WITH ORDINALITY AS u (key, n) WHERE key IS NOT NULL ORDER BY n);
    fresh integer[];
BEGIN
    IF cardinality(once) > 0 THEN
        fresh := remember(
            ARRAY(SELECT accounts[n] FROM unnest(once) AS n), ARRAY(SELECT keys[n] FROM unnest(once) AS n),
            ARRAY(SELECT seconds[n] FROM unnest(once) AS n), array_fill(false, ARRAY[cardinality(once)]));
        once := ARRAY(SELECT n FROM unnest(once) WITH ORDINALITY AS u (n, place) WHERE place::integer <> ALL (fresh));
    END IF;
    -- A body that is used again must not be collected.
    UPDATE bodies SET condemned_at = NULL WHERE condemned_at IS NOT NULL AND id = ANY (bodies_of);
    INSERT INTO outbox (account_id, reason, sender, recipient, head, body_id, wishes, expires_at, member_copy)
    SELECT accounts[n], reasons[n], senders[n], recipients[n], heads[n], bodies_of[n], wishes_of[n]::jsonb,
           now() + make_interval(secs => lifetimes[n]), member_copies[n]::jsonb
      FROM generate_series(1, cardinality(reasons)) AS n WHERE n <> ALL (once) ORDER BY n;
    IF FOUND THEN
        PERFORM announce_outgoing_mail_queued();
    END IF;
END $$;
COMMENT ON FUNCTION queue_outgoing IS
    'Queue outgoing messages. One with a key is queued only if the key is not known yet (see `remember`), so that it is '
    'sent once.';

CREATE OR REPLACE FUNCTION give_up_mail(message bigint, why text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    UPDATE outbox SET failed_at = now(), error = why, attempts = attempts + 1, leased_until = NULL
     WHERE id = message AND failed_at IS NULL;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION give_up_mail IS 'Mark an outgoing message as failed. Returns whether it was not marked before.';
