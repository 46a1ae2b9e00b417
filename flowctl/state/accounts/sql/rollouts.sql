-- Functions with which Postgres limits what the account of a scheduler changes for a verdict.
--
-- A scheduler cannot change recipes, so that whoever has its account cannot run code. The end of a
-- rollout is the exception. In that transaction it may remove objects of the network, and write
-- those values that a developer has stored in the rollout.

-- The rollout of a network that this transaction of a scheduler has ended.
CREATE OR REPLACE FUNCTION flowctl_ended_rollout(place text) RETURNS SETOF rollout
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
    SELECT * FROM rollout WHERE network = place AND ended_at IS NOT NULL
        AND xmin = pg_current_xact_id()::xid AND flowctl_may('scheduler')
$$;

CREATE OR REPLACE FUNCTION flowctl_ends_rollout(place text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = @schema, pg_temp AS $$
    SELECT EXISTS (SELECT 1 FROM flowctl_ended_rollout(place))
$$;

-- Whether each field of an object keeps its value, or gets that of the remaining version.
CREATE OR REPLACE FUNCTION flowctl_follows_verdict(
    place text, kind text, name text, was jsonb, written jsonb
) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = @schema, pg_temp AS $$
DECLARE
    wanted jsonb;
BEGIN
    IF NOT flowctl_ends_rollout(place) THEN
        RETURN FALSE;
    END IF;
    SELECT change -> CASE state WHEN 'promoted' THEN 'after' ELSE 'before' END INTO wanted
    FROM flowctl_ended_rollout(place),
        jsonb_array_elements(CASE state WHEN 'promoted' THEN deferred ELSE tried END::jsonb) \
            AS change
    WHERE change ->> 'kind' = kind AND change ->> 'name' = name;
    IF kind = 'processor' THEN
        was := flowctl_unscaled(was);
        written := flowctl_unscaled(written);
        wanted := flowctl_unscaled(NULLIF(wanted, 'null'));
    END IF;
    -- A schedule keeps its pause, and a webhook has two stored forms. The wiring of a placeholder
    -- follows its plugs. None of these names code.
    RETURN NOT EXISTS (
        SELECT 1 FROM jsonb_each(written - '{schedule,webhook,replaced_webhook,wiring}'::text[])
        WHERE value IS DISTINCT FROM was -> key AND value IS DISTINCT FROM wanted -> key
    );
END
$$;

CREATE OR REPLACE FUNCTION flowctl_check_verdict() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    IF flowctl_may('develop') THEN
        RETURN NEW;
    ELSIF TG_ARGV[0] = 'network' THEN
        IF flowctl_ends_rollout(NEW.name) THEN
            RETURN NEW;
        END IF;
    ELSIF flowctl_follows_verdict(
        NEW.network, TG_ARGV[0], NEW.name, OLD.spec::jsonb, NEW.spec::jsonb
    ) THEN
        RETURN NEW;
    END IF;
    RAISE insufficient_privilege USING MESSAGE = format(
        'account %s may not change the recipe of %s %s', session_user, TG_ARGV[0], NEW.name);
END
$$;
