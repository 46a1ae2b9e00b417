"""The size of a value changes nothing: records, error plugs and paths, in a local flow."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from flowctl import App, LocalFlow
from flowctl.client.values import value_of
from flowctl.errors import InvalidInput
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.tags import tags_text
from flowctl.model.calls.values import Value
from flowctl.services.repairs import repeating

SIZES = (1_000, 100_000, 1_500_000)
"""An input in the record of its failure, one only in its message, and a stored one."""
STORED = SIZES[-1]

FAILING = """network: failing
processors:
  p:
    source:
      code: |
        def same(value): return value
        def twice(value): yield from (value, value)
        def refuse(value): raise ValueError("refused")
        def refuse_pair(left, right): raise ValueError("refused")
        def pair(left, right): return left
        def rescue(failure): return failure["input"]
    sockets:
      fork: same
      left: same
      right: same
      twice: twice
      step: refuse
      plain: refuse
      gathered: refuse
      joined: {task: refuse_pair, join: zip}
      forked: refuse_pair
      lonely: {task: pair, join: {by: "[0].id", timeout: 1m}}
      slow: {task: pair, join: zip, limit: {rate: 1/h}}
      slow_left: same
      slow_list: {task: same, limit: {rate: 1/h}}
      slow_all: {task: pair, join: zip, wait: all, limit: {rate: 1/h}}
      spread: twice
      first: same
      second: same
      rescue: rescue
  canvas: {type: pipeline, steps: [p.step]}
plugs:
- {from: p.twice, to: p.gathered, gather: p.twice, on_failure: wait}
- p.fork -> p.left
- p.fork -> p.right
- {from: p.left, to: p.forked, argument: left}
- {from: p.right, to: p.forked, argument: right}
- {from: p.slow_left, to: p.slow, argument: left, queue: {ttl: 1m}}
- {from: p.spread, to: p.slow_list, gather: p.spread, on_failure: wait, queue: {ttl: 1m}}
- {from: p.first, to: p.slow_all, queue: {ttl: 1m}}
- {from: p.second, to: p.slow_all, queue: {ttl: 1m}}
- p.slow_list !> p.rescue
- p.slow_all !> p.rescue
- p.plain !> p.rescue
- p.gathered !> p.rescue
- p.joined !> p.rescue
- p.forked !> p.rescue
- p.lonely !> p.rescue
- p.slow !> p.rescue
- canvas.complete !> p.rescue
"""
PATHS = """network: paths
processors:
  p:
    source:
      code: |
        def same(order): return order
        def name(order): return order["lines"][0]["name"]
        def pair(order, payment): return name(order) + name(payment)
    sockets:
      take: same
      plan: same
      remind: name
      limited: {task: name, limit: {by: "lines[0].id", rate: 1/m}}
      debounced: {task: name, debounce: {by: "lines[0].id", wait: 5s}}
      joined: {task: pair, join: {by: "lines[0].id"}}
      paired: {task: pair, join: zip, limit: {by: "payment.lines[0].id", rate: 1/m}}
      tagged: {task: name, tags: {id: "lines[0].id"}}
      label: same
plugs:
- {from: p.take, to: p.joined, argument: order}
- {from: p.plan, to: p.remind, delay: {until: "lines[0].id"}}
- p.label -> p.tagged
"""


@pytest.fixture
def flow() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        yield opened


@pytest.fixture
def failing(flow: LocalFlow, tmp_path: Path) -> LocalFlow:
    (file := tmp_path / "failing.yaml").write_text(FAILING)
    flow.load(file)
    return flow


@pytest.fixture
def paths(flow: LocalFlow, tmp_path: Path) -> LocalFlow:
    (file := tmp_path / "paths.yaml").write_text(PATHS)
    flow.load(file)
    return flow


def order(id_: object, name: str, size: int) -> dict[str, Any]:
    """Return a value whose fields are inside a stored list if it is large."""
    return {"lines": [{"id": id_, "name": name, "text": "x" * size}]}


def outline(value: Any) -> Any:
    """Return a value with lengths in place of long texts and bytes, which pytest compares slowly."""
    if isinstance(value, dict):
        return {key: outline(item) for key, item in value.items()}
    if isinstance(value, list):
        return [outline(item) for item in value]
    is_long = isinstance(value, str | bytes) and len(value) > 100
    return (value[:1], len(value)) if is_long else value


def recorded_input(flow: LocalFlow, call: Call) -> Any:
    return value_of(Value(as_json(repeating.read_input(flow._control, call))), flow._control)


@pytest.mark.slow
@pytest.mark.parametrize(
    "size", [pytest.param(SIZES[0], marks=pytest.mark.slow), *SIZES[1:]], ids=str
)
def test_error_plugs_and_records_get_the_input_of_the_function(
    failing: LocalFlow, size: int
) -> None:
    text, data = "x" * size, b"\xff" * size
    failing.send("p.plain", text)
    failing.send("p.plain", data)
    failing.send("p.plain", {"value": text}, named=True)
    failing.send("p.twice", text)
    failing.send("p.fork", text)
    failing.send("p.joined", data, argument="left")
    failing.send("p.joined", 7, argument="right")
    inputs = [
        text,
        data,
        {"value": text},
        [text, text],
        {"left": text, "right": text},
        {"left": data, "right": 7},
    ]
    assert outline(failing.results("p.rescue")) == outline(inputs)
    assert outline([recorded_input(failing, c) for c in failing.failures()]) == outline(inputs)


@pytest.mark.slow
def test_the_error_plug_of_a_canvas_gets_the_input_of_its_step(failing: LocalFlow) -> None:
    for size in SIZES:
        failing.send("canvas.start", "x" * size)
    assert outline(failing.results("p.rescue")) == [("x", size) for size in SIZES]
    assert max(len(str(call.failure)) for call in failing.failures()) < 10_000


def test_a_value_whose_join_times_out_reaches_the_error_plug(failing: LocalFlow) -> None:
    for size in SIZES:
        failing.send("p.lonely", [{"id": size}, "x" * size], argument="left")
        failing.advance("2m")
    assert outline(failing.results("p.rescue")) == [[{"id": n}, ("x", n)] for n in SIZES]
    assert not failing._control.store.traffic.parked.queues()


@pytest.mark.slow
def test_a_held_join_that_expires_reports_all_its_values(failing: LocalFlow) -> None:
    for size in (1, *SIZES):
        failing.send("p.slow", size, argument="right")
        failing.send("p.slow_left", "x" * size)
        failing.advance("2m")
    inputs = [{"left": ("x", size), "right": size} for size in SIZES]
    assert outline(failing.results("p.rescue")) == inputs
    assert outline([recorded_input(failing, call) for call in failing.failures()]) == inputs


@pytest.mark.slow
def test_a_held_list_that_expires_is_reported_in_its_order(failing: LocalFlow) -> None:
    for _ in range(2):  # the first calls use up the rates
        failing.send("p.spread", 1)
        failing.advance("2m")
        failing.send("p.second", "b")
        failing.send("p.first", "a")
        failing.advance("2m")
    assert failing.results("p.slow_all") == ["a"]
    assert failing.results("p.rescue") == [[1, 1], ["a", "b"]]


@pytest.mark.parametrize("size", [pytest.param(SIZES[1], marks=pytest.mark.slow), STORED])
class TestPaths:
    def test_a_limit_has_one_partition_for_all_sizes(self, paths: LocalFlow, size: int) -> None:
        for id_, name, own in ((1, "a", size), (2, "b", size), (1, "c", 0), (1, "d", size)):
            paths.send("p.limited", order(id_, name, own))
        assert paths.results("p.limited") == ["a", "b"]
        paths.advance("1m")
        assert paths.results("p.limited") == ["a", "b", "c"]

    def test_a_limit_sees_the_values_of_a_join(self, paths: LocalFlow, size: int) -> None:
        for id_, name in ((1, "a"), (1, "b"), (2, "c")):
            paths.send("p.paired", order(id_, name, size), argument="payment")
            paths.send("p.paired", order(0, "o", 0), argument="order")
        assert paths.results("p.paired") == ["oa", "oc"]

    def test_a_debounce_supersedes_equal_fields(self, paths: LocalFlow, size: int) -> None:
        for id_, name in ((1, "a"), (2, "b"), (1, "c")):
            paths.send("p.debounced", order(id_, name, size))
        paths.advance("1m")
        assert sorted(paths.results("p.debounced")) == ["b", "c"]

    def test_a_join_pairs_equal_fields(self, paths: LocalFlow, size: int) -> None:
        paths.send("p.take", order(1, "a", size))
        paths.send("p.take", order(2, "b", 0))
        paths.send("p.joined", order("2", "B", size))
        paths.send("p.joined", order(1, "A", 0))
        assert paths.results("p.joined") == ["bB", "aA"]
        with pytest.raises(InvalidInput, match="no such field"):
            paths.send("p.joined", order(None, "C", size))

    def test_tags_come_from_sends_and_plugs(self, paths: LocalFlow, size: int) -> None:
        for socket in ("p.tagged", "p.label"):
            assert tags_text(paths.send(socket, order(7, "a", size)).trace().tags) == "id=7"

    def test_a_plug_delays_until_the_field(self, paths: LocalFlow, size: int) -> None:
        due = datetime.now(UTC) + timedelta(hours=1)
        paths.send("p.plan", order(due.isoformat(), "a", size))
        paths.send("p.plan", order("soon", "b", size))
        paths.advance("50m")
        assert paths.results("p.remind") == []
        assert [call.failure and call.failure.type for call in paths.failures()] == ["malformed"]
        paths.advance("20m")
        assert paths.results("p.remind") == ["a"]


app = App("sizes")
RAN: list[str] = []


@app.task(limit={"by": "lines[0].id", "rate": "1/m"})
def sync(order: dict[str, Any], force: bool = False) -> None:
    RAN.append(order["lines"][0]["name"])


@app.task(fair={"by": "lines[0].id"})
def export(order: dict[str, Any]) -> None:
    RAN.append(order["lines"][0]["name"])


@pytest.mark.usefixtures("flow")
def test_an_optional_argument_does_not_change_the_partition() -> None:
    RAN.clear()
    sync.send(order(1, "a", 0))
    for size in SIZES:
        sync.send(order(1, "held", size), force=True)
    sync.send(order(2, "b", STORED), force=True)
    assert RAN == ["a", "b"]


def test_partitions_of_stored_values_take_turns(flow: LocalFlow) -> None:
    RAN.clear()
    flow.pause()
    for name in ("a1", "a2", "b1"):
        export.send(order(name[0], name, STORED))
    flow.resume()
    assert RAN == ["a1", "b1", "a2"]
