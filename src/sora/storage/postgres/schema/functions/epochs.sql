-- Epochs. A crash or a fail-over may lose changes whose UIDs and modseqs clients know, so it begins a new epoch, in
-- which every mailbox skips numbers. A mailbox's row gets them when it is next written; until then readers add them.
-- `missed` is always the number of epochs that have begun since that of the row.

CREATE OR REPLACE FUNCTION current_epoch() RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT number FROM database_epoch), 0);
END $$;
COMMENT ON FUNCTION current_epoch IS 'Return the number of the present epoch.';

CREATE OR REPLACE FUNCTION count_skipped_uids(missed integer) RETURNS bigint LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    -- A restore also calls this in schemas that lack the column `pauses`.
    RETURN 100000::bigint * missed + (
        SELECT coalesce(sum(pause.value::bigint), 0)
          FROM database_epoch AS e, jsonb_each_text(to_jsonb(e) -> 'pauses') AS pause
         WHERE pause.key::integer > e.number - missed);
END $$;
COMMENT ON FUNCTION count_skipped_uids IS
    'Return how many UIDs the latest epochs have skipped. It is strict, so that `nullif(missed, 0)` saves the call.';

CREATE OR REPLACE FUNCTION skip_modseqs(modseq bigint, missed integer) RETURNS bigint LANGUAGE sql STABLE AS
$$ SELECT modseq + 10 * coalesce(count_skipped_uids(nullif(missed, 0)), 0) $$;
COMMENT ON FUNCTION skip_modseqs IS
    'Return a modseq or an id after the skips of some epochs. Each skips more than a standby can lag behind.';

CREATE OR REPLACE FUNCTION skip_uids(uid bigint, missed integer) RETURNS bigint LANGUAGE sql STABLE AS
$$ SELECT greatest(uid, least(uid + coalesce(count_skipped_uids(nullif(missed, 0)), 0), 4294867296)) $$;
COMMENT ON FUNCTION skip_uids IS
    'Return a UID or a UIDVALIDITY after the skips of some epochs. They have 32 bits; the last 100,000 are not skipped.';

CREATE OR REPLACE FUNCTION compute_lost_modseqs(
    lost_from bigint, lost_to bigint, kept int8multirange, highest bigint, missed integer
) RETURNS int8multirange LANGUAGE plpgsql STABLE AS $$
DECLARE
    lost int8multirange := int8multirange(int8range(lost_from, lost_to, '()')) - kept;
    present constant bigint := skip_modseqs(highest, missed);
BEGIN
    IF missed > 0 THEN
        -- Clients may know the HIGHESTMODSEQ of each epoch, and each stands for the present state.
        lost := lost + (SELECT range_agg(int8range(present - skip_modseqs(0, n), present - skip_modseqs(0, n - 1), '()'))
                          FROM generate_series(1, missed) AS n);
    END IF;
    RETURN lost;
END $$;
COMMENT ON FUNCTION compute_lost_modseqs IS
    'Return the modseqs of a mailbox that may belong to lost changes, from the columns of its row.';

CREATE OR REPLACE FUNCTION enter_epoch(boxes bigint[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    present constant integer := current_epoch();
BEGIN
    PERFORM FROM mailboxes WHERE id = ANY (boxes) AND epoch < present ORDER BY id FOR NO KEY UPDATE;
    UPDATE mailboxes AS b
       SET (highest_modseq, uid_next, recent_from, lost_from, lost_to, kept_modseqs, epoch) = (
           SELECT s.modseq, s.uid, CASE WHEN b.recent_from < b.uid_next THEN b.recent_from ELSE s.uid END,
                  lower(s.lost) - 1, s.modseq,
                  -- No client can continue from before `forgotten_modseq`, so the list does not grow for ever.
                  int8multirange(range_merge(s.lost)) - s.lost - int8multirange(int8range(NULL, b.forgotten_modseq)), present
             FROM (SELECT skip_modseqs(b.highest_modseq, present - b.epoch), skip_uids(b.uid_next, present - b.epoch),
                          compute_lost_modseqs(b.lost_from, b.lost_to, b.kept_modseqs, b.highest_modseq, present - b.epoch)
                  ) AS s (modseq, uid, lost))
     WHERE b.id = ANY (boxes) AND b.epoch < present;
END $$;
COMMENT ON FUNCTION enter_epoch IS
    'Store the skips of missed epochs in the rows of mailboxes. Readers see no difference, so nothing is announced.';

CREATE OR REPLACE FUNCTION lock_mailbox(box_id bigint) RETURNS mailboxes LANGUAGE plpgsql AS $$
DECLARE
    box mailboxes;
BEGIN
    SELECT * INTO box FROM mailboxes WHERE id = box_id AND epoch >= coalesce((SELECT number FROM database_epoch), 0)
       FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        PERFORM enter_epoch(ARRAY[box_id]);
        SELECT * INTO box FROM mailboxes WHERE id = box_id FOR NO KEY UPDATE;
    END IF;
    RETURN box;
END $$;
COMMENT ON FUNCTION lock_mailbox IS
    'Lock a mailbox and return its row with the numbers of the present epoch; all columns are NULL if it does not exist. '
    'Every function that assigns UIDs or modseqs calls this first.';

CREATE OR REPLACE FUNCTION find_timeline() RETURNS integer LANGUAGE plpgsql AS $$
BEGIN
    RETURN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::integer;
EXCEPTION WHEN insufficient_privilege OR undefined_function OR feature_not_supported OR object_not_in_prerequisite_state THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION find_timeline IS 'Return the primary''s timeline; NULL if a managed database does not tell it.';

CREATE OR REPLACE FUNCTION begin_epoch_if_needed() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    present_timeline integer;
    missed integer;
BEGIN
    IF pg_is_in_recovery() THEN
        RETURN false;
    END IF;
    IF current_setting('transaction_read_only')::boolean THEN
        -- This session must not change anything later either, because it would skip this step.
        PERFORM set_config('default_transaction_read_only', 'on', false);
        RETURN false;
    END IF;
    IF EXISTS (SELECT FROM unbroken) THEN
        RETURN true;
    END IF;
    LOCK TABLE unbroken IN SHARE ROW EXCLUSIVE MODE;
    IF EXISTS (SELECT FROM unbroken) THEN
        RETURN true;
    END IF;
    -- Waiting for a standby would delay all service while it is down. A standby repeats this step when it is promoted.
    PERFORM set_config('synchronous_commit', 'local', true);
    -- A standby that lags may lack the epochs of the primaries before it. Its timeline counts these primaries, but not
    -- their crashes, so each stands for five epochs. The limit is for a database that was copied into another system.
    present_timeline := find_timeline();
    missed := least(greatest(5 * (present_timeline - (SELECT timeline FROM database_epoch)), 1), 50);
    INSERT INTO database_epoch (number) SELECT 0 WHERE NOT EXISTS (SELECT FROM database_epoch);
    UPDATE database_epoch SET number = number + missed, timeline = present_timeline;
    IF EXISTS (SELECT FROM accounts) THEN
        -- Running processes and clients may know mailboxes, bodies and messages by lost numbers.
        PERFORM setval(name, CASE name WHEN 'uid_validities' THEN skip_uids(nextval(name), missed)
                                       ELSE skip_modseqs(nextval(name), missed) END)
           FROM (SELECT quote_ident(sequencename) AS name FROM pg_sequences
                  WHERE schemaname = current_schema AND pg_has_role(sequenceowner, 'USAGE')
                    AND data_type = 'bigint'::regtype) AS ours;
    END IF;
    INSERT INTO unbroken DEFAULT VALUES;
    RETURN true;
END $$;
COMMENT ON FUNCTION begin_epoch_if_needed IS
    'After a crash or a fail-over, begin a new epoch and skip ids, before anything else is changed. Returns false if this '
    'database accepts no changes.';
