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
