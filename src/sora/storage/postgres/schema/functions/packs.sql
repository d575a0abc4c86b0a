-- Bodies in packs. `bodies.object_key` names the pack and the position in it (storage/packs.py).

CREATE OR REPLACE FUNCTION announce_pack(pack text, patience double precision) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);
    INSERT INTO discarded_objects (object_key, since) VALUES (pack, now() + make_interval(secs => patience));
END $$;
COMMENT ON FUNCTION announce_pack IS
    'Register a new pack for deletion after `patience` seconds, in case the process that writes it is killed.';

CREATE OR REPLACE FUNCTION record_pack(
    pack text, moved bigint[], befores text[], afters text[], left_pack text, patience double precision
) RETURNS integer LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    there bigint[];
BEGIN
    -- If a crash loses this, the pack is collected, and the bodies are still in their former places.
    PERFORM set_config('synchronous_commit', 'off', true);
    PERFORM FROM discarded_objects WHERE object_key = pack AND since > now() FOR UPDATE;
    IF NOT FOUND THEN
        -- The collector may have been quicker than the writer of the pack.
        INSERT INTO discarded_objects (object_key) SELECT pack WHERE NOT has_packed_bodies(pack) ON CONFLICT DO NOTHING;
        RETURN 0;
    END IF;
    -- Arrays instead of a join: nearly all bodies are stored when the table is analysed, so the planner would compare each
    -- waiting body with each member of the pack.
    WITH placed AS (
        UPDATE bodies AS b SET stored = true, object_key = afters[array_position(moved, b.id)]
         WHERE b.id = ANY (moved) AND b.object_key = befores[array_position(moved, b.id)]
           AND b.stored = (left_pack IS NOT NULL)
        RETURNING b.id
    )
    SELECT array_agg(placed.id) INTO there FROM placed;
    IF there IS NULL THEN
        RETURN 0;
    END IF;
    -- A body whose upload was tried before may have an object of its own, or may still get it from an abandoned request.
    WITH dropped AS (
        DELETE FROM staged_bodies WHERE body_id = ANY (there) RETURNING body_id, attempts
    )
    INSERT INTO discarded_objects (object_key, since)
    SELECT u.before, now() + interval '1 hour'
      FROM dropped AS d JOIN unnest(moved, befores) AS u (id, before) ON u.id = d.body_id
     WHERE d.attempts > 0 ON CONFLICT DO NOTHING;
    DELETE FROM discarded_objects WHERE object_key = pack;
    IF left_pack IS NOT NULL AND NOT has_packed_bodies(left_pack) THEN
        INSERT INTO discarded_objects (object_key, since) VALUES (left_pack, now() + make_interval(secs => patience))
            ON CONFLICT DO NOTHING;
    END IF;
    RETURN cardinality(there);
END $$;
COMMENT ON FUNCTION record_pack IS
    'Record the positions of bodies in a pack that the object store has. Returns how many bodies now are in the pack.';

CREATE OR REPLACE FUNCTION sift_pack(pack text, gone text[], patience double precision) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM discarded_objects WHERE object_key = ANY (gone);
    IF has_packed_bodies(pack) THEN
        INSERT INTO discarded_objects (object_key, since) VALUES (pack || '/', now() + make_interval(secs => patience))
            ON CONFLICT DO NOTHING;
    ELSE
        INSERT INTO discarded_objects (object_key) VALUES (pack) ON CONFLICT DO NOTHING;
    END IF;
END $$;
COMMENT ON FUNCTION sift_pack IS
    'Forget deleted bodies of a pack. Schedules the deletion of the pack if it is empty, and otherwise a check whether to '
    'rewrite it.';

CREATE OR REPLACE FUNCTION has_packed_bodies(pack text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT EXISTS (SELECT FROM bodies WHERE object_key > pack || '/' AND object_key < pack || '0')
$$;
COMMENT ON FUNCTION has_packed_bodies IS
    'Return whether any body is in a pack: the keys of such bodies begin with the pack''s key and a slash.';
