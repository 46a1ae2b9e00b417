"""The runs that match a selector, and where each of them is now.

A run has a `RunLocation` for each call that is unfinished or has failed. A run without such a call
has one location with the status `DONE`. The state of the run decides whether the run is open; the
records of its unfinished calls add the details.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache, partial

from msgspec import structs

from flowctl.base.text.formatting import clock_time
from flowctl.errors import NotFound, StateDenied
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    has_socket,
    is_trash,
    queue_of,
    split_queue,
)
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.cancellation_keys import Cancellable, Recipient
from flowctl.model.calls.held_calls import HeldQuery
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.runs import OF_OPEN_RECORD, RunStatus, SentCall
from flowctl.model.calls.tags import FoundRun, Match, RunLocation, Selector, cuts_of_tags
from flowctl.model.calls.values import NULL
from flowctl.model.calls.wait_reasons import STATUS_OF_HELD
from flowctl.model.cuts import Bounded, Cut, bounded
from flowctl.model.ids import CallId, RunId
from flowctl.model.networks.naming import resolve_target
from flowctl.model.states import CallStatus
from flowctl.services.calls.run_states import Run
from flowctl.services.control import Control
from flowctl.services.runs.queue_readings import QueueReadings
lazy from flowctl.services import object_names
lazy from flowctl.services.calls import calls, due_labels, queued, run_states
lazy from flowctl.services.cluster import health
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.records import tags
lazy from flowctl.services.waits import waits

ROWS = 20
_UNTRACKED = "its processor does not record all calls (`track`)"
_MOST_SENT = 1000
"""Calls of a run without a record that get a location."""


def find(control: Control, selector: Selector, limit: int = ROWS) -> Bounded[FoundRun]:
    """Return the newest runs that match a selector."""
    matches, cuts = bounded(lambda count: tags.matches(control, selector, count), limit)
    runs = _describe_all(control, matches)
    return Bounded(runs, cuts + _cuts_within(runs))


def pages(control: Control, selector: Selector) -> Iterator[Bounded[FoundRun]]:
    """Yield all of them, the newest first."""
    for matches in tags.portions(tags.matches(control, selector, tags.ALL)):
        runs = _describe_all(control, matches)
        yield Bounded(runs, _cuts_within(runs))


def _describe_all(control: Control, matches: Sequence[Match]) -> list[FoundRun]:
    queues = QueueReadings(control)
    return [describe(control, match, queues) for match in matches]


def _cuts_within(runs: Sequence[FoundRun]) -> tuple[Cut, ...]:
    """Return what the tags and the locations of these runs may lack."""
    of_locations = (
        Cut(f"run {run.id[:12]} may have more waiting calls; see flowctl trace {run.id[:12]}")
        for run in runs
        if len(run.places) >= _MOST_SENT
    )
    return (*cuts_of_tags(run.tags for run in runs), *of_locations)


def describe(control: Control, match: Match, queues: QueueReadings | None = None) -> FoundRun:
    """Return a run with its tags and the locations of its calls that have not finished."""
    queues = queues or QueueReadings(control)
    runs: list[Run] = []
    with suppress(NotFound):
        runs = run_states.with_continuations(control, run_states.read(control, match.run_id))

    locations = [
        location for run in runs for location in _unfinished_locations(control, run, queues)
    ]
    if not locations:
        locations = (
            _done_locations(control, runs, match)
            if runs
            else _unrecorded_locations(control, match, queues)
        )
    # `RunStatus` is declared by precedence: the first location gives the run its status.
    locations.sort(key=lambda location: [*RunStatus].index(location.status))

    first = _first_call(control, match.run_id)
    totals = control.store.traffic.calls.run_totals([match.run_id])
    return FoundRun(
        id=match.run_id,
        network=first.network if first else match.network,
        socket=first.socket if first else match.socket,
        began_at=(first and first.sent_at)
        or (match.at if match.at <= control.clock.now() else None),
        calls=totals[0].calls if totals else 0,
        status=locations[0].status,
        places=tuple(locations),
        tags=tuple(due_labels.tags_of(control, match.run_id)),
        key=match.key,
    )


def _first_call(control: Control, run_id: RunId) -> Call | None:
    records = control.store.traffic.calls
    oldest = CallFilter(run_id=run_id, ascending=True, limit=1)
    candidates = records.find([run_id]) or records.page_after(oldest)[0]
    return next((call for call in candidates if call.run_id == run_id and not call.parent), None)


def _done_locations(control: Control, runs: Sequence[Run], match: Match) -> list[RunLocation]:
    """Return the location of the last call of runs whose calls have all finished."""
    records = control.store.traffic.calls
    ends = [call for run in runs if (call := records.last_call(run.state.id))]
    if not ends:  # its records were deleted meanwhile
        return [RunLocation(RunStatus.DONE, match.network, match.socket, "", "")]
    last = max(ends, key=lambda call: call.finished_at or match.at)
    detail = "a later call ran instead" if last.status is CallStatus.SUPERSEDED else ""
    return _with_present_names(control, [_location_of(RunStatus.DONE, last, detail)], [last])


def _unrecorded_locations(
    control: Control, match: Match, queues: QueueReadings
) -> list[RunLocation]:
    """Return the locations of a run whose first message no worker has recorded."""
    held = waits.held_calls(control, HeldQuery(run_id=match.run_id), _MOST_SENT)
    locations = _open_locations(control, [*map(waits.call_of_held, held)])
    return [*locations] or [location_without_record(control, match, queues)]


def _with_present_names(
    control: Control, locations: Sequence[RunLocation], run_calls: Sequence[Call]
) -> list[RunLocation]:
    """Return locations under the names that the sockets of their calls have now."""
    present_sockets = {
        str(id_): names for id_, names in renamed_queues.present_sockets(control, run_calls).items()
    }
    return [
        structs.replace(location, network=names[0], socket=names[1])
        if (names := present_sockets.get(location.call))
        else location
        for location in locations
    ]


def _location_of(status: RunStatus, call: Call, detail: str = "") -> RunLocation:
    return RunLocation(status, call.network, call.socket, call.id, detail)


def _unfinished_locations(control: Control, run: Run, queues: QueueReadings) -> list[RunLocation]:
    """Return the locations of the calls of a run that have not finished successfully."""
    if run.state.left_out and run.state.status is RunStatus.DONE:
        return []
    sent, dropped = _sent_calls(control, run.state.id)
    recorded = [
        call for call in run.unfinished if call.status in OF_OPEN_RECORD and not _awaits_steps(call)
    ]
    locations = [*_open_locations(control, [*recorded, *sent])]
    if not (locations or run.state.has_ended):
        locations = [_waiting_location(control, run)]
    locations += _failed_locations(control, run.unfinished, queues)
    locations += [
        _location_of(RunStatus.CANCELLED, call, "a user cancelled the run") for call in dropped
    ]
    return _with_present_names(control, locations, run.unfinished)


def _sent_calls(control: Control, run_id: RunId) -> tuple[list[Call], list[Call]]:
    """Return some calls without a record as queued ones: those that will run, and the cancelled."""
    traffic = control.store.traffic
    unrecorded: list[SentCall] = []
    with suppress(StateDenied):  # an account that may only call
        unrecorded = traffic.runs.unrecorded(run_id, _MOST_SENT)

    target = cache(partial(target_of, control))
    candidates = [
        Cancellable(sent.id, Recipient(*target(sent.queue)), run_id, cleans_up=bool(sent.cleans_up))
        for sent in unrecorded
    ]
    cancelled = traffic.cancels.find_cancelled(candidates, confirmed=True)

    to_run: list[Call] = []
    dropped: list[Call] = []
    for sent in unrecorded:
        network, socket = target(sent.queue)
        message = Message.first(sent.id, NULL, SendOptions(run_id=run_id))
        call = call_of(
            message,
            network=network,
            socket=socket,
            status=CallStatus.QUEUED,
            worker="",
            agent="",
            outputs=0,
        )
        (dropped if sent.id in cancelled and not cancelled[sent.id].is_alone else to_run).append(
            call
        )

    return to_run, dropped


def target_of(control: Control, queue: QueueName) -> tuple[str, SocketName]:
    """Return the network and the socket that a queue leads to now."""
    queue = control.store.renaming.history().present(queue)
    for plug in control.store.flows.plugs():
        if plug.queue == queue:
            return resolve_target(plug.network, plug.spec)
    return split_queue(queue)


def _waiting_location(control: Control, run: Run) -> RunLocation:
    """Return a location for an open run whose calls have moved on, or wait for other calls."""
    state = run.state
    for open_calls in state.waits:
        if open_calls.status is state.status and open_calls.queue:
            network, socket = target_of(control, open_calls.queue)
            return RunLocation(state.status, network, socket, open_calls.call, "")
    for call in reversed(run.unfinished):
        if _awaits_steps(call) or call.id in state.awaited:
            return _location_of(state.status, call, state.reason)
    return RunLocation(state.status, "", SocketName(""), "", state.reason)


def _failed_locations(
    control: Control, unfinished: Sequence[Call], queues: QueueReadings
) -> Iterator[RunLocation]:
    """Yield the locations of the calls that have failed or were cancelled, and have no retry."""
    statuses = (CallStatus.FAILED, CallStatus.CANCELLED)
    failed_or_cancelled = [
        call for call in unfinished if call.status in statuses and not _is_skipped(call)
    ]

    retried: Collection[CallId] = ()
    with suppress(StateDenied):  # an account that may only call
        retried = (
            control.store.traffic.retries.find_retries(failed_or_cancelled)
            if failed_or_cancelled
            else ()
        )

    ended = [call for call in failed_or_cancelled if call.id not in retried and not call.is_caught]
    failed = own_failures(ended)
    dead = _dead_letters(control, failed) if failed else set()
    for call in failed:
        yield _location_of(
            RunStatus.DEAD if call.id in dead else RunStatus.FAILED, call, _reason(call)
        )

    for call in ended:
        if call.failure and call.is_omitted:
            yield _location_of(RunStatus.PARTIAL, call, call.failure.message)
        # A canvas closes the patterns around such a call without a failure.
        elif call.status is CallStatus.CANCELLED and (call.failure or has_socket(call.socket)):
            yield _location_of(RunStatus.CANCELLED, call, _reason(call))


def _is_skipped(call: Call) -> bool:
    return call.failure is not None and call.failure.reason == SKIPPED.type


def _awaits_steps(call: Call) -> bool:
    return call.status is CallStatus.WAITING and call.started_at is not None


def _reason(call: Call) -> str:
    if call.failure is None:
        return ""
    return f"{call.failure.type}: {call.failure.message}".removeprefix("cancelled: ")


def _open_locations(control: Control, waiting: Sequence[Call]) -> Iterator[RunLocation]:
    if not waiting:
        return

    sentences = waits.explain(control, waiting)
    held = {
        call.message.id: STATUS_OF_HELD[call.reason]
        for run_id in {call.run_id for call in waiting}
        for call in waits.held_calls(control, HeldQuery(run_id=run_id), _MOST_SENT)
    }
    decided = waits.decided_calls(control, waiting)
    obstacle = cache(partial(obstacle_of, control))
    present_sockets = renamed_queues.present_sockets(control, waiting)

    for call in waiting:
        status = held.get(call.id, OF_OPEN_RECORD[call.status])
        detail = sentences.get(call.id, "")
        if status is RunStatus.RUNNING:
            detail = f"on {call.agent}" if call.agent else ""
        elif status is RunStatus.RETRYING:
            detail = "; ".join(filter(None, (detail, f"attempt {call.attempt}: {_reason(call)}")))
        elif status is RunStatus.QUEUED and detail.startswith(waits.DELAYED):
            status = RunStatus.DELAYED
        elif status is RunStatus.QUEUED:
            detail = obstacle(*present_sockets[call.id])
        elif call.id in decided:
            status = RunStatus.QUEUED
            detail = waits.DECIDED
        yield _location_of(status, call, detail)


def _dead_letters(control: Control, failed: Sequence[Call]) -> set[str]:
    """Return the calls whose messages are dead letters; none to an account that may only call."""
    with suppress(StateDenied):
        return set(control.store.traffic.parked.letter_queues(call.id for call in failed))
    return set()


def _queued(control: Control, network: str, socket: SocketName, call: str = "") -> RunLocation:
    return RunLocation(
        RunStatus.QUEUED, network, socket, call, obstacle_of(control, network, socket)
    )


def obstacle_of(control: Control, network: str, socket: str) -> str:
    """Return why no worker takes the queued calls of a socket; empty if one does."""
    missing = "processor"
    with suppress(NotFound):
        reason = health.unserved_reason(control, network, socket)
        missing = "socket"
        control.store.flows.socket(socket, network)
        return reason
    return _removal_reason(control, network, missing)


def _removal_reason(control: Control, network: str, kind: str) -> str:
    return f"its {object_names.words(control, network).of(kind)} was removed"


def location_without_record(
    control: Control, match: Match, queues: QueueReadings | None = None
) -> RunLocation:
    """Return the location of a run whose first message no worker has recorded.

    Queues are counted, not read.
    """
    queue = queue_of(match.network, match.socket)
    run = CallId(match.run_id)
    timer = stored_calls.timer_of(control, run)
    queue = control.store.renaming.history().present(queue, match.at)
    if timer and not is_trash(timer.queue):  # its `at` is its due time, and the timer has followed
        queue = timer.queue

    network, socket = split_queue(queue)
    is_purged = timer and is_trash(timer.queue)
    if is_purged or calls.is_dropped(control, [run], Recipient(network, socket)):
        if not timer and _is_untracked(control, queue):
            why = f"it was cancelled, but may have run before: {_UNTRACKED}"
            return RunLocation(RunStatus.UNKNOWN, network, socket, "", why)
        return RunLocation(RunStatus.CANCELLED, network, socket, run, "before it started")

    if timer or match.at > control.clock.now():  # the calls of a broadcast have other IDs
        until = f"until {clock_time(timer.due_at if timer else match.at, 'seconds')}"
        return RunLocation(RunStatus.DELAYED, network, socket, run, until)

    if why := _why_unknown(control, match, queue, queues or QueueReadings(control)):
        return RunLocation(RunStatus.UNKNOWN, network, socket, "", why)
    return _queued(control, network, socket, run)


def _is_untracked(control: Control, queue: QueueName) -> bool:
    network, name = split_queue(queue)
    with suppress(NotFound):
        return not calls.is_recorded(control, control.store.flows.socket(name, network))
    return False


def _why_unknown(control: Control, match: Match, queue: QueueName, queues: QueueReadings) -> str:
    """Return why a message without a record may not be queued; empty if it is."""
    network, name = split_queue(queue)
    try:
        if not calls.is_recorded(control, control.store.flows.socket(name, network)):
            return _UNTRACKED
    except NotFound:
        return _removal_reason(control, network, "socket")

    if (control.clock.now() - match.at).total_seconds() > queued.RECORDED_WITHIN:
        depth = queues.depth(queue)
        if depth is not None and not depth.total:
            return (
                "not on record, and its queue is empty: a worker has just taken it, "
                "or its send failed"
            )

    return ""
