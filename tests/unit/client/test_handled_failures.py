"""Failures that an error plug has handled, and those of which nothing else would tell."""

import io
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import App, Composition, LocalFlow
from flowctl.cli.frame.flags import Flags
from flowctl.cli.frame.session import Session
from flowctl.errors import Refused
from flowctl.features.monitoring.services import checks
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.services.calls import calls, cancellations
from flowctl.services.repairs import (
    failed_calls,
    handled_failures,
    removed_failures,
    replay_plans,
    retrying,
    unhandled_failures,
)
from flowctl.services.repairs.plans import plan
from flowctl.services.repairs.retry_plans import RetryLetters

app = App("docs")


@app.task
def store(name: str) -> str:
    raise ConnectionError(name)


@app.task
def inner() -> Composition[str]:
    return store.s("a")


@app.task(tags={"batch": "number"})
def batch(number: int) -> Composition[str]:
    return inner.s()


@app.task
def clean_up(failure: dict[str, object]) -> None:
    pass


app.plug(batch, clean_up, on="error")
app.plug(store, clean_up, on="error")

CANVASES = """network: cuts
processors:
  p:
    source:
      code: |
        def same(value): return value
        def refuse(value): raise ValueError("refused")
        def count(number): yield from range(number)
        def more(number): yield from range(number + 1)
        def pair(left, right): return left
    sockets: {same: same, refuse: refuse, rescue: same, fork: same, count: count, more: more, pair: pair}
  silent: {type: pipeline, steps: [p.same, "segment(p.same, 2)"]}
  rescued: {type: pipeline, steps: [p.same, "segment(p.same, 2)"]}
  lettered: {type: pipeline, steps: [p.refuse]}
plugs:
- rescued.complete !> p.rescue
- p.fork -> p.count
- p.fork -> p.more
- {from: p.count, to: p.pair, argument: left}
- {from: p.more, to: p.pair, argument: right}
"""


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened


@pytest.fixture
def cuts(flow: LocalFlow, tmp_path: Path) -> LocalFlow:
    (recipe := tmp_path / "cuts.yaml").write_text(CANVASES)
    flow.load(recipe)
    return flow


def failed(flow: LocalFlow) -> list[Call]:
    flow.failures()
    return failed_calls.failures(flow._control, failed_calls.Choice())


def test_a_retry_of_a_step_warns_of_the_error_plug_of_the_outermost_task(flow: LocalFlow) -> None:
    handle = batch.send(1)
    (step,) = failed(flow)
    control = flow._control
    warning = handled_failures.retry_warning(control, [step])
    assert f"failure of tasks.batch to tasks.clean_up, in run {handle.id[:12]}" in warning
    assert handled_failures.retry_warning(control, [handle.call]) == warning
    assert plan(control, RetryLetters("docs.tasks.store.dead")).warning == warning


def test_the_error_plug_of_a_task_counts_only_if_the_call_is_no_step(flow: LocalFlow) -> None:
    inner.send()
    assert handled_failures.retry_warning(flow._control, failed(flow)) == ""
    store.send("b")
    assert "failure of tasks.store to" in handled_failures.retry_warning(
        flow._control, failed(flow)
    )


def test_a_retry_without_a_dead_letter_keeps_the_priority_and_the_trace(flow: LocalFlow) -> None:
    traceparent = f"00-{'a' * 32}-{'b' * 16}-01"
    control = flow._control
    store.send("bystander")
    socket = control.store.flows.socket("tasks.store", "docs")
    options = SendOptions(priority="high", traceparent=traceparent, tracestate="shop=1")
    sent = calls.send(control, socket, [Payload(b'"a"')], options)
    flow.advance("1s")
    (call,) = [call for call in failed(flow) if call.id in sent]

    (repeat,) = retrying.retry(control, [call])
    flow.advance("1s")

    (retried,) = [other for other in failed(flow) if other.id == repeat.id != call.id]
    assert (retried.failure.priority, retried.failure.traceparent) == ("high", traceparent)
    assert retried.failure.tracestate == "shop=1"


def test_a_replay_by_tag_warns_too(flow: LocalFlow) -> None:
    batch.send(7)
    flow.failures()
    plan = replay_plans.plan(flow._control, CallFilter(tags=("batch=7",)))
    assert any("an error plug has already" in warning for warning in plan.warnings)


class Input(io.StringIO):
    is_terminal = True

    def isatty(self) -> bool:
        return self.is_terminal


def test_the_shell_asks_only_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    monkeypatch.setattr("sys.stdin", stdin := Input("n\ny\n"))
    session = Session(Flags())
    session.confirm_despite("", "Retry?", yes=False)
    with pytest.raises(Refused):
        session.confirm_despite("handled", "Retry?", yes=False)
    session.confirm_despite("handled", "Retry?", yes=False)
    assert capsys.readouterr().err == "warning: handled\nRetry? [y/N] " * 2
    session.confirm_despite("handled", "Retry?", yes=True)
    stdin.is_terminal = False
    session.confirm_despite("handled", "Retry?", yes=False)
    assert capsys.readouterr().err == "warning: handled\n" * 2


@pytest.mark.parametrize(
    ("entry", "socket", "failure_type"),
    [("silent.start", "silent.start", "segment"), ("p.fork", "p.pair", "incomplete")],
)
@pytest.mark.slow
def test_a_failure_without_a_dead_letter_is_reported_until_its_run_is_given_up(
    cuts: LocalFlow, entry: str, socket: str, failure_type: str
) -> None:
    control = cuts._control
    first, second = cuts.send(entry, 1), cuts.send(entry, 1)
    cuts.failures()
    ((finding, runs),) = checks.failed_runs(control)
    assert (runs, finding.is_failure) == (2, True)
    assert finding.text.endswith(f"at cuts/{socket} with {failure_type}")
    (call,) = (call for call in unhandled_failures.find(control).rows if call.run_id == first.id)
    with pytest.raises(Refused) as refusal:
        retrying.retry(control, [call], named=True)
    assert f"flowctl cancel --run {first.id}" in refusal.value.remedy
    cancellations.request_run(control, first.id)
    (left,) = unhandled_failures.find(control).rows
    assert left.run_id == second.id
    removed_failures.remove(control, [left])
    assert checks.failed_runs(control) == []


@pytest.mark.slow
@pytest.mark.parametrize("entry", ["rescued.start", "lettered.start", "p.refuse"])
def test_a_dead_letter_or_an_error_plug_is_enough(cuts: LocalFlow, entry: str) -> None:
    cuts.send(entry, 1)
    assert failed(cuts)
    assert unhandled_failures.find(cuts._control).rows == []
