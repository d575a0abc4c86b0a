-- The log of changes of objects that change seldom, written by triggers, so that no change is missed.

CREATE OR REPLACE FUNCTION log_object_change(account bigint, object_type text, object_id text, operation text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    present constant integer := current_epoch();
    first_number constant bigint := skip_modseqs(1, present);
    number bigint;
BEGIN
    -- The lock of this row makes the numbers ascend in the order of the commits. The account is missing while it is deleted
    -- together with its objects.
    INSERT INTO object_states AS s (account_id, type, state, epoch, lost_states)
    SELECT id, object_type, first_number, present, int8multirange(int8range(1, first_number))
      FROM accounts WHERE id = account
        ON CONFLICT (account_id, type) DO UPDATE
       SET (state, epoch, lost_states) = (
           SELECT next.state, present, s.lost_states + int8multirange(int8range(s.state + 1, next.state))
             FROM skip_modseqs(s.state + 1, abs(present - s.epoch)) AS next (state))
    RETURNING s.state INTO number;
    IF number IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO object_changes AS c (account_id, type, id, created, changed, gone_at)
    VALUES (account, object_type, object_id, CASE operation WHEN 'INSERT' THEN number ELSE 0 END, number,
            CASE operation WHEN 'DELETE' THEN now() END)
        ON CONFLICT (account_id, type, id) DO UPDATE
       SET changed = number, gone_at = excluded.gone_at,
           created = CASE operation WHEN 'INSERT' THEN number ELSE c.created END;
    IF operation = 'DELETE' THEN
        WITH old AS (
            DELETE FROM object_changes
             WHERE account_id = account AND type = object_type AND gone_at < now() - interval '30 days'
            RETURNING changed
        )
        UPDATE object_states AS s SET forgotten = greatest(s.forgotten, f.changed)
          FROM (SELECT max(changed) AS changed FROM old) AS f
         WHERE s.account_id = account AND s.type = object_type AND f.changed IS NOT NULL;
    END IF;
    PERFORM announce_objects_changed(account);
END $$;
COMMENT ON FUNCTION log_object_change IS
    'Log that an object was created, changed or deleted (INSERT, UPDATE, DELETE), and notify all processes after the '
    'commit.';

CREATE OR REPLACE FUNCTION log_row_change() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    object_id text := TG_ARGV[1];
BEGIN
    IF TG_NARGS > 2 THEN
        object_id := object_id || coalesce(NEW.id, OLD.id);
    END IF;
    PERFORM log_object_change(coalesce(NEW.account_id, OLD.account_id), TG_ARGV[0], object_id, TG_OP);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION log_row_change IS
    'Log the change of an object that is one row. Arguments: the object''s type, the beginning of its id, and `id` if '
    'the column `id` is the rest of it.';

CREATE OR REPLACE FUNCTION identity_id(address text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    -- The same id as `interfaces.identities.make_address_id`.
    SELECT 'Ia' || left(encode(sha256(convert_to(address, 'UTF8')), 'hex'), 16)
$$;
COMMENT ON FUNCTION identity_id IS 'Return the id of the identity that belongs to an address.';

CREATE OR REPLACE FUNCTION log_address_change() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP = 'UPDATE' AND OLD.address = NEW.address AND OLD.account_id = NEW.account_id THEN
        PERFORM log_object_change(NEW.account_id, 'Identity', identity_id(NEW.address), 'UPDATE');
        RETURN NULL;
    END IF;
    IF TG_OP <> 'INSERT' THEN
        PERFORM log_object_change(OLD.account_id, 'Identity', identity_id(OLD.address), 'DELETE');
    END IF;
    IF TG_OP <> 'DELETE' THEN
        PERFORM log_object_change(NEW.account_id, 'Identity', identity_id(NEW.address), 'INSERT');
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION log_address_change IS 'Log the change of the identity that belongs to an address.';
