-- compat: 103
CREATE TABLE clock_watch (
    is_single   boolean PRIMARY KEY DEFAULT true CHECK (is_single),
    seen_at     timestamptz NOT NULL,
    doubt_left  double precision NOT NULL DEFAULT 0,
    jumped_from timestamptz,
    jumped_to   timestamptz,
    behind_from timestamptz
);
COMMENT ON TABLE clock_watch IS 'When a server last read the clock, and the latest jump of the clock.';
COMMENT ON COLUMN clock_watch.doubt_left IS 'Seconds of running time until the clock is trusted again.';
COMMENT ON COLUMN clock_watch.behind_from IS 'Where the jump before the latest one ended, if it went back.';
