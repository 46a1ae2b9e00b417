"""How compositions end in both databases: with a result, a failure or a cancellation, at any depth."""

import inspect
import sys
from functools import partial
from typing import Any

import pytest
from msgspec import structs

from flowctl import CallFailed, LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.runs import RunStatus
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.services.calls import cancellations
from flowctl.services.repairs import removed_failures
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    RAN,
    after,
    calls_at,
    descend,
    entry,
    flow,
    fork,
    gathered,
    inner,
    joined,
    on_error,
    retry,
    review,
    scatter,
    waiting,
    work,
)
from tests.support import stores

__all__ = ["flow"]


def cancel(flow: LocalFlow, call_id: str) -> None:
    cancellations.request(flow._control, call_id)
    flow.resume()


def has_ended(store: Store, handle: Any) -> bool:
    state = store.traffic.runs.state(handle.id)
    return state.has_ended and not [call for call in handle.trace() if call.status == "waiting"]


def three_levels() -> None:
    """Each level waits for a person, and then runs a step."""
    PLANS["top"] = lambda: parallel(review.s("top") | work, inner.s("middle"))
    PLANS["middle"] = lambda: parallel(review.s("middle") | work, inner.s("bottom"))
    PLANS["bottom"] = lambda: review.s("bottom") | work


@pytest.mark.slow
def test_the_last_step_ends_all_levels_and_sends_over_the_plugs(
    flow: LocalFlow, store: Store
) -> None:
    three_levels()
    handle = entry.send("top")
    for name in ("top", "middle"):
        waiting(flow)[name].approve()
    flow._queue.sent.clear()
    waiting(flow)["bottom"].approve()
    assert handle.result() == ["top", ["middle", "bottom"]]
    assert flow.results(after) == [handle.result()]
    assert [sent.message.parent for sent in flow._queue.sent if sent.message.plug] == [handle.id]
    stored = store.dump()
    assert len(stored["call"]) == len(handle.trace()) == 12
    assert (stored["canvas"], stored["canvas_node"], stored["canvas_slot"]) == ([], [], [])
    assert has_ended(store, handle)


def test_a_result_does_not_take_a_plug_from_another_network_into_its_task(
    flow: LocalFlow, store: Store
) -> None:
    stores.apply(store, NetworkSpec(name="far", processors=(stores.processor("price", "total"),)))
    spec = store.flows.spec("scopes")
    incoming = PlugSpec(source="far/price.total", target="tasks.entry")
    stores.apply(store, structs.replace(spec, plugs=(*spec.plugs, incoming)))
    PLANS["top"] = lambda: work.s("a")
    flow._queue.sent.clear()

    entry.send("top")

    plugs = [sent.message.plug for sent in flow._queue.sent if sent.message.plug]
    assert plugs == ["tasks.entry-tasks.after"]


def test_a_gather_gets_the_results_of_compositions_in_their_order(flow: LocalFlow) -> None:
    PLANS["slow"] = lambda: inner.s("asked")
    PLANS["asked"] = lambda: review.s("slow")
    PLANS["fast"] = lambda: work.s("fast")
    handle = scatter.send(["slow", "fast"])
    assert flow.results(gathered) == []
    waiting(flow)["slow"].approve()
    assert handle.run_result(gathered) == ["slow", "fast"]


def test_a_join_pairs_the_result_of_a_composition_with_its_fork(flow: LocalFlow) -> None:
    PLANS["one"] = lambda: review.s("first")
    PLANS["two"] = lambda: review.s("second")
    fork.send("one")
    fork.send("two")
    for name in ("second", "first"):
        waiting(flow)[name].approve()
    assert flow.results(joined) == [["second", "two"], ["first", "one"]]


def test_a_join_waits_for_the_retry_of_a_composition(flow: LocalFlow, store: Store) -> None:
    PLANS["one"] = lambda: work.s("a")
    BROKEN.add("a")
    handle = fork.send("one")
    assert not store.traffic.runs.state(handle.id).has_ended
    BROKEN.clear()
    retry(flow)
    assert handle.run_result(joined) == ["a", "one"]


@pytest.mark.slow
def test_a_composition_fails_when_no_step_is_left_and_reports_that_once(
    flow: LocalFlow, store: Store
) -> None:
    PLANS["top"] = lambda: parallel(work.s("a"), inner.s("below"))
    PLANS["below"] = lambda: parallel(work.s("b"), review.s("c") | work)
    BROKEN.update("ab")
    handle = entry.send("top")
    assert [call.status for call in calls_at(handle, "inner")] == [handle.status] == ["waiting"]
    assert flow.results(on_error) == []
    waiting(flow)["c"].approve()
    assert [call.status for call in calls_at(handle, "inner")] == [handle.status] == ["failed"]
    (report,) = flow.results(on_error)
    assert (report["type"], report["socket"]) == ("ValueError", "tasks.entry")
    assert (report["input"], report["task_input"]) == ({"name": "a"}, {"plan": "top"})
    assert (report["call_id"], "step" in report) == (handle.id, False)
    assert store.traffic.runs.state(handle.id).failed == 2
    assert has_ended(store, handle)

    BROKEN.remove("a")
    retry(flow)
    assert [report["input"] for report in flow.results(on_error)[1:]] == [{"name": "b"}]
    BROKEN.clear()
    retry(flow)
    assert flow.results(after) == [["a", ["b", "c"]]]
    assert (sorted(RAN), len(flow.results(on_error))) == ([*"aabbbc"], 2)
    assert store.traffic.runs.state(handle.id).status is RunStatus.DONE


def test_a_step_that_is_retried_in_time_reaches_no_error_plug(flow: LocalFlow) -> None:
    PLANS["top"] = lambda: parallel(work.s("a"), review.s("b"))
    BROKEN.add("a")
    handle = entry.send("top")
    BROKEN.clear()
    retry(flow)
    waiting(flow)["b"].approve()
    assert (handle.result(), flow.results(on_error), flow.failures()) == (["a", "b"], [], [])


@pytest.mark.slow
@pytest.mark.parametrize("level", ["top", "middle", "bottom"])
def test_a_rejection_ends_the_other_branches_at_any_depth(
    flow: LocalFlow, store: Store, level: str
) -> None:
    three_levels()
    handle = entry.send("top")
    waiting(flow)[level].reject("no")
    assert (waiting(flow), RAN) == ({}, [])
    assert [report["type"] for report in flow.results(on_error)] == ["rejected"]
    assert [call.failure.type for call in flow.failures()] == ["rejected"]
    ended = [call for call in calls_at(handle, "review") if call.status == "cancelled"]
    assert ["another branch" in call.failure.message for call in ended] == [True, True]
    with pytest.raises(CallFailed, match="rejected"):
        handle.result()
    assert has_ended(store, handle)


def test_a_failed_step_is_not_retried_after_a_rejection_in_another_branch(flow: LocalFlow) -> None:
    PLANS["top"] = lambda: parallel(inner.s("below"), review.s("b"))
    PLANS["below"] = lambda: work.s("a") | after
    BROKEN.add("a")
    handle = entry.send("top")
    waiting(flow)["b"].reject()
    BROKEN.clear()
    retry(flow)
    assert (RAN, handle.call.failure.type) == (["a"], "rejected")


def test_a_rejection_in_an_omitted_part_ends_only_that_part(flow: LocalFlow, store: Store) -> None:
    PLANS["top"] = lambda: inner.map(["left", "right"], on_failure="omit")
    PLANS["left"] = lambda: parallel(review.s("a"), inner.s("below"))
    PLANS["below"] = lambda: review.s("b") | work
    PLANS["right"] = lambda: review.s("c") | work
    handle = entry.send("top")
    waiting(flow)["a"].reject()
    assert [*waiting(flow)] == ["c"]
    waiting(flow)["c"].approve()
    assert (handle.result(), RAN, flow.results(on_error)) == (["c"], ["c"], [])
    assert has_ended(store, handle)


def test_a_rejection_ends_the_branches_of_an_omitted_item_of_one_composition(
    flow: LocalFlow, store: Store
) -> None:
    PLANS["top"] = lambda: (work | parallel(review, review | work)).map(
        ["a", "b"], on_failure="omit"
    )
    handle = entry.send("top")
    next(approval for approval in flow.approvals(review) if approval.value == "a").reject()
    assert [approval.value for approval in flow.approvals(review)] == ["b", "b"]
    for approval in flow.approvals(review):
        approval.approve()
    assert (handle.result(), RAN) == ([["b", "b"]], [*"abb"])
    assert has_ended(store, handle)


def test_a_cancellation_ends_the_steps_at_any_depth_but_no_send(
    flow: LocalFlow, store: Store
) -> None:
    def send_and_compose() -> Any:
        inner.send("sent")
        return PLANS["top"]()

    three_levels()
    PLANS["sender"] = send_and_compose
    PLANS["sent"] = lambda: review.s("sent") | work
    handle = entry.send("sender")
    cancel(flow, handle.id)
    assert (handle.status, [*waiting(flow)]) == ("cancelled", ["sent"])
    waiting(flow)["sent"].approve()
    assert (RAN, flow.results(after), flow.results(on_error)) == (["sent"], [], [])
    assert store.dump()["canvas"] == []
    assert has_ended(store, handle)


@pytest.mark.parametrize("depth", [0, 1])
@pytest.mark.slow
def test_the_cancellation_of_an_inner_composition_is_a_final_failure(
    flow: LocalFlow, store: Store, depth: int
) -> None:
    three_levels()
    handle = entry.send("top")
    cancelled = calls_at(handle, "inner")[depth]
    cancel(flow, cancelled.id)
    assert (waiting(flow), RAN) == ({}, [])
    assert store.traffic.calls.get(cancelled.id).status == "cancelled"
    assert (handle.status, handle.call.failure.type) == ("failed", "cancelled")
    assert [report["type"] for report in flow.results(on_error)] == ["cancelled"]
    assert has_ended(store, handle)


def test_a_composition_is_cancelled_after_one_of_its_steps_has_failed(flow: LocalFlow) -> None:
    PLANS["top"] = lambda: parallel(work.s("a"), review.s("b"))
    BROKEN.add("a")
    handle = entry.send("top")
    cancel(flow, handle.id)
    BROKEN.clear()
    retry(flow)
    assert (handle.status, waiting(flow), RAN) == ("cancelled", {}, ["a"])
    with pytest.raises(Refused, match="nothing to cancel"):
        cancel(flow, handle.id)


@pytest.mark.parametrize("failing", [work.s("a"), inner.s("below")], ids=["step", "nested"])
@pytest.mark.slow
def test_giving_up_a_step_ends_its_running_composition(
    flow: LocalFlow, store: Store, failing: Any
) -> None:
    PLANS["top"] = lambda: parallel(failing, review.s("b") | work)
    PLANS["below"] = lambda: work.s("a")
    BROKEN.add("a")
    handle = entry.send("top")
    removed_failures.remove(flow._control, flow.failures())
    flow.resume()
    assert (waiting(flow), RAN) == ({}, ["a"])
    assert (handle.status, handle.call.failure.type) == ("failed", "cancelled")
    assert has_ended(store, handle)


@pytest.mark.slow
@pytest.mark.parametrize("sender", ["task", "omitted part", "program"])
def test_a_key_runs_again_after_the_records_of_its_rejected_composition_are_deleted(
    flow: LocalFlow, store: Store, sender: str
) -> None:
    PLANS["task"] = lambda: parallel(review.s("a"), review.s("b") | work)
    PLANS["omitted part"] = lambda: inner.map(["task"], on_failure="omit")

    def send() -> Any:
        if sender == "program":
            return PLANS["task"]().send(key="once")
        return entry.options(key="once").send(sender)

    first = send()
    waiting(flow)["a"].reject()
    assert (send().id, waiting(flow)) == (first.id, {})
    store.traffic.calls.delete(CallFilter())
    again = send()
    assert send().id == again.id
    for name in "ab":
        waiting(flow)[name].approve()
    assert (again.status, RAN) == ("finished", ["b"])


@pytest.mark.slow
def test_a_recursion_deeper_than_the_stack_fails_once_and_continues_after_a_retry(
    flow: LocalFlow, request: pytest.FixtureRequest
) -> None:
    depth = 150
    request.addfinalizer(partial(sys.setrecursionlimit, sys.getrecursionlimit()))
    sys.setrecursionlimit(len(inspect.stack(0)) + depth)
    BROKEN.add("bottom")
    handle = descend.send(depth)
    assert [call.socket for call in flow.failures()] == ["tasks.work"]
    assert len(handle.call.failure.message) < 100
    BROKEN.clear()
    retry(flow, [handle.call])
    assert (handle.result(), RAN) == ("bottom", ["bottom", "bottom"])
