-- Functions that decide which records an account reads after renamings and deletions.
--
-- Records keep the names that their network and socket had when they were written. If `shop` was
-- renamed to `store`, an account of `store` must read the earlier calls of `shop`, but not those of
-- a later network that is called `shop` again. So a name counts only within a period, from `since`
-- to `until`, in microseconds.
--
-- The periods come from the table `name_change`. A row renames `old` to `new`; with an empty `new`,
-- it marks the time at which another object took the name.

-- As `NameHistory.present`, for a network (`shop.`) or a socket.
CREATE OR REPLACE FUNCTION flowctl_present_name(name text, moment bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = @schema, pg_temp AS $$
DECLARE
    present text := name;
    change record;
BEGIN
    FOR change IN SELECT at, old, new, right(old, 1) = '.' AS is_prefix FROM name_change \
        ORDER BY seq LOOP
        IF change.new <> '' THEN
            IF present = change.old OR change.is_prefix AND starts_with(present, change.old) THEN
                present := change.new || substr(present, length(change.old) + 1);
            END IF;
        ELSIF change.at < moment \
            AND (name = change.old OR change.is_prefix AND starts_with(name, change.old)) THEN
            present := name;
        END IF;
    END LOOP;
    RETURN present;
END
$$;

-- The names that the networks of the present account have had, each with its period.
CREATE OR REPLACE FUNCTION flowctl_periods() RETURNS TABLE (name text, since bigint, until bigint)
LANGUAGE sql STABLE SECURITY DEFINER ROWS 2 COST 1 SET search_path = @schema, pg_temp AS $$
    WITH changes AS (
        SELECT rtrim(old, '.') AS name, new, at FROM name_change \
            WHERE old = replace(old, '.', '') || '.'
    ), ends AS (
        SELECT name, at AS until FROM changes WHERE new = ''
        UNION SELECT name, 9223372036854775807 FROM changes
        UNION SELECT replace(unnest(flowctl_networks()), '\_', '_'), 9223372036854775807
        UNION SELECT name, 9223372036854775807 FROM network WHERE name LIKE ANY (flowctl_networks())
    ), periods AS (
        SELECT name, COALESCE(lag(until) OVER (PARTITION BY name ORDER BY until), -1) AS since, \
            until FROM ends
    )
    SELECT * FROM periods
    WHERE rtrim(flowctl_present_name(name || '.', until), '.') \
        LIKE ANY ((SELECT flowctl_networks())::text[])
$$;

-- The periods in which these names meant deleted networks. None for daemons, \
   which continue the calls left by those.
CREATE OR REPLACE FUNCTION flowctl_deleted_periods() \
    RETURNS TABLE (name text, since bigint, until bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER ROWS 1 COST 1 SET search_path = @schema, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT 1 FROM deleted_network) AND flowctl_networks() IS NOT NULL \
        AND flowctl_is_person() THEN
        RETURN QUERY SELECT deleted.name::text, deleted.since, deleted.until \
            FROM deleted_network AS deleted
        WHERE deleted.name IN (SELECT own.name FROM flowctl_periods() AS own);
    END IF;
END
$$;

-- Whether a call or canvas is recorded in one of those periods.
CREATE OR REPLACE FUNCTION flowctl_is_of_deleted(call_id text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT EXISTS (SELECT 1 FROM call WHERE id = call_id COLLATE "C" AND NOT @not_of_deleted)
$$;

CREATE OR REPLACE FUNCTION flowctl_has_renamings() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT EXISTS (SELECT 1 FROM name_change)
$$;

-- Whether a name meant one of the sockets of the present caller at a time.
CREATE OR REPLACE FUNCTION flowctl_was_own_socket(name text, moment bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT regexp_replace(flowctl_present_name(name, moment), '[.]', '/') = ANY (flowctl_sockets())
        AND NOT EXISTS (SELECT 1 FROM flowctl_deleted_periods() AS deleted
            WHERE deleted.name = split_part($1, '.', 1) AND moment > deleted.since \
                AND moment <= deleted.until)
$$;

REVOKE EXECUTE ON FUNCTION flowctl_present_name FROM PUBLIC;
