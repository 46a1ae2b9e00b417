"""Reads the canvases that have not ended, and the steps that they still need."""

import re
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from flowctl.model.calls.canvas import Canvas, Guard
from flowctl.model.calls.pointers import Path, read_path
from flowctl.model.calls.tag_spellings import spellings
from flowctl.model.calls.values import JSON, Value
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at
from flowctl.state.calls.canvas_guards import held_outcome
from flowctl.state.calls.open_steps import OpenStep, Progress, open_steps
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow, CanvasSlotRow
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow

_PAGE = 200


class WaitingResult(NamedTuple):
    """The JSON of a result that waits for the other items of its list, or for a handler."""

    canvas: Canvas
    path: Path
    body: bytes


class OpenCanvases(Repository):
    """Canvases that wait for a step, or have failed at one."""

    @reading
    def page(self, after: str = "") -> list[Canvas]:
        """Return some of them in the order of their IDs, beginning after this one."""
        rows = select(
            self.database,
            [CanvasRow.canvas, CanvasRow.id],
            CanvasRow.id > after,
            order=[CanvasRow.id],
            limit=_PAGE,
        )
        return [canvas for canvas, _ in rows]

    @reading
    def find(self, ids: Sequence[str]) -> list[Canvas]:
        """Return the canvases that these calls represent."""
        fields = [CanvasRow.canvas, CanvasRow.id]
        parts = (select(self.database, fields, CanvasRow.id.in_(chunk)) for chunk in chunks(ids))
        return [canvas for rows in parts for canvas, _ in rows]

    @reading
    def mentioning(self, value: str) -> list[CallId]:
        """Return the canvases whose arguments may contain a value, and perhaps some others."""
        # JSON escapes other characters, and `canonical` ends a long value with `#` and a digest.
        words = re.findall("[A-Za-z0-9]+", spellings(value)[0].partition("#")[0])
        where = [CanvasRow.canvas.cast("text").contains(word) for word in words]
        return [id_ for (id_,) in select(self.database, [CanvasRow.id], *where)]

    @reading
    def is_closed(self, id_: str) -> bool:
        """Return whether only the handlers of a canvas can still start."""
        rows = select(self.database, [CanvasRow.closed], CanvasRow.id == id_)
        return any("" in closed for (closed,) in rows)

    @reading
    def steps(self, canvases: Sequence[Canvas]) -> dict[CallId, list[OpenStep]]:
        """Return the steps without a result, by their canvas."""
        ids = [canvas.id for canvas in canvases]
        patterns = self._patterns(ids)
        arrived = self._arrived(ids)
        failed = self._failed(ids)
        progresses = [
            Progress(canvas, patterns[canvas.id], arrived[canvas.id], failed[canvas.id])
            for canvas in canvases
        ]
        statuses = self._statuses(
            [id_ for progress in progresses for id_ in progress.deciding_calls()]
        )
        return {progress.canvas.id: list(open_steps(progress, statuses)) for progress in progresses}

    @reading
    def results(self, canvases: Sequence[Canvas], limit: int) -> list[WaitingResult]:
        """Return up to `limit` of the results that wait in the canvases of one page."""
        by_id = {canvas.id: canvas for canvas in canvases}
        row = CanvasSlotRow
        fields = (row.canvas, row.path, row.position, row.body)
        rows = select(self.database, fields, row.canvas.in_(list(by_id)), limit=limit)
        results = []
        for id_, text, position, stored in rows:
            path = read_path(text) or ()
            is_held = isinstance(at(by_id[id_].program, path), Guard)
            outcome = held_outcome(stored) if is_held else Value(stored)
            if isinstance(outcome, Value) and outcome.body and outcome.content_type == JSON:
                results.append(WaitingResult(by_id[id_], (*path, position), outcome.body))
        return results

    def _patterns(self, ids: Sequence[str]) -> defaultdict[str, dict[Path, tuple[int, int]]]:
        row = CanvasNodeRow
        fields = (row.canvas, row.path, row.total, row.arrived)
        patterns = defaultdict[str, dict[Path, tuple[int, int]]](dict)
        for chunk in chunks(ids):
            for canvas, path, total, arrived in select(
                self.database, fields, row.canvas.in_(chunk)
            ):
                patterns[canvas][read_path(path) or ()] = (total, arrived)
        return patterns

    def _arrived(self, ids: Sequence[str]) -> defaultdict[str, set[Path]]:
        row = CanvasSlotRow
        fields = (row.canvas, row.path, row.position)
        branches = defaultdict[str, set[Path]](set)
        for chunk in chunks(ids):
            for canvas, path, position in select(self.database, fields, row.canvas.in_(chunk)):
                branches[canvas].add((*(read_path(path) or ()), position))
        return branches

    def _failed(self, ids: Sequence[str]) -> defaultdict[str, set[Path]]:
        row = CanvasFailureRow
        failures = defaultdict[str, set[Path]](set)
        for chunk in chunks(ids):
            for canvas, path in select(
                self.database, (row.canvas, row.path), row.canvas.in_(chunk)
            ):
                failures[canvas].add(read_path(path) or ())
        return failures

    def _statuses(self, ids: Sequence[str]) -> dict[CallId, CallStatus]:
        fields = (CallRow.id, CallRow.status)
        parts = (select(self.database, fields, CallRow.id.in_(chunk)) for chunk in chunks(ids))
        return {id_: status for rows in parts for id_, status in rows}
