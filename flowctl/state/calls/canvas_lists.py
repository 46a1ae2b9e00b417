"""Makes one value of the results that a pattern has collected; a large list becomes a reference.

The commit of the last result completes the list. A directory or a bucket cannot take part in that
transaction, so these values are stored in the database, where the results have waited anyway.

To keep that transaction short, each result has an equal share of `MOST_COPIED` bytes. A larger one
is stored by the commit in which it arrives, and the list has only its reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.pointers import Path, path_text
from flowctl.model.calls.values import MAX_SENT, Value
from flowctl.portable.formats.references import KEY, json_reference, new_value_id
from flowctl.state.db.canvas_tables import CanvasNodeRow
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import select
from flowctl.state.records.stored_values import StoredValues

LARGE_LIST = MAX_SENT // 2
"""Bytes above which a list is stored; its message also needs room for bound arguments."""
MOST_COPIED = 64 << 20
_LEAST_SHARE = 1024
"""Bytes up to which a result always stays in its list: a reference takes about 100."""


def fit_results(
    database: Database, canvas: Canvas, path: Path, bodies: Sequence[bytes]
) -> Sequence[bytes]:
    """Return results that arrive for a list, with references for those above their share."""
    if max(map(len, bodies)) <= _LEAST_SHARE:
        return bodies
    where = [CanvasNodeRow.canvas == canvas.id, CanvasNodeRow.path == path_text(path)]
    totals = select(database, [CanvasNodeRow.total], *where)
    length = max((total for (total,) in totals), default=0)
    share = max(_LEAST_SHARE, MOST_COPIED // max(1, length))
    return [_stored(database, canvas, body) if len(body) > share else body for body in bodies]


def list_value(database: Database, canvas: Canvas, bodies: Sequence[bytes]) -> Value:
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
