"""The unset fields of a model after a user has edited the input of a call."""

import json
from typing import Any

import pydantic
import pytest

from flowctl.model.calls.inputs import ARGUMENTS, keep
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import Value
from flowctl.output.render.calls.call_tables import body_text
from flowctl.portable.converters.conversion import converter
from flowctl.portable.formats.unset_marks import UNSET, unmarked
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.repairs import replays
from flowctl.services.values.edited_inputs import with_marks
from tests.support.stores import apply, finished_commit, shop


class Line(pydantic.BaseModel):
    item: str
    count: int = 0
    note: str | None = None


LINES = converter(list[Line])
SENT = LINES.dump([Line(item="fig"), Line(item="nut", note=None)])
FIG, NUT = unmarked(SENT)


@pytest.mark.parametrize(
    ("edited", "fields_set"),
    [
        ([FIG | {"count": 2}, NUT], [{"item", "count"}, {"item", "note"}]),
        ([SENT[0] | {"count": 2}], [{"item", "count"}]),
        ([NUT, FIG], [{"item", "note"}, {"item"}]),
        ([NUT | {"count": 2}], [{"item", "count", "note"}]),
        ([{"item": "fig", "note": None}, NUT], [{"item"}, {"item", "note"}]),
        ([FIG, NUT, {"item": "new", "count": 0}], [{"item"}, {"item", "note"}, {"item", "count"}]),
    ],
)
def test_only_changed_fields_become_set(edited: list[Any], fields_set: list[set[str]]) -> None:
    body = with_marks(json.dumps(SENT).encode(), json.dumps(edited).encode())
    assert [line.model_fields_set for line in LINES.load(json.loads(body))] == fields_set
    assert unmarked(json.loads(body)) == unmarked(edited)


@pytest.mark.parametrize("edited", [b"[1,", b'{"a": 1, "a": 2}'])
def test_invalid_text_is_left_for_the_check_of_inputs(edited: bytes) -> None:
    assert with_marks(json.dumps(SENT).encode(), edited) == edited


def test_arguments_are_shown_without_marks() -> None:
    shown = body_text(Value(json.dumps({"lines": SENT}).encode(), ARGUMENTS), 400)
    assert "fig" in shown
    assert UNSET not in shown


def test_a_replay_sets_the_fields_that_a_copy_of_the_input_changes(control: Control) -> None:
    apply(control.store, shop())
    ended = finished_commit("a", network="shop", socket="store.save")
    ended.given = keep(Value(json.dumps(SENT).encode()))
    control.store.traffic.recorder.commit([ended])
    replays.replay(control, "a", Payload(body=json.dumps([SENT[0] | {"count": 2}]).encode()))
    (message,) = queues.peek(control, "shop.store.save")
    (line,) = LINES.load(json.loads(message.body))
    assert line.model_dump(exclude_unset=True) == {"item": "fig", "count": 2}
