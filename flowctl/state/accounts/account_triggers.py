"""Triggers that check writes of people's accounts where grants and row-level security cannot.

They compare a row with what it was, with locks, and with the objects that it describes. Each has a
condition that daemons and the owner fail without a query, so they cost nothing where calls are
recorded. Their functions are in `sql/`.
"""

from collections.abc import Iterator
from typing import NamedTuple

_PEOPLE = "NOT has_table_privilege(session_user, '@responses', 'INSERT')"
"""Daemons and the owner may respond to requests: for them no function is called.

Rows deleted by a cascade are written as the owner, but by the same session user.
"""
_AGENTS = (
    "has_table_privilege(session_user, '@nodes', 'INSERT')"
    " AND NOT has_table_privilege(session_user, '@nodes', 'TRUNCATE')"
)
"""Only accounts of agents add hosts, apart from the owner, who may also truncate the table."""
_ANY = "INSERT OR UPDATE OR DELETE"


class _Trigger(NamedTuple):
    table: str
    events: str
    """When it runs, such as `BEFORE UPDATE`; with `AFTER`, at the end of the transaction."""
    function: str
    condition: str = _PEOPLE


def _lock_trigger(table: str, events: str, *columns: str) -> _Trigger:
    """Return the trigger that protects locked objects; columns name processors or their sockets."""
    arguments = ", ".join(f"'{column}'" for column in columns)
    return _Trigger(table, f"AFTER {events}", f"flowctl_check_locks({arguments})")


def _history_trigger(table: str, events: str) -> _Trigger:
    """Return the trigger that completes the history."""
    return _Trigger(table, f"AFTER {events}", "flowctl_complete_history()")


_SETTINGS = "name, spec, generation, restarts, requested_status, closed"
_RECIPE = "name, strategy, recipe, description, comments, pages"
_SAME_KEY = f"{_PEOPLE} AND OLD.key_id = NEW.key_id"
"""With a new key, the values stay the same."""
_PAUSES = f"starts_with(NEW.name, 'paused/') AND {_PEOPLE}"
_RESUMES = f"starts_with(OLD.name, 'paused/') AND {_PEOPLE}"
_TRIGGERS = {
    "flowctl_check": (
        # Schedulers scale processors, too, and agents delete those that are to be removed.
        _Trigger(
            "processor",
            "BEFORE UPDATE OF spec, stable, requested_status OR DELETE",
            "flowctl_check_processor()",
            "TRUE",
        ),
        _Trigger("call", "AFTER UPDATE", "flowctl_check_call()"),
        _Trigger("event", "AFTER DELETE", "flowctl_check_deleted_event()"),
        _Trigger("journal", "BEFORE INSERT OR UPDATE", "flowctl_check_entry()"),
    ),
    # Schedulers change these columns only when they end a rollout. With an argument, the function
    # admits only developers.
    "flowctl_check_version": (
        _Trigger(
            "processor",
            "BEFORE UPDATE OF generation, network_version, rollout",
            "flowctl_check_processor('develop')",
            "OLD.stable IS NULL",
        ),
    ),
    "flowctl_check_verdict": tuple(
        _Trigger(table, f"BEFORE {events}", f"flowctl_check_verdict('{kind}')", "TRUE")
        for table, kind, events in (
            ("network", "network", "UPDATE OF strategy, description, pages"),
            ("processor", "processor", "INSERT"),
            ("socket", "socket", "INSERT OR UPDATE"),
            ("plug", "plug", "INSERT OR UPDATE"),
            ("agent_spec", "agent", "INSERT"),
        )
    ),
    "flowctl_locks": (
        _lock_trigger("network", f"UPDATE OF {_RECIPE} OR DELETE"),
        _lock_trigger("agent_spec", _ANY),
        _lock_trigger("processor", f"INSERT OR DELETE OR UPDATE OF {_SETTINGS}", "name"),
        _lock_trigger("task", _ANY, "processor"),
        _lock_trigger("socket", _ANY, "processor"),
        _lock_trigger("plug", _ANY, "source", "target"),
        # Removing a host deletes its deployments, and the scheduler replaces them.
        _lock_trigger("deployment", "INSERT OR UPDATE", "processor"),
        _lock_trigger("secret", "INSERT OR DELETE"),
        _lock_trigger("object_lock", _ANY, "name"),
        _lock_trigger("worker", "UPDATE OF doomed", "processor"),
        _lock_trigger("call", "DELETE", "processor"),
    ),
    "flowctl_links": (
        _Trigger("socket", "AFTER DELETE OR UPDATE OF network, name", "flowctl_check_links()"),
    ),
    "flowctl_embedded": (
        _Trigger("network", "AFTER DELETE OR UPDATE OF name", "flowctl_check_embedded()"),
        _Trigger("processor", "AFTER UPDATE OF name", "flowctl_check_embedded()"),
    ),
    "flowctl_renamed": (
        _Trigger(
            "network", "AFTER UPDATE OF name", "flowctl_follow_network()", "OLD.name <> NEW.name"
        ),
        _Trigger("socket", "BEFORE UPDATE OF network, name", "flowctl_follow_socket()", "TRUE"),
    ),
    "flowctl_locks_value": (_lock_trigger("secret", "UPDATE")._replace(condition=_SAME_KEY),),
    "flowctl_history": (
        _history_trigger("network", f"INSERT OR UPDATE OF {_RECIPE} OR DELETE"),
        _history_trigger("processor", f"INSERT OR DELETE OR UPDATE OF {_SETTINGS}"),
        *(
            _history_trigger(table, _ANY)
            for table in ("agent_spec", "task", "socket", "plug", "deployment", "object_lock")
        ),
        _history_trigger("secret", "INSERT OR DELETE"),
        _history_trigger("agent", "UPDATE OF requested_status OR DELETE"),
        _history_trigger("worker", "UPDATE OF doomed"),
    ),
    "flowctl_history_value": (_history_trigger("secret", "UPDATE")._replace(condition=_SAME_KEY),),
    "flowctl_locks_pause": (
        _lock_trigger("counter", "INSERT", "processor")._replace(condition=_PAUSES),
    ),
    "flowctl_locks_resume": (
        _lock_trigger("counter", "DELETE", "processor")._replace(condition=_RESUMES),
    ),
    "flowctl_history_pause": (_history_trigger("counter", "INSERT")._replace(condition=_PAUSES),),
    "flowctl_history_resume": (_history_trigger("counter", "DELETE")._replace(condition=_RESUMES),),
    "flowctl_queues": (
        _Trigger(
            "daemon_request",
            "BEFORE INSERT OR UPDATE OF kind, body, requester",
            "flowctl_check_queue_request()",
            f"NEW.kind = 'queue' AND ({_PEOPLE} OR {_AGENTS})",
        ),
    ),
    "flowctl_host": (
        _Trigger("node", "BEFORE INSERT OR UPDATE", "flowctl_check_host()", _AGENTS),
        _Trigger("agent", "BEFORE INSERT OR UPDATE", "flowctl_check_host()", _AGENTS),
        _Trigger(
            "call",
            "BEFORE UPDATE",
            "flowctl_keep_outcome()",
            f"OLD.status = 'finished' AND {_AGENTS}",
        ),
    ),
}


def triggers() -> Iterator[str]:
    """Yield the statements that create all triggers, or replace them."""
    for name, definitions in _TRIGGERS.items():
        for table, events, function, condition in definitions:
            is_deferred = events.startswith("AFTER")
            kind = "CONSTRAINT " if is_deferred else ""
            time = "DEFERRABLE INITIALLY DEFERRED" if is_deferred else ""
            yield f"DROP TRIGGER IF EXISTS {name} ON {table};"
            yield (
                f"CREATE {kind}TRIGGER {name} {events} ON {table} {time}"
                f" FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION {function};"
            )
