"""The states of Django's tasks, from the records of their calls and from entries.

A call is recorded only when it has run for a while, and its input only at its end. So each task
gets an entry with its input when it is enqueued, and one for each failed attempt.
"""

import json
from contextlib import suppress
from datetime import datetime
from typing import Any

from flowctl.errors import NotFound
from flowctl.model.addresses import address_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import JSON, Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.portable.celery.entries import Entry
from flowctl.portable.django.messages import Attempt, TaskState, attempt_id, exception_path
from flowctl.portable.formats.references import MARK
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.values.payloads import python_value

_STATUSES = {
    CallStatus.RUNNING: "RUNNING",
    CallStatus.FINISHED: "SUCCESSFUL",
    CallStatus.FAILED: "FAILED",
    CallStatus.CANCELLED: "FAILED",
}
_CANCELLED = Attempt("", exception_path("cancelled"), "cancelled: a user cancelled it\n")
_UNKNOWN_WORKER = "unknown"


def input_entry(message: Message) -> Entry:
    """Return the entry of a task that is enqueued."""
    return Entry(message.id, "", JSON, message.body.decode(errors="replace"))


def record_input(control: Control, network: str, message: Message) -> None:
    """Write the entry of a task that is enqueued."""
    control.store.traffic.entries.write(network, [input_entry(message)])


def read(control: Control, network: str, call_id: str) -> TaskState | None:
    """Return the state of a task of a network; None if it has neither an entry nor a record."""
    traffic = control.store.traffic
    call = None
    with suppress(NotFound):
        call = calls.successor_of(control, traffic.calls.get(call_id))
    if call and call.network != network:
        return None

    numbers = range(1, call.attempt + 1 if call else 1)
    attempts = [attempt_id(call.id, number) for number in numbers if call]
    records = traffic.entries.records(network, [call_id, *attempts], is_confined=True)
    entries = {record.id: record.body for record in records if record.body}
    given = Value(entries[call_id].encode()) if call_id in entries else None
    given = given or _recorded_input(control, call_id, call)

    if call is None:
        if given is None:
            return None
        state = TaskState(input=_python_value(control, given))
        is_cancelled = calls.is_dropped(control, [CallId(call_id)], Recipient(network))
        return state._replace(status="FAILED", attempts=[_CANCELLED]) if is_cancelled else state

    status = _STATUSES.get(call.status, "READY")
    result = traffic.calls.result(call.id) if status == "SUCCESSFUL" else None
    return TaskState(
        task="" if call_id in entries else _task_of(control, call),
        input=_python_value(control, given),
        status=status,
        result=_python_value(control, result),
        sent_at=_time_text(call.sent_at),
        started_at=_time_text(call.started_at),
        finished_at=_time_text(None if status == "READY" else call.finished_at),
        attempts=_attempts(call, [entries.get(id_) for id_ in attempts]),
    )


def _recorded_input(control: Control, call_id: str, call: Call | None) -> Value | None:
    """Return the input of a call that Django did not send, or whose entry expired in its delay."""
    if call and (given := control.store.traffic.calls.input(call_id)):
        return given
    timer = stored_calls.timer_of(control, call_id, with_payload=True)
    return timer.message if timer else None


def _attempts(call: Call, stored: list[str | None]) -> list[Attempt]:
    """Return the attempts of a call, from their stored entries and its record."""
    *earlier, last = [Attempt(*json.loads(text)) if text else None for text in stored]
    attempts = [attempt or Attempt(_UNKNOWN_WORKER) for attempt in earlier]
    if failure := call.failure:
        text = f"{failure.type}: {failure.message}\n"
        is_stored = last and call.started_at
        return [
            *attempts,
            last if last and is_stored else Attempt("", exception_path(failure.type), text),
        ]
    return [*attempts, Attempt(call.worker)] if call.started_at else attempts


def _task_of(control: Control, call: Call) -> str:
    with suppress(NotFound):
        return sockets.find(control, address_of(call.network, call.socket)).spec.task
    return ""


def _python_value(control: Control, value: Value | None) -> Any:
    if value is not None and MARK in value.body:
        return python_value(control, value.body)
    is_json = value is not None and value.content_type in (JSON, ARGUMENTS)
    return value and (json.loads(value.body) if is_json else value.body.decode(errors="replace"))


def _time_text(time: datetime | None) -> str:
    return time.isoformat() if time else ""
