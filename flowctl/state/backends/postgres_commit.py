"""A Postgres procedure that records a commit of new calls in one statement.

Almost every commit contains only new calls. Separate statements need seven round trips and as many
plans; the procedure needs one round trip, and its plans are made once per connection.
"""

from __future__ import annotations


def has_dependents(ids: str) -> str:
    """Return the SQL condition that one of the calls in the array `ids` has rows to be released."""
    return " OR ".join(
        f"EXISTS (SELECT FROM {table} WHERE call_id = ANY ({ids}))"
        for table in ("claim", "cancel", "firing")
    )


PROCEDURE = f"""
CREATE OR REPLACE FUNCTION record_fresh(calls json, results json, told json, posted json, sent json)
RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '5s' AS $$
DECLARE
    ids text[] := ARRAY(SELECT json_array_elements(calls) ->> 'id');
BEGIN
    IF {has_dependents("ids")} THEN
        RETURN FALSE;
    END IF;
    INSERT INTO call (id, run_id, parent, network, processor, socket, plug, argument, status,
        attempt, worker, agent, at, sent_at, received_at, started_at, finished_at, duration, outputs,
        failure, error, output, size, replays, input, input_type)
    SELECT id, run_id, parent, network, processor, socket, plug, argument, status,
        attempt, worker, agent, at, sent_at, received_at, started_at, finished_at, duration, outputs,
        failure, error, output, size, replays, input, input_type
    FROM json_populate_recordset(NULL::call, calls);
    INSERT INTO result (call_id, content_type, body)
    SELECT call_id, content_type, body FROM json_populate_recordset(NULL::result, results);
    INSERT INTO event (at, kind, object, action, note, network, run_id)
    SELECT at, kind, object, action, note, network, run_id
    FROM json_populate_recordset(NULL::event, told);
    IF posted IS NOT NULL THEN
        INSERT INTO outbox (message_id, attempt, owner, queue, created_at, outgoing)
        SELECT message_id, attempt, owner, queue, created_at, outgoing
        FROM json_populate_recordset(NULL::outbox, posted);
    END IF;
    IF sent IS NOT NULL THEN
        DELETE FROM outbox USING json_populate_recordset(NULL::outbox, sent) AS gone
        WHERE outbox.message_id = gone.message_id AND outbox.attempt = gone.attempt
            AND outbox.queue = gone.queue;
    END IF;
    RETURN TRUE;
EXCEPTION WHEN unique_violation THEN
    RETURN FALSE;
END
$$
"""
"""Returns false if a record exists or is locked; then nothing was written.

Each upgrade of the schema installs it again, so it must keep working for workers of the previous release.
"""

CALL = "SELECT record_fresh(%s, %s, %s, %s, %s)"
CALL_IN_CANVAS = f"{CALL} FROM (SELECT FROM canvas WHERE id = %s AND NOT failed FOR UPDATE SKIP LOCKED) AS running"
"""The procedure runs only if the canvas can be locked, so a cancellation comes before or after it."""
