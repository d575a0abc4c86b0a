-- Joining the messages of conversations into threads.

CREATE OR REPLACE FUNCTION delete_unused_thread_links(account bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH used AS MATERIALIZED (
        SELECT DISTINCT m.thread_id FROM mailboxes AS b JOIN messages AS m ON m.mailbox_id = b.id
         WHERE b.account_id = account
    )
    DELETE FROM thread_links AS l
     WHERE l.account_id = account AND NOT EXISTS (SELECT FROM used WHERE used.thread_id = l.thread_id);
    DELETE FROM thread_moves AS v USING mailboxes AS b
     WHERE b.account_id = account AND v.mailbox_id = b.id AND v.modseq <= b.forgotten_modseq;
    UPDATE linked_accounts
       SET links_added = 0, links_kept = (SELECT count(*) FROM thread_links WHERE account_id = account)
     WHERE account_id = account;
END $$;
COMMENT ON FUNCTION delete_unused_thread_links IS
    'Delete the links of threads without messages, and the moves from before the oldest state that clients can continue.';

CREATE OR REPLACE FUNCTION keep_messages_linked(source mailboxes, source_uid bigint, target mailboxes, n bigint)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    linked_uid bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM linked_mailboxes AS l WHERE l.mailbox_id = source.id
                      AND l.uid_validity = source.uid_validity AND l.last_uid >= source_uid) THEN
        RETURN;
    END IF;
    linked_uid := coalesce((SELECT l.last_uid FROM linked_mailboxes AS l
                             WHERE l.mailbox_id = target.id AND l.uid_validity = target.uid_validity), 0);
    IF linked_uid + 1 < target.uid_next AND EXISTS (
        SELECT FROM messages WHERE mailbox_id = target.id AND uid > linked_uid AND uid < target.uid_next
    ) THEN
        RETURN;
    END IF;
    -- A running `save_thread_links` may join the threads of these messages and miss them, so they must be linked again
    -- then. It holds this row and may wait for the mailboxes, so the row must not be waited for here.
    UPDATE linked_accounts SET version = version
     WHERE account_id = (SELECT account_id FROM linked_accounts WHERE account_id = target.account_id
                            FOR NO KEY UPDATE SKIP LOCKED);
    IF FOUND THEN
        INSERT INTO linked_mailboxes (mailbox_id, uid_validity, last_uid)
        VALUES (target.id, target.uid_validity, target.uid_next + n - 1)
            ON CONFLICT (mailbox_id) DO UPDATE SET uid_validity = excluded.uid_validity, last_uid = excluded.last_uid;
    END IF;
END $$;
COMMENT ON FUNCTION keep_messages_linked IS
    'Count `n` copied or moved messages of one account as linked in the target, if they (up to `source_uid`) and all '
    'earlier messages of the target are. The arguments are the locked mailboxes before the transfer.';

CREATE OR REPLACE FUNCTION save_thread_links(
    account bigint, read_version bigint, keys bigint[], key_threads bigint[], losers bigint[], winners bigint[],
    boxes bigint[], uids bigint[], threads bigint[]
) RETURNS bigint[] LANGUAGE plpgsql SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    progress linked_accounts%ROWTYPE;
    move record;
    before mailboxes;
    fresh bigint;
    changed bigint[] := '{}';
    modseqs bigint[] := '{}';
BEGIN
    -- A reading client waits for this, and links that a crash loses are made again.
    PERFORM set_config('synchronous_commit', 'off', true);
    INSERT INTO linked_accounts AS a (account_id, version, links_added)
    SELECT id, 1, cardinality(keys) FROM accounts WHERE id = account
        ON CONFLICT (account_id) DO UPDATE SET version = a.version + 1, links_added = a.links_added + cardinality(keys)
     WHERE a.version = read_version
    RETURNING a.* INTO progress;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    INSERT INTO thread_links SELECT account, u.key, u.thread FROM unnest(keys, key_threads) AS u (key, thread);
    IF cardinality(losers) > 0 THEN
        UPDATE thread_links AS l SET thread_id = g.winner FROM unnest(losers, winners) AS g (loser, winner)
         WHERE l.account_id = account AND l.thread_id = g.loser;
    END IF;
    -- Sorted by mailbox, because all writers lock mailboxes in this order.
    FOR move IN
        SELECT w.box, array_agg(w.uid) AS uids, array_agg(w.thread) AS threads
          FROM (SELECT p.box, p.uid, p.thread FROM unnest(boxes, uids, threads) AS p (box, uid, thread)
                 WHERE p.thread <> (SELECT m.thread_id FROM messages AS m WHERE m.mailbox_id = p.box AND m.uid = p.uid)
                 UNION
                SELECT m.mailbox_id, m.uid, g.winner
                  FROM mailboxes AS b JOIN messages AS m ON m.mailbox_id = b.id
                  JOIN unnest(losers, winners) AS g (loser, winner) ON g.loser = m.thread_id
                 WHERE b.account_id = account AND cardinality(losers) > 0) AS w
         GROUP BY w.box ORDER BY w.box
    LOOP
        before := lock_mailbox(move.box);
        CONTINUE WHEN before.id IS NULL;
        -- 2: `interfaces.thread_links.RETHREADING_STEP`.
        UPDATE mailboxes SET highest_modseq = highest_modseq + 2, changed_modseq = highest_modseq + 2
         WHERE id = move.box RETURNING highest_modseq INTO fresh;
        PERFORM record_flag_change(move.box, before.messages, before.changed_modseq, fresh,
                                   (SELECT range_agg(int8range(uid, uid + 1)) FROM unnest(move.uids) AS uid));
        INSERT INTO thread_moves (mailbox_id, modseq, uid, former_thread)
        SELECT m.mailbox_id, fresh, m.uid, m.thread_id FROM messages AS m
         WHERE m.mailbox_id = move.box AND m.uid = ANY (move.uids);
        UPDATE messages AS m SET thread_id = u.thread, modseq = fresh
          FROM unnest(move.uids, move.threads) AS u (uid, thread) WHERE m.mailbox_id = move.box AND m.uid = u.uid;
        changed := changed || move.box;
        modseqs := modseqs || fresh;
    END LOOP;
    INSERT INTO linked_mailboxes (mailbox_id, uid_validity, last_uid)
    SELECT b.id, b.uid_validity, max(p.uid) FROM unnest(boxes, uids) AS p (box, uid) JOIN mailboxes AS b ON b.id = p.box
     GROUP BY b.id
        ON CONFLICT (mailbox_id) DO UPDATE SET uid_validity = excluded.uid_validity, last_uid = excluded.last_uid;
    -- The clean-up reads the whole account, so it runs only when the links have doubled.
    IF progress.links_added > greatest(progress.links_kept, 10000) THEN
        PERFORM delete_unused_thread_links(account);
    END IF;
    PERFORM announce(changed, modseqs);
    RETURN changed;
END $$;
COMMENT ON FUNCTION save_thread_links IS
    'Apply a `LinkPlan` to a page of messages. Returns the mailboxes with messages that got another thread; NULL if the '
    'account''s version is not `read_version` any more.';
