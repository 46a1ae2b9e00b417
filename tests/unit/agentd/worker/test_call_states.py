"""The life cycle of a call in its worker."""

import pytest

from agentd.worker.call.active_call import TRANSITIONS, CallState
from tests.support.flows import item, route


def reachable(first: CallState, without: CallState | None = None) -> set[CallState]:
    found = {first}
    while more := {state for known in found for state in TRANSITIONS[known]} - found - {without}:
        found |= more
    return found


def test_every_state_lies_between_arrival_and_release() -> None:
    assert reachable(CallState.RECEIVED) == set(CallState)
    assert all(CallState.RELEASED in reachable(state) for state in CallState)


@pytest.mark.parametrize("stage", [CallState.WAITING, CallState.READY])
def test_no_call_runs_without_its_admission(stage: CallState) -> None:
    assert CallState.RUNNING not in reachable(CallState.RECEIVED, without=stage)


def test_a_suspect_call_runs_only_after_its_start_is_counted() -> None:
    assert CallState.RUNNING not in reachable(CallState.SUSPECT, without=CallState.COUNTING)


def test_a_call_that_started_is_released_only_with_an_outcome_or_after_a_reset() -> None:
    started = {CallState.RUNNING, CallState.SHOWN, CallState.CLAIMED}
    following = set().union(*(TRANSITIONS[state] for state in started))
    assert following - started == {CallState.ENDED, CallState.READY}
    assert reachable(CallState.ENDED) == {CallState.ENDED, CallState.RELEASED}


def test_a_move_that_the_table_does_not_allow_fails() -> None:
    call = item(route(), CallState.RUNNING)
    call.move(CallState.ENDED)
    with pytest.raises(RuntimeError, match="call c1 is ended and cannot become running"):
        call.move(CallState.RUNNING)
    assert call.state is CallState.ENDED
