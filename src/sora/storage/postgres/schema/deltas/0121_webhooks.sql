-- compat: 120
-- Receivers of webhooks, and the events that wait for them (ADR 40).

CREATE TABLE webhooks (
    id             uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    name           text COLLATE "C" NOT NULL UNIQUE,
    url            text NOT NULL,
    secret         text NOT NULL,
    former_secret  text,
    former_until   timestamptz,
    types          text[] NOT NULL,
    domains        text[] NOT NULL,
    is_paused      boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE webhooks IS 'A receiver of events.';
COMMENT ON COLUMN webhooks.domains IS 'The domains of the accounts whose events it gets. Empty: all.';
COMMENT ON COLUMN webhooks.former_until IS 'Until then, requests are also signed with the replaced secret.';

CREATE TABLE webhook_events (
    id          uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    webhook_id  uuid NOT NULL,
    type        text NOT NULL,
    at          timestamptz NOT NULL DEFAULT now(),
    data        jsonb NOT NULL,
    trace       bytea NOT NULL DEFAULT '',
    attempts    integer NOT NULL DEFAULT 0,
    next_at     timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE webhook_events IS 'An event that waits for one receiver. It has no foreign key, so it can fail no delivery.';
COMMENT ON COLUMN webhook_events.trace IS 'The trace header of a delivered message, from which the sender reads the envelope.';
CREATE INDEX webhook_events_due ON webhook_events (webhook_id, next_at);
CREATE INDEX webhook_events_age ON webhook_events (at);

CREATE TABLE webhook_failures (
    webhook_id  uuid PRIMARY KEY,
    failures    integer NOT NULL DEFAULT 0,
    last_error  text,
    failed_at   timestamptz,
    dropped     bigint NOT NULL DEFAULT 0,
    dropped_at  timestamptz
);
COMMENT ON TABLE webhook_failures IS 'The failed requests and the expired events of a receiver.';
COMMENT ON COLUMN webhook_failures.failures IS 'Failed first attempts and probes since the last successful request.';

-- Triggers need their functions, which get their real text after the last delta. Until then, no receiver can be added.
DO $stub$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY ARRAY['queue_delivery_events', 'queue_account_events'] LOOP
        CONTINUE WHEN to_regproc(name) IS NOT NULL;
        EXECUTE format('CREATE FUNCTION %I() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$', name);
    END LOOP;
END $stub$;
CREATE TRIGGER domain_named BEFORE INSERT OR UPDATE OF domains ON webhooks FOR EACH ROW EXECUTE FUNCTION provide_named_domains();
CREATE TRIGGER webhook_status AFTER UPDATE OF status ON accounts FOR EACH ROW WHEN (OLD.status <> NEW.status)
    EXECUTE FUNCTION queue_account_events();
CREATE TRIGGER webhook_addresses AFTER INSERT OR DELETE OR UPDATE OF address, account_id, is_primary ON addresses FOR EACH ROW
    EXECUTE FUNCTION queue_account_events();
CREATE TRIGGER webhook_deliveries AFTER INSERT ON messages REFERENCING NEW TABLE AS new_rows
    EXECUTE FUNCTION queue_delivery_events();
