"""Tables of running canvases."""

from peewee import BigIntegerField, BooleanField, CompositeKey, TextField

from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.messages import Failure
from flowctl.state.db.fields import BytesColumn, JsonColumn, TimeColumn
from flowctl.state.db.tables import Table


class CanvasRow(Table):
    """Canvases: the tree, its `outer`, and the other fields of `LockedCanvas`."""

    id = TextField(primary_key=True)
    failed = BooleanField()
    canvas = JsonColumn(Canvas)
    outer_step = TextField()
    closed = JsonColumn(dict[str, str])


class CanvasNodeRow(Table):
    """Started patterns, and how many values of their lists have arrived.

    A guard has no list; its `arrived` is 1 once its handler has started. `due_at` is a deadline
    that has not passed.
    """

    canvas = TextField()
    path = TextField()
    total = BigIntegerField()
    arrived = BigIntegerField()
    due_at = TimeColumn(null=True)

    class Meta:
        primary_key = CompositeKey("canvas", "path")


class CanvasSlotRow(Table):
    """Values of lists, and the outcomes that guards hold."""

    id = TextField(primary_key=True)
    canvas = TextField()
    path = TextField()
    position = BigIntegerField()
    body = BytesColumn()


class CanvasFailureRow(Table):
    """Positions whose steps have failed, or were dropped."""

    canvas = TextField()
    path = TextField()
    call_id = TextField()
    failure = JsonColumn(Failure)

    class Meta:
        primary_key = CompositeKey("canvas", "path")
