"""The calls of a run that need a person: the failed ones, and those that await a decision."""

from collections.abc import Sequence
from itertools import chain

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import Denied, FlowError, NotFound, Refused
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.tags import Selector
from flowctl.model.ids import CallId
from flowctl.services.control import Control
lazy from flowctl.services.calls import approvals, run_states
lazy from flowctl.services.records import call_descent, call_selectors
lazy from flowctl.services.repairs import failed_calls

_MOST = 100_000


def failed(control: Control, name: str) -> list[Call]:
    """Return the failures without a retry of a run, given as for `run_states.read`.

    A retry that was interrupted does not count.

    Raises:
        NotFound: there is no such run.
        Refused: it has none.
    """
    state = run_states.read(control, name)
    which = failed_calls.Choice(filter=CallFilter(run_id=state.id, limit=_MOST), repeated=True)
    # The replayed ones stay, so that the answer names their replay.
    calls = failed_calls.not_retried(
        control, failed_calls.failures(control, which)
    ) + failed_calls.interrupted_retries(control, state)
    if not calls:
        raise Refused(
            f"run {state.id[:12]} has no failed call to retry: its status is {state.status}",
            remedy="list those that have: flowctl ls runs --status failed",
        )
    return calls


def undecided(control: Control, name: str) -> list[CallId]:
    """Return the calls that wait for a decision in a run, given as for `run_states.read`.

    Raises:
        NotFound: there is no such run.
        Refused: it has none.
    """
    state = run_states.read(control, name)
    if not (by_run := control.store.traffic.run_search.undecided([state.id], _MOST)):
        raise Refused(
            f"run {state.id[:12]} waits for no decision: its status is {state.status}",
            remedy="list those that do: flowctl ls runs --waits approval",
        )
    return by_run[state.id]


def undecided_by_tags(control: Control, selector: Selector) -> list[CallId]:
    """Return the calls that wait for a decision in the runs with some tags.

    Raises:
        NotFound: no run has the tags.
        Refused: no call waits, or some belong to other values of the tags.
    """
    traffic = control.store.traffic
    run_ids = call_selectors.run_ids(control, CallFilter(tags=selector), _MOST + 1)
    if len(run_ids) > _MOST:
        raise Refused(f"more than {_MOST:,} runs match", remedy="add another tag")

    by_run = traffic.run_search.undecided(run_ids, _MOST)
    if not (call_ids := list(chain.from_iterable(by_run.values()))):
        raise Refused(
            f"nothing to decide: no call waits in {plural(len(run_ids), 'run')} with this tag",
            remedy="list those that do: flowctl ls runs --waits approval",
        )

    if others := call_descent.other_tags(control, selector, traffic.calls.find(call_ids)):
        raise Refused(
            f"nothing was decided: that would also decide about {first_of(others)}",
            remedy="name the calls by their IDs: flowctl ls approvals",
        )
    return call_ids


def decide(control: Control, call_ids: Sequence[str], verdict: Verdict) -> list[str]:
    """Decide about calls; return why some were refused, such as by another user's decision.

    Raises:
        FlowError: all were.
    """
    refusals: list[FlowError] = []
    for call_id in call_ids:
        try:
            approvals.decide_exactly(control, call_id, verdict)
        except (Refused, Denied, NotFound) as refusal:
            refusals.append(refusal)
    if len(refusals) == len(call_ids):
        raise refusals[0]
    return [refusal.message for refusal in refusals]
