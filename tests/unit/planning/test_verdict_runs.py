"""The verdict on a canary agrees with the known faults of generated runs with several calls."""

from itertools import product

import pytest

from flowctl.planning.verdict import Action
from tests.unit.generated_runs import FETCH, SHAPES, UNREPORTED, Fault, Release

SOUND = Fault(0)
FAILURES = ("fails", "is caught", "is retried", "is retried for an hour")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "kind", "place"), list(product(SHAPES, (*FAILURES, "is slow"), ("first", "last")))
)
def test_a_fault_in_every_run_withdraws(shape: str, kind: str, place: str) -> None:
    decision, _ = Release(SHAPES[shape], SOUND, Fault(1, kind, place), rate=5).judge(1)
    assert decision.action is Action.WITHDRAW, decision.reason
    assert decision.reason.startswith(FETCH)


@pytest.mark.parametrize(("shape", "kind"), list(product(SHAPES, (*UNREPORTED, "times out"))))
@pytest.mark.slow
def test_runs_that_fail_without_an_exception_withdraw(shape: str, kind: str) -> None:
    decision, _ = Release(SHAPES[shape], SOUND, Fault(1, kind), rate=5).judge(1)
    assert decision.action is Action.WITHDRAW, decision.reason


@pytest.mark.slow
def test_deadlines_that_both_versions_miss_do_not_withdraw() -> None:
    fault = Fault(0.02, "misses its deadline")
    assert Release(SHAPES["chain"], fault, fault).judge(4, limit=900)[0].action is Action.PROMOTE


@pytest.mark.slow
@pytest.mark.parametrize(("shape", "kind"), list(product(SHAPES, FAILURES)))
def test_a_fault_in_a_tenth_of_the_runs_withdraws(shape: str, kind: str) -> None:
    decision, _ = Release(SHAPES[shape], Fault(0.01, kind, "any"), Fault(0.1, kind)).judge(2)
    assert decision.action is Action.WITHDRAW, decision.reason


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_code_at_the_limit_is_not_promoted(shape: str) -> None:
    decision, _ = Release(SHAPES[shape], SOUND, Fault(0.03)).judge(3, limit=240)
    assert decision.action is not Action.PROMOTE, decision.reason


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "fault"),
    list(product(SHAPES, (SOUND, Fault(0.01, place="any"), Fault(0.3, "is retried", "any")))),
)
def test_equal_code_is_promoted(shape: str, fault: Fault) -> None:
    decision, _ = Release(SHAPES[shape], fault, fault).judge(4, limit=900)
    assert decision.action is Action.PROMOTE, decision.reason


@pytest.mark.parametrize("shape", SHAPES)
def test_a_new_task_that_fails_late_in_every_run_withdraws(shape: str) -> None:
    release = Release(SHAPES[shape], SOUND, Fault(1), is_fetch_new=True)
    decision, _ = release.judge(5)
    assert decision.action is Action.WITHDRAW, decision.reason


@pytest.mark.slow
def test_thousands_of_open_runs_hide_no_failure() -> None:
    release = Release(SHAPES["chain with delays"], SOUND, Fault(0.1), rate=60, share=0.1)
    assert release.judge(6)[0].action is Action.WITHDRAW
