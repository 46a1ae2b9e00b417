"""Carries out a plan of `replay_plans.py`.

Failed calls are retried within their runs, and the other calls are sent as new runs. The ID of each
new call is derived from the old ID, so a call that is sent twice runs once.
"""

from collections.abc import Sequence

from flowctl.base.text.formatting import plural
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import NOT_DUE, Message, Payload
from flowctl.model.calls.repeats import Repeat
from flowctl.model.calls.replay_plans import ReplayPlan
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, ignore_progress
lazy from flowctl.services.calls import cancellations, schedules
lazy from flowctl.services.records import call_changes, call_descent, call_pages
lazy from flowctl.services.repairs import (
    earlier_replays,
    removed_failures,
    repeat_events,
    repeating,
    replayed_joins,
    replays,
    reported_failures,
    retrying,
)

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

    _end_replaced_runs(control, [repeat.old for repeat in new_runs])
    return retries + new_runs


def carry_out_named(
    control: Control, planned: ReplayPlan, edited: Payload | None, progress: Progress
) -> list[Repeat]:
    """Carry out `named_replays.plan`; raises as `carry_out` does."""
    repeats: list[Repeat] = []
    for done, call in enumerate(planned.calls, 1):
        if call.id in planned.retried:
            repeats += retrying.retry(control, [call], edited)
        else:
            values = planned.join_values.get(call.id, ())
            repeats.append(replays.replay(control, call.id, edited, values))
            _end_replaced_runs(control, [call])
        progress(done, len(planned.calls))
    return repeats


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
            ends = (
                replayed_joins.gathers(collectors) if call.id in planned.join_values else collectors
            )
            sends.append((call, repeating.with_late_tickets(message, ends)))

    messages = [message for _, message in sends]
    # Tags and join values first, since no later plan sends a call again that has run.
    call_descent.inherit_tags(control, {CallId(new.id): old for old, new in sends}, socket)
    replayed_joins.send(control, planned.join_values, messages)
    repeating.send_replays(control, socket, messages)

    return [repeating.repeat_of(old, new) for old, new in sends]


def _end_replaced_runs(control: Control, replayed: Sequence[Call]) -> None:
    """Cancel the runs that are replayed whole, if these only wait for the retries of failures.

    A gather or join would wait there for ever, and keep those failures listed.
    """
    traffic = control.store.traffic
    states = traffic.runs.states(call.id for call in replayed if str(call.id) == call.run_id)

    def is_replaced(state: RunState) -> bool:
        if not state.awaited or state.open != state.count(RunStatus.JOIN):
            return False
        failed = traffic.calls.with_status(state.id, [CallStatus.FAILED])
        return len(earlier_replays.of_calls(control, failed)) == len(failed)

    if run_ids := [state.id for state in states.values() if is_replaced(state)]:
        for run_id in run_ids:
            cancellations.request_run(control, run_id)
        removed_failures.cancel_in_runs(control, run_ids)
