"""How the round trip of a call grows with the size of its input and result."""

import random
import statistics
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from flowctl import Flow
from tests.bench.figures import Notes
from tests.bench.idle import start_cluster
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options

SIZES = (1_000, 10_000, 100_000, 1_000_000, 10_000_000)
CALLS = 15


def measure(home: Path, notes: Notes, _options: Options) -> None:
    """Measure on both pairs of broker and database."""
    for number, name in enumerate((EMBEDDED, OURS)):
        with ExitStack() as stack:
            settings = start_cluster(stack, home / str(number), name).settings
            with Flow("idle", state=settings.state, broker=settings.broker) as flow:
                for size in SIZES:
                    notes.take(f"{name}/{size}", partial(_milliseconds, flow, size))


def _milliseconds(flow: Flow, size: int) -> float:
    """Return the median round trip of a text that cannot be compressed much."""
    text, took = random.Random(size).randbytes(size // 2).hex(), []
    for _ in range(CALLS):
        began = time.perf_counter()
        result = flow.p.f(text, timeout=120)
        took.append(1000 * (time.perf_counter() - began))
        assert result == text
    return statistics.median(took)
