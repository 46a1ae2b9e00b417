"""Selects the failed calls that `flowctl errors` lists, retries or gives up."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec import Struct, structs

from flowctl.errors import (
    Denied,
    Refused,
    Unavailable,
)
from flowctl.model.addresses import (
    QueueName,
    dead_queue,
    live_queue,
    split_queue,
)
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import (
    Failure,
    Message,
)
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.services.calls import left_calls
lazy from flowctl.services.networks import sockets
lazy from flowctl.services.records import call_pages, tags


class Choice(Struct, frozen=True, kw_only=True):
    """A selection of failures; empty means any."""

    names: tuple[str, ...] = ()
    """IDs of calls, or their first characters."""
    processor: str = ""
    socket: str = ""
    type: str = ""
    """The name of the exception."""
    filter: CallFilter = CallFilter()
    repeated: bool = False
    """Whether to include failures that were already retried in their run."""
    with_left: bool = False
    """Whether to include the calls of `left_calls.py`, which come first."""


class ErrorCount(NamedTuple):
    """The failures of one socket with one exception."""

    newest: Call
    calls: int
    messages: int
    """The number of different messages."""


def failures(control: Control, which: Choice) -> list[Call]:
    """Return the selected failed calls, newest first, at most `limit`.

    Raises:
        NotFound: there is no call with this ID.
        Refused: a call that was named did not fail.
    """
    if which.names:
        return [_require_failed(control, name, with_left=which.with_left) for name in which.names]
    limit = which.filter.limit
    failed: list[Call] = []
    # In one page: after a storm of failures, Postgres may sort them all for each.
    for page in failure_pages(control, which, limit):
        failed += page
        if len(failed) >= limit:
            break
    return failed[:limit]


def failure_pages(control: Control, which: Choice, size: int = 0) -> Iterator[list[Call]]:
    """Yield all failed calls of a selection without IDs in pages, newest first."""
    for call_filter in _call_filters(control, which):
        for page in call_pages.pages(control, call_filter, size):
            if page or not call_filter.is_left_behind:
                yield [call for call in page if which.type in ("", _failure_type(call))]


def count_by_error(control: Control, which: Choice) -> list[ErrorCount]:
    """Count the failures of each socket and exception, the newest first."""
    counts = {
        call_id: numbers
        for call_filter in _call_filters(control, which)
        for call_id, numbers in control.store.failure_groups.count(call_filter).items()
    }
    newest = {call.id: call for call in control.store.traffic.calls.find(list(counts))}
    return [
        ErrorCount(newest[call_id], *numbers)
        for call_id, numbers in counts.items()
        if call_id in newest and which.type in ("", _failure_type(newest[call_id]))
    ]


def _call_filters(control: Control, which: Choice) -> list[CallFilter]:
    which = _with_full_name(control, which)
    of_failures = structs.replace(
        which.filter,
        network=which.filter.network or scope(control),
        processor=which.processor,
        socket=which.socket,
        status=(CallStatus.FAILED,),
        text=which.type,
        is_unretried=not which.repeated,
    )
    left = left_calls.filters(control, of_failures) if which.with_left else []
    return [*left, of_failures]


def _with_full_name(control: Control, which: Choice) -> Choice:
    named = sockets.in_filter(control, structs.replace(which.filter, socket=which.socket))
    call_filter = structs.replace(which.filter, network=named.network)
    return structs.replace(which, socket=named.socket, filter=call_filter)


def unrecorded(control: Control, which: Choice) -> list[Call]:
    """Return failed calls for the selected dead letters that have no record, such as after `gc`.

    Their time is that of their send; without one they count as old.
    """
    if which.names or which.filter.version:
        return []

    which = _with_full_name(control, which)
    network = scope(control, which.filter.network)
    sockets_chosen = control.store.flows.sockets(network, which.processor)
    dead = [dead_queue(one.queue) for one in sockets_chosen if which.socket in ("", one.name)]
    since = which.filter.since
    until = which.filter.until

    parked = control.store.traffic.parked
    if which.filter.tags:
        runs = [match.run_id for match in tags.all_matches(control, which.filter.tags)]
        letters = parked.letters_of_runs(runs)
        ids = [id_ for id_, queue in letters.items() if queue in dead]
    else:
        ids = [id_ for queue in parked.counts(dead) for id_ in parked.ids(queue)]

    failed = _without_outcome(control, ids)
    return [
        call
        for call in failed
        if which.type in ("", _failure_type(call))
        and not (since and (call.sent_at is None or call.sent_at < since))
        and not (until and call.sent_at and call.sent_at >= until)
    ]


def of_letters(control: Control, dead: QueueName, ids: Sequence[str]) -> list[Call]:
    """Return the failed calls of dead letters, in the order of these IDs."""
    recorded = control.store.traffic.calls.find(ids)
    by_id: dict[str, Call] = {c.id: c for c in recorded if c.status is CallStatus.FAILED}
    others = control.store.traffic.parked.letters(id_ for id_ in ids if id_ not in by_id)
    by_id |= {id_: _call_of_letter(dead, sent.message) for id_, sent in others.items()}
    return [by_id[id_] for id_ in dict.fromkeys(ids) if id_ in by_id]


def _without_outcome(control: Control, ids: Sequence[CallId]) -> list[Call]:
    """Return failed calls for the dead letters whose calls are not recorded, or queued."""
    traffic = control.store.traffic
    if not (unknown := set(ids) - traffic.calls.dequeued_ids(ids)):
        return []
    letters = traffic.parked.letters(unknown).values()
    return [_call_of_letter(sent.queue, sent.message) for sent in letters]


def _call_of_letter(dead: QueueName, letter: Message) -> Call:
    """Return the failed call that a dead letter without a record stands for."""
    kind, _, text = letter.reason.partition(": ")
    network, socket = split_queue(live_queue(dead))
    return call_of(
        letter,
        network=network,
        socket=socket,
        status=CallStatus.FAILED,
        worker="",
        agent="",
        outputs=0,
        failure=Failure(type=kind, message=text),
    )


def not_retried(control: Control, calls: Sequence[Call]) -> list[Call]:
    """Return those of these calls that were not retried in their run."""
    retried = control.store.traffic.retries.find_retries(calls)
    return [call for call in calls if call.id not in retried]


def _failure_type(call: Call) -> str:
    return call.failure.type if call.failure else ""


def _require_failed(control: Control, name: str, *, with_left: bool) -> Call:
    call = control.store.traffic.calls.get(name)
    if call.status is CallStatus.FAILED or (with_left and left_calls.is_left(call)):
        return call

    left_calls.refuse([call])
    state = control.store.traffic.runs.state(call.run_id)
    remedy = f"flowctl replay {call.id} runs it again as a new run"
    if call.canvas:  # the replay of a step lacks the later steps
        remedy = f"flowctl show run {call.run_id} shows what became of its composition"
    raise Refused(
        f"call {call.id} is {call.status}, it did not fail",
        remedy=(state and interrupted_retry_advice(control, state)) or remedy,
    )


def interrupted_retries(control: Control, state: RunState) -> list[Call]:
    """Return the calls of a run that are recorded as queued, and still have dead letters.

    A retry by 0.9.0 took two steps, and its end or an outage could separate them.
    """
    traffic = control.store.traffic
    if state.count(RunStatus.QUEUED):
        with suppress(Denied):  # the payloads are hidden
            reopened = traffic.retries.find_requeued(
                list(traffic.parked.letters_of_runs([state.id]))
            )
            return _without_outcome(control, sorted(map(CallId, reopened)))
    return []


def interrupted_retry_advice(control: Control, state: RunState) -> str:
    """Return how to complete the `interrupted_retries` of a run; empty if none is known."""
    with suppress(Unavailable):
        if interrupted_retries(control, state):
            return f"a retry was interrupted; complete it: flowctl errors retry --run {state.id}"
    return ""
