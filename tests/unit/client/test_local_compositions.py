"""Compositions of tasks, sent by a program and returned by tasks."""

import importlib
import sys
from decimal import Decimal

import pytest

from agentd.worker.call import canvas_steps
from flowctl import (
    App,
    Approved,
    CallFailed,
    Composition,
    Context,
    LocalFlow,
    TimedOut,
    parallel,
    pipeline,
)
from flowctl.client.values import arguments
from flowctl.errors import Refused
from flowctl.features.monitoring.jobs.send_learner import SendLearner
from flowctl.features.monitoring.services import flow_graphs
from flowctl.model.calls.call_events import BATCH, unpack
from flowctl.model.calls.call_totals import totals_of
from flowctl.model.cluster.retention import Age
from flowctl.services.calls import calls, cancellations
from flowctl.services.records import retention
from flowctl.services.repairs import failed_calls, removed_failures, retry_checks, retrying
from flowctl.services.runs.run_progress import RunProgress
from flowctl.state.calls import canvas_ends
from tests.apps.composing_app import SOURCE


@pytest.fixture
def shop(tmp_path, monkeypatch):
    (tmp_path / "composing_shop.py").write_text(SOURCE)
    (tmp_path / "ledger").touch()
    monkeypatch.setenv("LEDGER", str(tmp_path / "ledger"))
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("composing_shop")
    del sys.modules["composing_shop"]


@pytest.fixture(params=[None, 1])
def flow(request, shop):
    """With a seed, messages arrive in another order, and some of them twice."""
    with LocalFlow(seed=request.param) as opened:
        yield opened


def ledger(tmp_path):
    return sorted((tmp_path / "ledger").read_text().splitlines())


def repair(flow, tmp_path):
    (tmp_path / "ledger.repaired").touch()
    flow.failures()
    control = flow._control
    chosen, _ = retry_checks.retriable(
        control, failed_calls.failures(control, failed_calls.Choice())
    )
    retrying.retry(control, chosen)
    flow.resume()


def is_done(flow, handle):
    return RunProgress(flow._control, handle.id).check().done


@pytest.mark.slow
def test_a_program_composes_tasks(flow, shop):
    assert shop.price.map(["tea", "cup"]).call() == [Decimal("4.5"), Decimal(9)]
    assert shop.price.map([]).call() == []
    assert (shop.blob | shop.size).call(3) == pipeline(shop.blob, shop.size).call(3) == 3
    assert parallel(shop.price.s("cup", 2), shop.blob.s(2)).call() == (Decimal(18), b"xx")
    assert parallel(shop.price, shop.price).call("cup") == [Decimal(9), Decimal(9)]
    assert shop.split.s([shop.Order(1, [])]).call() == [shop.Order(1, [])]


@pytest.mark.slow
def test_a_step_with_all_its_arguments_ignores_the_previous_result(flow, shop):
    assert (shop.count_down.s(0) | shop.price.s("cup")).call() == Decimal(9)


def test_the_result_of_a_composition_is_that_of_its_task(flow, shop, tmp_path):
    handle = shop.checkout.options(key="one").send(shop.Order(1, ["tea", "cup"]))
    assert handle.result() == "1: 13.5"
    assert flow.results(shop.checkout) == flow.results(shop.total) == ["1: 13.5"]
    assert is_done(flow, handle)
    assert ledger(tmp_path) == ["charge 1 13.5", "checkout 1", "price cup", "price tea"]


@pytest.mark.slow
def test_a_key_runs_a_waiting_task_once(flow, shop, tmp_path):
    order = shop.Order(1, ["samovar"])
    handles = [shop.checkout.options(key="one").send(order) for _ in range(2)]
    (waiting,) = flow.approvals(shop.review)
    assert (handles[0].status, flow.results(shop.charge)) == ("waiting", [])
    waiting.approve()
    assert [handle.result() for handle in handles] == ["1: 900", "1: 900"]
    assert ledger(tmp_path) == ["charge 1 900", "checkout 1", "price samovar"]


@pytest.mark.slow
def test_a_rejection_ends_the_composition(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["samovar"]))
    flow.approvals(shop.review)[0].reject("too much")
    with pytest.raises(CallFailed, match="too much"):
        handle.result()
    assert flow.results(shop.charge) == []


@pytest.mark.slow
def test_a_collection_fails_with_its_part_and_continues_after_the_retry(flow, shop, tmp_path):
    handle = shop.checkout.send(shop.Order(1, ["tea", "pot"]))
    with pytest.raises(CallFailed, match="pot"):
        handle.result()
    assert flow.results(shop.charge) == []
    repair(flow, tmp_path)
    assert handle.result() == "1: 5.5"
    assert ledger(tmp_path) == ["charge 1 5.5", "checkout 1", "price pot", "price pot", "price tea"]


@pytest.mark.slow
def test_a_collection_omits_a_failed_part_if_told_to(flow, shop):
    assert shop.price.map(["pot", "cup"], on_failure="omit").call() == [Decimal(9)]
    assert [call.socket for call in flow.failures()] == ["tasks.price"]


@pytest.mark.slow
def test_plugs_and_gathers_receive_the_result_of_a_composition(flow, shop, tmp_path):
    orders = [shop.Order(1, ["tea"]), shop.Order(2, []), shop.Order(3, ["pot"])]
    handle = shop.split.send(orders)
    assert flow.results(shop.summary) == []
    repair(flow, tmp_path)
    assert flow.results(shop.summary) == [["1: 4.5", "empty", "3: 1"]]
    assert sorted(flow.results(shop.plugged)) == ["1: 4.5", "3: 1", "empty"]
    assert [line for line in ledger(tmp_path) if "audit" in line] == [
        f"audit order {n}" for n in (1, 2, 3)
    ]
    assert is_done(flow, handle)
    assert flow.failures() == []


@pytest.mark.slow
def test_an_error_plug_receives_the_failure_of_a_composition(flow, shop):
    shop.app.plug(shop.checkout, shop.report, on="error")
    shop.checkout.send(shop.Order(1, ["pot"]))
    flow.failures()
    assert flow.results(shop.report) == ["KeyError"]


def test_a_failure_that_is_retried_before_its_report_is_read_reaches_no_plug(
    shop, tmp_path, monkeypatch
):
    read_report = canvas_steps._fail_canvas

    def read_after_a_retry(*arguments):
        (tmp_path / "ledger.repaired").touch()
        failed = failed_calls.failures(flow._control, failed_calls.Choice(socket="tasks.price"))
        retrying.retry(flow._control, failed)
        return read_report(*arguments)

    monkeypatch.setattr(canvas_steps, "_fail_canvas", read_after_a_retry)
    monkeypatch.setattr(canvas_ends, "_read_exits", lambda *_: None)  # as if its task was removed
    shop.app.plug(shop.checkout, shop.report, on="error", delay="1m")
    with LocalFlow() as flow:
        handle = shop.checkout.send(shop.Order(1, ["pot", "tea"]))
        assert handle.result() == "1: 5.5"
        flow.advance("2m")
        assert (flow.results(shop.report), flow.failures()) == ([], [])
        assert is_done(flow, handle)


@pytest.mark.slow
def test_a_step_inside_an_omitted_part_is_not_retried(flow, shop, tmp_path):
    orders = [shop.Order(1, ["pot"]), shop.Order(2, ["tea"])]
    assert shop.checkout.map(orders, on_failure="omit").call() == ["2: 4.5"]
    repair(flow, tmp_path)
    assert flow.results(shop.charge) == ["2: 4.5"]
    with pytest.raises(Refused, match="that continued without it"):
        retrying.retry(flow._control, errors(flow), named=True)


@pytest.mark.slow
@pytest.mark.parametrize("first", ["tea", "pot"], ids=["ended", "open"])
def test_the_key_of_a_composition_of_other_tasks_is_refused(flow, shop, first):
    priced = shop.price.map([first]).send(key="one")
    flow.failures()
    with pytest.raises(Refused, match=r"which calls tasks\.price"):
        (shop.blob.s(3) | shop.size).send(key="one")
    assert shop.price.map([first]).send(key="one").id == priced.id
    with_more_steps = shop.price.s(first) | shop.count_down.s(0)
    for other in (shop.price.map(["cup", first]), shop.price.map([]), with_more_steps):
        with pytest.raises(Refused, match="nothing was sent"):
            other.send(key="one")


@pytest.mark.slow
def test_the_key_of_a_composition_is_free_once_its_failed_step_is_removed(flow, shop, tmp_path):
    shop.checkout.options(key="one").send(shop.Order(1, ["pot"]))
    removed_failures.remove(flow._control, errors(flow))
    assert shop.checkout.options(key="one").call(shop.Order(1, ["tea"])) == "1: 4.5"


@pytest.mark.slow
def test_the_key_of_a_failure_in_a_cancelled_run_is_refused(flow, shop):
    keyed = shop.checkout.options(key="one")
    handle = keyed.send(shop.Order(1, ["pot"]))
    flow.failures()
    cancellations.request_run(flow._control, handle.id)
    with pytest.raises(Refused, match="cancelled"):
        keyed.send(shop.Order(1, ["pot"]))


@pytest.mark.slow
def test_a_program_is_refused_the_key_of_its_cancelled_composition(flow, shop):
    handle = shop.price.map(["pot"]).send(key="one")
    flow.failures()
    cancellations.request_run(flow._control, handle.id)
    with pytest.raises(Refused, match="cancelled"):
        shop.price.map(["tea"]).send(key="one")


@pytest.mark.slow
def test_the_result_of_a_run_is_not_the_one_success_among_failures(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["tea", "pot"]))
    with pytest.raises(CallFailed, match="pot"):
        handle.run_result(shop.price)


@pytest.mark.slow
def test_a_cancelled_task_cancels_its_composition(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["samovar"]))
    handle.cancel()
    flow.advance(5)
    assert (handle.status, flow.approvals(shop.review)) == ("cancelled", [])


@pytest.mark.slow
def test_a_task_repeats_itself_by_returning_its_next_call(flow, shop):
    assert shop.count_down.call(5) == 0


@pytest.mark.slow
def test_statistics_count_each_function_once(flow, shop):
    shop.count_down.call(2)
    events = flow._control.store.dump()["event"]
    notes = [event["note"] for event in events if event["kind"] == BATCH]
    assert totals_of(a for note in notes for a in unpack(note).attempts)["finished"] == 3


def test_graph_has_each_step_after_its_predecessor_and_counts_it_once(shop):
    with LocalFlow() as flow:
        shop.checkout.call(shop.Order(1, ["tea"]))
        control, learner = flow._control, SendLearner(flow._control)
        for event in control.store.dump()["event"]:
            if event["kind"] == BATCH:
                learner.count(event["network"], unpack(event["note"]).attempts)
        topology = control.store.flows.topology(shop.app.name)
        learner.run(control.clock.now(), topology.sockets)
        assert flow_graphs.with_sends(control, topology).sends == (
            ("tasks.checkout", "tasks.price"),
            ("tasks.price", "tasks.total"),
            ("tasks.total", "bank.charge"),
        )
        tasks = flow_graphs.measure(control, topology).overlay.sockets
        assert tasks["tasks.total"].rate == tasks["bank.charge"].rate > 0


def test_composing_call_keeps_the_duration_of_its_function(shop):
    with LocalFlow() as flow:
        handle = shop.total.send([Decimal(900)], shop.Order(1, []))
        flow.advance("1h")
        flow.approvals(shop.review)[0].approve()
        handle.result()
        assert flow._control.store.traffic.calls.get(handle.id).duration < 60


@pytest.mark.slow
def test_large_arguments_outlast_the_collection_of_unused_values(shop):
    with LocalFlow() as flow:
        assert shop.lengths.call(2_000_000) == (2_000_000, 2_000_000)
        handle = (shop.review.s(Decimal(1)) | shop.size.s(b"z" * 2_000_000)).send()
        retention.collect_now(flow._control, [Age(kind="values", seconds=0)])
        flow.approvals(shop.review)[0].approve()
        assert handle.result() == 2_000_000


@pytest.mark.slow
def test_a_later_step_reads_the_approver_and_the_input_of_its_run(flow, shop):
    handle = shop.decide.send(shop.Order(1, ["tea"]))
    with pytest.raises(TimedOut):
        handle.run_result(shop.confirm)
    flow.approvals(shop.signature)[0].approve("fine")
    assert handle.run_result(shop.confirm) == "fine: 1 of ['tea'], by True"
    with pytest.raises(Refused, match=r"without a call of tasks\.ship"):
        handle.run_result(shop.ship)


def test_the_input_of_a_run_that_began_elsewhere_is_refused(flow, shop):
    with pytest.raises(CallFailed, match=r"began with tasks\.confirm, not with decide"):
        shop.confirm.call(Approved("id", shop.Order(1, []), "ann", ""))


@pytest.mark.slow
def test_a_program_answers_the_join_of_a_typed_task(flow, shop):
    handle = shop.decide.send(shop.Order(7, []))
    assert shop.ship.answer(payment=shop.Order(7, ["card"])).result() == ["card"]
    assert handle.run_result(shop.ship) == ["card"]


@pytest.mark.slow
def test_the_result_of_a_run_is_the_failure_that_it_waits_for(flow, shop):
    assert shop.split.send([shop.Order(1, ["cup"])]).run_result(shop.summary) == ["1: 9"]
    with pytest.raises(CallFailed, match="pot"):
        shop.split.send([shop.Order(1, ["pot"])]).run_result(shop.summary)
    with pytest.raises(Refused, match="has 2 results"):
        shop.split.send([shop.Order(1, ["cup", "tea"])]).run_result(shop.price)


def test_many_calls_are_sent_at_once(flow, shop, tmp_path):
    for _ in range(2):
        handles = shop.price.options(key="k").send_many(["tea", "cup"])
    assert [handle.result() for handle in handles] == [Decimal("4.5"), Decimal(9)]
    with pytest.raises(TypeError, match="expected str"):
        shop.price.send_many(["tea", 1])
    assert ledger(tmp_path) == ["price cup", "price tea"]


def test_a_task_cannot_send_a_composition(flow, shop):
    with pytest.raises(CallFailed, match="returns it instead"):
        shop.impatient.call("tea")


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda shop: shop.price.s(1), "expected str"),
        (lambda shop: shop.price.s("tea").then(shop.charge), 'missing argument "order_id"'),
        (lambda shop: shop.price.s("tea").then(shop.charge, amount=1), "result of the previous"),
        (lambda shop: shop.price.options(key="k").s("tea"), "cannot have `key`"),
        (lambda shop: shop.price.s("tea") | len, "expected a task"),
        (lambda shop: parallel(shop.price.s("tea"), shop.price), "add its arguments"),
        (lambda shop: bool(shop.price.s("tea")), "no result yet"),
        (lambda shop: shop.ship.answer(paymnet=1), 'did you mean "payment"'),
        (lambda shop: shop.review.s("much"), "expected Decimal"),
    ],
)
def test_a_mistake_is_refused_before_anything_is_sent(shop, build, message):
    with pytest.raises(TypeError, match=message):
        build(shop)


def errors(flow, **choice):
    flow.failures()
    return failed_calls.failures(flow._control, failed_calls.Choice(**choice))


def has_incomplete_gather(flow):
    return [call.failure.type for call in errors(flow, socket="tasks.summary")] == ["incomplete"]


@pytest.mark.slow
def test_a_cancelled_task_is_not_awaited_by_its_gather(flow, shop):
    handle = shop.split.send([shop.Order(1, ["samovar"]), shop.Order(2, [])])
    flow.approvals(shop.review)
    waiting = [call for call in handle.trace() if call.status == "waiting"]
    (task,) = [call for call in waiting if call.socket == "tasks.plugged"]
    flow._control.store.traffic.cancels.cancel_canvas(task.id)
    flow.advance(10)
    assert has_incomplete_gather(flow)


@pytest.mark.slow
@pytest.mark.parametrize("socket", ["tasks.price", "tasks.checkout", "tasks.plugged"])
def test_a_removed_failure_of_a_composition_is_not_awaited_by_its_gather(flow, shop, socket):
    handle = shop.split.send([shop.Order(1, ["pot"]), shop.Order(2, [])])
    (call,) = [call for call in handle.trace() if call.socket == socket and call.failure]
    removed_failures.remove(flow._control, errors(flow, names=(call.id,)))
    flow.advance(10)
    assert has_incomplete_gather(flow)


def test_an_omitted_step_is_not_retried(flow, shop):
    shop.price.map(["pot", "cup"], on_failure="omit").call()
    failed = errors(flow)
    assert retry_checks.retriable(flow._control, failed)[0] == []
    with pytest.raises(Refused, match="continued without it"):
        retrying.retry(flow._control, failed, named=True)


@pytest.mark.slow
def test_a_task_is_removed_with_its_failed_step(flow, shop):
    handle = shop.checkout.send(shop.Order(1, ["pot"]))
    removed_failures.remove(flow._control, errors(flow, names=(handle.id,)))
    assert errors(flow, socket="tasks.price") == []


@pytest.mark.slow
def test_an_empty_list_of_branches_is_a_composition(flow, shop):
    assert parallel([]).then(shop.summary).call() == []
    assert (parallel([]) | shop.summary).call() == []


@pytest.mark.slow
def test_every_call_of_a_composition_is_counted_before_and_after_its_retry(flow, shop, tmp_path):
    handle = shop.split.send([shop.Order(1, ["pot", "tea"])])
    flow.failures()
    runs = flow._control.store.traffic.runs
    assert (runs.state(handle.id).open, runs.state(handle.id).failed) == (0, 1)
    repair(flow, tmp_path)
    assert flow.results(shop.summary) == [["1: 5.5"]]
    assert (runs.state(handle.id).open, runs.state(handle.id).failed) == (0, 0)


corrected = App("corrected")


@corrected.task
def receive(address: str) -> Composition[str]:
    if address == "nowhere":
        raise ValueError(address)
    return deliver.s(1)


@corrected.task(context=True)
def deliver(context: Context, _count: int) -> str:
    return context.run_input(receive)


@corrected.task
def report(_failure: dict) -> None: ...


corrected.plug(receive, report, on="error")


def test_the_input_of_a_run_is_that_of_its_edited_retry():
    with LocalFlow() as local:
        handle = receive.send("nowhere")
        local.failures()
        failed = calls.find(local._control, handle.id)
        retrying.retry(local._control, [failed], arguments({"address": "Main Street"}))
        local.resume()
        assert local.results(deliver) == ["Main Street"]
