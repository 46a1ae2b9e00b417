"""A composition shows one line for each call, and one failure, at its step."""

import pytest

from flowctl import CallFailed, parallel
from flowctl.authoring.type_checks import type_warnings
from flowctl.errors import InvalidArguments, InvalidInput, Refused
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.calls.call_queries import CallFilter, RunCount
from flowctl.model.calls.runs import RunStatus
from flowctl.output.render.calls import paths
from flowctl.output.render.calls.traces import trace_text
from flowctl.services.calls import calls
from flowctl.services.networks import networks
from flowctl.services.records import call_selectors
from flowctl.services.repairs import failed_calls, failures, replay_plans, retry_checks, retrying
from flowctl.services.runs import found_runs
from flowctl.services.runs.run_progress import RunProgress
from tests.unit.client.test_local_compositions import flow, repair, shop

__all__ = ["flow", "shop"]


def failed_sockets(flow):
    flow.failures()
    return [call.socket for call in failed_calls.failures(flow._control, failed_calls.Choice())]


def end_of(flow, handle):
    return RunProgress(flow._control, handle.id).check().sentence


def counts(flow, handle):
    """Return the calls and the failures of a run, by each way of counting them."""
    control, records = flow._control, flow._control.store.traffic.calls
    (totals,) = records.run_totals([handle.id])
    count = RunCount.of(records.run(handle.id))
    hops = [hop for hop in paths.hops(handle.trace(), sockets=True) if not hop.is_plug]
    return {
        (totals.calls, totals.failed),
        (count.calls, count.failed),
        (calls.page(control, CallFilter())[1], len(flow.failures())),
        (sum(hop.calls for hop in hops), sum(hop.failed for hop in hops)),
    }


@pytest.mark.slow
def test_a_failed_step_is_one_failure(flow, shop):
    handle = shop.plugged.send(shop.Order(7, ["pot", "tea"]))
    control = flow._control
    assert failed_sockets(flow) == ["tasks.price"]
    assert counts(flow, handle) == {(6, 1)}
    assert end_of(flow, handle).endswith("1 call failed")
    (run,) = found_runs.find(control, ("order=7",)).rows
    assert [(place.status, place.socket) for place in run.places] == [
        (RunStatus.DEAD, "tasks.price")
    ]
    cards = flow_graphs.measure(control, networks.topology(control, "shop")).overlay.sockets
    assert {name: card.failures for name, card in cards.items() if card.failures} == {
        "tasks.price": 1
    }
    explained, _ = failures.explain(control, failed_calls.Choice(names=(handle.id,)))
    assert [found.socket for found in explained] == ["tasks.price"]
    text = trace_text(handle.trace().calls)
    assert "parallel  failed" in text
    assert "cancelled" not in text
    assert text.count("KeyError") == 1


@pytest.mark.slow
def test_a_retried_step_leaves_no_failure(flow, shop, tmp_path):
    handle = shop.checkout.send(shop.Order(1, ["pot"]))
    repair(flow, tmp_path)
    assert counts(flow, handle) == {(5, 0)}
    assert {(call.status, call.failure) for call in handle.trace()} == {("finished", None)}


@pytest.mark.slow
def test_a_composition_of_a_program_fails_only_at_its_step(flow, shop):
    with pytest.raises(CallFailed, match="pot"):
        shop.price.map(["pot"]).then(shop.summary).call()
    assert failed_sockets(flow) == ["tasks.price"]


@pytest.mark.slow
def test_the_patterns_around_an_omitted_step_are_not_cancelled(flow, shop):
    handle = (shop.price | shop.review).map(["pot"], on_failure="omit").send()
    assert handle.result() == []
    assert "cancelled" not in trace_text(handle.trace().calls)
    assert failed_sockets(flow) == ["tasks.price"]


@pytest.mark.slow
def test_a_rejection_is_one_failure_that_no_retry_undoes(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["samovar"]))
    flow.approvals(shop.review)[0].reject("too much")
    assert failed_sockets(flow) == ["approvals.review"]
    assert counts(flow, handle) == {(5, 1)}
    failed = flow.failures()
    assert retry_checks.retriable(flow._control, failed) == (
        [],
        ["1 call of rejected approvals skipped"],
    )
    with pytest.raises(Refused, match="cannot undo a decision"):
        retrying.retry(flow._control, failed, named=True)


@pytest.mark.slow
def test_a_run_stays_failed_after_the_record_of_its_step_is_deleted(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["pot"]))
    (step,) = flow.failures()
    flow._control.store.traffic.calls.delete(CallFilter(call_id=step.id))
    assert failed_sockets(flow) == []
    assert "2 calls, 1 failed" in trace_text(handle.trace().calls)


@pytest.mark.slow
def test_what_follows_a_composition_is_below_its_task(flow, shop):
    handle = shop.split.send([shop.Order(7, ["tea"])])
    by_socket = {call.socket: call for call in handle.trace()}
    assert len(by_socket) == len(handle.trace())
    assert by_socket["tasks.summary"].parent == by_socket["tasks.plugged"].id
    assert {name for name, call in by_socket.items() if not call.canvas} == {
        "tasks.split", "tasks.plugged", "tasks.audit", "tasks.summary", "parallel",
    }  # fmt: skip


@pytest.mark.slow
def test_a_replay_plan_counts_each_task_once(flow, shop):
    shop.split.send([shop.Order(7, ["tea"])])
    chosen = call_selectors.selecting(flow._control, CallFilter(), ["order=7"], "")
    reached = replay_plans.plan(flow._control, chosen).reached
    assert "shop/tasks.total" in reached
    assert {followers.calls for followers in reached.values()} == {1}


@pytest.mark.slow
@pytest.mark.parametrize("text", ['"tea"', '{"item": "tea"}'])
def test_a_step_is_retried_with_its_first_argument_or_with_all(flow, shop, text):
    handle = shop.checkout.send(shop.Order(1, ["pot"]))
    retrying.retry(flow._control, flow.failures(), calls.json_payload(text), named=True)
    flow.resume()
    assert handle.result() == "1: 4.5"


@pytest.mark.slow
def test_a_record_is_the_first_argument_of_a_retry(flow, shop):
    handle = shop.first_item.send(shop.Order(1, []))
    edited = calls.json_payload('{"id": 1, "items": ["tea"]}')
    retrying.retry(flow._control, flow.failures(), edited, named=True)
    flow.resume()
    assert handle.result() == "tea"


@pytest.mark.slow
def test_a_retry_with_a_wrong_input_is_refused(flow, shop, monkeypatch):
    monkeypatch.setattr("flowctl.services.cluster.health.unserved_reason", lambda *_: "")
    shop.checkout.send(shop.Order(1, ["pot"]))
    with pytest.raises(InvalidArguments, match="item"):
        retrying.retry(flow._control, flow.failures(), calls.json_payload("3"), named=True)
    assert failed_sockets(flow) == ["tasks.price"]


def test_the_request_of_an_approval_that_is_a_step_is_not_warned_of(shop):
    shop.app.plug(shop.review, shop.report, on="request")
    assert not [text for text in type_warnings(shop.app) if "is a step" in text]


@pytest.mark.slow
def test_plugs_that_a_step_does_not_follow_are_warned_of(flow, shop):
    shop.app.plug(shop.review, shop.report, on="reject")
    shop.app.plug(shop.price, shop.report, on="error", name="unpriced")
    shop.app.plug(shop.audit, shop.report, on="error", name="unaudited")
    warnings = [text for text in type_warnings(shop.app) if "is a step" in text]
    assert len(warnings) == 2
    assert "approvals.review is a step of the composition that total() returns" in warnings[0]
    shop.checkout.send(shop.Order(1, ["pot"]))
    shop.checkout.send(shop.Order(2, ["samovar"]))
    flow.approvals(shop.review)[0].reject()
    outputs = [calls.find(flow._control, call.id).output for call in flow.failures()]
    assert len(outputs) == 2
    assert all("to tasks.report was not followed" in output for output in outputs)


@pytest.mark.slow
def test_parallel_takes_a_generator(flow, shop):
    assert parallel(shop.size.s(b"x" * n) for n in (1, 2)).call() == [1, 2]
    with pytest.raises(InvalidInput, match="without steps"):
        parallel(shop.size.s(data) for data in ()).call()
