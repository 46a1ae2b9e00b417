"""An app whose tasks return the compositions that a test has put into `PLANS`, and a local flow for it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, NoReturn

import pytest

from agentd.local import local_control
from flowctl import App, Composition, Failure, LocalFlow
from flowctl.model.calls.calls import Call
from flowctl.services.local import private_instances
from flowctl.services.repairs import failed_calls, retry_checks, retrying
from flowctl.state.store import Store
from tests.simulation.histories import AdministeredBroker

app = App("scopes")
review = app.approval("review", str)
announced = app.approval("announced", str)

PLANS: dict[str, Callable[[], Any]] = {}
"""What `entry` and `inner` return, by their input."""
BROKEN: set[str] = set()
"""The inputs for which `work` fails."""
RAN: list[str] = []
"""The inputs for which `work` has run."""


@app.task
def work(name: str) -> str:
    RAN.append(name)
    if name in BROKEN:
        raise ValueError(name)
    return name


@app.task
def refuse(kind: str) -> str:
    if kind in BROKEN:
        raise Failure(kind, "not today")
    return kind


@app.task
def recover(failure: Failure, name: str) -> str:
    RAN.append(f"recover {name}: {failure.type}")
    return name


@app.task
def undo(failure: Failure, name: str) -> NoReturn:
    RAN.append(f"undo {name}: {failure.type}")
    if f"undo {name}" in BROKEN:
        raise KeyError(name)
    raise failure


@app.task
def tidy(failure: Failure | None, name: str) -> Composition[Any] | None:
    """It fails for a name in `BROKEN`, and returns the plan of one in `PLANS`."""
    RAN.append(f"tidy {name}: {failure.type if failure else 'none'}")
    if name in BROKEN:
        raise KeyError(name)
    return PLANS[name]() if name in PLANS else None


@app.task
def entry(plan: str) -> Composition[Any]:
    return PLANS[plan]()


@app.task
def inner(plan: str) -> Composition[Any]:
    return PLANS[plan]()


@app.task
def after(result: Any) -> Any:
    return result


@app.task
def on_error(failure: dict) -> dict:
    return failure


@app.task
def notify(request: dict) -> dict:
    return request


@app.task(max_rounds=5000)
def page(number: int, last: int) -> Composition[str]:
    """A loop with a step in each round; the last round waits for a person."""
    step = work.s(f"page {number}")
    return step | (page.s(number + 1, last) if number < last else review.s("last page"))


@app.task
def descend(depth: int) -> Composition[str]:
    """A recursion that is no loop, since a step follows the call of itself."""
    return descend.s(depth - 1) | after if depth else work.s("bottom")


@app.task
def scatter(plans: list[str]) -> Iterator[str]:
    yield from plans


@app.task
def part(plan: str) -> Composition[Any]:
    return PLANS[plan]()


@app.task
def gathered(results: list[Any]) -> list[Any]:
    return results


@app.task
def fork(plan: str) -> str:
    return plan


@app.task
def branch(plan: str) -> Composition[Any]:
    return PLANS[plan]()


@app.task
def joined(composed: Any, plain: str) -> list[Any]:
    return [composed, plain]


app.plug(entry, after)
app.plug(entry, on_error, on="error")
app.plug(announced, notify, on="request")
app.plug(scatter, part)
app.plug(part, gathered, gather=scatter, on_failure="wait")
app.plug(fork, branch)
app.plug(branch, joined, argument="composed")
app.plug(fork, joined, argument="plain")


def local_flow_on(state_url: str, monkeypatch: pytest.MonkeyPatch) -> LocalFlow:
    """Return a local flow that uses this database, and has dead letters."""
    private_home = private_instances.private_home

    @contextmanager
    def home_with_store() -> Iterator[Any]:
        with private_home() as settings:
            yield replace(settings, state=state_url)

    monkeypatch.setattr(private_instances, "private_home", home_with_store)
    monkeypatch.setattr(private_instances, "create_state", lambda settings: settings.paths.make())
    monkeypatch.setattr(local_control, "MemoryBroker", AdministeredBroker)
    return LocalFlow()


@pytest.fixture
def flow(store: Store, state_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalFlow]:
    """A local flow of the app, once on each kind of database."""
    for collection in (PLANS, BROKEN, RAN):
        collection.clear()
    with local_flow_on(state_url, monkeypatch) as opened:
        opened.load(app)
        yield opened
        opened.failures()


def waiting(flow: LocalFlow) -> dict[str, Any]:
    """The approvals that wait for a person, by their values."""
    return {approval.value: approval for approval in flow.approvals(review)}


def retry(flow: LocalFlow, calls: list[Call] | None = None) -> None:
    """Retry these failures as named ones, or else all as `errors retry --all` does."""
    control = flow._control
    chosen = (
        calls
        or retry_checks.retriable(control, failed_calls.failures(control, failed_calls.Choice()))[0]
    )
    retrying.retry(control, chosen, named=calls is not None)
    flow.resume()


def calls_at(handle: Any, task: str) -> list[Call]:
    """The calls of a task in a run, oldest first."""
    return [call for call in handle.trace() if call.socket.endswith(f".{task}")]
