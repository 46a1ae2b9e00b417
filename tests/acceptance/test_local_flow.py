"""The pytest plugin, and flows in the process of a test."""

import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import date, timedelta
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from flowctl import CallFailed, Flow, LocalFlow, TimedOut
from flowctl.errors import KeyConflict, Refused
from flowctl.portable.tasks import sending

TASKS = """
import os, threading
from collections.abc import Iterator
from datetime import date
from decimal import Decimal
from flowctl import App, Context, Retry

app = App("till", env={"MODE": "live", "REGION": "eu"}, env_file=".env")
events = []

def charge(amount): raise ConnectionError("the real bank")

@app.on_start
def start(): events.append("start")
@app.on_stop
def stop(): events.append("stop")

@app.task(context=True)
def pay(context: Context, amount: Decimal, day: date = date(2030, 1, 1)) -> Decimal:
    context.progress("charging")
    charge(amount)
    mail.options(delay="1h").send(day)
    return amount * 2
@app.task
async def mail(day: date) -> str: return day.isoformat()
@app.task
def place() -> list[str]: return [os.environ["MODE"], os.environ["REGION"], threading.current_thread().name]
@app.task(context=True)
def patient(context: Context) -> int:
    if context.attempt < 3: raise Retry(after=60)
    return context.attempt
@app.task(context=True, cron="0 3 * * *")
def nightly(context: Context) -> int: return context.due_at.hour
@app.task
def split(count: int) -> Iterator[int]: yield from range(count)
@app.task
def invert(n: int) -> float: return 1 / n
@app.task
def report(failure: dict) -> str: return failure["type"]
app.plug(split, invert)
app.plug(invert, report, on="error")
"""
RECIPE = """
network: sums
processors:
  p:
    source: {path: ., module: till_sums}
    sockets: {double: double, left: double, right: double, pair: pair, each: each, one: double, total: total}
  both: {type: pipeline, steps: [p.double, q.double]}
  q: {source: {code: "def double(n): return 2 * n"}, sockets: {double: double}}
plugs:
  - {from: p.each, to: p.one}
  - {from: p.one, to: p.total, gather: p.each}
  - {from: p.total, to: p.left}
  - {from: p.total, to: p.right}
  - {from: p.left, to: p.pair, argument: a}
  - {from: p.right, to: p.pair, argument: b}
"""
SUMS = """
def double(n): return 2 * n
def pair(a, b): return [a, b]
def each(values): yield from values
def total(values): return sum(values)
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    for name, text in {"till_tasks.py": TASKS, "till_sums.py": SUMS, "sums.yaml": RECIPE}.items():
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path
    for name in ("till_tasks", "till_sums"):
        sys.modules.pop(name, None)


@pytest.fixture
def tasks(project: Path) -> Any:
    return import_module("till_tasks")


@pytest.mark.slow
def test_sends_run_at_once_with_mocks_hooks_and_delays(tasks: Any) -> None:
    with LocalFlow() as flow, mock.patch.object(tasks, "charge") as charge:
        handle = tasks.pay.options(key="a").send(Decimal("1.10"))
        with pytest.raises(KeyConflict, match="other arguments"):
            tasks.pay.options(key="a").send(Decimal(5))
        charge.assert_called_once_with(Decimal("1.10"))
        assert (handle.status, handle.progress) == ("finished", "charging")
        assert tasks.pay.handle(handle.id).result() == Decimal("2.20")
        assert flow.sent(tasks.mail) == [{"day": date(2030, 1, 1)}]
        flow.advance("59m")
        assert flow.results(tasks.mail) == []
        flow.advance(60)
        assert flow.results(tasks.mail) == ["2030-01-01"]
    assert tasks.events == ["start", "stop"]


def test_paused_flow_only_records(tasks: Any) -> None:
    with LocalFlow() as flow, mock.patch.object(tasks, "charge"):
        flow.pause()
        handle = tasks.pay.send(Decimal(3))
        assert flow.sent(tasks.pay) == [{"amount": Decimal(3)}]
        assert (handle.status, tasks.events) == ("queued", [])
        with pytest.raises(Refused, match="paused"):
            handle.result()
        assert tasks.pay.send(Decimal(4)).cancel()
        flow.resume()
        assert flow.results(tasks.pay) == [Decimal(6)]


def test_clock_runs_retries_and_schedules(tasks: Any) -> None:
    with LocalFlow() as flow:
        handle = tasks.patient.send()
        assert handle.status == "retrying"
        with pytest.raises(TimedOut):
            handle.result(timeout=90)
        assert handle.result() == 3
    with LocalFlow() as flow:
        flow.load(tasks.app)
        flow.advance(timedelta(days=3))
        assert flow.results(tasks.nightly) == [3, 3, 3]


def test_an_error_may_name_a_file_that_is_not_utf8(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("ERROR", "flowctl")  # xdist cannot report a captured log with half a surrogate
    code = "def f(x): raise OSError(chr(0xDC80))"
    recipe = tmp_path / "files.yaml"
    recipe.write_text(
        f'network: files\nprocessors: {{p: {{source: {{code: "{code}"}}, sockets: {{f: f}}}}}}'
    )
    with LocalFlow() as flow:
        flow.load(recipe)
        with pytest.raises(CallFailed, match="OSError"):
            flow.send("p.f", 1).result()


def test_failures_have_their_own_exception(tasks: Any) -> None:
    with pytest.raises(ConnectionError, match="real bank"), LocalFlow():
        tasks.pay.send(Decimal(1))
    with LocalFlow() as flow:
        with pytest.raises(CallFailed) as caught:
            tasks.pay.call(Decimal(1))
        assert isinstance(caught.value.__cause__, ConnectionError)
        tasks.split.send(3)
        assert flow.results(tasks.invert) == [1.0, 0.5]
        assert flow.results(tasks.report) == ["ZeroDivisionError"]


def test_calls_share_thread_and_variables(tasks: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MODE", "test")
    before = dict(os.environ), Path.cwd(), list(sys.path)
    with LocalFlow(), ThreadPoolExecutor(1, "web") as pool:
        assert tasks.place.call() == ["test", "eu", threading.current_thread().name]
        assert pool.submit(tasks.place.call).result()[2] == "web_0"
        assert asyncio.run(tasks.mail.acall(date(2031, 2, 3))) == "2031-02-03"
        assert (dict(os.environ), Path.cwd(), sys.path) == before


def test_only_threads_of_a_call_send_as_that_call(tasks: Any) -> None:
    is_running, is_sending = threading.Event(), threading.Event()

    def charge(_amount: Decimal) -> None:
        with ThreadPoolExecutor(1) as own:
            assert type(own.submit(tasks.place.send).result()).__name__ == "SentCall"
        is_running.set()
        assert is_sending.wait(60)

    def request() -> Any:
        assert is_running.wait(60)
        dispatcher = sending.dispatcher()  # while the call runs
        is_sending.set()
        return dispatcher.call(sending.Request(tasks.invert, {"n": 2}))

    with LocalFlow(), ThreadPoolExecutor(1) as web, mock.patch.object(tasks, "charge", charge):
        answer = web.submit(request)
        tasks.pay.call(Decimal(1))
        assert answer.result() == 0.5


def test_outcome_of_pytest_in_a_call_ends_the_test(tasks: Any) -> None:
    with (
        LocalFlow() as flow,
        mock.patch.object(tasks, "charge", side_effect=pytest.fail.Exception("too slow")),
    ):
        with pytest.raises(pytest.fail.Exception, match="too slow"):
            tasks.pay.send(Decimal(1))
        assert tasks.invert.call(2) == 0.5
        assert len(flow.failures()) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "order",
    [
        "freeze_time(DAY), flowctl.LocalFlow() as flow",
        "flowctl.LocalFlow() as flow, freeze_time(DAY)",
    ],
)
def test_clock_starts_at_a_frozen_time(project: Path, order: str) -> None:
    code = f"""
import flowctl, till_tasks as tasks
from freezegun import freeze_time
DAY = "2020-01-01 02:59"
with {order}:
    assert tasks.patient.call() == 3
    assert flow.results(tasks.nightly) == [3]
with flowctl.LocalFlow() as flow:
    assert tasks.patient.call() == 3
    assert not flow.failures()
"""
    subprocess.run([sys.executable, "-c", code], cwd=project, check=True)


FROZEN_COMPOSITION = """
import flowctl, msgspec
from datetime import date, datetime
from freezegun import freeze_time
app = flowctl.App("frozen")
@app.task
def double(number: int) -> int: return 2 * number
@app.task
def day(moment: datetime) -> date: return moment.date()
class Event(msgspec.Struct):
    at: datetime
@app.task
def year(event: Event) -> int: return event.at.year
@app.task
def twice(number: int) -> flowctl.Composition[int]: return double.s(number) | double
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_used_first", [False, True])
def test_modules_that_freezegun_loads_keep_working(tmp_path: Path, is_used_first: bool) -> None:
    (tmp_path / "frozen.py").write_text(FROZEN_COMPOSITION)
    code = f"""
import datetime
from frozen import Event, day, flowctl, freeze_time, twice, year
event = Event(datetime.datetime(2030, 1, 31))
def check():
    with flowctl.LocalFlow():
        handle = twice.send(1)
        assert (handle.result(), handle.run_summary().status) == (4, "done")
        assert day.call(datetime.datetime(2030, 1, 31, 12)) == datetime.date(2030, 1, 31)
        assert year.call(event) == 2030
if {is_used_first}:
    from flowctl.model.calls import call_columns
with freeze_time("2020-01-01"):
    check()
check()
"""
    subprocess.run([sys.executable, "-c", code], cwd=tmp_path, check=True)


def test_task_can_be_replaced_by_a_mock(tasks: Any) -> None:
    with mock.patch.object(tasks, "charge"), mock.patch.object(tasks, "mail") as mail, LocalFlow():
        tasks.pay.call(Decimal(1))
    mail.options().send.assert_called_once()


def test_recipe_with_scatter_join_and_canvas(project: Path) -> None:
    with LocalFlow() as flow:
        flow.load(project / "sums.yaml")
        flow.send("p.each", [1, 2])
        assert flow.results("p.pair") == [[12, 12]]
        assert flow.send("both.start", 1).result() == 4
        with mock.patch("till_sums.double", lambda n: -n):
            assert flow.send("both.start", 1).result() == -2


@pytest.mark.slow
def test_run_local_uses_mocks_but_not_another_module_of_that_name(project: Path) -> None:
    other = project / "other"
    other.mkdir()
    (other / "sums.yaml").write_text(RECIPE)
    (other / "till_sums.py").write_text(SUMS.replace("2 * n", "3 * n"))
    with mock.patch("till_sums.double", lambda n: -n):
        for folder, expected in ((project, -2), (other, 6), (project, -2)):
            found = Flow.run_local(folder / "sums.yaml", {"both.start": [1]})
            assert list(found.check().results.values()) == [[expected]]


@pytest.mark.slow
def test_plugin_keeps_a_flow_of_a_local_test_from_the_cluster(project: Path) -> None:
    (project / "test_it.py").write_text(
        "import pytest\nfrom flowctl import Flow\nearly = Flow('till').open()\n"
        "def test_opens(local_flow): Flow('till').open()\n"
        "def test_sends(local_flow): early.tasks.place.send()\n"
        "def test_without_fixture(): early.waits()\n"
        "def test_own_url(tmp_path): Flow(state=f'sqlite:///{tmp_path}/s.db').open().close()\n"
        "@pytest.mark.flowctl_cluster\n"
        "def test_marked(local_flow): early.waits(); early.close()\n"
    )
    command = [sys.executable, "-m", "pytest", "-p", "flowctl.pytest_plugin", "-W", "error"]
    env = os.environ | {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "FLOWCTL_HOME": str(project / "home"),
    }
    shown = subprocess.run(command, cwd=project, env=env, capture_output=True, text=True).stdout
    assert "2 failed, 3 passed in" in shown, shown
    assert shown.count("Failed: a Flow would reach a real cluster, also with local_flow: use") >= 2
    assert "a Flow used a real cluster in test_it.py::test_without_fixture; add" in shown


@pytest.mark.slow
def test_plugin_guards_and_reports(project: Path) -> None:
    (project / "test_it.py").write_text(
        "import sys, pytest\nfrom till_tasks import *\nfrom flowctl.portable import sending\n"
        "def test_light(): assert not {'flowctl.client', 'msgspec'} & sys.modules.keys()\n"
        "def test_forgot(): place.send()\n"
        "def test_thread(): __import__('concurrent.futures').futures.ThreadPoolExecutor().submit(place.send).exception()\n"
        "def test_unnoticed(local_flow): pay.send(Decimal(1))\n"
        "def test_expected(local_flow): pay.send(Decimal(1)); assert local_flow.failures()\n"
        "@pytest.mark.flowctl_cluster\n"
        "def test_marked(): assert type(sending.dispatcher()).__name__ == 'ClusterDispatcher'\n"
    )
    command = [sys.executable, "-m", "pytest", "-p", "flowctl.pytest_plugin", "-W", "error"]
    env = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    shown = subprocess.run(command, cwd=project, env=env, capture_output=True, text=True).stdout
    assert "3 failed, 3 passed in" in shown, shown
    assert "place() would reach a real cluster" in shown
    assert "E   ConnectionError: the real bank" in shown
