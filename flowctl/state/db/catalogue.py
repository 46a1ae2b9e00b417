"""The life of each table: its network, names, payloads and rights, and its fate at each operation.

Grants, policies, the scope of limited stores, renaming, deletion, retention and backup are derived
from these declarations; `table_life.py` explains their terms. Operations that change several tables
take them in the order of this file, which is therefore an order of locks.

Listings and sends do not import this module. Modules that they load use
`from flowctl.state.db import catalogue`, which defers it.
"""

from functools import cache
from typing import Any

from flowctl.model.calls.call_events import BATCH, EMITTED, ORPHANED, STARTED
from flowctl.model.calls.messages import OMITTED, RESULT_PLUG
from flowctl.model.cluster.alerts import CHANGE
from flowctl.state.db import canvas_tables, tables, traffic_tables, value_tables
from flowctl.state.db.account_conditions import (
    ENDS_CALLS,
    HOSTS,
    IS_OWN_CALL,
    IS_OWN_RECORD,
    NETWORKS,
    NO_PERSON,
    NOT_OF_DELETED,
    OF_HOST,
    RUNS_CALLS,
    SOCKETS,
    begins,
    if_limited,
    in_networks,
    mentions_none,
    refers,
    reports,
)
from flowctl.state.db.scope_conditions import IS_NOT_OF_DELETED, Reader
from flowctl.state.db.table_life import (
    Backup,
    ByCode,
    Callers,
    Declaration,
    Deletion,
    Excerpt,
    Expires,
    InColumn,
    Indirect,
    InFullName,
    InRecord,
    Kept,
    Messages,
    Name,
    NoNetwork,
    OfCall,
    Payloads,
    Renaming,
    Retention,
    Rights,
    Unfiltered,
)

_ALL = "INSERT, UPDATE, DELETE"
_STAMP = "receipt, updated_at"
_LARGE_ROWS = 50
"""The page of a table whose rows may have megabytes."""

_BY_FOREIGN_KEY = InColumn(has_foreign_key=True)
_OF_CLUSTER = Kept("The rows belong to no network.")
_ONLY_IDS = Kept("The rows refer to others by their IDs.")
_HAS_NO_AGE = Kept("The rows are present state, which is deleted when it ends.")
_RECORDED_NAMES = Kept("Records keep the names of their time; the history of names resolves them.")
_AS_MESSAGES = Kept("The scheduler treats these messages like those in the queues of the broker.")
_READ_BY_ID = Unfiltered("The rows are read only by the IDs of visible rows.")

_OF_HOSTS = "network = '' AND kind IN ('agent', 'node', 'scheduler')"
"""Events and alerts about hosts and schedulers, which serve all networks."""


def _visible_logins(reader: Reader) -> str:
    return _no_rows(reader) if reader.hides_logins else ""


def _no_rows(_reader: Reader) -> str:
    return "1 = 0"


# Counters, accounts and secrets

_MAY_COUNT = (
    "name = 'revision' OR flowctl_may('scheduler') OR flowctl_may('api')"
    " OR flowctl_may('administer')"
)
"""Requests for logs increase the revision, too.

The other counters are positions in the events, and totals of calls.
"""
_IS_PAUSE = (
    "starts_with(name, 'paused/')"
    " AND EXISTS (SELECT 1 FROM socket WHERE 'paused/' || socket.id = counter.name)"
)
"""Whether a counter is the pause of a socket that the account sees."""
_IS_NETWORK_PAUSE = (
    "split_part(name, '/', 1) IN ('network-paused', 'network-stopped')"
    " AND EXISTS (SELECT 1 FROM network WHERE network.id = split_part(counter.name, '/', 2))"
)
"""Whether a counter is the pause or stop of a network that the account sees."""
_IS_SEND = (
    "split_part(name, '/', 1) IN ('sends', 'catch') AND (SELECT array_agg(id::text) FROM socket)"
    " @> ARRAY[split_part(name, '/', 2), split_part(name, '/', 3)]"
)
"""Whether a counter records that one socket sends to another, and the account sees both."""
_IS_MARK = f"starts_with(name, 'production/') AND ({in_networks('substr(name, 12)')})"
"""Whether a counter marks a network of the account as production (`db/environments.py`)."""
_MAY_MARK = f"{_IS_MARK} AND flowctl_may('develop') AND {NETWORKS} IS NULL"
_MAY_ADD_COUNTER = f"flowctl_may('scheduler') OR {_IS_PAUSE} OR {_IS_NETWORK_PAUSE} OR {_MAY_MARK}"
_MAY_DELETE_COUNTER = (
    f"flowctl_may('scheduler') OR {_IS_PAUSE} AND flowctl_may('operate') OR {_MAY_MARK}"
    f" OR {_IS_NETWORK_PAUSE}"
)
COUNTER = Declaration(
    table=tables.CounterRow,
    network=Indirect("The names of some counters contain networks, sockets or processors."),
    rights=Rights(
        rows=f"{_MAY_COUNT} OR {_IS_SEND} OR {_IS_PAUSE} OR {_IS_NETWORK_PAUSE} OR {_IS_MARK}",
        writes={
            "read": "UPDATE (value)",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, DELETE",  # marks, and a pause that moves with its task
            "scheduler": _ALL,
        },
        limits={"UPDATE": _MAY_COUNT, "INSERT": _MAY_ADD_COUNTER, "DELETE": _MAY_DELETE_COUNTER},
        callers=Callers(),
    ),
    scope=Unfiltered("Counters are matched with visible sockets and processors."),
    renaming=Kept("Pauses and sends are named by IDs; the scheduler maintains the totals."),
    deletion=Kept("`undo` returns a socket with its ID; the scheduler maintains the totals."),
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/restoring.py", "The revision and the readers of events continue."),
    is_seeded=True,
    excerpt=Excerpt(),
)

_LIMITS_STAY = Kept("Without its limit to the network, a login would have access to all.")
TOKEN = Declaration(
    table=tables.TokenRow,
    network=NoNetwork(),
    rights=Rights(
        reads="administer",
        writes={"administer": _ALL, "api": "SELECT"},
        author="created_by",
    ),
    scope=_visible_logins,
    renaming=ByCode("accounts/tokens.py", "Its networks and sockets are lists in JSON."),
    deletion=_LIMITS_STAY,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

ACCOUNT = Declaration(
    table=tables.AccountRow,
    network=NoNetwork(),
    rights=Rights(
        rows="name = session_user::text OR flowctl_may('administer') OR flowctl_may('api')",
        reads="",
        writes={"administer": _ALL},
        author="created_by",
    ),
    scope=_visible_logins,
    renaming=ByCode("accounts/sql/checks.sql", "Developers may not change accounts."),
    deletion=_LIMITS_STAY,
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/restored_roles.py", "Each account needs a login role."),
)

SECRET_KEY = Declaration(
    table=tables.SecretKeyRow,
    network=NoNetwork(),
    # Whoever adds a key can decrypt the values that others set later, in all networks.
    rights=Rights(writes={"administer everywhere": "INSERT, DELETE"}),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

SECRET = Declaration(
    table=tables.SecretRow,
    network=_BY_FOREIGN_KEY,
    rights=Rights(writes={"develop": _ALL}, author="updated_by"),
    renaming=ByCode("renames/renaming.py", "A value is encrypted for the name of its network."),
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

# The desired state of networks

PROJECT_BLOB = Declaration(
    table=tables.ProjectBlobRow,
    network=InColumn(),
    rights=Rights(
        reads="develop",  # a project contains more than the functions that every reader sees
        writes={
            "develop": "INSERT, UPDATE (network), DELETE",
            "agent": "SELECT",
            "scheduler": "SELECT, INSERT, DELETE",
        },
    ),
    renaming=ByCode("networks/project_files.py", "A deleted network may have left the same files."),
    deletion=Kept("`undo` and the library need the files."),
    retention=ByCode("networks/project_files.py", "A file is kept while anything refers to it."),
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

LIBRARY = Declaration(
    table=tables.LibraryRow,
    network=NoNetwork(),
    # Others insert this code into their networks.
    rights=Rights(writes={"develop everywhere": "INSERT, DELETE"}, author="created_by"),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

OBJECT_LOCK = Declaration(
    table=tables.ObjectLockRow,
    network=_BY_FOREIGN_KEY,
    names={"name": Name.PROCESSOR},
    rights=Rights(
        writes={
            "operate": "INSERT, DELETE",
            "develop": "UPDATE (name)",
            "agent": "DELETE",
            "scheduler": "DELETE",
        },
        author="locked_by",
    ),
    renaming=ByCode("renames/renaming.py", "Only some kinds of locks name a processor."),
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

_MAY_CHANGE_RECIPE = "flowctl_may('develop') OR flowctl_ends_rollout(network)"
"""A scheduler does so to end a rollout; `accounts/sql/rollouts.sql` checks what it writes."""
_RENAMED_OBJECT = ByCode("renames/renaming.py", "It is the renamed object, or its recipe names it.")
NETWORK = Declaration(
    table=tables.NetworkRow,
    network=InColumn("name"),
    rights=Rights(
        writes={
            "operate": f"UPDATE (revision, {_STAMP})",
            "scheduler": f"UPDATE (revision, strategy, description, pages, {_STAMP})",
            "develop": _ALL,
        },
        callers=Callers(),
    ),
    renaming=_RENAMED_OBJECT,
    deletion=ByCode("networks/network_deletion.py", "It is the deleted object."),
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

AGENT_SPEC = Declaration(
    table=tables.AgentSpecRow,
    network=_BY_FOREIGN_KEY,
    rights=Rights(
        writes={"develop": _ALL, "scheduler": "INSERT, DELETE"},
        limits={"DELETE": _MAY_CHANGE_RECIPE},
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

PROCESSOR = Declaration(
    table=tables.ProcessorRow,
    network=_BY_FOREIGN_KEY,
    names={"name": Name.PROCESSOR},
    # A trigger limits what `operate` and the daemons change in `spec`, and what agents delete.
    rights=Rights(
        writes={
            "operate": f"UPDATE (spec, restarts, requested_status, closed, {_STAMP})",
            "develop": _ALL,
            "agent": "DELETE",
            "scheduler": "UPDATE (spec, status, error, deployed_cpus, running_cpus, generation,"
            f" network_version, requested_status, rollout, stable, {_STAMP}), INSERT, DELETE",
        },
        checks=mentions_none("(VALUES (spec::jsonb ->> 'canvas'))"),
        callers=Callers(
            rows="EXISTS (SELECT 1 FROM socket AS own WHERE own.network = processor.network"
            " AND own.processor = processor.name)"
        ),
    ),
    renaming=_RENAMED_OBJECT,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

ROLLOUT = Declaration(
    table=tables.RolloutRow,
    network=_BY_FOREIGN_KEY,
    rights=Rights(
        writes={
            "develop": _ALL,
            "scheduler": "UPDATE (state, reason, serving_at, ended_at, evidence, leftovers)",
        },
        limits={"UPDATE": "ended_at IS NULL OR leftovers <> '[]'"},
        updated="TRUE",
        author="who",
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=Kept("A new rollout deletes the oldest ones."),
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

_HAS_FUNCTIONS = f"""{HOSTS} IS NULL OR EXISTS (
    SELECT 1 FROM deployment AS place
    WHERE place.network = task.network AND place.processor = task.processor \
AND ({reports("place.agent")})
)"""
"""Functions are found on hosts to which their processor is deployed."""
TASK = Declaration(
    table=tables.TaskRow,
    network=_BY_FOREIGN_KEY,
    names={"processor": Name.PROCESSOR},
    rights=Rights(
        writes={"develop": _ALL, "agent": "INSERT, DELETE"},
        limits={"INSERT": _HAS_FUNCTIONS, "DELETE": _HAS_FUNCTIONS},
        callers=Callers(
            rows="EXISTS (SELECT 1 FROM socket AS own WHERE own.network = task.network"
            " AND (own.processor, own.task) = (task.processor, task.name))"
        ),
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

_NAMES_IN_AFTER = "(VALUES (spec::jsonb -> 'schedule' ->> 'after'))"
SOCKET = Declaration(
    table=tables.SocketRow,
    network=_BY_FOREIGN_KEY,
    names={"name": Name.SOCKET, "processor": Name.PROCESSOR, "queue": Name.FULL_SOCKET},
    rights=Rights(
        writes={
            "develop": _ALL,
            "scheduler": f"INSERT, UPDATE (processor, task, spec, queue, timed_at, {_STAMP}),"
            " DELETE",
        },
        limits={"DELETE": _MAY_CHANGE_RECIPE},
        checks=f"({begins('queue')}) AND ({mentions_none(_NAMES_IN_AFTER, socket='')})",
        callers=Callers(rows=f"network || '/' || name = ANY ({SOCKETS})"),
    ),
    renaming=_RENAMED_OBJECT,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

_RESOLVES_NAMES = Kept("Old queues, records and senders are resolved by it, however old they are.")
NAME_CHANGE = Declaration(
    table=tables.NameChangeRow,
    network=InColumn(),
    rights=Rights(
        # Whoever has a name now also reads who left it.
        rows=if_limited(
            f"network LIKE ANY ({NETWORKS}) OR split_part(old, '.', 1) LIKE ANY ({NETWORKS})"
        ),
        writes={"develop": "INSERT, UPDATE (network)", "scheduler": "INSERT"},
        checks=in_networks("network"),
        # Messages follow a new name, so both must be the writer's.
        limits={
            "INSERT": f"({begins('old')}) AND (new = '' OR {begins('new')})"
            f" AND ({_MAY_CHANGE_RECIPE})"
        },
        callers=Callers(),
    ),
    scope=Unfiltered("The scope of records is computed from it."),
    renaming=Renaming.FOLLOWS,
    deletion=_RESOLVES_NAMES,
    retention=_RESOLVES_NAMES,
    backup=Backup.RESTORED,
)

_SOCKET_MAY_RETURN = Kept("`undo` and `rollback` return a socket with its ID.")
SOCKET_IDENTITY = Declaration(
    table=tables.SocketIdentityRow,
    network=InColumn(),
    rights=Rights(
        reads="develop",
        writes={"develop": "INSERT, UPDATE (network)", "scheduler": "SELECT, INSERT"},
        limits={"INSERT": _MAY_CHANGE_RECIPE},
    ),
    scope=Unfiltered("Only a change of its network reads it."),
    renaming=Renaming.FOLLOWS,
    deletion=_SOCKET_MAY_RETURN,
    retention=_SOCKET_MAY_RETURN,
    backup=Backup.RESTORED,
)

WEBHOOK_ADDRESS = Declaration(
    table=tables.WebhookAddressRow,
    network=Indirect("It is that of the socket with the ID."),
    rights=Rights(
        rows=refers("socket_id", "socket", "id"),
        reads="send",  # whoever has an address can send
        writes={
            "develop": "SELECT, INSERT, DELETE",
            "administer": "SELECT",
            "scheduler": "SELECT (socket_id, is_replaced), INSERT",
        },
        limits={
            "INSERT": "EXISTS (SELECT 1 FROM socket"
            f" WHERE id = socket_id AND ({_MAY_CHANGE_RECIPE}))"
        },
    ),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_SOCKET_MAY_RETURN,
    retention=_SOCKET_MAY_RETURN,
    backup=Backup.RESTORED,
)

_HIDES_RECORDS = Kept("It hides the records with this name, which keep it.")
DELETED_NETWORK = Declaration(
    table=tables.DeletedNetworkRow,
    network=InColumn("name"),
    rights=Rights(writes={"develop everywhere": "INSERT"}),
    scope=Unfiltered("The scope of records is computed from it."),
    renaming=_HIDES_RECORDS,
    deletion=_HIDES_RECORDS,
    retention=_HIDES_RECORDS,
    backup=Backup.RESTORED,
)

REUSED_KEY = Declaration(
    table=traffic_tables.ReusedKeyRow,
    network=_BY_FOREIGN_KEY,
    rights=Rights(
        writes={"send": _ALL, "operate": _ALL, "agent": _ALL, "scheduler": _ALL}, callers=Callers()
    ),
    scope=_READ_BY_ID,
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=Kept("Whoever adds a row deletes the old ones whose call is gone."),
    backup=Backup.RESTORED,
)

_ENDS_OF_PLUG = "(VALUES (spec::jsonb ->> 'source'), (spec::jsonb ->> 'target'))"
PLUG = Declaration(
    table=tables.PlugRow,
    network=_BY_FOREIGN_KEY,
    names={"source": Name.SOCKET, "target": Name.SOCKET, "queue": Name.QUEUE},
    rights=Rights(
        writes={"develop": _ALL, "scheduler": _ALL},
        limits={"DELETE": _MAY_CHANGE_RECIPE},
        checks=f"({begins('queue')}) AND ({mentions_none(_ENDS_OF_PLUG)})",
    ),
    renaming=_RENAMED_OBJECT,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

# The fleet. Hosts serve all networks, so an account that is limited to some does not stop one.
# Triggers check which agents an account reports.

NODE = Declaration(
    table=tables.NodeRow,
    network=NoNetwork(),
    rights=Rights(
        writes={
            "operate everywhere": "DELETE",
            "agent": "INSERT, UPDATE (hostname, boot_id, resources)",
        },
    ),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

_REQUEST_OF_AGENT = f"UPDATE (requested_status, moves_work, status, {_STAMP})"
AGENT = Declaration(
    table=tables.AgentRow,
    network=NoNetwork(),
    rights=Rights(
        writes={
            "operate everywhere": f"{_REQUEST_OF_AGENT}, DELETE",
            "develop everywhere": _REQUEST_OF_AGENT,
            "agent": "INSERT, UPDATE (cpus, labels, resources, heartbeat_at, sentence, port, pid,"
            " version, status)",
            "scheduler": "UPDATE (status)",
        },
    ),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/restoring.py", "Agents count as running only after a new heartbeat."),
    excerpt=Excerpt(),
)

DEPLOYMENT = Declaration(
    table=tables.DeploymentRow,
    network=_BY_FOREIGN_KEY,
    names={"processor": Name.PROCESSOR},
    rights=Rights(
        writes={
            "operate": f"UPDATE (requested_status, {_STAMP})",
            "operate everywhere": "DELETE",
            "develop": _ALL,
            "agent": "UPDATE (status, reason, failed_version), DELETE",
            "scheduler": _ALL,
        },
        limits={"UPDATE": OF_HOST, "DELETE": OF_HOST},
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

WORKER = Declaration(
    table=tables.WorkerRow,
    network=_BY_FOREIGN_KEY,
    names={"processor": Name.PROCESSOR},
    rights=Rights(
        writes={
            "operate": "UPDATE (doomed)",
            "develop": "UPDATE (processor)",
            "agent": _ALL,
            "metrics": "SELECT (name)",  # for the rule of `sample`
        },
        limits={"INSERT": OF_HOST, "UPDATE": OF_HOST, "DELETE": OF_HOST},
    ),
    renaming=Renaming.FOLLOWS,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

# Calls and their records

_IS_OMITTED = f"status = 'cancelled' AND started_at IS NULL AND starts_with(error, '{OMITTED}:')"
_IS_CANVAS = "position('.' IN socket) = 0"
"""A canvas has the name of a pattern instead of a socket."""
_MAY_RECORD_CALL = (
    f"{RUNS_CALLS} OR worker = '' AND agent = '' AND ({_IS_CANVAS} OR {ENDS_CALLS}"
    f" OR {_IS_OMITTED})"
)
"""People record only canvases and omitted values."""
_IS_CONTINUED = "status IN ('queued', 'received', 'waiting', 'joined', 'cancelled')"
"""A call after a host completed its join, or retried or cancelled it for another host."""
_CANVAS_CONTINUES = (
    f"status = 'superseded' AND (right(socket, 9) = '.complete' OR plug = '{RESULT_PLUG}')"
)
_ENDS_WITH_CANVAS = (
    "status IN ('finished', 'failed') AND EXISTS (SELECT 1 FROM canvas WHERE canvas.id = call.id)"
)
"""The host that runs the last step of a canvas ends the call that has started it."""
CALL = Declaration(
    table=traffic_tables.CallRow,
    network=InRecord(),
    names={"processor": Name.PROCESSOR, "socket": Name.SOCKET},
    payloads=Payloads(("input", "output", "failure"), indexed="input"),
    rights=Rights(
        writes={
            "send": "INSERT, UPDATE",
            "operate": "DELETE",
            "develop": "UPDATE, DELETE",
            "administer": "DELETE",
            "agent": "INSERT, UPDATE",
            "scheduler": _ALL,
        },
        limits={
            "INSERT": f"({OF_HOST}) AND ({_MAY_RECORD_CALL})",
            # A host continues the calls of others; `flowctl_keep_outcome` protects finished calls.
            "UPDATE": "TRUE",
        },
        updated=f"{OF_HOST} OR {_IS_CONTINUED} OR {_CANVAS_CONTINUES} OR {_ENDS_WITH_CANVAS}",
        callers=Callers(rows=IS_OWN_CALL),
    ),
    renaming=_RECORDED_NAMES,
    deletion=ByCode("networks/network_deletion.py", "Calls whose messages can return are kept."),
    retention=ByCode("records/retention.py", "Calls to which open work refers are kept."),
    backup=ByCode("backup/restoring.py", "Open calls whose message is missing are deleted."),
    excerpt=Excerpt(most=2_000, newest_by="at"),
)

_ENDS_CANVAS = (
    "EXISTS (SELECT 1 FROM call WHERE id = call_id AND (worker = ''"
    f" AND call.xmin = pg_current_xact_id()::xid OR status = 'waiting' AND {ENDS_CALLS}))"
)
"""A canvas may end when it is sent, or with a step that expired."""
RESULT = Declaration(
    table=traffic_tables.ResultRow,
    network=OfCall(),
    payloads=Payloads(("body",), indexed="body"),
    rights=Rights(
        writes={
            "send": "INSERT",
            "operate": "DELETE",
            "develop": "DELETE",
            "administer": "DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
        limits={"INSERT": f"{RUNS_CALLS} OR {_ENDS_CANVAS}"},
        callers=Callers(),
    ),
    renaming=_ONLY_IDS,
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

SETTLEMENT = Declaration(
    table=traffic_tables.SettlementRow,
    network=OfCall(),
    rights=Rights(
        writes={
            "send": "INSERT",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, DELETE",
            "administer": "DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
    ),
    renaming=_ONLY_IDS,
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
)

STREAM_VALUE = Declaration(
    table=traffic_tables.StreamValueRow,
    network=OfCall(),
    payloads=Payloads(("body",), indexed="body"),
    rights=Rights(
        writes={
            "operate": "DELETE",
            "develop": "DELETE",
            "administer": "DELETE",
            "scheduler": "DELETE",
            "agent": "INSERT, DELETE",
        },
        callers=Callers(),
    ),
    renaming=_ONLY_IDS,
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)


def _visible_entries(reader: Reader) -> str:
    return f"{reader.has_network()} AND {IS_NOT_OF_DELETED}"


TASK_ENTRY = Declaration(
    table=traffic_tables.TaskEntryRow,
    network=InColumn(),
    payloads=Payloads(("body",)),
    rights=Rights(
        writes={
            "operate": "DELETE",
            "administer": "DELETE",
            "scheduler": "DELETE",
            # Applications store groups, the sizes of chords and states, as their tasks do.
            "send": _ALL,
            "agent": _ALL,
            "develop": "UPDATE (network, at), DELETE",
        },
        limits={"SELECT": if_limited(NOT_OF_DELETED)},
        callers=Callers(rows="EXISTS (SELECT 1 FROM call WHERE call.id = task_entry.id)"),
    ),
    scope=_visible_entries,
    renaming=ByCode("renames/renaming.py", "A deleted network may have left entries of that name."),
    deletion=Deletion.PURGED,
    retention=ByCode("calls/task_entries.py", "Open chords and the records of beat are kept."),
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

RUN_TAG = Declaration(
    table=traffic_tables.RunTagRow,
    network=InRecord(),
    names={"socket": Name.SOCKET},
    payloads=Payloads(("input_value",)),
    rights=Rights(
        rows=in_networks("network"),
        writes={
            "operate": "DELETE",
            "administer": "DELETE",
            "scheduler": "INSERT, DELETE",
            "send": "INSERT, DELETE",
            "agent": "INSERT",
            "develop": "UPDATE (network, at), DELETE",
        },
        limits={
            "SELECT": if_limited(IS_OWN_RECORD),
            # Without access to payloads, a conflict with an existing row would reveal a value from
            # an input.
            "INSERT": "input_value = '' OR (SELECT flowctl_may('agent') OR flowctl_may('scheduler')"
            " OR NOT flowctl_hides_payloads() AND flowctl_sockets() IS NULL)",
            "DELETE": "(SELECT flowctl_may('develop') OR flowctl_may('administer')"
            " OR flowctl_may('scheduler'))"
            " OR NOT EXISTS (SELECT 1 FROM call WHERE call.run_id = run_tag.run_id)",
        },
        callers=Callers(privileges="INSERT", rows=f"network || '/' || socket = ANY ({SOCKETS})"),
    ),
    renaming=Kept("Tags stay with their calls; `records/tags.py` moves those that have none yet."),
    deletion=ByCode("networks/network_deletion.py", "`undo` can return the messages of some runs."),
    retention=ByCode("records/tags.py", "Tags are deleted with the last call of their run."),
    backup=Backup.RESTORED,
)

QUEUED_CALL = Declaration(
    table=traffic_tables.QueuedCallRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    rights=Rights(
        writes={
            "send": "INSERT, DELETE",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, UPDATE (queue), DELETE",
            "administer": "DELETE",
            "agent": "INSERT, DELETE",
            "scheduler": "INSERT, DELETE",
        },
    ),
    renaming=ByCode("networks/name_changes.py", "A plug may keep its queue."),
    deletion=Deletion.PURGED,
    retention=ByCode(
        "calls/run_rows.py", "A row goes with the record or cancellation of its call."
    ),
    backup=ByCode("backup/restoring.py", "Rows whose message is missing are deleted."),
)

_ADD_TO_COUNT = "INSERT, UPDATE (calls, last_call)"
FINISHED_COUNT = Declaration(
    table=traffic_tables.FinishedCountRow,
    network=Indirect("It is that of any call of the run."),
    # A canvas may end when it is sent, or with a step that expired.
    rights=Rights(
        rows=refers("finished_count.run_id", "call", "run_id"),
        writes={
            "send": _ADD_TO_COUNT,
            "operate": "DELETE",
            "develop": "DELETE",
            "administer": "DELETE",
            "agent": _ADD_TO_COUNT,
            "scheduler": f"{_ADD_TO_COUNT}, DELETE",
        },
    ),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=ByCode("networks/network_deletion.py", "A run may continue in another network."),
    retention=ByCode("calls/run_rows.py", "Counts are deleted with the last call of their run."),
    backup=Backup.RESTORED,
)

_ADD_TO_PARTS = "INSERT, UPDATE (done, total, failed)"
PART_COUNT = Declaration(
    table=traffic_tables.PartCountRow,
    network=Indirect("It is that of any call of the run."),
    names={"socket": Name.SOCKET},
    rights=Rights(
        rows=refers("part_count.run_id", "call", "run_id"),
        writes={
            "send": _ADD_TO_PARTS,
            "operate": "DELETE",
            "develop": "DELETE",
            "administer": "DELETE",
            "agent": _ADD_TO_PARTS,
            "scheduler": f"{_ADD_TO_PARTS}, DELETE",
        },
        callers=Callers(),
    ),
    scope=_READ_BY_ID,
    renaming=_RECORDED_NAMES,
    deletion=ByCode("networks/network_deletion.py", "A run may continue in another network."),
    retention=ByCode("calls/run_rows.py", "Counts are deleted with the last call of their run."),
    backup=Backup.RESTORED,
)

PREVIOUS_QUEUE = Declaration(
    table=traffic_tables.PreviousQueueRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    rights=Rights(writes={"scheduler": _ALL}),
    renaming=Kept("The history of names leads to the present queue."),
    deletion=Kept("`undo` can return the messages of the queue."),
    retention=Kept("The scheduler deletes the rows after the last record of 0.6.0."),
    backup=Backup.RESTORED,
)

# Messages that wait in the database

OUTBOX = Declaration(
    table=traffic_tables.OutboxRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    payloads=Payloads(("outgoing",), future_input="outgoing"),
    rights=Rights(
        writes={
            "send": "INSERT, DELETE",
            "develop": "DELETE",
            "agent": "INSERT, DELETE",
            "scheduler": "INSERT, DELETE",
        },
    ),
    renaming=_AS_MESSAGES,
    deletion=_AS_MESSAGES,
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/dumps.py", "A backup adds the messages of the broker."),
    page=_LARGE_ROWS,
    messages=Messages("message_id"),
)

_IS_QUEUE_OF_CALLER = f"regexp_replace(queue, '[.]', '/') = ANY ({SOCKETS})"
_READ_TIMER = "SELECT (message_id, attempt, queue, due_at, place, in_trash, run_id, canvas)"
TIMER = Declaration(
    table=traffic_tables.TimerRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    payloads=Payloads(("message",)),
    # People only add timers: the scheduler moves and deletes them on request, as the messages of
    # queues.
    rights=Rights(
        reads="operate",
        writes={
            "read": _READ_TIMER,
            "send": "INSERT",
            "administer everywhere": "UPDATE, DELETE",
            "agent": f"SELECT, {_ALL}",
            "scheduler": f"SELECT, {_ALL}",
        },
        callers=Callers(privileges=f"INSERT, {_READ_TIMER}", rows=_IS_QUEUE_OF_CALLER),
    ),
    renaming=_AS_MESSAGES,
    deletion=_AS_MESSAGES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
    messages=Messages("message_id"),
)

_DEAD_NAME = "'^[^.]+[.][^.]+[.][^.]+[.]dead$'"
_TRASH_NAME = "'[.].+[.]trash[.][0-9a-f]{8}$'"


def _visible_parked(reader: Reader) -> str:
    # The trash of a deleted network is not that of the next one with its name.
    hidden = f"SELECT queue FROM {reader.table('trash')} WHERE NOT ({_visible_trash(reader)})"
    return f"{reader.has_prefix('queue')} AND queue NOT IN ({hidden})"


PARKED_MESSAGE = Declaration(
    table=traffic_tables.ParkedMessageRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    payloads=Payloads(("message", "digest")),  # a short value can be guessed from its digest
    rights=Rights(
        reads="operate",
        writes={
            "read": "SELECT (message_id, queue, place, run_id)",
            "send": "DELETE",  # a replay or a restart ends the dead letters that it repairs
            "operate": "INSERT",
            "agent": "INSERT, DELETE",
            "scheduler": "SELECT, INSERT, DELETE",
        },
        limits={
            "SELECT": if_limited(f"queue !~ {_TRASH_NAME} OR queue IN (SELECT queue FROM trash)"),
            "DELETE": f"queue ~ {_DEAD_NAME} OR (SELECT flowctl_may('operate')) OR {ENDS_CALLS}",
        },
    ),
    scope=_visible_parked,
    renaming=_AS_MESSAGES,
    deletion=_AS_MESSAGES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
    messages=Messages("message_id"),
)

_STAYS_WITH_QUEUE = Kept("The rows describe a queue of the broker, and are deleted with it.")
QUEUE_TRAIT = Declaration(
    table=traffic_tables.QueueTraitRow,
    network=InFullName("queue"),
    names={"queue": Name.QUEUE},
    # The first sender of a priority or an expiry adds a row.
    rights=Rights(
        writes={
            "send": "INSERT",
            "operate": "INSERT",
            "develop": "INSERT, DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
        callers=Callers(rows=_IS_QUEUE_OF_CALLER),
    ),
    renaming=_STAYS_WITH_QUEUE,
    deletion=_STAYS_WITH_QUEUE,
    retention=_STAYS_WITH_QUEUE,
    backup=Backup.RESTORED,
)

RATE_START = Declaration(
    table=traffic_tables.RateStartRow,
    network=_BY_FOREIGN_KEY,
    rights=Rights(writes={"agent": "INSERT, UPDATE (at)"}),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=Kept("A rate has one row, or one for each agent, which each start overwrites."),
    backup=Backup.RESTORED,
)

_END_HELD = "UPDATE (reason, due_at, message), DELETE"
HELD_CALL = Declaration(
    table=traffic_tables.HeldCallRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET, "queue": Name.QUEUE, "limit_name": Name.FULL_SOCKET},
    payloads=Payloads(
        ("message", "partition", "limit_partition", "fair_partition"), future_input="message"
    ),
    # People end held calls and decide about them; only workers add some, or let them run.
    rights=Rights(
        writes={
            "send": _END_HELD,
            "operate": _END_HELD,
            "develop": "UPDATE (socket, queue, limit_name), DELETE",
            "agent": _ALL,
            "scheduler": _ALL,
        },
        checks=begins("queue"),
        limits={"UPDATE": "TRUE"},
        updated=f"{NO_PERSON} OR reason = 'ended' OR flowctl_may('develop')",
    ),
    renaming=ByCode("networks/name_changes.py", "It needs a lock, and plugs keep their queues."),
    deletion=_AS_MESSAGES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
    messages=Messages("call_id"),
)

DEBOUNCE_WINNER = Declaration(
    table=traffic_tables.DebounceWinnerRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    payloads=Payloads(("digest",)),  # a short value can be guessed from it
    rights=Rights(
        writes={
            "operate": "DELETE",
            "develop": "UPDATE (socket), DELETE",
            "administer": "DELETE",
            "agent": "INSERT, DELETE",
            "scheduler": "DELETE",
        },
    ),
    renaming=Renaming.FOLLOWS,
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
)

_IS_HELD = (
    "EXISTS (SELECT 1 FROM held_call WHERE held_call.call_id = decision.call_id"
    " AND reason <> 'ended' AND reason = 'approval')"
)
_IS_MATCH = "(verdict IN ('received', 'delivered'))"
_UNTIL_CARRIED_OUT = Kept("The scheduler deletes a decision when a worker has carried it out.")
DECISION = Declaration(
    table=traffic_tables.DecisionRow,
    network=Indirect("It is that of the held call, and later that of its record."),
    # The scheduler decides at a timeout. People decide only about calls that are held, and change
    # no decision. Workers match events with waits, and decide nothing else.
    rights=Rights(
        rows=if_limited(f"{_IS_HELD} OR EXISTS (SELECT 1 FROM call WHERE id = decision.call_id)"),
        writes={
            "approve": "INSERT",
            "agent": "INSERT, UPDATE (is_released), DELETE",
            "scheduler": "INSERT, UPDATE (is_released), DELETE",
        },
        limits={
            "INSERT": f"{NO_PERSON} AND (flowctl_may('scheduler') OR {_IS_MATCH})"
            f" OR flowctl_may('approve') AND is_released = 0 AND {_IS_HELD} AND NOT {_IS_MATCH}"
        },
        author="who",
    ),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_UNTIL_CARRIED_OUT,
    retention=_UNTIL_CARRIED_OUT,
    backup=Backup.RESTORED,
)


def _visible_owners(reader: Reader) -> str:
    """Select the claims of the networks, and all leases: these contain no message."""
    return f"(queue = '' OR {reader.has_prefix('queue')})"


_OF_WORKER = rf"substring(worker FROM '[.]([^.]+)[.][^.]+[.]worker[.]\d') LIKE ANY ({NETWORKS})"
"""The name of a worker contains its network."""
_END_CLAIM = "UPDATE (queue, message)"
CALL_OWNER = Declaration(
    table=traffic_tables.CallOwnerRow,
    network=Indirect("A claim has it in its queue, and a lease in the name of its worker."),
    names={"queue": Name.QUEUE},
    payloads=Payloads(("message",), future_input="message"),
    # Workers lease and claim calls; others only end claims.
    rights=Rights(
        rows=if_limited(
            f"CASE queue WHEN '' THEN worker = '' OR {_OF_WORKER} ELSE {begins('queue')} END"
        ),
        writes={"send": _END_CLAIM, "develop": _END_CLAIM, "agent": _ALL, "scheduler": _END_CLAIM},
        # Otherwise the message of a running call would be lost with its worker.
        limits={"UPDATE": f"{NO_PERSON} OR flowctl_may('develop')"},
        updated="queue = '' OR (SELECT flowctl_may('agent'))",
    ),
    scope=_visible_owners,
    renaming=_AS_MESSAGES,
    deletion=_AS_MESSAGES,
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/restoring.py", "Leases end, and claims return to their queues."),
    page=_LARGE_ROWS,
    messages=Messages("call_id", is_counted=False),
)

CALL_START = Declaration(
    table=traffic_tables.CallStartRow,
    network=InColumn(),
    rights=Rights(
        writes={
            "send": "UPDATE (attempt, token, at)",  # a retry
            "operate": "DELETE",
            "develop": "UPDATE (network, at), DELETE",
            "administer": "DELETE",
            "agent": "INSERT, UPDATE",
            "scheduler": "UPDATE (attempt, token, at), DELETE",
        },
    ),
    renaming=Renaming.FOLLOWS,
    deletion=ByCode(
        "networks/network_deletion.py", "`undo` can return the messages of some calls."
    ),
    retention=Retention.WITH_CALL,
    backup=ByCode("backup/restoring.py", "The runs with waiting messages are marked."),
)

_HAS_OWN_PREFIX = f"split_part(id, ':', 1) LIKE ANY ({NETWORKS})"
_MESSAGE_MAY_ARRIVE = Kept("The cancelled message may still arrive.")
_MAY_DROP = (
    "flowctl_may('send') OR position('/' IN id) > 0 OR EXISTS (SELECT 1 FROM call"
    " WHERE call.id = regexp_replace(dropped.id, '^.*:', '') AND call.id <> call.run_id)"
    " OR flowctl_may('scheduler') AND EXISTS (SELECT 1 FROM tag_request WHERE action = 'cancel')"
)
"""Daemons drop steps, but no runs, unless a cancellation by tags is stored."""
DROPPED = Declaration(
    table=traffic_tables.DroppedRow,
    network=Indirect("An ID may begin with a network and a colon; others apply to all networks."),
    rights=Rights(
        rows=if_limited(f"position(':' IN id) = 0 OR {_HAS_OWN_PREFIX}"),
        writes={
            "send": "INSERT",
            "administer": "DELETE",
            # The commit of a rejection drops the other branches.
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
        limits={"INSERT": f"({if_limited(_HAS_OWN_PREFIX)}) AND ({_MAY_DROP})"},
        callers=Callers(),
    ),
    scope=_READ_BY_ID,
    renaming=_MESSAGE_MAY_ARRIVE,
    deletion=_MESSAGE_MAY_ARRIVE,
    retention=ByCode("calls/cancels.py", "A row is kept as long as a message can be queued."),
    backup=Backup.RESTORED,
)

_MAY_REQUEST = (
    "flowctl_may('agent') OR action = 'cancel' AND flowctl_may('send')"
    " OR action = 'delete' AND NOT flowctl_hides_payloads()"
    " AND (flowctl_may('operate') OR flowctl_may('application') AND flowctl_may('send'))"
)
"""The scheduler carries out each request with its own rights."""
TAG_REQUEST = Declaration(
    table=traffic_tables.TagRequestRow,
    network=_BY_FOREIGN_KEY,
    payloads=Payloads(("selector",)),
    rights=Rights(
        writes={
            "send": "INSERT",
            "operate": "INSERT",
            "agent": "INSERT",
            "scheduler": "UPDATE (passes), DELETE",
        },
        limits={"INSERT": _MAY_REQUEST},
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

# Joins

SLOT = Declaration(
    table=traffic_tables.SlotRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    payloads=Payloads(("message", "field"), future_input="message"),
    rights=Rights(
        writes={
            "send": "DELETE",
            "operate": "DELETE",
            "develop": "UPDATE (socket, argument), DELETE",
            "administer": "DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, UPDATE (socket, argument, key), DELETE",
            "administer everywhere": "INSERT",
        },
    ),
    renaming=Renaming.FOLLOWS,
    deletion=ByCode("networks/network_deletion.py", "Unused values go to the trash instead."),
    retention=ByCode("calls/left_values.py", "The count of a gather goes with its last value."),
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

GATHERING = Declaration(
    table=traffic_tables.GatheringRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    rights=Rights(
        writes={
            "send": "DELETE",
            "develop": "UPDATE (socket), DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, UPDATE (socket), DELETE",
            "administer everywhere": "INSERT",
        },
    ),
    renaming=Renaming.FOLLOWS,
    deletion=Deletion.PURGED,
    retention=ByCode("calls/gathers.py", "The count of a gather goes with its last value."),
    backup=Backup.RESTORED,
)

FIRING = Declaration(
    table=traffic_tables.FiringRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    payloads=Payloads(("message",), future_input="message"),
    rights=Rights(
        writes={
            "send": "DELETE",
            "operate": "DELETE",
            "develop": "UPDATE (socket, argument), DELETE",
            "administer": "DELETE",
            "agent": _ALL,
            "scheduler": "INSERT, UPDATE (socket, argument), DELETE",
            "administer everywhere": "INSERT",
        },
    ),
    renaming=Renaming.FOLLOWS,
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

# Canvases

_CANVAS_WRITES = {
    "send": _ALL,
    "agent": _ALL,
    "operate": "DELETE",
    "scheduler": _ALL,
    "administer": "DELETE",
}
"""The privileges of all who write to the tables of canvases.

A sender starts a canvas, workers continue it, the scheduler fails it when a step expires, and it is
deleted with its calls.
"""
_HAS_OWN_EXIT = if_limited(
    f"split_part(canvas::json ->> 'exit', '.', 1) LIKE ANY ({NETWORKS} || ARRAY[''])"
)
_HAS_OWN_STEPS = mentions_none(
    "(SELECT step #>> '{}' FROM jsonb_path_query(canvas::jsonb, 'lax $.program.**.socket') AS step)"
)
_OF_CANVAS = Indirect("It is that of the canvas.")
_UNLESS_STEPS_RETURN = ByCode("networks/canvas_deletion.py", "`undo` can return queued steps.")
CANVAS = Declaration(
    table=canvas_tables.CanvasRow,
    network=Indirect("It is in the JSON of the tree."),
    payloads=Payloads(("canvas",), future_input="canvas"),
    rights=Rights(
        rows=if_limited(
            f"canvas::json ->> 'network' LIKE ANY ({NETWORKS}) AND NOT flowctl_is_of_deleted(id)"
        ),
        writes=_CANVAS_WRITES,
        checks=f"{_HAS_OWN_EXIT}) AND ({_HAS_OWN_STEPS}",  # the policy adds the outer parentheses
    ),
    scope=_READ_BY_ID,
    renaming=_RECORDED_NAMES,
    deletion=_UNLESS_STEPS_RETURN,
    retention=ByCode("networks/canvas_deletion.py", "It has the ID of its call."),
    backup=Backup.RESTORED,
)

CANVAS_NODE = Declaration(
    table=canvas_tables.CanvasNodeRow,
    network=_OF_CANVAS,
    rights=Rights(rows=refers("canvas_node.canvas", "canvas", "id"), writes=_CANVAS_WRITES),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_UNLESS_STEPS_RETURN,
    retention=Retention.WITH_CANVAS,
    backup=Backup.RESTORED,
)

CANVAS_SLOT = Declaration(
    table=canvas_tables.CanvasSlotRow,
    network=_OF_CANVAS,
    payloads=Payloads(("body",), future_input="body"),
    rights=Rights(rows=refers("canvas_slot.canvas", "canvas", "id"), writes=_CANVAS_WRITES),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_UNLESS_STEPS_RETURN,
    retention=Retention.WITH_CANVAS,
    backup=Backup.RESTORED,
    page=_LARGE_ROWS,
)

CANVAS_FAILURE = Declaration(
    table=canvas_tables.CanvasFailureRow,
    network=_OF_CANVAS,
    payloads=Payloads(("failure",), future_input="failure"),
    rights=Rights(rows=refers("canvas_failure.canvas", "canvas", "id"), writes=_CANVAS_WRITES),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_UNLESS_STEPS_RETURN,
    retention=Retention.WITH_CANVAS,
    backup=Backup.RESTORED,
)

# Events


def _visible_events(reader: Reader) -> str:
    return f"({reader.has_record()} OR {_OF_HOSTS})"


_IS_EVENT_OF_PERSON = f"""CASE
    WHEN kind = '{BATCH}' THEN note LIKE '["","",%'
    WHEN kind = 'call' THEN action NOT IN ('{STARTED}', '{ORPHANED}')
    WHEN action = 'renaming' THEN flowctl_may('develop')
        AND (kind <> 'queue' OR ({begins("object")}) AND ({begins("note")}))
    ELSE kind <> 'queue' OR {begins("object")}
END"""
"""People report neither the calls of workers nor new names in other networks.

Workers count the starts of a call by these events, and the scheduler moves the messages of renamed
queues.
"""
_WRITER_REPORTS = reports("split_part(note, '\"', 4)")
"""The note of a batch begins with the names of the worker and its agent: `["w","a",`."""
_OF_OTHER_NETWORKS = ("network", "adaptor", "alert", CHANGE)
"""The kinds of events that may name any network or channel, although they belong to no network."""
EVENT = Declaration(
    table=traffic_tables.EventRow,
    network=InRecord(),
    rights=Rights(
        # Events without a network are those of hosts and schedulers, and of cancelled runs.
        rows=if_limited(f"{IS_OWN_RECORD} OR (network = '' AND kind NOT IN {_OF_OTHER_NETWORKS})"),
        writes={
            "send": "INSERT",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, DELETE",
            "administer": "INSERT, DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, UPDATE (written_by), DELETE",
        },
        limits={
            "INSERT": f"(kind <> '{BATCH}' OR {_WRITER_REPORTS})"
            f" AND ({NO_PERSON} OR {_IS_EVENT_OF_PERSON})"
            f" AND (kind <> '{CHANGE}' OR flowctl_may('scheduler'))",
            "SELECT": "NOT (SELECT flowctl_hides_payloads())"
            f" OR kind <> 'call' OR action NOT IN {EMITTED}",
        },
    ),
    scope=_visible_events,
    renaming=_RECORDED_NAMES,
    deletion=Deletion.PURGED,
    retention=ByCode("records/events.py", "Events that a retry or a call needs are kept."),
    backup=Backup.RESTORED,
    excerpt=Excerpt(most=5_000, newest_by="id"),
)

# Daemons and hosts

LEASE = Declaration(
    table=traffic_tables.LeaseRow,
    network=NoNetwork(),
    rights=Rights(
        rows=if_limited("name = 'leader'"),
        writes={"scheduler": _ALL},
    ),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=ByCode("backup/restoring.py", "Leases end, but the term of the leader continues."),
    excerpt=Excerpt(),
)

SCHEDULER = Declaration(
    table=traffic_tables.SchedulerRow,
    network=NoNetwork(),
    rights=Rights(
        writes={"scheduler": _ALL, "operate everywhere": "DELETE"},
    ),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.EMPTIED,
    excerpt=Excerpt(),
)

_IS_UNLIMITED = f"{NETWORKS} IS NULL"
HOST = Declaration(
    table=tables.HostRow,
    network=NoNetwork(),
    # Administrators run programs on a host from its `path` and with its `python`.
    rights=Rights(
        rows=_IS_UNLIMITED,
        writes={"administer everywhere": _ALL, "operate everywhere": "DELETE"},
    ),
    scope=_no_rows,
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

BACKUP = Declaration(
    table=tables.BackupRow,
    network=NoNetwork(),
    # Only the owner of the tables makes backups.
    rights=Rights(rows=_IS_UNLIMITED, writes={}),
    scope=_no_rows,
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.EMPTIED,
)

_WRITTEN_BY_WORKER = Kept("Only its worker writes a report, and deletes it when it ends.")
WORKER_REPORT = Declaration(
    table=traffic_tables.WorkerReportRow,
    network=InColumn(),
    rights=Rights(
        writes={"agent": _ALL},
        checks=if_limited(_OF_WORKER),
    ),
    scope=Unfiltered("A cancellation waits for the workers of all networks."),
    renaming=_WRITTEN_BY_WORKER,
    deletion=_WRITTEN_BY_WORKER,
    retention=_HAS_NO_AGE,
    backup=Backup.EMPTIED,
    excerpt=Excerpt(),
)

ACCOUNT_HOST = Declaration(
    table=traffic_tables.AccountHostRow,
    network=NoNetwork(),
    # Only the functions of `accounts/sql/hosts.sql` write it.
    rights=Rights(rows=_IS_UNLIMITED, writes={}),
    scope=_no_rows,
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

# Schedules, measurements and the history

_MAINTAINS_SCHEDULES = (
    "(SELECT flowctl_may('scheduler') OR flowctl_may('develop') OR flowctl_may('administer'))"
)
_MAY_CHANGE_SCHEDULE = f"key <> '' OR {_MAINTAINS_SCHEDULES}"
"""Whoever may call a socket changes its run-time schedules, but not the declared one."""
SCHEDULE = Declaration(
    table=traffic_tables.ScheduleRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    payloads=Payloads(("payload",)),
    rights=Rights(
        writes={
            "send": _ALL,
            "develop": "UPDATE (socket), DELETE",
            "administer": "DELETE",
            "agent": _ALL,  # for tasks
            "scheduler": _ALL,
        },
        limits=dict.fromkeys(("INSERT", "UPDATE", "DELETE"), _MAY_CHANGE_SCHEDULE),
        callers=Callers(
            privileges=f"SELECT, {_ALL}",
            rows=f"regexp_replace(socket, '[.]', '/') = ANY ({SOCKETS})",
        ),
    ),
    renaming=ByCode("networks/name_changes.py", "The schedules of two sockets are never merged."),
    deletion=Deletion.PURGED,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

FIRE = Declaration(
    table=traffic_tables.FireRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    payloads=Payloads(("result", "reason", "tag_digests")),
    rights=Rights(
        writes={
            # A repair reopens the record, and a deletion of calls erases its payloads.
            "send": "UPDATE (call_id, outcome, result, result_type, reason, tag_digests), DELETE",
            "operate": "INSERT, UPDATE",
            "develop": "UPDATE, DELETE",
            "administer": "UPDATE, DELETE",  # outcomes are recorded before calls are deleted
            "agent": _ALL,  # a worker enters a period that was sent
            "scheduler": _ALL,
        },
        limits={
            "INSERT": "backfill OR flowctl_may('scheduler') OR flowctl_may('agent')",
            # A sender deletes the due times of a run-time schedule together with the schedule.
            "DELETE": f"schedule_id IS NOT NULL OR {_MAINTAINS_SCHEDULES}"
            " OR (SELECT flowctl_may('agent'))",
        },
        callers=Callers(
            privileges="SELECT (schedule_id), DELETE",
            rows="EXISTS (SELECT 1 FROM schedule AS own WHERE own.id = fire.schedule_id)",
        ),
    ),
    renaming=ByCode("networks/name_changes.py", "The due times of two sockets are never merged."),
    deletion=Deletion.PURGED,
    retention=ByCode("fleet/scheduling.py", "The last due times of each socket are kept."),
    backup=Backup.RESTORED,
)

FORMER_RUN = Declaration(
    table=traffic_tables.FormerRunRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    rights=Rights(
        writes={
            "send": "INSERT, DELETE",
            "operate": "INSERT, DELETE",
            "develop": "INSERT, UPDATE (socket), DELETE",
            "administer": "DELETE",
            "agent": "INSERT",
            "scheduler": "INSERT, DELETE",
        },
    ),
    renaming=ByCode("networks/name_changes.py", "It follows the due times."),
    deletion=Deletion.PURGED,
    retention=Retention.WITH_CALL,
    backup=Backup.RESTORED,
)

BACKFILL = Declaration(
    table=traffic_tables.BackfillRow,
    network=InFullName("socket"),
    names={"socket": Name.FULL_SOCKET},
    rights=Rights(
        writes={
            "operate": _ALL,
            "develop": "UPDATE (socket), DELETE",
            "administer": "DELETE",
            "scheduler": _ALL,
        },
    ),
    renaming=ByCode("networks/name_changes.py", "The backfills of two sockets are never merged."),
    deletion=Deletion.PURGED,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    page=10,
)


def _visible_samples(reader: Reader) -> str:
    workers = f"SELECT name FROM {reader.table('worker')} WHERE {reader.has_network()}"
    return (
        f"(kind = 'processor' AND {reader.has_prefix('object', '/')}"
        f" OR kind = 'queue' AND {reader.has_prefix('object')}"
        f" OR kind = 'network' AND {reader.has_network('object')}"
        f" OR kind = 'worker' AND object IN ({workers})"
        " OR kind = 'agent')"
    )


_EXPIRES_SOON = Kept("The rows expire soon.")
SAMPLE = Declaration(
    table=traffic_tables.SampleRow,
    network=Indirect("It is in the name of the object, whose form depends on its kind."),
    rights=Rights(
        rows=if_limited(
            "CASE kind"
            f" WHEN 'queue' THEN split_part(object, '.', 1) LIKE ANY ({NETWORKS})"
            f" WHEN 'processor' THEN split_part(object, '/', 1) LIKE ANY ({NETWORKS})"
            f" WHEN 'network' THEN object LIKE ANY ({NETWORKS})"
            " WHEN 'worker' THEN EXISTS (SELECT 1 FROM worker WHERE worker.name = object)"
            " ELSE TRUE END"
        ),
        writes={"administer": "DELETE", "scheduler": "INSERT, DELETE", "metrics": "SELECT"},
    ),
    scope=_visible_samples,
    renaming=_EXPIRES_SOON,
    deletion=_EXPIRES_SOON,
    retention=Expires("samples"),
    backup=Backup.RESTORED,
    excerpt=Excerpt(newest_by="at"),
)


def _visible_changes(reader: Reader) -> str:
    return f"{reader.has_network()} AND NOT is_of_deleted"


_WRITE_ENTRY = "INSERT, UPDATE (result, shift, undone_by)"
_ENDS_ROLLOUT = (
    "EXISTS (SELECT 1 FROM rollout WHERE rollout.network = journal.network"
    " AND ended_at = journal.at AND rollout.xmin = pg_current_xact_id()::xid)"
)
_NEEDED_BY_UNDO = Kept("`undo` needs the rows.")
JOURNAL = Declaration(
    table=traffic_tables.JournalRow,
    network=InColumn(),
    rights=Rights(
        rows=if_limited(
            f"network LIKE ANY ({NETWORKS}) AND NOT is_of_deleted"
            " OR (network = '' AND who = session_user::text)"
        ),
        writes={
            "send": _WRITE_ENTRY,
            "approve": "INSERT",
            "operate": _WRITE_ENTRY,
            "develop": "INSERT, UPDATE (network, version, result, shift, undone_by)",
            "develop everywhere": "UPDATE (is_of_deleted)",
            "administer": f"{_WRITE_ENTRY}, DELETE",
            "scheduler": "INSERT, DELETE",
        },
        limits={"INSERT": f"NOT (SELECT flowctl_may('scheduler')) OR {_ENDS_ROLLOUT}"},
        author="who",
    ),
    scope=_visible_changes,
    renaming=ByCode("networks/journal.py", "Versions follow those of a deleted network."),
    deletion=_NEEDED_BY_UNDO,
    retention=ByCode("networks/journal.py", "The version that was in effect is kept."),
    backup=Backup.RESTORED,
    excerpt=Excerpt(most=500, newest_by="id"),
)


def _is_own_trash(periods: str) -> str:
    """Return the condition that no deleted network has left a trash; its name is never changed."""
    return (
        f"NOT EXISTS (SELECT 1 FROM {periods} AS deleted"
        " WHERE substr(queue, 1, length(deleted.name) + 1) = deleted.name || '.'"
        " AND at > deleted.since AND at <= deleted.until)"
    )


def _visible_trash(reader: Reader) -> str:
    return f"{reader.has_prefix('origin')} AND {_is_own_trash('deleted_network')}"


TRASH = Declaration(
    table=traffic_tables.TrashRow,
    network=InFullName("origin"),
    names={"origin": Name.QUEUE},
    rights=Rights(
        writes={
            "operate": "INSERT, DELETE",
            "develop": "INSERT, UPDATE (origin), DELETE",
            "administer": "DELETE",
            "scheduler": "DELETE",
        },
        limits={"SELECT": if_limited(_is_own_trash("flowctl_deleted_periods()"))},
        author="who",
    ),
    scope=_visible_trash,
    renaming=ByCode("networks/name_changes.py", "Only the network follows, for the rights."),
    deletion=_NEEDED_BY_UNDO,
    retention=ByCode("networks/journal.py", "A row is deleted after its messages."),
    backup=Backup.RESTORED,
)

# Large values


def _visible_values(reader: Reader) -> str:
    return (
        f"EXISTS (SELECT 1 FROM {reader.table('network')} AS owner"
        f" WHERE {reader.has_network('owner.name')}"
        " AND replace(networks, owner.id, '') <> networks)"
    )


_WHILE_REFERENCED = Kept("A value is kept while any payload refers to it.")
_AFTER_LAST_REFERENCE = ByCode("records/stored_values.py", "Its age begins at its last reference.")
_FROM_ALL_STORES = ByCode("backup/dumps.py", "Values of other stores become ones of the database.")
STORED_VALUE = Declaration(
    table=value_tables.StoredValueRow,
    network=Indirect("`networks` has the IDs of all whose calls made or received the value."),
    # People only add values.
    rights=Rights(
        rows=if_limited(
            "EXISTS (SELECT 1 FROM network WHERE position(network.id IN networks) > 0)"
        ),
        writes={"send": _ALL, "agent": _ALL, "scheduler": _ALL},
        limits={
            "UPDATE": f"NOT is_complete OR {NO_PERSON} OR flowctl_may('administer')",
            "DELETE": "NOT is_complete",
        },
        updated="TRUE",
        callers=Callers(
            privileges=f"SELECT, {_ALL}",
            rows="position('@' || session_user || ' ' IN networks) > 0 OR flowctl_was_returned(id)",
        ),
    ),
    scope=_visible_values,
    renaming=_ONLY_IDS,
    deletion=_WHILE_REFERENCED,
    retention=_AFTER_LAST_REFERENCE,
    backup=_FROM_ALL_STORES,
)

_IS_INCOMPLETE = "EXISTS (SELECT 1 FROM stored_value WHERE id = value_id AND NOT is_complete)"
VALUE_CHUNK = Declaration(
    table=value_tables.ValueChunkRow,
    network=Indirect("It is that of the value."),
    payloads=Payloads(("content",), future_input="content"),
    rights=Rights(
        rows=refers("value_id", "stored_value", "id"),
        writes=dict.fromkeys(("send", "agent", "scheduler"), "INSERT, DELETE"),
        limits={"INSERT": _IS_INCOMPLETE, "DELETE": _IS_INCOMPLETE},
        callers=Callers(privileges="SELECT, INSERT, DELETE"),
    ),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_WHILE_REFERENCED,
    retention=_AFTER_LAST_REFERENCE,
    backup=_FROM_ALL_STORES,
    page=4,
)

VALUE_STORE = Declaration(
    table=value_tables.ValueStoreRow,
    network=NoNetwork(),
    rights=Rights(
        writes={
            "administer everywhere": "INSERT, DELETE",
            "develop everywhere": "UPDATE (credentials)",
        },
        callers=Callers(),
    ),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

SAVED_FOLDER = Declaration(
    table=value_tables.SavedFolderRow,
    network=_BY_FOREIGN_KEY,
    # An agent reads and takes over the copy of another one, whose host it replaces.
    rights=Rights(
        reads="administer",
        writes={"agent": "SELECT, INSERT, UPDATE (agent), DELETE"},
        limits={"INSERT": OF_HOST, "UPDATE": "TRUE", "DELETE": OF_HOST},
        updated=OF_HOST,
    ),
    renaming=Renaming.CASCADES,
    deletion=Deletion.CASCADES,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    page=4,
)

# Retention times and alerts

RETENTION = Declaration(
    table=traffic_tables.RetentionRow,
    network=NoNetwork(),
    rights=Rights(writes={"administer": _ALL, "scheduler": "INSERT, UPDATE"}),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)


def _visible_alerts(reader: Reader) -> str:
    return f"({reader.has_network()} OR {_OF_HOSTS})"


_RESOLVED_BY_SCHEDULER = Kept("The scheduler resolves the alerts of objects that are gone.")
ALERT = Declaration(
    table=traffic_tables.AlertRow,
    network=InColumn(),
    rights=Rights(
        # The alert about a failing channel may name the recipients.
        rows=if_limited(f"network LIKE ANY ({NETWORKS}) OR (network = '' AND kind <> 'adaptor')"),
        writes={"scheduler": "INSERT, DELETE"},
    ),
    scope=_visible_alerts,
    renaming=_RESOLVED_BY_SCHEDULER,
    deletion=_RESOLVED_BY_SCHEDULER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

ALERT_CHANNEL = Declaration(
    table=traffic_tables.AlertChannelRow,
    network=NoNetwork(),
    # The address of a channel names recipients and networks.
    rights=Rights(
        rows=_IS_UNLIMITED,
        writes={"administer everywhere": "INSERT, UPDATE (key_id, encrypted), DELETE"},
    ),
    scope=_no_rows,
    renaming=Kept("A channel that is a socket follows the history of names."),
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

RULEBOOK = Declaration(
    table=traffic_tables.RulebookRow,
    network=NoNetwork(),
    rights=Rights(writes={"administer": "INSERT, DELETE"}),
    renaming=_OF_CLUSTER,
    deletion=_OF_CLUSTER,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
    excerpt=Excerpt(),
)

# Requests to daemons

_REQUESTS_OWN_NETWORK = in_networks(
    "(body::json ->> CASE kind WHEN 'edited_code' THEN 'code_of' ELSE 'network' END)"
)
"""Agents respond with the logs of this network, or whether its code was edited."""
_MAY_SEE_REQUEST = (
    "kind <> 'queue' OR requester = session_user::text OR (SELECT flowctl_may('scheduler'))"
)
"""Schedulers respond with the messages of queues, which only the requesting account sees."""
DAEMON_REQUEST = Declaration(
    table=traffic_tables.DaemonRequestRow,
    network=Indirect("It is in the JSON of the body."),
    rights=Rights(
        rows=f"({_REQUESTS_OWN_NETWORK}) AND ({_MAY_SEE_REQUEST})",
        writes={
            "read": "INSERT (id, kind, body, requester, expires_at), UPDATE (expires_at), DELETE",
            "scheduler": "UPDATE (is_accepted)",
        },
        limits={"INSERT": f"kind <> 'channel_test' OR flowctl_may('operate') AND {_IS_UNLIMITED}"},
    ),
    scope=Unfiltered("A request is read by the ID that its sender has given it."),
    renaming=_EXPIRES_SOON,
    deletion=_EXPIRES_SOON,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

_RESPONDER_REPORTS = reports("COALESCE(body::json ->> 'agent', '')")
DAEMON_RESPONSE = Declaration(
    table=traffic_tables.DaemonResponseRow,
    network=Indirect("It is that of the request."),
    rights=Rights(
        rows="EXISTS (SELECT 1 FROM daemon_request AS request WHERE request.id = request_id)",
        writes={"read": "DELETE", "agent": "INSERT", "scheduler": "INSERT"},
        limits={"INSERT": f"{HOSTS} IS NULL OR {_RESPONDER_REPORTS}"},
    ),
    scope=_READ_BY_ID,
    renaming=_ONLY_IDS,
    deletion=_EXPIRES_SOON,
    retention=_HAS_NO_AGE,
    backup=Backup.RESTORED,
)

TABLES: dict[str, Declaration] = {
    value.name: value for value in tuple(globals().values()) if isinstance(value, Declaration)
}
"""All declarations above by the name of their table, in their order."""


@cache
def with_fate(fate: Renaming | Deletion | Retention | Expires | Backup) -> tuple[Declaration, ...]:
    """Return the tables that have a fate which needs no code, in their order."""
    return tuple(
        declared
        for declared in TABLES.values()
        if fate in (declared.renaming, declared.deletion, declared.retention, declared.backup)
    )


def following_columns(kind: Name) -> list[Any]:
    """Return the columns with this kind of name in the tables that declare `Renaming.FOLLOWS`."""
    return [
        declared.column(column)
        for declared in with_fate(Renaming.FOLLOWS)
        for column, name in declared.names.items()
        if name is kind
    ]
