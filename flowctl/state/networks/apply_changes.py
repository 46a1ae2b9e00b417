"""Applies the difference between two recipes, change by change, in one transaction.

`spec.original` marks the copies of processors of other networks (`embedded_networks.py`). A higher
`generation` makes agents replace the executors of a processor. The deployments that the recipe
declares are `pinned`.
"""

from collections.abc import Callable, Sequence
from typing import Any, cast

from msgspec import structs

from flowctl.errors import Conflict
from flowctl.model.addresses import (
    has_network,
    named_queue,
    queue_prefix,
    socket_queue,
)
from flowctl.model.networks.comments import Comment
from flowctl.model.networks.flow import (
    AgentSpec,
    DeploymentSpec,
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
)
from flowctl.model.networks.naming import plug_queue
from flowctl.model.states import DeploymentStatus, Desired, ProcessorStatus
from flowctl.model.synonyms import current_of
from flowctl.planning.desired_concurrency import is_serial
from flowctl.recipe.changes.diff import Change
from flowctl.recipe.changes.kept_pauses import Requests
from flowctl.state.db.database import Database
from flowctl.state.db.rows import (
    delete,
    exactly,
    identity,
    insert,
    record,
    select,
    update,
    write_stamp,
)
from flowctl.state.db.tables import (
    AgentSpecRow,
    DeploymentRow,
    NetworkRow,
    PlugRow,
    ProcessorRow,
    SocketRow,
)
from flowctl.state.db.traffic_tables import JournalRow
from flowctl.state.networks import network_pauses
from flowctl.state.networks.locks import remove_lock
from flowctl.state.networks.project_files import ProjectFiles
from flowctl.state.networks.queue_traits import keep_hidden
from flowctl.state.networks.removal import end_waits, reopen_waits, retire
lazy from flowctl.state.networks import agent_requests, name_changes

_PAST = {"add": "added", "update": "updated", "remove": "removed"}
_SCALING = frozenset({"cpus", "scale", "enabled"})
"""Fields of a processor that only decide how many calls run."""


def carry_out(database: Database, network: str, change: Change, held: Requests) -> None:
    """Apply one change and write its event; `held` are the processors that must not start."""
    if change.kind == "processor":
        _processor(database, network, change, held.get(change.name, Desired.RUNNING))
    else:
        _WRITERS[change.kind](database, network, change)

    fields = [current_of(change.kind, field) for field in change.fields]
    if change.edited:
        fields.append("code")
    note = ", ".join(fields)
    record(database, change.kind, change.name, _PAST[change.action], note, network)


def _network(database: Database, network: str, change: Change) -> None:
    spec = cast("NetworkSpec", change.after)
    if change.action == "add":
        row = identity(database) | {
            "name": network,
            "revision": 0,
            "strategy": spec.strategy,
            "recipe": "",
            "description": spec.description,
            "comments": (),
            "pages": spec.pages,
        }
        insert(database, NetworkRow, [row])
        name_changes.take(database, queue_prefix(network))
    else:
        values = {"strategy": spec.strategy, "description": spec.description, "pages": spec.pages}
        update(database, NetworkRow, [NetworkRow.name == network], **values)


def write_comments(database: Database, network: str, comments: Sequence[Comment]) -> set[str]:
    """Replace the comments of a recipe, and return the paths of those that differ."""
    where = NetworkRow.name == network
    rows = select(database, [NetworkRow.comments], where)
    old = _by_path(rows[0][0] if rows else ())
    new = _by_path(comments)
    paths = {path for path in old.keys() | new.keys() if old.get(path) != new.get(path)}
    if paths:
        update(database, NetworkRow, [where], comments=comments)
    return paths


def _by_path(comments: Sequence[Comment]) -> dict[str, list[Comment]]:
    grouped: dict[str, list[Comment]] = {}
    for comment in comments:
        grouped.setdefault(comment.path, []).append(comment)
    return grouped


def _processor(database: Database, network: str, change: Change, first: Desired) -> None:
    # Only for a new source: an operator, who scales, may not read uploads.
    is_new_source = change.action == "add" or "source" in change.fields
    if is_new_source and (snapshot := cast("ProcessorSpec", change.after).source.snapshot):
        ProjectFiles(database).provide(network, snapshot)

    if change.action == "add":
        _add_processor(database, network, cast("ProcessorSpec", change.after), first)
    elif change.action == "update":
        _update_processor(database, network, change, first)
    else:
        _delete(database, ProcessorRow, network, change.name)
        remove_lock(database, network, change.name)


def _add_processor(database: Database, network: str, spec: ProcessorSpec, first: Desired) -> None:
    row = identity(database) | {
        "network": network,
        "name": spec.name,
        "spec": structs.replace(spec, sockets=()),
        "generation": 1,
        "restarts": 0,
        "network_version": new_version(database, network, spec),
        "requested_status": _first_request(database, network, spec, first),
        "status": ProcessorStatus.READY if spec.enabled else ProcessorStatus.STOPPED,
        "error": "",
        "deployed_concurrency": 0,
        "running_concurrency": 0,
        "closed": False,
    }
    insert(database, ProcessorRow, [row])


def last_version(database: Database, network: str) -> int:
    """Return the number of the newest version of a network; 0 if it has none."""
    order = (JournalRow.version.desc(),)
    inside = JournalRow.network == network
    rows = select(database, [JournalRow.version], inside, order=order, limit=1)
    return int(rows[0][0]) if rows else 0


def new_version(database: Database, network: str, spec: ProcessorSpec) -> int:
    """Return the `network_version` of a processor that this transaction changes.

    It is the number that the entry in the journal will get. No recipe contains copies, so they make
    no versions.
    """
    if spec.original is None:
        return last_version(database, network) + 1
    original = exactly(ProcessorRow, network=spec.original.network, name=spec.original.name)
    rows = select(database.unlimited, [ProcessorRow.network_version], *original)
    return int(rows[0][0]) if rows else 0


def _first_request(
    database: Database, network: str, spec: ProcessorSpec, first: Desired
) -> Desired:
    """Return the requested status of a new processor; a copy is paused or stopped with its user."""
    if not spec.enabled:
        return Desired.STOPPED
    if spec.original is None or first is not Desired.RUNNING:
        return first
    user = exactly(ProcessorRow, network=network, name=spec.original.user)
    rows = select(database, [ProcessorRow.requested_status], *user)
    return Desired(rows[0][0]) if rows else Desired.RUNNING


def _update_processor(database: Database, network: str, change: Change, first: Desired) -> None:
    spec = cast("ProcessorSpec", change.after)
    values: dict[str, Any] = {"spec": structs.replace(spec, sockets=())}
    if change.restarts:
        values["generation"] = ProcessorRow.generation + 1
    if change.edited or not _SCALING.issuperset(change.fields):
        values["network_version"] = new_version(database, network, spec)

    update(
        database,
        ProcessorRow,
        exactly(ProcessorRow, network=network, name=spec.name),
        **values,
        **write_stamp(database),
    )

    if "enabled" in change.fields:
        desired = first if spec.enabled else Desired.STOPPED
        request_processor(database, network, spec.name, desired)


def request_processor(database: Database, network: str, name: str, desired: Desired) -> None:
    """Write the requested status of a processor and of all its deployments.

    If it stands for a network, its copies with the same requested status follow.
    """
    if desired in (Desired.PAUSED, Desired.STOPPED):
        network_pauses.forget_ended(database, network)

    for copy in _copies_with_same_status(database, network, name):
        request_processor(database, network, copy, desired)

    update(
        database,
        ProcessorRow,
        exactly(ProcessorRow, network=network, name=name),
        requested_status=desired,
        **write_stamp(database),
    )

    deployments = exactly(DeploymentRow, network=network, processor=name)
    if desired is Desired.REMOVED:
        retire(database, *deployments)
    else:
        kept = [*deployments, DeploymentRow.requested_status != Desired.REMOVED]
        if desired is Desired.RUNNING:
            kept.append(DeploymentRow.name.not_in(_standbys(database, network, name)))
        update(database, DeploymentRow, kept, requested_status=desired, **write_stamp(database))


def _standbys(database: Database, network: str, name: str) -> list[str]:
    """Return the paused deployments that the scheduler resumes when their predecessor has ended."""
    specs = select(
        database, [ProcessorRow.spec], *exactly(ProcessorRow, network=network, name=name)
    )
    if not specs or not is_serial(specs[0][0]):
        return []
    fields = [DeploymentRow.created_at, DeploymentRow.name, DeploymentRow.requested_status]
    of_processor = exactly(DeploymentRow, network=network, processor=name)
    successors = sorted(select(database, fields, *of_processor))[1:]
    return [deployment for _, deployment, status in successors if status is Desired.PAUSED]


def _copies_with_same_status(database: Database, network: str, user: str) -> list[str]:
    """Return the copies that a processor stands for, if their requested status is the same."""
    fields = (ProcessorRow.name, ProcessorRow.spec, ProcessorRow.requested_status)
    users = select(database, fields[1:], *exactly(ProcessorRow, network=network, name=user))
    if not users:
        return []

    user_spec, user_status = users[0]
    if not user_spec.network:
        return []

    # The text also occurs in other keys, such as labels.
    is_likely = ProcessorRow.spec.cast("TEXT").contains(f'"user":"{user}"')
    return [
        name
        for name, spec, status in select(
            database, fields, *exactly(ProcessorRow, network=network), is_likely
        )
        if spec.original and spec.original.user == user and status is user_status
    ]


def _socket(database: Database, network: str, change: Change) -> None:
    processor = change.owner
    if change.action == "remove":
        end_waits(database, named_queue(network, change.name))
        keep_hidden(database, *exactly(SocketRow, network=network, name=change.name))
        _delete(database, SocketRow, network, change.name)
        return

    spec = cast("SocketSpec", change.after)
    queue = socket_queue(network, processor, spec.name)
    values: dict[str, Any] = {
        "processor": processor,
        "task": spec.task,
        "spec": spec,
        "queue": queue,
    }
    if change.action == "add":
        values["key_scope"] = name_changes.take(database, queue)
    before = cast("SocketSpec | None", change.before)
    if not (before and spec.schedule and spec.schedule.has_times_of(before.schedule)):
        values["timed_at"] = database.clock.now()

    _write(database, SocketRow, network, change, values)
    if change.action == "add":
        reopen_waits(database, queue)


def _plug(database: Database, network: str, change: Change) -> None:
    if change.action == "remove":
        _delete(database, PlugRow, network, change.name)
        return
    spec = cast("PlugSpec", change.after)
    queue = plug_queue(network, spec)
    # The columns have only ends in this network; see `network_links`.
    local_ends = [end for end in (spec.source, spec.target) if not has_network(end)]
    values = {"source": local_ends[0], "target": local_ends[-1], "spec": spec, "queue": queue}
    _write(database, PlugRow, network, change, values)


def _agent(database: Database, network: str, change: Change) -> None:
    where = exactly(AgentSpecRow, network=network, name=change.name)
    delete(database, AgentSpecRow, *where)
    if change.after is not None:
        row = {"network": network, "name": change.name, "spec": change.after}
        insert(database, AgentSpecRow, [row])
    spec = cast("AgentSpec", change.after)
    # An agent that is drained or stopped stays so when a recipe begins to list it.
    if (change.action == "add" and not spec.enabled) or "enabled" in change.fields:
        desired = Desired.RUNNING if spec.enabled else Desired.PAUSED
        agent_requests.request(database, spec.name, desired)


def _deployment(database: Database, network: str, change: Change) -> None:
    if change.action == "remove":
        retire(database, *exactly(DeploymentRow, network=network, name=change.name))
        return
    spec = cast("DeploymentSpec", change.after)
    where = exactly(DeploymentRow, network=network, name=spec.name)
    row = deployment_row(database, network, spec, pinned=True)
    values: dict[str, Any] = {"agent": spec.agent, "concurrency": spec.concurrency, "pinned": True}
    if change.action == "add":  # its removal was requested and is not complete
        values["requested_status"] = row["requested_status"]
    if "agent" in change.fields or "processor" in change.fields:
        delete(database, DeploymentRow, *where)
    elif update(database, DeploymentRow, where, **values, **write_stamp(database)):
        return
    insert(database, DeploymentRow, [row])


def deployment_row(
    database: Database, network: str, spec: DeploymentSpec, *, pinned: bool
) -> dict[str, Any]:
    """Return the columns of a new deployment; its requested status is that of its processor."""
    owner = exactly(ProcessorRow, network=network, name=spec.processor)
    rows = select(database, [ProcessorRow.requested_status], *owner)
    if not rows:
        raise Conflict(f'processor "{spec.processor}" was deleted')

    return identity(database) | {
        "network": network,
        "name": spec.name,
        "processor": spec.processor,
        "agent": spec.agent,
        "concurrency": spec.concurrency,
        "requested_status": rows[0][0],
        "status": DeploymentStatus.PENDING,
        "reason": "",
        "pinned": pinned,
    }


def _write(
    database: Database, table: Any, network: str, change: Change, values: dict[str, Any]
) -> None:
    if change.action == "update":
        where = exactly(table, network=network, name=change.name)
        update(database, table, where, **values, **write_stamp(database))
    else:
        named = {"network": network, "name": change.name}
        insert(database, table, [identity(database) | named | values])


def _delete(database: Database, table: Any, network: str, name: str) -> None:
    delete(database, table, *exactly(table, network=network, name=name))


_WRITERS: dict[str, Callable[[Database, str, Change], None]] = {
    "network": _network,
    "socket": _socket,
    "plug": _plug,
    "agent": _agent,
    "deployment": _deployment,
}
