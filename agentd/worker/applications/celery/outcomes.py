"""What a commit needs for Celery's result backend: entries, and calls that follow a task. Pure.

The worker itself sends two tasks: `CHORD_TASK` when a chord is complete, and `FAILURE_TASK` when a
call has ended without Celery, as by a crash, so that its errbacks still run.
"""

from functools import partial

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Send, sent_calls
from flowctl.model.addresses import socket_name
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.hidden_inputs import USUAL_STAND_IN
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import HIDDEN
from flowctl.model.states import TERMINAL
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK
from flowctl.portable.celery.hidden_arguments import STAND_IN
from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.names import OTHER_TASKS
from flowctl.portable.celery.own_tasks import is_own_task

_MOST_ATTEMPTS = 10


def must_run_again(call: ActiveCall, outcome: CallEnd) -> bool:
    """Return whether the executor of a call that a worker sent has died.

    A chord must not be left unfinished.
    """
    was_killed = outcome.failure is not None and outcome.failure.type == "killed"
    message = call.message
    return was_killed and is_own_task(message.body) and message.attempt < _MOST_ATTEMPTS


def add_entries(item: ActiveCall, finished: Finished, outcome: CallEnd | None) -> None:
    """Add what Celery has stored.

    If the call has failed without Celery, add the call that lets it react.
    """
    route = item.route
    call = finished.call
    socket = socket_name(route.processor.name, OTHER_TASKS)
    has_ended = call.status in TERMINAL
    send = partial(_own_call, item, call, socket) if socket in route.queues else None
    if outcome and outcome.failure is outcome.reported_failure:
        if has_ended or outcome.retry:  # else the recipe retries what Celery regards as the end
            finished.entries = outcome.entries
            finished.chord_call = send and (lambda chord: send(CHORD_TASK, {"chord": chord}))
    elif has_ended and send and (arguments := _failure_arguments(item, call)):
        record, outgoing = send(FAILURE_TASK, arguments)
        finished.sent += (record,)
        finished.outgoing += (outgoing,)
        finished.call = msgspec.structs.replace(call, outputs=call.outputs + 1)


def _failure_arguments(item: ActiveCall, call: Call) -> dict[str, object] | None:
    """Return those of `FAILURE_TASK`; None unless Celery has sent the call."""
    failure = call.failure
    body = item.message.body
    is_task = f'"{CELERY}"'.encode() in body and not is_own_task(body)
    if not (failure and is_task) or failure.type == "malformed":
        return None
    head = {"id": call.id, "task": item.route.socket.spec.task, "context": {"socket": call.socket}}
    return {
        "kind": failure.type,
        "message": failure.message,
        "call": {**head, "has_started": bool(item.started)},
        "arguments": msgspec.Raw(body),
    }


def _own_call(
    call: ActiveCall, sender: Call, socket: str, task: str, arguments: dict[str, object]
) -> tuple[Call, Outgoing]:
    """Return a call of one of the tasks that each executor adds to its application."""
    route = call.route
    at = sender.finished_at or call.received_at
    entry = {"task": task}
    # The arguments of this task contain that input.
    if task == FAILURE_TASK and call.shown_input().content_type == HIDDEN:
        entry[STAND_IN] = USUAL_STAND_IN
    body = msgspec.json.encode({CELERY: entry, **arguments}).decode(errors="replace")
    send = Send(socket, "", 0.0, body, task_id=f"{sender.id}/{at}/{arguments.get('chord')}")
    return sent_calls(call.message, (send,), route.network, route.queues, at)[0]
