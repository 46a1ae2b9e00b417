"""Sends to a task with `period`: the period identifies the call, as a key does.

A sender gives its message the ID of the run that the period has, or will have. Workers then run
each ID once, and answer a repeat with its outcome. The worker that receives a new ID enters it in
the record of the period (`claim`), whoever has sent it; so steps and plugs count too. If the period
has a run by then, the call waits for its result.
"""

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec import structs

from flowctl.errors import InvalidInput, NotFound, Refused, StateDenied, Unavailable
from flowctl.model.calls.messages import KEY_CONFLICT, POLL, Failure, Message, Payload
from flowctl.model.calls.values import JSON, NULL, Value
from flowctl.model.cluster.due_records import BY_SEND, DueOutcome, DueRecord
from flowctl.model.ids import CallId, RunId, fire_call_id
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.periods import Period
from flowctl.model.states import CallStatus
from flowctl.planning import periods
from flowctl.planning.schedule import due_in_zone
from flowctl.services.control import Control
lazy from flowctl.services.calls import due_outcomes, period_inputs


def with_periods(socket: Socket, payloads: Sequence[Payload], now: datetime) -> list[Payload]:
    """Return payloads with the period as its task receives it; by default the last complete one.

    Raises:
        InvalidInput: one names no period, or one that has not ended.
    """
    schedule = socket.spec.schedule
    assert schedule
    first = socket.task.arguments[0].name if socket.task and socket.task.arguments else ""

    def complete(payload: Payload) -> Payload:
        if payload.argument not in ("", first):
            return payload
        if payload.body.strip() in (NULL.body, b"{}"):
            period = periods.last_complete(schedule, now)
        else:
            period = periods.period_in(socket, payload, now)
            if payload.content_type != JSON or not payload.body.lstrip().startswith(b'"'):
                return payload
        return Payload(periods.value_of(period).body, argument=payload.argument)

    try:
        return [complete(payload) for payload in payloads]
    except InvalidInput as error:
        message = f"nothing was sent to {socket.name}: {error.message}"
        raise InvalidInput(message, remedy=error.remedy) from None


def with_inputs(control: Control, socket: Socket, payloads: Sequence[Payload]) -> list[Payload]:
    """Return the result of `with_periods`, with the results that `after` passes."""
    complete = with_periods(socket, payloads, control.clock.now())
    if socket.spec.schedule and socket.spec.schedule.after:
        return [period_inputs.with_results(control, socket, payload) for payload in complete]
    return complete


def with_due(socket: Socket, message: Message, now: datetime) -> Message:
    """Return a message with the due time of its period."""
    schedule = socket.spec.schedule
    if schedule is None or message.argument:
        return message
    due = due_in_zone(schedule, periods.due_of(schedule, periods.period_in(socket, message, now)))
    return structs.replace(message, due=due.text, due_zone=due.zone)


def identified(control: Control, socket: Socket, message: Message) -> Message:
    """Return a message with the due time of its period, and with the ID of the period's run.

    A message with further arguments keeps its ID, so that the worker compares them with those of
    that run.

    Raises:
        Refused: the period has run, and its outcome is unknown.
    """
    if message.argument:
        return message  # the arguments of one call have an ID each
    now = control.clock.now()
    period = periods.period_in(socket, message, now)
    message = with_due(socket, message, now)
    if message.keyed or message.replays or periods.further_arguments(socket, message):
        return message

    # A caller may not read the records, and sends are accepted while the database is unavailable.
    with suppress(StateDenied, Unavailable):
        if call_id := _call_of(control, socket, period):
            run_id = call_id if str(message.id) == message.run_id else message.run_id
            return structs.replace(message, id=call_id, run_id=RunId(run_id), again=True)
    return message


def _call_of(control: Control, socket: Socket, period: Period) -> CallId | None:
    """Return the ID of the present or next run; None if only the record has the result."""
    calls = control.store.traffic.calls
    _, record = _read(control, socket, period)
    if record and record.outcome is DueOutcome.RUNNING:
        return CallId(record.run_id)
    if record and record.outcome is DueOutcome.GOOD:
        return CallId(record.run_id) if calls.find([record.run_id]) else None
    if record and record.outcome is DueOutcome.UNKNOWN:
        text = f"nothing was sent: {_describe(socket, record)}, and its outcome is unknown"
        raise Refused(text, remedy=_repeat(socket, record))

    # Senders that see the same record choose the same ID.
    former = record.run_id if record else socket.id
    while True:
        call_id = fire_call_id(socket.id, f"{period.key.isoformat()} {former}")
        found = calls.find([call_id])
        if not (found and found[0].status in (CallStatus.FAILED, CallStatus.CANCELLED)):
            return call_id
        former = call_id


def claim(control: Control, socket: Socket, message: Message) -> Value | Failure | None:
    """Make the call of a message the run of its period, and return None; unless that has a run.

    The result of a good run is returned. A failure of the type `POLL` means that it has not ended.
    """
    now = control.clock.now()
    with suppress(NotFound):  # the socket of an assignment lacks the parameters
        socket = control.store.flows.socket(socket.name, socket.network)
    try:
        period = periods.period_in(socket, message, now)
    except InvalidInput as error:
        return Failure(type="malformed", message=f"{error.message}; {error.remedy}")

    while True:
        stored, record = _read(control, socket, period, own=message.id)
        if record and record.run_id == message.id:
            return None
        if record and not _yields_to(record, message):
            return _answer(control, socket, record, message)

        new = DueRecord(
            socket=socket.queue,
            due_at=period.key,
            period=period.label,
            run_id=message.id,
            backfill_id=BY_SEND,
            sent_at=now,
            upstream=period_inputs.used_by_send(control, socket, period),
        )
        if control.store.due_records.claim(new, socket.queue, message, replaces=stored):
            return None


def _answer(
    control: Control, socket: Socket, record: DueRecord, message: Message
) -> Value | Failure:
    """Return what a further call of a period gets from the run that the period has."""

    def conflict(reason: str) -> Failure:
        text = f"{_describe(socket, record)}{reason}; to repeat it: {_repeat(socket, record)}"
        return Failure(type=KEY_CONFLICT, message=text, is_expected=True)

    if record.outcome is DueOutcome.RUNNING:
        text = f"{_describe(socket, record)} in run {record.run_id}"
        if _follows_from(control, message, record.run_id):
            return Failure(type="cycle", message=f"{text}, and cannot wait for itself")
        return Failure(type=POLL, message=text)

    calls = control.store.traffic.calls
    if given := periods.further_arguments(socket, message):
        former = calls.input(record.run_id)
        if former is None or periods.further_arguments(socket, former) != given:
            return conflict(f"{', perhaps' if former is None else ''} with other arguments")

    stored = control.store.due_records.get(socket.queue, record.due_at, with_payloads=True)
    if stored and stored.result is not None:
        return stored.result
    with suppress(NotFound):  # the scheduler has not recorded the end yet
        return calls.result(record.run_id)
    return conflict(", and its result is not stored")


def _follows_from(control: Control, message: Message, call_id: str) -> bool:
    parent = message.parent
    while parent and parent != call_id:
        found = control.store.traffic.calls.find([parent])
        parent = found[0].parent if found and found[0].run_id == message.run_id else ""
    return bool(parent) or message.run_id == call_id


def _yields_to(record: DueRecord, message: Message) -> bool:
    """Return whether a period may get a further run; a user's replay repeats a good one."""
    if record.outcome in (DueOutcome.GOOD, DueOutcome.UNKNOWN):
        return bool(message.replays)
    return record.outcome is not DueOutcome.RUNNING


def _read(
    control: Control, socket: Socket, period: Period, own: str = ""
) -> tuple[DueRecord | None, DueRecord | None]:
    """Return the record of a period as it is stored, and with the present outcome of its run."""
    stored = control.store.due_records.get(socket.queue, period.key)
    if stored is None or stored.run_id == own or stored.outcome is DueOutcome.GOOD:
        return stored, stored
    return stored, due_outcomes.with_outcomes(control, [stored])[0]


def _describe(socket: Socket, record: DueRecord) -> str:
    state = "is running" if record.outcome is DueOutcome.RUNNING else "has run"
    return f"{socket.name} {state} for {record.period}"


def _repeat(socket: Socket, record: DueRecord) -> str:
    label = record.period
    return f"flowctl schedule backfill {socket.address} --from {label} --to {label} --again"
