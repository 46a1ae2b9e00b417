"""Lets the programs of the previous release work beside those of this one. The next release deletes it.

They use the tables `claim`, `ask` and `told`, and rows of `lease` whose names have a prefix. Triggers copy
each change between these and the present tables in the same transaction, so both releases read the same:

    lease call/ID, claim                        call_owner
    lease cancelled/NETWORK/DEPLOYMENT, plugs/  worker_report
    lease host/ACCOUNT/HOST                     account_host
    ask ID, queue/ID, held/ID                   daemon_request
    told                                        daemon_response

A write of either release locks both rows, so only one worker gets a call. `schema.py` and the rules of
accounts refer to this module; all other code knows only the present tables.
"""

from __future__ import annotations

from collections.abc import Iterator
from string import Template
from typing import Any, NamedTuple

from flowctl.state.db.database import Database


class _Mirror(NamedTuple):
    """A trigger that copies changes of one table."""

    table: str
    events: tuple[str, ...]
    statements: str
    condition: str = "TRUE"


_INSERT, _DELETE, _WRITE = ("INSERT",), ("DELETE",), ("INSERT", "UPDATE")
_WRITE_MESSAGE = ("INSERT", "UPDATE OF message")
_LEASE = "lease (name, holder, term, expires_at)"
_REPLACE_LEASE = """ON CONFLICT (name) DO UPDATE
    SET holder = excluded.holder, term = excluded.term, expires_at = excluded.expires_at"""

_OWNERS = (
    _Mirror("call_owner", _WRITE, f"""
        INSERT INTO {_LEASE} SELECT 'call/' || NEW.call_id, NEW.worker, 0, NEW.expires_at
        WHERE NEW.worker <> '' {_REPLACE_LEASE};
        DELETE FROM lease WHERE NEW.worker = '' AND name = 'call/' || NEW.call_id;"""),
    _Mirror("call_owner", ("UPDATE",), """
        DELETE FROM claim WHERE NEW.queue = '' AND call_id = NEW.call_id;
        UPDATE claim SET worker = NEW.worker, expires_at = NEW.expires_at WHERE call_id = NEW.call_id;""",
        "OLD.queue <> ''"),
    _Mirror("call_owner", _WRITE_MESSAGE, """
        INSERT INTO claim (call_id, queue, message, worker, expires_at)
        VALUES (NEW.call_id, NEW.queue, NEW.message, NEW.worker, NEW.expires_at)
        ON CONFLICT (call_id) DO UPDATE SET queue = excluded.queue, message = excluded.message;""",
        "NEW.queue <> ''"),
    _Mirror("call_owner", _DELETE, """
        DELETE FROM lease WHERE name = 'call/' || OLD.call_id;
        DELETE FROM claim WHERE OLD.queue <> '' AND call_id = OLD.call_id;"""),
    # The owner is the holder of the lease; only without one it is the worker of the claim.
    _Mirror("lease", _WRITE, """
        INSERT INTO call_owner (call_id, worker, expires_at)
        VALUES (substr(NEW.name, 6), NEW.holder, NEW.expires_at)
        ON CONFLICT (call_id) DO UPDATE SET worker = excluded.worker, expires_at = excluded.expires_at;""",
        "NEW.name LIKE 'call/%'"),
    _Mirror("lease", _DELETE, """
        DELETE FROM call_owner WHERE call_id = substr(OLD.name, 6) AND queue = '';
        UPDATE call_owner SET worker = claim.worker, expires_at = claim.expires_at
        FROM claim WHERE claim.call_id = call_owner.call_id AND claim.call_id = substr(OLD.name, 6);""",
        "OLD.name LIKE 'call/%'"),
    _Mirror("claim", _WRITE_MESSAGE, """
        INSERT INTO call_owner (call_id, worker, expires_at, queue, message)
        VALUES (NEW.call_id, NEW.worker, NEW.expires_at, NEW.queue, NEW.message)
        ON CONFLICT (call_id) DO UPDATE SET queue = excluded.queue, message = excluded.message;"""),
    _Mirror("claim", _WRITE, """
        UPDATE call_owner SET worker = NEW.worker, expires_at = NEW.expires_at
        WHERE call_id = NEW.call_id AND NOT EXISTS (SELECT 1 FROM lease WHERE name = 'call/' || NEW.call_id);"""),
    _Mirror("claim", _DELETE, """
        DELETE FROM call_owner
        WHERE call_id = OLD.call_id AND NOT EXISTS (SELECT 1 FROM lease WHERE name = 'call/' || OLD.call_id);
        UPDATE call_owner SET queue = '', message = NULL WHERE call_id = OLD.call_id;"""),
)  # fmt: skip

_PLACE = "{0}.network || '/' || {0}.deployment"
_PROCESS = "{0}.worker || ':' || {0}.pid"
_REPORT_KEY = """substr(place, 1, ${find}(place, '/') - 1), substr(place, ${find}(place, '/') + 1),
    substr(NEW.holder, 1, colon - 1), CAST(substr(NEW.holder, colon + 1) AS BIGINT)"""
_LEASE_PARTS = """(SELECT substr(NEW.name, ${find}(NEW.name, '/') + 1) AS place,
    length(rtrim(NEW.holder, '0123456789')) AS colon) AS parts"""
_OF_LEASE = _PLACE.format("worker_report") + " = substr({0}.name, ${{find}}({0}.name, '/') + 1)"
_IS_REPORT = "({0}.name LIKE 'cancelled/%/%' OR {0}.name LIKE 'plugs/%/%')"

_REPORTS = (
    _Mirror("worker_report", _WRITE, f"""
        INSERT INTO {_LEASE} SELECT 'cancelled/' || {_PLACE.format("NEW")}, {_PROCESS.format("NEW")},
            NEW.last_cancellation, NEW.expires_at
        WHERE NEW.last_cancellation IS NOT NULL {_REPLACE_LEASE};
        INSERT INTO {_LEASE} SELECT 'plugs/' || {_PLACE.format("NEW")}, {_PROCESS.format("NEW")},
            NEW.plugs_checksum, 0
        WHERE NEW.plugs_checksum IS NOT NULL {_REPLACE_LEASE};"""),
    _Mirror("worker_report", _DELETE, f"""
        DELETE FROM lease
        WHERE name IN ('cancelled/' || {_PLACE.format("OLD")}, 'plugs/' || {_PLACE.format("OLD")});"""),
    _Mirror("lease", _WRITE, f"""
        INSERT INTO worker_report (network, deployment, worker, pid, last_cancellation, expires_at, plugs_checksum)
        SELECT {_REPORT_KEY}, confirmed.term, COALESCE(confirmed.expires_at, 0), plugs.term
        FROM {_LEASE_PARTS}
        LEFT JOIN lease AS confirmed ON confirmed.name = 'cancelled/' || place AND confirmed.holder = NEW.holder
        LEFT JOIN lease AS plugs ON plugs.name = 'plugs/' || place AND plugs.holder = NEW.holder
        WHERE TRUE
        ON CONFLICT (network, deployment) DO UPDATE SET worker = excluded.worker, pid = excluded.pid,
            last_cancellation = excluded.last_cancellation, expires_at = excluded.expires_at,
            plugs_checksum = excluded.plugs_checksum;""",
        _IS_REPORT.format("NEW")),
    _Mirror("lease", _DELETE, f"""
        DELETE FROM worker_report
        WHERE {_OF_LEASE.format("OLD")} AND {_PROCESS.format("worker_report")} = OLD.holder;""",
        _IS_REPORT.format("OLD")),
)  # fmt: skip

_OLD_REQUEST_ID = "CASE {0}.kind WHEN 'queue' THEN 'queue/' WHEN 'held_messages' THEN 'held/' ELSE '' END || {0}.id"
_REQUEST_ID = "substr({0}, ${{find}}({0}, '/') + 1)"
_OLD_REQUEST_OF_RESPONSE = f"(SELECT {_OLD_REQUEST_ID.format('request')} FROM daemon_request AS request WHERE id = {{0}}.request_id)"
_NO_LOGS = """'{"since":"9999-12-31T00:00:00Z"'"""
"""Agents of 0.1.0 treat every request as one for logs, and find none this new."""
_IS_EMPTY_LOG = """NEW.ask_id LIKE '%/%' AND NEW.body LIKE '{"agent":"%","place":%'"""
"""They still send a report, which is no answer of a worker or the scheduler."""
_ACCEPTED = "'{}'"
"""The first answer of the scheduler."""

_REQUESTS = (
    _Mirror("daemon_request", _INSERT, f"""
        INSERT INTO ask (id, body, asker, expires_at) VALUES ({_OLD_REQUEST_ID.format("NEW")}, CASE
            WHEN NEW.kind IN ('logs', 'queue') OR NEW.body LIKE '%"since":%' THEN NEW.body
            WHEN NEW.body = '{{}}' THEN {_NO_LOGS} || '}}'
            ELSE {_NO_LOGS} || ',' || substr(NEW.body, 2)
        END, NEW.requester, NEW.expires_at);"""),
    _Mirror("daemon_request", ("UPDATE OF expires_at",), f"""
        UPDATE ask SET expires_at = NEW.expires_at WHERE id = {_OLD_REQUEST_ID.format("NEW")};"""),
    _Mirror("daemon_request", ("INSERT", "UPDATE OF is_accepted"), f"""
        INSERT INTO told (ask_id, body) VALUES ({_OLD_REQUEST_ID.format("NEW")}, {_ACCEPTED});""",
        "NEW.is_accepted"),
    _Mirror("daemon_request", _DELETE, f"""
        DELETE FROM ask WHERE id = {_OLD_REQUEST_ID.format("OLD")};"""),
    _Mirror("daemon_response", _INSERT, f"""
        INSERT INTO told (ask_id, body) VALUES ({_OLD_REQUEST_OF_RESPONSE.format("NEW")}, NEW.body);"""),
    _Mirror("daemon_response", _DELETE, f"""
        DELETE FROM told WHERE id = (
            SELECT id FROM told WHERE ask_id = {_OLD_REQUEST_OF_RESPONSE.format("OLD")} AND body = OLD.body
            ORDER BY id LIMIT 1);"""),
    _Mirror("ask", _INSERT, f"""
        INSERT INTO daemon_request (id, kind, body, requester, expires_at)
        VALUES ({_REQUEST_ID.format("NEW.id")}, CASE
            WHEN NEW.id LIKE 'queue/%' THEN 'queue'
            WHEN NEW.id LIKE 'held/%' THEN 'held_messages'
            WHEN replace(NEW.body, ' ', '') LIKE '%"code_of":""%' THEN 'unused_images'
            WHEN NEW.body LIKE '%"code_of":%' THEN 'edited_code'
            ELSE 'logs'
        END, NEW.body, NEW.asker, NEW.expires_at);"""),
    _Mirror("ask", ("UPDATE",), f"""
        UPDATE daemon_request SET expires_at = NEW.expires_at WHERE id = {_REQUEST_ID.format("NEW.id")};"""),
    _Mirror("ask", _DELETE, f"""
        DELETE FROM daemon_request WHERE id = {_REQUEST_ID.format("OLD.id")};"""),
    _Mirror("told", _INSERT, f"""
        UPDATE daemon_request SET is_accepted = TRUE
        WHERE NEW.body = {_ACCEPTED} AND id = {_REQUEST_ID.format("NEW.ask_id")};
        INSERT INTO daemon_response (request_id, body)
        SELECT {_REQUEST_ID.format("NEW.ask_id")}, NEW.body WHERE NEW.body <> {_ACCEPTED};""",
        f"NOT ({_IS_EMPTY_LOG})"),
    _Mirror("told", _DELETE, f"""
        DELETE FROM daemon_response WHERE id = (
            SELECT id FROM daemon_response
            WHERE request_id = {_REQUEST_ID.format("OLD.ask_id")} AND body = OLD.body
            ORDER BY id LIMIT 1);"""),
)  # fmt: skip

_HOST_LEASE = "'host/' || {0}.account || '/' || replace({0}.host, '*', '')"
_HOSTS = (
    _Mirror("account_host", _INSERT, f"""
        INSERT INTO {_LEASE}
        VALUES ({_HOST_LEASE.format("NEW")}, NEW.host, 0, 0) ON CONFLICT (name) DO NOTHING;"""),
    _Mirror("account_host", _DELETE, f"""
        DELETE FROM lease WHERE name = {_HOST_LEASE.format("OLD")};"""),
)  # fmt: skip
"""Only functions of the database write them, and the previous release only lists them."""

_MIRRORS = (*_OWNERS, *_REPORTS, *_REQUESTS)
_NAME = "flowctl_previous_release"
"""The names of all triggers and functions begin with it."""

# What a trigger writes is not copied back. SQLite has no depth of triggers, so a counter exists while one runs.
_SQLITE = """
CREATE TRIGGER IF NOT EXISTS {name} AFTER {event} ON {table}
WHEN {condition} AND NOT EXISTS (SELECT 1 FROM counter WHERE name = 'mirror')
BEGIN
    INSERT INTO counter (name, value) VALUES ('mirror', 0);{statements}
    DELETE FROM counter WHERE name = 'mirror';
END"""
_POSTGRES = """
CREATE FUNCTION {name}() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = {schema}, pg_temp AS $body$
BEGIN{statements}
    RETURN NULL;
END
$body$;
REVOKE EXECUTE ON FUNCTION {name} FROM PUBLIC;
CREATE TRIGGER {name} AFTER {event} ON {table}
FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION {name}();"""
_IS_NO_COPY = "(pg_trigger_depth() = 0 OR NOT has_table_privilege('lease'::regclass, 'TRUNCATE'))"
"""The depth alone does not suffice: accounts can write from triggers of their temporary tables."""


def install(database: Database) -> None:
    """Create the triggers, unless the database has them."""
    if _installed_objects(database):
        return
    for statement in _postgres(database) if database.driver.has_procedures else _sqlite():
        database.cursor().execute(Template(statement).safe_substitute(database.driver.words))


def remove(database: Database) -> None:
    """Drop the triggers and their functions."""
    drop = "FUNCTION {} CASCADE" if database.driver.has_procedures else "TRIGGER {}"
    for name in _installed_objects(database):
        database.execute(f"DROP {drop.format(name)}")


def _installed_objects(database: Database) -> list[str]:
    query = "SELECT name FROM sqlite_master"
    if database.driver.has_procedures:
        query = "SELECT proname FROM pg_proc WHERE pronamespace = quote_ident(current_schema())::regnamespace"
    return [name for (name,) in database.execute(query).fetchall() if name.startswith(_NAME)]


def _sqlite() -> Iterator[str]:
    for number, mirror in enumerate(_MIRRORS):  # without hosts: SQLite has no accounts
        for event in mirror.events:
            name = f"{_NAME}_{number:02}_{event[:6].lower()}"
            yield _SQLITE.format(name=name, event=event, **mirror._asdict())


def _postgres(database: Database) -> Iterator[str]:
    (schema,) = database.execute("SELECT quote_ident(current_schema())").fetchone()
    for number, mirror in enumerate((*_MIRRORS, *_HOSTS)):
        condition = mirror.condition + ("" if mirror in _HOSTS else f" AND {_IS_NO_COPY}")
        values = mirror._replace(condition=condition)._asdict()
        event = " OR ".join(mirror.events)
        yield _POSTGRES.format(name=f"{_NAME}_{number:02}", schema=schema, event=event, **values)


_NETWORKS = "((SELECT flowctl_networks())::text[])"
_ALL = "INSERT, UPDATE, DELETE"
_AGENT = "COALESCE(body::json ->> 'agent', '')"

ACCOUNT_RULES: dict[str, dict[str, Any]] = {
    "claim": {
        "rows": f"{_NETWORKS} IS NULL OR split_part(queue, '.', 1) = ANY ({_NETWORKS})",
        "writes": {"send": "DELETE", "develop": "DELETE", "agent": _ALL, "scheduler": "DELETE"},
        "payloads": ("message",),
        "limits": {"DELETE": "NOT (SELECT flowctl_is_person()) OR flowctl_may('develop')"},
    },
    "lease": {
        "rows": f"{_NETWORKS} IS NULL OR name = 'leader' OR"
        rf" substring(holder FROM '[.]([^.]+)[.][^.]+[.]worker[.]\d') = ANY ({_NETWORKS})",
        "writes": {"agent": _ALL, "scheduler": _ALL},
        "limits": dict.fromkeys(
            ("INSERT", "UPDATE", "DELETE"),
            "name NOT LIKE 'host/%' AND (name <> 'leader' OR flowctl_may('scheduler'))",
        ),
    },
    "ask": {
        "rows": f"({_NETWORKS} IS NULL OR"
        f" COALESCE(NULLIF(body::json ->> 'network', ''), body::json ->> 'code_of', '') = ANY ({_NETWORKS}))"
        " AND (id NOT LIKE 'queue/%' OR asker = session_user::text OR (SELECT flowctl_may('scheduler')))",
        "writes": {"read": "INSERT, UPDATE (expires_at), DELETE"},
    },
    "told": {
        "rows": "EXISTS (SELECT 1 FROM ask WHERE ask.id = told.ask_id)",
        "writes": {"read": "DELETE", "agent": "INSERT", "scheduler": "INSERT"},
        "limits": {
            "INSERT": "(SELECT flowctl_hosts()) IS NULL"
            f" OR {_AGENT} = ANY ((SELECT flowctl_hosts())::text[]) OR flowctl_is_free_host({_AGENT})"
        },
    },
}
"""What accounts may do with the tables of the previous release, as arguments of `account_rules.Rule`."""

ACCOUNT_SQL = f"""
CREATE OR REPLACE FUNCTION {_NAME}_requester() RETURNS trigger
LANGUAGE plpgsql SET search_path = @schema, pg_temp AS $$
BEGIN
    NEW.asker := session_user;
    NEW.body := NEW.body::jsonb::text;
    RETURN NEW;
END
$$;

DROP TRIGGER IF EXISTS flowctl_queues ON ask;
CREATE TRIGGER flowctl_queues BEFORE INSERT ON ask
FOR EACH ROW WHEN (NEW.id LIKE 'queue/%') EXECUTE FUNCTION {_NAME}_requester();

DROP TRIGGER IF EXISTS flowctl_logs ON ask;
CREATE TRIGGER flowctl_logs BEFORE INSERT ON ask
FOR EACH ROW WHEN (NEW.id NOT LIKE 'queue/%') EXECUTE FUNCTION flowctl_limit_logs();
"""
"""Completes a row of `ask` as its copy is completed. The check of that copy refuses both."""
