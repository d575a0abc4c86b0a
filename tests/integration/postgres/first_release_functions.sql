-- The functions of the first release, which came with its deltas: what an upgrade finds in such a database.

CREATE FUNCTION uid_octets(uid bigint) RETURNS bytea LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS
$$ SELECT int4send(uid::bit(32)::integer) $$;

CREATE FUNCTION announce(mailboxes bigint[], modseqs bigint[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- A payload holds 8000 octets, an entry is 40 at most.
    step constant integer := 190;
BEGIN
    FOR begins IN 1 .. coalesce(cardinality(mailboxes), 0) BY step LOOP
        PERFORM pg_notify('sora', (
            SELECT string_agg(m || ':' || q, ',')
              FROM unnest(mailboxes[begins : begins + step - 1], modseqs[begins : begins + step - 1]) AS u (m, q)));
    END LOOP;
END $$;

CREATE FUNCTION keywords_spelled(known text[], words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT array_agg(coalesce((SELECT k FROM unnest(known) AS k WHERE lower(k) = lower(w) LIMIT 1), w) ORDER BY o)
      FROM (SELECT DISTINCT ON (lower(word)) word, ordinal FROM unnest(words) WITH ORDINALITY AS u (word, ordinal)
             ORDER BY lower(word), ordinal) AS one (w, o)
$$;

CREATE FUNCTION keywords_merged(known text[], words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT known || coalesce(array_agg(w ORDER BY o), '{}')
      FROM unnest(keywords_spelled(known, words)) WITH ORDINALITY AS u (w, o)
     WHERE w <> ALL (known)
$$;

CREATE FUNCTION keywords_changed(had text[], change text, words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE change
        WHEN 'add' THEN nullif(coalesce(had, '{}') || ARRAY(
            SELECT w FROM unnest(words) WITH ORDINALITY AS u (w, o) WHERE w <> ALL (coalesce(had, '{}')) ORDER BY o), '{}')
        WHEN 'remove' THEN nullif(ARRAY(
            SELECT h FROM unnest(had) WITH ORDINALITY AS u (h, o) WHERE h <> ALL (coalesce(words, '{}')) ORDER BY o), '{}')
        ELSE CASE WHEN had @> words AND had <@ words THEN had ELSE words END
    END
$$;

CREATE FUNCTION insert_bodies(
    scopes text[], hashes bytea[], sizes bigint[], keys text[], datas bytea[], sent_ats timestamptz[],
    sent_days date[], threads bigint[], envelopes bytea[], structures bytea[], plain_structures bytea[],
    headers bytea[], subjects text[], base_subjects text[], sorts_from text[], sorts_to text[], sorts_cc text[],
    displays_from text[], displays_to text[], message_ids text[], answers text[], references_of text[],
    previews text[], completes boolean[], fields_of text[], header_texts text[], texts text[],
    OUT ids bigint[], OUT made bigint[]
) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
    one record;
BEGIN
    ids := ARRAY(SELECT nextval('bodies_id_seq') FROM generate_series(1, cardinality(hashes)));
    WITH body AS (
        INSERT INTO bodies AS b (id, scope, hash, size, object_key, stored, sent_at, sent_day, thread, envelope,
                                 structure, body, header, subject, base_subject, sort_from, sort_to, sort_cc,
                                 display_from, display_to, message_id, in_reply_to, refs, preview)
        SELECT u.id, u.scope, u.hash, u.size, u.object_key, datas[u.n] IS NULL, u.sent_at, u.sent_day, u.thread,
               u.envelope, u.structure, u.body, headers[u.n], u.subject, u.base_subject, u.sort_from, u.sort_to,
               u.sort_cc, u.display_from, u.display_to, u.message_id, u.in_reply_to,
               -- No message id has a "<" in it.
               string_to_array(u.refs, '<'), u.preview
          FROM unnest(ids, scopes, hashes, sizes, keys, sent_ats, sent_days, threads, envelopes, structures,
                      plain_structures, subjects, base_subjects, sorts_from, sorts_to, sorts_cc, displays_from,
                      displays_to, message_ids, answers, references_of, previews) WITH ORDINALITY
               AS u (id, scope, hash, size, object_key, sent_at, sent_day, thread, envelope, structure, body, subject,
                     base_subject, sort_from, sort_to, sort_cc, display_from, display_to, message_id, in_reply_to,
                     refs, preview, n)
        ON CONFLICT (scope, hash) DO NOTHING
        RETURNING b.id
    )
    SELECT coalesce(array_agg(body.id), '{}') INTO made FROM body;
    INSERT INTO body_texts (body_id, complete, fields, header_text, body_text)
    SELECT u.id, completes[u.n], fields_of[u.n]::jsonb, header_texts[u.n], texts[u.n]
      FROM unnest(ids) WITH ORDINALITY AS u (id, n) WHERE u.id = ANY (made);
    INSERT INTO staged_bodies (body_id, size, data)
    SELECT u.id, sizes[u.n], datas[u.n]
      FROM unnest(ids) WITH ORDINALITY AS u (id, n) WHERE u.id = ANY (made) AND datas[u.n] IS NOT NULL;

    IF cardinality(made) < cardinality(ids) THEN
        FOR one IN
            SELECT b.id, u.n FROM unnest(ids, scopes, hashes) WITH ORDINALITY AS u (id, scope, hash, n)
              LEFT JOIN bodies AS b ON b.scope = u.scope AND b.hash = u.hash
             WHERE u.id <> ALL (made)
        LOOP
            ids[one.n] := one.id;
        END LOOP;
    END IF;
END $$;

CREATE FUNCTION bears(trace bytea, line bytea) RETURNS boolean LANGUAGE sql IMMUTABLE AS
$$ SELECT position('\x0d0a'::bytea || line || '\x0d0a'::bytea IN '\x0d0a'::bytea || trace) > 0 $$;

CREATE FUNCTION came_before(
    body bigint, account bigint, mailbox bigint, line bytea, seconds double precision
) RETURNS TABLE (uid bigint, modseq bigint) LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN m.mailbox_id = mailbox THEN m.uid ELSE 0 END, CASE WHEN m.mailbox_id = mailbox THEN m.modseq ELSE 0 END
      FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id
     WHERE m.body_id = body AND b.account_id = account AND bears(m.trace, line)
       AND m.internal_date > now() - make_interval(secs => seconds)
    UNION ALL
    SELECT 0, 0 FROM tombstones AS t
     WHERE t.body_id = body AND t.account_id = account AND bears(t.trace, line)
       AND t.internal_date > now() - make_interval(secs => seconds)
    ORDER BY 1 DESC LIMIT 1
$$;

CREATE FUNCTION insert_messages(
    scopes text[], hashes bytea[], sizes bigint[], keys text[], datas bytea[], sent_ats timestamptz[],
    sent_days date[], threads bigint[], envelopes bytea[], structures bytea[], plain_structures bytea[],
    headers bytea[], subjects text[], base_subjects text[], sorts_from text[], sorts_to text[], sorts_cc text[],
    displays_from text[], displays_to text[], message_ids text[], answers text[], references_of text[],
    previews text[], completes boolean[], fields_of text[], header_texts text[], texts text[],
    boxes bigint[], body_ordinals integer[], traces bytea[], bits smallint[], words jsonb, dates timestamptz[],
    lines bytea[], windows double precision[], surplus text[], keywords_max integer,
    storage_default bigint, messages_default bigint
) RETURNS TABLE (
    ordinal integer, outcome text, uid_validity bigint, uid bigint, modseq bigint,
    body_id bigint, object_key text, stored boolean, filled integer[]
) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
    ids bigint[];
    made bigint[];
    put_keys text[] := keys;
    now_stored boolean[];
    one record;
    before record;
    all_made boolean;
    box bigint;
    next_uid bigint;
    known text[];
    merged text[];
    wanted text[];
    spelled text[];
    -- What is inserted, in the order in which it will be.
    new_ordinals integer[] := '{}';
    new_bodies integer[] := '{}';
    new_boxes bigint[] := '{}';
    new_uids bigint[] := '{}';
    new_modseqs bigint[] := '{}';
    new_words text[] := '{}';
    -- Mailboxes whose keywords became more.
    more_boxes bigint[] := '{}';
    more_words text[] := '{}';
    announced bigint[];
    announced_modseqs bigint[];
    -- Accounts that have a quota, what they may hold, hold, and may still take.
    room record;
    limited bigint[];
    storage_max bigint[];
    messages_max bigint[];
    storage bigint[];
    messages bigint[];
    storage_left bigint[];
    messages_left bigint[];
    place integer;
    octets bigint;
BEGIN
    SELECT i.ids, i.made INTO ids, made
      FROM insert_bodies(scopes, hashes, sizes, keys, datas, sent_ats, sent_days, threads, envelopes, structures,
                         plain_structures, headers, subjects, base_subjects, sorts_from, sorts_to, sorts_cc,
                         displays_from, displays_to, message_ids, answers, references_of, previews, completes,
                         fields_of, header_texts, texts) AS i;
    all_made := cardinality(made) = cardinality(ids);
    IF NOT all_made THEN
        IF array_position(ids, NULL) IS NOT NULL THEN
            RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'a body was collected in this very moment';
        END IF;
        FOR one IN
            SELECT b.object_key, b.stored, u.n FROM unnest(ids) WITH ORDINALITY AS u (id, n) JOIN bodies AS b ON b.id = u.id
             WHERE u.id <> ALL (made)
        LOOP
            put_keys[one.n] := one.object_key;
            now_stored[one.n] := one.stored;
        END LOOP;
    END IF;

    -- The function asks the same, but to call it for nothing costs more than to ask.
    IF storage_default IS NOT NULL OR messages_default IS NOT NULL OR EXISTS (SELECT FROM quotas)
       OR EXISTS (SELECT FROM domain_quotas) THEN
        FOR room IN SELECT * FROM quota_room(boxes, storage_default, messages_default) LOOP
            limited := limited || room.account;
            storage_max := storage_max || room.storage_max;
            messages_max := messages_max || room.messages_max;
            storage := storage || room.storage;
            messages := messages || room.messages;
            storage_left := storage_left || room.storage_left;
            messages_left := messages_left || room.messages_left;
        END LOOP;
    END IF;
    PERFORM FROM mailboxes AS b WHERE b.id = ANY (boxes) ORDER BY b.id FOR NO KEY UPDATE;
    FOR one IN
        SELECT m.box, m.o::integer AS o, m.b, m.line, m.seconds, words -> m.o::text AS words,
               b.id, b.account_id, b.uid_validity, b.uid_next, b.highest_modseq + 1 AS modseq, b.keywords
          FROM unnest(boxes, body_ordinals, lines, windows) WITH ORDINALITY AS m (box, b, line, seconds, o)
          LEFT JOIN mailboxes AS b ON b.id = m.box
         ORDER BY m.box, m.o
    LOOP
        ordinal := one.o; uid_validity := coalesce(one.uid_validity, 0); uid := 0; modseq := 0; outcome := 'inserted';
        body_id := ids[one.b]; object_key := put_keys[one.b]; stored := coalesce(now_stored[one.b], datas[one.b] IS NULL);
        IF one.id IS NULL THEN
            outcome := 'no mailbox';
            RETURN NEXT;
            CONTINUE;
        END IF;
        IF box IS DISTINCT FROM one.id THEN
            box := one.id;
            next_uid := one.uid_next;
            known := one.keywords;
        END IF;

        IF one.line IS NOT NULL AND one.b = ANY (new_bodies) THEN
            SELECT s.uid, s.modseq, s.box INTO before
              FROM unnest(new_ordinals, new_bodies, new_boxes, new_uids, new_modseqs) AS s (o, b, box, uid, modseq)
              JOIN mailboxes AS b ON b.id = s.box
             WHERE s.b = one.b AND b.account_id = one.account_id AND bears(traces[s.o], one.line)
               AND coalesce(dates[s.o], now()) > now() - make_interval(secs => one.seconds)
             ORDER BY (s.box = one.box) DESC LIMIT 1;
            IF FOUND THEN
                outcome := 'duplicate';
                IF before.box = one.box THEN
                    uid := before.uid;
                    modseq := before.modseq;
                END IF;
                RETURN NEXT;
                CONTINUE;
            END IF;
        END IF;
        IF one.line IS NOT NULL AND NOT all_made AND ids[one.b] <> ALL (made) THEN
            SELECT * INTO before FROM came_before(body_id, one.account_id, one.box, one.line, one.seconds);
            IF FOUND THEN
                outcome := 'duplicate';
                uid := before.uid;
                modseq := before.modseq;
                RETURN NEXT;
                CONTINUE;
            END IF;
        END IF;
        IF next_uid > 4294967295 THEN
            outcome := 'uids';
            RETURN NEXT;
            CONTINUE;
        END IF;
        spelled := NULL;
        IF one.words IS NOT NULL THEN
            wanted := ARRAY(SELECT jsonb_array_elements_text(one.words));
            merged := keywords_merged(known, wanted);
            IF cardinality(merged) > keywords_max AND cardinality(merged) > cardinality(known) THEN
                outcome := 'keywords';
                RETURN NEXT;
                CONTINUE;
            END IF;
            IF cardinality(merged) > cardinality(known) THEN
                more_boxes := more_boxes || box;
                more_words := more_words || merged::text;
            END IF;
            known := merged;
            spelled := keywords_spelled(merged, wanted);
        END IF;
        filled := NULL;
        place := array_position(limited, one.account_id);
        IF place IS NOT NULL THEN
            octets := sizes[one.b] + length(traces[one.o]);
            IF octets > storage_left[place] OR messages_left[place] < 1 THEN
                outcome := 'quota';
                RETURN NEXT;
                CONTINUE;
            END IF;
            filled := ARRAY[thousandths(storage[place], storage_max[place], messages[place], messages_max[place]),
                            thousandths(storage[place] + octets, storage_max[place], messages[place] + 1, messages_max[place])];
            storage[place] := storage[place] + octets;
            messages[place] := messages[place] + 1;
            storage_left[place] := storage_left[place] - octets;
            messages_left[place] := messages_left[place] - 1;
        END IF;

        uid := next_uid;
        modseq := one.modseq;
        next_uid := next_uid + 1;
        new_ordinals := new_ordinals || one.o;
        new_bodies := new_bodies || one.b;
        new_boxes := new_boxes || box;
        new_uids := new_uids || uid;
        new_modseqs := new_modseqs || modseq;
        new_words := new_words || spelled::text;
        RETURN NEXT;
    END LOOP;

    INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags, keywords,
                          trace)
    SELECT u.box, u.uid, ids[u.b], u.modseq, nextval('email_ids'), threads[u.b], coalesce(dates[u.o], now()),
           sizes[u.b] + length(traces[u.o]), bits[u.o], u.words::text[], traces[u.o]
      FROM unnest(new_ordinals, new_bodies, new_boxes, new_uids, new_modseqs, new_words)
           AS u (o, b, box, uid, modseq, words);
    WITH sums AS (
        SELECT u.box, max(u.uid) AS uid, max(u.modseq) AS modseq, count(*) AS n,
               count(*) FILTER (WHERE bits[u.o] & 1 = 0) AS unseen,
               count(*) FILTER (WHERE bits[u.o] & 8 <> 0) AS deleted,
               sum(sizes[u.b] + length(traces[u.o])) AS size,
               coalesce(sum(sizes[u.b] + length(traces[u.o])) FILTER (WHERE bits[u.o] & 8 <> 0), 0) AS deleted_size
          FROM unnest(new_ordinals, new_bodies, new_boxes, new_uids, new_modseqs) AS u (o, b, box, uid, modseq)
         GROUP BY u.box
    ), changed AS (
        UPDATE mailboxes AS b SET uid_next = s.uid + 1, highest_modseq = s.modseq, messages = b.messages + s.n,
               unseen = b.unseen + s.unseen, deleted = b.deleted + s.deleted, recent = b.recent + s.n,
               size = b.size + s.size, deleted_size = b.deleted_size + s.deleted_size
          FROM sums AS s WHERE b.id = s.box
        RETURNING b.id, b.highest_modseq
    )
    SELECT array_agg(c.id), array_agg(c.highest_modseq) INTO announced, announced_modseqs FROM changed AS c;
    IF cardinality(more_boxes) > 0 THEN
        -- Each entry holds those before it, so the last of a mailbox is the whole.
        UPDATE mailboxes AS b SET keywords = u.words::text[]
          FROM (SELECT DISTINCT ON (m.box) m.box, m.words FROM unnest(more_boxes, more_words) WITH ORDINALITY AS m (box, words, n)
                 ORDER BY m.box, m.n DESC) AS u
         WHERE b.id = u.box;
    END IF;

    IF NOT all_made THEN
        -- A body that is used again is no longer condemned.
        UPDATE bodies AS b SET condemned_at = NULL
         WHERE b.condemned_at IS NOT NULL AND b.id IN (SELECT ids[u.b] FROM unnest(new_bodies) AS u (b));
        -- An object put for a body that was there already, under another key, belongs to nobody.
        INSERT INTO discarded_objects (object_key)
        SELECT keys[u.n] FROM unnest(ids) WITH ORDINALITY AS u (id, n)
         WHERE u.id <> ALL (made) AND datas[u.n] IS NULL AND keys[u.n] <> put_keys[u.n]
        ON CONFLICT DO NOTHING;
    END IF;
    IF cardinality(new_ordinals) < cardinality(boxes) THEN
        -- A new body that nobody uses is condemned from the start.
        UPDATE bodies AS b SET condemned_at = now()
         WHERE b.id = ANY (made) AND b.id NOT IN (SELECT ids[u.b] FROM unnest(new_bodies) AS u (b));
    END IF;
    IF cardinality(surplus) > 0 THEN
        INSERT INTO discarded_objects (object_key) SELECT unnest(surplus) ON CONFLICT DO NOTHING;
    END IF;
    PERFORM announce(announced, announced_modseqs);
END $$;

CREATE FUNCTION refuse(outcome text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    CASE outcome
        WHEN 'no mailbox' THEN RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
        WHEN 'uids' THEN RAISE EXCEPTION USING ERRCODE = 'SO005', MESSAGE = 'the mailbox has no UIDs left';
        WHEN 'quota' THEN RAISE EXCEPTION USING ERRCODE = 'SO007', MESSAGE = 'the quota leaves no room for the messages';
        WHEN 'keywords' THEN
            RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many different keywords in one mailbox';
        ELSE RETURN NULL;
    END CASE;
END $$;

CREATE FUNCTION make_room(
    source_id bigint, old_uid bigint, target_id bigint, target_account bigint, target_name text,
    storage_default bigint, messages_default bigint,
    who_account bigint, who_address text, protocol text, session text
) RETURNS bigint LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    source mailboxes%ROWTYPE;
    gone tid[];
    lost record;
BEGIN
    IF target_id IS NULL THEN
        SELECT id INTO target_id FROM mailboxes WHERE account_id = target_account AND name = target_name;
    END IF;
    IF target_id IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
    END IF;
    -- The accounts before the mailboxes, as everywhere; all that the insertion will lock.
    PERFORM FROM quota_room(ARRAY[target_id], storage_default, messages_default);
    PERFORM FROM mailboxes WHERE id IN (source_id, target_id) ORDER BY id FOR NO KEY UPDATE;
    SELECT * INTO source FROM mailboxes WHERE id = source_id;
    gone := places_of(source_id, ARRAY[old_uid, old_uid]);
    IF cardinality(gone) = 0 THEN
        RAISE EXCEPTION USING ERRCODE = 'SO010', MESSAGE = 'the message is gone';
    END IF;
    SELECT * INTO lost FROM bury(source_id, source.account_id, gone, source.highest_modseq + 1, 'expunge',
                                 who_account, who_address, protocol, session);
    UPDATE mailboxes AS u SET highest_modseq = source.highest_modseq + 1, messages = u.messages - lost.n,
           unseen = u.unseen - lost.unseen, deleted = u.deleted - lost.deleted, recent = u.recent - lost.recent,
           size = u.size - lost.size, deleted_size = u.deleted_size - lost.deleted_size
     WHERE u.id = source_id;
    PERFORM announce(ARRAY[source_id], ARRAY[source.highest_modseq + 1]);
    RETURN target_id;
END $$;

CREATE FUNCTION modseqs_secured() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    -- More changes than one mailbox can see in the moment that a crash takes back.
    gap constant bigint := 1000000;
BEGIN
    IF pg_is_in_recovery() THEN
        RETURN false;
    END IF;
    IF NOT EXISTS (SELECT FROM unbroken) THEN
        LOCK TABLE unbroken IN SHARE ROW EXCLUSIVE MODE;
        IF NOT EXISTS (SELECT FROM unbroken) THEN
            UPDATE mailboxes SET lost_from = CASE lost_to WHEN 0 THEN highest_modseq ELSE lost_from END,
                   lost_to = highest_modseq + gap, highest_modseq = highest_modseq + gap
             WHERE messages > 0;
            INSERT INTO unbroken DEFAULT VALUES;
        END IF;
    END IF;
    RETURN true;
END $$;

CREATE FUNCTION change_flags(
    box_id bigint, known text[], fresh bigint, runs bigint[], kept integer, added integer, change text, words text,
    unchanged bigint, keywords_max integer, message_keywords_max integer,
    OUT uids_octets bytea, OUT flags_octets bytea, OUT modseqs_octets bytea, OUT keywords json, OUT refused bytea,
    OUT n integer, OUT unseen integer, OUT deleted integer, OUT deleted_size bigint, OUT spelled text[]
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    wanted text[];
    absent text[];
    places tid[];
    longest integer;
    named bigint[];
BEGIN
    refused := '';
    spelled := known;
    IF unchanged IS NOT NULL THEN
        -- 0 asks whether a keyword exists, and system flags always do (RFC 7162 3.1.3). REMOVE and ADD of none leave -1.
        absent := CASE WHEN unchanged = 0 AND kept = -1 AND added = 0 THEN string_to_array(lower(words), ' ') END;
        SELECT coalesce(array_agg(m.uid) FILTER (WHERE m.passes), '{}'),
               coalesce(string_agg(uid_octets(m.uid), '' ORDER BY m.uid) FILTER (WHERE NOT m.passes), '')
          INTO named, refused
          FROM generate_series(1, cardinality(runs), 2) AS k
         CROSS JOIN LATERAL (SELECT uid, modseq <= unchanged OR (absent IS NOT NULL AND NOT coalesce(
                                        lower(keywords::text)::text[] && absent, false)) AS passes
                               FROM messages
                              WHERE mailbox_id = box_id AND uid BETWEEN runs[k] AND runs[k + 1] OFFSET 0) AS m;
        runs := ARRAY(SELECT u FROM unnest(named) AS u, generate_series(1, 2) ORDER BY u);
    END IF;
    wanted := nullif(string_to_array(words, ' '), '{}');
    IF wanted IS NOT NULL THEN
        IF change <> 'remove' AND runs <> '{}' THEN
            spelled := keywords_merged(known, wanted);
            IF cardinality(spelled) > keywords_max AND cardinality(spelled) > cardinality(known) THEN
                RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many different keywords in one mailbox';
            END IF;
        END IF;
        wanted := keywords_spelled(spelled, wanted);
    END IF;
    -- Each run is looked up by its key: OFFSET 0 keeps the planner from joining. It knows nothing of a
    -- mailbox that was filled since the last ANALYZE, believes it empty, and would compare all with all.
    SELECT count(*) FILTER (WHERE differs), array_agg(place) FILTER (WHERE differs),
           max(cardinality(worded)) FILTER (WHERE differs),
           coalesce(sum((now & 1 = 0)::integer - (was & 1 = 0)::integer), 0),
           coalesce(sum((now & 8 <> 0)::integer - (was & 8 <> 0)::integer), 0),
           coalesce(sum(((now & 8 <> 0)::integer - (was & 8 <> 0)::integer) * size), 0),
           coalesce(string_agg(uid_octets(uid), ''), ''),
           coalesce(string_agg(int2send(now), ''), ''),
           coalesce(string_agg(int8send(CASE WHEN differs THEN fresh ELSE modseq END), ''), ''),
           json_object_agg(uid, worded) FILTER (WHERE worded IS NOT NULL)
      INTO n, places, longest, unseen, deleted, deleted_size, uids_octets, flags_octets, modseqs_octets, keywords
      FROM (SELECT m.place, m.uid, m.size, m.modseq, m.was, m.now, m.worded,
                   m.was <> m.now OR m.keywords IS DISTINCT FROM m.worded AS differs
              FROM generate_series(1, cardinality(runs), 2) AS k
             CROSS JOIN LATERAL (
                   SELECT ctid AS place, uid, size, modseq, flags AS was, (flags & kept | added)::smallint AS now, keywords,
                          CASE WHEN words IS NULL THEN keywords
                               ELSE keywords_changed(keywords, change, wanted) END AS worded
                     FROM messages
                    WHERE mailbox_id = box_id AND uid BETWEEN runs[k] AND runs[k + 1] OFFSET 0) AS m
             ORDER BY m.uid) AS c;
    IF longest > message_keywords_max THEN
        RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many keywords on one message';
    END IF;
    IF n > 0 THEN
        -- By their places, which cannot change while we hold the mailbox's row.
        UPDATE messages AS m
           SET flags = m.flags & kept | added, modseq = fresh,
               keywords = CASE WHEN words IS NULL THEN m.keywords ELSE keywords_changed(m.keywords, change, wanted) END
         WHERE m.ctid = ANY (places);
    END IF;
END $$;

CREATE FUNCTION store_flags(
    boxes bigint[], calls integer[], runs bigint[], counts integer[], kept integer[], added integer[], changes text[],
    words text[], unchanged bigint[], keywords_max integer, message_keywords_max integer, waits boolean
) RETURNS TABLE (highest_modseq bigint, uids_octets bytea, flags_octets bytea, modseqs_octets bytea, keywords json,
                 refused bytea, changed boolean)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    last constant integer := cardinality(boxes);
    begins integer := 1;
    call integer := 0;
    box_id bigint;
    box record;
    first bigint;
    fresh bigint;
    one record;
    now smallint;
    delta record;
    told_boxes bigint[];
    told_modseqs bigint[];
BEGIN
    IF NOT waits THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    FOR i IN 1 .. last LOOP
        IF box_id IS NULL THEN
            -- They come in the order of their ids, and in that order they are locked.
            box_id := boxes[i];
            SELECT highest_modseq AS modseq, unseen, deleted, deleted_size, keywords INTO box
              FROM mailboxes WHERE id = box_id FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox was deleted';
            END IF;
            first := box.modseq;
        END IF;
        IF calls[i] <> call THEN
            call := calls[i];
            changed := false;
        END IF;
        fresh := CASE WHEN changed THEN box.modseq ELSE box.modseq + 1 END;
        refused := '';
        keywords := NULL;
        IF counts[i] = 2 AND runs[begins] = runs[begins + 1] AND words[i] IS NULL AND unchanged[i] IS NULL THEN
            -- What nearly all are: one message, no keywords, no condition.
            SELECT ctid AS place, uid, flags, modseq, size, keywords INTO one
              FROM messages WHERE mailbox_id = box_id AND uid = runs[begins];
            IF FOUND THEN
                now := one.flags & kept[i] | added[i];
                IF now <> one.flags THEN
                    UPDATE messages SET flags = now, modseq = fresh WHERE ctid = one.place;
                    one.modseq := fresh;
                    changed := true;
                    IF (now # one.flags) & 1 <> 0 THEN
                        box.unseen := box.unseen + CASE now & 1 WHEN 0 THEN 1 ELSE -1 END;
                    END IF;
                    IF (now # one.flags) & 8 <> 0 THEN
                        box.deleted := box.deleted + CASE now & 8 WHEN 0 THEN -1 ELSE 1 END;
                        box.deleted_size := box.deleted_size + CASE now & 8 WHEN 0 THEN -one.size ELSE one.size END;
                    END IF;
                END IF;
                uids_octets := int4send(one.uid::bit(32)::integer);
                flags_octets := int2send(now);
                modseqs_octets := int8send(one.modseq);
                IF one.keywords IS NOT NULL THEN
                    keywords := json_build_object(one.uid, one.keywords);
                END IF;
            ELSE
                uids_octets := '';
                flags_octets := '';
                modseqs_octets := '';
            END IF;
        ELSE
            SELECT * INTO delta
              FROM change_flags(box_id, box.keywords, fresh, runs[begins : begins + counts[i] - 1], kept[i], added[i],
                                changes[i], words[i], unchanged[i], keywords_max, message_keywords_max);
            changed := changed OR delta.n > 0;
            box.unseen := box.unseen + delta.unseen;
            box.deleted := box.deleted + delta.deleted;
            box.deleted_size := box.deleted_size + delta.deleted_size;
            box.keywords := CASE WHEN delta.n > 0 THEN delta.spelled ELSE box.keywords END;
            uids_octets := delta.uids_octets;
            flags_octets := delta.flags_octets;
            modseqs_octets := delta.modseqs_octets;
            keywords := delta.keywords;
            refused := delta.refused;
        END IF;
        begins := begins + counts[i];
        IF changed THEN
            box.modseq := fresh;
        END IF;
        highest_modseq := box.modseq;
        RETURN NEXT;
        IF i = last OR boxes[i + 1] <> box_id THEN
            IF box.modseq > first THEN
                UPDATE mailboxes SET highest_modseq = box.modseq, changed_modseq = box.modseq, unseen = box.unseen,
                       deleted = box.deleted, deleted_size = box.deleted_size, keywords = box.keywords
                 WHERE id = box_id;
                told_boxes := told_boxes || box_id;
                told_modseqs := told_modseqs || box.modseq::bigint;
            END IF;
            box_id := NULL;
        END IF;
    END LOOP;
    PERFORM announce(told_boxes, told_modseqs);
END $$;

CREATE FUNCTION places_of(box_id bigint, runs bigint[]) RETURNS tid[] LANGUAGE sql STABLE AS $$
    SELECT coalesce(array_agg(every.place), '{}') FROM (
        SELECT one.place FROM generate_series(1, cardinality(runs), 2) AS k
         CROSS JOIN LATERAL (SELECT ctid AS place FROM messages
                              WHERE mailbox_id = box_id AND uid BETWEEN runs[k] AND runs[k + 1] OFFSET 0) AS one
         UNION ALL
        SELECT ctid FROM messages WHERE mailbox_id = box_id AND runs IS NULL) AS every
$$;

CREATE FUNCTION entomb(
    owner bigint, gone tid[], fresh bigint, how text,
    who_account bigint, who_address text, protocol text, session text
) RETURNS void LANGUAGE sql AS $$
    INSERT INTO tombstones (mailbox_id, uid, modseq, account_id, body_id, email_id, thread_id, internal_date, save_date,
                            size, flags, keywords, trace, how, who_account, who_address, protocol, session)
    SELECT mailbox_id, uid, fresh, owner, body_id, email_id, thread_id, internal_date, save_date, size, flags, keywords,
           trace, entomb.how, entomb.who_account, entomb.who_address, entomb.protocol, entomb.session
      FROM messages WHERE ctid = ANY (gone)
     ORDER BY uid
$$;

CREATE FUNCTION bury(
    box_id bigint, owner bigint, gone tid[], fresh bigint, how text,
    who_account bigint, who_address text, protocol text, session text,
    OUT n integer, OUT unseen integer, OUT deleted integer, OUT recent integer, OUT size bigint, OUT deleted_size bigint,
    OUT uids_octets bytea
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    first_recent bigint;
    noted boolean;
BEGIN
    PERFORM entomb(owner, gone, fresh, how, who_account, who_address, protocol, session);
    SELECT recent_from, private_seen INTO first_recent, noted FROM mailboxes WHERE id = box_id;
    IF noted THEN
        PERFORM forget_seen(box_id, ARRAY(SELECT m.uid FROM messages AS m WHERE m.ctid = ANY (gone)));
    END IF;
    WITH d AS (
        DELETE FROM messages AS m WHERE m.ctid = ANY (gone)
        RETURNING m.uid, m.flags, m.size
    )
    SELECT count(*), coalesce(sum((d.flags & 1 = 0)::integer), 0), coalesce(sum((d.flags & 8 <> 0)::integer), 0),
           coalesce(sum((d.uid >= first_recent)::integer), 0), coalesce(sum(d.size), 0),
           coalesce(sum(d.size) FILTER (WHERE d.flags & 8 <> 0), 0),
           coalesce(string_agg(uid_octets(d.uid), '' ORDER BY d.uid), '')
      INTO n, unseen, deleted, recent, size, deleted_size, uids_octets
      FROM d;
END $$;

CREATE FUNCTION expunge_messages(
    box_id bigint, runs bigint[], who_account bigint, who_address text, protocol text, session text
) RETURNS TABLE (highest_modseq bigint, uids_octets bytea) LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    box mailboxes%ROWTYPE;
    lost record;
    gone tid[];
BEGIN
    SELECT * INTO box FROM mailboxes WHERE id = box_id FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox was deleted';
    END IF;
    highest_modseq := box.highest_modseq;
    uids_octets := '';
    -- The counter saves looking through a mailbox where nothing is \Deleted.
    IF box.deleted > 0 THEN
        IF runs IS NULL THEN
            SELECT array_agg(m.ctid) INTO gone FROM messages AS m WHERE m.mailbox_id = box_id AND m.flags & 8 <> 0;
        ELSE
            SELECT array_agg(m.ctid) INTO gone FROM messages AS m
             WHERE m.ctid = ANY (places_of(box_id, runs)) AND m.flags & 8 <> 0;
        END IF;
    END IF;
    IF gone IS NOT NULL THEN
        highest_modseq := box.highest_modseq + 1;
        SELECT * INTO lost FROM bury(box_id, box.account_id, gone, box.highest_modseq + 1, 'expunge',
                                     who_account, who_address, protocol, session);
        uids_octets := lost.uids_octets;
        UPDATE mailboxes AS u SET highest_modseq = box.highest_modseq + 1, messages = u.messages - lost.n,
               unseen = u.unseen - lost.unseen, deleted = u.deleted - lost.deleted, recent = u.recent - lost.recent,
               size = u.size - lost.size, deleted_size = u.deleted_size - lost.deleted_size
         WHERE u.id = box_id;
        PERFORM announce(ARRAY[box_id], ARRAY[box.highest_modseq + 1]);
    END IF;
    RETURN NEXT;
END $$;

CREATE FUNCTION transfer_messages(
    source_id bigint, runs bigint[], target_id bigint, target_account bigint, target_name text, moving boolean,
    keywords_max integer, who_account bigint, who_address text, protocol text, session text,
    storage_default bigint DEFAULT NULL, messages_default bigint DEFAULT NULL
) RETURNS TABLE (uid_validity bigint, source_octets bytea, first_uid bigint, target_box bigint, left_modseq bigint)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    source mailboxes%ROWTYPE;
    target mailboxes%ROWTYPE;
    total record;
    merged text[];
    fresh bigint;
    left_at bigint;
    room_octets bigint;
    room_messages bigint;
BEGIN
    IF target_id IS NULL THEN
        SELECT id INTO target_id FROM mailboxes WHERE account_id = target_account AND name = target_name;
    END IF;
    -- What moves within an account adds nothing to it.
    IF NOT moving OR (SELECT min(account_id) < max(account_id) FROM mailboxes WHERE id IN (source_id, target_id)) THEN
        SELECT storage_left, messages_left INTO room_octets, room_messages
          FROM quota_room(ARRAY[target_id], storage_default, messages_default);
    END IF;
    PERFORM 1 FROM mailboxes WHERE id IN (source_id, target_id) ORDER BY id FOR NO KEY UPDATE;
    SELECT * INTO source FROM mailboxes WHERE id = source_id;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox was deleted';
    END IF;
    SELECT * INTO target FROM mailboxes WHERE id = target_id;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the target mailbox does not exist';
    END IF;
    SELECT count(*) AS n, array_agg(ctid ORDER BY uid) AS places,
           coalesce(string_agg(uid_octets(uid), '' ORDER BY uid), '') AS octets,
           coalesce(sum((flags & 1 = 0)::integer), 0) AS unseen, coalesce(sum((flags & 8 <> 0)::integer), 0) AS deleted,
           coalesce(sum(size), 0) AS size, coalesce(sum(size) FILTER (WHERE flags & 8 <> 0), 0) AS deleted_size,
           coalesce(sum((uid >= source.recent_from)::integer), 0) AS recent, bool_or(keywords IS NOT NULL) AS worded
      INTO total FROM messages WHERE ctid = ANY (places_of(source_id, runs));
    uid_validity := target.uid_validity;
    source_octets := total.octets;
    first_uid := target.uid_next;
    target_box := target_id;
    IF total.n = 0 THEN
        RETURN NEXT;
        RETURN;
    END IF;
    IF total.size > room_octets OR total.n > room_messages THEN
        RAISE EXCEPTION USING ERRCODE = 'SO007', MESSAGE = 'the quota leaves no room for these messages';
    END IF;
    IF target.uid_next + total.n - 1 > 4294967295 THEN
        RAISE EXCEPTION USING ERRCODE = 'SO005', MESSAGE = 'the target mailbox has no UIDs left';
    END IF;
    merged := target.keywords;
    IF total.worded AND source_id <> target_id THEN
        merged := keywords_merged(target.keywords, ARRAY(
            SELECT k FROM messages AS m, unnest(m.keywords) AS k
             WHERE m.ctid = ANY (total.places) GROUP BY k ORDER BY min(m.uid), k));
        IF cardinality(merged) > keywords_max AND cardinality(merged) > cardinality(target.keywords) THEN
            RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many different keywords in one mailbox';
        END IF;
    END IF;
    fresh := target.highest_modseq + 1;

    IF moving THEN
        IF source.private_seen THEN
            PERFORM forget_seen(source_id, ARRAY(SELECT uid FROM messages WHERE ctid = ANY (total.places)));
        END IF;
        left_at := CASE WHEN source_id = target_id THEN fresh ELSE source.highest_modseq + 1 END;
        PERFORM entomb(source.account_id, total.places, left_at, 'move', who_account, who_address, protocol, session);
        -- The rows themselves move: that spares a second row each, and asking whether their bodies exist.
        UPDATE messages AS m
           SET mailbox_id = target_id, uid = target.uid_next + k.ordinal - 1, modseq = fresh, save_date = now(),
               keywords = CASE WHEN m.keywords IS NOT NULL THEN keywords_spelled(merged, m.keywords) END
          FROM unnest(total.places) WITH ORDINALITY AS k (place, ordinal)
         WHERE m.ctid = k.place;
    ELSE
        INSERT INTO messages (mailbox_id, uid, body_id, modseq, email_id, thread_id, internal_date, size, flags,
                              keywords, trace)
        SELECT target_id, target.uid_next + row_number() OVER (ORDER BY uid) - 1, body_id, fresh, email_id, thread_id,
               internal_date, size, flags,
               CASE WHEN keywords IS NOT NULL THEN keywords_spelled(merged, keywords) END, trace
          FROM messages WHERE ctid = ANY (total.places) ORDER BY uid;
    END IF;
    UPDATE mailboxes AS u SET uid_next = u.uid_next + total.n, highest_modseq = fresh, messages = u.messages + total.n,
           unseen = u.unseen + total.unseen, deleted = u.deleted + total.deleted, recent = u.recent + total.n,
           size = u.size + total.size, deleted_size = u.deleted_size + total.deleted_size, keywords = merged
     WHERE u.id = target_id;
    IF moving THEN
        left_modseq := left_at;
        UPDATE mailboxes AS u SET highest_modseq = left_at, messages = u.messages - total.n,
               unseen = u.unseen - total.unseen, deleted = u.deleted - total.deleted, recent = u.recent - total.recent,
               size = u.size - total.size, deleted_size = u.deleted_size - total.deleted_size
         WHERE u.id = source_id;
    END IF;
    IF moving AND source_id <> target_id THEN
        PERFORM announce(ARRAY[target_id, source_id], ARRAY[fresh, left_at]);
    ELSE
        PERFORM announce(ARRAY[target_id], ARRAY[fresh]);
    END IF;
    RETURN NEXT;
END $$;

CREATE FUNCTION arrivals_from(box_id bigint, since bigint, last_change bigint) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
    page record;
    upper bigint := 4294967296;
    step integer := 16;
    begins bigint := 4294967296;
BEGIN
    IF last_change > since THEN
        RETURN 0;
    END IF;
    -- Nothing but arrivals: they are at the end, in the order of their modseqs. Read backwards in growing pages;
    -- the LIMIT keeps the planner from sorting the whole mailbox for the sake of its last few rows.
    LOOP
        SELECT count(*) AS n, count(*) FILTER (WHERE modseq > since) AS new, min(uid) AS lowest,
               min(uid) FILTER (WHERE modseq > since) AS begins
          INTO page
          FROM (SELECT uid, modseq FROM messages WHERE mailbox_id = box_id AND uid < upper
                 ORDER BY uid DESC LIMIT step) AS m;
        begins := least(begins, page.begins);
        EXIT WHEN page.n < step OR page.new < page.n;
        upper := page.lowest;
        step := least(step * 4, 16384);
    END LOOP;
    RETURN begins;
END $$;

CREATE FUNCTION lock_mailboxes_of(account bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM 1 FROM accounts WHERE id = account FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO008', MESSAGE = 'the account does not exist';
    END IF;
END $$;

CREATE FUNCTION parents_of(name text) RETURNS SETOF text LANGUAGE sql IMMUTABLE AS $$
    SELECT array_to_string(parts[1 : n], '/') FROM string_to_array(name, '/') AS parts,
           generate_series(1, cardinality(parts) - 1) AS n
$$;

CREATE FUNCTION create_mailbox(
    account bigint, new_name text, use text, subscribed boolean, mailboxes_max integer, mailboxes_default bigint DEFAULT NULL
) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    made bigint;
BEGIN
    PERFORM lock_mailboxes_of(account);
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND name = new_name) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO002', MESSAGE = 'the mailbox exists';
    END IF;
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND special_use = use) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO011', MESSAGE = 'another mailbox has this special use';
    END IF;
    INSERT INTO mailboxes (account_id, name) SELECT account, p FROM parents_of(new_name) AS p
        ON CONFLICT (account_id, name) DO NOTHING;
    INSERT INTO mailboxes (account_id, name, special_use) VALUES (account, new_name, use) RETURNING id INTO made;
    IF (SELECT count(*) FROM mailboxes WHERE account_id = account) > mailboxes_max THEN
        RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many mailboxes';
    END IF;
    PERFORM quota_admits_mailboxes(account, mailboxes_default);
    IF subscribed THEN
        INSERT INTO subscriptions (account_id, name) VALUES (account, new_name) ON CONFLICT DO NOTHING;
    END IF;
    RETURN made;
END $$;

CREATE FUNCTION mailbox_now(box_id bigint) RETURNS SETOF mailboxes LANGUAGE plpgsql AS
$$ BEGIN RETURN QUERY SELECT * FROM mailboxes WHERE id = box_id; END $$;

CREATE FUNCTION set_special_use(box_id bigint, use text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    account bigint;
BEGIN
    SELECT account_id INTO account FROM mailboxes WHERE id = box_id;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox was deleted';
    END IF;
    PERFORM lock_mailboxes_of(account);
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND special_use = use AND id <> box_id) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO011', MESSAGE = 'another mailbox has this special use';
    END IF;
    UPDATE mailboxes SET special_use = use WHERE id = box_id;
    PERFORM announce_names(account);
END $$;

CREATE FUNCTION furnish_account(
    account bigint, names text[], uses text[], subscribed boolean[], mailboxes_default bigint DEFAULT NULL
) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM lock_mailboxes_of(account);
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND name <> 'INBOX') THEN
        RETURN;
    END IF;
    INSERT INTO mailboxes (account_id, name, special_use)
    SELECT account, u.name, u.use FROM unnest(names, uses) WITH ORDINALITY AS u (name, use, n) ORDER BY u.n
        ON CONFLICT (account_id, name) DO NOTHING;
    PERFORM quota_admits_mailboxes(account, mailboxes_default);
    INSERT INTO subscriptions (account_id, name)
    SELECT account, u.name FROM unnest(names, subscribed) AS u (name, wanted) WHERE u.wanted
        ON CONFLICT DO NOTHING;
END $$;

CREATE FUNCTION delete_mailbox(
    account bigint, old_name text, who_account bigint, who_address text, protocol text, session text
) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    box mailboxes%ROWTYPE;
BEGIN
    PERFORM lock_mailboxes_of(account);
    SELECT * INTO box FROM mailboxes WHERE account_id = account AND name = old_name FOR UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
    END IF;
    IF EXISTS (SELECT FROM mailboxes
                WHERE account_id = account AND name > old_name || '/' AND name < old_name || '0') THEN
        RAISE EXCEPTION USING ERRCODE = 'SO003', MESSAGE = 'the mailbox has others below it';
    END IF;
    PERFORM bury(box.id, account, places_of(box.id, NULL), box.highest_modseq + 1, 'delete', who_account, who_address, protocol, session);
    INSERT INTO former_mailboxes (id, account_id, name, uid_validity, who_account, who_address, protocol, session)
    VALUES (box.id, account, box.name, box.uid_validity, delete_mailbox.who_account, delete_mailbox.who_address,
            delete_mailbox.protocol, delete_mailbox.session);
    DELETE FROM mailboxes WHERE id = box.id;
    PERFORM announce(ARRAY[box.id], ARRAY[0::bigint]);
    RETURN box.id;
END $$;

CREATE FUNCTION rename_mailbox(
    account bigint, old_name text, new_name text, mailboxes_max integer, octets_max integer
) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM lock_mailboxes_of(account);
    IF NOT EXISTS (SELECT FROM mailboxes WHERE account_id = account AND name = old_name) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
    END IF;
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND name = new_name) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO002', MESSAGE = 'the mailbox exists';
    END IF;
    IF starts_with(new_name, old_name || '/') THEN
        RAISE EXCEPTION USING ERRCODE = 'SO004', MESSAGE = 'a mailbox cannot be moved below itself';
    END IF;
    UPDATE mailboxes SET name = new_name || substr(name, length(old_name) + 1)
     WHERE account_id = account AND (name = old_name OR (name > old_name || '/' AND name < old_name || '0'));
    INSERT INTO mailboxes (account_id, name) SELECT account, p FROM parents_of(new_name) AS p
        ON CONFLICT (account_id, name) DO NOTHING;
    IF EXISTS (SELECT FROM mailboxes WHERE account_id = account AND octet_length(name) > octets_max) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO004', MESSAGE = 'a name below the mailbox would become too long';
    END IF;
    IF (SELECT count(*) FROM mailboxes WHERE account_id = account) > mailboxes_max THEN
        RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many mailboxes';
    END IF;
END $$;

CREATE FUNCTION rename_inbox(
    account bigint, new_name text, mailboxes_max integer, keywords_max integer,
    who_account bigint, who_address text, protocol text, session text
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    target bigint := create_mailbox(account, new_name, NULL, false, mailboxes_max);
    inbox bigint;
BEGIN
    SELECT id INTO inbox FROM mailboxes WHERE account_id = account AND name = 'INBOX';
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
    END IF;
    PERFORM transfer_messages(inbox, NULL, target, NULL, NULL, true, keywords_max, who_account, who_address, protocol,
                              session);
    -- RFC 5464 4.1: INBOX keeps its annotations, and the new mailbox has them too.
    INSERT INTO annotations (mailbox_id, account_id, entry, value)
        SELECT target, a.account_id, a.entry, a.value FROM annotations AS a WHERE a.mailbox_id = inbox;
END $$;

CREATE FUNCTION record_uploads(done bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- It need not survive a crash: the bytes would be staged still, and put once more under the same key.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE bodies SET stored = true WHERE id = ANY (done) AND NOT stored;
    DELETE FROM staged_bodies WHERE body_id = ANY (done);
END $$;

CREATE FUNCTION claim_uploads(done bigint[], step integer, octets bigint, lease double precision)
RETURNS TABLE (id bigint, hash bytea, size bigint, object_key text, stored boolean, data bytea, attempts integer)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    IF cardinality(done) > 0 THEN
        PERFORM record_uploads(done);
    END IF;
    RETURN QUERY
    WITH due AS (
        SELECT s.body_id, s.size FROM staged_bodies AS s
         WHERE s.due_at <= now() AND (s.leased_until IS NULL OR s.leased_until <= now())
         ORDER BY s.body_id LIMIT step FOR UPDATE SKIP LOCKED
    ), fitting AS (
        SELECT f.body_id
          FROM (SELECT due.body_id, sum(due.size) OVER (ORDER BY due.body_id) - due.size AS before FROM due) AS f
         WHERE f.before < octets
    ), claimed AS (
        -- No index names what is changed, so that the new version stays on its page and the indexes as they are.
        UPDATE staged_bodies AS s SET leased_until = now() + make_interval(secs => lease)
          FROM fitting WHERE s.body_id = fitting.body_id
        RETURNING s.body_id, s.data, s.attempts
    )
    SELECT b.id, b.hash, b.size, b.object_key, b.stored, c.data, c.attempts
      FROM claimed AS c JOIN bodies AS b ON b.id = c.body_id ORDER BY b.id;
END $$;

CREATE FUNCTION collect_step(grace double precision, generation double precision, step integer)
RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    candidates bigint[];
    doomed bigint[];
    account bigint;
    freed bigint;
BEGIN
    -- 1. Accounts deleted long enough ago lose their mailboxes, one account a step.
    SELECT id INTO account FROM accounts
     WHERE deleted_at < now() - make_interval(secs => grace) ORDER BY deleted_at LIMIT 1 FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        PERFORM 1 FROM mailboxes WHERE account_id = account ORDER BY id FOR UPDATE;
        WITH chunk AS (
            SELECT m.mailbox_id, m.uid FROM messages AS m JOIN mailboxes AS b ON b.id = m.mailbox_id
             WHERE b.account_id = account LIMIT step
        ), dead AS (
            DELETE FROM messages AS m USING chunk WHERE m.mailbox_id = chunk.mailbox_id AND m.uid = chunk.uid
            RETURNING m.body_id, m.mailbox_id, m.size, m.flags, m.uid
        ), lost AS (
            UPDATE mailboxes AS b SET messages = b.messages - d.n, unseen = b.unseen - d.unseen,
                   deleted = b.deleted - d.deleted, size = b.size - d.size, deleted_size = b.deleted_size - d.deleted_size,
                   recent = b.recent - d.recent
              FROM (SELECT dead.mailbox_id, count(*) AS n, sum((dead.flags & 1 = 0)::integer) AS unseen,
                           sum((dead.flags & 8 <> 0)::integer) AS deleted, sum(dead.size) AS size,
                           coalesce(sum(dead.size) FILTER (WHERE dead.flags & 8 <> 0), 0) AS deleted_size,
                           sum((dead.uid >= o.recent_from)::integer) AS recent
                      FROM dead JOIN mailboxes AS o ON o.id = dead.mailbox_id GROUP BY dead.mailbox_id) AS d
             WHERE b.id = d.mailbox_id
        )
        SELECT array_agg(DISTINCT body_id), count(*) INTO candidates, freed FROM dead;
        IF freed = 0 THEN
            DELETE FROM private_seen WHERE ctid = ANY (ARRAY(
                SELECT p.ctid FROM private_readers AS r
                  JOIN private_seen AS p ON p.mailbox_id = r.mailbox_id AND p.account_id = r.account_id
                 WHERE r.account_id = account
                    OR r.mailbox_id IN (SELECT b.id FROM mailboxes AS b WHERE b.account_id = account) LIMIT step));
            IF NOT FOUND THEN
                DELETE FROM accounts WHERE id = account;
            END IF;
        END IF;
    END IF;

    -- 2. Tombstones whose grace is over go; the mailbox remembers how far back it can still tell.
    WITH old AS (
        SELECT mailbox_id, modseq, uid FROM tombstones
         WHERE expunged_at < now() - make_interval(secs => grace)
         ORDER BY expunged_at LIMIT step FOR UPDATE SKIP LOCKED
    ), gone AS (
        DELETE FROM tombstones AS t USING old
         WHERE t.mailbox_id = old.mailbox_id AND t.modseq = old.modseq AND t.uid = old.uid
        RETURNING t.mailbox_id, t.modseq, t.body_id
    ), forgotten AS (
        UPDATE mailboxes AS b SET forgotten_modseq = greatest(b.forgotten_modseq, f.modseq)
          FROM (SELECT mailbox_id, max(modseq) AS modseq FROM gone GROUP BY mailbox_id ORDER BY mailbox_id) AS f
         WHERE b.id = f.mailbox_id
    )
    SELECT coalesce(candidates, '{}') || coalesce(array_agg(DISTINCT body_id), '{}') INTO candidates FROM gone;
    DELETE FROM former_mailboxes AS f
     WHERE f.deleted_at < now() - make_interval(secs => grace)
       AND NOT EXISTS (SELECT FROM tombstones AS t WHERE t.mailbox_id = f.id);

    -- 3. What nobody refers to now is condemned.
    UPDATE bodies AS b SET condemned_at = now()
     WHERE b.id = ANY (candidates) AND b.condemned_at IS NULL
       AND NOT EXISTS (SELECT FROM messages AS m WHERE m.body_id = b.id)
       AND NOT EXISTS (SELECT FROM tombstones AS t WHERE t.body_id = b.id);

    -- 4. What was condemned a generation ago is locked, so that nobody can begin to refer to it (a reference takes
    -- a key lock on the body), looked at again with what is committed by now, and removed or acquitted.
    SELECT array_agg(id) INTO doomed FROM (
        SELECT b.id FROM bodies AS b
         WHERE b.condemned_at < now() - make_interval(secs => generation)
           AND NOT EXISTS (SELECT FROM staged_bodies AS s WHERE s.body_id = b.id AND s.leased_until > now())
         ORDER BY b.condemned_at LIMIT step FOR UPDATE SKIP LOCKED) AS chunk;
    IF doomed IS NOT NULL THEN
        UPDATE bodies AS b SET condemned_at = NULL
         WHERE b.id = ANY (doomed)
           AND (EXISTS (SELECT FROM messages AS m WHERE m.body_id = b.id)
                OR EXISTS (SELECT FROM tombstones AS t WHERE t.body_id = b.id));
        WITH gone AS (
            DELETE FROM bodies AS b WHERE b.id = ANY (doomed) AND b.condemned_at IS NOT NULL RETURNING b.object_key
        )
        INSERT INTO discarded_objects (object_key) SELECT object_key FROM gone ON CONFLICT DO NOTHING;
    END IF;

    RETURN QUERY SELECT d.object_key FROM discarded_objects AS d ORDER BY d.since LIMIT step;
END $$;

CREATE FUNCTION trace_text(trace bytea) RETURNS text LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS
$$ SELECT replace(replace(lower(convert_from(trace, 'LATIN1') COLLATE "C"), E'\r\n ', ' '), E'\r\n\t', ' ') $$;

CREATE FUNCTION trace_field(trace bytea, field text) RETURNS text LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS $$
    SELECT string_agg(btrim(substr(line, length(field) + 2)), chr(10))
      FROM string_to_table(trace_text(trace), E'\r\n') AS line
     WHERE starts_with(line, field || ':')
$$;

CREATE FUNCTION domain_of(account bigint) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT split_part(address, '@', 2) FROM addresses WHERE account_id = account AND is_primary $$;

CREATE FUNCTION quotas_over(
    accounts bigint[], storage_default bigint, messages_default bigint, mailboxes_default bigint
) RETURNS TABLE (account bigint, storage_max bigint, messages_max bigint, mailboxes_max bigint) LANGUAGE sql STABLE AS $$
    SELECT x.id, CASE WHEN q.account_id IS NULL THEN storage_default ELSE q.storage_max END,
           CASE WHEN q.account_id IS NULL THEN messages_default ELSE q.messages_max END,
           CASE WHEN q.account_id IS NULL THEN mailboxes_default ELSE q.mailboxes_max END
      FROM unnest(accounts) AS x (id) LEFT JOIN quotas AS q ON q.account_id = x.id
$$;

CREATE FUNCTION quota_room(boxes bigint[], storage_default bigint, messages_default bigint)
RETURNS TABLE (
    account bigint, storage_max bigint, messages_max bigint, storage bigint, messages bigint,
    storage_left bigint, messages_left bigint
) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_column
DECLARE
    defaults constant boolean := storage_default IS NOT NULL OR messages_default IS NOT NULL;
    domains constant boolean := EXISTS (SELECT FROM domain_quotas);
BEGIN
    IF NOT defaults AND NOT domains AND NOT EXISTS (SELECT FROM quotas) THEN
        RETURN;
    END IF;
    -- Whoever adds to a limited account comes one after the other; the accounts before the mailboxes, as whoever
    -- changes names locks them.
    PERFORM FROM accounts AS x
      WHERE x.id IN (SELECT b.account_id FROM mailboxes AS b WHERE b.id = ANY (boxes))
        AND (defaults OR domains OR EXISTS (SELECT FROM quotas AS q WHERE q.account_id = x.id))
      ORDER BY x.id FOR NO KEY UPDATE;
    RETURN QUERY
    SELECT o.account, o.storage_max, o.messages_max, u.storage, u.messages,
           least(o.storage_max - u.storage, d.storage_max - d.storage),
           least(o.messages_max - u.messages, d.messages_max - d.messages)
      FROM (SELECT k.account_id AS account,
                   CASE WHEN q.account_id IS NULL THEN storage_default ELSE q.storage_max END AS storage_max,
                   CASE WHEN q.account_id IS NULL THEN messages_default ELSE q.messages_max END AS messages_max
              FROM (SELECT DISTINCT b.account_id FROM mailboxes AS b WHERE b.id = ANY (boxes)) AS k
              LEFT JOIN quotas AS q ON q.account_id = k.account_id) AS o
      LEFT JOIN LATERAL (
           SELECT d.* FROM addresses AS a JOIN domain_quotas AS d ON d.domain = split_part(a.address, '@', 2)
            WHERE a.account_id = o.account AND a.is_primary) AS d ON domains
     CROSS JOIN LATERAL (
           SELECT coalesce(sum(b.size), 0)::bigint AS storage, coalesce(sum(b.messages), 0) AS messages
             FROM mailboxes AS b WHERE b.account_id = o.account) AS u
     WHERE o.storage_max IS NOT NULL OR o.messages_max IS NOT NULL OR d.domain IS NOT NULL;
END $$;

CREATE FUNCTION quota_admits_mailboxes(box_account bigint, mailboxes_default bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF mailboxes_default IS NULL AND NOT EXISTS (SELECT FROM quotas) THEN
        RETURN;
    END IF;
    IF (SELECT count(*) FROM mailboxes WHERE account_id = box_account)
       > (SELECT o.mailboxes_max FROM quotas_over(ARRAY[box_account], NULL, NULL, mailboxes_default) AS o) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO007', MESSAGE = 'the quota of mailboxes is reached';
    END IF;
END $$;

CREATE FUNCTION count_domains(older double precision) RETURNS integer LANGUAGE sql AS $$
    WITH counted AS (
        UPDATE domain_quotas AS d
           SET storage = u.storage, messages = u.messages, mailboxes = u.mailboxes, counted_at = now()
          FROM (SELECT o.domain, coalesce(sum(b.size), 0)::bigint AS storage, coalesce(sum(b.messages), 0) AS messages,
                       count(b.id) AS mailboxes
                  FROM domain_quotas AS o
                  LEFT JOIN addresses AS a ON split_part(a.address, '@', 2) = o.domain AND a.is_primary
                  LEFT JOIN mailboxes AS b ON b.account_id = a.account_id
                 WHERE o.counted_at IS NULL OR o.counted_at < now() - make_interval(secs => older)
                 GROUP BY o.domain) AS u
         WHERE d.domain = u.domain
        RETURNING 1
    )
    SELECT count(*)::integer FROM counted
$$;

CREATE FUNCTION thousandths(storage bigint, storage_max bigint, messages bigint, messages_max bigint)
RETURNS integer LANGUAGE sql IMMUTABLE AS $$
    SELECT least(1000, greatest(0, storage * 1000 / nullif(storage_max, 0), messages * 1000 / nullif(messages_max, 0)))::integer
$$;

CREATE FUNCTION commons_of(domain text) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT '(shared)@' || domain $$;

CREATE FUNCTION grants_for(box bigint, reader bigint) RETURNS json LANGUAGE sql STABLE AS $$
    SELECT coalesce(json_agg(json_build_array(g.rights, g.negative)), '[]')
      FROM grants AS g
     WHERE g.mailbox_id = box
       AND (g.account_id = reader
            OR g.group_id IN (SELECT m.group_id FROM group_members AS m WHERE m.account_id = reader)
            OR g.domain IS NOT NULL)
$$;

CREATE FUNCTION seen_as(reader bigint, owner text, box_name text)
RETURNS TABLE (mailbox_id bigint, account_id bigint, address text, granted json) LANGUAGE sql STABLE AS $$
    SELECT b.id, a.account_id, a.address, grants_for(b.id, reader)
      FROM addresses AS a JOIN mailboxes AS b ON b.account_id = a.account_id AND b.name = box_name
      JOIN accounts AS x ON x.id = a.account_id AND x.status <> 'deleted'
     WHERE a.is_primary AND a.address = CASE WHEN owner IS NULL THEN commons_of(domain_of(reader))
                                             ELSE owner || '@' || domain_of(reader) END
$$;

CREATE FUNCTION visible_to(reader bigint) RETURNS TABLE (mailbox_id bigint, address text, granted json)
LANGUAGE sql STABLE AS $$
    SELECT b.id, a.address, grants_for(b.id, reader)
      FROM (SELECT g.mailbox_id FROM grants AS g WHERE g.account_id = reader
             UNION
            SELECT g.mailbox_id FROM grants AS g
             WHERE g.group_id IN (SELECT m.group_id FROM group_members AS m WHERE m.account_id = reader)
             UNION
            SELECT g.mailbox_id FROM grants AS g WHERE g.domain = domain_of(reader)) AS k
      JOIN mailboxes AS b ON b.id = k.mailbox_id AND b.account_id <> reader
      JOIN addresses AS a ON a.account_id = b.account_id AND a.is_primary
      JOIN accounts AS x ON x.id = b.account_id AND x.status <> 'deleted'
     WHERE split_part(a.address, '@', 2) = domain_of(reader)
$$;

CREATE FUNCTION set_grant(box bigint, to_account bigint, to_group bigint, is_negative boolean, edit text, given text,
                          entries_max integer)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    owner bigint;
    had text;
    now_has text;
BEGIN
    SELECT account_id INTO owner FROM mailboxes WHERE id = box FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox does not exist';
    END IF;
    SELECT g.rights INTO had FROM grants AS g
     WHERE g.mailbox_id = box AND g.negative = is_negative AND g.account_id IS NOT DISTINCT FROM to_account
       AND g.group_id IS NOT DISTINCT FROM to_group;
    SELECT coalesce(string_agg(letter, '' ORDER BY n), '') INTO now_has
      FROM unnest(string_to_array('lrswipkxtea', NULL)) WITH ORDINALITY AS u (letter, n)
     WHERE CASE edit WHEN '+' THEN position(letter IN coalesce(had, '') || given) > 0
                     WHEN '-' THEN position(letter IN coalesce(had, '')) > 0 AND position(letter IN given) = 0
                     ELSE position(letter IN given) > 0 END;
    DELETE FROM grants AS g
     WHERE g.mailbox_id = box AND g.negative = is_negative AND g.account_id IS NOT DISTINCT FROM to_account
       AND g.group_id IS NOT DISTINCT FROM to_group;
    IF now_has <> '' THEN
        IF had IS NULL AND (SELECT count(*) FROM grants AS g WHERE g.mailbox_id = box) >= entries_max THEN
            RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many entries in the access control list';
        END IF;
        INSERT INTO grants (mailbox_id, account_id, group_id, domain, negative, rights)
        VALUES (box, to_account, to_group, CASE WHEN to_account IS NULL AND to_group IS NULL THEN domain_of(owner) END,
                is_negative, now_has);
    END IF;
    PERFORM announce_names(owner);
    IF to_account IS NOT NULL THEN
        PERFORM announce_names(to_account);
    END IF;
END $$;

CREATE FUNCTION commons_account(of_domain text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    found bigint;
BEGIN
    SELECT account_id INTO found FROM addresses WHERE address = commons_of(of_domain);
    IF found IS NULL THEN
        INSERT INTO accounts DEFAULT VALUES RETURNING id INTO found;
        INSERT INTO addresses (address, account_id, is_primary) VALUES (commons_of(of_domain), found, true);
    END IF;
    RETURN found;
END $$;

CREATE FUNCTION create_common(
    of_domain text, new_name text, creator bigint, given text, mailboxes_max integer, mailboxes_default bigint
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    owner bigint := commons_account(coalesce(of_domain, domain_of(creator)));
    had bigint[] := ARRAY(SELECT id FROM mailboxes WHERE account_id = owner);
BEGIN
    PERFORM create_mailbox(owner, new_name, NULL, false, mailboxes_max, mailboxes_default);
    IF creator IS NOT NULL AND given <> '' THEN
        PERFORM set_grant(b.id, creator, NULL, false, '', given, NULL)
           FROM mailboxes AS b
          WHERE b.account_id = owner AND b.id <> ALL (had);
    END IF;
END $$;

CREATE FUNCTION annotate(
    box bigint, reader bigint, entries text[], vals bytea[], entries_max integer, octets_max bigint
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    many record;
BEGIN
    -- One after the other, so that no two come below the limits together.
    PERFORM FROM accounts WHERE id = reader FOR NO KEY UPDATE;
    IF box IS NOT NULL THEN
        PERFORM FROM mailboxes WHERE id = box FOR NO KEY UPDATE;
        IF NOT FOUND THEN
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
        -- Taking something away is always allowed.
        IF EXISTS (SELECT FROM unnest(vals) AS v WHERE v IS NOT NULL) THEN
            RAISE EXCEPTION USING ERRCODE = 'SO012', MESSAGE = 'too many annotations, or too much in them';
        END IF;
    END IF;
    PERFORM announce_names(reader);
    -- RFC 7162 3.2: an annotation changes its mailbox.
    UPDATE mailboxes SET highest_modseq = highest_modseq + 1 WHERE id = box;
    IF EXISTS (SELECT FROM unnest(entries) AS e WHERE starts_with(e, '/shared/')) THEN
        PERFORM announce(ARRAY[b.id], ARRAY[b.highest_modseq]) FROM mailboxes AS b WHERE b.id = box;
    END IF;
END $$;

CREATE FUNCTION announce_names(account bigint) RETURNS void LANGUAGE sql AS $$
    -- PostgreSQL sends equal announcements of one transaction once.
    SELECT pg_notify('sora', '-' || account || ':0')
$$;

CREATE FUNCTION messages_as(reader bigint, box_id bigint, since bigint, begins bigint)
RETURNS TABLE (uid bigint, flags smallint, modseq bigint, keywords text[]) LANGUAGE sql STABLE AS $$
    SELECT m.uid, (m.flags & ~1 | coalesce(p.seen, false)::integer)::smallint, greatest(m.modseq, p.modseq), m.keywords
      FROM messages AS m
      LEFT JOIN private_seen AS p ON p.mailbox_id = box_id AND p.account_id = reader AND p.uid = m.uid
     WHERE m.mailbox_id = box_id AND m.modseq > since AND m.uid >= begins
    UNION ALL
    SELECT m.uid, (m.flags & ~1 | p.seen::integer)::smallint, p.modseq, m.keywords
      FROM private_seen AS p JOIN messages AS m ON m.mailbox_id = box_id AND m.uid = p.uid
     WHERE p.mailbox_id = box_id AND p.account_id = reader AND p.modseq > since AND since > 0
       AND (m.modseq <= since OR m.uid < begins)
$$;

CREATE FUNCTION runs_of(uids bigint[]) RETURNS bigint[] LANGUAGE sql IMMUTABLE AS
$$ SELECT ARRAY(SELECT u FROM unnest(uids) AS u, generate_series(1, 2) ORDER BY u) $$;

CREATE FUNCTION named_as(reader bigint, box_id bigint, runs bigint[])
RETURNS TABLE (uid bigint, flags smallint, modseq bigint, keywords text[], seen boolean) LANGUAGE sql STABLE AS $$
    -- Run by run, as change_flags does: the planner knows nothing of a mailbox filled since the last ANALYZE.
    SELECT m.uid, (m.flags & ~1 | coalesce(p.seen, false)::integer)::smallint, greatest(m.modseq, p.modseq), m.keywords,
           coalesce(p.seen, false)
      FROM generate_series(1, cardinality(runs), 2) AS k
     CROSS JOIN LATERAL (SELECT uid, flags, modseq, keywords FROM messages
                          WHERE mailbox_id = box_id AND uid BETWEEN runs[k] AND runs[k + 1] OFFSET 0) AS m
      LEFT JOIN LATERAL (SELECT seen, modseq FROM private_seen
                          WHERE mailbox_id = box_id AND account_id = reader AND uid = m.uid OFFSET 0) AS p ON true
$$;

CREATE FUNCTION announce_to(reader bigint, box_id bigint, modseq bigint) RETURNS void LANGUAGE sql AS
$$ SELECT pg_notify('sora', box_id || ':' || modseq || ':' || reader) $$;

CREATE FUNCTION note_seen(reader bigint, box_id bigint, runs bigint[], wanted boolean, fresh bigint) RETURNS integer
LANGUAGE plpgsql AS $$
DECLARE
    n integer;
BEGIN
    INSERT INTO private_readers (mailbox_id, account_id) VALUES (box_id, reader) ON CONFLICT DO NOTHING;
    INSERT INTO private_seen AS p (mailbox_id, account_id, uid, modseq, seen)
    SELECT box_id, reader, k.uid, fresh, wanted FROM named_as(reader, box_id, runs) AS k WHERE k.seen <> wanted
        ON CONFLICT (mailbox_id, account_id, uid) DO UPDATE SET modseq = excluded.modseq, seen = excluded.seen;
    GET DIAGNOSTICS n = ROW_COUNT;
    IF n > 0 THEN
        UPDATE private_readers SET seen = seen + CASE WHEN wanted THEN n ELSE -n END, modseq = fresh
         WHERE mailbox_id = box_id AND account_id = reader;
        UPDATE mailboxes SET private_seen = true WHERE id = box_id AND NOT private_seen;
    END IF;
    RETURN n;
END $$;

CREATE FUNCTION forget_seen(box_id bigint, gone bigint[]) RETURNS void LANGUAGE sql AS $$
    WITH lost AS (
        DELETE FROM private_seen AS p
         USING private_readers AS r CROSS JOIN unnest(gone) AS k (uid)
         WHERE r.mailbox_id = box_id AND p.mailbox_id = box_id AND p.account_id = r.account_id AND p.uid = k.uid
        RETURNING p.account_id, p.seen
    )
    UPDATE private_readers AS r SET seen = r.seen - l.n
      FROM (SELECT account_id, count(*) FILTER (WHERE seen) AS n FROM lost GROUP BY account_id) AS l
     WHERE r.mailbox_id = box_id AND r.account_id = l.account_id
$$;

CREATE FUNCTION store_flags_as(
    reader bigint, boxes bigint[], calls integer[], runs bigint[], counts integer[], kept integer[], added integer[],
    changes text[], words text[], unchanged bigint[], keywords_max integer, message_keywords_max integer, waits boolean
) RETURNS TABLE (highest_modseq bigint, uids_octets bytea, flags_octets bytea, modseqs_octets bytea, keywords json,
                 refused bytea, changed boolean)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    box_id constant bigint := boxes[1];
    box mailboxes%ROWTYPE;
    fresh bigint;
    these bigint[];
    named bigint[];
    absent text[];
    begins integer := 1;
    delta record;
    everyones boolean := false;
    own boolean := false;
BEGIN
    IF NOT waits THEN
        PERFORM set_config('synchronous_commit', 'off', true);
    END IF;
    SELECT * INTO box FROM mailboxes WHERE id = box_id FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'SO001', MESSAGE = 'the mailbox was deleted';
    END IF;
    fresh := box.highest_modseq + 1;
    FOR i IN 1 .. cardinality(counts) LOOP
        these := runs[begins : begins + counts[i] - 1];
        begins := begins + counts[i];
        refused := '';
        IF unchanged[i] IS NOT NULL THEN
            -- As change_flags does: 0 asks whether a keyword exists.
            absent := CASE WHEN unchanged[i] = 0 AND kept[i] = -1 AND added[i] = 0
                           THEN string_to_array(lower(words[i]), ' ') END;
            SELECT coalesce(array_agg(k.uid) FILTER (WHERE k.passes), '{}'),
                   coalesce(string_agg(uid_octets(k.uid), '' ORDER BY k.uid) FILTER (WHERE NOT k.passes), '')
              INTO named, refused
              FROM (SELECT n.uid, n.modseq <= unchanged[i] OR (absent IS NOT NULL AND NOT coalesce(
                                      lower(n.keywords::text)::text[] && absent, false)) AS passes
                      FROM named_as(reader, box_id, these) AS n) AS k;
            these := runs_of(named);
        END IF;
        IF kept[i] & 1 = 0 THEN
            own := note_seen(reader, box_id, these, added[i] & 1 = 1, fresh) > 0 OR own;
        END IF;
        IF kept[i] | 1 <> -1 OR added[i] & ~1 <> 0 OR words[i] IS NOT NULL THEN
            SELECT * INTO delta
              FROM change_flags(box_id, box.keywords, fresh, these, kept[i] | 1, added[i] & ~1, changes[i], words[i],
                                NULL, keywords_max, message_keywords_max);
            IF delta.n > 0 THEN
                everyones := true;
                box.deleted := box.deleted + delta.deleted;
                box.deleted_size := box.deleted_size + delta.deleted_size;
                box.keywords := delta.spelled;
            END IF;
        END IF;
        SELECT coalesce(string_agg(uid_octets(k.uid), '' ORDER BY k.uid), ''),
               coalesce(string_agg(int2send(k.flags), '' ORDER BY k.uid), ''),
               coalesce(string_agg(int8send(k.modseq), '' ORDER BY k.uid), ''),
               json_object_agg(k.uid, k.keywords) FILTER (WHERE k.keywords IS NOT NULL)
          INTO uids_octets, flags_octets, modseqs_octets, keywords
          FROM named_as(reader, box_id, these) AS k;
        changed := own OR everyones;
        highest_modseq := CASE WHEN changed THEN fresh ELSE box.highest_modseq END;
        RETURN NEXT;
    END LOOP;
    IF everyones THEN
        UPDATE mailboxes SET highest_modseq = fresh, changed_modseq = fresh, deleted = box.deleted,
               deleted_size = box.deleted_size, keywords = box.keywords
         WHERE id = box_id;
        PERFORM announce(ARRAY[box_id], ARRAY[fresh]);
    ELSIF own THEN
        -- changed_modseq stays: no message changed.
        UPDATE mailboxes SET highest_modseq = fresh WHERE id = box_id;
        PERFORM announce_to(reader, box_id, fresh);
    END IF;
END $$;

CREATE FUNCTION transfer_messages_as(
    reader bigint, seen_here boolean, seen_there boolean, keeps boolean,
    source_id bigint, runs bigint[], target_id bigint, target_account bigint, target_name text, moving boolean,
    keywords_max integer, who_account bigint, who_address text, protocol text, session text,
    storage_default bigint DEFAULT NULL, messages_default bigint DEFAULT NULL
) RETURNS TABLE (uid_validity bigint, source_octets bytea, first_uid bigint, target_box bigint, left_modseq bigint)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE
    seen bigint[];
    owns_both boolean;
    marked bigint[];
    turned integer;
BEGIN
    IF target_id IS NULL THEN
        SELECT id INTO target_id FROM mailboxes WHERE account_id = target_account AND name = target_name;
    END IF;
    -- What the transfer will lock, in its order, so that what was seen is of one moment with it.
    PERFORM FROM quota_room(ARRAY[target_id], storage_default, messages_default);
    PERFORM FROM mailboxes WHERE id IN (source_id, target_id) ORDER BY id FOR NO KEY UPDATE;
    SELECT count(DISTINCT account_id) = 1 INTO owns_both FROM mailboxes WHERE id IN (source_id, target_id);
    -- Which of the messages the reader has seen, by their place among those that are transferred.
    SELECT array_agg(k.place) FILTER (WHERE k.seen) INTO seen
      FROM (SELECT row_number() OVER (ORDER BY m.uid) AS place,
                   CASE WHEN seen_here THEN p.seen ELSE m.flags & 1 <> 0 END AS seen
              FROM messages AS m
              LEFT JOIN private_seen AS p ON p.mailbox_id = source_id AND p.account_id = reader AND p.uid = m.uid
             WHERE m.ctid = ANY (places_of(source_id, runs))) AS k;
    SELECT * INTO uid_validity, source_octets, first_uid, target_box, left_modseq
      FROM transfer_messages(source_id, runs, target_id, target_account, target_name, moving,
                             keywords_max, who_account, who_address, protocol, session, storage_default,
                             messages_default);
    IF source_octets = '' THEN
        RETURN NEXT;
        RETURN;
    END IF;
    marked := ARRAY(SELECT first_uid + k.place - 1 FROM unnest(seen) AS k (place));
    -- The owner of the target sees what the mover saw if he is the mover, what he saw himself if he owns the source,
    -- and nothing otherwise.
    IF NOT seen_there OR NOT owns_both THEN
        WITH turning AS (
            UPDATE messages AS m SET flags = m.flags # 1
             WHERE m.mailbox_id = target_box AND m.uid >= first_uid
               AND (m.flags & 1 <> 0) <> (NOT seen_there AND m.uid IN (SELECT unnest(marked)))
            RETURNING m.flags & 1 AS now
        )
        SELECT coalesce(sum(CASE now WHEN 0 THEN 1 ELSE -1 END), 0) INTO turned FROM turning;
        IF turned <> 0 THEN
            UPDATE mailboxes SET unseen = unseen + turned WHERE id = target_box;
        END IF;
    END IF;
    IF seen_there AND keeps AND marked <> '{}' THEN
        PERFORM note_seen(reader, target_box, runs_of(marked), true, b.highest_modseq) FROM mailboxes AS b WHERE b.id = target_box;
    END IF;
    RETURN NEXT;
END $$;
