"""The outcome of the body of a guard, which waits in `canvas_slot` while the handler runs."""

from collections import defaultdict
from collections.abc import Sequence

from msgspec import UNSET, structs

from flowctl.base import decoding
from flowctl.model.calls.canvas import BODY, FAILURE, Canvas, Guard
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.pointers import path_text
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.planning.canvas import Hold, at, pointer_of
from flowctl.planning.canvas_transaction import StepEnd
from flowctl.state.calls.canvas_rows import slot_id
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.canvas_tables import CanvasNodeRow, CanvasSlotRow
from flowctl.state.db.database import Database
from flowctl.state.db.fields import encode
from flowctl.state.db.rows import among, delete, select, update


def hold(database: Database, held: Sequence[tuple[CallId, Hold]]) -> None:
    """Store the outcomes of bodies, and note that their handlers have started."""
    rows = []
    by_path = defaultdict[str, list[CallId]](list)
    for canvas, move in held:
        path = path_text(move.path)
        rows.append((slot_id(canvas, move.path, BODY), canvas, path, BODY, _body(move.outcome)))
        by_path[path].append(canvas)
    for path, canvases in by_path.items():
        is_guard = [among(database, CanvasNodeRow.canvas, canvases), CanvasNodeRow.path == path]
        update(database, CanvasNodeRow, is_guard, arrived=1)
    insert_new(database, "canvas_slot", ("id", "canvas", "path", "position", "body"), rows)


def after_handler(database: Database, canvas: Canvas, step: StepEnd) -> StepEnd | None:
    """Return the end of the guard whose handler has finished; None if that has ended without it.

    A failure that a guard passes on is its own: the failed step was caught, and has no dead letter.
    """
    path = step.pointer.path[:-1]
    is_held = CanvasSlotRow.id == slot_id(canvas.id, path, BODY)
    rows = select(database, [CanvasSlotRow.body], is_held)
    guard = at(canvas.program, path)
    if not (rows and isinstance(guard, Guard)):
        return None
    delete(database, CanvasSlotRow, is_held)
    outcome = held_outcome(rows[0][0]) if guard.always or step.reraises else step.outcome
    return structs.replace(step, pointer=pointer_of(canvas, path), outcome=outcome)


def _body(outcome: Value | Failure) -> bytes:
    """Return a line with the content type, then the value, in which references stay readable."""
    if isinstance(outcome, Failure):
        outcome = Value(encode(structs.replace(outcome, step=UNSET)).encode(), FAILURE)
    return b"%b\n%b" % (outcome.content_type.encode(), outcome.body)


def held_outcome(stored: bytes) -> Value | Failure:
    """Return the outcome in the slot of a guard."""
    first_line, _, body = stored.partition(b"\n")
    content_type = first_line.decode()
    return decoding.decode(body, Failure) if content_type == FAILURE else Value(body, content_type)
