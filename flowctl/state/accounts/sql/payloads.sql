-- Functions that return the visible part of a column; `db/account_payloads.py` says who uses them.
--
-- They work on texts, because JSON operators refuse documents with \u0000. A quote inside a string
-- is escaped.

CREATE OR REPLACE FUNCTION flowctl_visible_failure(call_id text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT CASE WHEN NOT flowctl_hides_payloads() THEN failure
        -- The column `error` has such a message without the values that it quotes.
        WHEN '@quoting'::jsonb ? substring(failure FROM '^[{]"type":"(\w+)"') THEN regexp_replace(
            regexp_replace(failure, ',"(input|details)":.*', '}'), '"message":"([^"\\]|\\.)*"',
            '"message":' || replace(to_json(substr(error, strpos(error, ': ') + 2))::text, '\', '\\'))
        ELSE regexp_replace(failure, ',"(input|details)":.*', '}') END
    FROM call WHERE id = call_id COLLATE "C" AND failure IS NOT NULL AND NOT flowctl_is_of_deleted(id)
        AND COALESCE(rtrim(flowctl_present_name(network || '.', at), '.') LIKE ANY (flowctl_networks()), TRUE)
$$;

-- Whether rights suffice to read whole messages: whoever can send or move them needs no link to pass an approval.
CREATE OR REPLACE FUNCTION flowctl_reads_messages(rights text[]) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$
    SELECT rights && '{send,operate,develop,administer,agent,scheduler}'
$$;

-- Returns a text without the links of approvals, unless the account may read whole messages.
CREATE OR REPLACE FUNCTION flowctl_visible_text(whole text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = @schema, pg_temp AS $$
BEGIN
    IF (SELECT flowctl_reads_messages(flowctl_rights_of(account)) FROM account WHERE name = session_user::text) THEN
        RETURN whole;
    END IF;
    RETURN regexp_replace(whole, '(?:(?<![0-9a-f])|(?<=%2f))(fca_)[0-9a-f]{48,64}', '\1***', 'g');
END
$$;

CREATE OR REPLACE FUNCTION flowctl_visible_canvas(canvas_id text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT CASE WHEN flowctl_hides_payloads()
        THEN regexp_replace(canvas, '"(args|named)":"([^"\\]|\\.)*"', '"\1":""', 'g')
        ELSE flowctl_visible_text(canvas) END
    FROM canvas WHERE id = canvas_id COLLATE "C" AND NOT flowctl_is_of_deleted(id)
        AND (flowctl_networks() IS NULL OR canvas::json ->> 'network' LIKE ANY (flowctl_networks()))
$$;

CREATE OR REPLACE FUNCTION flowctl_visible_message(source text, socket text, message text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = @schema, pg_temp AS $$
DECLARE
    body text := substring(message FROM '"body":"([A-Za-z0-9+/=]+)"');
    visible text := flowctl_visible_text(encode(decode(body, 'base64'), 'escape'));
BEGIN
    IF flowctl_hides_payloads() THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table ' || source;
    ELSIF split_part(socket, '.', 1) NOT LIKE ALL (flowctl_networks()) THEN
        RETURN NULL;
    END IF;
    visible := translate(encode(decode(visible, 'escape'), 'base64'), E'\n', '');
    message := COALESCE(replace(message, '"body":"' || body, '"body":"' || visible), message);
    RETURN flowctl_visible_text(message);
END
$$;

CREATE OR REPLACE FUNCTION flowctl_visible_held(number bigint) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT flowctl_visible_message('held_call', socket, message) FROM held_call WHERE seq = number
$$;

CREATE OR REPLACE FUNCTION flowctl_visible_slot(number bigint) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT flowctl_visible_message('slot', socket, message) FROM slot WHERE seq = number
$$;

-- The mask is as long as the link, because readers check the size. A link may span two chunks.
CREATE OR REPLACE FUNCTION flowctl_visible_chunk(wanted text, number bigint) RETURNS bytea
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    link_start text := '(?:(?<![0-9a-f])|(?<=%2f)|(?<=\\[0-7]{3}))fca_[0-9a-f]';
    chunk bytea;
    before bytea;
    whole bytea;
    visible text;
BEGIN
    IF flowctl_hides_payloads() THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table value_chunk';
    ELSIF flowctl_networks() IS NOT NULL AND NOT EXISTS (
        SELECT 1 FROM stored_value JOIN network ON position(network.id IN networks) > 0
        WHERE stored_value.id = wanted COLLATE "C" AND network.name LIKE ANY (flowctl_networks())
    ) THEN
        RETURN NULL;
    END IF;
    SELECT own.content, COALESCE(substring(earlier.content FROM length(earlier.content) - 70), ''),
        COALESCE(substring(later.content FOR 70), '')
    INTO chunk, before, whole FROM value_chunk AS own
    LEFT JOIN value_chunk AS earlier ON earlier.value_id = own.value_id AND earlier.position = number - 1
    LEFT JOIN value_chunk AS later ON later.value_id = own.value_id AND later.position = number + 1
    WHERE own.value_id = wanted COLLATE "C" AND own.position = number;
    whole := before || chunk || whole;
    IF position('fca_' IN whole) = 0 THEN
        RETURN chunk;
    END IF;
    visible := regexp_replace(encode(whole, 'escape'), link_start || '{64}', 'fca_' || repeat('*', 64), 'g');
    visible := regexp_replace(visible, link_start || '{48}', 'fca_' || repeat('*', 48), 'g');
    RETURN substring(decode(visible, 'escape') FROM length(before) + 1 FOR length(chunk));
END
$$;

REVOKE EXECUTE ON FUNCTION @visible, flowctl_visible_message, flowctl_visible_text FROM PUBLIC;
