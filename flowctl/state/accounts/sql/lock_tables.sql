-- Locks the tables whose policies and triggers change, without a deadlock with running calls.
--
-- If a table stays busy, its user may be waiting for one of the locked ones. So all are released
-- before Postgres looks for a deadlock, and the next attempt begins with that table.

DO $$
DECLARE
    names text[] := ARRAY(
        SELECT tablename FROM pg_tables
        WHERE schemaname = current_schema() AND tablename = ANY ('{@tables}')
        ORDER BY tablename = 'account'  -- the policies of the others read it
    );
    usual text := current_setting('lock_timeout');
    name text;
BEGIN
    LOOP
        BEGIN
            FOREACH name IN ARRAY names LOOP
                EXECUTE format('LOCK TABLE %I', name);
                SET LOCAL lock_timeout = '300ms';
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF name = names[1] THEN
                RAISE;
            END IF;
            names := name || array_remove(names, name);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', usual, TRUE);
END
$$;
