"""Defaults that depend on others."""

import pytest

from flowctl.model.networks.limits import Scale
from flowctl.recipe.load.build import build, default_concurrency, default_module, default_task
from flowctl.recipe.syntax.diagnostics import Notes


@pytest.mark.parametrize(
    ("scale", "pinned", "concurrency"),
    [
        (None, 0, 1),
        (None, 3, 3),
        (Scale(min=2, max=4), 0, 2),
        (Scale(min=0, max=4), 9, 4),
        (Scale(min=0, max=1), 0, 1),
    ],
)
def test_concurrency_follows_scale_and_placements(
    scale: Scale | None, pinned: int, concurrency: int
) -> None:
    assert default_concurrency(scale, pinned) == concurrency


def test_modules_and_tasks_default_to_the_name_of_their_parent() -> None:
    assert default_module("my-code") == "my_code"
    assert default_task("my-task") == "my_task"


def test_plugs_keep_their_index_when_others_are_invalid() -> None:
    plugs = (None, {"from": "a.x"}, {"from": "a.x", "to": "b.y"})
    built = build({"network": "n", "plugs": plugs}, "", Notes())
    assert built.plug_paths == ("plugs[2]",)


def test_payload_without_a_time_is_reported() -> None:
    notes = Notes()
    source = {"command": ("cat",)}
    sockets = {"x": {"payload": "1", "catchup": "all"}}
    build({"network": "n", "processors": {"a": {"source": source, "sockets": sockets}}}, "", notes)
    assert [p.path for p in notes.problems] == [
        "processors.a.sockets.x.payload",
        "processors.a.sockets.x.catchup",
    ]
