"""The compositions of the stored installations. They note their runs as `functions.py` does."""

import json
import os
from pathlib import Path

from flowctl import App, Composition, Context, parallel

app = App("stored")
check = app.approval("check", int)


def note(name, value):
    with Path(os.environ["TMPDIR"], "ledger").open("a") as ledger:
        ledger.write(f"{name} {json.dumps(value)}\n")


@app.task(processor="steps", context=True)
def price(context: Context, item: int) -> int:
    note("price", item)
    if item % 2 and context.attempt == 1:
        raise TimeoutError("first attempt")
    return 2 * item


@app.task(processor="steps")
def bill(parts: tuple[list[int], int]) -> int:
    note("bill", parts)
    prices, fee = parts
    return sum(prices) + fee


@app.task(processor="steps")
def receive(order: int) -> Composition[int]:
    note("receive", order)
    return parallel(price.map([order, order + 1]), check.s(order)) | bill


@app.task(processor="steps", context=True)
def page(context: Context, number: int) -> Composition[int] | int:
    note("page", number)
    if number == 3 and context.attempt == 1:
        raise TimeoutError("first attempt")
    return page.s(number + 1) if number < 4 else number
