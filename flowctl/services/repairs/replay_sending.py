"""Carries out a plan of `replay_plans.py`.

Failed calls are retried within their runs, and the other calls are sent as new runs. The ID of each
new call is derived from the old ID, so a call that is sent twice runs once.
"""

from collections.abc import Iterable, Sequence

from msgspec import Raw
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.text.formatting import plural
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import NOT_DUE, Message, Outgoing
from flowctl.model.calls.replay_plans import JoinValue, ReplayPlan
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, child_call_id
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, ignore_progress
from flowctl.services.repairs.repeating import Repeat
lazy from flowctl.services.calls import schedules
lazy from flowctl.services.queues import queues
lazy from flowctl.services.records import call_changes, call_descent, call_pages
lazy from flowctl.services.repairs import repeat_events, repeating, reported_failures, retrying

_MESSAGES_PER_BATCH = 200
"""Fewer are sent at once if they are large."""


def carry_out(
    control: Control, planned: ReplayPlan, progress: Progress = ignore_progress
) -> list[Repeat]:
    """Send the calls of a plan. If this is interrupted, or runs twice at once, no call runs twice.

    Raises:
        Denied: the user may not send to one of the sockets, or may not read inputs.
        Refused: another person locked one of the processors.
    """
    calls_by_socket = repeating.by_socket(control, planned.calls)
    if not calls_by_socket:
        return []

    networks = {network for network, _ in calls_by_socket}
    networks |= {
        value.socket.network for values in planned.join_values.values() for value in values
    }
    control.may_write(Right.SEND, *networks)
    call_changes.check_locks(control, planned.calls)

    retries = _retry(control, [call for call in planned.calls if call.status is CallStatus.FAILED])
    new_runs: list[Repeat] = []

    try:
        for (network, name), calls in calls_by_socket.items():
            socket = control.store.flows.socket(name, network)
            not_failed = [call for call in calls if call.status is not CallStatus.FAILED]
            for batch in call_pages.by_input_size(control, not_failed, _MESSAGES_PER_BATCH):
                new_runs += _send_as_new_runs(control, planned, socket, batch)
                progress(len(retries) + len(new_runs), len(planned.calls))
    finally:
        if sent := [repeat.old for repeat in new_runs]:
            result = f"{plural(len(sent), 'call')} replayed"
            call_changes.record(control, "replay", "flowctl replay", sent, "", result)

    return retries + new_runs


def _retry(control: Control, failed: Sequence[Call]) -> list[Repeat]:
    """Retry failed calls, and record that, so that a later plan skips them."""
    if not failed:
        return []
    failed_steps = reported_failures.failed_steps(control, failed)
    retries = retrying.retry(control, failed, once=True)
    with_same_id = [retry.old for retry in retries if retry.id == retry.old.id]
    # A canvas continues with its retried steps, so a later plan must not start it again.
    canvases = [call for call in failed if failed_steps.get(call.id)]
    repeat_events.record_retries_by_plan(control, with_same_id + canvases)
    return retries


def _send_as_new_runs(
    control: Control, planned: ReplayPlan, socket: Socket, calls: Sequence[Call]
) -> list[Repeat]:
    """Send calls as new runs, without the calls whose records have expired since the plan."""
    inputs = control.store.traffic.calls.inputs([call.id for call in calls])
    collectors = repeating.collectors_around(control, socket)
    due_times = schedules.due_times(control, calls)

    sends: list[tuple[Call, Message]] = []
    for call in calls:
        if value := inputs.get(call.id):
            due = due_times.get(call.id, NOT_DUE)
            message = repeating.new_message(control, call, value, due, once=True)
            # A join that also gets its other values runs again.
            ends = _gathers(collectors) if call.id in planned.join_values else collectors
            sends.append((call, repeating.with_late_tickets(message, ends)))

    messages = [message for _, message in sends]
    # Tags and join values first, since no later plan sends a call again that has run.
    call_descent.inherit_tags(control, {CallId(new.id): old for old, new in sends}, socket)
    _send_join_values(control, planned, messages)
    repeating.send_replays(control, socket, messages)

    return [repeating.repeat_of(old, new) for old, new in sends]


def _gathers(collectors: Iterable[Collector]) -> list[Collector]:
    return [collector for collector in collectors if collector.generator]


def _send_join_values(control: Control, planned: ReplayPlan, starts: Iterable[Message]) -> None:
    """Send the other arguments of joins into the runs that these messages will start."""
    values = [
        (start, value) for start in starts for value in planned.join_values.get(start.replays, ())
    ]
    if not values:
        return
    ids = [value.recorded_in for _, value in values]
    for batch in control.store.traffic.calls.input_batches(ids):
        _send_recorded_values(control, values[batch])


def _send_recorded_values(control: Control, values: Sequence[tuple[Message, JoinValue]]) -> None:
    inputs = control.store.traffic.calls.inputs([value.recorded_in for _, value in values])
    sockets_by_queue = {value.plug.queue: value.socket for _, value in values}
    gathers_by_queue = {
        queue: _gathers(repeating.collectors_around(control, socket))
        for queue, socket in sockets_by_queue.items()
    }

    outgoing = []
    for start, value in values:
        plug = value.plug
        if body := _named_arguments(inputs.get(value.recorded_in)).get(plug.spec.argument):
            message = start.child(
                child_call_id(start.id, f"{plug.queue} again", 0),
                Value(bytes(body)),
                plug=plug.name,
                argument=plug.spec.argument,
                sent_at=control.clock.now(),
            )
            # No call has sent the message, so no call counts it among its outputs.
            message = replace(message, parent="", keyed=True)
            message = repeating.with_late_tickets(message, gathers_by_queue[plug.queue])
            outgoing.append(Outgoing(queue=plug.queue, message=message))

    queues.ensure(control, sorted(sockets_by_queue))
    control.broker.publish(outgoing)


def _named_arguments(recorded_input: Value | None) -> dict[str, Raw]:
    if recorded_input and recorded_input.content_type == ARGUMENTS:
        return decoding.decode(recorded_input.body, dict[str, Raw])
    return {}
