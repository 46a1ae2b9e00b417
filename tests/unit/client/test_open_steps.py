"""The steps that a composition still needs: in plans, in the advice after a removal, and in `find` and `trace`."""

import pytest

from agentd.local.local_control import LocalControl
from agentd.local.local_queue import LocalQueue
from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.calls.runs import RunStatus
from flowctl.model.states import Desired
from flowctl.output.render.calls.traces import trace_text
from flowctl.services.calls import calls
from flowctl.services.cluster import socket_pauses
from flowctl.services.networks import network_edits, waiting_work
from flowctl.services.queues import queues, unrun_calls
from flowctl.services.repairs import removed_failures, replays, retrying
from flowctl.services.runs import found_runs, run_cancellations
from flowctl.services.waits import waits
from tests.unit.client.test_local_compositions import ledger, shop

__all__ = ["shop"]


@pytest.fixture
def flow(shop):
    with LocalFlow() as opened:
        opened.load(shop.app)
        yield opened


def removal(flow, socket):
    return network_edits.edit(flow._control, "shop", network_edits.without_socket(socket))


def step_warnings(flow, socket):
    planned = waiting_work.forced(flow._control, removal(flow, socket))
    return [text for text in planned.warnings if "open run" in text]


def request(flow, socket, state, network="shop"):
    control = flow._control
    socket_pauses.request(control, control.store.flows.socket(socket, network), state)
    shared, former = flow._flow, flow._queue
    if shared._runners:  # a local flow reads pauses only when it loads its code
        own = LocalControl(control, former._broker, shared.clock)
        flow._queue = shared.queue = LocalQueue(own, (), former._run_request, None)
        shared.queue.sent = []
        shared.load(network)


def places(flow):
    (run,) = found_runs.find(flow._control, ("order=7",)).rows
    return [(place.status, place.socket, place.detail) for place in run.places]


def test_a_plan_names_the_runs_that_still_need_a_removed_socket(flow, shop):
    handle = shop.checkout.send(shop.Order(7, ["samovar"]))
    (warning,) = step_warnings(flow, "bank.charge")
    assert "1 open run still needs bank.charge" in warning
    assert handle.id[:12] in warning
    assert step_warnings(flow, "tasks.checkout")  # its result goes over its plugs
    assert not step_warnings(flow, "tasks.price")  # these steps have ended
    with pytest.raises(Refused, match="still needs bank"):
        network_edits.carry_out(flow._control, removal(flow, "bank.charge"))
    flow.approvals(shop.review)[0].reject("no")
    flow.failures()
    assert not step_warnings(flow, "bank.charge")


def test_a_failed_run_needs_its_later_steps_for_a_retry(flow, shop):
    shop.checkout.send(shop.Order(7, ["pot", "tea"]))
    flow.failures()
    assert step_warnings(flow, "tasks.price")
    assert step_warnings(flow, "tasks.total")


def stopped_run(flow, shop):
    """Return a run whose step `charge` was ended as the scheduler does it after the removal of its socket."""
    control, queue = flow._control, "shop.tasks.total"
    request(flow, "tasks.total", Desired.PAUSED)
    handle = shop.plugged.send(shop.Order(7, ["tea"]))
    unrun_calls.end_waiting(control, queue, [queues.all_messages(control, queue)])
    flow.resume()
    flow.failures()
    return calls.find(control, handle.id)


def charges_after_return(flow, tmp_path):
    request(flow, "tasks.total", Desired.RUNNING)
    flow.resume()
    return [line for line in ledger(tmp_path) if line.startswith("charge")]


@pytest.mark.slow
def test_a_run_that_can_continue_is_not_repeated(flow, shop, tmp_path):
    control, first = flow._control, stopped_run(flow, shop)
    with pytest.raises(Refused, match=r"stopped at its step tasks\.total") as refusal:
        retrying.retry(control, [first], named=True)
    assert "flowctl queue move shop.tasks.total" in refusal.value.remedy
    assert f"flowctl cancel --run {first.id}" in refusal.value.remedy
    with pytest.raises(Refused, match="stopped at its step"):
        replays.replay(control, first.id)
    assert charges_after_return(flow, tmp_path) == ["charge 7 4.5"]


@pytest.mark.parametrize(("items", "prices"), [(["tea", "cup"], [4.5, 9]), (["tea", "pot"], [4.5])])
@pytest.mark.slow
def test_removed_steps_are_omitted_only_if_they_fail_after_their_return(flow, shop, items, prices):
    control, queue = flow._control, "shop.tasks.price"
    request(flow, "tasks.price", Desired.PAUSED)
    handle = shop.price.map(items, on_failure="omit").send()
    unrun_calls.end_waiting(control, queue, [queues.all_messages(control, queue)])
    flow.resume()
    flow.failures()
    assert calls.find(control, handle.id).failure.type == "removed"
    request(flow, "tasks.price", Desired.RUNNING)
    flow.resume()
    flow.failures()
    assert calls.find(control, handle.id).status == "finished"
    assert handle.result() == prices


@pytest.mark.slow
@pytest.mark.parametrize("command", ["cancel --run", "errors rm"])
def test_a_run_that_was_given_up_stays_ended(flow, shop, tmp_path, command):
    control, first = flow._control, stopped_run(flow, shop)
    if command == "errors rm":
        removed_failures.remove(control, [first])
    else:
        run_cancellations.cancel_run(control, first.id)
    replays.replay(control, first.id)
    assert charges_after_return(flow, tmp_path) == ["charge 7 4.5"]


def test_the_replay_of_an_open_composition_is_refused(flow, shop):
    handle = shop.checkout.send(shop.Order(7, ["samovar"]))
    with pytest.raises(Refused, match="would be done twice"):
        replays.replay(flow._control, handle.id)


def test_find_and_trace_name_a_paused_step(flow, shop):
    request(flow, "tasks.total", Desired.PAUSED)
    handle = shop.plugged.send(shop.Order(7, ["tea", "cup"]))
    assert places(flow) == [(RunStatus.QUEUED, "tasks.total", "tasks.total is paused on request")]
    trace = handle.trace()
    (line,) = [line for line in str(trace).splitlines() if "queued" in line]
    assert "tasks.total is paused on request" in line
    assert "tasks.total  queued" in trace_text(trace.calls)


def test_a_trace_has_the_queued_branches_but_no_later_step(flow, shop):
    request(flow, "tasks.size", Desired.PAUSED)
    branches = parallel([shop.blob.s(1) | shop.size, shop.count_down.s(0), shop.size.s(b"")])
    handle = (branches | shop.price.s("tea")).send()
    queued = [call.socket for call in handle.trace() if call.status == "queued"]
    assert queued == ["tasks.size", "tasks.size"]


def test_a_call_under_a_limit_waits_for_the_pause(flow, shop):
    request(flow, "bank.charge", Desired.PAUSED)
    shop.plugged.send(shop.Order(7, ["tea"]))
    ((_, socket, detail),) = places(flow)
    assert socket == "bank.charge"
    assert detail == "bank.charge is paused on request; held for 0s in partition 7"
    (wait,) = waits.list_waits(flow._control)
    assert (wait.name, wait.count) == ("bank.charge@pause", 1)
    assert waits.find(flow._control, wait.name, groups=5) == wait


def test_find_names_no_plug_behind_a_composition_that_waits(flow, shop):
    shop.split.send([shop.Order(7, ["samovar"])])
    assert "tasks.summary" not in [
        socket for status, socket, _ in places(flow) if status is RunStatus.QUEUED
    ]
    assert places(flow)[0][:2] == (RunStatus.APPROVAL, "approvals.review")


def test_a_paused_task_does_not_hold_back_the_result_of_its_composition(flow, shop):
    handle = shop.split.send([shop.Order(7, ["samovar"])])
    for task in ("tasks.checkout", "tasks.plugged"):
        request(flow, task, Desired.PAUSED)
    flow.approvals(shop.review)[0].approve()
    assert handle.run_result(shop.summary) == ["7: 900"]
