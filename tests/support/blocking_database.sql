-- Prepares a migrated database for `blocking_database.py`: a clock that tests set, and a function that empties it.
CREATE SCHEMA test;

CREATE FUNCTION test.now() RETURNS timestamptz LANGUAGE sql STABLE
AS $$ SELECT to_timestamp(current_setting('test.seconds')::float8) $$;
CREATE FUNCTION test.clock_timestamp() RETURNS timestamptz LANGUAGE sql STABLE AS 'SELECT test.now()';

-- Defaults and views still call the `now()` that they were created with.
DO $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        SELECT format('ALTER TABLE %s ALTER %I SET DEFAULT %s', adrelid::regclass, attname, pg_get_expr(adbin, adrelid))
          FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
         WHERE pg_get_expr(adbin, adrelid) LIKE '%pg_catalog.now()%'
        UNION ALL
        SELECT format('CREATE OR REPLACE VIEW %I AS %s', viewname, definition)
          FROM pg_views WHERE schemaname = 'public' AND definition LIKE '%pg_catalog.now()%'
    LOOP
        EXECUTE replace(statement, 'pg_catalog.now()', 'test.now()');
    END LOOP;
END $$;

-- The function names each table, so that PostgreSQL keeps the plans of its statements.
DO $$
DECLARE
    name text;
    tables text[];
    deletions text := '';
    insertions text := '';
BEGIN
    SELECT array_agg(relname::text) INTO tables FROM pg_class
     WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace AND NOT starts_with(relname, 'schema_');
    FOREACH name IN ARRAY tables LOOP
        deletions := deletions || format('
            IF EXISTS (SELECT FROM %1$I) THEN
                DELETE FROM %1$I;
                largest := greatest(largest, pg_relation_size(%1$L));
            END IF;', name);
        IF pg_relation_size(name) > 0 THEN
            EXECUTE format('CREATE TABLE test.%I AS TABLE %I', 'first_' || name, name);
            insertions := insertions || format('INSERT INTO %I TABLE test.%I;', name, 'first_' || name);
        END IF;
    END LOOP;
    EXECUTE format($function$
        CREATE FUNCTION test.empty_database() RETURNS void LANGUAGE plpgsql AS $body$
        DECLARE
            name text;
            largest bigint := 0;
        BEGIN
            FOR name IN SELECT inhrelid::regclass FROM pg_inherits WHERE inhrelid::regclass::text ~ '_[0-9]{8}$' LOOP
                EXECUTE 'DROP TABLE ' || name;
            END LOOP;
            %s
            -- Dead rows slow down all later tests. But TRUNCATE is slow itself, and discards the plans.
            IF largest > 512 * 1024 THEN
                TRUNCATE %s;
            END IF;
            %s
            PERFORM setval(seqrelid, 1, false) FROM pg_sequence;
            PERFORM setval('uid_validities', 1700000000);
        END $body$
    $function$, deletions, array_to_string(tables, ', '), insertions);
END $$;
