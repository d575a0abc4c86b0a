-- compat: 121
-- The pause that a receiver of webhooks has asked for.

ALTER TABLE webhook_failures ADD held_until timestamptz;
COMMENT ON COLUMN webhook_failures.held_until IS 'The receiver has asked for no requests until then.';

-- These get further parameters, whose defaults serve release 1.5.
DROP FUNCTION IF EXISTS find_next_webhook_time(uuid), list_due_webhook_events(uuid, uuid[], integer), choose_webhook_probe(uuid),
    record_webhook_outcomes(uuid, uuid[], uuid[], integer[], float8[], integer, text);
