"""What the database server lets accounts do with each table: the only place that decides it.

`account_sql.py` turns these rules into grants and row-level security. An account has the rights of
its role; one that is not limited to networks also has each right "everywhere". The roles `agent`,
`scheduler` and `api` are rights as well: what only these programs do. `caller` and `metrics` have no others.
"""

from __future__ import annotations

from flowctl.model.calls.call_events import BATCH, ORPHANED, STARTED
from flowctl.model.calls.messages import OMITTED, RESULT_PLUG
from flowctl.model.cluster.alerts import CHANGE
from flowctl.model.cluster.event_documents import EMITTED
from flowctl.state.accounts.account_conditions import (
    ENDS_CALLS,
    NETWORKS,
    NO_PERSON,
    RUNS_CALLS,
    Rule,
    begins,
    if_limited,
    in_networks,
    mentions_none,
    refers,
)
from flowctl.state.accounts.account_hosts import CONTINUED, HAS_FUNCTIONS, HOSTS, OF_HOST, reports
from flowctl.state.accounts.account_names import IS_OWN_CALL, IS_OWN_RECORD, NOT_OF_DELETED

_EVENTS = f"""CASE
    WHEN kind = '{BATCH}' THEN note LIKE '["","",%'
    WHEN kind = 'call' THEN action NOT IN ('{STARTED}', '{ORPHANED}')
    WHEN action = 'renaming' THEN flowctl_may('develop')
        AND (kind <> 'queue' OR ({begins("object")}) AND ({begins("note")}))
    ELSE kind <> 'queue' OR {begins("object")}
END"""
"""Events by people. Workers count the starts of a call, and the scheduler moves the messages of renamed
queues, so people report neither the calls of workers nor new names in other networks."""
_WRITER_REPORTS = reports("split_part(note, '\"', 4)")
"""The note of a batch begins with the names of the worker and its agent: `["w","a",`."""
_ALL = "INSERT, UPDATE, DELETE"
_CANVAS = {
    "send": _ALL,
    "agent": _ALL,
    "operate": "DELETE",
    "scheduler": _ALL,
    "administer": "DELETE",
}
"""A sender starts a canvas, workers continue it, the scheduler fails it when a step expires, and it is deleted with its calls."""
_OF_WORKER = rf"substring(worker FROM '[.]([^.]+)[.][^.]+[.]worker[.]\d') = ANY ({NETWORKS})"
"""The name of a worker contains its network."""
_END_CLAIM = "UPDATE (queue, message)"
_END_HELD = "UPDATE (reason, due_at, message)"
_IS_HELD = (
    "EXISTS (SELECT 1 FROM held_call WHERE held_call.call_id = decision.call_id"
    " AND reason <> 'ended' AND reason = 'approval')"
)
_KEEPS_VALUES = f"{NO_PERSON} OR flowctl_may('administer')"
_COUNTS = "name = 'revision' OR flowctl_may('scheduler') OR flowctl_may('api') OR flowctl_may('administer')"
_IS_PAUSE = (
    "starts_with(name, 'paused/')"
    " AND EXISTS (SELECT 1 FROM socket WHERE 'paused/' || socket.id = counter.name)"
)
"""Whether a counter is the pause of a socket that the account sees."""
_IS_SEND = (
    "starts_with(name, 'sends/') AND (SELECT array_agg(id::text) FROM socket)"
    " @> ARRAY[split_part(name, '/', 2), split_part(name, '/', 3)]"
)
"""Whether a counter says that one socket sends to another, and the account sees both."""
_STAMP = "receipt, updated_at"

RULES: dict[str, Rule] = {
    "schema_version": Rule("", {}, reads=""),
    # Requests for logs increase the revision, too. Others are positions in the events, and totals of calls.
    "counter": Rule(
        f"{_COUNTS} OR {_IS_SEND} OR {_IS_PAUSE}",
        {
            "read": "UPDATE (value)",
            "operate": "INSERT, DELETE",
            "develop": "INSERT",  # a pause moves with its task
            "scheduler": _ALL,
        },
        limits={"UPDATE": _COUNTS}
        | dict.fromkeys(("INSERT", "DELETE"), f"flowctl_may('scheduler') OR {_IS_PAUSE}"),
    ),
    "token": Rule("", {"administer": _ALL, "api": "SELECT"}, "administer", author="created_by"),
    "account": Rule(
        "name = session_user::text OR flowctl_may('administer') OR flowctl_may('api')",
        {"administer": _ALL},
        reads="",
        author="created_by",
    ),
    # Whoever adds a key can decrypt the values that others set later, in all networks.
    "secret_key": Rule("", {"administer everywhere": "INSERT, DELETE"}),
    "secret": Rule(in_networks("network"), {"develop": _ALL}, author="updated_by"),
    # A project contains more than the functions that every reader sees. The scheduler copies and deletes it.
    "project_blob": Rule(
        in_networks("network"),
        {
            "develop": "INSERT, UPDATE (network), DELETE",
            "agent": "SELECT",
            "scheduler": "SELECT, INSERT, DELETE",
        },
        reads="develop",
    ),
    # Others insert this code into their networks.
    "library": Rule("", {"develop everywhere": "INSERT, DELETE"}, author="created_by"),
    "object_lock": Rule(
        in_networks("network"),
        {
            "operate": "INSERT, DELETE",
            "develop": "UPDATE (name)",
            "agent": "DELETE",
            "scheduler": "DELETE",
        },
        author="locked_by",
    ),
    "network": Rule(
        in_networks("name"),
        {
            "operate": f"UPDATE (revision, {_STAMP})",
            "scheduler": f"UPDATE (revision, {_STAMP})",
            "develop": _ALL,
        },
    ),
    "agent_spec": Rule(in_networks("network"), {"develop": _ALL}),
    # A trigger limits what `operate` and the daemons change in `spec`, and what agents delete.
    "processor": Rule(
        in_networks("network"),
        {
            "operate": f"UPDATE (spec, restarts, requested_status, closed, {_STAMP})",
            "develop": _ALL,
            "agent": "DELETE",
            "scheduler": f"UPDATE (spec, status, error, deployed_cpus, running_cpus, generation,"
            f" network_version, rollout, stable, {_STAMP}), DELETE",
        },
        checks=mentions_none("(VALUES (spec::jsonb ->> 'canvas'))"),
    ),
    "rollout": Rule(
        in_networks("network"),
        {"develop": _ALL, "scheduler": "UPDATE (state, reason, serving_at, ended_at, evidence)"},
        limits={"UPDATE": "ended_at IS NULL"},
        updated="TRUE",
        author="who",
    ),
    "task": Rule(
        in_networks("network"),
        {"develop": _ALL, "agent": "INSERT, DELETE"},
        limits=dict.fromkeys(("INSERT", "DELETE"), HAS_FUNCTIONS),
    ),
    "socket": Rule(in_networks("network"), {"develop": _ALL}, checks=begins("queue")),
    # Whoever has a name now also reads who left it. Messages follow a new name, so both must be the writer's.
    "name_change": Rule(
        if_limited(f"ARRAY[network, split_part(old, '.', 1)]::text[] && {NETWORKS}"),
        {"develop": "INSERT, UPDATE (network)"},
        checks=in_networks("network"),
        limits={"INSERT": f"({begins('old')}) AND (new = '' OR {begins('new')})"},
    ),
    "socket_identity": Rule(
        in_networks("network"), {"develop": "INSERT, UPDATE (network)"}, reads="develop"
    ),
    # Whoever has an address can send.
    "webhook_address": Rule(
        refers("socket_id", "socket", "id"),
        {"develop": "SELECT, INSERT, DELETE", "administer": "SELECT"},
        reads="send",
    ),
    "deleted_network": Rule(in_networks("name"), {"develop everywhere": "INSERT"}),
    "reused_key": Rule(in_networks("network"), dict.fromkeys(("send", "operate", "agent"), _ALL)),
    "plug": Rule(
        in_networks("network"),
        {"develop": _ALL},
        checks=f"({begins('queue')}) AND ("
        + mentions_none("(VALUES (spec::jsonb ->> 'source'), (spec::jsonb ->> 'target'))")
        + ")",
    ),
    # Hosts serve all networks, so an account limited to some of them does not stop one.
    # Triggers check which agents an account reports.
    "node": Rule(
        "",
        {
            "operate everywhere": "DELETE",
            "agent": "INSERT, UPDATE (hostname, boot_id, resources)",
        },
    ),
    "agent": Rule(
        "",
        {
            "operate everywhere": f"UPDATE (requested_status, moves_work, status, {_STAMP}), DELETE",
            "develop everywhere": f"UPDATE (requested_status, moves_work, status, {_STAMP})",
            "agent": "INSERT, UPDATE (cpus, labels, resources, heartbeat_at, sentence, port, pid, version, status)",
            "scheduler": "UPDATE (status)",
        },
    ),
    "deployment": Rule(
        in_networks("network"),
        {
            "operate": f"UPDATE (requested_status, {_STAMP})",
            "operate everywhere": "DELETE",
            "develop": _ALL,
            "agent": "UPDATE (status, reason, failed_version), DELETE",
            "scheduler": _ALL,
        },
        limits=dict.fromkeys(("UPDATE", "DELETE"), OF_HOST),
    ),
    "worker": Rule(
        in_networks("network"),
        {
            "operate": "UPDATE (doomed)",
            "develop": "UPDATE (processor)",
            "agent": _ALL,
            "metrics": "SELECT (name)",  # for the rule of `sample`
        },
        limits=dict.fromkeys(("INSERT", "UPDATE", "DELETE"), OF_HOST),
    ),
    "call": Rule(
        if_limited(IS_OWN_RECORD),
        {
            "send": "INSERT, UPDATE",
            "operate": "DELETE",
            "develop": "UPDATE, DELETE",
            "administer": "DELETE",
            "agent": "INSERT, UPDATE",
            "scheduler": _ALL,
        },
        payloads=("input", "output", "failure"),
        # People record only omitted values, and canvases, which have the name of a pattern instead of a socket.
        limits={
            "INSERT": f"({OF_HOST}) AND"
            f" ({RUNS_CALLS} OR worker = '' AND agent = '' AND (position('.' IN socket) = 0 OR {ENDS_CALLS}"
            f" OR status = 'cancelled' AND started_at IS NULL AND starts_with(error, '{OMITTED}:')))",
            # A host continues the calls of others, but does not change their outcome.
            "UPDATE": f"{OF_HOST} OR status <> 'finished'",
        },
        updated=f"{OF_HOST} OR status IN {CONTINUED}"
        # A canvas continues.
        f" OR status = 'superseded' AND (right(socket, 9) = '.complete' OR plug = '{RESULT_PLUG}')",
    ),
    "result": Rule(
        refers("result.call_id", "call", "id"),
        {
            "send": "INSERT",
            "operate": "DELETE",
            "develop": "DELETE",
            "administer": "DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
        payloads=("body",),
        # A canvas may end when it is sent, or with a step that expired.
        limits={
            "INSERT": f"{RUNS_CALLS} OR EXISTS (SELECT 1 FROM call WHERE id = call_id AND (worker = ''"
            f" AND call.xmin = pg_current_xact_id()::xid OR status = 'waiting' AND {ENDS_CALLS}))"
        },
    ),
    "stream_value": Rule(
        refers("stream_value.call_id", "call", "id"),
        {
            **dict.fromkeys(("operate", "develop", "administer", "scheduler"), "DELETE"),
            "agent": "INSERT, DELETE",
        },
        payloads=("body",),
    ),
    # Applications store groups, the sizes of chords and states, as their tasks do.
    "task_entry": Rule(
        in_networks("network"),
        dict.fromkeys(("operate", "administer", "scheduler"), "DELETE")
        | {"send": _ALL, "agent": _ALL, "develop": "UPDATE (network, at), DELETE"},
        payloads=("body",),
        limits={"SELECT": if_limited(NOT_OF_DELETED)},
    ),
    # Without access to payloads, a conflict with an existing row would reveal a value from an input.
    "run_tag": Rule(
        in_networks("network"),
        dict.fromkeys(("operate", "administer", "scheduler"), "DELETE")
        | {"send": "INSERT, DELETE", "agent": "INSERT", "develop": "UPDATE (network, at), DELETE"},
        payloads=("input_value",),
        limits={
            "SELECT": if_limited(IS_OWN_RECORD),
            "INSERT": "input_value = '' OR (SELECT flowctl_may('agent')"
            " OR NOT flowctl_hides_payloads() AND flowctl_sockets() IS NULL)",
            "DELETE": "(SELECT flowctl_may('develop') OR flowctl_may('administer'))"
            " OR NOT EXISTS (SELECT 1 FROM call WHERE call.run_id = run_tag.run_id)",
        },
    ),
    "outbox": Rule(
        begins("queue"),
        {
            "send": "INSERT, DELETE",
            "develop": "DELETE",
            "agent": "INSERT, DELETE",
            "scheduler": "INSERT, DELETE",
        },
        payloads=("outgoing",),
    ),
    # People only add timers: the scheduler moves and deletes them on request, as the messages of queues.
    "timer": Rule(
        begins("queue"),
        {
            "read": "SELECT (message_id, attempt, queue, due_at, place, in_trash, run_id, canvas)",
            "send": "INSERT",
            "administer everywhere": "UPDATE, DELETE",
            "agent": f"SELECT, {_ALL}",
            "scheduler": f"SELECT, {_ALL}",
        },
        reads="operate",
        payloads=("message",),
    ),
    # The first sender of a priority or an expiry adds a row.
    "queue_trait": Rule(
        begins("queue"),
        {"send": "INSERT", "operate": "INSERT", "develop": "INSERT, DELETE", "agent": "INSERT"}
        | {"scheduler": "INSERT, DELETE"},
    ),
    # People end held calls and decide about them; only workers add some, or let them run.
    "held_call": Rule(
        begins("socket"),
        {
            "send": f"{_END_HELD}, DELETE",
            "operate": f"{_END_HELD}, DELETE",
            "develop": "UPDATE (socket, queue, limit_name), DELETE",
            "agent": _ALL,
            "scheduler": _ALL,
        },
        payloads=("message", "partition", "limit_partition", "fair_partition"),
        checks=begins("queue"),
        limits={"UPDATE": "TRUE"},
        updated=f"{NO_PERSON} OR reason = 'ended' OR flowctl_may('develop')",
    ),
    # The scheduler decides at a timeout. People decide only about calls that are held, and change no decision.
    "decision": Rule(
        if_limited(f"{_IS_HELD} OR EXISTS (SELECT 1 FROM call WHERE id = decision.call_id)"),
        {
            "approve": "INSERT",
            "agent": "DELETE",
            "scheduler": "INSERT, UPDATE (is_released), DELETE",
        },
        limits={"INSERT": f"{NO_PERSON} OR is_released = 0 AND {_IS_HELD}"},
        author="who",
    ),
    # Workers lease and claim calls; others only end claims.
    "call_owner": Rule(
        if_limited(
            f"CASE queue WHEN '' THEN worker = '' OR {_OF_WORKER} ELSE {begins('queue')} END"
        ),
        {"send": _END_CLAIM, "develop": _END_CLAIM, "agent": _ALL, "scheduler": _END_CLAIM},
        payloads=("message",),
        # Otherwise the message of a running call would be lost with its worker.
        limits={"UPDATE": f"{NO_PERSON} OR flowctl_may('develop')"},
        updated="queue = '' OR (SELECT flowctl_may('agent'))",
    ),
    # Only IDs, also of calls that no record assigns to a network. Those that begin with the name of a
    # network and a colon apply to its messages only; all others to the messages of all networks.
    "dropped": Rule(
        if_limited(f"position(':' IN id) = 0 OR split_part(id, ':', 1) = ANY ({NETWORKS})"),
        {"send": "INSERT", "administer": "DELETE", "scheduler": "DELETE"},
        limits={"INSERT": if_limited(f"split_part(id, ':', 1) = ANY ({NETWORKS})")},
    ),
    "slot": Rule(
        begins("socket"),
        {
            "send": "DELETE",
            "operate": "DELETE",
            "develop": "UPDATE (socket, argument), DELETE",
            "administer": "DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, DELETE",
            "administer everywhere": "INSERT",
        },
        payloads=("message", "field"),
    ),
    "gathering": Rule(
        begins("socket"),
        {
            "send": "DELETE",
            "develop": "UPDATE (socket), DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, DELETE",
            "administer everywhere": "INSERT",
        },
    ),
    "firing": Rule(
        begins("socket"),
        {
            "send": "DELETE",
            "operate": "DELETE",
            "develop": "UPDATE (socket, argument), DELETE",
            "administer": "DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, DELETE",
            "administer everywhere": "INSERT",
        },
        payloads=("message",),
    ),
    "canvas": Rule(
        if_limited(
            f"canvas::json ->> 'network' = ANY ({NETWORKS}) AND NOT flowctl_is_of_deleted(id)"
        ),
        _CANVAS,
        checks=if_limited(
            f"split_part(canvas::json ->> 'exit', '.', 1) = ANY ({NETWORKS} || ARRAY[''])"
        )
        + ") AND ("
        + mentions_none(
            "(SELECT step #>> '{}' FROM jsonb_path_query(canvas::jsonb, 'lax $.program.**.socket') AS step)"
        ),
        payloads=("canvas",),
    ),
    "canvas_node": Rule(refers("canvas_node.canvas", "canvas", "id"), _CANVAS),
    "canvas_slot": Rule(refers("canvas_slot.canvas", "canvas", "id"), _CANVAS, payloads=("body",)),
    "canvas_failure": Rule(
        refers("canvas_failure.canvas", "canvas", "id"), _CANVAS, payloads=("failure",)
    ),
    # Events without a network are those of hosts and schedulers, and of cancelled runs.
    "event": Rule(
        if_limited(f"{IS_OWN_RECORD} OR (network = '' AND kind <> 'network')"),
        {
            "send": "INSERT",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, DELETE",
            "administer": "INSERT, DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, UPDATE (written_by), DELETE",
        },
        limits={
            "INSERT": f"(kind <> '{BATCH}' OR {_WRITER_REPORTS}) AND ({NO_PERSON} OR {_EVENTS})"
            f" AND (kind <> '{CHANGE}' OR flowctl_may('scheduler'))",
            "SELECT": f"NOT (SELECT flowctl_hides_payloads()) OR kind <> 'call' OR action NOT IN {EMITTED}",
        },
    ),
    "lease": Rule(if_limited("name = 'leader'"), {"scheduler": _ALL}),
    "scheduler": Rule("", {"scheduler": _ALL, "operate everywhere": "DELETE"}),
    # Administrators run programs on a host from its `path` and with its `python`.
    "host": Rule(
        f"{NETWORKS} IS NULL", {"administer everywhere": _ALL, "operate everywhere": "DELETE"}
    ),
    "worker_report": Rule(in_networks("network"), {"agent": _ALL}, checks=if_limited(_OF_WORKER)),
    # Only the functions of `account_hosts.py` write it.
    "account_host": Rule(f"{NETWORKS} IS NULL", {}),
    "fire": Rule(
        begins("socket"),
        {
            "operate": "INSERT, UPDATE (call_id, waiting_since, backfill)",
            "develop": "UPDATE (socket), DELETE",
            "administer": "DELETE",
            "agent": "DELETE",
            "scheduler": _ALL,
        },
        limits={"INSERT": "backfill OR flowctl_may('scheduler')"},
    ),
    "sample": Rule(
        if_limited(
            "CASE kind"
            f" WHEN 'queue' THEN split_part(object, '.', 1) = ANY ({NETWORKS})"
            f" WHEN 'processor' THEN split_part(object, '/', 1) = ANY ({NETWORKS})"
            f" WHEN 'network' THEN object = ANY ({NETWORKS})"
            " WHEN 'worker' THEN EXISTS (SELECT 1 FROM worker WHERE worker.name = object)"
            " ELSE TRUE END"
        ),
        {"administer": "DELETE", "scheduler": "INSERT, DELETE", "metrics": "SELECT"},
    ),
    "journal": Rule(
        if_limited(
            f"network = ANY ({NETWORKS}) AND NOT is_of_deleted OR (network = '' AND who = session_user::text)"
        ),
        {
            "send": "INSERT, UPDATE (result, shift, undone_by)",
            "approve": "INSERT",
            "operate": "INSERT, UPDATE (result, shift, undone_by)",
            "develop": "INSERT, UPDATE (network, version, result, shift, undone_by)",
            "develop everywhere": "UPDATE (is_of_deleted)",
            "administer": "INSERT, UPDATE (result, shift, undone_by), DELETE",
            "scheduler": "INSERT, DELETE",
        },
        # The scheduler records only the end of a rollout.
        limits={
            "INSERT": "NOT (SELECT flowctl_may('scheduler')) OR EXISTS (SELECT 1 FROM rollout"
            " WHERE rollout.network = journal.network AND ended_at = journal.at"
            " AND rollout.xmin = pg_current_xact_id()::xid)"
        },
        author="who",
    ),
    "trash": Rule(
        begins("origin"),
        {
            "operate": "INSERT, DELETE",
            "develop": "INSERT, UPDATE (origin), DELETE",
            "administer": "DELETE",
            "scheduler": "DELETE",
        },
        author="who",
    ),
    # A value belongs to the networks whose calls made or received it. People only add values.
    "stored_value": Rule(
        if_limited("EXISTS (SELECT 1 FROM network WHERE position(network.id IN networks) > 0)"),
        {"send": _ALL, "agent": _ALL, "scheduler": "UPDATE, DELETE"},
        limits={"UPDATE": f"NOT is_complete OR {_KEEPS_VALUES}", "DELETE": "NOT is_complete"},
        updated="TRUE",
    ),
    "value_chunk": Rule(
        refers("value_id", "stored_value", "id"),
        {"send": "INSERT, DELETE", "agent": "INSERT, DELETE", "scheduler": "DELETE"},
        payloads=("content",),
        limits=dict.fromkeys(
            ("INSERT", "DELETE"),
            "EXISTS (SELECT 1 FROM stored_value WHERE id = value_id AND NOT is_complete)",
        ),
    ),
    "value_store": Rule(
        "",
        {"administer everywhere": "INSERT, DELETE", "develop everywhere": "UPDATE (credentials)"},
    ),
    "retention": Rule("", {"administer": _ALL, "scheduler": "INSERT, UPDATE"}),
    "alert": Rule(
        if_limited(f"network = ANY ({NETWORKS}) OR network = ''"), {"scheduler": "INSERT, DELETE"}
    ),
    "rulebook": Rule("", {"administer": "INSERT, DELETE"}),
    # Agents answer with the lines of this network, or whether its code was edited; schedulers with messages
    # of queues, which only the account sees that requested them.
    "daemon_request": Rule(
        "("
        + in_networks(
            "(body::json ->> CASE kind WHEN 'edited_code' THEN 'code_of' ELSE 'network' END)"
        )
        + ") AND (kind <> 'queue' OR requester = session_user::text OR (SELECT flowctl_may('scheduler')))",
        {
            "read": "INSERT (id, kind, body, requester, expires_at), UPDATE (expires_at), DELETE",
            "scheduler": "UPDATE (is_accepted)",
        },
        limits={
            "INSERT": f"kind <> 'channel_test' OR flowctl_may('operate') AND {NETWORKS} IS NULL"
        },
    ),
    "daemon_response": Rule(
        "EXISTS (SELECT 1 FROM daemon_request AS request WHERE request.id = request_id)",
        {"read": "DELETE", "agent": "INSERT", "scheduler": "INSERT"},
        limits={"INSERT": f"{HOSTS} IS NULL OR " + reports("COALESCE(body::json ->> 'agent', '')")},
    ),
}


def _allow_callers(table: str, own: str = "", privileges: str = "SELECT") -> None:
    """Let callers use the rows of their networks that meet a condition; they can use no other tables."""
    rule = RULES[table]
    # Callers are always limited to networks, so daemons do not evaluate this.
    limited = f"({rule.rows.removeprefix(if_limited(''))}) AND ({_SOCKETS} IS NULL OR {own})"
    rows = if_limited(limited) if own else rule.rows
    RULES[table] = rule._replace(rows=rows, writes=rule.writes | {"caller": privileges})


_SOCKETS = "((SELECT flowctl_sockets())::text[])"
"""The sockets of the present account; NULL if it is not a caller."""
_HAS_SOCKET = "EXISTS (SELECT 1 FROM socket AS own WHERE own.network = {0}.network AND {1})"
_allow_callers("counter")
_allow_callers("network")
_allow_callers("socket", f"network || '/' || name = ANY ({_SOCKETS})")
_allow_callers("processor", _HAS_SOCKET.format("processor", "own.processor = processor.name"))
_allow_callers(
    "task", _HAS_SOCKET.format("task", "(own.processor, own.task) = (task.processor, task.name)")
)
_allow_callers("call", IS_OWN_CALL)
_allow_callers("result")
_allow_callers("stream_value")
_allow_callers("task_entry", "EXISTS (SELECT 1 FROM call WHERE call.id = task_entry.id)")
_allow_callers(
    "stored_value",
    "position('@' || session_user || ' ' IN networks) > 0 OR flowctl_was_returned(id)",
    f"SELECT, {_ALL}",
)
_allow_callers("value_chunk", privileges="SELECT, INSERT, DELETE")
_allow_callers("value_store")
_allow_callers("dropped")
# Senders of 0.6.0 look whether processes of 0.5.0 run.
_allow_callers("agent", privileges="SELECT (version, status, heartbeat_at)")
_allow_callers("worker_report", privileges="SELECT (expires_at, release_expires_at)")
_allow_callers("lease", privileges="SELECT (name, holder, expires_at)")
_allow_callers("scheduler", privileges="SELECT (holder)")
_allow_callers("name_change")
_allow_callers("reused_key")
_allow_callers("run_tag", f"network || '/' || socket = ANY ({_SOCKETS})", "INSERT")
_allow_callers("queue_trait", f"regexp_replace(queue, '[.]', '/') = ANY ({_SOCKETS})")
_allow_callers(
    "timer",
    f"regexp_replace(queue, '[.]', '/') = ANY ({_SOCKETS})",
    f"INSERT, {RULES['timer'].writes['read']}",
)
