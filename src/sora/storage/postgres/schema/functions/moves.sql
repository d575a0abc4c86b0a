-- Accounts that move between cells.
--
-- The principle: at most one cell accepts changes of an account. A trigger on each moved table locks the account's row and
-- looks for its row in `move_marks`. `mark_accounts` takes conflicting locks, so a transaction has either ended before
-- the mark was set, or sees it and fails. `moves/marks.py` has the table of the states.
--
-- The move itself must change marked accounts: the triggers let a transaction pass while `sora.is_moving` is on in it.
-- A function that turns this setting on gives it its former value back before it returns.

-- ------------------------------------------------------------ the owners of mailboxes

CREATE OR REPLACE FUNCTION find_mailbox_owner(box bigint) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- A deleted view belongs to account 0, and is named after the mailbox whose deleted mail it shows.
    shown constant bigint := coalesce((SELECT v.name::bigint FROM mailboxes AS v WHERE v.id = box AND v.account_id = 0), box);
BEGIN
    RETURN coalesce(
        (SELECT b.account_id FROM mailboxes AS b WHERE b.id = shown),
        (SELECT f.account_id FROM former_mailboxes AS f WHERE f.id = shown));
END $$;
COMMENT ON FUNCTION find_mailbox_owner IS 'Return the account of a mailbox, a deleted mailbox or a deleted view.';

CREATE OR REPLACE FUNCTION list_owned_mailboxes(owners bigint[]) RETURNS bigint[] LANGUAGE sql STABLE AS $$
    WITH own AS (
        SELECT id FROM mailboxes WHERE account_id = ANY (owners)
         UNION SELECT id FROM former_mailboxes WHERE account_id = ANY (owners)
    )
    SELECT ARRAY(SELECT id FROM own
                  UNION SELECT id FROM mailboxes WHERE account_id = 0 AND name = ANY (ARRAY(SELECT id::text FROM own))
                  ORDER BY 1)
$$;
COMMENT ON FUNCTION list_owned_mailboxes IS 'Return the mailboxes of accounts, with deleted ones and deleted views.';

-- ------------------------------------------------------------ the triggers, which `moved_tables.py` creates

CREATE OR REPLACE FUNCTION refuse_moved_change() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    changed record;
    account bigint;
BEGIN
    IF current_setting('sora.is_moving', true) = 'on' THEN
        RETURN NULL;
    END IF;

    -- Step 1: find the account that owns the row.
    IF TG_OP = 'INSERT' THEN
        changed := NEW;
    ELSE
        changed := OLD;
    END IF;
    CASE TG_ARGV[0]
        WHEN 'id' THEN account := changed.id;
        WHEN 'account_id' THEN account := changed.account_id;
        WHEN 'sender_id' THEN account := changed.sender_id;
        WHEN 'mailbox_id' THEN account := find_mailbox_owner(changed.mailbox_id);
        WHEN 'domain' THEN
            SELECT a.account_id INTO account FROM addresses AS a WHERE a.address = make_domain_owner_address(changed.domain);
    END CASE;
    -- The row of a deleted view counts for the owner of the mailbox that it shows.
    IF account = 0 AND TG_TABLE_NAME = 'mailboxes' THEN
        account := find_mailbox_owner(changed.name::bigint);
    END IF;

    -- Step 2: `mark_accounts` waits for this lock. If it came first, the next statement sees its mark.
    PERFORM FROM accounts WHERE id = account FOR KEY SHARE;

    -- Step 3: a mark counts until it expires. While an account is draining, only the jobs leave it alone.
    IF EXISTS (SELECT FROM move_marks
                WHERE account_id = account AND until > clock_timestamp() AND state <> 'draining') THEN
        RAISE EXCEPTION USING ERRCODE = 'SO013', MESSAGE = 'the account is moving to another cell, or has moved';
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION refuse_moved_change IS
    'Refuse the change of a row whose account is paused, has left or has not arrived yet. Argument: the column that '
    'names the row''s owner.';

CREATE OR REPLACE FUNCTION free_absent_address() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    former_setting constant text := coalesce(current_setting('sora.is_moving', true), '');
BEGIN
    -- Anyone may take the address of an account that has settled in another cell. Only a move may take that of an
    -- arriving account.
    IF EXISTS (SELECT FROM addresses AS a JOIN move_marks AS mark USING (account_id)
                WHERE a.address = NEW.address
                  AND (mark.settled_at IS NOT NULL OR (mark.state = 'arriving' AND former_setting = 'on'))) THEN
        PERFORM set_config('sora.is_moving', 'on', true);
        DELETE FROM addresses WHERE address = NEW.address;
        PERFORM set_config('sora.is_moving', former_setting, true);
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION free_absent_address IS
    'Take an address from the rows that a move has left behind, because another account gets it.';

-- ------------------------------------------------------------ the steps of a move

CREATE OR REPLACE FUNCTION mark_accounts(owners bigint[], of_move text, by_holder bigint, new_state text, seconds double precision)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    boxes bigint[];
    was_paused boolean;
BEGIN
    -- Step 1: every transaction that changes these accounts holds one of these locks. So it has ended, or it will see
    -- the mark.
    PERFORM FROM accounts WHERE id = ANY (owners) ORDER BY id FOR UPDATE;
    boxes := list_owned_mailboxes(owners);
    PERFORM FROM mailboxes WHERE id = ANY (boxes) ORDER BY id FOR NO KEY UPDATE;

    -- Step 2: after a pause that has expired, the accounts may have changed since they were copied.
    SELECT count(*) = cardinality(owners) INTO was_paused FROM move_marks
     WHERE account_id = ANY (owners) AND holder = by_holder AND state = 'paused' AND until > clock_timestamp();

    -- Step 3: set the marks.
    INSERT INTO move_marks (account_id, move, holder, state, until)
    SELECT id, of_move, by_holder, new_state,
           CASE WHEN new_state IN ('left', 'arriving') THEN 'infinity'
                ELSE clock_timestamp() + make_interval(secs => seconds) END
      FROM accounts WHERE id = ANY (owners)
        ON CONFLICT (account_id) DO UPDATE
       SET move = of_move, holder = by_holder, state = new_state, until = excluded.until, settled_at = NULL;

    -- Step 4: the trigger on changes of a mailbox runs only if `is_marked` is set. Correct the rows where it is wrong.
    UPDATE mailboxes SET is_marked = NOT is_marked
     WHERE id = ANY (boxes) AND is_marked <> (new_state IN ('paused', 'left', 'arriving'));
    PERFORM announce_names(a) FROM unnest(owners) AS a;
    RETURN was_paused;
END $$;
COMMENT ON FUNCTION mark_accounts IS
    'Give accounts a state of a move, which for `draining` and `paused` ends by itself after `seconds`. Returns whether '
    'all of them were paused until now.';

CREATE OR REPLACE FUNCTION discard_accounts(owners bigint[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former_setting constant text := coalesce(current_setting('sora.is_moving', true), '');
BEGIN
    PERFORM set_config('sora.is_moving', 'on', true);
    UPDATE accounts SET status = 'deleted' WHERE id = ANY (owners);
    UPDATE move_marks SET state = 'discarded', until = NULL, settled_at = NULL WHERE account_id = ANY (owners);
    DELETE FROM addresses WHERE account_id = ANY (owners);
    DELETE FROM holds WHERE account_id = ANY (owners);
    PERFORM purge_account(a) FROM unnest(owners) AS a;
    PERFORM set_config('sora.is_moving', former_setting, true);
END $$;
COMMENT ON FUNCTION discard_accounts IS 'Let the collector delete the rows of marked accounts that another cell has.';

-- ------------------------------------------------------------ after a restore of a cell
--
-- The one row of `cell_comparison` keeps its own `xmin` in `written_by`. Loading a dump writes the row anew, so the two
-- differ afterwards.

CREATE OR REPLACE FUNCTION note_restore() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM cell_comparison WHERE written_by = xmin::text) THEN
        UPDATE move_marks SET holder = 0 WHERE state = 'arriving';
        PERFORM record_comparison(false);
    END IF;
END $$;
COMMENT ON FUNCTION note_restore IS
    'If this database was loaded from a dump since the last call, give arriving accounts the holder 0: their copy is '
    'incomplete.';

CREATE OR REPLACE FUNCTION record_comparison(is_done boolean) RETURNS void LANGUAGE sql AS $$
    INSERT INTO cell_comparison (is_compared) VALUES (is_done) ON CONFLICT (is_single) DO UPDATE SET is_compared = is_done;
    UPDATE cell_comparison SET epoch = coalesce((SELECT number FROM database_epoch), 0), written_by = xmin::text;
$$;
COMMENT ON FUNCTION record_comparison IS 'Record whether this cell was compared with the directory since its last restore.';

-- ------------------------------------------------------------ bringing accounts back

CREATE OR REPLACE FUNCTION return_left_rows(of_move text, tables text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    kept record;
BEGIN
    PERFORM adopt_organisation(content) FROM left_rows WHERE move = of_move AND name = 'organisations';
    -- `name` is the table that had the row, and `content` is the row as JSON.
    FOR kept IN SELECT name, content FROM left_rows WHERE move = of_move AND name = ANY (tables)
                 ORDER BY array_position(tables, name)
    LOOP
        BEGIN
            EXECUTE format('INSERT INTO %1$I SELECT * FROM jsonb_populate_record(NULL::%1$I, $1) ON CONFLICT DO NOTHING',
                           kept.name) USING kept.content;
        EXCEPTION WHEN foreign_key_violation THEN
            -- Its account or group no longer exists.
        END;
    END LOOP;
    DELETE FROM left_rows WHERE move = of_move;
END $$;
COMMENT ON FUNCTION return_left_rows IS 'Insert the rows that a move has removed from some tables, in the order of these.';
