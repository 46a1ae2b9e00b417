"""Time at the prompt of pdb counts for no limit of a local run; all other time does."""

import io
import pdb
import sys
import time
from collections.abc import Iterator

import pytest

from agentd.local import debugger_clock, processor_runner
from flowctl import App, CallFailed, Flow, LocalFlow

pytestmark = pytest.mark.slow

LIMIT = 1.0
app = App("thinking")


class SlowUser(io.StringIO):
    """Continues after more than the limit."""

    def readline(self, _size: int = -1) -> str:
        time.sleep(LIMIT + 0.2)
        return "continue\n"


def think() -> None:
    pdb.Pdb(stdin=SlowUser(), stdout=io.StringIO(), nosigint=True, readrc=False).set_trace()


@app.task(timeout=LIMIT)
def report(seconds: float) -> str:
    think()
    time.sleep(seconds)
    return "finished"


class OwnDebugger(pdb.Pdb):
    """Has its own prompt, in a file of any name."""

    def interaction(self, _frame: object, _traceback: object) -> None:
        time.sleep(LIMIT + 0.2)
        self.set_continue()


@app.task(timeout=LIMIT)
def report_in_own_debugger() -> str:
    OwnDebugger(nosigint=True, readrc=False).set_trace()
    return "finished"


@app.task(timeout=0.1)
def hang() -> None:
    time.sleep(60)


@app.task(timeout=0.1)
def clean_up() -> None:
    try:
        time.sleep(60)
    except TimeoutError:
        think()
        time.sleep(0.3)
        cleaned_up.append(True)


@app.task
def send_and_think() -> None:
    perishable.options(expires=LIMIT).send()
    stop.send()


@app.task(priority="high")
def stop() -> None:
    think()


@app.task
def perishable() -> str:
    return "fresh"


cleaned_up: list[bool] = []


@pytest.fixture
def local_flow() -> Iterator[LocalFlow]:
    with LocalFlow() as flow:
        yield flow


@pytest.fixture(autouse=True)
def _short_grace_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processor_runner, "GRACE", 0.7)
    monkeypatch.setattr(debugger_clock, "GRACE", 0.7)


def test_the_prompt_of_a_subclass_stops_the_clock_too(local_flow: LocalFlow) -> None:
    assert report_in_own_debugger.call() == "finished"


def test_a_call_has_the_rest_of_its_time_after_a_prompt(local_flow: LocalFlow) -> None:
    assert report.call(0.6) == "finished"

    with pytest.raises(CallFailed, match="timeout"):
        report.call(60)


def test_a_prompt_does_not_shorten_the_clean_up_after_a_timeout(local_flow: LocalFlow) -> None:
    with pytest.raises(CallFailed, match="timeout"):
        clean_up.call()

    assert cleaned_up == [True]


def test_a_timeout_fires_under_a_tracer(local_flow: LocalFlow) -> None:
    before = sys.gettrace()
    sys.settrace(lambda *_event: None)
    try:
        with pytest.raises(CallFailed, match="timeout"):
            hang.call()
    finally:
        sys.settrace(before)


def test_neither_a_run_nor_a_queued_call_expires_at_a_prompt() -> None:
    run = Flow.run_local(app, {"tasks.send_and_think": [{}]}, timeout=LIMIT)

    assert run.check().results["tasks.perishable"] == ["fresh"]
