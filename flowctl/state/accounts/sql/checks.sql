-- Functions that check writes of people's accounts; `account_triggers.py` says when they run.
--
-- The `flowctl_check_` functions enforce these rules for all accounts except those of agents and
-- schedulers, and exempt administrators from several:
--
-- - `locks`: a person changes nothing that another has locked (`flowctl lock`).
-- - `links`, `embedded`: nothing is deleted or renamed that another network uses.
-- - `processor`: without the right `develop`, the recipe changes only in its concurrency, or as the
--   rollout prescribes that a scheduler ends (`rollouts.sql`).
-- - `call`: a person only cancels and retries calls.
-- - `deleted_event`: an event is deleted only with its call or its network.
-- - `entry`: an entry in the history lists only changes that its author may make.
--
-- The `flowctl_follow_` functions write new names into the limits of accounts and tokens. A row
-- `paused/ID` in `counter` is the pause of a socket.

CREATE OR REPLACE FUNCTION flowctl_is_person() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT 1 FROM account WHERE name = session_user::text AND role NOT IN ('agent', 'scheduler')
    );
END
$$;

CREATE OR REPLACE FUNCTION flowctl_ignores_locks() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT NOT flowctl_is_person() OR EXISTS (
        SELECT 1 FROM account WHERE name = session_user::text
            -- In its own networks, an administrator who is limited to them ignores locks, too.
            -- The HTTP API acts for others; flowctl checks who locked the object.
            AND '{administer,api}' && flowctl_rights_of(jsonb_populate_record(account, \
                '{"networks": "[]"}'))
    )
$$;

-- The row that a changed row describes: for a pause that of its socket, or NULL.
CREATE OR REPLACE FUNCTION flowctl_subject(changed_table name, changed jsonb) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT CASE changed_table
        WHEN 'counter' \
            THEN (SELECT to_jsonb(socket) FROM socket WHERE 'paused/' || id = changed ->> 'name')
        ELSE changed
    END
$$;

-- The arguments are the columns that name processors, or sockets of processors.
-- Deferred, so that flowctl can refuse the change first, with the reason of the lock.
CREATE OR REPLACE FUNCTION flowctl_check_locks() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    changed jsonb;
    place text;
    names text[];
    held object_lock;
BEGIN
    IF TG_TABLE_NAME = 'object_lock' AND TG_OP <> 'INSERT' THEN
        held := OLD;
    ELSIF EXISTS (SELECT 1 FROM object_lock WHERE locked_by <> session_user::text) THEN
        FOREACH changed IN ARRAY ARRAY[to_jsonb(OLD), to_jsonb(NEW)] LOOP
            changed := flowctl_subject(TG_TABLE_NAME, changed);
            place := COALESCE(changed ->> 'network', changed ->> 'name');
            names := ARRAY(SELECT split_part(changed ->> field, '.', 1) \
                FROM unnest(TG_ARGV) AS field);
            IF TG_TABLE_NAME = 'secret' THEN
                names := ARRAY(
                    SELECT name FROM processor
                    WHERE network = place AND changed -> 'name' IN (
                        SELECT jsonb_path_query(spec::jsonb, '$.env.*.secret')
                        UNION ALL SELECT spec::jsonb #> '{container,credentials}'
                    )
                );
            END IF;
            SELECT * INTO held FROM object_lock
            WHERE network = place AND locked_by <> session_user::text
                AND (name = '' OR name = ANY (names))
            LIMIT 1;
            EXIT WHEN FOUND;
        END LOOP;
    END IF;
    IF held.locked_by <> session_user::text AND NOT flowctl_ignores_locks() THEN
        RAISE insufficient_privilege USING MESSAGE = format('%s %s is locked by %s',
            held.kind, COALESCE(NULLIF(held.name, ''), held.network), held.locked_by);
    END IF;
    RETURN NULL;
END
$$;

-- Accounts that are limited to networks do not see the plugs of others.
-- Deferred, so that both networks can be changed in one transaction.
CREATE OR REPLACE FUNCTION flowctl_check_links() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    address text := OLD.network || '/' || OLD.name;
BEGIN
    IF NOT EXISTS (SELECT 1 FROM socket WHERE network = OLD.network AND name = OLD.name) \
        AND EXISTS (
        SELECT 1 FROM plug
        WHERE source = target AND address IN (spec::jsonb ->> 'source', spec::jsonb ->> 'target')
    ) THEN
        RAISE insufficient_privilege USING MESSAGE = format(
            '%s cannot be removed or renamed: a plug of another network connects it', address);
    END IF;
    RETURN NULL;
END
$$;

-- Accounts that are limited to networks do not see others that use theirs as a processor.
CREATE OR REPLACE FUNCTION flowctl_check_embedded() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    was jsonb := to_jsonb(OLD);
    used text := COALESCE(was ->> 'network', was ->> 'name');
    -- In the specification of a processor that stands for the network, \
       or of a copy of the processor.
    mention jsonb := CASE TG_TABLE_NAME
        WHEN 'network' THEN jsonb_build_object('network', used)
        ELSE jsonb_build_object('original', \
            jsonb_build_object('network', used, 'name', was -> 'name'))
    END;
BEGIN
    IF was -> 'name' IS DISTINCT FROM to_jsonb(NEW) -> 'name'
        AND EXISTS (SELECT 1 FROM processor WHERE spec::jsonb @> mention)
    THEN
        RAISE insufficient_privilege USING
            MESSAGE = \
                format('%s %s cannot be deleted or renamed: another network uses %s as a processor',
                TG_TABLE_NAME, was ->> 'name', used),
            HINT = 'ask an administrator which network uses it';
    END IF;
    RETURN NULL;
END
$$;

-- Deferred, because the account that renames a network needs its former name until the end.
CREATE OR REPLACE FUNCTION flowctl_follow_network() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    limited text;
BEGIN
    FOREACH limited IN ARRAY '{token,account}'::text[] LOOP
        EXECUTE format('UPDATE %I SET networks = (
            SELECT json_agg(DISTINCT CASE network WHEN $1 THEN $2 ELSE network END)::text
            FROM jsonb_array_elements_text(networks::jsonb) AS network
        ) WHERE networks::jsonb ? $1', limited) USING OLD.name, NEW.name;
    END LOOP;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_follow_socket() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    limited text;
BEGIN
    FOREACH limited IN ARRAY '{token,account}'::text[] LOOP
        EXECUTE format('UPDATE %I SET sockets = (
            SELECT json_agg(DISTINCT CASE socket WHEN $1 THEN $2 ELSE socket END)::text
            FROM jsonb_array_elements_text(sockets::jsonb) AS socket
        ) WHERE sockets::jsonb ? $1', limited)
        USING OLD.network || '/' || OLD.name, NEW.network || '/' || NEW.name;
    END LOOP;
    RETURN NEW;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_check_processor() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    IF flowctl_may('develop') THEN
        RETURN COALESCE(NEW, OLD);
    END IF;
    IF TG_OP = 'DELETE' THEN
        IF OLD.requested_status = 'removed' OR flowctl_ends_rollout(OLD.network) THEN
            RETURN OLD;
        END IF;
    ELSIF NEW.spec::jsonb ->> 'run_as' NOT IN ('', COALESCE(OLD.spec::jsonb ->> 'run_as', '')) THEN
        NULL; -- Agents of 0.9.0 obey this key, which later releases omit.
    ELSIF (NEW.stable IS NULL OR NEW.stable = OLD.stable) AND flowctl_follows_verdict(
        OLD.network, 'processor', OLD.name, OLD.spec::jsonb, NEW.spec::jsonb
    ) THEN
        RETURN NEW;
    ELSIF TG_NARGS = 0 AND (NEW.stable IS NULL OR NEW.stable = OLD.stable)
        AND flowctl_unscaled(NEW.spec::jsonb) IN (
            flowctl_unscaled(OLD.spec::jsonb),
            -- The scheduler withdraws a canary of 0.8.0.
            (SELECT flowctl_unscaled(OLD.spec::jsonb || jsonb_object_agg(key, value))
                FROM jsonb_each(OLD.stable::jsonb) \
                    WHERE '@code'::jsonb ? key AND flowctl_may('scheduler'))
        )
        AND (NEW.requested_status = OLD.requested_status
            OR NEW.requested_status <> 'removed' AND flowctl_may('operate'))
    THEN
        RETURN NEW;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = format(
        'account %s may not change the recipe of %s/%s, only its concurrency',
        session_user, OLD.network, OLD.name);
END
$$;

-- The specification of a processor without its concurrency.
CREATE OR REPLACE FUNCTION flowctl_unscaled(spec jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS $$
    SELECT ('@defaults'::jsonb || spec) - 'cpus' - 'policy_scale' - 'run_as'
        -- See ProcessorSpecColumn; earlier releases stored no policy.
        || jsonb_build_object('scale', '{"policy": "backlog", "target": 0, "options": {}}'::jsonb
            || COALESCE(NULLIF(spec -> 'policy_scale', 'null'), spec -> 'scale', 'null'))
        -- Earlier releases stored sources without some keys.
        || jsonb_build_object('source', ('@defaults'::jsonb -> 'source') || (spec -> 'source')
            -- A row of 0.9.0 has a project in another form.
            || CASE spec #>> '{source,kind}' WHEN 'project' THEN jsonb_build_object('kind', 'path',
                'path', concat('@project', spec #>> '{source,snapshot}', '/',
                    spec #>> '{source,path}')) ELSE '{}' END)
$$;

CREATE OR REPLACE FUNCTION flowctl_check_call() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
DECLARE
    outcome text[] := '{status,finished_at,duration,failure,error}';
    is_permitted boolean := CASE
        -- Sending a canvas records it, and may end it at once.
        WHEN OLD.worker = '' AND OLD.xmin = pg_current_xact_id()::xid THEN TRUE
        WHEN NEW.status = 'cancelled' AND NEW.error LIKE 'removed: %' THEN OLD.status = 'waiting'
            AND flowctl_may('develop')
        -- Whoever may delete a failure may keep it as cancelled.
        WHEN NEW.status = 'cancelled'
            THEN (OLD.status = 'waiting' OR OLD.status = 'failed' AND flowctl_may('operate'))
            AND (NEW.failure IS NOT DISTINCT FROM OLD.failure OR NEW.failure::jsonb = '@cancelled')
            AND NEW.error IN (OLD.error, 'its socket was removed',
                concat_ws(': ', '@cancelled'::jsonb ->> 'type', '@cancelled'::jsonb ->> 'message'))
        -- A value stays in its join if its socket returns while it is being moved.
        WHEN NEW.status = 'waiting' AND OLD.status = 'queued' \
            THEN OLD.worker = '' AND flowctl_may('develop')
        WHEN NEW.status IN ('queued', 'received', 'waiting') \
            THEN OLD.status IN ('failed', 'cancelled')
            AND NEW.finished_at IS NULL AND NEW.failure IS NULL AND NEW.error = ''
        -- The retry of a step closes the report that its canvas has failed.
        WHEN NEW.status = 'superseded' THEN OLD.status = 'failed'
            AND (right(OLD.socket, 9) = '.complete' OR OLD.plug = '(result)')
            AND NEW.finished_at = OLD.finished_at AND NEW.failure IS NULL AND NEW.error = ''
        ELSE FALSE
    END;
BEGIN
    IF OLD.worker = '' THEN
        outcome := outcome || '{outputs,size,sent_at,attempt}';
    -- A call that waited at a removed socket ends like one that no worker has received.
    ELSIF NEW.worker = '' AND NEW.error LIKE 'removed: %' THEN
        outcome := outcome || '{worker}';
    END IF;
    IF NOT flowctl_is_person()
        -- An administrator deletes messages without the scheduler, \
           and ends their calls as it would.
        OR flowctl_may('administer') AND flowctl_networks() IS NULL AND OLD.status <> 'finished'
            AND (NEW.worker = '' OR OLD.status = 'waiting' AND NEW.status <> 'waiting'
                OR EXISTS (SELECT 1 FROM canvas WHERE canvas.id = OLD.id))
        OR is_permitted AND to_jsonb(OLD) - outcome = to_jsonb(NEW) - outcome
    THEN
        RETURN NEW;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = format(
        'account %s may only cancel and retry call %s', session_user, OLD.id);
END
$$;

-- Deferred, because the records of calls and networks may be deleted after their events.
CREATE OR REPLACE FUNCTION flowctl_check_deleted_event() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT flowctl_is_person() OR flowctl_may('administer')
        OR OLD.kind = 'call' AND NOT EXISTS (SELECT 1 FROM call WHERE id = OLD.object)
        OR OLD.network <> '' AND flowctl_may('develop')
            AND NOT EXISTS (SELECT 1 FROM network WHERE name = OLD.network)
    THEN
        RETURN NULL;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = format(
        'account %s may delete events only with the record of their call', session_user);
END
$$;

CREATE OR REPLACE FUNCTION flowctl_check_entry() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    claimed jsonb := NEW.differences::jsonb;
BEGIN
    IF NOT flowctl_is_person() OR flowctl_may('administer') OR flowctl_may('api') THEN
        RETURN NEW;
    END IF;
    IF TG_OP = 'UPDATE' THEN
        IF (NEW.result = OLD.result OR OLD.result = '' AND OLD.who = session_user::text)
            AND NEW.shift IN (OLD.shift, 'null')
            AND (NEW.undone_by = OLD.undone_by OR OLD.shift <> 'null' OR EXISTS (
                SELECT 1 FROM journal AS later
                WHERE later.undoes = OLD.id AND later.who = session_user::text
                    AND (later.id = NEW.undone_by OR later.action = 'redo' AND NEW.undone_by = 0)
            ))
            AND ((NEW.network, NEW.version) = (OLD.network, OLD.version)
                OR NOT EXISTS (SELECT 1 FROM network WHERE name = OLD.network))  -- it was renamed
        THEN
            RETURN NEW;
        END IF;
    ELSE
        IF NEW.undoes <> 0 AND claimed = '[]' THEN  -- readers then use those of the undone change
            SELECT differences::jsonb INTO claimed FROM journal WHERE id = NEW.undoes;
        END IF;
        IF (NEW.version = 0 OR NEW.version = 1 + (
                SELECT COALESCE(max(version), 0) FROM journal WHERE network = NEW.network
            ))
            AND NEW.objects !~ '"(user|token)/|"alerts"'
            AND (flowctl_may('develop') OR flowctl_is_operation(NEW, COALESCE(claimed, '[]')))
        THEN
            RETURN NEW;
        END IF;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = format(
        'account %s may not record this change of network %s', session_user, NEW.network);
END
$$;

-- Whether a change is one that operators make, and its objects are as it says.
-- Versions are computed from these differences, and whoever restores one runs its code.
CREATE OR REPLACE FUNCTION flowctl_is_operation(entry journal, claimed jsonb) RETURNS boolean
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT entry.action <> ALL ('{apply,update,add,delete,rename}')
        AND (flowctl_may('send') OR flowctl_may('operate') \
            OR entry.action = ANY ('{approve,reject}'))
        AND (claimed <> '[]' OR entry.version = 0)
        AND (claimed = '[]' OR flowctl_may('operate'))
        AND NOT EXISTS (
            SELECT 1 FROM jsonb_array_elements(claimed) AS item
            LEFT JOIN processor ON processor.network = entry.network \
                AND processor.name = item ->> 'name'
            WHERE CASE item ->> 'kind'
                WHEN 'processor' THEN flowctl_unscaled(spec::jsonb) \
                        IS DISTINCT FROM flowctl_unscaled(item -> 'before')
                    OR flowctl_unscaled(spec::jsonb) \
                        IS DISTINCT FROM flowctl_unscaled(item -> 'after')
                WHEN 'requested' THEN requested_status IS DISTINCT FROM item ->> 'after'
                WHEN 'gate' THEN closed IS DISTINCT FROM (item ->> 'after' = 'closed')
                WHEN 'pause' THEN NOT EXISTS (
                    SELECT 1 FROM socket \
                        WHERE socket.network = entry.network AND socket.name = item ->> 'name'
                        AND (item ->> 'after' = 'paused')
                            = EXISTS (SELECT 1 FROM counter \
                                WHERE counter.name = 'paused/' || socket.id)
                )
                WHEN 'serving' THEN item ->> 'after' IS DISTINCT FROM
                    (SELECT agent.requested_status FROM agent WHERE agent.name = item ->> 'name')
                ELSE item ->> 'kind' <> 'lock'
            END
        )
$$;

REVOKE EXECUTE ON FUNCTION flowctl_is_operation FROM PUBLIC;
