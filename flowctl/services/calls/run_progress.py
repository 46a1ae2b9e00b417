"""Finds out whether a run has ended.

A queued call has no record, but the record of its parent counts it as an output. So a run goes on
while it has more outputs than calls that resulted from them, unless it was cancelled, or the
missing messages were lost or go to a processor that does not record them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress

from flowctl.errors import Denied, NotFound, Refused, StateDenied, Unavailable
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    has_socket,
    place_of,
    processor_of,
    queue_of,
    socket_queue,
    split_queue,
)
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import COMPLETE, place_id
from flowctl.model.calls.messages import RESULT_PLUG, Failure
from flowctl.model.calls.plug_messages import SKIPPED
from flowctl.model.calls.relays import own_failures
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Plug, PlugKind, Track
from flowctl.model.networks.naming import target_place
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.calls import calls, queued
from flowctl.services.calls.outcomes import MissingCall
from flowctl.services.calls.stalled_calls import Places, StallWatch
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.networks import renamed_queues
from flowctl.services.queues import backlog, queues, stored_calls
from flowctl.services.waiting import ConditionState
from flowctl.text.formatting import first_of, plural


class RunProgress:
    """Follows one run, given as for `calls.run`.

    Without `is_awaited`, as for the overlap of schedules, obstacles are no errors, and a value that
    waits in a join counts as ended, as does a call that a function sent with a delay.
    """

    def __init__(self, control: Control, name: str, *, is_awaited: bool = True) -> None:
        self._is_awaited = is_awaited
        self._control = control
        self._name = name
        self._missing = MissingCall([CallId(name)])
        self._stall = StallWatch(control)
        self._recorded = 0
        self._active_at = 0.0
        """When a call was last seen to run, to be queued, or to get its record."""
        self.is_partial = False
        """Whether the last `check` found that a gather or join continued without a value."""
        self.failed = 0
        """The number of failed calls, once the run has ended."""
        self.unrecorded: list[str] = []
        """The processors at which the run may continue unseen after its recorded calls ended."""

    def check(self) -> ConditionState:
        """Return whether all calls of the run have ended, and no further one will be recorded.

        Raises:
            NotFound: no call of the run is recorded yet.
            Refused: the run is awaited, and no call is queued either, or one waits for a processor
                that cannot run.
        """
        control, now = self._control, self._control.clock.monotonic()
        try:
            run_calls = calls.run(control, self._name)
        except NotFound as unrecorded:
            if not self._is_awaited:
                raise
            return self._without_record(unrecorded)
        omitted = next((call for call in run_calls if call.is_omitted), None)
        self.is_partial = omitted is not None
        if unfinished := self._count_unfinished(run_calls):
            self._active_at = now
            return ConditionState(False, f"{unfinished} of {len(run_calls)} calls not finished")
        if self._is_awaited and (awaited := control.store.traffic.retries.find_awaited(run_calls)):
            call = next((own for own in run_calls if own.id == awaited[0].failed_step), awaited[0])
            sentence = f"a gather or join waits for call {call.id} of {call.socket}"
            remedy = f"retry that call, or end the run: flowctl cancel --run {call.run_id}"
            return ConditionState(False, sentence, remedy)
        retries = unrecorded_retries(control, run_calls)
        missing = max(0, missing_calls(run_calls)) + len(retries)
        is_open = missing > 0 and not control.store.traffic.cancels.are_dropped(
            [run_calls[0].run_id]
        )
        if is_open and (names := {*_next_queues(control, run_calls), *retries.values()}):
            if len(run_calls) != self._recorded or _may_be_queued(control, run_calls, names):
                self._recorded, self._active_at = len(run_calls), control.clock.monotonic()
            if now - self._active_at < queued.RECORDED_WITHIN:
                self._check_consumers(names)
                return ConditionState(False, f"{plural(missing, 'call')} not started")
        return self._end(run_calls, omitted)

    def _end(self, run_calls: Sequence[Call], omitted: Call | None) -> ConditionState:
        unrun = (call.failure for call in run_calls if call.is_unrun and not call.is_omitted)
        failure = next((why for why in unrun if why and why.type != SKIPPED.type), None)
        self.failed = len(own_failures(latest_attempts(run_calls)))
        if self._is_awaited:
            self.unrecorded = _unrecorded_processors(self._control, run_calls)
        return self._done_state(failure, omitted, _outcome(run_calls))

    def _check_consumers(self, names: set[QueueName]) -> None:
        if self._is_awaited:
            self._stall.check(lambda: _consumers(self._control, names))

    def _without_record(self, unrecorded: NotFound) -> ConditionState:
        """Return the end of a run whose first call will never be recorded.

        Raises `unrecorded` while the call may still get a record.
        """
        try:
            answer = self._missing.outcome(self._control)
        except NotFound as error:
            raise Refused(error.message, remedy=error.remedy) from error
        if answer is None:
            self._stall.check_call(self._name)
            raise unrecorded
        return self._done_state(answer.failure)

    def _done_state(
        self, failure: Failure | None, omitted: Call | None = None, outcome: str = "done"
    ) -> ConditionState:
        if omitted and omitted.failure:
            outcome = f"partial: {omitted.socket}: {omitted.failure.message}"
        sentence = f"run {self._name} is {outcome}"
        if self.unrecorded and outcome == "done":
            sentence = f"run {self._name} has no unfinished recorded call"
        if failure:
            sentence += f"; a call did not run: {failure.type}: {failure.message}"
        if self.unrecorded:
            sentence += (
                f"; it may continue at {first_of(self.unrecorded)}, whose calls `track` omits"
            )
        return ConditionState(True, sentence)

    def _count_unfinished(self, run_calls: Sequence[Call]) -> int:
        sent: defaultdict[QueueName, list[str]] = defaultdict(list)
        for call in run_calls:
            if call.status is CallStatus.QUEUED and call.parent and not call.plug:
                sent[queue_of(call.network, call.socket)].append(call.id)
        count = sum(map(self._is_unfinished, run_calls))
        if not self._is_awaited:
            delayed = (stored_calls.find_delayed(self._control, *item) for item in sent.items())
            return count - sum(map(len, delayed))
        if sent:
            self._check_consumers(set(sent))
        return count

    def _is_unfinished(self, call: Call) -> bool:
        if call.status is CallStatus.WAITING and call.started_at is None:
            return self._is_awaited
        return call.status not in TERMINAL


def _outcome(run_calls: Sequence[Call]) -> str:
    """Return how a run has ended, apart from omitted values."""
    latest = latest_attempts(run_calls)
    if failed := sum(not call.is_unrun for call in own_failures(latest)):
        return f"over: {plural(failed, 'call')} failed"
    if cancelled := sum(map(_is_cancelled_by_user, latest)):
        return f"over: {plural(cancelled, 'call')} cancelled"
    return "done"


def _is_cancelled_by_user(call: Call) -> bool:
    return call.failure is not None and call.failure.type == BY_USER.type


def may_be_retried(found: Sequence[Call]) -> list[Call]:
    """Return the calls that may have a retry.

    These are failures, also those that were given up while it was queued.
    """
    return [c for c in found if c.status is CallStatus.FAILED or _is_cancelled_by_user(c)]


def _consumers(control: Control, names: set[QueueName]) -> Places:
    """Return the processors of those queues that contain messages."""
    return [health.consumer_of(control, name) for name in queues.count_waiting(control, names)]


def missing_calls(found: Sequence[Call]) -> int:
    """Return the number of outputs without a record; a retry is not the output of a call."""
    resulted = sum(bool(call.parent and not call.replays) for call in found)
    return sum(call.outputs for call in found) - resulted


def latest_attempts(found: Sequence[Call]) -> list[Call]:
    """Return the calls of a run without the failures whose retry is among them."""
    retried = {call.replays for call in found}
    return [call for call in found if call.id not in retried]


def unrecorded_retries(control: Control, found: Sequence[Call]) -> dict[CallId, QueueName]:
    """Return the queue of each failure of a run whose retry will get a record, but has none yet."""
    failed = may_be_retried(latest_attempts(found))
    retried: Collection[CallId] = ()
    with suppress(StateDenied):  # an account that may only call
        retried = control.store.traffic.retries.find_retries(failed) if failed else ()
    if not retried:
        return {}
    processors = control.store.flows.processors()
    recorded = {(own.network, own.name) for own in processors if own.spec.track is Track.ALL}
    places = renamed_queues.present_sockets(control, [c for c in failed if c.id in retried])
    return {
        CallId(id_): queue_of(network, socket)
        for id_, (network, socket) in places.items()
        if (network, processor_of(socket)) in recorded
    }


def _unrecorded_processors(control: Control, run: Sequence[Call]) -> list[str]:
    """Return the processors without `track: all` that may have these calls' missing outputs."""
    if missing_calls(run) <= 0:
        return []
    flows = control.store.flows
    senders = [call for call in run if call.outputs]
    places = renamed_queues.present_sockets(control, senders)
    sources = {(*places[call.id], call.failure is not None) for call in senders}
    targets = set()
    for plug in flows.plugs():
        if (*_source_place(plug), plug.spec.kind is PlugKind.ERROR) in sources:
            network, socket = target_place(plug.network, plug.spec)
            targets.add((network, processor_of(socket)))
    return sorted(
        processor.name
        for processor in flows.processors()
        if (processor.network, processor.name) in targets and processor.spec.track is not Track.ALL
    )


def queued_outputs(control: Control, found: Sequence[Call]) -> list[tuple[str, SocketName]]:
    """Return the networks and sockets for which the `missing_calls` of a run wait.

    There are none if they will stay missing.
    """
    names = _next_queues(control, found)
    now = control.clock.now()
    ends = [(now - call.finished_at).total_seconds() for call in found if call.finished_at]
    with suppress(Unavailable, Denied):
        is_recent = min(ends, default=0.0) < queued.RECORDED_WITHIN
        if not (names and (is_recent or _may_be_queued(control, found, names))):
            return []
    relayed = {call.parent for call in found if call.plug == RESULT_PLUG}
    unrelayed = [call for call in _composing(found) if call.id not in relayed]
    places = renamed_queues.present_sockets(control, unrelayed).values()
    if returning := sorted({place for place in places if queue_of(*place) in names}):
        return returning  # the outcome of a composition has yet to reach the plugs of its task
    used = {call.plug for call in found}
    plugs = control.store.flows.plugs()
    plugs = [plug for plug in plugs if plug.queue in names]
    if not any(call.failure for call in found):
        plugs = [plug for plug in plugs if plug.spec.kind is not PlugKind.ERROR]
    unused = [plug for plug in plugs if plug.name not in used]
    others = [split_queue(name) for name in names if name.endswith(f".{COMPLETE}")]
    return sorted(
        {target_place(plug.network, plug.spec) for plug in unused or plugs} or set(others)
    )


def queued_retries(control: Control, found: Sequence[Call]) -> dict[CallId, QueueName]:
    """Return the `unrecorded_retries` whose queues contain any message."""
    if not (retries := unrecorded_retries(control, found)):
        return {}
    with suppress(Unavailable, Denied):
        depths = backlog.due_depths(control, set(retries.values()))
        filled = {queue for queue, depth in depths.items() if depth.total}
        return {id_: queue for id_, queue in retries.items() if queue in filled}
    return {}


def _may_be_queued(control: Control, run_calls: Sequence[Call], names: set[QueueName]) -> bool:
    """Return whether these calls' outputs are in the outbox or held, or a queue is not empty."""
    if stored_calls.holds_run(control, run_calls[0].run_id):
        return True
    # An open composition returns to the name that its task had at its start.
    names = names | control.store.renaming.history().former(names).keys()
    owners = set(stored_calls.unsent_owners(control, names).values())
    if any(call.id in owners for call in run_calls):
        return True
    # Not timers: a call that waits for a retry has a record.
    return any(depth.total for depth in backlog.due_depths(control, names).values())


def _next_queues(control: Control, run_calls: Sequence[Call]) -> set[QueueName]:
    """Return the queues in which outputs of these calls can wait to be recorded."""
    flows = control.store.flows
    senders = set(
        renamed_queues.present_sockets(control, [c for c in run_calls if c.outputs]).values()
    )
    specs = {
        (processor.network, processor.name): processor.spec for processor in flows.processors()
    }

    def is_recorded(network: str, socket: str) -> bool:
        spec = specs.get((network, processor_of(SocketName(socket))))
        return spec is not None and spec.track is Track.ALL

    plugs = [plug for plug in flows.plugs() if _source_place(plug) in senders]
    recorded = [plug for plug in plugs if is_recorded(*target_place(plug.network, plug.spec))]
    if len(recorded) < len(plugs):
        # Outputs will stay missing, so messages of other runs in a queue must not count for ever.
        used = {call.plug for call in run_calls}
        recorded = [plug for plug in recorded if plug.name not in used]
    processors = {(network, processor_of(socket)) for network, socket in senders}
    canvases = [place for place in processors & specs.keys() if specs[place].canvas]
    ends = {socket_queue(*place, COMPLETE) for place in canvases}
    composing = renamed_queues.present_sockets(control, _composing(run_calls)).values()
    ends |= {queue_of(*place) for place in composing if is_recorded(*place)}
    return {plug.queue for plug in recorded} | ends


def _composing(run_calls: Sequence[Call]) -> list[Call]:
    """Return the tasks that returned a composition, whose outcome returns to their own queue."""
    ids = {call.id for call in run_calls}
    tasks = (call for call in run_calls if call.outputs and has_socket(call.socket))
    return [call for call in tasks if place_id(call.id, (0,)) in ids]


def _source_place(plug: Plug) -> tuple[str, str]:
    return place_of(plug.network, plug.spec.source)
