"""Cancels whole runs for users, and gives up their failures, which could not be retried.

`calls/cancellations.py` has the requests, and the wait for the workers.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import Denied, FlowError, NotFound, Refused, Unavailable
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId, RunId
from flowctl.services.calls.outcomes import MissingCall
from flowctl.services.control import Control
from flowctl.services.repairs.plans import Progress, ignore_progress
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.calls import calls, cancellations, run_states
lazy from flowctl.services.records import tags
lazy from flowctl.services.repairs import removed_failures

_DONE = (RunStatus.DONE, RunStatus.PARTIAL)


def cancel_run(control: Control, name: str) -> Cancelled:
    """Cancel a run, given by its ID or that of a call: running, waiting and queued calls.

    Raises:
        NotFound: it is not even an ID.
    """
    requested = [request_open_run(control, name)]
    (cancelled,) = run_outcomes(control, requested, cancellations.await_workers(control, requested))
    return cancelled


def cancel_runs(
    control: Control, names: Sequence[str], advance: Callable[[], None]
) -> list[Cancelled | FlowError]:
    """Do the same for several runs, and wait only once; `advance` follows each request."""
    outcomes: dict[str, Cancelled | FlowError] = {}
    for name in names:
        outcomes[name] = _try_request(control, name)
        advance()
    begun = {name: gone for name, gone in outcomes.items() if isinstance(gone, Cancelled)}
    requested = list(begun.values())
    ended = run_outcomes(control, requested, cancellations.await_workers(control, requested))
    outcomes.update(zip(begun, ended, strict=True))
    return list(outcomes.values())


def request_open_run(control: Control, name: str) -> Cancelled:
    """Request the cancellation of a run, unless it is known to have nothing left.

    Raises:
        NotFound: it is not even an ID, or the run is in none of the account's networks.
    """
    control.refuse_readonly()
    control.refuse_caller()
    with suppress(NotFound):  # its first message may be queued
        state = run_states.read(control, name)
        if state.status in _DONE and not _needs_cancellation(control, state):
            return Cancelled(run_id=state.id, calls=0, values=0, canvases=0, was_done=True)
    requested = cancellations.request_run(control, name)
    return replace(requested, only_in=cancellations.check_reach(control, "run", requested.run_id))


def request_open_runs(
    control: Control, run_ids: Sequence[RunId], progress: Progress = ignore_progress
) -> dict[RunId, Cancelled | FlowError]:
    """Do the same for any number of runs; the refusal of one does not keep the others.

    Raises:
        Unavailable: the database does not respond.
    """
    requested: dict[RunId, Cancelled | FlowError] = {}
    for portion in tags.portions(run_ids):
        together = _request_together(control, portion)
        for run_id in portion:
            requested[run_id] = together.get(run_id) or _try_request(control, run_id)
        progress(len(requested), len(run_ids))
    return requested


def _request_together(control: Control, run_ids: Sequence[RunId]) -> dict[RunId, Cancelled]:
    """Return the runs that were cancelled in one transaction; none if one is refused."""
    with suppress(Refused, Denied):
        return {one.run_id: one for one in cancellations.request_together(control, run_ids)}
    return {}


def _try_request(control: Control, name: str) -> Cancelled | FlowError:
    try:
        return request_open_run(control, name)
    except Unavailable:
        raise
    except FlowError as error:
        return error


def _needs_cancellation(control: Control, state: RunState) -> bool:
    is_open = bool(control.store.traffic.open_runs.among([state.id], {state.id: state}))
    return tagged_calls.needs_cancellation(state, calls.run(control, state.id), is_open=is_open)


def is_unknown(control: Control, id_: str) -> bool:
    """Return whether a complete search finds no record and no message with a cancelled ID."""
    if control.store.tags.known_runs([id_]) or control.store.traffic.runs.state(id_):
        return False
    # Twice, because a worker may have taken the message during the first search.
    missing = MissingCall([CallId(id_)])
    return missing.is_unknown(control) and missing.is_unknown(control)


def run_outcomes(
    control: Control,
    requested: Sequence[Cancelled],
    silent: tuple[str, ...],
    progress: Progress = ignore_progress,
) -> list[Cancelled]:
    """Give up the failures of cancelled runs, and return what became of these runs.

    `silent` is from `await_workers`: until then, further calls may fail.
    """
    outcomes: list[Cancelled] = []
    for portion in tags.portions(requested):
        whole = [gone.run_id for gone in portion if gone.only is None]
        given_up, states = removed_failures.cancel_in_runs(control, whole)
        for gone in portion:
            state = states.get(gone.run_id)
            # A run on record that has ended neither cleans up, nor may have run unseen.
            is_plain = state is not None and state.has_ended and not silent
            outcome = gone if is_plain else cancellations.run_outcome(control, gone, silent)
            failed = state.failed if state else 0
            outcomes.append(replace(outcome, given_up=given_up[gone.run_id], failed=failed))
        progress(len(outcomes), len(requested))
    return outcomes
