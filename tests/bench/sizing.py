"""The tables of docs/large-installations.md: only the figures that help to size an installation (pure)."""

from collections.abc import Mapping

from tests.bench.figures import Figures, known_rows, markdown_table
from tests.bench.names import EMBEDDED, OURS

DATABASES = ("SQLite", "Postgres")
WORKERS = {
    "time until all have started, s": "start/s",
    "CPU time of their start, s": "start/CPU time of all processes, s",
    "most connections to Postgres": "all have calls/most connections to Postgres",
    "idle: connections to RabbitMQ": "idle/connections to RabbitMQ",
    "idle: memory of a worker with its executor, MB": "idle/worker with executor, MB",
    "idle: memory of RabbitMQ, MB": "idle/memory of RabbitMQ, MB",
    "idle: one host with 20 workers, % of a core": "idle/one host with its workers, % of a cpu",
    "idle: the scheduler, % of a core": "idle/the scheduler, % of a cpu",
    "idle: Postgres, % of a core": "idle/Postgres, % of a cpu",
    "idle: RabbitMQ, % of a core": "idle/RabbitMQ, % of a cpu",
}
GROWTH = {
    "1,000 processors: a planning cycle": "processors/1000/a pass with nothing to do",
    "1,000 processors: `apply` of one change": "processors/1000/apply of one change",
    "1,000 agents: a planning cycle": "agents/1000/a pass with nothing to do",
    "1,000 agents: the heartbeat of one": "agents/1000/one beat",
    "10,000,000 calls: `ls calls` of a processor": "calls/10000000/ls calls of a processor",
    "10,000,000 calls: `find`": "calls/10000000/find",
}
BACKLOG = {
    "calls/s with 20,000 queued": "20,000 queued: calls/s",
    "calls/s with 1,000,000 queued": "1,000,000 queued: calls/s",
    "the same: CPU time of flowctl per call, µs": "1,000,000 queued: cpu of flowctl, µs a call",
    "the same: memory of flowctl, MB": "1,000,000 queued, draining: memory of flowctl, MB",
    "the same: memory of RabbitMQ, MB": "1,000,000 queued, draining: memory of RabbitMQ, MB",
    "memory of RabbitMQ with an empty queue, MB": "nothing queued: memory of RabbitMQ, MB",
}
RETENTION = {
    "calls that one executor runs per second": "calls run a second",
    "calls that retention deletes per second": "calls deleted a second",
    "size after twice the retention time, MB": "MB/2",
    "size after 4 times that time, MB": "MB/4",
    "size after 8 times that time, MB": "MB/8",
}


def tables(figures: Figures) -> dict[str, str]:
    """Return the tables by name."""
    databases = {database: f"{database}/" for database in DATABASES}
    servers = {"RabbitMQ + Postgres": ""}
    pairs = {"SQLite": f"{EMBEDDED}/", "RabbitMQ + Postgres": f"{OURS}/"}
    return {
        "workers": _table(figures, "workers", "200 workers", WORKERS, servers),
        "large": _table(figures, "large", "duration, s", GROWTH, databases),
        "backlog": _table(figures, "backlog", "one executor", BACKLOG, pairs),
        "retention": _table(figures, "retention", "steady traffic", RETENTION, databases),
    }


def _table(
    figures: Figures, part: str, title: str, rows: Mapping[str, str], columns: Mapping[str, str]
) -> str:
    """Rows and columns map their titles to the end and to the middle of the names of figures."""
    cells = [
        [text, *(figures.cell(f"{part}/{middle}{end}") for middle in columns.values())]
        for text, end in rows.items()
    ]
    return markdown_table(known_rows(cells), [title, *columns])
