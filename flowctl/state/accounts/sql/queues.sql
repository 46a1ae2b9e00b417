-- Functions that check requests to schedulers and agents, which carry out each accepted request.
--
-- An account asks a daemon to act on queues, or to read logs, by a row in `daemon_request`. The
-- daemon has more rights than the account, so two triggers check the row when it is written:
--
-- - `flowctl_check_queue_request` refuses an action (`act`) that the account may not take in the
--   networks of the queues (`places`), the deletion of a queue that is in use, and changes to the
--   messages of objects that another user has locked. It adds a history entry if the client wrote
--   none. For a move, `queues[1]` is the source and `queues[2]` the target.
-- - `flowctl_limit_logs` narrows a request for logs to what the account may read.

CREATE OR REPLACE FUNCTION flowctl_check_queue_request() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    request jsonb := NEW.body::jsonb;
    act text := request ->> 'act';
    queues text[] := ARRAY(SELECT jsonb_array_elements_text(request -> 'queues'));
    places text[] := ARRAY(SELECT split_part(queue, '.', 1) FROM unnest(queues) AS queue);
    letters text := '^([^.]+[.][^.]+[.][^.]+)[.]dead$';
    is_dead boolean := queues[1] ~ letters;
    trash text := '([.].+)[.]trash[.][0-9a-f]{8}$';
    is_trash boolean := NOT EXISTS (SELECT 1 FROM unnest(queues) AS queue WHERE queue !~ trash);
    discards boolean := act IN ('purge', 'remove') OR act = 'move' AND queues[2] ~ trash;
    held object_lock;
BEGIN
    NEW.requester := session_user;
    NEW.body := request::text;  -- what was checked: without repeated keys
    IF cardinality(queues) = 0 OR places && '{flowctl,amq}' \
        OR EXISTS (SELECT 1 FROM unnest(places) AS place \
            WHERE place NOT LIKE ALL (flowctl_networks()))
        OR NOT (flowctl_may('operate') \
            OR act IN ('declare', 'move', 'delete', 'empty') AND flowctl_may('develop')
            OR act = 'declare' AND flowctl_may('send'))
        OR act = 'delete' AND NOT (is_trash OR flowctl_may('develop')) \
            OR act = 'empty' AND NOT is_trash
        OR act IN ('peek', 'locate') AND flowctl_hides_payloads()
        -- The trash of a deleted network is not that of the next one with its name.
        OR flowctl_networks() IS NOT NULL AND EXISTS (
            SELECT 1 FROM trash AS purged JOIN deleted_network AS deleted
                ON deleted.name = split_part(purged.queue, '.', 1)
            WHERE purged.queue = ANY (queues) \
                AND purged.at > deleted.since AND purged.at <= deleted.until)
    THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('account %s may not %s %s %s', session_user, act,
                CASE WHEN act IN ('declare', 'delete') \
                    THEN 'queue' ELSE 'messages of' END, queues[1]),
            HINT = 'use an account with another role (flowctl user update)';
    END IF;
    IF act = 'delete' AND EXISTS (
        SELECT 1 FROM unnest(queues) AS deleted, (
            SELECT queue FROM socket JOIN processor
                ON processor.network = socket.network AND processor.name = socket.processor
            WHERE processor.requested_status <> 'removed'
            UNION ALL SELECT queue FROM plug
        ) AS used
        WHERE used.queue IN (deleted, regexp_replace(deleted, letters, '\1'))
    ) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('a socket or plug uses queue %s', queues[1]),
            HINT = 'delete it from the recipe first';
    END IF;
    IF act IN ('purge', 'remove', 'move', 'empty') AND NOT flowctl_ignores_locks() THEN
        SELECT other.* INTO held
        FROM object_lock AS other, unnest(queues) AS named, \
            regexp_replace(named, trash, '\1') AS origin
        WHERE other.network = split_part(origin, '.', 1) \
            AND other.locked_by <> session_user::text AND (
            other.name = '' OR other.name IN (
                SELECT processor FROM socket WHERE queue = regexp_replace(origin, letters, '\1')
                UNION ALL SELECT split_part(ending, '.', 1) \
                    FROM plug, unnest(ARRAY[source, target]) AS ending
                WHERE plug.network = other.network AND plug.queue = origin
            ))
        LIMIT 1;
        IF FOUND THEN
            RAISE insufficient_privilege USING
                MESSAGE = format('%s %s is locked by %s',
                    held.kind, COALESCE(NULLIF(held.name, ''), held.network), held.locked_by),
                HINT = format('ask %s, or an administrator', held.locked_by);
        END IF;
    END IF;
    -- flowctl writes the entry first and its result last. \
       Moving messages to a renamed queue has none.
    -- Retrying dead letters, and undoing a move or a purge, have one at their end.
    IF (discards OR act = 'empty' OR act = 'move' AND NOT (
            is_dead OR queues[1] ~ trash OR flowctl_may('develop')
        )) AND NOT EXISTS (
        SELECT 1 FROM (SELECT * FROM journal ORDER BY id DESC LIMIT 1000) AS entry
        WHERE (entry.who = session_user::text OR flowctl_may('api')) AND entry.result = ''
                AND (entry.objects::jsonb ? ('queue/' || queues[1]) \
                    OR act = 'empty' AND entry.action = 'empty')
            OR act = 'move' AND entry.shift::jsonb \
                @> jsonb_build_object('source', queues[2], 'target', queues[1])
    ) THEN
        PERFORM flowctl_add_entry(split_part(queue, '.', 1), 'queue/' || queue, '[]')
        FROM unnest(CASE act WHEN 'empty' THEN queues ELSE queues[1:1] END) AS queue;
    END IF;
    RETURN NEW;
END
$$;

-- The logs of daemons name objects of all networks, \
   and those of workers may begin with another network of the name.
CREATE OR REPLACE FUNCTION flowctl_limit_logs() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
DECLARE
    wanted text := NEW.body::jsonb ->> 'network';
    since timestamptz;
BEGIN
    IF flowctl_networks() IS NOT NULL THEN
        SELECT GREATEST((NEW.body::jsonb ->> 'since')::timestamptz, \
            to_timestamp(max(until) / 1e6)) INTO since
        FROM (
            SELECT until FROM deleted_network WHERE name = wanted
            UNION ALL SELECT at FROM name_change AS taken \
                WHERE taken.old = wanted || '.' AND taken.new = ''
        ) AS ends;
        NEW.body := (NEW.body::jsonb \
            || jsonb_build_object('only_workers', TRUE, 'since', since))::text;
    END IF;
    IF flowctl_hides_payloads() THEN
        NEW.body := (NEW.body::jsonb || '{"without_output": true}'::jsonb)::text;
    END IF;
    RETURN NEW;
END
$$;

DROP TRIGGER IF EXISTS flowctl_logs ON daemon_request;
CREATE TRIGGER flowctl_logs BEFORE INSERT ON daemon_request
FOR EACH ROW WHEN (NEW.kind <> 'queue') EXECUTE FUNCTION flowctl_limit_logs();
