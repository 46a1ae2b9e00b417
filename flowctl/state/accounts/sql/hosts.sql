-- Functions that bind accounts of agents to hosts: each writes only for hosts that report with it.
--
-- The first heartbeat of a host with an account adds a row to `account_host`. Workers outlive their
-- agent, so the account that they use keeps its hosts when an agent gets another one.
--
-- `flowctl_hosts` returns NULL if an account may write for all hosts: it is not that of an agent,
-- or it has the host `*`. Otherwise the list also contains `''`, for rows that name no host. So
-- `ARRAY['']` means that no host has reported yet.

-- Accounts that are older than these functions may be used by workers on any host, until they get a
-- new password.
DO $$
BEGIN
    IF to_regprocedure('flowctl_hosts()') IS NULL THEN
        INSERT INTO account_host (account, host) SELECT name, '*' FROM account WHERE role = 'agent'
        ON CONFLICT DO NOTHING;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_hosts() RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    mine text[];
BEGIN
    IF NOT EXISTS (SELECT 1 FROM account WHERE name = session_user::text AND role = 'agent') THEN
        RETURN NULL;
    END IF;
    SELECT array_agg(host) INTO mine FROM account_host WHERE account = session_user::text;
    RETURN CASE WHEN '*' = ANY (mine) THEN NULL ELSE array_append(mine, '') END;
END
$$;

-- Whether no other account reports a host.
CREATE OR REPLACE FUNCTION flowctl_is_free_host(host text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (SELECT 1 FROM agent WHERE name = host) OR NOT EXISTS (
        SELECT 1 FROM account JOIN account_host AS bound ON bound.account = account.name
        WHERE bound.host = $1 AND account.role = 'agent' AND account.name <> session_user::text
    );
END
$$;

CREATE OR REPLACE FUNCTION flowctl_check_host() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    reported text := CASE TG_TABLE_NAME WHEN 'node' \
        THEN regexp_replace(NEW.name, '[.]node$', '') ELSE NEW.name END;
BEGIN
    IF EXISTS (SELECT 1 FROM account_host \
        WHERE account = session_user::text AND host = reported) THEN
        RETURN NEW;
    END IF;
    -- A new account may replace the one that a host had before.
    IF flowctl_hosts() <> ARRAY[''] AND NOT flowctl_is_free_host(reported) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('account %s belongs to another host than %s', session_user, reported),
            HINT = format('add an account for %s, or release this one: flowctl user passwd %s',
                reported, session_user);
    END IF;
    -- Hosts with changing names may share an account: forget those that were removed.
    DELETE FROM account_host WHERE (account, host) IN (
        SELECT account, host FROM account_host
        WHERE account = session_user::text AND host NOT IN ('*', reported)
            AND NOT EXISTS (SELECT 1 FROM agent WHERE agent.name = host)
        FOR UPDATE SKIP LOCKED
    );
    INSERT INTO account_host (account, host) VALUES (session_user, reported) ON CONFLICT DO NOTHING;
    RETURN NEW;
END
$$;

-- Skips the update of a call that another host has finished. This cannot be a policy: since 15.20
-- and 17.12, Postgres fails an INSERT that conflicts with a row which the policy protects.
CREATE OR REPLACE FUNCTION flowctl_keep_outcome() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF OLD.agent <> ALL (flowctl_hosts()) AND NOT flowctl_is_free_host(OLD.agent) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_release_hosts(who text) RETURNS void
LANGUAGE sql SET search_path = @schema, pg_temp AS $$
    DELETE FROM account_host WHERE account = who
$$;

REVOKE EXECUTE ON FUNCTION flowctl_release_hosts FROM PUBLIC;
