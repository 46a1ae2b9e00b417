"""Typed tasks in real executors, whose environment has no flowctl, or an older one."""

import json
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from tests.unit.executors import yields

APP = """
from __future__ import annotations
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Iterator, List, Optional
from flowctl import App, CallFailed, Context, Flow, Handle, Route
from flowctl.errors import NotFound

app, flow = App("shop"), Flow("shop")
pending: List[Handle[int]] = []

@dataclass
class Order:
    placed: date
    note: Optional[bytes] = None

@app.task
async def due(order: Order, context: timedelta = timedelta(1)) -> date:
    return order.placed + context

@app.task(context=True)
def days(call: Context, first: date, count: int) -> Iterator[date]:
    call.progress(call.attempt)
    yield from (first + timedelta(number) for number in range(count))

@app.task
def routed() -> date:
    return Route(date.min, ["next"])

@app.task
def wrong() -> Order:
    return Order("today")

@app.task
def raw(value: bytes) -> bytes:
    return value[::-1]

@app.task
def client():
    flow.price.total.send(1)
"""
ORDER = {"placed": "2030-01-31"}


def test_an_app_runs_without_flowctl(load: Any) -> None:
    bench = load(APP, "due", "days", typed=True)
    due, days = bench.ready["tasks"]
    assert [argument["name"] for argument in due["arguments"]] == ["order", "context"]
    assert [argument["name"] for argument in days["arguments"]] == ["first", "count"]
    assert json.loads(due["result"]) == {"type": "string", "format": "date"}
    assert bench.result("due", ORDER) == "2030-02-01"
    assert bench.result("due", {"order": ORDER, "context": "P2D"}, named=True) == "2030-02-02"
    frames = bench.call("days", {"first": "2030-01-01", "count": 2})
    assert (frames[0].kind, frames[0].body) == (Kind.EMIT, b"1")
    assert yields(frames) == [(None, "2030-01-01"), (None, "2030-01-02")]
    (done,) = bench.call("routed", plugs=("next",))
    assert (done.body, done.head["routes"]) == (b'"0001-01-01"', ["next"])
    assert bench.call("raw", body=b"\xff\0", content_type="image/png")[0].body == b"\0\xff"
    refused = bench.failure("due", {"placed": 1})
    assert (refused["type"], refused["message"][:28]) == ("schema", "order.placed: expected a dat")
    assert bench.failure("wrong")["message"] == "placed: expected date, got str 'today'"
    assert "cannot use Flow" in bench.failure("client")["message"]


def test_an_app_runs_beside_an_older_flowctl(load: Any, tmp_path: Path) -> None:
    (tmp_path / "flowctl" / "portable").mkdir(parents=True)
    (tmp_path / "flowctl" / "portable" / "__init__.py").touch()
    (tmp_path / "flowctl" / "__init__.py").write_text(
        "import importlib\n_PLACES = {}\n"
        "def __getattr__(name):\n"
        "    if name not in _PLACES: raise AttributeError(name)\n"
        "    return getattr(importlib.import_module(_PLACES[name]), name)\n"
    )
    code = "from flowctl import App\napp = App('a')\n@app.task\ndef f(x: int) -> float: return x"
    assert load(code, "f", typed=True, paths=[str(tmp_path)]).call("f", 1)[0].body == b"1.0"


@pytest.mark.parametrize(("is_typed", "kind"), [(True, "date"), (False, "str")])
@pytest.mark.slow
def test_plain_functions_are_converted_only_on_request(
    load: Any, is_typed: bool, kind: str
) -> None:
    code = "import datetime\ndef f(context, x: datetime.date): return [type(x).__name__, context.attempt]"
    bench = load(code, "f", "os.path:basename", typed=is_typed)
    assert bench.result("f", "2030-01-01") == [kind, 1]
    assert bench.result("os.path:basename", "a/b") == "b"


@pytest.mark.slow
@pytest.mark.parametrize("annotation", ["object()", "complex", "'Missing'", "'1 / 0'", "[int]"])
def test_a_bad_annotation_fails_only_the_calls_of_its_task(load: Any, annotation: str) -> None:
    code = f"def bad(x: {annotation}): ...\ndef good(x: int) -> int: return x"
    bench = load(code, "bad", "good", typed=True)
    failure = bench.failure("bad", 1)
    assert (failure["type"], failure["message"][:10]) == ("annotation", "bad(): x: ")
    assert bench.result("good", 1) == 1
