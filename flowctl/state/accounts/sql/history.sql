-- Functions with which Postgres records changes that a client made without a history entry.
--
-- flowctl writes an entry into the table `journal` for each change. A person with an account could
-- bypass that, as with `UPDATE processor SET requested_status = 'paused'` in psql. So at the
-- commit, a trigger (see `account_triggers.py`) calls `flowctl_complete_history` for each changed
-- row:
--
-- 1. It names the changed object. `place` is its network, and `names` are the names under which an
--    entry may list it: its own, such as `socket/price.total`, and those of its processor and
--    agent. A row of the table `counter` is the pause of a socket.
-- 2. For an updated processor it collects the differences, `parts`: of its specification, its
--    requested status and its gate, each with the values before and after. An update that changes
--    nothing ends here.
-- 3. Unless this transaction has written an entry for the object (`flowctl_is_recorded`), it adds
--    one with the action `sql` (`flowctl_add_entry`). A changed specification gets the next
--    version.

-- Deferred, because flowctl writes its entry after the change, in the same transaction.
CREATE OR REPLACE FUNCTION flowctl_complete_history() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    changed jsonb := flowctl_subject(TG_TABLE_NAME, to_jsonb(COALESCE(NEW, OLD)));
    place text := COALESCE(changed ->> 'network', '');
    names text[] := ARRAY[TG_TABLE_NAME || '/' || (changed ->> 'name'),
        'processor/' || (changed ->> 'processor'), 'agent/' || (changed ->> 'agent')];
    parts jsonb := '[]';
BEGIN
    IF changed IS NULL THEN
        RETURN NULL;
    ELSIF TG_TABLE_NAME = 'counter' THEN
        names := ARRAY['socket/' || (changed ->> 'name')];
    ELSIF TG_TABLE_NAME = 'network' THEN
        place := changed ->> 'name';
    ELSIF TG_TABLE_NAME = 'object_lock' THEN
        names := ARRAY[(changed ->> 'kind') || '/' \
            || COALESCE(NULLIF(changed ->> 'name', ''), place)];
    END IF;
    IF TG_TABLE_NAME = 'processor' AND TG_OP = 'UPDATE' THEN
        -- Compared with its present row: later statements may have changed it again.
        SELECT COALESCE(jsonb_agg(jsonb_build_object(
            'kind', part.kind, 'name', present.name, \
            'before', part.before, 'after', part.after)), '[]')
        INTO parts
        FROM processor AS present, LATERAL (VALUES
            ('processor', '@defaults'::jsonb || OLD.spec::jsonb, \
                '@defaults'::jsonb || present.spec::jsonb),
            ('requested', to_jsonb(OLD.requested_status), to_jsonb(present.requested_status)),
            ('gate', to_jsonb(flowctl_gate(OLD.closed)), to_jsonb(flowctl_gate(present.closed)))
        ) AS part (kind, before, after)
        WHERE present.network = place AND present.name = changed ->> 'name' \
            AND part.before <> part.after;
        IF parts = '[]' AND OLD.restarts = NEW.restarts THEN
            RETURN NULL;
        END IF;
    ELSIF TG_OP = 'UPDATE' AND changed - '{receipt,updated_at}'::text[] \
        = to_jsonb(OLD) - '{receipt,updated_at}'::text[] THEN
        RETURN NULL;
    END IF;
    IF NOT flowctl_is_recorded(names, parts) THEN
        PERFORM flowctl_add_entry(place, names[1], parts);
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_add_entry(place text, object text, parts jsonb) RETURNS void
LANGUAGE sql SET search_path = @schema, pg_temp AS $$
    INSERT INTO journal (at, who, face, command, batch, action, network, objects, result,
        differences, shift, undoes, undone_by, version, comment)
    SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, session_user, 'sql', '',
        'sql-' || pg_current_xact_id(), 'sql', place, jsonb_build_array(object)::text,
        'recorded by the database server', parts::text, 'null', 0, 0,
        CASE WHEN parts @> '[{"kind": "processor"}]'
            THEN (SELECT COALESCE(max(version), 0) + 1 FROM journal WHERE journal.network = place)
            ELSE 0 END,
        ''
$$;

CREATE OR REPLACE FUNCTION flowctl_gate(closed boolean) RETURNS text
LANGUAGE sql IMMUTABLE AS $$ SELECT CASE WHEN closed THEN 'closed' ELSE 'open' END $$;

-- Whether an entry of this transaction contains these differences of an object.
-- Developers may change everything, so any entry of theirs suffices, without reading long recipes.
CREATE OR REPLACE FUNCTION flowctl_is_recorded(names text[], parts jsonb) RETURNS boolean
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT EXISTS (
        SELECT 1 FROM (SELECT xmin AS writer, * FROM journal ORDER BY id DESC LIMIT 50) AS entry
        WHERE writer = pg_current_xact_id()::xid AND (flowctl_may('develop') OR
            entry.objects::jsonb ?| names AND NOT EXISTS (
                SELECT 1 FROM jsonb_array_elements(parts) AS part
                WHERE NOT COALESCE(
                    NULLIF(entry.differences, '[]'),
                    (SELECT undone.differences FROM journal AS undone \
                        WHERE undone.id = entry.undoes), '[]'
                )::jsonb @> jsonb_build_array(part - '{before,after}'::text[])
            ))
    )
$$;

REVOKE EXECUTE ON FUNCTION flowctl_add_entry, flowctl_is_recorded FROM PUBLIC;
