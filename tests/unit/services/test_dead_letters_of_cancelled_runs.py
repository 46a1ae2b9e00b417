"""Dead letters of cancelled calls and runs stay where they are: workers would drop them."""

import pytest

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.ids import CallId, RunId
from flowctl.services.calls import cancellations
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.repairs.plans import plan
from flowctl.services.repairs.retry_plans import RetryLetters
from tests.apps.billing_app import BROKEN, charge, flow
from tests.support import stores
from tests.support.repairs import retry_letters
from tests.support.stores import apply, finished_commit, outgoing, shop

__all__ = ["flow"]
QUEUE = "shop.store.save"
DEAD = f"{QUEUE}.dead"


@pytest.fixture
def dead(control: Control) -> str:
    """The dead letters of four runs; run `a` and call `b` were cancelled."""
    apply(control.store, shop())
    queues.ensure(control, [QUEUE, DEAD])
    stores.enqueue(control, [outgoing(name, DEAD, run_id=RunId(name)) for name in "abcd"])
    control.store.traffic.recorder.commit([finished_commit("a", run_id=RunId("a"))])
    cancellations.request_run(control, "a")
    control.store.traffic.cancels.cancel(CallId("b"))
    return DEAD


def test_only_dead_letters_of_uncancelled_runs_are_requeued(control: Control, dead: str) -> None:
    assert retry_letters(control, dead, []) == {QUEUE: 2}
    for ids in ([], ["a"]):
        with pytest.raises(Refused, match="of cancelled runs skipped"):
            retry_letters(control, dead, ids)
    assert queues.count_waiting(control, [QUEUE, dead]) == {QUEUE: 2, dead: 2}


def test_only_dead_letters_of_uncancelled_runs_are_moved(control: Control, dead: str) -> None:
    target = "shop.parse.rows"
    with pytest.raises(Refused, match="of cancelled runs skipped"):
        retry_letters(control, dead, ["b"], target=target)
    assert retry_letters(control, dead, target=target) == {target: 2}
    assert queues.count_waiting(control, [target, dead]) == {target: 2, dead: 2}


def test_limit_counts_only_requeued_dead_letters(control: Control, dead: str) -> None:
    assert retry_letters(control, dead, [], limit=1) == {QUEUE: 1}
    assert [letter.id for letter in queues.peek(control, QUEUE)] == ["c"]


def test_skipped_dead_letters_are_reported(control: Control, dead: str) -> None:
    assert plan(control, RetryLetters(dead)).notes == ["2 calls of cancelled runs skipped"]
    assert plan(control, RetryLetters(dead, ["b", "c"])).notes == [
        "1 call of cancelled runs skipped"
    ]
    assert plan(control, RetryLetters(dead, ["c"])).notes == []


@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
def test_a_missed_deadline_is_not_reported_as_a_cancelled_run(flow: LocalFlow) -> None:
    BROKEN.add("a")
    parallel(charge.s("a"), charge.options(delay="1h").s("b")).options(deadline="5m").send()
    flow.advance("6m")
    (note,) = plan(flow._control, RetryLetters("tenants.tasks.charge.dead")).notes
    assert note == "1 call of compositions that cannot continue skipped"
