-- Headers and search texts in text packs. Rows of `bodies` are locked before those of `text_packs`.

CREATE OR REPLACE FUNCTION find_body_account(body bigint) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce((SELECT (SELECT b.account_id FROM mailboxes AS b WHERE b.id = m.mailbox_id)
                       FROM messages AS m WHERE m.body_id = body LIMIT 1), 0);
END $$;
COMMENT ON FUNCTION find_body_account IS 'Return an account that has a message with this body, or 0.';

CREATE OR REPLACE FUNCTION assign_waiting_texts(step integer, delay double precision, enough integer)
RETURNS integer LANGUAGE plpgsql AS $$
DECLARE
    ids bigint[];
    accounts bigint[];
BEGIN
    -- If a crash loses this, it is done again.
    PERFORM set_config('synchronous_commit', 'off', true);
    ids := ARRAY(
        SELECT w.body_id FROM (SELECT body_id FROM waiting_texts WHERE account_id IS NULL ORDER BY body_id LIMIT step) AS w
         WHERE (SELECT b.stored FROM bodies AS b WHERE b.id = w.body_id));
    WITH assigned AS (
        UPDATE waiting_texts SET account_id = find_body_account(body_id), due_at = now() + make_interval(secs => delay)
         WHERE body_id = ANY (ARRAY(SELECT body_id FROM waiting_texts WHERE body_id = ANY (ids) FOR UPDATE SKIP LOCKED))
        RETURNING account_id
    )
    SELECT array_agg(DISTINCT account_id) INTO accounts FROM assigned;
    -- An account is packed from its first body on until none is due, so its last body is marked.
    UPDATE waiting_texts SET due_at = now() WHERE body_id = ANY (ARRAY(
        SELECT (SELECT max(w.body_id) FROM waiting_texts AS w WHERE w.account_id = a.id)
          FROM unnest(accounts) AS a (id)
         WHERE EXISTS (SELECT FROM waiting_texts AS w WHERE w.account_id = a.id OFFSET enough - 1)));
    RETURN cardinality(ids);
END $$;
COMMENT ON FUNCTION assign_waiting_texts IS
    'Give uploaded bodies in waiting_texts their account and the time when they are due. Returns how many.';

CREATE OR REPLACE FUNCTION mark_text_garbage(ids bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- Packs that are marked already are locked too, so that a job that rewrites one counts its bodies afterwards.
    UPDATE text_packs SET garbage_since = coalesce(garbage_since, now()) WHERE id = ANY (ARRAY(
        SELECT p.id FROM text_packs AS p
         WHERE p.id = ANY (ARRAY(SELECT pack_id FROM packed_texts WHERE body_id = ANY (ids)
                                UNION SELECT pack_id FROM text_copies WHERE body_id = ANY (ids))) ORDER BY p.id FOR UPDATE));
    DELETE FROM text_copies WHERE body_id = ANY (ids);
    DELETE FROM packed_texts WHERE body_id = ANY (ids);
END $$;
COMMENT ON FUNCTION mark_text_garbage IS 'Take bodies out of their text packs, which the job then writes again.';

CREATE OR REPLACE FUNCTION refuse_text_pack(key text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO discarded_objects (object_key) SELECT key WHERE NOT EXISTS (SELECT FROM text_packs WHERE object_key = key)
        ON CONFLICT DO NOTHING;
    RETURN false;
END $$;
COMMENT ON FUNCTION refuse_text_pack IS
    'Have an unused pack deleted, also if the collector has been quicker than its writer. Returns false.';

CREATE OR REPLACE FUNCTION count_pack_members(pack bigint) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT count(*) FROM packed_texts WHERE pack_id = pack) + (SELECT count(*) FROM text_copies WHERE pack_id = pack);
END $$;
COMMENT ON FUNCTION count_pack_members IS 'Return how many bodies use a text pack.';

CREATE OR REPLACE FUNCTION record_text_pack(
    account bigint, key text, headers_octets integer, octets integer, hashes bytea[], written integer, ids bigint[],
    versions integer[], summaries bytea[], former bigint, former_key text, patience double precision
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    pack bigint := former;
    joined bigint[];
BEGIN
    PERFORM FROM bodies WHERE id = ANY (ids) ORDER BY id FOR NO KEY UPDATE;
    IF former IS NOT NULL THEN
        PERFORM FROM text_packs WHERE id = former AND object_key = former_key FOR UPDATE;
        IF NOT FOUND THEN
            RETURN refuse_text_pack(key);
        END IF;
    END IF;
    -- The collector may be deleting an object that is due.
    DELETE FROM discarded_objects WHERE object_key = key AND since > now();
    IF NOT FOUND THEN
        RETURN refuse_text_pack(key);
    END IF;
    IF former IS NULL THEN
        INSERT INTO text_packs (account_id, object_key, headers_size, size, headers_hash, bodies_hash, bodies)
        VALUES (account, key, headers_octets, octets, hashes[1], hashes[2], written) RETURNING id INTO pack;
    ELSE
        INSERT INTO discarded_objects (object_key, since) VALUES (former_key, now() + make_interval(secs => patience))
            ON CONFLICT DO NOTHING;
    END IF;

    -- A body that a newer parser has described meanwhile keeps waiting.
    WITH taken AS (
        DELETE FROM waiting_texts WHERE body_id = ANY (ARRAY(
            SELECT u.id FROM unnest(ids, versions) AS u (id, version)
             WHERE (SELECT b.description FROM bodies AS b WHERE b.id = u.id) <= u.version))
        RETURNING body_id
    )
    SELECT array_agg(body_id) INTO joined FROM taken;
    -- These texts were made from the bodies alone, after a pack was lost, say. The attachments must be read again.
    UPDATE bodies SET attachments = 1 WHERE id = ANY (ids) AND attachments = 2 AND EXISTS (
        SELECT FROM unnest(ids, summaries) AS u (body_id, new_summary) WHERE body_id = id AND new_summary IS NULL);
    -- Two nodes that begin a conversion together can queue a body that has just been packed.
    PERFORM mark_text_garbage(joined);
    INSERT INTO packed_texts (body_id, pack_id) SELECT unnest(joined), pack;
    INSERT INTO text_copies (body_id, account_id)
    SELECT DISTINCT body_id, holder
      FROM (SELECT m.body_id, (SELECT b.account_id FROM mailboxes AS b WHERE b.id = m.mailbox_id) AS holder
              FROM messages AS m WHERE m.body_id = ANY (joined) OFFSET 0) AS holders
     WHERE holder <> account;
    IF cardinality(array_remove(summaries, NULL)) > 0 THEN
        UPDATE bodies SET summary = summaries[array_position(ids, id)], envelope = '', structure = '', body = '',
                          preview = '', header = NULL
         WHERE id = ANY (joined) AND summaries[array_position(ids, id)] IS NOT NULL;
        DELETE FROM body_texts WHERE body_id = ANY (joined);
    END IF;
    UPDATE text_packs
       SET object_key = key, headers_size = headers_octets, size = octets, headers_hash = hashes[1],
           bodies_hash = hashes[2], bodies = written, needs_check = false,
           garbage_since = CASE WHEN count_pack_members(pack) < written THEN now() END
     WHERE id = pack;
    RETURN true;
END $$;
COMMENT ON FUNCTION record_text_pack IS
    'Record the object of a new or `former` text pack, with the texts of `written` bodies, of which `ids` are new. A '
    'body with a summary loses its texts in the database. Returns whether anything was recorded.';

CREATE OR REPLACE FUNCTION record_text_copies(
    account bigint, key text, headers_octets integer, octets integer, hashes bytea[], written integer, ids bigint[],
    sources text, former bigint, former_key text, patience double precision
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    pack bigint;
BEGIN
    PERFORM FROM bodies WHERE id = ANY (ids) ORDER BY id FOR NO KEY UPDATE;
    IF NOT record_text_pack(account, key, headers_octets, octets, hashes, written, '{}', '{}', '{}', former, former_key,
                            patience) THEN
        RETURN false;
    END IF;
    SELECT id INTO pack FROM text_packs WHERE object_key = key;
    -- A text that has changed since it was read is in an object with a new key.
    UPDATE text_copies AS c SET pack_id = pack
     WHERE c.body_id = ANY (ids) AND c.account_id = account AND c.pack_id IS NULL
       AND (SELECT p.object_key FROM packed_texts AS t JOIN text_packs AS p ON p.id = t.pack_id WHERE t.body_id = c.body_id)
           = ANY (string_to_array(sources, ' '));
    UPDATE text_packs SET has_copies = true, garbage_since = CASE WHEN count_pack_members(pack) < written THEN now() END
     WHERE id = pack;
    RETURN true;
END $$;
COMMENT ON FUNCTION record_text_copies IS
    'As `record_text_pack`, for texts that were copied from the objects whose keys `sources` has, with spaces between them.';

CREATE OR REPLACE FUNCTION drop_text_pack(pack bigint, key text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    account bigint;
BEGIN
    PERFORM FROM bodies WHERE id = ANY (ARRAY(SELECT body_id FROM packed_texts WHERE pack_id = pack))
      ORDER BY id FOR NO KEY UPDATE;
    DELETE FROM text_packs WHERE id = pack AND object_key = key RETURNING account_id INTO account;
    IF FOUND THEN
        WITH unpacked AS (DELETE FROM packed_texts WHERE pack_id = pack RETURNING body_id)
        INSERT INTO waiting_texts (body_id, account_id, due_at) SELECT body_id, account, now() FROM unpacked
            ON CONFLICT DO NOTHING;
        DELETE FROM text_copies WHERE pack_id = pack;
        INSERT INTO discarded_objects (object_key) VALUES (key) ON CONFLICT DO NOTHING;
    END IF;
END $$;
COMMENT ON FUNCTION drop_text_pack IS
    'Delete a text pack. The bodies that still use it wait for a new one; readers request copies again.';

CREATE OR REPLACE FUNCTION announce_attachment_texts(ids bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE bodies SET attachments = 2 WHERE id = ANY (ids);
    PERFORM remove_from_text_indexes(ids);
    -- Cached results of searches are outdated: for single messages, or for the mailbox if they are more than a batch of
    -- the job, because a body can have any number of copies.
    PERFORM CASE WHEN u.uid IS NULL THEN announce_descriptions_changed(m.mailbox_id, 1)
                 ELSE announce_search_text_changed(m.mailbox_id, u.uid) END
       FROM (SELECT mailbox_id, CASE WHEN count(*) <= 64 THEN array_agg(uid::bigint) END AS uids
               FROM messages WHERE body_id = ANY (ids) GROUP BY mailbox_id) AS m
       LEFT JOIN unnest(m.uids) AS u (uid) ON true;
END $$;
COMMENT ON FUNCTION announce_attachment_texts IS 'Record that the search texts of bodies now include their attachments.';

CREATE OR REPLACE FUNCTION record_attachments(target bigint, version integer, search_text text, has_files boolean)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM bodies WHERE id = target AND description <= version FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN;
    ELSIF search_text IS NULL THEN
        UPDATE bodies SET attachments = CASE WHEN has_files THEN 3 ELSE 0 END WHERE id = target;
    ELSE
        UPDATE body_texts SET body_text = search_text WHERE body_id = target;
        IF FOUND THEN
            -- A conversion may have read the former text. It leaves out a body that does not wait, until its next pass.
            DELETE FROM waiting_texts WHERE body_id = target;
            PERFORM announce_attachment_texts(ARRAY[target]);
        ELSE
            -- A body that was packed meanwhile keeps waiting. One whose texts are lost would be read without end.
            UPDATE bodies SET attachments = 3 WHERE id = target AND summary IS NULL;
        END IF;
    END IF;
END $$;
COMMENT ON FUNCTION record_attachments IS
    'Record that the files of a body were read, with its new search text in the database; NULL if they have no text.';

CREATE OR REPLACE FUNCTION record_attachment_pack(
    account bigint, key text, headers_octets integer, octets integer, hashes bytea[], written integer, ids bigint[],
    versions integer[], summaries bytea[], former bigint, former_key text, patience double precision
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    members bigint[] := ARRAY(
        SELECT id FROM bodies WHERE id = ANY (ids) AND summary IS NOT NULL AND description <= versions[1]
         ORDER BY id FOR NO KEY UPDATE);
    queued bigint[];
BEGIN
    -- Only waiting bodies join a pack, and these may be in another one.
    WITH added AS (INSERT INTO waiting_texts (body_id) SELECT unnest(members) ON CONFLICT DO NOTHING RETURNING body_id)
    SELECT array_agg(body_id) INTO queued FROM added;
    IF NOT record_text_pack(account, key, headers_octets, octets, hashes, written, members,
                            versions[1:cardinality(members)], summaries, former, former_key, patience) THEN
        DELETE FROM waiting_texts WHERE body_id = ANY (queued);
        RETURN false;
    END IF;
    PERFORM announce_attachment_texts(members);
    RETURN true;
END $$;
COMMENT ON FUNCTION record_attachment_pack IS 'As `record_text_pack`, for texts of one version that include attachments.';
