"""Counts the parts of runs: the branches of their lists, by the socket with which each begins.

`canvas_node` has the same numbers for each list, but only until its canvas ends. `part_count` has
their sums, so reading them costs the same for any number of lists. As in `finished_count`, each
process has separate rows.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.pointers import Path
from flowctl.planning.canvas import at, first_socket
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.state.calls.run_rows import writer_of
from flowctl.state.db.bulk_sql import Row, insert_rows, look_up
from flowctl.state.db.database import Database, Repository, reading

_NUMBERS = ("done", "total", "failed")
_COLUMNS = ("run_id", "socket", "writer", *_NUMBERS)
_ADD = "ON CONFLICT (run_id, socket, writer) DO UPDATE SET " + ", ".join(
    f"{name} = part_count.{name} + excluded.{name}" for name in _NUMBERS
)
_OF_RUN = "SELECT run_id, socket, done, total, failed FROM part_count WHERE run_id = {0}"


class PartCounter:
    """Collects the parts that start and end in one transaction."""

    def __init__(self) -> None:
        self._numbers = defaultdict[tuple[str, str], Counter[str]](Counter)
        """By run and socket."""

    def start(self, canvas: Canvas, path: Path, total: int) -> None:
        """Count the parts of a list that has started."""
        for index in range(total):
            self._count(canvas, (*path, index), "total")

    def end(self, canvas: Canvas, part: Path, *, has_failed: bool) -> None:
        """Count a part that has its outcome."""
        self._count(canvas, part, "done")
        if has_failed:
            self._count(canvas, part, "failed")

    def _count(self, canvas: Canvas, part: Path, name: str) -> None:
        if socket := first_socket(at(canvas.program, part)):
            self._numbers[canvas.run_id, socket][name] += 1

    def take(self) -> list[Row]:
        """Return run, socket and the `_NUMBERS` of all that was collected, and forget it."""
        rows: list[Row] = [
            (*key, *(self._numbers[key][name] for name in _NUMBERS))
            for key in sorted(self._numbers)  # so that transactions lock them in the same order
        ]
        self._numbers.clear()
        return rows

    def write(self, database: Database) -> None:
        """Add what was collected to the stored counts."""
        if counts := self.take():
            writer = writer_of(database)
            rows = [(run_id, socket, writer, *numbers) for run_id, socket, *numbers in counts]
            insert_rows(database, "part_count", _COLUMNS, rows, _ADD)


class PartCounts(Repository):
    """The progress of the lists of runs."""

    def of_run(self, run_id: str) -> dict[str, Parts]:
        """Return the parts of a run by their sockets."""
        return self.of_runs([run_id]).get(run_id, {})

    @reading
    def of_runs(self, run_ids: Sequence[str]) -> dict[str, dict[str, Parts]]:
        """Return the same for each of these runs that has parts."""
        rows = look_up(self.database, _OF_RUN, [(run_id,) for run_id in run_ids])
        sums = defaultdict[tuple[str, str], Counter[str]](Counter)
        for run_id, socket, *numbers in rows:
            sums[run_id, socket].update(dict(zip(_NUMBERS, numbers, strict=True)))
        by_run: dict[str, dict[str, Parts]] = {}
        for (run_id, socket), counted in sorted(sums.items()):
            # 0.6.0 did not count the lists that it started.
            counted["total"] = max(counted["total"], counted["done"])
            by_run.setdefault(run_id, {})[socket] = Parts(**counted)
        return by_run
