"""The parts of the bench, in the order in which they run."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tests.bench import (
    backlog,
    batches,
    causes,
    celery_app,
    cockpit,
    codestats,
    compositions,
    containers,
    editing,
    endurance,
    everyday,
    heavy,
    hops,
    idle,
    large,
    large_runs,
    partitions,
    payloads,
    planner,
    recording,
    releases,
    repairs,
    retention,
    schedules,
    startup,
    streams,
    tags,
    tasks,
    trip,
    unused,
    values,
    waiting,
    waits,
    workers,
)
from tests.bench.breadth import part as breadth
from tests.bench.figures import Notes
from tests.bench.names import EMBEDDED, OURS
from tests.bench.options import Options
from tests.bench.ordinary import scenarios
from tests.bench.race import course, headline


class Part(NamedTuple):
    """One part: what it measures, how long it may take, and whether it runs unasked."""

    measure: Callable[[Path, Notes, Options], None]
    about: str
    limit: float = 900.0
    """Seconds after which it is ended; what it has found by then counts."""
    by_default: bool = True
    method: tuple[str, ...] = ()
    """Sentences that are recorded with its figures, so that a page describes those that it shows."""


def _hops(name: str) -> Callable[[Path, Notes, Options], None]:
    return lambda home, notes, _options: hops.measure(home, name, notes)


def _unused(name: str) -> Part:
    return Part(
        lambda home, notes, options: unused.measure(home, name, notes, options),
        f"processors that nobody calls; {name}",
        limit=3600.0,
        method=unused.METHOD,
    )


def _breadth(name: str) -> Part:
    return Part(
        lambda home, notes, _options: breadth.measure(home, notes, name),
        f"the CPU time of each feature, beside a yardstick; {name}",
        limit=1800.0,
        method=breadth.METHOD,
    )


_PUBLISHED = {
    "everyday": Part(
        everyday.measure,
        "40 tasks and a few calls a second, beside Celery",
        limit=3600.0,
        method=everyday.METHOD,
    ),
    "headline": Part(
        headline.measure, "the table of the README", limit=3600.0, method=headline.METHOD
    ),
    "compositions": Part(
        compositions.measure,
        "tasks that return compositions, beside Celery and DBOS",
        method=compositions.METHOD,
    ),
    "heavy": Part(heavy.measure, "Django and pandas with 60 tasks, beside Celery"),
    "ordinary": Part(
        scenarios.measure,
        "calls that take time, beside Celery and Dramatiq",
        limit=3600.0,
        method=scenarios.METHOD,
    ),
    "startup": Part(startup.measure, "commands; from `up` to the first result"),
    "idle": Part(idle.measure, "what it costs when nothing happens"),
    "race": Part(
        course.measure, "flowctl beside other systems", limit=3600.0, method=course.METHOD
    ),
    "celery": Part(
        celery_app.measure, "a Celery application beside Celery's workers", method=celery_app.METHOD
    ),
    "waiting": Part(waiting.measure, "many calls that wait, beside other systems"),
    "payloads": Part(payloads.measure, "round trips with large values"),
    "values": Part(values.measure, "1 GB between two steps, beside the stores, Ray and Dask"),
    "partitions": Part(partitions.measure, "limits by a field, beside DBOS"),
    "waits": Part(waits.measure, "100,000 waiting runs beside none"),
    "large": Part(large.measure, "many processors, agents and calls", limit=3600.0),
    "workers": Part(workers.measure, "200 workers on a Postgres with 100 connections"),
    "backlog": Part(backlog.measure, "a million messages that wait", limit=1800.0),
    "repairs": Part(repairs.measure, "20,000 failures", limit=1800.0, method=repairs.METHOD),
    "breadth-embedded": _breadth(EMBEDDED),
    "breadth-servers": _breadth(OURS),
    "retention": Part(retention.measure, "deletion; the size of a database under steady traffic"),
}
"""The pages show their figures, so they are measured for each release."""
_ON_REQUEST = {
    "tasks": Part(tasks.measure, "an app with many tasks"),
    "trip": Part(trip.measure, "the steps of a round trip to an idle worker"),
    "causes": Part(causes.measure, "`errors explain` on planted causes and random failures"),
    "tags": Part(tags.measure, "versions and tags beside calls without them"),
    "streams": Part(streams.measure, "the first value; a file of 2 GB, row by row", limit=3600.0),
    "batches": Part(batches.measure, "batches beside direct calls and Ray Serve"),
    "schedules": Part(
        schedules.measure, "100,000 run-time schedules", limit=1800.0, method=schedules.METHOD
    ),
    "releases": Part(releases.measure, "good and bad canaries under load; simulated releases"),
    "unused-embedded": _unused(EMBEDDED),
    "unused-servers": _unused(OURS),
    "containers": Part(containers.measure, "functions in containers beside the same on the host"),
    "codestats": Part(codestats.measure, "the demo against multiprocessing.Pool"),
    "editing": Part(editing.measure, "keys in the graph editor"),
    "cockpit": Part(cockpit.measure, "the dashboards over SSH: CPU, bytes, keys"),
    "timeline": Part(large_runs.measure, "the view of a run of 100,000 calls"),
    "planner": Part(planner.measure, "10,000 deployments on 1,000 agents"),
    "recording": Part(recording.measure, "what the databases take"),
    "endurance": Part(endurance.measure, "memory over millions of calls", limit=7200.0),
    "hop-embedded": Part(_hops("embedded"), "one hop by its own records"),
    "hop-servers": Part(_hops("servers"), "the same on servers"),
}
PARTS = _PUBLISHED | {name: part._replace(by_default=False) for name, part in _ON_REQUEST.items()}
