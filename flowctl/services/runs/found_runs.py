"""The runs that match a selector, and where each of them is now.

A *selector* has tags such as `order=4711`, or a key. A *place* is a socket at which the run has
unfinished or failed work, with a status; a run without any gets the place `DONE`. Queued messages
have no records, so their places are inferred from the outputs of the recorded calls.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache, partial

from msgspec import structs

from flowctl.clock import within
from flowctl.errors import Denied, NotFound, Unavailable
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    dead_queue,
    has_socket,
    is_trash,
    network_of,
    queue_of,
    split_queue,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.relays import own_failures, without_relays
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import FoundRun, Match, RunPlace, Selector
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls, queued, run_progress
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import backlog, stored_calls
from flowctl.services.records import tags
from flowctl.services.waits import waits
from flowctl.text.formatting import clock_time

ROWS = 20
_BROKER_TIMEOUT = 2.0
_SHORT_QUEUE = 200
"""Dead letters up to which a queue is searched for a call; RabbitMQ has to deliver them all."""
_HELD = {HoldReason.APPROVAL: RunStatus.APPROVAL, HoldReason.RETRY: RunStatus.RETRYING}
_OPEN = {
    CallStatus.RUNNING: RunStatus.RUNNING,
    CallStatus.RECEIVED: RunStatus.RUNNING,
    CallStatus.RETRYING: RunStatus.RETRYING,
    CallStatus.WAITING: RunStatus.JOIN,
    CallStatus.QUEUED: RunStatus.QUEUED,
}


def find(control: Control, selector: Selector, limit: int = ROWS) -> list[FoundRun]:
    """Return the newest runs that match a selector."""
    return [describe(control, match) for match in tags.matches(control, selector, limit)]


def describe(control: Control, match: Match) -> FoundRun:
    """Return a run with its tags and the places of its calls that have not finished."""
    run_calls = _calls_of(control, match.run_id)
    places = [*_places(control, run_calls)] if run_calls else [_unrecorded(control, match)]
    if not places:
        last = max(without_relays(run_calls), key=lambda call: call.finished_at or match.at)
        is_superseded = last.status is CallStatus.SUPERSEDED
        places = [_place(RunStatus.DONE, last, "a later call ran instead" if is_superseded else "")]
    places = _with_present_names(control, places, run_calls)
    # `RunStatus` is declared by precedence: the first place gives the run its status.
    places.sort(key=lambda place: [*RunStatus].index(place.status))
    of_run = [call for call in run_calls if call.run_id == match.run_id]
    first = next((call for call in of_run if not call.parent), None)
    return FoundRun(
        id=match.run_id,
        network=first.network if first else match.network,
        socket=first.socket if first else match.socket,
        began_at=(first and first.sent_at)
        or (match.at if match.at <= control.clock.now() else None),
        calls=len(without_relays(of_run)),
        status=places[0].status,
        places=tuple(places),
        tags=tuple(tags.of_run(control, match.run_id)),
        key=match.key,
    )


def _with_present_names(
    control: Control, places: Sequence[RunPlace], run_calls: Sequence[Call]
) -> list[RunPlace]:
    """Return places under the names that the sockets of their calls have now."""
    present = {
        str(id_): names for id_, names in renamed_queues.present_sockets(control, run_calls).items()
    }
    return [
        structs.replace(place, network=names[0], socket=names[1])
        if (names := present.get(place.call))
        else place
        for place in places
    ]


def _calls_of(control: Control, run_id: str) -> list[Call]:
    """Return the calls of a run, and of the runs in which joins by a field continue its values."""
    with suppress(NotFound):
        return waits.with_held(control, calls.trace(control, run_id, with_senders=False))
    return list(map(waits.call_of_held, waits.held_calls(control, HeldQuery(run_id=run_id))))


def _place(status: RunStatus, call: Call, detail: str = "") -> RunPlace:
    return RunPlace(status, call.network, call.socket, call.id, detail)


def _places(control: Control, run_calls: Sequence[Call]) -> Iterator[RunPlace]:
    """Yield the places of the calls of a run that have not finished successfully."""
    waiting = [call for call in run_calls if call.status in _OPEN and not _is_canvas(call)]
    yield from _open_places(control, waiting)
    with within(_BROKER_TIMEOUT):
        retries = run_progress.queued_retries(control, run_calls)
    if retries and control.store.traffic.cancels.are_dropped([run_calls[0].run_id]):
        retries = {}
    for queue in sorted(set(retries.values())):
        network, socket = split_queue(queue)
        yield _queued(control, network, socket)
    latest = run_progress.latest_attempts(run_calls)
    ended = [call for call in latest if call.id not in retries and call.failure != SKIPPED]
    failed = own_failures(ended)
    dead = _dead_letters(control, failed) if failed else set()
    for call in failed:
        yield _place(RunStatus.DEAD if call.id in dead else RunStatus.FAILED, call, _reason(call))
    for call in run_calls:
        if call.failure and call.is_omitted:
            yield _place(RunStatus.PARTIAL, call, call.failure.message)
    for call in ended:
        # A canvas closes the patterns around a failed step in this way.
        is_around_failure = bool(failed) and call.failure is None and not has_socket(call.socket)
        if call.status is CallStatus.CANCELLED and not (call.is_omitted or is_around_failure):
            yield _place(RunStatus.CANCELLED, call, _reason(call))
    yield from _next_places(control, run_calls, has_open_calls=bool(waiting))


def _is_canvas(call: Call) -> bool:
    return call.status is CallStatus.WAITING and call.started_at is not None


def _reason(call: Call) -> str:
    if call.failure is None:
        return ""
    return f"{call.failure.type}: {call.failure.message}".removeprefix("cancelled: ")


def _open_places(control: Control, waiting: Sequence[Call]) -> Iterator[RunPlace]:
    if not waiting:
        return
    sentences = waits.explain(control, waiting)
    held = {
        call.message.id: _HELD.get(call.reason, RunStatus.HELD)
        for run_id in {call.run_id for call in waiting}
        for call in waits.held_calls(control, HeldQuery(run_id=run_id))
    }
    obstacle = cache(partial(_obstacle, control))
    for call in waiting:
        status = held.get(call.id, _OPEN[call.status])
        detail = sentences.get(call.id, "")
        if status is RunStatus.RUNNING:
            detail = f"on {call.agent}" if call.agent else ""
        elif status is RunStatus.RETRYING:
            detail = "; ".join(filter(None, (detail, f"attempt {call.attempt}: {_reason(call)}")))
        elif status is RunStatus.QUEUED and detail.startswith(waits.DELAYED):
            status = RunStatus.DELAYED
        elif status is RunStatus.QUEUED:
            detail = obstacle(call.network, call.socket)
        elif status is RunStatus.JOIN and not detail and _has_decision(control, call):
            status = RunStatus.QUEUED
            detail = "it has a decision"
        yield _place(status, call, detail)


def _has_decision(control: Control, call: Call) -> bool:
    return bool(control.store.traffic.approvals.decisions([call.id]))


def _dead_letters(control: Control, failed: Sequence[Call]) -> set[str]:
    """Return the calls whose messages are dead letters.

    For long queues, these are all calls that sent nothing over an error plug.
    """
    present = renamed_queues.present_sockets(control, failed)
    dead_ids = set[str]()
    queues = {call.id: dead_queue(queue_of(*present[call.id])) for call in failed}
    with suppress(Unavailable, Denied), within(_BROKER_TIMEOUT):
        for queue, depth in backlog.due_depths(control, set(queues.values())).items():
            of_queue = [call for call in failed if queues[call.id] == queue and depth.ready]
            letters = {call.id for call in of_queue if not call.outputs}
            if of_queue and depth.ready <= _SHORT_QUEUE:
                with suppress(Denied):
                    control.may_read_messages(network_of(queue))
                    letters = {
                        letter.id for letter in backlog.peek(control, queue, limit=_SHORT_QUEUE)
                    }
            dead_ids |= letters
    return dead_ids


def _next_places(
    control: Control, run_calls: Sequence[Call], *, has_open_calls: bool
) -> Iterator[RunPlace]:
    """Yield where outputs wait, which have no record yet."""
    canvases = [call for call in run_calls if _is_canvas(call)]
    places = [*_output_places(control, _without_steps(run_calls, canvases))]
    yield from places
    if canvases and not (places or has_open_calls):
        yield _place(RunStatus.QUEUED, canvases[-1], "its next step has not started")


def _without_steps(run_calls: Sequence[Call], canvases: Sequence[Call]) -> list[Call]:
    """Return the calls of a run as if waiting canvases had no outputs.

    Their outputs are steps, and follow no plug.
    """
    ids = {str(call.id) for call in canvases}
    return [
        structs.replace(
            call,
            outputs=0 if call.id in ids else call.outputs,
            parent="" if call.parent in ids else call.parent,
        )
        for call in run_calls
    ]


def _output_places(control: Control, run_calls: Sequence[Call]) -> Iterator[RunPlace]:
    if run_progress.missing_calls(run_calls) <= 0:
        return
    if control.store.traffic.cancels.are_dropped([run_calls[0].run_id]):
        yield _place(RunStatus.CANCELLED, run_calls[-1], "a user cancelled the run")
    else:
        with within(_BROKER_TIMEOUT):
            targets = run_progress.queued_outputs(control, run_calls)
        for network, socket in targets:
            yield _queued(control, network, socket)


def _queued(control: Control, network: str, socket: SocketName, call: str = "") -> RunPlace:
    return RunPlace(RunStatus.QUEUED, network, socket, call, _obstacle(control, network, socket))


def _obstacle(control: Control, network: str, socket: str) -> str:
    """Return why no worker takes the queued calls of a socket; empty if one does."""
    why = "its processor was removed"
    with suppress(NotFound):
        reason = health.unserved_reason(control, network, socket)
        why = "its socket was removed"
        control.store.flows.socket(socket, network)
        return reason
    return why


def _unrecorded(control: Control, match: Match) -> RunPlace:
    """Return the place of a run whose first message no worker has recorded.

    Queues are counted, not read.
    """
    queue = queue_of(match.network, match.socket)
    run = CallId(match.run_id)
    timer = stored_calls.timer_of(control, run)
    queue = control.store.renaming.history().present(queue, match.at)
    if timer and not is_trash(timer.queue):  # its `at` is its due time, and the timer has followed
        queue = timer.queue
    network, socket = split_queue(queue)
    if calls.is_dropped(control, [run]) or (timer and is_trash(timer.queue)):
        return RunPlace(RunStatus.CANCELLED, network, socket, run, "before it started")
    if timer or match.at > control.clock.now():  # the calls of a broadcast have other IDs
        until = f"until {clock_time(timer.due_at if timer else match.at, 'seconds')}"
        return RunPlace(RunStatus.DELAYED, network, socket, run, until)
    if why := _why_unknown(control, match, queue):
        return RunPlace(RunStatus.UNKNOWN, network, socket, "", why)
    return _queued(control, network, socket, run)


def _why_unknown(control: Control, match: Match, queue: QueueName) -> str:
    """Return why a message without a record may not be queued; empty if it is."""
    network, name = split_queue(queue)
    try:
        if not calls.is_recorded(control, control.store.flows.socket(name, network)):
            return "its processor does not record all calls (`track`)"
    except NotFound:
        return "its socket was removed"
    if (control.clock.now() - match.at).total_seconds() > queued.RECORDED_WITHIN:
        with suppress(Unavailable, Denied), within(_BROKER_TIMEOUT):
            depth = backlog.due_depths(control, [queue]).get(queue)
            if not (depth and depth.total):
                return (
                    "not on record, and its queue is empty: a worker has just taken it, "
                    "or its send failed"
                )
    return ""
