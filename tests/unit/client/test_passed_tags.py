"""The tag of a step passes to the later steps of its pipeline, and never to the work of others."""

from collections.abc import Callable
from contextlib import nullcontext
from datetime import timedelta
from typing import Any

import pytest
from msgspec import structs

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.planning import passed_tags
from tests.apps.billing_app import (
    BROKEN,
    DONE,
    PLANS,
    app,
    charge,
    end_delays,
    flow,
    forgive,
    notify,
    run_plan,
    summarize,
)
from tests.support.advice import run_command
from tests.unit.client.test_tag_requests import in_task, remove_tenant
from tests.unit.client.test_tagged_deletions import GONE, TAG, on_sqlite, places_with

__all__ = ["flow"]
pytestmark = pytest.mark.slow

CARD = f"card of {GONE}"
delayed = charge.options(delay="1h")


def order(tenant: str) -> Any:
    """Only the first step has the tag; the second receives its result."""
    return notify.s(tenant, f"card of {tenant}") | delayed


def returned(plan: Callable[[], Any], name: str = "inner") -> Any:
    PLANS[name] = plan
    return run_plan.s(name)


def orders(tenants: list[str], **options: Any) -> Any:
    PLANS.update({tenant: lambda tenant=tenant: order(tenant) for tenant in tenants})
    return run_plan.map(tenants, **options)


CANCELLED: dict[str, tuple[Callable[[], Any], list[str]]] = {
    "next step": (lambda: order(GONE), []),
    "returned pipeline": (lambda: returned(lambda: order(GONE)) | charge, []),
    "after a returned pipeline": (
        lambda: returned(lambda: notify.s(GONE) | charge) | delayed,
        [],
    ),
    "after a caught step": (lambda: notify.s(GONE).catch(forgive) | delayed, []),
    "past a handler": (lambda: notify.s(GONE) | delayed.s("a").catch(forgive) | charge.s("b"), []),
    "branches": (lambda: notify.s(GONE) | parallel(delayed.s("a"), delayed.s("b")), []),
    "after another tenant": (lambda: notify.s("b") | order(GONE), []),
    "item": (lambda: orders([GONE, "b"], omit_cancelled=True) | summarize, ["card of b"]),
    "after a map": (lambda: notify.map([GONE, "b"]) | delayed.s("report"), ["report"]),
    "after one branch": (
        lambda: parallel(notify.s(GONE), charge.s("a")) | delayed.s("report"),
        ["report"],
    ),
    "before a tag from a result": (lambda: notify.s(GONE, "b") | delayed | notify, []),
    "another tag from a result": (lambda: notify.s(GONE, "b") | notify.options(delay="1h"), ["b"]),
}
"""Compositions whose tagged step has finished, with what runs after the cancellation."""

SHARED: dict[str, tuple[Callable[[], Any], list[str]]] = {
    "before another tenant": (lambda: order(GONE) | notify.s("b"), [CARD, "b"]),
    "beside another tenant": (lambda: orders([GONE, "b"]), [CARD, "card of b"]),
}
"""Compositions in which other work would end with the later steps, so that all of it runs."""


@on_sqlite
@pytest.mark.parametrize("shape", [*CANCELLED, *SHARED])
def test_later_steps_are_cancelled_or_refused(flow: LocalFlow, shape: str) -> None:
    plan, expected = (CANCELLED | SHARED)[shape]
    handle = plan().send()
    order("other").send()
    DONE.clear()

    is_refused = pytest.raises(Refused, match=f"run {handle.id} continues")
    with is_refused if shape in SHARED else nullcontext():
        app.cancel_runs(TAG)
    for _ in range(2):
        end_delays(flow)

    assert sorted(DONE) == sorted([*expected, "card of other"])


@on_sqlite
def test_the_steps_inside_the_work_of_another_tenant_stay(flow: LocalFlow) -> None:
    PLANS["referral"] = lambda: order(GONE)
    PLANS["monthly"] = lambda: run_plan.options(tags={"tenant": "b"}).send("referral").id
    run_plan.send("monthly")

    app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == [GONE, CARD]


@pytest.mark.parametrize("has_finished", [False, True])
def test_nothing_of_a_removed_pipeline_remains(flow: LocalFlow, has_finished: bool) -> None:
    order(GONE).send()
    other = order("other").send()
    if has_finished:
        end_delays(flow)

    in_task(remove_tenant).result()
    for _ in range(2):
        end_delays(flow)

    assert (CARD in DONE) is has_finished
    assert places_with(flow, GONE) == set()
    assert len(flow._control.store.traffic.calls.run(other.id)) == 3


@on_sqlite
def test_a_shared_run_loses_only_the_later_steps_of_the_tenant(flow: LocalFlow) -> None:
    (orders([GONE, "b"]) | summarize).send()
    (order(GONE) | notify.s("b")).send()
    PLANS["branches"] = lambda: parallel(notify.s(GONE), delayed.s("beside"))
    run_plan.send("branches")
    end_delays(flow)

    assert len(app.delete_calls(TAG).shared_runs) == 3
    assert sorted(flow.results(charge)) == sorted(["beside", "card of b", CARD])
    assert len(flow.results(summarize)) == 1


@on_sqlite
def test_a_clock_that_is_behind_does_not_turn_branches_into_a_pipeline(flow: LocalFlow) -> None:
    PLANS["branches"] = lambda: parallel(notify.s(GONE), charge.s("beside"))
    run_id = run_plan.send("branches").id
    store = flow._control.store

    calls = [
        structs.replace(call, finished_at=call.finished_at - timedelta(seconds=1))
        for call in store.traffic.calls.run(run_id)
        if call.finished_at
    ]
    assert len(calls) == 3
    assert passed_tags.passed(calls, store.tags.receivers(run_id)) == []


@on_sqlite
@pytest.mark.parametrize("is_returned", [False, True])
def test_a_restarted_key_in_a_later_step_has_the_tag(flow: LocalFlow, is_returned: bool) -> None:
    def pay(tenant: str, **options: Any) -> Any:
        return charge.options(key=tenant, **options).send(f"card of {tenant}").id

    def collect(tenant: str) -> Any:
        return notify.s(tenant) | returned(lambda: pay(tenant), f"pay {tenant}")

    tenants = [GONE, "b"]
    BROKEN.update(f"card of {tenant}" for tenant in tenants)
    branches = [
        returned(lambda tenant=tenant: collect(tenant), tenant) if is_returned else collect(tenant)  # type: ignore[misc]
        for tenant in tenants
    ]
    parallel(*branches).send()
    BROKEN.clear()
    for tenant in tenants:
        pay(tenant, restart_failed=True, delay="1h")

    app.cancel_runs(TAG)
    end_delays(flow)
    assert DONE == [GONE, "b", "card of b"]


@on_sqlite
def test_the_replay_of_a_later_step_has_the_tag(flow: LocalFlow) -> None:
    handle = orders([GONE, "b"]).send()
    end_delays(flow)
    steps = flow._control.store.traffic.calls.run(handle.id)
    for step in (call for call in steps if call.socket.endswith("charge")):
        assert run_command(flow._control, ["replay", step.id, "--alone", "-y"])[0] == 0

    flow.advance("1m")
    assert DONE.count(CARD) == 2

    app.delete_calls(TAG)
    assert flow.results(charge) == ["card of b", "card of b"]
