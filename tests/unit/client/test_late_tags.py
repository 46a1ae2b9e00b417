"""A cancellation by tags stops the calls that get the tags later, but only in earlier runs."""

from collections.abc import Callable
from typing import Any

import pytest

from flowctl import CallFailed, LocalFlow
from flowctl.services.runs.request_passes import RequestPasses
from tests.apps.billing_app import DONE, PLANS, app, charge, end_delays, flow, notify, run_plan
from tests.apps.scoped_app import retry
from tests.unit.client.test_tag_requests import in_task, remove_tenant
from tests.unit.client.test_tagged_deletions import GONE, TAG, on_sqlite

__all__ = ["flow"]
pytestmark = pytest.mark.slow


def later(plan: Callable[[], Any]) -> Any:
    """Return a step that runs a plan after an hour; its input does not show the tenant."""
    name = f"plan {len(PLANS)}"
    PLANS[name] = plan
    return run_plan.options(delay="1h").s(name)


def cancel(flow: LocalFlow, *, force: bool = False) -> None:
    """Cancel the tenant, and let the scheduler complete the request."""
    assert app.cancel_runs(TAG, force=force) == []
    for _ in range(2):
        RequestPasses(flow._control, 0).run_all()
    assert flow._control.store.traffic.tag_requests.unfinished() == []


WAYS: dict[str, Callable[[str], Any]] = {
    "result": lambda tenant: later(lambda: tenant) | notify,
    "composition": lambda tenant: later(lambda: notify.s(tenant)),
    "send": lambda tenant: later(lambda: notify.send(tenant).id),
    "option": lambda tenant: later(lambda: charge.options(tags={"tenant": tenant}).send(tenant).id),
}


@pytest.mark.parametrize("way", WAYS)
def test_only_the_tagged_call_of_an_earlier_run_is_stopped(flow: LocalFlow, way: str) -> None:
    earlier = WAYS[way](GONE).send()
    WAYS[way]("other").send()
    cancel(flow)
    WAYS[way](GONE).send()
    end_delays(flow)

    assert sorted(DONE) == sorted(["other", GONE])
    assert list(earlier.trace())[-1].status == "cancelled"


@on_sqlite
def test_a_separate_run_that_starts_later_runs(flow: LocalFlow) -> None:
    later(lambda: notify.options(separate=True).send(GONE).id).send()
    cancel(flow)
    end_delays(flow)
    assert DONE == [GONE]


@on_sqlite
def test_an_item_never_ends_the_others(flow: LocalFlow) -> None:
    lenient = later(lambda: notify.map([GONE, "a"], omit_cancelled=True)).send()
    strict = later(lambda: notify.map([GONE, "b"])).send()
    cancel(flow)
    end_delays(flow)

    assert lenient.result() == ["a"]
    with pytest.raises(CallFailed, match="withheld"):
        strict.result()
    retry(flow)
    assert sorted(DONE) == ["a", "b"]


@on_sqlite
def test_force_ends_the_whole_run(flow: LocalFlow) -> None:
    later(lambda: [notify.send(GONE).id, charge.options(delay="1d").send("beside").id]).send()
    cancel(flow, force=True)
    flow.advance("2h")
    end_delays(flow)
    assert DONE == []


@on_sqlite
def test_the_request_of_a_task_stops_the_tagged_calls_of_a_mixed_run(flow: LocalFlow) -> None:
    PLANS["both"] = lambda: [notify.options(delay="1h").send(name).id for name in (GONE, "other")]
    run_plan.options(tags=TAG).send("both")

    in_task(remove_tenant).result()
    end_delays(flow)
    assert DONE == ["other"]
