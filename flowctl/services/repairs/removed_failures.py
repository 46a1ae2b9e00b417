"""Gives up failed calls: deletes their dead letters, and notifies waiting gathers and joins.

`remove` serves `giving_up.py`, and frees the keys of the calls, so that they can be sent
again. `cancel` serves cancellations, and keeps the records.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import batched

from flowctl.base.text.formatting import plural
from flowctl.errors import Denied
from flowctl.model.addresses import dead_queue, queue_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import INCOMPLETE, Message
from flowctl.model.calls.runs import RunState
from flowctl.model.cluster.access import Right
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.waits import JoinMode
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, ignore_progress
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import unrun_calls
lazy from flowctl.services.records import call_changes, call_pages
lazy from flowctl.services.repairs import (
    earlier_replays,
    failed_calls,
    repeating,
    reported_failures,
    retry_checks,
)

_PORTION = 500
"""Failures that are given up together; those of one run are never divided."""


def remove(control: Control, calls: Sequence[Call], progress: Progress = ignore_progress) -> int:
    """Give up failed calls, and delete their dead letters; return their number.

    The only call of a run is deleted, unless it is a replay. Others are recorded as cancelled,
    because the state of a run follows from all its records. A canvas is given up with its failed
    steps, which could not continue it.

    Raises:
        Refused: a gather or join waits for one whose dead letter is gone; the others are deleted.
    """
    calls = reported_failures.with_steps(control, calls)
    control.may_write(Right.OPERATE, *{call.network for call in calls})
    call_changes.check_locks(control, calls)

    calls, awaited = by_lost_tickets(control, calls)
    gone = _remove(control, calls, progress) if calls else set()

    # Last, so that the refusal of some calls does not keep the others.
    retry_checks.refuse_awaited_without_letter(awaited)
    return len(gone)


def by_lost_tickets(control: Control, calls: Sequence[Call]) -> tuple[list[Call], list[Call]]:
    """Split off the failures for which a gather or join waits, and whose dead letters are gone."""
    traffic = control.store.traffic
    if not (awaited := traffic.retries.find_awaited(calls)):
        return list(calls), []

    with_tickets = {report.id for report, _ in reported_failures.awaited_reports(control, calls)}
    with_tickets.update(traffic.parked.letter_queues(call.id for call in awaited))
    others = [call for call in awaited if call.id not in with_tickets]

    lost, _ = retry_checks.by_removed_socket(control, others)
    lost_ids = {call.id for call in lost}
    return [call for call in calls if call.id not in lost_ids], lost


def _remove(control: Control, calls: Sequence[Call], progress: Progress) -> set[str]:
    """Return the calls that were deleted or recorded as cancelled."""
    dead = [dead_queue(queue_of(*socket)) for socket in repeating.by_socket(control, calls)]
    numbers = call_changes.record(control, "remove", "flowctl errors rm", calls, queues=dead)

    gone: set[str] = set()
    done = 0
    try:
        for portion in _portions(calls):
            kept = _give_up(control, portion)
            gone |= kept
            others = [call.id for call in portion if call.id not in kept]
            for ids in batched(others, _PORTION, strict=False):
                gone |= control.store.traffic.retries.forget(ids)

            done += len(portion)
            progress(done, len(calls))
    finally:
        for number, group in numbers.items():
            count = sum(call.id in gone for call in group)
            control.store.journal.record_result(number, f"{plural(count, 'failed call')} deleted")
    return gone


def _portions(calls: Sequence[Call]) -> Iterator[list[Call]]:
    portion: list[Call] = []
    for run_calls in tagged_calls.by_run(calls).values():
        portion += run_calls
        if len(portion) >= _PORTION:
            yield portion
            portion = []
    if portion:
        yield portion


def _give_up(control: Control, calls: Sequence[Call]) -> set[CallId]:
    """End what waits for failed calls, and free their keys; return those that stay on record."""
    replayed = earlier_replays.of_calls(control, calls)
    composing = reported_failures.composing_calls(control, calls)
    reports = reported_failures.awaited_reports(control, calls)

    _cancel_left_steps(control, calls)
    _return_tickets(control, calls)
    kept = _end_reports(control, reports) & {call.id for call in calls}
    kept |= _cancel_connected(control, calls)

    given_up = _without_failed_steps(control, composing)
    staying = [call for call in calls if call.id in kept]
    with_keys = [*given_up, *_joined_values(control, calls), *staying]
    # The key of work that a replay has done stays used.
    replayed_runs = {call.run_id for call in calls if call.id in replayed}
    _release_keys(control, [call for call in with_keys if call.run_id not in replayed_runs])
    return kept


def cancel(control: Control, calls: Sequence[Call]) -> list[CallId]:
    """Record the failed calls that were not retried as cancelled, and return their IDs.

    Their dead letters are deleted.
    """
    if not (chosen := failed_calls.not_retried(control, calls)):
        return []
    control.may_write(Right.OPERATE, *{call.network for call in chosen})
    call_changes.check_locks(control, chosen)
    call_changes.record(control, "cancel", "flowctl cancel", chosen, "", "cancelled")
    _cancel_left_steps(control, chosen)
    _end_reports(control, reported_failures.awaited_reports(control, chosen))
    _return_tickets(control, chosen)
    ids = sorted(call.id for call in chosen)
    control.store.traffic.retries.give_up(ids)
    return ids


def cancel_in_runs(
    control: Control, run_ids: Sequence[RunId]
) -> tuple[Counter[RunId], dict[RunId, RunState]]:
    """`cancel` the failures that can no longer be retried, because these runs were cancelled.

    Returns by run the number of failures that were given up, and the state after that.
    """
    traffic = control.store.traffic
    failed = traffic.calls.failed_in(run_ids) if run_ids else []
    uncaught = [call for call in failed if not call.is_caught]

    # Only the state of a run tells which of its steps and compositions count as its failures.
    with_parts = {call.run_id for call in uncaught if call.outputs or call.run_id != str(call.id)}
    before = Counter({state.id: state.failed for state in traffic.runs.states(with_parts).values()})

    ids: list[CallId] = []
    # The cancellation holds even so; its report names what stays.
    with suppress(Denied):
        _, dropped = retry_checks.by_dropped_retry(control, uncaught)
        compositions = [call.id for call in dropped if call.fails_with_step]
        succeeded = traffic.cancels.find_succeeded(compositions) if compositions else set()
        ids = cancel(control, [call for call in dropped if call.id not in succeeded])

    states = traffic.runs.states(run_ids)
    given_up = before - Counter({state.id: state.failed for state in states.values()})
    alone = {call.run_id for call in uncaught} - with_parts
    return given_up + Counter(alone.intersection(ids)), states


def _cancel_left_steps(control: Control, calls: Sequence[Call]) -> None:
    """Keep the canvases of these failures from continuing.

    They would continue when a removed socket or a purged message returns.
    """
    for step in reported_failures.left_steps(control, calls):
        control.store.traffic.cancels.cancel(step.id)


def _return_tickets(control: Control, calls: Sequence[Call]) -> None:
    """Let gathers and joins no longer wait for failures; their dead letters have the tickets."""
    traffic = control.store.traffic
    by_socket = repeating.by_socket(control, calls)
    networks = {network for network, _ in by_socket}
    collecting = {name for name in networks if traffic.unrun_calls.collectors(name).by_name}

    for (network, name), group in by_socket.items():
        if network not in collecting:
            continue
        for batch in call_pages.by_input_size(control, group, _PORTION):
            by_id = {call.id: call for call in batch}
            letters = traffic.parked.letters(by_id)
            pairs = [(by_id[id_], sent.message) for id_, sent in letters.items()]
            unrun_calls.give_up(control, queue_of(network, name), pairs)


def _end_reports(control: Control, reports: Sequence[tuple[Call, Message]]) -> set[CallId]:
    """Let gathers and joins no longer wait for failed canvases.

    Returns the IDs of the cancelled reports.
    """
    sockets_by_call = renamed_queues.present_sockets(control, [call for call, _ in reports])
    for call, message in reports:
        unrun_calls.give_up(control, queue_of(*sockets_by_call[call.id]), [(call, message)])
    ids = {call.id for call, _ in reports}
    control.store.traffic.retries.give_up(sorted(ids))
    return ids


def _without_failed_steps(control: Control, composing: Sequence[Call]) -> list[Call]:
    left = reported_failures.failed_steps(control, composing)
    return [call for call in composing if not left.get(call.id)]


def _joined_values(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return the records of the values that only these failures have used.

    The work of these values is not done.
    """
    traffic = control.store.traffic
    firsts = [_first_attempt(control, call) for call in failed_calls.not_retried(control, calls)]
    ids: list[CallId] = []
    with suppress(Denied):  # an account with hidden payloads
        ids = traffic.joins.find_values([call.id for call in firsts])
    if not ids:
        return []

    values = [call for call in traffic.calls.ended_calls(ids) if call.status is CallStatus.JOINED]
    sockets_by_call = renamed_queues.present_sockets(control, values)
    using_once = {
        (socket.network, socket.name)
        for socket in control.store.flows.sockets()
        if socket.spec.join.mode is JoinMode.ZIP
    }
    return [call for call in values if sockets_by_call[call.id] in using_once]


def _release_keys(control: Control, calls: Sequence[Call]) -> None:
    """Free the keys of calls that stay on record, as their deletion would.

    A key is kept while a retry may do their work.
    """
    for network, group in _first_attempts_by_network(control, calls).items():
        control.store.traffic.keys.release(network, group)


def _first_attempts_by_network(control: Control, calls: Sequence[Call]) -> dict[str, list[Call]]:
    firsts = [_first_attempt(control, call) for call in failed_calls.not_retried(control, calls)]
    by_network = defaultdict[str, list[Call]](list)
    sockets_by_call = renamed_queues.present_sockets(control, firsts)
    for call in firsts:
        by_network[sockets_by_call[call.id][0]].append(call)
    return by_network


def _first_attempt(control: Control, call: Call) -> Call:
    """Return the failure that a call retries in its run, through all earlier retries.

    A call that is no retry is returned itself.
    """
    while call.replays:
        earlier = control.store.traffic.calls.ended_calls([call.replays])
        if not earlier or earlier[0].run_id != call.run_id:
            break
        call = earlier[0]
    return call


def _cancel_connected(control: Control, calls: Sequence[Call]) -> set[CallId]:
    """Record as cancelled the failures on which other calls of their runs depend.

    Returns their IDs.
    """
    retries = control.store.traffic.retries
    ids = {call.id for call in calls if call.parent or call.outputs or str(call.id) != call.run_id}
    ids |= {call.id for call in calls if call.failure and call.failure.reason == INCOMPLETE}
    # A replay without a record would count as a success that retention has removed.
    ids |= {call.id for call in calls if call.replays}
    ids |= {call.id for call in retries.find_awaited(calls)}
    ids |= retries.find_retries(calls).keys()
    retries.give_up(sorted(ids))
    return ids
