"""Collects the results of a pattern, and makes one value of them; a large list becomes a reference.

Results wait in `canvas_slot`, unless all results of a list arrive in one commit. The runs of a task
have their lists at the same position, so each statement serves all canvases at one position.

The commit of the last result completes the list. A directory or a bucket cannot take part in that
transaction, so these values are stored in the database, where the results have waited anyway.

To keep that transaction short, each result has an equal share of `MOST_COPIED` bytes. A larger one
is stored by the commit in which it arrives, and the list has only its reference.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import structs

from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.pointers import Path, path_text
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.model.ids import CallId
from flowctl.planning.canvas_transaction import Arrival, CanvasPosition
from flowctl.portable.formats.references import KEY, json_reference, new_value_id
from flowctl.state.calls.canvas_rows import LockedCanvas, slot_id
from flowctl.state.calls.part_counts import PartCounter
from flowctl.state.db.bulk_sql import upsert
from flowctl.state.db.canvas_tables import CanvasNodeRow, CanvasSlotRow
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import among, delete, select, update
from flowctl.state.records.stored_values import StoredValues

LARGE_LIST = MAX_SENT // 2
"""Bytes above which a list is stored; its message also needs room for bound arguments."""
MOST_COPIED = 64 << 20
_LEAST_SHARE = 1024
"""Bytes up to which a result always stays in its list: a reference takes about 100."""
_Arrivals = dict[CallId, list[Arrival]]
"""Results for the lists at one position, by their canvases."""


class CanvasLists:
    """The lists of canvases that this transaction has locked."""

    def __init__(
        self, database: Database, locked: Mapping[CallId, LockedCanvas], parts: PartCounter
    ) -> None:
        self._database = database
        self._locked = locked
        self._parts = parts

    def add(self, arrivals: Mapping[CanvasPosition, list[Arrival]]) -> dict[CanvasPosition, Value]:
        """Add results, and return the lists that these complete."""
        by_path = defaultdict[Path, _Arrivals](dict)
        for (canvas, path), values in arrivals.items():
            by_path[path][canvas] = values
        return {
            (canvas, path): _list_value(self._database, self._locked[canvas].tree, bodies)
            for path, at_path in by_path.items()
            for canvas, bodies in self._add_at(path, at_path).items()
        }

    def _add_at(self, path: Path, arrivals: _Arrivals) -> dict[CallId, list[bytes]]:
        """Add results at one position; return all results of the lists that are full now."""
        fields = (CanvasNodeRow.canvas, CanvasNodeRow.arrived, CanvasNodeRow.total)
        nodes = select(self._database, fields, *self._is_at(CanvasNodeRow, arrivals, path))
        whole: _Arrivals = {}
        partial: _Arrivals = {}
        for canvas, arrived, total in nodes:
            if arrived < total:
                values = self._fit(canvas, arrivals[canvas], total)
                (whole if not arrived and len(values) == total else partial)[canvas] = values

        stored = self._store(path, partial)
        self._count(path, whole | stored)

        completed = [
            canvas
            for canvas, arrived, total in nodes
            if canvas in stored and arrived + len(stored[canvas]) == total
        ]

        bodies = {canvas: [value.body for value in values] for canvas, values in whole.items()}
        return bodies | self._take(path, completed) if completed else bodies

    def _fit(self, canvas: CallId, values: Sequence[Arrival], total: int) -> list[Arrival]:
        """Return the first result of each branch, in order; one above its share is a reference."""
        tree = self._locked[canvas].tree
        share = max(_LEAST_SHARE, MOST_COPIED // total)
        by_index = {value.index: value for value in reversed(values)}
        return [
            structs.replace(value, body=_stored(self._database, tree, value.body))
            if len(value.body) > share
            else value
            for _, value in sorted(by_index.items())
        ]

    def _store(self, path: Path, arrivals: _Arrivals) -> _Arrivals:
        """Store results, and return those whose branches had none."""
        slots = {
            slot_id(canvas, path, value.index): (canvas, value)
            for canvas, values in arrivals.items()
            for value in values
        }
        text = path_text(path)
        rows = [(id_, canvas, text, new.index, new.body) for id_, (canvas, new) in slots.items()]
        columns = ("id", "canvas", "path", "position", "body")
        stored: _Arrivals = {}
        for id_ in upsert(self._database, "canvas_slot", columns, rows, "ON CONFLICT DO NOTHING"):
            canvas, value = slots[id_]
            stored.setdefault(canvas, []).append(value)
        return stored

    def _count(self, path: Path, arrivals: _Arrivals) -> None:
        by_number = defaultdict[int, list[CallId]](list)
        for canvas, values in arrivals.items():
            by_number[len(values)].append(canvas)
            tree = self._locked[canvas].tree
            for value in values:
                self._parts.end(tree, (*path, value.index), has_failed=value.is_failure)
        for number, canvases in by_number.items():
            where = self._is_at(CanvasNodeRow, canvases, path)
            update(self._database, CanvasNodeRow, where, arrived=CanvasNodeRow.arrived + number)

    def _take(self, path: Path, canvases: Sequence[CallId]) -> dict[CallId, list[bytes]]:
        """Delete and return the stored results of lists."""
        where = self._is_at(CanvasSlotRow, canvases, path)
        fields = (CanvasSlotRow.position, CanvasSlotRow.canvas, CanvasSlotRow.body)
        bodies: dict[CallId, list[bytes]] = {canvas: [] for canvas in canvases}
        for _, canvas, body in sorted(select(self._database, fields, *where)):
            bodies[canvas].append(body)
        delete(self._database, CanvasSlotRow, *where)
        return bodies

    def _is_at(self, table: Any, canvases: Iterable[CallId], path: Path) -> list[Any]:
        return [among(self._database, table.canvas, canvases), table.path == path_text(path)]


def _list_value(database: Database, canvas: Canvas, bodies: Sequence[bytes]) -> Value:
    """Return the list of these results; an empty body is one that was omitted."""
    items = [body for body in bodies if body]
    body = b"[" + b",".join(items) + b"]"
    if len(body) > LARGE_LIST:
        body = _stored(database, canvas, body, len(items))
    return Value(body)


def _stored(database: Database, canvas: Canvas, body: bytes, length: int | None = None) -> bytes:
    """Store JSON, and return its reference."""
    reference = json_reference(new_value_id(canvas.id), body, length)
    StoredValues(database).add(reference[KEY], body, canvas.network)
    return encode(reference).encode()
