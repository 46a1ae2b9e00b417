"""How long the view of one run takes for 100,000 calls, on SQLite and Postgres.

    python -m tests.bench.large_runs

The rows are written directly. Each figure covers reading the run and laying out its lines.
"""

import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import psutil

from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.run_folding import Unfolding
from flowctl.model.ids import derived_id
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.waterfall import terminal_lines
from flowctl.services.control import Control
from flowctl.services.runs.traced_runs import RunReader
from flowctl.state.calls.call_rows import WITH_INPUT, call_row
from flowctl.state.calls.run_rows import count_finished
from flowctl.state.db.bulk_sql import insert_rows
from flowctl.state.db.database import Repository, writing
from tests.bench.figures import Notes
from tests.bench.large import _connect, _databases, _open
from tests.bench.options import Options
from tests.support import stores

CALLS = 100_000
NOON = stores.NOON
FAILING = 17
"""The item whose last step fails."""


class Writer(Repository):
    """Writes one run. Item `n` has the input `doc-n`, and ends `n` milliseconds after the start."""

    def start(self, name: str) -> str:
        self.run_id = derived_id(name)
        self._records: list[tuple[Call, str]] = []
        self._queued: list[tuple[Any, ...]] = []
        return self.run_id

    def add(self, socket: str, parent: str, item: int, path: str = "", **fields: Any) -> str:
        id_ = derived_id(self.run_id, str(len(self._records))) if parent else self.run_id
        end = NOON + timedelta(milliseconds=item + 1)
        is_task = "." in socket
        values = {
            "sent_at": NOON + timedelta(microseconds=item),
            "received_at": end - timedelta(milliseconds=1),
            "started_at": end - timedelta(milliseconds=1),
            "finished_at": end,
            "duration": 0.001,
            "canvas": f"{self.run_id}:{path}?!" if is_task and parent else "",
        }
        call = stores.call(id_, run_id=self.run_id, parent=parent, socket=socket, **values | fields)
        self._records.append((call, f'{{"name": "doc-{item}"}}' if is_task else ""))
        return id_

    def add_queued(self, parent: str, item: int) -> None:
        id_ = derived_id(self.run_id, "queued", str(item))
        self._queued.append((self.run_id, id_, "shop.tasks.read", parent, False))

    @writing
    def finish(self) -> None:
        database = self.database
        rows = [
            call_row(database, call, given, "application/json" if given else "")
            for call, given in self._records
        ]
        insert_rows(database, "call", WITH_INPUT, rows)
        columns = ("run_id", "call_id", "queue", "parent", "cleans_up")
        insert_rows(database, "queued_call", columns, self._queued)
        count_finished(database, [call for call, _ in self._records])


def _outcome(item: int) -> dict[str, Any]:
    failure = Failure(type="ValueError", message="unreadable")
    return {"status": CallStatus.FAILED, "failure": failure} if item == FAILING else {}


def flat(run: Writer, calls: int) -> None:
    """One map."""
    root = run.add("parallel", "", calls, outputs=calls, sent_at=NOON)
    for item in range(calls):
        run.add("tasks.read", root, item, str(item), **_outcome(item))


def half_done(run: Writer, calls: int) -> None:
    """One map whose second half is queued."""
    waiting = {"status": CallStatus.WAITING, "finished_at": None}
    root = run.add("parallel", "", 0, outputs=calls, **waiting)
    for item in range(calls // 2):
        run.add("tasks.read", root, item, str(item), **_outcome(item))
        run.add_queued(root, item)


def nested(run: Writer, calls: int) -> None:
    """A map of tasks, each of which returns a map."""
    side = int(calls**0.5)
    root = run.add("parallel", "", calls, outputs=side, sent_at=NOON)
    for outer in range(side):
        part = run.add("tasks.split", root, (outer + 1) * side, str(outer), outputs=side)
        for inner in range(side):
            item = outer * side + inner
            run.add("tasks.read", part, item, str(inner), **_outcome(item))


def loop(run: Writer, calls: int) -> None:
    """A task that returns a call of itself."""
    first = previous = run.add("tasks.crawl", "", calls, outputs=1, sent_at=NOON, started_at=NOON)
    for item in range(1, calls):
        sent_at = NOON + timedelta(milliseconds=item)
        previous = run.add("tasks.crawl", first, item, canvas=f"{previous}:!", sent_at=sent_at)


SHAPES: dict[str, Callable[[Writer, int], None]] = {
    "map": flat,
    "running": half_done,
    "nested": nested,
    "loop": loop,
}


def write(control: Control, shape: str, calls: int = CALLS) -> str:
    """Write a run, and return its ID."""
    run = Writer(control.store.traffic.calls.database)
    run_id = run.start(f"{shape} of {calls}")
    SHAPES[shape](run, calls)
    run.finish()
    return run_id


def _cpu_seconds() -> float:
    """Return the CPU time of this process and of those below it, such as the Postgres server."""
    seconds = time.process_time()
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def _show(control: Control, reader: RunReader, search: str = "") -> Iterator[float]:
    """Yield the milliseconds of wall time and of CPU time."""
    spent = _cpu_seconds()
    began = time.monotonic()
    unfolding = Unfolding(search=search)
    terminal_lines(reader.read(control, unfolding), unfolding, 120)
    yield 1000 * (time.monotonic() - began)
    yield 1000 * (_cpu_seconds() - spent)


def _measure(control: Control, run_id: str) -> dict[str, float]:
    reader = RunReader(run_id)
    figures = {}
    for name, search in (("open", ""), ("refresh", ""), ("search", "doc-4711")):
        figures[f"{name} ms"], figures[f"{name} CPU ms"] = _show(control, reader, search)
        time.sleep(1)  # the period of the view
    return figures


def measure(folder: Path, notes: Notes, _options: Options) -> None:
    """Measure each shape, in a database that has all of them."""
    for name, url in _databases():
        with _open(folder / name, url()) as control:
            runs = {shape: write(control, shape) for shape in SHAPES}
            if name == "Postgres":
                with _connect(control.settings.state) as connection:
                    connection.cursor().execute("ANALYZE")
            for shape, run_id in runs.items():
                notes.take(f"{name}/{shape}", partial(_measure, control, run_id))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        measure(Path(temporary), Notes(Path(temporary, "notes"), "timeline"), Options())
