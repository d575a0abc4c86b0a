-- Notifications about an account as a whole: names of mailboxes, subscriptions and access rights.

CREATE OR REPLACE FUNCTION names_changed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- Account 0 owns the deleted views. In notifications, 0 stands for the outgoing queue.
    IF coalesce(NEW.account_id, OLD.account_id) = 0 THEN
        RETURN NULL;
    END IF;
    IF TG_TABLE_NAME IN ('mailboxes', 'subscriptions', 'unsubscribed_mailboxes', 'scripts', 'vacations') THEN
        PERFORM announce_account(coalesce(NEW.account_id, OLD.account_id));
    ELSE
        PERFORM announce_names(coalesce(NEW.account_id, OLD.account_id));
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION names_changed IS 'Announce that names or subscriptions of the row''s account have changed.';
