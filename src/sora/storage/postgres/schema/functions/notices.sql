-- Notifications of the change feed. PostgreSQL holds one lock for the whole server from a transaction's NOTIFY until a
-- synchronous standby has confirmed its commit. So such a transaction queues its notices, and another one sends them.

CREATE OR REPLACE FUNCTION send_notice(payload text) RETURNS void LANGUAGE sql AS $$
    SELECT CASE current_setting('synchronous_standby_names') WHEN '' THEN pg_notify('sora', payload)
                ELSE queue_notice(payload) END
$$;
COMMENT ON FUNCTION send_notice IS
    'Notify all processes after the commit. Only changes of passwords, rights and routes call `pg_notify` themselves.';

CREATE OR REPLACE FUNCTION queue_notice(payload text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Only the store's own connections send queued notices.
    IF current_setting('synchronous_commit') IN ('off', 'local')
       OR current_setting('sora.sends_queued_notices', true) IS DISTINCT FROM 'on' THEN
        PERFORM pg_notify('sora', payload);
    ELSE
        INSERT INTO queued_notices VALUES (pg_current_xact_id(), payload);
        -- `connection/adapter.py` reads this text. INFO always reaches the client, and not the server's log.
        RAISE INFO 'sora queued notices of %', pg_current_xact_id();
    END IF;
END $$;
COMMENT ON FUNCTION queue_notice IS 'Queue a notice if the commit waits for a standby, and tell the client so.';

-- The table is nearly empty but has many dead rows. The index also makes all callers lock rows in the same order.
CREATE OR REPLACE FUNCTION send_queued_notices(first_id xid8, last_id xid8) RETURNS void LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    notice text;
BEGIN
    FOR notice IN DELETE FROM queued_notices WHERE transaction_id BETWEEN first_id AND last_id RETURNING payload LOOP
        PERFORM pg_notify('sora', notice), set_config('synchronous_commit', 'off', true);
    END LOOP;
END $$;
COMMENT ON FUNCTION send_queued_notices IS
    'Send the notices of a range of committed transactions. The calling transaction then waits for no standby.';

CREATE OR REPLACE FUNCTION send_remaining_notices() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    running pg_snapshot;
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        RETURN;
    END IF;
    running := pg_current_snapshot();
    PERFORM send_queued_notices(coalesce(nullif(current_setting('sora.notices_sent_before', true), ''), '0')::xid8,
                                pg_snapshot_xmax(running));
    -- Earlier transactions have ended. A backup keeps their dead rows for hours, and the next call need not read those.
    PERFORM set_config('sora.notices_sent_before', pg_snapshot_xmin(running)::text, false);
END $$;
COMMENT ON FUNCTION send_remaining_notices IS
    'Send all queued notices, including those of processes that have died or hang since their commit.';
