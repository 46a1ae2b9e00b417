"""Dead letters of cancelled calls and runs stay where they are: workers would drop them."""

import pytest

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.ids import CallId, RunId
from flowctl.services.calls import cancellations
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.queues.cancelled_runs import describe_left_out
from tests.apps.billing_app import BROKEN, charge, flow
from tests.support import stores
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
    assert queues.retry(control, dead, []) == {QUEUE: 2}
    for ids in ([], ["a"]):
        with pytest.raises(Refused, match="a or its run was cancelled"):
            queues.retry(control, dead, ids)
    assert queues.count_waiting(control, [QUEUE, dead]) == {QUEUE: 2, dead: 2}


def test_only_dead_letters_of_uncancelled_runs_are_moved(control: Control, dead: str) -> None:
    target = "shop.parse.rows"
    with pytest.raises(Refused, match="b or its run was cancelled"):
        queues.move(control, dead, target, ["b"])
    assert queues.move(control, dead, target, []) == 2
    assert queues.count_waiting(control, [target, dead]) == {target: 2, dead: 2}


def test_limit_counts_only_requeued_dead_letters(control: Control, dead: str) -> None:
    assert queues.retry(control, dead, [], limit=1) == {QUEUE: 1}
    assert [letter.id for letter in queues.peek(control, QUEUE)] == ["c"]


def test_skipped_dead_letters_are_reported(control: Control, dead: str) -> None:
    queues.retry(control, dead, [])
    assert describe_left_out(control, dead) == (
        "2 dead letters left out: cancelled, or of a cancelled run; `flowctl replay a` runs such a call again"
    )
    assert describe_left_out(control, dead, ids=["b"]).startswith("1 dead letter left out")
    assert describe_left_out(control, dead, ids=["c"]) == describe_left_out(control, QUEUE) == ""


@pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
def test_a_missed_deadline_is_not_reported_as_a_cancelled_run(flow: LocalFlow) -> None:
    BROKEN.add("a")
    parallel(charge.s("a"), charge.options(delay="1h").s("b")).options(deadline="5m").send()
    flow.advance("6m")
    sentence = describe_left_out(flow._control, "tenants.tasks.charge.dead")
    assert "of a composition or run that cannot continue" in sentence
