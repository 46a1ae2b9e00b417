-- Functions that return the rights and limits of an account, and grant its privileges.
--
-- For a role without an account, `flowctl_may` is always true. `flowctl_networks` has patterns for
-- LIKE, and is NULL unless the account is limited to networks. `flowctl_sockets` is NULL unless the
-- account may only call these sockets. `flowctl_grant` gives an account the privileges that
-- `db/catalogue.py` declares.

CREATE OR REPLACE FUNCTION flowctl_rights_of(account) RETURNS text[]
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT COALESCE(array_agg(name), '{}') \
        FROM (  -- with NULL, `flowctl_may` would permit everything
        (SELECT jsonb_array_elements_text('@rights'::jsonb -> $1.role)
        UNION SELECT jsonb_array_elements_text($1.granted::jsonb))
        EXCEPT SELECT jsonb_array_elements_text($1.revoked::jsonb)
    ) AS held (name)
    WHERE ($1.networks = '[]' OR name <> 'administer')  -- it could lift its own limit
        AND ($1.role <> 'caller' OR $1.networks <> '[]' AND name = 'caller')  -- as its rules assume
$$;

-- In plpgsql, because it plans its queries once per connection: every statement calls this.
CREATE OR REPLACE FUNCTION flowctl_networks() RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN (
        SELECT ARRAY(
            SELECT replace(replace(jsonb_array_elements_text(networks::jsonb), '_', '\_'), '*', '%')
        ) FROM account
        WHERE name = session_user::text AND networks <> '[]'
    );
END
$$;

CREATE OR REPLACE FUNCTION flowctl_sockets() RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN (
        SELECT ARRAY(SELECT jsonb_array_elements_text(sockets::jsonb)) FROM account
        WHERE name = session_user::text AND role = 'caller'
    );
END
$$;

-- The runs that others began, and that the present caller has sent again with their key and input.
CREATE OR REPLACE FUNCTION flowctl_shared_runs() RETURNS SETOF text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    prefix text := 'sent-' || session_user || '/';
BEGIN
    RETURN QUERY SELECT substr(entry.id, length(prefix) + 1)::text COLLATE "default"
    FROM network JOIN task_entry AS entry ON entry.network = network.name
    WHERE entry.id > prefix COLLATE "C" AND entry.id < (prefix || 'g') COLLATE "C";
END
$$;

-- Whether a call of the present caller has returned or yielded a stored value.
CREATE OR REPLACE FUNCTION flowctl_was_returned(value_id text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT 1 FROM (
            SELECT call_id, body FROM result UNION ALL SELECT call_id, body FROM stream_value
        ) AS returned JOIN call ON call.id = call_id
        WHERE position('"$flowctl"' IN body) > 0 \
            AND position(convert_to(value_id, 'UTF8') IN body) > 0
            AND flowctl_was_own_socket(call.network || '.' || call.socket, call.at) AND @sent
    );
END
$$;

CREATE OR REPLACE FUNCTION flowctl_may(wanted text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT COALESCE(
        (SELECT wanted = ANY (flowctl_rights_of(account)) FROM account
        WHERE name = session_user::text),
        TRUE
    )
$$;

CREATE OR REPLACE FUNCTION flowctl_hides_payloads() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT 1 FROM account WHERE name = session_user::text AND hides_payloads);
END
$$;

-- The accounts and tokens of a network, for those who could create it.
CREATE OR REPLACE FUNCTION flowctl_limited_to(wanted text) RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT login FROM (
        SELECT 'account ' || name AS login, networks FROM account
        UNION ALL SELECT 'token ' || name, networks FROM token
    ) AS logins
    WHERE networks::jsonb ? wanted AND flowctl_may('develop') \
        AND COALESCE(wanted LIKE ANY (flowctl_networks()), TRUE)
    ORDER BY login
$$;

CREATE OR REPLACE FUNCTION flowctl_with_pattern_for(wanted text) RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT DISTINCT flowctl_limited_to(pattern)
    FROM (SELECT networks FROM account UNION SELECT networks FROM token) AS logins,
        jsonb_array_elements_text(networks::jsonb) AS pattern
    WHERE strpos(pattern, '*') > 0 AND wanted LIKE replace(replace(pattern, '_', '\_'), '*', '%')
    ORDER BY 1
$$;

CREATE OR REPLACE FUNCTION flowctl_grant(who account) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    held text[] := flowctl_rights_of(who);
    rule record;
    hidden text[];
    readable text;
    numbers text;
BEGIN
    PERFORM flowctl_set_up_role(who.name);
    PERFORM flowctl_revoke(who.name);
    EXECUTE format('GRANT USAGE ON SCHEMA %I TO %I', current_schema(), who.name);
    EXECUTE format('GRANT EXECUTE ON FUNCTION flowctl_set_password TO %I', who.name);
    IF 'administer' = ANY (held) THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION flowctl_disconnect TO %I', who.name);
    END IF;
    IF 'read' = ANY (held) THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION @visible TO %I', who.name);
    END IF;
    IF NOT has_database_privilege(who.name, current_database(), 'CONNECT') THEN
        EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), who.name);
    END IF;
    IF who.networks = '[]' THEN
        held := held || ARRAY(SELECT name || ' everywhere' FROM unnest(held) AS name);
    END IF;
    FOR rule IN SELECT * FROM json_to_recordset('@rules')
        AS rules (target text, reads text, payloads text[], message text, writes jsonb)
    LOOP
        SELECT pg_get_serial_sequence(quote_ident(rule.target), attname) INTO numbers \
            FROM pg_attribute
        WHERE attrelid = to_regclass(quote_ident(rule.target)) AND attidentity <> '';
        IF numbers IS NOT NULL AND 'administer' = ANY (held) THEN  -- for dumps
            EXECUTE format('GRANT SELECT ON SEQUENCE %s TO %I', numbers, who.name);
        END IF;
        IF rule.reads = ANY (held) OR rule.reads = '' THEN
            hidden := CASE
                WHEN who.hides_payloads THEN rule.payloads
                WHEN rule.message <> '' AND NOT flowctl_reads_messages(held) \
                    THEN ARRAY[rule.message]
                ELSE '{}'
            END;
            SELECT string_agg(quote_ident(attname), ', ') INTO readable FROM pg_attribute
            WHERE attrelid = to_regclass(quote_ident(rule.target)) AND attnum > 0
                AND NOT attisdropped AND attname <> ALL (hidden);
            EXECUTE format('GRANT SELECT %s ON %I TO %I',
                CASE WHEN hidden <> '{}' THEN '(' || readable || ')' ELSE '' END,
                rule.target, who.name);
        END IF;
        EXECUTE COALESCE(
            (SELECT string_agg(format('GRANT %s ON %I TO %I', value, rule.target, who.name), '; ')
            FROM jsonb_each_text(rule.writes) WHERE key = ANY (held)),
            ''
        );
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_follow_account() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF TG_OP <> 'INSERT' AND (TG_OP = 'DELETE' OR OLD.name <> NEW.name) THEN
        PERFORM flowctl_release_hosts(OLD.name);
        PERFORM flowctl_drop(OLD.name);
    END IF;
    IF TG_OP <> 'DELETE' AND pg_trigger_depth() = 1 THEN  -- not for the new name of a network
        PERFORM flowctl_grant(NEW);
    END IF;
    RETURN NULL;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_enter_author() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    IF flowctl_may('administer') OR flowctl_may('api') THEN  -- for the users of tokens
        RETURN NEW;
    END IF;
    RETURN jsonb_populate_record(NEW, jsonb_build_object(TG_ARGV[0], session_user));
END
$$;

REVOKE EXECUTE ON FUNCTION flowctl_grant FROM PUBLIC;

DROP TRIGGER IF EXISTS flowctl_follow ON account;
CREATE TRIGGER flowctl_follow AFTER INSERT OR UPDATE OR DELETE ON account
FOR EACH ROW EXECUTE FUNCTION flowctl_follow_account();
