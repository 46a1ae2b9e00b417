"""Batches: their rules in recipes and tasks, how they form, and how local runs follow them."""

from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.intake.batching import MAX_BYTES, OpenBatch
from flowctl import App, CallFailed, Context, LocalFlow
from flowctl.errors import RecipeError
from flowctl.model.networks.limits import Batch
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from tests.support import flows

RECIPE = """version: 1
network: shop

processors:
  p:
    source: {path: /srv, module: p}
    sockets:
      f: {task: f, batch: %s}
"""
app = App("batches")
runs: list[list[int]] = []


@dataclass
class Item:
    number: int


@app.task(batch={"size": 4}, retry=1)
def scale(items: list[Item], factor: list[int] = 2) -> list[Item | ValueError]:  # type: ignore[assignment]
    runs.append([item.number for item in items])
    if Item(13) in items:
        raise KeyError(13)
    return [
        Item(item.number * own) if item.number >= 0 else ValueError("negative")
        for item, own in zip(items, factor, strict=True)
    ]


@app.task(batch={"size": 4}, context=True)
def forward(contexts: list[Context], numbers: list[int]) -> None:
    for context, number in zip(contexts, numbers, strict=True):
        keep.options(parent=context if number else None).send(context.run_id)


@app.task(context=True)
def keep(context: Context, run: str) -> bool:
    return context.run_id == run


@pytest.mark.slow
def test_a_typed_task_takes_single_values_and_halves_a_batch_that_raises() -> None:
    runs.clear()
    with LocalFlow() as flow:
        flow.pause()
        sent = [scale.send(Item(1)), scale.send(Item(2), 5), scale.send(Item(-1))]
        sent += [scale.send(Item(13)), scale.send(Item(5))]
        flow.resume()
        assert [sent[index].result() for index in (0, 1, 4)] == [Item(2), Item(10), Item(10)]
        assert runs[:6] == [[1, 2, -1, 13], [1, 2], [-1, 13], [-1], [13], [5]]
        for index, failure in ((2, "negative"), (3, "KeyError")):
            with pytest.raises(CallFailed, match=failure):
                sent[index].result()
            assert sent[index].call.attempt == 2
    with pytest.raises(TypeError, match="items"):
        scale.send([Item(1)])


def test_a_send_belongs_to_the_run_of_the_call_that_it_names() -> None:
    with LocalFlow() as flow:
        flow.pause()
        unnamed, *_ = (forward.send(number) for number in range(3))
        flow.resume()
        assert flow.results(keep) == [True, True]
        with pytest.raises(CallFailed, match=r"options\(parent="):
            unnamed.result()


def single(number: int) -> list[int]:
    return [number]


def generating(numbers: list[int]) -> Any:
    yield numbers


@pytest.mark.parametrize(
    ("function", "message"),
    [(single, r"annotate it as list"), (generating, "not yield"), (lambda *_: 0, "named param")],
)
def test_a_function_that_cannot_take_batches_is_refused(function: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        App("other").task(batch={"size": 2})(function).send(1)


def test_a_batch_is_exported_as_it_was_written() -> None:
    spec = parse(text := RECIPE % "{size: 32, wait: 50ms}")
    assert dump(spec) == text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{wait: 1s}", "size"),
        ("{size: 0}", "1 to 10000"),
        ("{size: 2, wait: 1h}", "at most 5m"),
        ("{size: 2}}\n      g: {task: f", "with single values"),
        ("{size: 2}}\n    type: gate\n    labels: {", "takes no batches"),
    ],
)
def test_a_batch_that_cannot_work_is_refused(text: str, message: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE % text)
    assert message in str(caught.value.problems[0])


def waiting(delivered: float, size: int = 1, rank: int = 1) -> Any:
    value, route = SimpleNamespace(body=bytes(size)), SimpleNamespace(rank=rank)
    return SimpleNamespace(
        delivered=delivered, redelivered=False, input=value, route=route, message=flows.message()
    )


def test_a_batch_is_due_after_the_wait_of_its_first_call_or_when_it_is_full() -> None:
    batch = OpenBatch(Batch(size=2, wait=5))
    first, second, urgent = waiting(10), waiting(11), waiting(12, rank=0)
    assert (batch.add(first), batch.due) == (True, 15)
    assert (batch.add(second), batch.due) == (True, 11)
    assert (batch.add(waiting(12)), batch.add(urgent)) == (False, True)
    assert (batch.take(), batch.calls, batch.due) == ([urgent, first], [second], 16)


def test_bytes_limit_a_batch() -> None:
    batch = OpenBatch(Batch(size=32, wait=5))
    batch.extend(waiting(10, MAX_BYTES * 2 // 5) for _ in range(3))
    assert (batch.due, len(batch.take()), batch.fitted) == (10, 2, 2)
