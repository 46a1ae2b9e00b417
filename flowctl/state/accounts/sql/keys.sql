-- Functions with which callers and accounts with hidden payloads use keys (`calls/reused_keys.py`).
--
-- These accounts may not read the fingerprint of a key's first input, from which the input could be
-- guessed. `flowctl_claim_keys` returns it with `=?` for each part that the sender's own fingerprint
-- lacks, which suffices for the comparison. The `content_type` of an entry names who has written it.

CREATE OR REPLACE FUNCTION flowctl_check_sender(wanted text) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT 1 FROM account WHERE name = session_user::text)
        OR NOT (flowctl_may('send') OR flowctl_may('caller'))
        OR wanted NOT LIKE ALL (flowctl_networks())
    THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('account %s may not send to %s', session_user, wanted);
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_claim_keys(wanted text, ids text[], inputs text[], due bigint)
RETURNS TABLE (call_id text, first_input text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    sent record;
    known text[];
BEGIN
    PERFORM flowctl_check_sender(wanted);
    FOR sent IN SELECT * FROM unnest(ids, inputs) AS given (id, input) ORDER BY id COLLATE "C"
    LOOP
        INSERT INTO task_entry (network, id, state, content_type, body, number, at)
        VALUES (wanted, 'key-' || sent.id, '', session_user, sent.input, 0, due)
        ON CONFLICT DO NOTHING;
        CONTINUE WHEN FOUND;

        -- A caller learns nothing about the calls of other sockets.
        known := CASE WHEN flowctl_sockets() IS NULL OR NOT EXISTS (
            SELECT 1 FROM call WHERE id = sent.id COLLATE "C"
                AND NOT flowctl_was_own_socket(network || '.' || socket, at)
        ) THEN string_to_array(sent.input, ' ') END;

        -- A caller that repeats the key and the input of another sender may read that run.
        INSERT INTO task_entry (network, id, state, content_type, body, number, at)
        SELECT wanted, 'sent-' || session_user || '/' || sent.id, '', '', '', 0, due FROM task_entry
        WHERE flowctl_sockets() IS NOT NULL AND content_type <> session_user::text
            AND network = wanted COLLATE "C" AND id = ('key-' || sent.id) COLLATE "C"
            AND EXISTS (
                SELECT 1 FROM unnest(string_to_array(body, ' ')) AS part
                WHERE part = ANY (known) AND NOT starts_with(part, '~')
            )
        ON CONFLICT DO NOTHING;

        RETURN QUERY UPDATE task_entry SET number = 1
        WHERE network = wanted COLLATE "C" AND id = ('key-' || sent.id) COLLATE "C"
        RETURNING sent.id, (
            SELECT string_agg(CASE WHEN part = ANY (known) THEN part
                WHEN starts_with(part, '~') THEN '~?' ELSE '=?' END, ' ' ORDER BY place)
            FROM unnest(string_to_array(body, ' ')) WITH ORDINALITY AS parts (part, place)
        );
    END LOOP;
END
$$;

-- Frees the keys of calls that have ended without running, and those that the account could not send.
CREATE OR REPLACE FUNCTION flowctl_forget_keys(wanted text, ids text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    PERFORM flowctl_check_sender(wanted);
    DELETE FROM task_entry USING unnest(ids) AS given (id)
    WHERE network = wanted COLLATE "C" AND task_entry.id = ('key-' || given.id) COLLATE "C"
        AND COALESCE(
            (SELECT @unrun FROM call WHERE call.id = given.id COLLATE "C"),
            content_type = session_user::text
        );
END
$$;

-- Records the values of a caller's list, unless it may replace one (`calls/list_values.py`).
CREATE OR REPLACE FUNCTION flowctl_admit_list(
    wanted text, list_id text, ids text[], is_whole boolean, sent_at bigint, recent bigint
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    prefix text := 'list-' || list_id || '/';
    earlier text[];
    omitted text[];
BEGIN
    PERFORM flowctl_check_sender(wanted);
    IF is_whole THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('list' || chr(31) || list_id, 0));
        earlier := ARRAY(
            SELECT substr(id, length(prefix) + 1) FROM task_entry WHERE network = wanted COLLATE "C"
                AND id > prefix COLLATE "C" AND id < (prefix || 'g') COLLATE "C"
        );
        IF cardinality(earlier) = 0 AND ids = ARRAY[list_id] THEN
            RETURN true;
        END IF;
        omitted := ARRAY(SELECT unnest(earlier) EXCEPT SELECT unnest(ids));
    END IF;

    IF cardinality(omitted) > 0 AND EXISTS (SELECT unnest(ids) EXCEPT SELECT unnest(earlier)) THEN
        IF EXISTS (
            SELECT 1 FROM unnest(omitted) AS lacking (id), task_entry AS entry
            WHERE network = wanted COLLATE "C" AND entry.id = ('key-' || lacking.id) COLLATE "C"
            UNION ALL
            SELECT 1 FROM unnest(omitted) AS lacking (id), task_entry AS entry
            WHERE network = wanted COLLATE "C" AND entry.id = (prefix || lacking.id) COLLATE "C"
                AND entry.at > recent
            UNION ALL
            SELECT 1 FROM reused_key
            WHERE network = wanted COLLATE "C" AND first_id = ANY (omitted COLLATE "C")
        ) THEN
            RETURN false;
        END IF;
        DELETE FROM task_entry USING unnest(omitted) AS lacking (id)
        WHERE network = wanted COLLATE "C" AND task_entry.id = (prefix || lacking.id) COLLATE "C";
    END IF;

    INSERT INTO task_entry (network, id, state, content_type, body, number, at)
    SELECT wanted, prefix || id, '', '', '', 0, sent_at FROM unnest(ids) AS given (id)
    ORDER BY id COLLATE "C" ON CONFLICT DO NOTHING;
    RETURN true;
END
$$;
