"""What a commit needs for the result backend of Celery: entries, and the calls that follow a task. Pure."""

from __future__ import annotations

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.call.sent_calls import Send, sent_calls
from flowctl.model.calls.calls import Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Outgoing
from flowctl.model.states import TERMINAL
from flowctl.portable.celery.entries import CHORD_TASK, FAILURE_TASK
from flowctl.portable.celery.messages import CELERY
from flowctl.portable.celery.names import OTHER_TASKS

_MOST_ATTEMPTS = 10
_OWN_TASKS = tuple(
    msgspec.json.encode({CELERY: {"task": task}})[:-2] for task in (CHORD_TASK, FAILURE_TASK)
)


def must_run_again(item: ActiveCall, outcome: CallEnd) -> bool:
    """Return whether the executor of a call that a worker sent has died: a chord must not be left unfinished."""
    was_killed = outcome.failure is not None and outcome.failure.type == "killed"
    message = item.message
    return was_killed and message.body.startswith(_OWN_TASKS) and message.attempt < _MOST_ATTEMPTS


def add_entries(item: ActiveCall, finished: Finished, outcome: CallEnd | None) -> None:
    """Add what Celery has stored; if the call has failed without Celery, add the call that lets it react."""
    if not item.route.processor.spec.source.celery:
        return
    has_ended = finished.call.status in TERMINAL
    if outcome is None or outcome.failure is not outcome.reported_failure:
        if has_ended:
            _add_failure_call(item, finished)
    elif has_ended or outcome.retry:  # else the recipe retries what Celery regards as the end
        finished.entries = outcome.entries
        chords = {entry.chord for entry in outcome.entries if entry.number < 0}
        finished.chords = {
            chord: sent
            for chord in chords
            if (sent := _own_call(item, finished, CHORD_TASK, chord=chord))
        }


def _add_failure_call(item: ActiveCall, finished: Finished) -> None:
    failure, message = finished.call.failure, item.message
    is_task = f'"{CELERY}"'.encode() in message.body and not message.body.startswith(_OWN_TASKS)
    if not (failure and is_task) or failure.type == "malformed":
        return
    route, has_started = item.route, bool(item.started)
    call = {"id": message.id, "task": route.socket.spec.task, "has_started": has_started}
    if sent := _own_call(
        item, finished, FAILURE_TASK, kind=failure.type, message=failure.message,
        call={**call, "context": {"socket": route.socket.name}}, arguments=msgspec.Raw(message.body),
    ):  # fmt: skip
        finished.sent += (sent[0],)
        finished.outgoing += (sent[1],)
        finished.call = msgspec.structs.replace(finished.call, outputs=finished.call.outputs + 1)


def _own_call(
    item: ActiveCall, finished: Finished, task: str, **arguments: object
) -> tuple[Call, Outgoing] | None:
    """Return a call of one of the tasks that each executor adds to its application."""
    route, at = item.route, finished.call.finished_at
    socket = f"{route.processor.name}.{OTHER_TASKS}"
    if socket not in route.queues or at is None:
        return None
    body = msgspec.json.encode({CELERY: {"task": task}, **arguments}).decode(errors="replace")
    task_id = f"{finished.call.id}/{at}/{arguments.get('chord')}"
    send = Send(socket, "", 0.0, body, task_id=task_id)
    return sent_calls(item.message, (send,), route.network, route.queues, at)[0]
