"""Cancels whole runs for users, and gives up their failures, which could not be retried.

`calls/cancellations.py` has the requests, and the wait for the workers.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from flowctl.errors import FlowError, NotFound, Unavailable
from flowctl.model.calls.call_queries import Cancelled
from flowctl.model.calls.runs import RunStatus
from flowctl.model.ids import CallId
from flowctl.services.calls.outcomes import MissingCall
from flowctl.services.control import Control
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.calls import calls, cancellations, run_states
lazy from flowctl.services.repairs import removed_failures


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
        try:
            outcomes[name] = request_open_run(control, name)
        except Unavailable:
            raise
        except FlowError as error:
            outcomes[name] = error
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
        is_done = state.status in (RunStatus.DONE, RunStatus.PARTIAL)
        if is_done and not tagged_calls.may_continue(state, calls.run(control, state.id)):
            return Cancelled(run_id=state.id, calls=0, values=0, canvases=0, was_done=True)
    requested = cancellations.request_run(control, name)
    return replace(requested, only_in=cancellations.check_reach(control, "run", requested.run_id))


def is_unknown(control: Control, id_: str) -> bool:
    """Return whether a complete search finds no record and no message with a cancelled ID."""
    if control.store.tags.known_runs([id_]) or control.store.traffic.runs.state(id_):
        return False
    # Twice, because a worker may have taken the message during the first search.
    missing = MissingCall([CallId(id_)])
    return missing.is_unknown(control) and missing.is_unknown(control)


def run_outcomes(
    control: Control, requested: Sequence[Cancelled], silent: tuple[str, ...]
) -> list[Cancelled]:
    """Give up the failures of cancelled runs, and return what became of these runs.

    `silent` is from `await_workers`: until then, further calls may fail.
    """
    whole = [gone.run_id for gone in requested if gone.only is None]
    given_up, kept = removed_failures.cancel_in_runs(control, whole)
    return [
        replace(
            cancellations.run_outcome(control, gone, silent),
            given_up=given_up[gone.run_id],
            failed=kept[gone.run_id],
        )
        for gone in requested
    ]
