"""What a typed call costs beside a plain one with the same JSON: they are mixed, so load affects both."""

from __future__ import annotations

import random
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial
from importlib import import_module
from pathlib import Path

from flowctl import Flow
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options

CALLS = 2000
CODE = """
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from flowctl import App

app = App("typed")
app.processor("plain", source={"code": "def f(order): return order"}, sockets={"f": "f"})

@dataclass
class Order:
    id: int
    amount: Decimal
    placed: datetime

@app.task
def f(order: Order) -> Order:
    return order
"""


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on both pairs of broker and database."""
    (project := home / "project").mkdir()
    (project / "typed_orders.py").write_text(CODE)
    (project / "requirements.txt").touch()
    sys.path.append(str(project))
    code = import_module("typed_orders")
    order = code.Order(17, Decimal("19.99"), datetime(2030, 1, 1, tzinfo=UTC))
    value = code.f.signature.dump((order,), {})["order"]
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            settings = start_cluster(stack, home / str(number), name).settings
            code.app.urls = {"state": settings.state, "broker": settings.broker}
            flow = stack.enter_context(Flow("typed", **code.app.urls))
            stack.callback(code.app.close)
            flow.apply(code.app, wait=True)
            calls = partial(flow.plain.f, value), partial(code.f.call, order)
            notes.take(name, partial(_compare, *calls))


def _compare(plain: Callable[[], object], typed: Callable[[], object]) -> dict[str, float]:
    took: dict[Callable[[], object], list[float]] = {plain: [], typed: []}
    for call in random.Random(0).sample((plain, typed) * CALLS, 2 * CALLS):
        began = time.perf_counter()
        call()
        took[call].append(1000 * (time.perf_counter() - began))
    before, after = map(statistics.median, took.values())
    return {"plain, ms": before, "typed, ms": after, "added, %": 100 * (after / before - 1)}
