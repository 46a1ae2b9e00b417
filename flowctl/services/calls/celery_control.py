"""Answers the commands of Celery's `app.control` from the state of the cluster.

Both senders and tasks use it.

Each deployment of a live agent is one of Celery's workers, named `PROCESSOR@HOST`; also an idle one
without a process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import timedelta
from fnmatch import fnmatch
from typing import Any, NamedTuple

from flowctl.errors import Refused
from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.ids import CallId
from flowctl.model.states import AgentStatus, CallStatus, DeploymentStatus
from flowctl.planning import socket_state
from flowctl.portable.celery.entries import sends_id
from flowctl.portable.celery.names import OTHER_TASKS, call_id_of, name_of, own_call_id, task_id_of
from flowctl.services.control import Control
from flowctl.services.queues import queues

_SILENCE = timedelta(seconds=30)
"""Without a scheduler, the status of an agent that has died does not change."""
_MOST_ACTIVE = 10_000
_INSTEAD = {
    "revoke_by_stamped_headers": "revoke the tasks by their IDs, or use `flowctl cancel --run`",
    "scheduled": "`flowctl ls queues` counts the delayed calls",
    "reserved": "`flowctl ls queues` counts the calls that workers hold",
    "rate_limit": "set `rate` of the socket in a recipe",
    **dict.fromkeys(("pool_grow", "pool_shrink", "autoscale"), "use `flowctl scale`"),
    **dict.fromkeys(("cancel_consumer", "add_consumer"), "use `flowctl pause` and `resume`"),
    **dict.fromkeys(("shutdown", "pool_restart"), "use `flowctl stop` or `restart`"),
}


class _Node(NamedTuple):
    """One worker, as Celery sees it."""

    control: Control
    name: str
    deployment: Deployment
    arguments: Mapping[str, Any]


def answer(
    control: Control,
    network: str,
    command: Mapping[str, Any],
    revoke: Callable[[CallId, bool], object],
) -> dict[str, object]:
    """Carry out a command, and return the replies by worker.

    `revoke` gets a call, and whether to interrupt it.

    Raises:
        Refused: flowctl has no such command.
    """
    method = str(command["method"])
    arguments = dict(command.get("arguments") or {})
    if method == "revoke":
        for task_id in _as_list(arguments["task_id"]):
            for call_id in _open_calls(control, network, str(task_id)):
                revoke(call_id, bool(arguments.get("terminate")))
    elif method not in _REPLIES:
        instead = _INSTEAD.get(method, "see `flowctl status`")
        raise Refused(f'flowctl\'s workers have no command "{method}"; {instead}')
    # Celery adds a ticket to a command whose sender waits for replies.
    if not command.get("ticket"):
        return {}
    names = command.get("destination")
    pattern = command.get("pattern") or "*"
    return {
        name: _REPLIES[method](_Node(control, name, deployment, arguments))
        for name, deployment in _serving(control, network).items()
        if (not names or name in names) and fnmatch(name, pattern)
    }


def purge(control: Control, network: str, queue: str) -> int:
    """Move the tasks that wait in one of Celery's queues to the trash; return their number."""
    sockets = control.store.flows.sockets(network, name_of(queue))
    return sum(queues.purge(control, socket.queue) for socket in sockets)


def _open_calls(control: Control, network: str, task_id: str) -> list[CallId]:
    """Return the calls that a task has or may get, except those that have ended."""
    traffic = control.store.traffic
    former = control.store.renaming.history().former([queue_prefix(network)])
    names = [network, *(name_in_prefix(name) for name in former)]
    ids = {own_call_id(name, task_id) for name in names}
    # One task ID may be sent several times; the entry `sent-ID/CALL` names each of its calls.
    sends = [
        send for call_id in ids for send in traffic.entries.members(network, sends_id(call_id))
    ]
    ids |= {send.id.partition("/")[2] for send in sends}
    ended = {call.id for call in traffic.calls.ended_calls(list(ids))}
    return [CallId(id_) for id_ in sorted(ids - ended)]


def _as_list(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple | set) else [value]


def _serving(control: Control, network: str) -> dict[str, Deployment]:
    """Return the running deployments of Celery's processors by their name as a Celery worker."""
    fleet = control.store.fleet
    since = control.clock.now() - _SILENCE
    hosts = {node.name: node.hostname for node in fleet.nodes()}
    live = {
        agent.name: hosts.get(agent.node, agent.name)
        for agent in fleet.agents()
        if agent.status in (AgentStatus.RUNNING, AgentStatus.DRAINING)
        and agent.heartbeat_at > since
    }
    celery_processors = {
        p.name for p in control.store.flows.processors(network) if p.spec.source.celery
    }
    by_name: dict[str, Deployment] = {}
    for deployment in fleet.deployments(network):
        is_running = deployment.status in (DeploymentStatus.RUNNING, DeploymentStatus.UPDATING)
        if is_running and deployment.agent in live and deployment.processor in celery_processors:
            name = f"{deployment.processor}@{live[deployment.agent]}"
            by_name[f"{name}.{deployment.agent}" if name in by_name else name] = deployment
    return by_name


def _registered(node: _Node) -> list[str]:
    sockets = node.control.store.flows.sockets(node.deployment.network)
    return sorted({socket.spec.task for socket in sockets} - {OTHER_TASKS})


def _queues(node: _Node) -> list[dict[str, str]]:
    """Return the queue of a worker, and those whose processors scale up when a task arrives."""
    names = [
        processor.name
        for processor in node.control.store.flows.processors(node.deployment.network)
        if processor.name == node.deployment.processor
        or (processor.spec.scale and socket_state.should_run(processor))
    ]
    return [{"name": name, "routing_key": name} for name in names]


def _active(node: _Node) -> list[dict[str, object]]:
    """Return the calls that are recorded as running, as they are after a second."""
    network = node.deployment.network
    processor = node.deployment.processor
    running = CallFilter(
        network=network, processor=processor, status=(CallStatus.RUNNING,), limit=_MOST_ACTIVE
    )
    calls = node.control.store.traffic.calls.page(running)[0]
    tasks = {
        socket.name: socket.spec.task
        for socket in node.control.store.flows.sockets(network, processor)
    }
    on_agent = [call for call in calls if call.agent == node.deployment.agent]
    return [_request(call, tasks.get(call.socket, ""), node.name) for call in on_agent]


def _request(call: Call, task: str, hostname: str) -> dict[str, object]:
    """Return a running call in the form in which Celery reports a request."""
    started = call.started_at.timestamp() if call.started_at else None
    identity = {"id": task_id_of(call.id), "name": task, "type": task, "hostname": hostname}
    return {**identity, "time_start": started, "acknowledged": False}


def _query(node: _Node) -> dict[str, object]:
    """Return the running calls among the requested tasks, by task ID."""
    ids = {task_id_of(call_id_of(id_)): id_ for id_ in _as_list(node.arguments["ids"])}
    return {
        ids[str(request["id"])]: ["active", request]
        for request in _active(node)
        if request["id"] in ids
    }


_REPLIES: dict[str, Callable[[_Node], object]] = {
    "ping": lambda _: {"ok": "pong"},
    "revoke": lambda _: {"ok": "tasks flagged as revoked"},
    "stats": lambda node: {"pool": {"max-concurrency": node.deployment.concurrency}},
    "registered": _registered,
    "active_queues": _queues,
    "active": _active,
    "query_task": _query,
}
