-- Messages that users send, until their outcome is known.

CREATE OR REPLACE FUNCTION count_recipients(account bigint, messages bigint[], recipients_max integer)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- Each recipient of the last hour is a remembered key with this prefix.
    mark constant bytea := substring(sha256('submitted recipients') FOR 16);
    after constant bytea := mark || decode(repeat('ff', 17), 'hex');
    -- Incoming mail causes these. They get only what people leave of the limit, so that no stranger can use it up.
    is_automatic constant boolean := EXISTS (SELECT FROM outbox WHERE id = ANY (messages) AND reason <> 'submission');
    automatic_mark constant bytea := mark || 'automatic'::bytea;
    added bigint;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('sora sending limit', account));
    INSERT INTO remembered AS r (account_id, key, until)
    SELECT account, CASE WHEN is_automatic THEN automatic_mark ELSE mark END || coalesce(int8send(m), uuid_send(gen_random_uuid())),
           now() + interval '1 hour'
      FROM unnest(messages) AS m
        ON CONFLICT (account_id, key) DO UPDATE SET until = excluded.until WHERE r.until <= now();
    GET DIAGNOSTICS added = ROW_COUNT;
    IF added > 0 AND recipients_max < (
        SELECT count(*) FROM remembered WHERE account_id = account AND key > mark AND key < after AND until > now()
           AND (is_automatic OR position(automatic_mark IN key) = 0)
    ) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO006',
            MESSAGE = format('the account may send mail to at most %s recipients within an hour', recipients_max);
    END IF;
    PERFORM count_organisation_recipients(account, added, is_automatic) WHERE added > 0;
END $$;
COMMENT ON FUNCTION count_recipients IS
    'Count recipients towards the sending limit of an account. messages: for each recipient the id of its row of outbox, '
    'which counts once within an hour, or NULL.';

CREATE OR REPLACE FUNCTION check_filing_basis(box_id bigint, email bigint, uids bigint[], known bigint, last_uid bigint)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF cardinality(uids) > (SELECT count(*) FROM messages WHERE mailbox_id = box_id AND uid = ANY (uids) AND modseq <= known)
       OR EXISTS (SELECT FROM messages WHERE mailbox_id = box_id AND uid > last_uid AND email_id = email) THEN
        RAISE EXCEPTION USING ERRCODE = 'SO010', MESSAGE = 'the Email was changed meanwhile';
    END IF;
END $$;
COMMENT ON FUNCTION check_filing_basis IS
    'Fail if the messages of an Email in a locked mailbox are no longer those of the modseq `known`.';

CREATE OR REPLACE FUNCTION submit_mail(
    account bigint, identity text, email bigint, thread bigint, envelope_text text, delay double precision,
    sender_address text, recipients text[], wishes_of text[], head_octets bytea, skipped integer, content_id bigint,
    recipients_max integer
) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    moment constant timestamptz := now() + make_interval(secs => delay);
    made bigint;
BEGIN
    INSERT INTO submissions (account_id, identity_id, email_id, thread_id, envelope, send_at)
    VALUES (account, identity, email, thread, envelope_text, moment) RETURNING id INTO made;
    INSERT INTO submission_recipients (submission_id, address) SELECT made, r FROM unnest(recipients) AS r;
    UPDATE bodies SET condemned_at = NULL WHERE condemned_at IS NOT NULL AND id = content_id;
    INSERT INTO outbox (account_id, reason, sender, recipient, head, body_id, skip, wishes, created_at, next_at, submission_id)
    SELECT account, 'submission', sender_address, u.recipient, head_octets, content_id, skipped, u.wishes::jsonb, moment, moment, made
      FROM unnest(recipients, wishes_of) WITH ORDINALITY AS u (recipient, wishes, n) ORDER BY u.n;
    PERFORM count_recipients(account, ARRAY(SELECT id FROM outbox WHERE submission_id = made), recipients_max);
    PERFORM announce_outgoing_mail_queued();
    RETURN made;
END $$;
COMMENT ON FUNCTION submit_mail IS
    'Queue a user''s message, to be sent after `delay` seconds. recipients_max: how many recipients an account may have '
    'in an hour. Returns the id of the submission.';

CREATE OR REPLACE FUNCTION cancel_submission(account bigint, submission bigint) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    waiting record;
BEGIN
    PERFORM FROM submissions WHERE id = submission AND account_id = account AND status = 'pending' FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN '{}';
    END IF;
    -- A sender that is claiming a message either has its lock already, or will find no message.
    SELECT coalesce(array_agg(o.id), '{}') AS ids, bool_or(o.leased_until IS NOT NULL) AS claimed INTO waiting
      FROM (SELECT id, leased_until FROM outbox WHERE submission_id = submission FOR UPDATE) AS o;
    IF waiting.claimed
       OR cardinality(waiting.ids) < (SELECT count(*) FROM submission_recipients WHERE submission_id = submission) THEN
        RETURN '{}';
    END IF;
    UPDATE submissions SET status = 'canceled' WHERE id = submission;
    RETURN waiting.ids;
END $$;
COMMENT ON FUNCTION cancel_submission IS
    'Mark a submission as canceled. Returns its queued messages, which the caller deletes, or none if one may have been '
    'sent already.';

CREATE OR REPLACE FUNCTION record_origin(
    submission bigint, keyword text, account bigint, email bigint, box_id bigint, message_uid bigint
) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF keyword IS NOT NULL THEN
        UPDATE submissions
           SET origin_keyword = keyword, origin_account = account, origin_email = email,
               origin_body = (SELECT body_id FROM messages WHERE mailbox_id = box_id AND uid = message_uid)
         WHERE id = submission;
    END IF;
    RETURN submission;
END $$;
COMMENT ON FUNCTION record_origin IS
    'Record the Email that a submission answers or forwards, if `keyword` is given, and return the submission''s id. '
    'box_id, message_uid: one message of that Email, if one is known.';

CREATE OR REPLACE FUNCTION mark_origin(sent submissions) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- `admit_keywords` and `change_flags` get the limits of core/limits.py.
    keywords_max constant integer := 200;
    message_keywords_max constant integer := 50;
    is_answer constant boolean := sent.origin_keyword = '$answered';
    boxes bigint[];
    hint bigint := sent.origin_body;
    marked record;
BEGIN
    IF sent.origin_account = sent.account_id THEN
        boxes := ARRAY(SELECT id FROM mailboxes WHERE account_id = sent.account_id);
    ELSE
        boxes := ARRAY(SELECT b.id FROM list_shared_mailboxes(sent.account_id) AS v JOIN mailboxes AS b ON b.id = v.mailbox_id
                        WHERE b.account_id = sent.origin_account AND compute_rights(b.id, sent.account_id) LIKE '%r%w%');
    END IF;
    IF NOT EXISTS (SELECT FROM messages WHERE body_id = hint AND email_id = sent.origin_email) THEN
        -- This reads all messages of the mailboxes.
        SELECT body_id INTO hint FROM messages WHERE mailbox_id = ANY (boxes) AND email_id = sent.origin_email LIMIT 1;
    END IF;
    -- With the locks, no message leaves its mailbox before it has the mark. They are taken in the order of all statements.
    PERFORM FROM mailboxes WHERE id = ANY (boxes) AND id = ANY (ARRAY(SELECT mailbox_id FROM messages WHERE body_id = hint))
      ORDER BY id FOR NO KEY UPDATE;
    FOR marked IN SELECT * FROM (SELECT mailbox_id, uid, email_id FROM messages WHERE body_id = hint OFFSET 0) AS m
                   WHERE email_id = sent.origin_email AND mailbox_id = ANY (boxes) ORDER BY mailbox_id
    LOOP
        BEGIN
            -- Bit 2 is \Answered.
            PERFORM store_flags(
                ARRAY[marked.mailbox_id], '{1}', ARRAY[marked.uid, marked.uid], '{2}', '{-1}',
                ARRAY[CASE WHEN is_answer THEN 2 ELSE 0 END], '{add}', ARRAY[CASE WHEN NOT is_answer THEN '$Forwarded' END],
                '{NULL}', keywords_max, message_keywords_max, true);
        EXCEPTION WHEN SQLSTATE 'SO000' THEN
            -- The message has left. If a refused mark undid the record of that, it would be sent again.
            NULL;
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION mark_origin IS
    'Mark the Email that a submission answers or forwards, in each mailbox in which its sender may now set flags.';

CREATE OR REPLACE FUNCTION record_submission_outcome(submission bigint, recipient text, new_outcome text, new_reply text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- This comes first, because a transaction that submits also locks mailboxes before submissions.
    IF new_outcome = 'sent' THEN
        PERFORM mark_origin(s) FROM submissions AS s WHERE s.id = submission AND s.origin_keyword IS NOT NULL;
    END IF;
    UPDATE submission_recipients SET outcome = new_outcome, reply = new_reply
     WHERE submission_id = submission AND address = recipient;
    UPDATE submissions SET status = CASE new_outcome WHEN 'queued' THEN status ELSE 'final' END,
                           origin_keyword = CASE WHEN new_outcome <> 'sent' THEN origin_keyword END
     WHERE id = submission;
END $$;
COMMENT ON FUNCTION record_submission_outcome IS
    'Record the relay''s reply for one recipient of a submission. The first acceptance marks the Email that it answers.';

CREATE OR REPLACE FUNCTION report_outgoing_error() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM record_submission_outcome(
        NEW.submission_id, NEW.recipient, CASE WHEN NEW.failed_at IS NULL THEN 'queued' ELSE 'failed' END, NEW.error);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION report_outgoing_error IS 'Record a failed attempt to send a message in its submission.';
