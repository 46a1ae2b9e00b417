"""Reads the canvases that have not ended, and the steps that they still need."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from flowctl.model.calls.canvas import Canvas, Path, read_path
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.calls.open_steps import OpenStep, Progress, open_steps
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.canvas_tables import CanvasFailureRow, CanvasNodeRow, CanvasRow, CanvasSlotRow
from flowctl.state.db.database import Repository, reading
from flowctl.state.db.rows import select
from flowctl.state.db.traffic_tables import CallRow

_PAGE = 200


class OpenCanvases(Repository):
    """Canvases that wait for a step, or have failed at one."""

    @reading
    def page(self, after: str = "") -> list[Canvas]:
        """Return some of them in the order of their IDs, beginning after this one."""
        rows = select(
            self.database, [CanvasRow.canvas, CanvasRow.id], CanvasRow.id > after,
            order=[CanvasRow.id], limit=_PAGE,
        )  # fmt: skip
        return [canvas for canvas, _ in rows]

    @reading
    def find(self, ids: Sequence[str]) -> list[Canvas]:
        """Return the canvases that these calls represent."""
        fields = [CanvasRow.canvas, CanvasRow.id]
        found = (select(self.database, fields, CanvasRow.id.in_(some)) for some in chunks(ids))
        return [canvas for rows in found for canvas, _ in rows]

    @reading
    def steps(self, canvases: Sequence[Canvas]) -> dict[CallId, list[OpenStep]]:
        """Return the steps without a result, by their canvas."""
        ids = [canvas.id for canvas in canvases]
        patterns = self._patterns(ids)
        arrived = self._arrived(ids)
        failed = self._failed(ids)
        found = [
            Progress(own, patterns[own.id], arrived[own.id], failed[own.id]) for own in canvases
        ]
        statuses = self._statuses([id_ for own in found for id_ in own.deciding_calls()])
        return {own.canvas.id: list(open_steps(own, statuses)) for own in found}

    def _patterns(self, ids: Sequence[str]) -> defaultdict[str, dict[Path, tuple[int, int]]]:
        row = CanvasNodeRow
        fields = (row.canvas, row.path, row.total, row.arrived)
        found = defaultdict[str, dict[Path, tuple[int, int]]](dict)
        for some in chunks(ids):
            for canvas, path, total, arrived in select(self.database, fields, row.canvas.in_(some)):
                found[canvas][read_path(path) or ()] = (total, arrived)
        return found

    def _arrived(self, ids: Sequence[str]) -> defaultdict[str, set[Path]]:
        row = CanvasSlotRow
        fields = (row.canvas, row.path, row.position)
        found = defaultdict[str, set[Path]](set)
        for some in chunks(ids):
            for canvas, path, position in select(self.database, fields, row.canvas.in_(some)):
                found[canvas].add((*(read_path(path) or ()), position))
        return found

    def _failed(self, ids: Sequence[str]) -> defaultdict[str, set[Path]]:
        row = CanvasFailureRow
        found = defaultdict[str, set[Path]](set)
        for some in chunks(ids):
            for canvas, path in select(self.database, (row.canvas, row.path), row.canvas.in_(some)):
                found[canvas].add(read_path(path) or ())
        return found

    def _statuses(self, ids: Sequence[str]) -> dict[CallId, CallStatus]:
        fields = (CallRow.id, CallRow.status)
        found = (select(self.database, fields, CallRow.id.in_(some)) for some in chunks(ids))
        return {id_: status for rows in found for id_, status in rows}
