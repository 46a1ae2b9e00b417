"""An app that bills tenants, for the tests of finding, cancelling, deleting and restarting runs."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NoReturn, TypedDict

import pytest

from flowctl import App, Composition, Failure, LocalFlow
from flowctl.services.repairs import failed_calls, retry_checks, retrying
from flowctl.state.store import Store
from tests.apps.scoped_app import local_flow_on

app = App("tenants")
app.processor("untracked", track="errors")
DONE: list[str] = []
BROKEN: set[str] = set()
PLANS: dict[str, Callable[[], Any]] = {}


def _work(name: str) -> None:
    if name in BROKEN:
        raise ValueError(name)
    DONE.append(name)


@app.task
def charge(tenant: str) -> str:
    _work(tenant)
    return tenant


@app.task(processor="untracked")
def charge_untracked(tenant: str) -> None:
    _work(tenant)


@app.task(tags={"tenant": "tenant"})
def bill(tenant: str) -> Composition[str]:
    return charge.s(tenant) if tenant in BROKEN else charge.options(delay="1h").s(tenant)


@app.task(tags={"tenant": "tenant"})
def notify(tenant: str, text: Any = "") -> Any:
    _work(tenant)
    return text or tenant


@app.task(limit={"concurrency": 1, "covers": "composition"})
def exclusive(tenant: str) -> Composition[str]:
    return charge.s(tenant)


@app.task
def summarize(tenants: list[str]) -> str:
    return ",".join(tenants)


@app.task
def undo(failure: Failure) -> NoReturn:
    _work("undo")
    raise failure


@app.task
def forgive(failure: Failure) -> None:
    pass


@app.task(tags={"tenant": "tenant"})
def provision(tenant: str) -> Composition[str]:
    return (charge.s("create") | charge.s(tenant)).catch(undo)


class Transfer(TypedDict):
    order: int
    account: str


transfers = app.event("transfers", Transfer, by="order")


@app.task
def await_transfer(order: int) -> Composition[Transfer]:
    return transfers.wait(order)


@app.task
def run_plan(name: str) -> Any:
    return PLANS[name]()


@pytest.fixture
def flow(store: Store, state_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalFlow]:
    DONE.clear()
    BROKEN.clear()
    with local_flow_on(state_url, monkeypatch) as opened:
        opened.load(app)
        yield opened
        opened.failures()


def end_delays(flow: LocalFlow) -> None:
    """Run the delayed calls; on Postgres, their times follow the clock of the server."""
    flow._control.store._database.execute("UPDATE timer SET due_at = 0")
    flow.advance("1m")


def repair(flow: LocalFlow) -> None:
    """Repair all tasks, and retry what `errors retry --all` retries."""
    BROKEN.clear()
    control = flow._control
    failed = failed_calls.failures(control, failed_calls.Choice())
    retrying.retry(control, retry_checks.retriable(control, failed)[0])
    flow.advance("1m")
    end_delays(flow)
