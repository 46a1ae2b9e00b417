"""Answers the commands of Celery's `app.control` from the state of the cluster.

Both senders and tasks use it.

Each deployment of a live agent is one of Celery's workers, named `PROCESSOR@HOST`; also an idle one
without a process. Beat does not count as a worker, so it does not answer `ping`.
"""

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any

from flowctl.errors import Refused
from flowctl.model.addresses import name_in_prefix, queue_prefix
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.ids import CallId
from flowctl.model.states import AgentStatus, DeploymentStatus
from flowctl.portable.celery.entries import sends_id
from flowctl.portable.celery.names import BEAT_PROCESSOR, OTHER_TASKS, call_id_of, own_call_id
from flowctl.portable.celery.support import UNKNOWN, effect_of
from flowctl.portable.celery.support_worker import COMMANDS, Refusal
from flowctl.services.calls import celery_requests
from flowctl.services.calls.celery_requests import Node
from flowctl.services.control import Control
lazy from flowctl.planning import socket_state
lazy from flowctl.services.calls import celery_commands
lazy from flowctl.services.queues import celery_queues, queues

_SILENCE = timedelta(seconds=30)
"""Without a scheduler, the status of an agent that has died does not change."""
_ALIASES = {
    "dump_active": "active",
    "dump_reserved": "reserved",
    "dump_schedule": "scheduled",
    "dump_tasks": "registered",
}
_USUAL_NAME = "celery"
"""What precedes the host in the name of a worker that `celery worker` has not given another."""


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
    method = _ALIASES.get(command["method"], str(command["method"]))
    effect = effect_of(method, COMMANDS)
    if isinstance(effect, Refusal):
        raise Refused(f'flowctl\'s workers have no command "{method}"; {effect}')
    if effect == UNKNOWN:
        return _pass_on(control, network, command)

    arguments = dict(command.get("arguments") or {})
    if method in ("revoke", "terminate"):
        interrupts = method == "terminate" or bool(arguments.get("terminate"))
        for task_id in _as_list(arguments["task_id"]):
            for call_id in _open_calls(control, network, str(task_id)):
                revoke(call_id, interrupts)

    # Celery adds a ticket to a command whose sender waits for replies.
    if not command.get("ticket"):
        return {}

    workers = _addressed(control, network, command)
    return {
        name: _REPLIES[method](Node(control, name, deployment, arguments, workers))
        for name, deployment in workers.items()
    }


def _pass_on(control: Control, network: str, command: Mapping[str, Any]) -> dict[str, object]:
    """Post a command of the application if it has its message, and return the replies so far.

    That of a worker which has not replied is None.
    """
    workers = _addressed(control, network, command)
    ticket = command.get("ticket") or ""

    # First, so that no command runs for a sender that may not read its replies.
    replies = {
        name: celery_commands.read_reply(control, network, deployment.name, ticket)
        for name, deployment in workers.items()
        if ticket
    }

    if "message" in command:
        if not celery_commands.is_registered(control, network, command["method"]):
            raise Refused(
                f'no worker of network {network} has the command "{command["method"]}"; '
                "register it in a module that the application imports, and apply again"
            )
        for deployment in workers.values():
            celery_commands.post(control, network, deployment.name, command["message"], ticket)

    return replies


def _addressed(control: Control, network: str, command: Mapping[str, Any]) -> dict[str, Deployment]:
    """Return the workers in the destination of a command.

    Probes address `celery@HOST`. If no processor with that name has a fixed concurrency, and none
    runs on the host, another worker of the host answers.
    """
    workers = _serving(control, network)
    names = command.get("destination")
    if not names:
        return workers

    addressed = {name: deployment for name, deployment in workers.items() if name in names}
    processors = control.store.flows.processors(network)
    scaled = {processor.name for processor in processors if processor.spec.scale}
    fixed = {processor.name for processor in processors if processor.spec.concurrency} - scaled

    if _USUAL_NAME not in fixed:
        for name, deployment in sorted(
            workers.items(), key=lambda item: item[1].processor in scaled
        ):
            alias = f"{_USUAL_NAME}@{name.partition('@')[2]}"
            if alias in names:
                addressed.setdefault(alias, deployment)

    return addressed


def purge(control: Control, network: str, queue: str) -> int:
    """Move the tasks that wait in one of Celery's queues to the trash; return their number."""
    sockets = celery_queues.sockets_of(control, network, queue)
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
    } - {BEAT_PROCESSOR}

    by_name: dict[str, Deployment] = {}
    for deployment in fleet.deployments(network):
        is_running = deployment.status in (DeploymentStatus.RUNNING, DeploymentStatus.UPDATING)
        if is_running and deployment.agent in live and deployment.processor in celery_processors:
            name = f"{deployment.processor}@{live[deployment.agent]}"
            by_name[f"{name}.{deployment.agent}" if name in by_name else name] = deployment
    return by_name


def _registered(node: Node) -> list[str]:
    sockets = node.control.store.flows.sockets(node.deployment.network)
    return sorted({socket.spec.task for socket in sockets} - {OTHER_TASKS})


def _queues(node: Node) -> list[dict[str, str]]:
    """Return the queues of a worker, and those whose processors scale up when a task arrives."""
    names = [
        name
        for processor in node.control.store.flows.processors(node.deployment.network)
        if processor.name == node.deployment.processor
        or (processor.spec.scale and socket_state.should_run(processor))
        for name in celery_queues.names_in(node.control, processor)
    ]
    return [{"name": name, "routing_key": name} for name in names]


def _stats(node: Node) -> dict[str, object]:
    """Return the concurrency, and the pid and age of the worker; an idle deployment has none."""
    deployment = node.deployment
    workers = node.control.store.fleet.workers(deployment.network)
    worker = next((worker for worker in workers if worker.deployment == deployment.name), None)
    age = node.control.clock.now() - (worker or deployment).created_at
    return {
        "pid": worker.pid if worker else None,
        "uptime": round(age.total_seconds()),
        "pool": {"max-concurrency": deployment.concurrency},
    }


def _revoked(node: Node) -> dict[str, str]:
    return {"ok": f"tasks {set(_as_list(node.arguments['task_id']))} flagged as revoked"}


def _query(node: Node) -> dict[str, object]:
    """Return the running and the reserved calls among the requested tasks, by task ID."""
    missing = {call_id_of(id_): id_ for id_ in _as_list(node.arguments["ids"])}
    replies: dict[str, object] = {}
    for state in ("active", "reserved"):
        if not missing:
            break
        for request in _LISTS[state](node):
            if task_id := missing.pop(call_id_of(request["id"]), None):
                replies[task_id] = [state, request]
    return replies


_LISTS = {"active": celery_requests.active, "reserved": celery_requests.reserved}
_REPLIES: dict[str, Callable[[Node], object]] = {
    "ping": lambda _: {"ok": "pong"},
    "revoke": _revoked,
    "terminate": _revoked,
    "stats": _stats,
    **_LISTS,
    "scheduled": celery_requests.scheduled,
    "registered": _registered,
    "active_queues": _queues,
    "query_task": _query,
}
