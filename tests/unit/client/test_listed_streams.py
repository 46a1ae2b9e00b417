"""`flowctl ls joins` counts the values of a stream in a gather, but not its end."""

from collections.abc import Iterator

import pytest

from flowctl import App, Context
from flowctl.client.local_flow import LocalFlow
from flowctl.services.waits import joins

app = App("listed")


@app.task(stream=True, retry=1, context=True)
def numbers(context: Context, values: list[int], pauses: bool) -> Iterator[int]:
    yield from values
    if pauses and context.attempt == 1:
        raise OSError("later")


@app.task(retry=1, context=True)
def check(context: Context, number: int) -> int:
    if number < 0 and context.attempt == 1:
        raise OSError("later")
    return number


@app.task
def total(values: list[int]) -> int:
    return sum(values)


app.plug(numbers, check)
app.plug(check, total, gather=numbers)


@pytest.mark.parametrize(
    ("values", "pauses", "arrived", "missing"),
    [
        ([1, -2, 3], False, 2, "1 of 3"),
        ([-1, -2], False, 0, "2 of 2"),
        ([1, 2], True, 2, "the end of the stream"),
    ],
)
@pytest.mark.slow
def test_the_end_is_no_value(values: list[int], pauses: bool, arrived: int, missing: str) -> None:
    with LocalFlow() as flow:
        numbers.send(values, pauses)
        (row,) = joins.list_joins(flow._control)
        assert (row.waiting, row.missing) == ({"values": arrived}, (missing,))
        flow.advance("1h")
        assert flow.results(total) == [sum(values)]
