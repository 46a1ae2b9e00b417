"""`retry.on` covers what `except` would catch."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from agentd.execution.frames import Frame, Kind
from agentd.worker.call.routing import CallEnd, route_outcome
from agentd.worker.executors.outcomes import from_crash, from_timeout, handle_frame
from flowctl.base.clock import SystemClock
from flowctl.model.networks.limits import Retry
from flowctl.model.states import CallStatus
from tests.support.flows import NOW, item, message, route
from tests.unit.executors import BASE, Bench

CODE = """
import json, socket, sys, types
lib = types.ModuleType("lib.errors")
exec("class Busy(ConnectionError): pass\\nclass Other(Exception): pass", vars(lib))
sys.modules["lib.errors"] = lib
class Mine(lib.Busy): pass
def f(name):
    raise eval(name, {**vars(lib), "Mine": Mine, "socket": socket})("no")
"""
Raising = Callable[[str], dict[str, Any]]


@pytest.fixture(scope="module")
def raising(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Raising]:
    """Raise an exception in an executor and return what it reports."""
    bench = Bench(BASE, tmp_path_factory.mktemp("raising"))
    bench.send(Kind.SETUP, kind="code", code=CODE, tasks=["f"])
    assert bench.next().kind is Kind.READY
    yield lambda name: bench.failure("f", name)
    bench.close()


def is_retried(outcome: CallEnd | None, on: str) -> bool:
    assert outcome is not None
    done = route_outcome(route(retry=Retry(max=2, on=(on,))), message(), outcome, NOW, 0.5)
    return done.call.status is CallStatus.RETRYING


@pytest.mark.parametrize(
    ("raised", "on", "again"),
    [
        ("ConnectionError", "ConnectionError", True),
        ("ConnectionRefusedError", "ConnectionError", True),
        ("ConnectionRefusedError", "OSError", True),
        ("ConnectionRefusedError", "IOError", True),
        ("ConnectionError", "ConnectionRefusedError", False),
        ("Mine", "ConnectionError", True),
        ("Mine", "Busy", True),
        ("Mine", "lib.errors.Busy", True),
        ("Mine", "lib.Busy", True),
        ("Mine", "other.Busy", False),
        ("Other", "Exception", True),
        ("Other", "ConnectionError", False),
        ("socket.timeout", "socket.timeout", True),
        ("KeyError", "TimeoutError", False),
        ("SystemExit", "Exception", False),
    ],
)
def test_a_raised_exception_is_tried_again_if_except_would_catch_it(
    raising: Raising, raised: str, on: str, again: bool
) -> None:
    reported = raising(raised)
    assert (
        is_retried(
            handle_frame(item(route()), Frame(Kind.FAILED, reported, b""), SystemClock()), on
        )
        is again
    )


@pytest.mark.parametrize(
    ("kind", "on", "again"),
    [
        ("ConnectionResetError", "ConnectionError", True),
        ("KeyError", "ConnectionError", False),
        ("Unknown", "Unknown", True),
        ("Unknown", "Exception", True),
        ("result", "Exception", True),
    ],
)
def test_an_executor_that_reports_no_classes_is_understood(kind: str, on: str, again: bool) -> None:
    frame = Frame(Kind.FAILED, {"type": kind, "message": "no"}, b"")
    assert is_retried(handle_frame(item(route()), frame, SystemClock()), on) is again


@pytest.mark.parametrize(
    ("on", "again"),
    [("timeout", True), ("TimeoutError", True), ("OSError", True), ("ConnectionError", False)],
)
def test_the_time_limit_of_a_call_is_a_timeout_error(on: str, again: bool) -> None:
    assert is_retried(from_timeout(item(route()), 4.0, SystemClock()), on) is again


def test_an_executor_that_was_killed_raised_nothing() -> None:
    for attempt, status in ((1, CallStatus.RETRYING), (3, CallStatus.FAILED)):
        outcome = from_crash(item(route()), -9, SystemClock())
        there = route(retry=Retry(max=5, on=("Exception",)))
        assert (
            route_outcome(there, message(attempt=attempt), outcome, NOW, 0.5).call.status is status
        )
