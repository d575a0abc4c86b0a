-- Annotations of mailboxes and of the server (RFC 5464).

CREATE OR REPLACE FUNCTION annotate(
    box bigint, reader bigint, entries text[], vals bytea[], entries_max integer, octets_max bigint
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    many record;
BEGIN
    -- The lock keeps concurrent changes from exceeding the limits together.
    PERFORM FROM accounts WHERE id = reader FOR NO KEY UPDATE;
    IF box IS NOT NULL THEN
        IF (lock_mailbox(box)).id IS NULL THEN
            RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
        END IF;
    END IF;
    DELETE FROM annotations AS a
     WHERE coalesce(a.mailbox_id, 0) = coalesce(box, 0) AND coalesce(a.account_id, 0) IN (0, reader)
       AND (a.account_id IS NULL) = starts_with(a.entry, '/shared/') AND a.entry = ANY (entries);
    INSERT INTO annotations (mailbox_id, account_id, entry, value)
    SELECT box, CASE WHEN NOT starts_with(u.entry, '/shared/') THEN reader END, u.entry, u.value
      FROM unnest(entries, vals) AS u (entry, value) WHERE u.value IS NOT NULL;
    SELECT count(*) AS n, coalesce(sum(octet_length(a.value) + octet_length(a.entry)), 0) AS octets INTO many
      FROM annotations AS a
     WHERE coalesce(a.mailbox_id, 0) = coalesce(box, 0) AND coalesce(a.account_id, 0) IN (0, reader);
    IF many.n > entries_max OR many.octets > octets_max THEN
        -- Removing annotations is always allowed.
        IF EXISTS (SELECT FROM unnest(vals) AS v WHERE v IS NOT NULL) THEN
            RAISE EXCEPTION USING ERRCODE = 'SO012', MESSAGE = 'too many annotations, or too much in them';
        END IF;
    END IF;
    PERFORM announce_account(reader);
    -- An annotation changes the mailbox's modseq (RFC 7162 3.2).
    UPDATE mailboxes SET highest_modseq = highest_modseq + 1 WHERE id = box;
    IF EXISTS (SELECT FROM unnest(entries) AS e WHERE starts_with(e, '/shared/')) THEN
        PERFORM announce(ARRAY[b.id], ARRAY[b.highest_modseq]) FROM mailboxes AS b WHERE b.id = box;
    END IF;
    IF '/shared/imapsieve/script' = ANY (entries) THEN
        PERFORM announce_event_script_changed(b.id, b.highest_modseq) FROM mailboxes AS b WHERE b.id = box;
    END IF;
END $$;
COMMENT ON FUNCTION annotate IS
    'Set annotations, all or none; NULL removes one. The limits apply to what one reader sees of a mailbox, or of the '
    'server.';
