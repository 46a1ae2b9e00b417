"""Compares both sides of each rollout, and promotes or withdraws its canary.

The evidence and its position in the events are one value in the row of the rollout. Nothing is kept
between looks, so the next leader continues without missing a call or counting one twice.

The canary gets a share of the runs from `serving_at` on; `previous` has the versions of the stable
side. The evidence is what was counted of the calls of both sides, and `flowctl/planning/verdict.py`
decides from it.
"""

import logging
from collections.abc import Iterable, Iterator
from datetime import datetime

from flowctl.errors import Conflict, Denied, FlowError, NotFound, Refused
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.call_events import Attempt, parse_mark, unpack
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.cluster.evidence import Evidence, evidence_of
from flowctl.model.cluster.rollouts import Rollout, RolloutState
from flowctl.model.states import CallStatus
from flowctl.planning.comparisons import (
    compare_runs,
    observe,
    observe_failed_runs,
    observe_new_socket,
)
from flowctl.planning.verdict import Action, Decision, RunningCall, decide
from flowctl.services.control import Control
from flowctl.services.networks import rollout_ends
from flowctl.services.queues import stored_calls
from flowctl.services.records.commit_events import batches_after

log = logging.getLogger(__name__)

INTERVAL = 1.0
"""Seconds between looks while a rollout is active."""
_MOST_RUNNING = 200
"""The oldest running calls that are read of each version."""
_TIMED = (RunStatus.DELAYED, RunStatus.RETRYING)
_REFUSED = "the scheduler cannot "
_NOT_LOADED = "its hosts have not loaded it yet"


def judge_all(control: Control, term: int | None) -> int:
    """Look at each active rollout once, and return their number.

    Raises:
        Conflict: this scheduler no longer leads.
        FlowError: a look failed; the other rollouts were looked at.
    """
    active = control.store.rollouts.active()
    failure = None
    for rollout in active:
        try:
            _judge(control, rollout, term)
        except Conflict:
            raise
        except FlowError as error:
            failure = error
    if failure:
        raise failure
    return len(active)


def _judge(control: Control, rollout: Rollout, term: int | None) -> None:
    rollouts = control.store.rollouts
    evidence = evidence_of(rollout.evidence)
    if rollout.serving_at is None:  # before `observe`, after which the canary gets calls
        evidence.mark = str(control.store.events.mark())
        rollouts.note(rollout, term=term, evidence=evidence.text())

    if failure := rollouts.observe(rollout):
        decision = Decision(Action.WITHDRAW, failure)
    elif rollout.serving_at is None:
        decision = Decision(Action.WAIT, _NOT_LOADED)
    elif compared := _compare(control, rollout, evidence):
        decision = compared
    else:
        rollouts.note(rollout, term=term, evidence=evidence.text())
        return

    _carry_out(control, rollout, evidence, decision, term)


def _compare(control: Control, rollout: Rollout, evidence: Evidence) -> Decision | None:
    """Add the latest calls to the evidence and decide; None if more must be read first."""
    # First, so that a call which ends meanwhile is among the running or the ended ones.
    now = control.clock.now()
    running = list(_running(control, rollout, now))

    unknown = {id_ for id_, run in evidence.open_runs.items() if not run.has_ended}
    states = list(control.store.traffic.runs.states(unknown).values())
    ended = unknown - _continuing_runs(control, rollout, states)

    observed = {*rollout.previous, *(processor_of(SocketName(s)) for s in rollout.new_sockets)}
    is_complete = False
    begin = parse_mark(evidence.mark) if evidence.mark else control.store.events.mark()
    for mark, event in batches_after(control, begin, rollout.network):
        evidence.mark = str(mark)
        is_complete = event is None
        if event and event.object in observed:
            for attempt in unpack(event.note).attempts:
                if _counts(attempt, rollout):
                    _observe(evidence, attempt, rollout)

    if is_complete:
        failed = (state.id for state in states if state.failed or state.omitted or state.caught)
        observe_failed_runs(evidence, failed)
    compare_runs(evidence, ended if is_complete else (), now.timestamp())

    processors = sorted(rollout.previous.keys() - rollout.followers)
    decision = decide(evidence, processors, running, now.timestamp(), rollout.new_sockets)
    return decision if is_complete or decision.action is Action.WITHDRAW else None


def _continuing_runs(control: Control, rollout: Rollout, states: Iterable[RunState]) -> set[str]:
    """Return the runs from which a further call is expected within the time limit.

    The others have ended, or wait for a person, or for a delay or retry that ends after that limit.
    """
    busy = [state for state in states if not state.is_at_rest]
    timed = [calls.call for state in busy for calls in state.waits if calls.status in _TIMED]
    due_times = stored_calls.due_times(control, timed) if timed else {}
    limit = max(rollout.deadline, control.clock.now())
    late = {call for call, due_at in due_times.items() if due_at > limit}
    return {state.id for state in busy if not state.waits or {c.call for c in state.waits} - late}


def _observe(evidence: Evidence, attempt: Attempt, rollout: Rollout) -> None:
    if attempt.socket in rollout.new_sockets:
        observe_new_socket(evidence, attempt)
    else:
        observe(evidence, attempt, is_new=attempt.version == rollout.version)


def _counts(attempt: Attempt, rollout: Rollout) -> bool:
    """Return whether a version is responsible for an attempt.

    It also is if it refused the input before the start. Retries by users are no fair sample: they
    have failed before, and only the canary gets them.
    """
    assert rollout.serving_at is not None
    is_own = attempt.has_run or attempt.version in (rollout.version, *rollout.previous.values())
    is_in_time = attempt.started >= rollout.serving_at.timestamp() * 1e6
    return is_own and is_in_time and not attempt.is_retried


def _running(control: Control, rollout: Rollout, now: datetime) -> Iterator[RunningCall]:
    """Yield the longest running calls of both sides, except the canary's in retried runs."""

    def read(version: int, processor: str = "") -> list[Call]:
        running = CallFilter(
            network=rollout.network,
            processor=processor,
            status=(CallStatus.RUNNING,),
            version=version,
            ascending=True,
            limit=_MOST_RUNNING,
        )
        return control.store.traffic.calls.page_after(running)[0]

    new = [call for call in read(rollout.version) if _owner(call) in rollout.previous]
    retried = control.store.traffic.settlements.retried_runs({call.run_id for call in new})
    new = [call for call in new if call.run_id not in retried]
    old = [call for name, version in rollout.previous.items() for call in read(version, name)]
    for call in (*new, *old):
        seconds = (now - (call.started_at or now)).total_seconds()
        yield RunningCall(call.socket, call.version == rollout.version, seconds)


def _owner(call: Call) -> str:
    return processor_of(call.socket)


def _carry_out(
    control: Control, rollout: Rollout, evidence: Evidence, decision: Decision, term: int | None
) -> None:
    rollouts = control.store.rollouts
    (action, reason) = decision
    # After its time limit only a user promotes a canary; it can still be withdrawn here.
    if action is Action.PROMOTE and rollout.state is RolloutState.UNDECIDED:
        action = Action.WAIT
        was_refused = rollout.reason.startswith(_REFUSED)
        reason = rollout.reason if was_refused else f"after its time limit it proved {reason}"
    is_late = action is Action.WAIT and control.clock.now() >= rollout.deadline
    state = RolloutState.UNDECIDED if is_late else rollout.state
    if action is not Action.WAIT:  # the row is kept, and read for alerts
        for socket in evidence.sockets.values():
            socket.runs.clear()
        evidence.open_runs.clear()
    columns = {"evidence": evidence.text(), "reason": reason, "state": state}
    if any(getattr(rollout, name) != value for name, value in columns.items()):
        rollouts.note(rollout, term=term, **columns)
    if action is not Action.WAIT and (refusal := _end(control, rollout, decision, term)):
        state, reason = RolloutState.UNDECIDED, refusal
        rollouts.note(rollout, term=term, state=state, reason=reason)

    if state is not rollout.state:
        event = Event(
            id=0,
            at=control.clock.now(),
            kind="rollout",
            object=rollout.name,
            action=state,
            note=reason,
            network=rollout.network,
        )
        control.store.events.add([event])


def _end(control: Control, rollout: Rollout, decision: Decision, term: int | None) -> str:
    """Carry out a verdict; if one of its changes is refused, return why a user has to do that."""
    verb = decision.action.name.lower()
    end = rollout_ends.promote if decision.action is Action.PROMOTE else rollout_ends.withdraw
    try:
        if end(control, rollout, decision.reason, term):
            log.warning("%s canary %s: %s", verb, rollout.name, decision.reason)
    except (Denied, NotFound, Refused) as error:
        return f"{_REFUSED}{verb} it: {error.message}"
    return ""
