"""Running, waiting and delayed calls, in the form in which Celery's workers list their requests."""

import logging
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from flowctl.base import decoding
from flowctl.errors import Denied
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.hidden_inputs import USUAL_STAND_IN, shown_input
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import Value
from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cuts import ALL
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.portable.celery.messages import CELERY, REST, unpack_arguments
from flowctl.portable.celery.names import task_id_of
from flowctl.portable.formats.references import ids_in
from flowctl.services.control import Control
lazy from flowctl.services.queues import celery_queues

_MOST_DELAYED = 10_000
"""The delayed calls of each task that are listed."""
_PREFETCH = 4
"""The tasks that Celery's worker reserves for each unit of concurrency, by default."""
_ETA_PRIORITY = 6
"""That of each delayed task in the timer of Celery's worker."""
Request = dict[str, Any]


class Node(NamedTuple):
    """One worker, as Celery sees it, and the command that it answers."""

    control: Control
    name: str
    deployment: Deployment
    arguments: Mapping[str, Any]
    addressed: Mapping[str, Deployment]
    """All workers that reply."""


def active(node: Node) -> list[Request]:
    """Return the calls that are recorded as running, as they are after a second."""
    network = node.deployment.network
    processor = node.deployment.processor
    running = CallFilter(
        network=network, processor=processor, status=(CallStatus.RUNNING,), limit=ALL
    )
    records = node.control.store.traffic.calls
    calls = [call for call in records.page(running)[0] if call.agent == node.deployment.agent]

    inputs: Mapping[str, Value | None] = {}
    with suppress(Denied):  # an account with hidden payloads
        inputs = records.inputs([call.id for call in calls]) if calls else {}

    sockets = {s.name: s for s in node.control.store.flows.sockets(network, processor)}
    return [
        _request(node, call.id, sockets.get(call.socket), inputs.get(call.id))
        | {"time_start": call.started_at and call.started_at.timestamp()}
        for call in calls
    ]


def reserved(node: Node) -> list[Request]:
    """Return the calls that run next; no worker holds them, so the first of a processor has all."""
    processor = node.deployment.processor
    siblings = {name: d for name, d in node.addressed.items() if d.processor == processor}
    if node.name != next(iter(siblings)):
        return []
    most = _PREFETCH * max(1, sum(deployment.concurrency for deployment in siblings.values()))
    try:
        waiting = celery_queues.waiting(node.control, node.deployment.network, processor, most)
    except Denied as error:
        logging.getLogger("flowctl").warning("reserved tasks are not listed: %s", error.message)
        return []
    return [_request(node, message.id, socket, message) for socket, message in waiting]


def scheduled(node: Node) -> list[dict[str, object]]:
    """Return the delayed calls; no worker holds them, so the first one reports all."""
    if node.name != next(iter(node.addressed)):
        return []

    delayed, cuts = celery_queues.delayed(node.control, node.deployment.network, _MOST_DELAYED)
    for cut in cuts:
        logging.getLogger("flowctl").warning("scheduled: %s", cut.note)
    return [_delayed_request(node, socket, message) for socket, message in delayed]


def _delayed_request(node: Node, socket: Socket, message: Message) -> dict[str, object]:
    due = message.delayed_until and message.delayed_until.isoformat()
    eta = _unpacked(message)[2].get("eta", due)
    request = _request(node, message.id, socket, message)
    return {"eta": eta, "priority": _ETA_PRIORITY, "request": request}


def _request(node: Node, call_id: str, socket: Socket | None, value: Value | None) -> Request:
    """Return a call that has not started; `value` is its input, unless that is unknown."""
    args, kwargs, entry = _unpacked(value)
    task = entry.get("task") or (socket.spec.task if socket else "")
    queue = (socket and socket.spec.celery_queue) or node.deployment.processor

    is_hidden = socket is None or socket.spec.hide_input
    if socket and value:
        is_hidden |= shown_input(value, hide_input=False, parameters=socket.parameters) is not value
    if is_hidden or args is None:
        args = kwargs = USUAL_STAND_IN
    elif node.arguments.get("safe") or "body" in entry:  # only executors decode other formats
        args = entry.get("argsrepr") or repr(tuple(args))
        kwargs = entry.get("kwargsrepr") or repr(kwargs)

    delivery = {"exchange": "", "routing_key": queue, "priority": None, "redelivered": False}
    return {
        "id": entry.get("id") or task_id_of(call_id),
        "name": entry.get("shadow") or task,
        "type": task,
        "args": args,
        "kwargs": kwargs,
        "hostname": node.name,
        "time_start": None,
        "acknowledged": False,
        "delivery_info": delivery | entry.get("delivery", {}),
        "worker_pid": None,
    }


def _unpacked(value: Value | None) -> tuple[Any, Any, dict[str, Any]]:
    """Return the arguments and the entry `$celery` of any input; None for unknown or large ones."""
    if value is not None and not ids_in(value.body):
        with suppress(ValueError, TypeError, KeyError):
            packed = decoding.json_value(value.body)
            if not isinstance(packed, dict):
                packed = {REST: [packed], CELERY: {}}
            return unpack_arguments(packed)
    return None, None, {}
