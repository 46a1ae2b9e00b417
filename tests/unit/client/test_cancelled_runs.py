"""A cancelled run has one state, also if calls of it had failed."""

from dataclasses import replace

import pytest
from msgspec import structs

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.calls.runs import RunStatus
from flowctl.output.render.calls.cancellations import describe_cancellation
from flowctl.services.calls import cancellations, run_states
from flowctl.services.cluster import locks
from flowctl.services.queues import queues
from flowctl.services.repairs import failed_calls
from flowctl.services.runs import run_cancellations, tagged_cancellations
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    RAN,
    after,
    entry,
    flow,
    inner,
    recover,
    retry,
    review,
    tidy,
    undo,
    waiting,
    work,
)
from tests.support.cancellation_keys import stored_keys

__all__ = ["flow"]
pytestmark = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)


def test_a_failed_run_is_given_up_and_others_stay(flow: LocalFlow) -> None:
    BROKEN.update({"bad", "worse"})
    PLANS["batch"] = lambda: work.map(["good", "bad", "worse"]) | after
    handle = entry.send("batch")
    other = work.send("bad")
    flow.failures()
    control = flow._control
    ran = list(RAN)
    gone = run_cancellations.cancel_run(control, handle.id)
    flow.advance("1m")
    assert "2 failed calls; no call is left to start" in describe_cancellation(gone)
    assert run_states.read(control, handle.id).status is RunStatus.CANCELLED
    assert [call.id for call in failed_calls.failures(control, failed_calls.Choice())] == [other.id]
    letters = queues.all_messages(control, "scopes.tasks.work.dead")
    assert [letter.id for letter in letters] == [other.id]
    assert ran == RAN


def test_a_failed_clean_up_stays_and_is_reported(flow: LocalFlow) -> None:
    BROKEN.update({"bad", "undo"})
    handle = work.s("bad").always(tidy, "undo").send()
    flow.failures()
    gone = run_cancellations.cancel_run(flow._control, handle.id)
    assert "it still has 1 failed call" in describe_cancellation(gone)
    (failed,) = failed_calls.failures(flow._control, failed_calls.Choice())
    assert failed.is_handler


def test_the_clean_up_of_a_failure_continues_when_that_is_given_up(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    PLANS["slow"] = lambda: review.s("undo") | work
    handle = work.s("bad").always(tidy, "slow").send()
    assert run_cancellations.cancel_run(flow._control, handle.id).cleans_up
    flow.advance("1m")
    handle.approve()
    flow.advance("1m")
    flow.failures()
    assert RAN == ["bad", "tidy slow: ValueError", "undo"]
    assert run_states.read(flow._control, handle.id).status is RunStatus.CANCELLED


@pytest.mark.slow
@pytest.mark.parametrize("plan", ["guarded", "nested"])
def test_it_is_too_late_to_cancel_during_the_clean_up_of_a_success(
    flow: LocalFlow, plan: str
) -> None:
    PLANS["slow"] = lambda: review.s("unlock")
    PLANS["guarded"] = lambda: work.s("pay").always(tidy, "slow")
    PLANS["nested"] = lambda: work.s("guarded") | inner
    handle = inner.send(plan)
    with pytest.raises(Refused, match="too late"):
        cancellations.request(flow._control, handle.id)
    gone = run_cancellations.cancel_run(flow._control, handle.id)
    assert describe_cancellation(gone).startswith("too late")
    flow.advance("1m")
    handle.approve()
    assert handle.result() == "pay"
    assert run_states.read(flow._control, handle.id).status is RunStatus.DONE


def guarded():
    return work.s("pay").always(tidy, "slow")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parts", "is_too_late"),
    [
        (lambda: parallel(guarded(), guarded()), True),
        (lambda: parallel(work.s("done"), work.s("first") | parallel(guarded())), True),
        (lambda: inner.map(["guarded", "guarded"]), True),
        (lambda: inner.map(["broken", "guarded"], on_failure="keep"), True),
        (lambda: parallel(work.map(["bad", "good"]).catch(recover, "it"), guarded()), True),
        (lambda: parallel(guarded(), review.s("open")), False),
        (lambda: parallel(guarded(), work.s("bad")), False),
        (lambda: parallel(guarded(), guarded() | after), False),
        (lambda: parallel(guarded(), guarded().catch(undo, "pay")), False),
        (lambda: guarded() | parallel(guarded()), False),
    ],
)
def test_it_is_too_late_for_a_list_with_only_its_clean_up_left(flow, parts, is_too_late) -> None:
    BROKEN.add("bad")
    PLANS["slow"] = lambda: review.s("unlock")
    PLANS["broken"] = lambda: work.s("bad")
    PLANS["guarded"] = guarded
    handle = (work.s("start") | parts()).send()
    flow.failures()
    control = flow._control.for_user("cli")
    assert run_cancellations.cancel_run(control, handle.id).had_succeeded is is_too_late
    flow.advance("1m")
    for approval in flow.approvals(review):
        approval.approve()
    assert handle.status == ("finished" if is_too_late else "cancelled")
    logged = ["too late to cancel" if is_too_late else "cancelled"]
    assert [e["action"] for e in control.store.dump()["event"] if e["kind"] == "run"] == logged
    entries = control.store.journal.entries()
    assert [entry.result for entry in entries if f"run/{handle.id}" in entry.objects] == logged


def test_a_success_keeps_its_result_for_the_retry_of_its_clean_up(flow: LocalFlow) -> None:
    BROKEN.add("unlock")
    PLANS["guarded"] = lambda: work.s("pay").always(tidy, "unlock")
    handle = inner.send("guarded")
    flow.failures()
    assert run_cancellations.cancel_run(flow._control, handle.id).had_succeeded
    BROKEN.clear()
    retry(flow)
    assert handle.status == "finished"
    assert run_states.read(flow._control, handle.id).status is RunStatus.DONE


@pytest.mark.slow
def test_the_cancellation_of_tagged_calls_spares_their_clean_up(flow: LocalFlow) -> None:
    def send_and_wait():
        inner.options(tags={"order": 1}).send("guarded")
        return review.s("other")

    PLANS["slow"] = lambda: review.s("unlock") | work
    PLANS["guarded"] = lambda: work.s("pay").always(tidy, "slow") | work.s("ship")
    PLANS["top"] = send_and_wait
    inner.send("top")
    tagged_cancellations.cancel(flow._control, ("order=1",), only_tagged=True)
    flow.advance("1m")
    waiting(flow)["unlock"].approve()
    assert RAN == ["pay", "tidy slow: none", "unlock"]


def test_a_lock_refuses_the_cancellation_of_tagged_calls(flow: LocalFlow) -> None:
    def send_and_wait():
        inner.options(tags={"order": 1}).send("slow")
        return review.s("other")

    PLANS["slow"] = lambda: review.s("unlock")
    PLANS["top"] = send_and_wait
    inner.send("top")
    control = flow._control.for_user("cli")
    other = replace(control, author=structs.replace(control.author, who="auditor"))
    locks.lock(other, "network", "scopes")
    with pytest.raises(Refused, match="locked by auditor"):
        tagged_cancellations.cancel(control, ("order=1",), only_tagged=True)


def test_a_success_inside_another_guard_is_cancelled_and_undone(flow: LocalFlow) -> None:
    PLANS["slow"] = lambda: review.s("unlock")
    handle = work.s("pay").always(tidy, "slow").catch(undo, "pay").send()
    assert not run_cancellations.cancel_run(flow._control, handle.id).had_succeeded
    flow.advance("1m")
    handle.approve()
    assert RAN == ["pay", "tidy slow: none", "undo pay: cancelled"]
    assert run_states.read(flow._control, handle.id).status is RunStatus.CANCELLED


def test_a_run_that_is_done_has_nothing_to_cancel(flow: LocalFlow) -> None:
    handle = work.map(["good"]).send()
    gone = run_cancellations.cancel_run(flow._control, handle.id)
    assert describe_cancellation(gone) == f"nothing to cancel: run {handle.id} is done"
    assert handle.cancel(run=True), "a program may clean up without looking first"
    assert not stored_keys(flow._control.store, [handle.id])
