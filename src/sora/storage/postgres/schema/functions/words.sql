-- Basic functions: octets and keywords. Errors of sora are the SQLSTATEs from SO001; connection/failures.py
-- has the table.

-- Columns of many messages are sent as octets: UIDs have 4, flags 2, modseqs 8, in network order.
CREATE OR REPLACE FUNCTION uid_octets(uid bigint) RETURNS bytea LANGUAGE sql IMMUTABLE STRICT PARALLEL SAFE AS
$$ SELECT int4send(uid::bit(32)::integer) $$;
COMMENT ON FUNCTION uid_octets IS 'Return a UID as 4 octets in network order.';

-- Keywords are ASCII and compared without case. All messages of a mailbox use the spelling that came first. The collation C
-- is needed, because in some languages the small letter of I is not i.
CREATE OR REPLACE FUNCTION spell_keywords(known text[], words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT array_agg(coalesce((SELECT k FROM unnest(known) AS k WHERE lower(k COLLATE "C") = folded LIMIT 1), word)
                     ORDER BY ordinal)
      FROM (SELECT DISTINCT ON (folded) folded, word, ordinal
              FROM unnest(words) WITH ORDINALITY AS u (word, ordinal), lower(word COLLATE "C") AS folded
             ORDER BY folded, ordinal) AS once
$$;
COMMENT ON FUNCTION spell_keywords IS
    'Return each keyword once, in the spelling of `known` if it is there; NULL if there are none.';

CREATE OR REPLACE FUNCTION keywords_merged(known text[], words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT known || coalesce(array_agg(w ORDER BY o), '{}')
      FROM unnest(spell_keywords(known, words)) WITH ORDINALITY AS u (w, o)
     WHERE w <> ALL (known)
$$;
COMMENT ON FUNCTION keywords_merged IS 'Return `known` with those keywords added that it lacks.';

CREATE OR REPLACE FUNCTION find_used_keywords(box_id bigint, known text[]) RETURNS text[] LANGUAGE sql AS $$
    SELECT coalesce(array_agg(u.k ORDER BY u.n), '{}') FROM unnest(known) WITH ORDINALITY AS u (k, n)
     WHERE u.k = ANY (ARRAY(
               SELECT unnest(d.keywords)
                 FROM (SELECT DISTINCT m.keywords FROM messages AS m WHERE m.mailbox_id = box_id AND m.keywords IS NOT NULL) AS d
                GROUP BY 1))
$$;
COMMENT ON FUNCTION find_used_keywords IS
    'Return those of `known` that a message of the mailbox has. This reads the whole mailbox, so call it only at the limit.';

CREATE OR REPLACE FUNCTION admit_keywords(box_id bigint, known text[], words text[], keywords_max integer)
RETURNS text[] LANGUAGE plpgsql AS $$
DECLARE
    merged text[] := keywords_merged(known, words);
BEGIN
    IF cardinality(merged) > greatest(keywords_max, cardinality(known)) THEN
        merged := keywords_merged(find_used_keywords(box_id, known), words);
        IF cardinality(merged) > greatest(keywords_max, cardinality(known)) THEN
            RAISE EXCEPTION USING ERRCODE = 'SO006', MESSAGE = 'too many different keywords in one mailbox';
        END IF;
    END IF;
    RETURN merged;
END $$;
COMMENT ON FUNCTION admit_keywords IS
    'Return the keywords of a locked mailbox with `words` added. At the limit, those that no message has are forgotten.';

CREATE OR REPLACE FUNCTION change_keywords(had text[], change text, words text[]) RETURNS text[] LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE change
        WHEN 'add' THEN nullif(coalesce(had, '{}') || ARRAY(
            SELECT w FROM unnest(words) WITH ORDINALITY AS u (w, o) WHERE w <> ALL (coalesce(had, '{}')) ORDER BY o), '{}')
        WHEN 'remove' THEN nullif(ARRAY(
            SELECT h FROM unnest(had) WITH ORDINALITY AS u (h, o) WHERE h <> ALL (coalesce(words, '{}')) ORDER BY o), '{}')
        ELSE CASE WHEN had @> words AND had <@ words THEN had ELSE words END
    END
$$;
COMMENT ON FUNCTION change_keywords IS
    'Return a message''s keywords after a STORE; NULL if there are none. words: in the mailbox''s spelling.';
