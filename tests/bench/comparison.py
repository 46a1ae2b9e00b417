"""The tables that compare flowctl with other systems in the README and in docs/speed.md (pure)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.bench.figures import UNKNOWN, Figures, format_figure, markdown_table
from tests.bench.names import (
    CELERY,
    CELERY_REDIS,
    DASK,
    DBOS,
    DRAMATIQ,
    EMBEDDED,
    HUEY,
    OURS,
    PGQUEUER,
    QUEUE_ALONE,
    RAY,
    TASKIQ,
)


class Quantity(NamedTuple):
    """A row of the headline."""

    title: str
    name: str
    best: Callable[..., str] = min


SYSTEMS = {
    OURS: "flowctl",
    EMBEDDED: "flowctl, SQLite",
    CELERY_REDIS: "Celery",
    DRAMATIQ: "Dramatiq",
    HUEY: "Huey",
    PGQUEUER: "PgQueuer",
}
LOADS = {
    "steady load: one call at a time": (
        Quantity("start of a program and its first send, ms", "first send"),
        Quantity("CPU time of workers per call, ms", "cpu"),
        Quantity("CPU time of servers per call, ms", "cpu of servers"),
        Quantity("round trip, ms", "trip"),
        Quantity("calls per second from a loop", "loop", max),
    ),
    "backlog: all calls are queued first": (
        Quantity("calls per second", "one", max),
        Quantity("two-stage flows per second", "flows", max),
    ),
    "compositions": (
        Quantity("1,000 parallel calls, gathered, s", "wide"),
        Quantity("chain of 100 calls, s", "deep"),
    ),
}
SERVER_LIMITS = {
    "confirmed sends per second to a quorum queue, from a loop": "loop",
    "CPU time of RabbitMQ per call at 100 a second, ms": "cpu of servers",
    "commit of one row in Postgres, ms": "commit",
    "round trip to a program that only receives, commits and replies, ms": "trip",
}
FURTHER_SYSTEMS = (CELERY, DBOS, TASKIQ, DASK, RAY)
FURTHER_QUANTITIES = (
    Quantity("round trip", "p50"),
    Quantity("backlog of calls", "one", max),
    Quantity("backlog of flows", "flows", max),
    Quantity("parallel calls", "wide"),
    Quantity("chain", "deep"),
)


def headline(figures: Figures, *, with_spread: bool = False) -> str:
    """flowctl beside other task queues; the best of each row is bold."""
    rows = []
    for load, quantities in LOADS.items():
        measured = [row for item in quantities if (row := _row(figures, item, with_spread))]
        if measured:
            rows += [[f"*{load}*", *[""] * len(SYSTEMS)], *measured]
    return markdown_table(rows, ["", *SYSTEMS.values()])


def _row(figures: Figures, quantity: Quantity, with_spread: bool) -> list[str]:
    """Return the cells of a quantity; none if it was not measured."""
    names = [f"headline/{who}/{quantity.name}" for who in SYSTEMS]
    measured = [name for name in names if name in figures.values]
    if not measured:
        return []
    winner = quantity.best(measured, key=figures.get)
    cells = []
    for name in names:
        cell = f"**{figures.cell(name)}**" if name == winner else figures.cell(name)
        cells.append(cell + _spread(figures, name) if with_spread else cell)
    return [quantity.title, *cells]


def _spread(figures: Figures, name: str) -> str:
    samples: Sequence[float] = figures.samples.get(name, ())
    if not samples:
        return ""
    return f" ±{50 * (max(samples) - min(samples)) / figures.values[name]:.0f}%"


def server_limits(figures: Figures) -> str:
    """What broker and database allow without any task queue."""
    names = {title: f"headline/{QUEUE_ALONE}/{what}" for title, what in SERVER_LIMITS.items()}
    rows = [
        [title, figures.cell(name) + _spread(figures, name)]
        for title, name in names.items()
        if name in figures.values
    ]
    return markdown_table(rows, [QUEUE_ALONE, "value"])


def further_systems(figures: Figures) -> str:
    """How many times as fast flowctl was as each further system, in the run that measured both."""
    rows = [
        [who, *(_speedup(figures, who, quantity) for quantity in FURTHER_QUANTITIES)]
        for who in FURTHER_SYSTEMS
        if figures.below(f"race/{who}/")
    ]
    titles = (quantity.title for quantity in FURTHER_QUANTITIES)
    return markdown_table(rows, ["flowctl is so many times as fast as", *titles])


def _speedup(figures: Figures, who: str, quantity: Quantity) -> str:
    ours, theirs = (figures.get(f"race/{name}/{quantity.name}") for name in (OURS, who))
    if not (ours and theirs):
        return UNKNOWN
    speedup = ours / theirs if quantity.best is max else theirs / ours
    return format_figure(float(f"{speedup:.2g}"))
