"""An app finds and cancels its runs, also one item of a map."""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.services.repairs import failed_calls, removed_failures
from flowctl.services.runs import found_runs, tag_requests
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    app,
    bill,
    charge,
    end_delays,
    flow,
    forgive,
    notify,
    repair,
    run_plan,
    summarize,
    undo,
)
from tests.support.advice import run_command

__all__ = ["flow"]
on_sqlite = pytest.mark.parametrize("state_url", ["sqlite"], indirect=True)
TENANTS = ["a", "b", "c"]
B = {"tenant": "b"}


def monthly(item: Any = bill, **options: Any) -> Any:
    PLANS["monthly"] = lambda: item.map(TENANTS, **options) | summarize
    return run_plan.send("monthly")


@on_sqlite
def test_runs_are_found_by_tag_and_by_key(flow: LocalFlow) -> None:
    sent = bill.options(key="bill-b").send("b")
    notify.send("b")
    notify.send("a")
    assert {(run.task, run.status) for run in app.list_runs(B)} == {
        ("bill", "delayed"),
        ("notify", "done"),
    }
    (run,) = asyncio.run(app.alist_runs(B, status="open"))
    assert (run.tags, app.list_runs("bill-b")) == (("tenant=b",), [run])
    assert run.handle == sent == asyncio.run(bill.ahandle(key="bill-b"))
    assert run.handle.result() == "b"
    assert bill.handle(key="other").status == "unknown"


@on_sqlite
def test_a_queued_call_is_found_by_its_key(flow: LocalFlow) -> None:
    flow.pause()
    sent = charge.options(key="k").send("a")
    assert [(run.id, run.status) for run in app.list_runs("k")] == [(sent.id, "queued")]


@on_sqlite
def test_nothing_to_cancel_is_no_error(flow: LocalFlow) -> None:
    assert app.cancel_runs(B) == []
    notify.send("b")
    assert asyncio.run(app.acancel_runs(B)) == []


@on_sqlite
def test_a_run_that_finishes_first_is_not_reported_as_cancelled(
    flow: LocalFlow, monkeypatch: pytest.MonkeyPatch
) -> None:
    early, late = (notify.options(delay=delay).send("b") for delay in ("1m", "1d"))
    store = tag_requests.store

    def store_late(*arguments: Any, **options: Any) -> None:
        flow.advance("2m")
        store(*arguments, **options)

    monkeypatch.setattr(tag_requests, "store", store_late)
    with pytest.warns(UserWarning, match=f"before its cancellation took effect: {early.id}"):
        assert app.cancel_runs(B) == [late.id]


ITEMS: dict[str, Callable[[], Any]] = {
    "task": lambda: bill,
    "delayed task": lambda: notify.options(delay="1h"),
    "chain": lambda: bill | charge,
    "chain with an undo": lambda: (bill | charge).catch(undo),
}


@pytest.mark.slow
@pytest.mark.parametrize("item", ITEMS)
def test_one_item_is_cancelled_with_the_own_runs(flow: LocalFlow, item: str) -> None:
    month = monthly(ITEMS[item](), omit_cancelled=True)
    own = bill.send("b")
    assert set(app.cancel_runs(B)) == {month.id, own.id}
    end_delays(flow)
    assert month.result() == "a,c"
    assert (month.run_summary().status, own.run_summary().status) == ("done", "cancelled")
    assert "b" not in DONE
    assert not flow.failures()


@on_sqlite
def test_the_step_of_an_item_is_cancelled_by_its_id(flow: LocalFlow) -> None:
    month = monthly(omit_cancelled=True)
    step = flow._control.store.traffic.runs.unrecorded(month.id)[0]
    charge.handle(step.id).cancel()
    assert month.result() == ",".join(sorted(DONE))
    assert (len(DONE), flow.failures()) == (2, [])


@pytest.mark.slow
@pytest.mark.parametrize("broken", ["a", "ab", "b"])
@pytest.mark.parametrize("waited", ["1s", "2h"])
@on_sqlite
def test_other_failed_items_stay_repairable(flow: LocalFlow, broken: str, waited: str) -> None:
    BROKEN.update(broken)
    month = monthly(omit_cancelled=True)
    flow.advance(waited)
    is_too_late = waited == "2h" and "b" not in broken
    assert app.cancel_runs(B) == ([] if is_too_late else [month.id])
    flow.advance("2h")
    assert month.status == ("failed" if "a" in broken else "finished")
    repair(flow)
    assert month.result() == ",".join(sorted(DONE)) == ("a,b,c" if is_too_late else "a,c")


def test_a_given_up_item_is_omitted(flow: LocalFlow) -> None:
    BROKEN.add("b")
    month = monthly(omit_cancelled=True)
    end_delays(flow)
    control = flow._control
    removed_failures.remove(control, failed_calls.failures(control, failed_calls.Choice()))
    flow.advance("1m")
    assert month.result() == "a,c"
    assert month.run_summary().status == "done"


@on_sqlite
@pytest.mark.slow
def test_all_commands_show_a_map_with_an_omitted_item_as_done(flow: LocalFlow) -> None:
    month = monthly(omit_cancelled=True)
    app.cancel_runs(B)
    month.result()
    assert [run.status for run in app.list_runs(B)] == ["done"]
    assert [run.status for run in found_runs.find(flow._control, ("tenant=a",)).rows] == ["done"]
    assert app.list_runs(status="cancelled") == []
    assert month.run_summary().parts["tasks.bill"].failed == 0
    assert run_command(flow._control, ["wait", "run", month.id, "--exit-code"])[0] == 0


@on_sqlite
@pytest.mark.parametrize("is_sent", [False, True])
@pytest.mark.slow
def test_a_map_that_is_cancelled_as_a_whole_is_not_done(flow: LocalFlow, is_sent: bool) -> None:
    items = bill.map(TENANTS, omit_cancelled=True)
    month = items.send() if is_sent else monthly(omit_cancelled=True)
    month.cancel()
    flow.advance("2h")
    assert month.run_summary().status == "cancelled"


LATER = notify.options(delay="3d")
WAITING: dict[str, Callable[[], Any]] = {
    "sent": lambda: [LATER.send(tenant).id for tenant in "ab"],
    "sent with keys": lambda: [LATER.options(key=tenant).send(tenant).id for tenant in "ab"],
    "after a step": lambda: (summarize | LATER).map([["a"], ["b"]], omit_cancelled=True),
    "after a step, with arguments": lambda: parallel(
        *(summarize.s([tenant]).then(LATER, text="pay").catch(forgive) for tenant in "ab")
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("plan", WAITING)
@on_sqlite
def test_a_delayed_call_is_found_by_its_input(flow: LocalFlow, plan: str) -> None:
    PLANS[plan] = WAITING[plan]
    run = run_plan.send(plan)
    assert [found.id for found in app.list_runs(B)] == app.cancel_runs(B) == [run.id]
    flow.advance("4d")
    assert DONE == ["a"]


@on_sqlite
def test_an_item_that_no_worker_has_received_is_found(flow: LocalFlow) -> None:
    flow.pause()
    month = (notify.map(TENANTS, omit_cancelled=True) | summarize).send()
    assert app.cancel_runs(B) == [month.id]
    flow.resume()
    assert month.result() == "a,c"


@on_sqlite
def test_a_map_that_would_end_continues_and_the_rest_is_cancelled(flow: LocalFlow) -> None:
    month = monthly()
    own = bill.send("b")
    with pytest.raises(Refused, match=f"run {month.id} continues.*1 other run was") as refusal:
        app.cancel_runs(B)
    assert "omit_cancelled" in refusal.value.remedy
    assert (own.status, month.status) == ("cancelled", "waiting")
    assert app.cancel_runs(B, force=True) == [month.id]
    assert month.status == "cancelled"


def test_maps_that_cannot_omit_an_item_are_refused() -> None:
    with pytest.raises(TypeError, match="cannot contain parallel"):
        parallel(bill, charge).map(TENANTS, omit_cancelled=True)
    with pytest.raises(TypeError, match="has a Failure in the place"):
        bill.map(TENANTS, on_failure="keep", omit_cancelled=True)  # type: ignore[call-overload]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
def test_items_are_omitted_in_any_order_of_delivery(seed: int) -> None:
    random = Random(seed)
    tenants = list("abcdef")
    cancelled = random.sample(tenants, random.randint(1, len(tenants)))
    DONE.clear()
    BROKEN.clear()
    with LocalFlow(seed=seed) as local:
        item = random.choice([bill, bill | charge, (bill | charge).catch(undo)])
        month = (item.map(tenants, omit_cancelled=True) | summarize).send()
        for tenant in cancelled:
            if random.random() < 0.5:  # the cancellations then take effect together
                local.pause()
            app.cancel_runs({"tenant": tenant})
        local.resume()
        assert month.result() == ",".join(sorted(set(tenants) - set(cancelled)))
        assert set(DONE).isdisjoint(cancelled)
        assert month.run_summary().has_ended
