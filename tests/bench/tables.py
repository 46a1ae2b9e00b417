"""The tables of a run, as Markdown: the same on the terminal and in the documents (pure)."""

from collections.abc import Callable, Sequence
from typing import Any

from tests.bench import comparison, sizing
from tests.bench.breadth import table as breadth
from tests.bench.figures import UNKNOWN, Figures, format_figure, known_rows, markdown_table
from tests.bench.goals import Verdict, series, verdicts
from tests.bench.names import (
    BARE_DRAMATIQ,
    CAREFUL_CELERY,
    CELERY,
    CELERY_REDIS,
    DASK,
    DBOS,
    DRAMATIQ,
    EMBEDDED,
    GUARANTEES,
    HUEY,
    OURS,
    RAY,
    TASKIQ,
)

RACERS = (
    OURS, EMBEDDED, CELERY, CAREFUL_CELERY, CELERY_REDIS, DRAMATIQ, BARE_DRAMATIQ, DBOS, TASKIQ, HUEY, DASK,
    RAY,
)  # fmt: skip
LAP = (
    ("calls/s, 1 process", "one"), ("calls/s, 2 processes", "two"), ("two-stage flows/s", "flows"),
    ("round trip, median, ms", "p50"), ("round trip, 99th percentile, ms", "p99"),
)  # fmt: skip
NOISE = 10.0
"""Percent of all cpus that others may use before the figures are to be doubted."""
FAIR = (
    ("total time / ideal", "makespan"), ("idle time of processes, s", "idle"),
    ("adding a process, s", "grown"),
)  # fmt: skip
CANVASES = (("1,000 parallel calls, s", "wide"), ("100 successive calls, s", "deep"))
EDITED = (10, 200)
"""Numbers of processors of the networks in which keys are measured."""
LARGE = {
    "first pass, everything placed": "first planning cycle, places everything",
    "a pass with nothing to do": "planning cycle without changes",
    "a pass after it": "planning cycle after this change",
    "apply of one change": "`apply` of one change",
    "one beat": "heartbeat of an agent",
    "plan alone": "planning alone, without the database",
    "ls calls of a network that has few": "`ls calls` of a network with few calls",
    "ls calls of a processor": "`ls calls` of a processor",
    "show of a call": "`show call`",
    "pace of a network": "reading the rates of a network",
    "retention, one transaction": "deleting 500 expired calls",
}
"""Labels of figures; other figures are named after a command."""
BACKLOG = {
    "nothing queued:": "empty queue:",
    "queued, draining:": "queued, while they are processed:",
    "cpu of flowctl, µs a call": "CPU time of flowctl per call, µs",
    "cpu of RabbitMQ, µs a call": "CPU time of RabbitMQ per call, µs",
    "of the small case, %": "calls/s, compared with 20,000 queued, %",
    "queued in the first place, messages/s": "sending them, messages/s",
    "a bare consumer, messages/s": "bare consumer, messages/s",
}
"""Parts of the names of figures, and what tables show instead."""


def all_tables(record: dict[str, Any]) -> dict[str, str]:
    """Return every table of a run by its name, with the goals and the dates of its parts."""
    found = verdicts(Figures(record["figures"], record["failures"]))
    return _complete_tables(record) | {"run": run(record), "goals": goals(found)}


def page_tables(record: dict[str, Any]) -> dict[str, str]:
    """Return the tables that the documents may contain, by name; some omit rows of the record."""
    return _complete_tables(record) | sizing.tables(Figures(record["figures"], record["failures"]))


def _complete_tables(record: dict[str, Any]) -> dict[str, str]:
    figures = Figures(record["figures"], record["failures"], record.get("samples", {}))
    return {
        "machine": machine(record),
        "main": comparison.overview(figures),
        "everyday": comparison.everyday_load(figures),
        "spread": comparison.headline(figures),
        "compositions": comparison.returned_compositions(figures),
        "heavy": comparison.heavy_application(figures),
        "ordinary": comparison.ordinary_calls(figures),
        "tasks": tasks(figures),
        "servers": comparison.server_limits(figures),
        "further": comparison.further_systems(figures),
        "computing": computing(figures),
        "bulk": bulk(figures),
        "canvases": racers(figures, CANVASES),
        "hops": racers(figures, LAP),
        "fairness": racers(figures, FAIR),
        "guarantees": guarantees(figures),
        "alone": alone(figures),
        "waiting": waiting(figures),
        "trip": by_pair(figures, "trip", "median of 400 round trips"),
        "payloads": payloads(figures),
        "breadth": breadth.table(figures),
        "causes": causes(figures),
        "repairs": by_pair(
            figures, "repairs", "seconds of CPU time of the command and the servers"
        ),
        "tags": by_pair(figures, "tags", "a tag on every run"),
        "celery": celery(figures),
        "partitions": partitions(figures),
        "batches": batches(figures),
        "values": large_values(figures),
        "streams": by_pair(figures, "streams", "what is measured", str),
        "waits": by_pair(figures, "waits", "100,000 runs in delays and joins"),
        "schedules": by_pair(figures, "schedules", "100,000 run-time schedules"),
        "unused-embedded": unused(figures, f"unused-embedded/{EMBEDDED}/", "SQLite"),
        "unused-servers": unused(figures, f"unused-servers/{OURS}/", "RabbitMQ + Postgres"),
        "workers": workers(figures),
        "releases": releases(figures),
        "endurance": endurance(figures),
        "retention": retention(figures),
        "idle": idle(figures),
        "start": start(figures),
        "editing": editor_table(figures),
        "cockpit": cockpit_table(figures),
        "timeline": timeline_table(figures),
        "large": large(figures),
        "planner": planner(figures),
        "containers": containers(figures),
        "backlog": by_pair(figures, "backlog", "what is measured", _backlog_text),
    }


def run(record: dict[str, Any]) -> str:
    """Say when and where the figures were taken, and what could not be measured."""
    parts, words = record["parts"], "others, % of all cpus"
    busy = max((part[words] for part in parts.values() if "date" not in part), default=0)
    rounds, seconds = record["options"]["rounds"], record["options"]["seconds"]
    lines = [
        f"Measured in {record['minutes']:.0f} minutes on {record['date']}; {record['machine']}.",
        f"Runs of about {seconds:g} s each; rounds: {rounds}.",
        f"Before each part, other programs used at most {busy:.0f} % of the CPU time{_doubt(busy)}.",
    ]
    separate = {name: part for name, part in parts.items() if "date" in part}
    runs = {name: f"{part['date']}; {part['machine']}" for name, part in separate.items()}
    if "race" in separate:
        runs["race"] += f"; rounds: {separate['race'].get('rounds', rounds)}"
    for when in dict.fromkeys(runs.values()):
        names = ", ".join(f"`{name}`" for name in runs if runs[name] == when)
        lines.append(f"Measured separately: {names} on {when}.")
    lines += [
        f"Other programs used {part[words]:.0f} % of the CPU time before `{name}`, so its times are not reliable."
        for name, part in separate.items()
        if _doubt(part[words])
    ]
    return "\n".join([*lines, *_failures(record)])


def machine(record: dict[str, Any]) -> str:
    """Describe the hardware and what could not be measured."""
    machines = dict.fromkeys(
        part.get("machine", record["machine"]) for part in record["parts"].values()
    )
    return "\n".join([*(f"- {description}" for description in machines), *_failures(record)])


def _failures(record: dict[str, Any]) -> list[str]:
    lines = [
        f"- {name} failed in some rounds; the others count."
        if name in record["figures"]
        else f"- Not measured: {name} ({why})."
        for name, why in sorted(record["failures"].items())
    ]
    return ["", *lines] if lines else []


def _doubt(busy: float) -> str:
    return ", so the times are not reliable" if busy > NOISE else ""


def goals(found: Sequence[Verdict]) -> str:
    """Every goal beside its figure."""
    rows = []
    for verdict in found:
        goal, value = verdict
        sign = "at most" if goal.at_most else "at least"
        unit = f" {goal.unit}" if goal.unit else ""
        measured = UNKNOWN if value is None else f"{format_figure(value, digits=3)}{unit}"
        bound = f"{sign} {goal.bound:,g}{unit}"
        rows.append([goal.number, goal.text, bound, measured, verdict.word])
    return markdown_table(rows, ["", "what is measured", "goal", "measured", ""])


def racers(figures: Figures, columns: Sequence[tuple[str, str]]) -> str:
    """All systems side by side, those that were measured."""
    rows = [[who, *(figures.cell(f"race/{who}/{what}") for _, what in columns)] for who in RACERS]
    return markdown_table(known_rows(rows), ["system", *(title for title, _ in columns)])


def guarantees(figures: Figures) -> str:
    """What each of the systems promises."""
    shown = dict.fromkeys([*comparison.SYSTEMS, *comparison.FURTHER_SYSTEMS])
    measured = {name.split("/")[1] for name in figures.values}
    rows = [[who, GUARANTEES[who]] for who in shown if who in measured and who != EMBEDDED]
    return markdown_table(rows, ["system", "guarantees"])


def computing(figures: Figures) -> str:
    """Functions that use a cpu, on one and on two cores."""
    measures = {
        "calls of 5 ms a second": f"race/{OURS}/5 ms of cpu, {{}}",
        "calls of 20 ms a second": f"race/{OURS}/20 ms of cpu, {{}}",
        "`make demo`, s": "codestats/{}/flow, s",
        "the same with its start and end, s": "codestats/{}/up, apply, run and down, s",
        "the same work in `multiprocessing.Pool`, s": "codestats/{}/pool, s",
    }
    rows = [
        [text, *(figures.cell(name.format(cores)) for cores in (1, 2))]
        for text, name in measures.items()
    ]
    return markdown_table(known_rows(rows), ["what is measured", "one executor", "two executors"])


def bulk(figures: Figures) -> str:
    """Many messages at once."""
    measures = {
        "messages/s sent by `send_many`": "sends, Python",
        "messages/s sent by `flowctl send --each`": "sends, shell",
        "joined pairs/s, two workers": "pairs",
    }
    rows = [[text, figures.cell(f"race/{OURS}/{what}")] for text, what in measures.items()]
    return markdown_table(known_rows(rows), ["what is measured", "RabbitMQ + Postgres"])


def alone(figures: Figures) -> str:
    """What only flowctl is asked."""
    measures = [
        ("calls/s with `track: all`", "one"),
        ("messages/s of a program that only receives, records and acknowledges", "bare"),
        ("calls/s with `track: errors`", "track errors"),
        ("calls/s with `track: none`", "track none"),
        ("100 successive calls that alternate between two processors, s", "deep, two processors"),
        ("commit in Postgres, median, ms", "one commit/p50"),
        ("commit in Postgres, 99th percentile, ms", "one commit/p99"),
        ("confirm of a quorum queue, median, ms", "one confirm/p50"),
        ("confirm of a quorum queue, 99th percentile, ms", "one confirm/p99"),
        (
            "round trip to a program that only receives, records and replies, median, ms",
            "bare trip/p50",
        ),
        ("the same, 99th percentile, ms", "bare trip/p99"),
    ]
    rows = [[text, figures.cell(f"race/{OURS}/{what}")] for text, what in measures]
    return markdown_table(known_rows(rows), ["what is measured", "value"])


def idle(figures: Figures) -> str:
    """What it costs when nothing happens."""
    rows = [
        [f"{text} {who}, {unit.replace('cpu', 'core')}", *(figures.cell(f"idle/{name}/{who}, {unit}") for name in (EMBEDDED, OURS))]
        for text, unit in (("CPU use of", "% of a cpu"), ("memory of", "MB"))
        for who in ("worker", "agentd", "schedulerd")
    ]  # fmt: skip
    scaled = (figures.cell(f"idle/{name}/scale 1 to 4 --wait") for name in (EMBEDDED, OURS))
    rows.append(["`flowctl scale --wait` from 1 to 4, s", *scaled])
    return markdown_table(known_rows(rows), ["what is measured", "SQLite", "RabbitMQ + Postgres"])


def start(figures: Figures) -> str:
    """How long commands take before they have done anything."""
    rows = [
        [_start_text(what), format_figure(value)]
        for what, value in figures.below("startup/commands/").items()
    ]
    first = "from up to the first result, s"
    rows.append(
        ["`flowctl up -d`, `apply` and a first `call`, s", figures.cell(f"startup/{first}")]
    )
    return markdown_table(known_rows(rows), ["run time", "value"])


def _start_text(figure: str) -> str:
    command, _, unit = figure.partition(", ")
    if unit == "ms":
        return "`python -c pass`, ms"
    named = "completion in the shell" if command == "completion" else f"`flowctl {command}`"
    return f"{named}, times `python -c pass`"


def editor_table(figures: Figures) -> str:
    """What a key press costs in the graph editor."""
    keys = {
        "move": "follow a plug and go back (arrows)",
        "scale": "change the concurrency (`+`, `-`)",
        "undo": "undo an edit (`u`)",
    }
    rows = [
        [text, *(figures.cell(f"editing/{size}/{key}, {unit}") for unit in ("CPU ms", "ms") for size in EDITED)]
        for key, text in keys.items()
    ]  # fmt: skip
    titles = (
        f"{what}, {size} processors"
        for what in ("CPU time, ms", "until the picture, ms")
        for size in EDITED
    )
    return markdown_table(known_rows(rows), ["key", *titles])


def cockpit_table(figures: Figures) -> str:
    """What the dashboards cost over SSH."""
    watched = {
        "graph/rest": "graph of 20 processors at rest",
        "graph/changing": "the same while every number changes each second",
        "overview/rest": "overview at rest",
        "overview/changing": "the same while every number changes each second",
        "200/rest": "graph of 200 processors at rest",
    }
    rows = [
        [text, *(figures.cell(f"cockpit/{name}/{unit}") for unit in ("CPU %", "B/s"))]
        for name, text in watched.items()
    ]
    times = [figures.cell(f"cockpit/200/key/{what} ms") for what in ("median", "p95", "CPU")]
    titles = ["until the picture, median, ms", "95th percentile, ms", "CPU time, ms"]
    tables = (
        markdown_table(known_rows(rows), ["view", "CPU, % of a core", "bytes/s"]),
        markdown_table(
            known_rows([["arrow in a graph of 200 processors", *times]]), ["key", *titles]
        ),
    )
    return "\n\n".join(table for table in tables if table)


def timeline_table(figures: Figures) -> str:
    """What the view of a large run costs."""
    shapes = {
        "map": "one map", "running": "one map, half of it queued", "nested": "a map of maps", "loop": "one loop",
    }  # fmt: skip
    steps = ("open", "open CPU", "refresh CPU", "search CPU")
    runs = [
        [
            f"{text}, {database}",
            *(figures.cell(f"timeline/{database}/{shape}/{step} ms") for step in steps),
        ]
        for database in ("SQLite", "Postgres")
        for shape, text in shapes.items()
    ]
    titles = ["a run of 100,000 calls", *(f"{step}, ms" for step in steps)]
    return markdown_table(known_rows(runs), titles)


def large(figures: Figures) -> str:
    """How cost grows with processors, agents and calls."""
    tables = (_growth_table(figures, what) for what in ("processors", "agents", "calls"))
    return "\n\n".join(table for table in tables if table)


def _growth_table(figures: Figures, what: str) -> str:
    databases = ("SQLite", "Postgres")
    found = {
        name: sorted({int(item.partition("/")[0]) for item in figures.below(f"large/{name}/{what}/")})
        for name in databases
    }  # fmt: skip
    measures = list(
        dict.fromkeys(
            item.split("/", 1)[1]
            for name in databases
            for item in figures.below(f"large/{name}/{what}/")
        )
    )
    rows = [
        [
            f"{LARGE.get(item, f'`{item}`')}, s",
            *(
                figures.cell(f"large/{name}/{what}/{size}/{item}")
                for name in databases
                for size in found[name]
            ),
        ]
        for item in measures
    ]
    titles = [f"{name}, {size:,} {what}" for name in databases for size in found[name]]
    return markdown_table(rows, ["duration", *titles])


def causes(figures: Figures) -> str:
    """The hits, the false alarms and the time of `errors explain`."""
    rows = [
        [what.replace("/", ": ", 1), figures.cell(f"causes/{what}")]
        for what in figures.below("causes/")
    ]
    return markdown_table(rows, ["`flowctl errors explain`", "value"])


def by_pair(figures: Figures, part: str, title: str, label: Callable[[str], str] = str) -> str:
    """All figures of a part, for both pairs of broker and database."""
    names = (EMBEDDED, OURS)
    measures = dict.fromkeys(what for name in names for what in figures.below(f"{part}/{name}/"))
    rows = [
        [label(what), *(figures.cell(f"{part}/{name}/{what}") for name in names)]
        for what in measures
    ]
    return markdown_table(rows, [title, "SQLite", "RabbitMQ + Postgres"])


def celery(figures: Figures) -> str:
    """The same Celery application on flowctl and on Celery's workers."""
    measures = dict.fromkeys(("calls a second", *figures.below(f"celery/{OURS}/")))
    rows = [
        [name, *(figures.cell(f"celery/{name}/{what}") for what in measures)]
        for name in (OURS, CELERY, CELERY_REDIS)
    ]
    return markdown_table(rows, ["two processes", *measures])


def releases(figures: Figures) -> str:
    """The verdicts on canaries."""
    rows = [
        [*what.split("/", 1), figures.cell(f"releases/{what}")]
        for what in figures.below("releases/")
    ]
    return markdown_table(rows, ["new version", "what is measured", "value"])


def unused(figures: Figures, prefix: str, pair: str) -> str:
    """The cost of processors that nobody calls, on one pair of broker and database."""
    rows = [[what, format_figure(value)] for what, value in figures.below(prefix).items()]
    return markdown_table(rows, ["agent with all its processes; scheduler", pair])


def tasks(figures: Figures) -> str:
    """The cost of an app by the number of its tasks."""
    rows = [
        [*what.split("/"), format_figure(value)] for what, value in figures.below("tasks/").items()
    ]
    return markdown_table(rows, ["tasks", "what is measured", "RabbitMQ + Postgres"])


def workers(figures: Figures) -> str:
    """The connections and the load of many workers."""
    rows = [
        [what.replace("/", ": ", 1), figures.cell(f"workers/{what}")]
        for what in figures.below("workers/")
    ]
    return markdown_table(rows, ["`max_connections = 100`, no pooler", "RabbitMQ + Postgres"])


def partitions(figures: Figures) -> str:
    """Rates with 10,000 partitions, and the delay of a call of another partition than the held ones."""
    columns = [
        "calls a second, 1,000 held", "calls a second, 1,000,000 held",
        "start beside 100,000 held, ms", "start behind a burst, s",
    ]  # fmt: skip
    rows = [
        [who, *(figures.cell(f"partitions/{who}/{what}") for what in columns)]
        for who in dict.fromkeys(name.partition("/")[0] for name in figures.below("partitions/"))
    ]
    return markdown_table(rows, ["10,000 partitions, concurrency 1", *columns])


def batches(figures: Figures) -> str:
    """The rate of a function with batches, by who calls it."""
    rows = [
        [who.partition("/")[0], figures.cell(f"batches/{who}")] for who in figures.below("batches/")
    ]
    return markdown_table(
        rows, ["20 ms a call and 0.1 ms a value, batches of 32", "values a second"]
    )


def large_values(figures: Figures) -> str:
    """The time of 1 GB from one step to the next, by store or system."""
    columns = ["time, s", "written and read directly, s", "worker, MB"]
    names = [name.rpartition("/")[0] for name in figures.below("values/") if "/time, s" in name]
    rows = [[name, *(figures.cell(f"values/{name}/{c}") for c in columns)] for name in names]
    return markdown_table(rows, ["1 GB between two steps", *columns])


def waiting(figures: Figures) -> str:
    """Time, memory and processes of calls that only wait, by system."""
    columns = ["time, s", "memory, MB", "processes"]
    names = [name.rpartition("/")[0] for name in figures.below("waiting/") if "/time, s" in name]
    rows = [[name, *(figures.cell(f"waiting/{name}/{c}") for c in columns)] for name in names]
    return markdown_table(rows, ["2,000 calls of 0.5 s, 500 at once", *columns])


def payloads(figures: Figures) -> str:
    """Round trips by the size of the value."""
    large = {name: value for name, value in figures.values.items() if _is_large_payload(name)}
    return by_pair(
        Figures(large, {}), "payloads", "round trip, ms", lambda size: f"{int(size):,} bytes"
    )


def _is_large_payload(name: str) -> bool:
    """Return whether the size matters; smaller values take as long as the round trip of the headline."""
    return name.startswith("payloads/") and int(name.rpartition("/")[2]) >= 100_000


def endurance(figures: Figures) -> str:
    """The memory of scheduler and worker by the number of calls so far."""
    counts = list(series(figures, "endurance/schedulerd/"))
    rows = [
        [who, *(figures.cell(f"endurance/{who}/{calls}") for calls in counts)]
        for who in ("schedulerd", "worker")
    ]
    titles = (f"{calls / 1e6:g}" for calls in counts)
    return markdown_table(known_rows(rows), ["resident MB after millions of calls", *titles])


def retention(figures: Figures) -> str:
    """The rates of running and deleting calls, and the size of the database under steady traffic."""
    databases = ("SQLite", "Postgres")
    measures = {title: title for title in ("calls run a second", "calls deleted a second")}
    for stage in series(figures, "retention/SQLite/MB/"):
        measures[f"MB after {stage} times the retention time"] = f"MB/{stage}"
    rows = [
        [title, *(figures.cell(f"retention/{database}/{what}") for database in databases)]
        for title, what in measures.items()
    ]
    return markdown_table(known_rows(rows), ["", *databases])


def planner(figures: Figures) -> str:
    """The time to place 10,000 deployments on 1,000 agents."""
    measures = {
        "plan, `balanced`": "BALANCED/plan", "plan, `efficient`": "EFFICIENT/plan",
        "store in SQLite": "SQLite/commit", "store in Postgres": "Postgres/commit",
    }  # fmt: skip
    cells = [figures.cell(f"planner/{what}, s") for what in measures.values()]
    return markdown_table(
        known_rows([["10,000 deployments on 1,000 agents, s", *cells]]), ["", *measures]
    )


def containers(figures: Figures) -> str:
    """A function in a container beside the same on the host."""
    measures = {"round trip, ms": "call/{}, ms", "`flowctl scale NAME=2 --wait`, s": "scale, s/{}"}
    rows = [
        [
            text,
            *(figures.cell(f"containers/{what.format(place)}") for place in ("host", "container")),
        ]
        for text, what in measures.items()
    ]
    return markdown_table(
        known_rows(rows), ["what is measured", "on the host", "in a container, local image"]
    )


def _backlog_text(figure: str) -> str:
    for part, text in BACKLOG.items():
        figure = figure.replace(part, text)
    return figure
