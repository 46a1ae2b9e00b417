"""The tables that compare flowctl with other systems in the README and in docs/speed.md (pure)."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from tests.bench.figures import UNKNOWN, Figures, format_figure, markdown_table
from tests.bench.names import (
    CELERY,
    CELERY_REDIS,
    DASK,
    DBOS,
    DRAMATIQ,
    DRAMATIQ_PROCESSES,
    EMBEDDED,
    HUEY,
    ORDINARY_SYSTEMS,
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
    DBOS: "DBOS",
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
EVERYDAY_SYSTEMS = {name: SYSTEMS[name] for name in (OURS, EMBEDDED, CELERY_REDIS)}
EVERYDAY_QUANTITIES = (
    Quantity("everyday load: all CPU time per call, ms", "cpu"),
    Quantity("the same app while idle: ms per minute", "idle cpu"),
)
README_ROWS = (
    *(("everyday", quantity) for quantity in EVERYDAY_QUANTITIES),
    ("headline", Quantity("one call and its result, ms", "trip")),
    ("headline", Quantity("CPU time of workers per call, ms", "cpu")),
    ("headline", Quantity("CPU time of servers per call, ms", "cpu of servers")),
    ("headline", Quantity("backlog: calls per second", "one", max)),
    ("compositions", Quantity("backlog: chains per second", "chains", max)),
    ("heavy", Quantity("Django, 8 processes: memory, MB", "memory")),
    ("heavy", Quantity("Django: CPU time of workers per call, ms", "cpu")),
    ("heavy", Quantity("Django: CPU time of servers per call, ms", "cpu of servers")),
)
"""Each row with the part that measures it."""
RETURNED_SYSTEMS = {name: SYSTEMS[name] for name in (OURS, EMBEDDED, CELERY_REDIS, DBOS)}
RETURNED_LOAD = "backlog of tasks that return compositions"
RETURNED_QUANTITIES = (
    Quantity("chains per second", "chains", max),
    Quantity("maps per second", "maps", max),
    Quantity("sagas per second", "sagas", max),
    Quantity("CPU time per function of a chain, in bare calls", "cpu of chains"),
    Quantity("the same for a map", "cpu of maps"),
    Quantity("the same for a saga", "cpu of sagas"),
)
HEAVY_SYSTEMS = {name: SYSTEMS[name] for name in (OURS, CELERY_REDIS)}
HEAVY_LOAD = "Django and pandas: 60 tasks, 8 processes"
HEAVY_QUANTITIES = (
    Quantity("memory, MB", "memory"),
    Quantity("60 calls of 1 s, s", "time"),
    Quantity("CPU time of workers per call, ms", "cpu"),
    Quantity("CPU time of servers per call, ms", "cpu of servers"),
    Quantity("CPU time of a deploy on a host, s", "deploy"),
    Quantity("the same with `flowctl apply`, s", "deploy with its command"),
    Quantity("CPU time of a new process and its call, s", "new process"),
)
ORDINARY_COLUMNS = {
    DRAMATIQ_PROCESSES if name == DRAMATIQ else name: title for name, title in SYSTEMS.items()
}
ORDINARY_QUANTITIES = (
    Quantity("busy share of the processes while calls wait", "busy", max),
    Quantity("median wait at 80 % load, s", "wait"),
    Quantity("calls of the busier worker, of a batch of 400", "split"),
    Quantity("deliveries for each call of a backlog", "deliveries"),
    Quantity("wait of one call beside another task's backlog, s", "rare"),
    Quantity("mixed traffic: idle time beside a waiting call, %", "mixed idle"),
    Quantity("mixed traffic: mean wait, times that of an ideal dispatcher", "mixed wait"),
)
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


def overview(figures: Figures) -> str:
    """The table of the README: the figures that say most about real use, without the spread."""
    without_rounds = Figures(figures.values, figures.failures)
    rows = [_row(without_rounds, part, quantity, SYSTEMS) for part, quantity in README_ROWS]
    return markdown_table(list(filter(None, rows)), ["", *SYSTEMS.values()])


def everyday_load(figures: Figures) -> str:
    """flowctl beside Celery, with many tasks and a few calls a second."""
    rows = [
        _row(figures, "everyday", quantity, EVERYDAY_SYSTEMS) for quantity in EVERYDAY_QUANTITIES
    ]
    return markdown_table(list(filter(None, rows)), ["", *EVERYDAY_SYSTEMS.values()])


def headline(figures: Figures) -> str:
    """flowctl beside other task queues, with functions that do nothing."""
    rows = []
    for load, quantities in LOADS.items():
        rows += _rows_of_load(figures, load, quantities)
    return markdown_table(rows, ["", *SYSTEMS.values()])


def returned_compositions(figures: Figures) -> str:
    """flowctl beside Celery and DBOS, with tasks that return compositions."""
    quantities = (
        *RETURNED_QUANTITIES,
        Quantity("CPU time of a bare call, ms", "cpu of a bare call"),
    )
    rows = [_row(figures, "compositions", quantity, RETURNED_SYSTEMS) for quantity in quantities]
    return markdown_table(list(filter(None, rows)), [RETURNED_LOAD, *RETURNED_SYSTEMS.values()])


def heavy_application(figures: Figures) -> str:
    """flowctl beside Celery, with a heavy application."""
    rows = [_row(figures, "heavy", quantity, HEAVY_SYSTEMS) for quantity in HEAVY_QUANTITIES]
    return markdown_table(list(filter(None, rows)), [HEAVY_LOAD, *HEAVY_SYSTEMS.values()])


def ordinary_calls(figures: Figures) -> str:
    """flowctl beside Celery and Dramatiq, with calls that take time."""
    rows = [
        _row(figures, "ordinary", quantity, ORDINARY_SYSTEMS) for quantity in ORDINARY_QUANTITIES
    ]
    titles = (ORDINARY_COLUMNS[name] for name in ORDINARY_SYSTEMS)
    return markdown_table(list(filter(None, rows)), ["", *titles])


def _rows_of_load(figures: Figures, load: str, quantities: Sequence[Quantity]) -> list[list[str]]:
    """Return a title and the measured rows below it; nothing if there are none."""
    rows = [row for quantity in quantities if (row := _row(figures, "headline", quantity, SYSTEMS))]
    return [[f"*{load}*", *[""] * len(SYSTEMS)], *rows] if rows else []


def _row(figures: Figures, part: str, quantity: Quantity, systems: Iterable[str]) -> list[str]:
    """Return the cells of a quantity, the best ones in bold; none if it was not measured."""
    names = [f"{part}/{who}/{quantity.name}" for who in systems]
    measured = [name for name in names if name in figures.values]
    if not measured:
        return []
    best = figures.cell(quantity.best(measured, key=figures.get))
    cells = []
    for name in names:
        cell = figures.cell(name)
        cells.append((f"**{cell}**" if cell == best else cell) + _spread(figures, name))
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
    return format_figure(speedup)
