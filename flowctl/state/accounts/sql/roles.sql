-- Functions that create, change and drop the login roles of accounts.
--
-- Roles belong to the whole server, so each is managed by one installation, which its comment
-- names. A copy of that installation grants such a role privileges on its own tables, and changes
-- nothing else of it.

CREATE OR REPLACE FUNCTION flowctl_role_mark() RETURNS text
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT format('@mark of %I.%I', current_database(), current_schema())
$$;

-- The other installation that manages a role; NULL if there is none.
-- If the comment names none that still uses the role, the oldest one that set it up manages it.
CREATE OR REPLACE FUNCTION flowctl_role_manager(who text) RETURNS text
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT CASE
        WHEN datname <> current_database() THEN 'database ' || datname
        WHEN nspname <> current_schema() THEN 'schema ' || nspname
    END
    FROM pg_roles AS login
    JOIN pg_shdepend ON refobjid = login.oid AND classid = 'pg_proc'::regclass AND deptype = 'a'
    JOIN pg_database ON pg_database.oid = dbid
    LEFT JOIN pg_proc ON datname = current_database() AND pg_proc.oid = objid
    LEFT JOIN pg_namespace ON pg_namespace.oid = pronamespace,
    shobj_description(login.oid, 'pg_authid') AS mark,
    starts_with(mark, format('@mark of %I.%s', datname, quote_ident(nspname))) AS is_named
    WHERE rolname = who AND mark <> flowctl_role_mark() AND (is_named OR EXISTS (
        SELECT 1 FROM pg_db_role_setting WHERE setrole = login.oid AND setdatabase = dbid))
    ORDER BY is_named DESC, dbid, pronamespace
    LIMIT 1
$$;

-- From Postgres 16 on, CREATEROLE does not suffice to change a role.
CREATE OR REPLACE FUNCTION flowctl_can_change_role(who text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT current_setting('server_version_num')::int < 160000 OR NOT EXISTS (
        SELECT 1 FROM pg_roles \
            WHERE rolname = who AND NOT pg_has_role(oid, 'MEMBER WITH ADMIN OPTION'))
$$;

-- The statement with which a superuser lets the owner change all roles; NULL if none is needed.
CREATE OR REPLACE FUNCTION flowctl_missing_grant(also text DEFAULT NULL) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT 'GRANT ' || string_agg(quote_ident(name), ', ' ORDER BY name)
        || format(' TO %I WITH ADMIN OPTION, INHERIT FALSE, SET FALSE', current_user)
    FROM (SELECT name FROM account WHERE flowctl_may('administer') UNION SELECT also) AS known
    WHERE NOT flowctl_can_change_role(name) AND flowctl_role_manager(name) IS NULL
$$;

CREATE OR REPLACE FUNCTION flowctl_check_can_change(who text) RETURNS void
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT flowctl_can_change_role(who) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('%s lacks ADMIN OPTION for the role %s', current_user, who),
            HINT = 'as a superuser of Postgres: ' || flowctl_missing_grant(who);
    END IF;
END
$$;

-- Creates the role of an account, or takes over one that no other installation manages.
CREATE OR REPLACE FUNCTION flowctl_set_up_role(who text) RETURNS void
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT 1 FROM pg_roles WHERE rolname = who) THEN
        EXECUTE format('CREATE ROLE %I LOGIN', who);
    ELSIF NOT flowctl_is_account_role(who) THEN
        RAISE duplicate_object USING MESSAGE = format('role "%s" already exists', who);
    ELSIF flowctl_role_manager(who) IS NOT NULL OR NOT flowctl_can_change_role(who) THEN
        RETURN;
    END IF;
    IF NOT pg_has_role(who, 'MEMBER WITH ADMIN OPTION') \
        THEN  -- needed after an upgrade to Postgres 16
        EXECUTE format('GRANT %I TO CURRENT_USER WITH ADMIN OPTION', who);
    END IF;
    EXECUTE format('COMMENT ON ROLE %I IS %L', who, flowctl_role_mark());
    EXECUTE format('ALTER ROLE %I IN DATABASE %I SET search_path = %I',
        who, current_database(), current_schema());
END
$$;

CREATE OR REPLACE FUNCTION flowctl_is_account_role(who text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT COALESCE(
        shobj_description(to_regrole(quote_ident(who)), 'pg_authid') ~ '^@mark( of |$)', FALSE)
$$;

-- Not DROP OWNED: it also revokes privileges on other databases, \
   and drops tables of other applications.
CREATE OR REPLACE FUNCTION flowctl_revoke(who text) RETURNS void
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
DECLARE
    object text;
BEGIN
    FOR object IN
        WITH tables AS (
            SELECT oid FROM pg_class \
                WHERE relnamespace = to_regnamespace(quote_ident(current_schema()))
                AND relname IN (SELECT target \
                    FROM json_to_recordset('@rules') AS rules (target text))
        )
        SELECT 'TABLE ' || oid::regclass FROM tables
        UNION ALL SELECT 'SEQUENCE ' || pg_get_serial_sequence(oid::regclass::text, attname)
            FROM tables JOIN pg_attribute ON attrelid = oid AND attidentity <> ''
        UNION ALL SELECT 'FUNCTION ' || pg_proc.oid::regprocedure FROM pg_proc, aclexplode(proacl)
            WHERE pronamespace = to_regnamespace(quote_ident(current_schema()))
                AND starts_with(proname, 'flowctl_') AND grantee = to_regrole(quote_ident(who))
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %I', object, who);
    END LOOP;
END
$$;

-- Only members of a role may close its connections.
CREATE OR REPLACE FUNCTION flowctl_disconnect(who text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT flowctl_is_account_role(who) OR flowctl_role_manager(who) IS NOT NULL THEN
        RETURN;
    END IF;
    IF NOT pg_has_role(who, 'USAGE') THEN
        EXECUTE format('GRANT %I TO CURRENT_USER', who);
    END IF;
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE usename = who AND datname = current_database() AND pid <> pg_backend_pid();
END
$$;

-- If others have granted privileges to the role, it remains; \
   with `locks_out` it cannot log in any more.
DROP FUNCTION IF EXISTS flowctl_drop(text);
CREATE OR REPLACE FUNCTION flowctl_drop(who text, locks_out boolean DEFAULT TRUE) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
DECLARE
    is_managed boolean := flowctl_role_manager(who) IS NULL;
BEGIN
    IF NOT flowctl_is_account_role(who) THEN
        RETURN;
    END IF;
    PERFORM flowctl_revoke(who);
    EXECUTE format('REVOKE USAGE ON SCHEMA %I FROM %I', current_schema(), who);
    IF NOT EXISTS (  -- an installation in another schema
        SELECT 1 FROM pg_proc, aclexplode(proacl)
        WHERE proname = 'flowctl_set_password' AND grantee = to_regrole(quote_ident(who))
    ) THEN
        EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %I', current_database(), who);
    END IF;
    IF NOT is_managed THEN
        RETURN;
    END IF;
    PERFORM flowctl_check_can_change(who);
    EXECUTE format('COMMENT ON ROLE %I IS %L', who, flowctl_role_mark());
    PERFORM flowctl_disconnect(who);
    BEGIN
        EXECUTE format('DROP ROLE %I', who);
    EXCEPTION WHEN dependent_objects_still_exist THEN
        IF locks_out THEN
            EXECUTE format('ALTER ROLE %I NOLOGIN PASSWORD NULL', who);
        END IF;
    END;
END
$$;

CREATE OR REPLACE FUNCTION flowctl_set_password(who text, verifier text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF who <> session_user::text AND NOT flowctl_may('administer')
        OR NOT EXISTS (SELECT 1 FROM account WHERE name = who)
    THEN
        RAISE insufficient_privilege USING MESSAGE = format(
            'account %s may not set the password of %s', session_user, who);
    END IF;
    IF flowctl_role_manager(who) IS NOT NULL THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %s belongs to the installation in %s', who, \
                flowctl_role_manager(who)),
            HINT = 'set its password there';
    END IF;
    PERFORM flowctl_check_can_change(who);
    IF who <> session_user::text THEN
        PERFORM flowctl_release_hosts(who);
        PERFORM flowctl_grant(account) FROM account WHERE name = who;  -- takes the role over
        EXECUTE format('ALTER ROLE %I LOGIN', who);
    END IF;
    EXECUTE format('ALTER ROLE %I PASSWORD %L', who, verifier);
END
$$;

REVOKE EXECUTE ON FUNCTION flowctl_set_up_role, flowctl_revoke, flowctl_drop, flowctl_set_password,
    flowctl_disconnect FROM PUBLIC;
