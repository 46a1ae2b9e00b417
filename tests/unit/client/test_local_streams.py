"""Streams of tasks in a test."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from decimal import Decimal

import pytest

from flowctl import App, Context
from flowctl.client.local_flow import LocalFlow
from flowctl.errors import CallFailed

app = App("streams")


@app.task(stream=True, retry=1, context=True)
def prices(context: Context, count: int, fails: bool = False) -> Iterator[Decimal]:
    for number in range(count):
        yield Decimal(10 + number)
        if number == 1 and (context.attempt == 1 or fails):
            raise OSError("lost")


@app.task(stream=True, retry=1, context=True)
async def shrinking(context: Context) -> AsyncIterator[Decimal]:
    if context.attempt == 1:
        yield Decimal(1)
        raise OSError("lost")


@app.task(stream=True, retry=5, context=True)
def words(context: Context, first: list[str], repeats: int = 1) -> Iterator[str]:
    """Begin each attempt with its word of `first`."""
    yield first[context.attempt - 1] * repeats
    yield " "
    if context.attempt == 1:
        raise OSError("lost")
    yield "delete it"


@app.task
def length(word: str) -> int:
    return len(word)


@app.task
def double(price: Decimal) -> Decimal:
    return 2 * price


@app.task
def collect(values: list[Decimal]) -> list[Decimal]:
    return values


@app.task(stream=True)
def counts(most: int) -> Iterator[int]:
    yield from range(most)


@app.task(stream=True)
def numbers(count: int) -> Iterator[int]:
    yield from range(count)


@app.task
def inner(values: list[int]) -> list[int]:
    return values


@app.task
def outer(lists: list[list[int]]) -> list[list[int]]:
    return lists


app.plug(counts, numbers)
app.plug(numbers, inner, gather=numbers)
app.plug(inner, outer, gather="tasks.counts")
app.plug(words, length)
app.plug(prices, double)
app.plug(double, collect, gather="tasks.prices")
app.plug(shrinking, collect, gather="tasks.shrinking")


@pytest.fixture
def local_flow() -> Iterator[LocalFlow]:
    with LocalFlow() as flow:
        yield flow


def test_retry_continues_after_the_values_that_left(local_flow: LocalFlow) -> None:
    assert list(prices.stream(3)) == [Decimal(10), Decimal(11), Decimal(12)]
    assert local_flow.results(collect) == [[20, 22, 24]]


def test_gather_completes_without_values_but_not_after_a_shorter_retry(
    local_flow: LocalFlow,
) -> None:
    seen: list[Decimal] = []

    async def read() -> None:
        async for value in shrinking.astream():
            seen.append(value)  # noqa: PERF401 - the iteration raises

    assert list(prices.send(0).stream()) == []
    with pytest.raises(CallFailed, match="diverged"):
        asyncio.run(read())
    assert (seen, local_flow.results(collect)) == ([1], [[]])


def test_retry_with_other_values_fails_at_once_and_passes_nothing_on(local_flow: LocalFlow) -> None:
    handle, seen = words.send(["You may", "Do not"]), []
    with pytest.raises(CallFailed, match="diverged: an earlier attempt has passed on 2 values"):
        seen.extend(handle.stream())
    assert (seen, local_flow.results(length), handle.call.attempt) == (["You may", " "], [7, 1], 2)


@pytest.mark.slow
def test_large_values_are_compared_by_their_content(local_flow: LocalFlow) -> None:
    assert words.send(["a", "a"], 2_000_000).result() is None
    with pytest.raises(CallFailed, match="diverged"):
        words.send(["a", "b"], 2_000_000).result()
    assert local_flow.results(length) == [2_000_000, 1, 9, 2_000_000, 1]


def test_failed_stream_keeps_its_values_and_completes_no_gather(local_flow: LocalFlow) -> None:
    seen: list[Decimal] = []
    with pytest.raises(CallFailed, match="lost"):
        seen.extend(prices.stream(3, fails=True))
    assert (seen, local_flow.results(double), local_flow.results(collect)) == (
        [10, 11],
        [20, 22],
        [],
    )


def test_end_of_a_stream_passes_the_gather_of_an_inner_one(local_flow: LocalFlow) -> None:
    counts.send(3)
    assert local_flow.results(outer) == [[[], [0], [0, 1]]]
