"""`limit`, `fair` and `debounce` of tasks, with the simulated clock of a local flow."""

from collections.abc import Iterator

import pytest

from flowctl import App, Context
from flowctl.client.local_flow import LocalFlow

app = App("limited")
RAN: list[str] = []


@app.task(fair={"by": "tenant"})
def export(tenant: str, number: int) -> None:
    RAN.append(f"{tenant}{number}")


@app.task(limit={"by": "account", "rate": "1/m"})
def notify(account: str) -> None:
    RAN.append(account)


@app.task(context=True, limit={"by": "account", "concurrency": 1}, retry=1)
def sync(context: Context, account: str, number: int) -> None:
    RAN.append(f"{account}{number}")
    if number == 1 and context.attempt == 1:
        raise ValueError("once")


@app.task(debounce={"by": "document", "wait": "5s"})
def index(document: int, text: str) -> str:
    RAN.append(text)
    return text


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    RAN.clear()
    with LocalFlow() as opened:
        yield opened


def test_tenants_take_turns(flow: LocalFlow) -> None:
    flow.pause()
    for name in ("a1", "a2", "a3", "b1", "b2"):
        export.send(name[0], int(name[1]))
    flow.resume()
    assert RAN == ["a1", "b1", "a2", "b2", "a3"]


def test_a_rate_waits_for_the_clock(flow: LocalFlow) -> None:
    for account in "aaab":
        notify.send(account)
    assert RAN == ["a", "b"]
    flow.advance("1m")
    assert RAN == ["a", "b", "a"]


@pytest.mark.usefixtures("flow")
def test_calls_wait_behind_a_retry() -> None:
    handles = [sync.send("a", 1), sync.send("a", 2), sync.send("b", 2)]
    handles[1].result()
    assert [name for name in RAN if name != "b2"] == ["a1", "a1", "a2"]


def test_the_last_value_runs_after_the_wait(flow: LocalFlow) -> None:
    first = index.send(7, "draft")
    flow.advance("4s")
    index.send(7, "final")
    flow.advance("4s")
    assert RAN == []
    flow.advance("1s")
    assert (RAN, first.result(), first.done) == (["final"], "final", True)
