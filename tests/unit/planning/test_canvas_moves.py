"""What happens next on a canvas: moves, place by place."""

import json
from collections.abc import Iterable

import pytest

from flowctl.model.calls.canvas import BOUND, Node, Step
from flowctl.model.calls.pointers import Path, path_text
from flowctl.model.calls.values import Value
from flowctl.planning.canvas import (
    Arrive,
    Break,
    End,
    Move,
    Open,
    Send,
    at,
    complete_child,
    complete_list,
    describe_path,
    enter,
    fail_child,
)
from tests.support.canvases import BAD, funnel, parallel, pipeline, segment, step

ONE = Value(b"1")


def summarize(moves: Iterable[Move]) -> list[str]:
    """Moves in short, such as `send 0.1`."""
    return [f"{type(move).__name__.lower()} {path_text(move.path)}".strip() for move in moves]


@pytest.mark.parametrize(
    ("tree", "moves"),
    [
        (pipeline(), ["open", "end"]),
        (parallel(), ["open", "end"]),
        (pipeline(step(), step()), ["open", "send 0"]),
        (parallel(step(), step()), ["open", "send 0", "send 1"]),
        (parallel(parallel(), step()), ["open", "open 0", "close 0", "arrive", "send 1"]),
        (funnel(final=step()), ["open", "send 0"]),
        (pipeline(parallel(), parallel(step())), ["open", "open 0", "close 0", "open 1", "send 1.0"]),
        (pipeline(pipeline(pipeline())), ["open", "open 0", "open 0.0", "close 0.0", "close 0", "end"]),
    ],
)  # fmt: skip
def test_initial_steps_of_a_canvas(tree: Node, moves: list[str]) -> None:
    assert summarize(enter(tree, (), ONE)) == moves


@pytest.mark.parametrize(
    ("tree", "path", "moves"),
    [
        (pipeline(step(), step()), (0,), ["send 1"]),
        (pipeline(step(), step()), (1,), ["end"]),
        (parallel(step(), step()), (1,), ["arrive"]),
        (funnel(step(), final=step()), (0,), ["arrive"]),
        (funnel(step(), final=step()), (1,), ["end"]),
        (parallel(pipeline(step())), (0, 0), ["close 0", "arrive"]),
        (pipeline(parallel(step()), step()), (0, 0), ["arrive 0"]),
        (segment(step(), 2), (7,), ["arrive"]),
    ],
)
def test_result_is_routed_to_the_next_step(tree: Node, path: Path, moves: list[str]) -> None:
    assert summarize(complete_child(tree, path, ONE)) == moves


def test_a_thousand_empty_patterns_in_a_row_need_no_deep_stack() -> None:
    moves = list(enter(pipeline(*[parallel()] * 3000), (), ONE))
    assert moves[-1] == End((), Value(b"[]"))


def test_complete_list_is_forwarded() -> None:
    (final,) = complete_list(funnel(step(), step(), final=step("c.list")), (), Value(b'[1,"x"]'))
    assert isinstance(final, Send)
    assert (final.path, final.value.body) == ((2,), b'[1,"x"]')
    assert summarize(complete_list(pipeline(parallel(step()), step()), (0,), Value(b"[1]"))) == [
        "close 0",
        "send 1",
    ]


def test_list_is_split_preserving_its_text() -> None:
    """Numbers that Python would write in another way stay as they are."""
    moves = list(
        enter(segment(step(), 2), (), Value(b'[1.0,1e2, {"a":1} ,12345678901234567890123]'))
    )
    assert [move.value.body for move in moves if isinstance(move, Send)] == [
        b"[1.0,1e2]",
        b'[{"a":1},12345678901234567890123]',
    ]
    assert isinstance(moves[0], Open)
    assert moves[0].total == 2


@pytest.mark.parametrize("body", [b"5", b'{"a":1}', b"null", b"nonsense"])
def test_only_a_list_can_be_split(body: bytes) -> None:
    (move,) = enter(segment(step(), 2), (), Value(body))
    assert isinstance(move, Break)
    assert move.failure.type == "segment"


def test_bound_values_are_sent_with_the_input() -> None:
    (_, move) = enter(pipeline(Step(socket="a.x", named='{"k":[1]}')), (), ONE)
    assert isinstance(move, Send)
    assert move.value == Value(b'{"input":1,"args":[],"named":{"k":[1]}}', BOUND)
    (_, move) = enter(pipeline(Step(socket="a.x", args="[5]")), (), Value(b"\0", "image/png"))
    assert isinstance(move, Send)
    assert json.loads(move.value.body)["input"] is None


def test_non_json_values_pass_through_pipelines_and_into_lists() -> None:
    picture = Value(b"\x89", "image/png")
    (move,) = complete_child(pipeline(step(), step()), (0,), picture)
    assert isinstance(move, Send)
    assert move.value == picture
    (move,) = complete_child(parallel(step()), (0,), picture)
    assert isinstance(move, Arrive)
    assert move.value.body == b'{"$flowctl":"","type":"bytes","size":1,"data":"iQ=="}'
    (move,) = complete_child(parallel(step()), (0,), Value(b'say "hi"', "text/plain"))
    assert move == Arrive((), 0, Value(b'"say \\"hi\\""'))


@pytest.mark.parametrize(
    ("tree", "path", "keeper"),
    [
        (parallel(step(), keep=True), (0,), ()),
        (parallel(pipeline(step(), parallel(step())), keep=True), (0, 1, 0), ()),
        (parallel(parallel(step(), keep=True), keep=True), (0, 0), (0,)),
        (funnel(step(), final=step(), keep=True), (0,), ()),
        (funnel(step(), final=step(), keep=True), (1,), None),
        (pipeline(parallel(step(), keep=True), step()), (1,), None),
        (parallel(step()), (0,), None),
    ],
)
def test_patterns_that_treat_failures_as_values(
    tree: Node, path: Path, keeper: Path | None
) -> None:
    (move,) = fail_child(tree, path, BAD)
    if keeper is None:
        assert move == Break(path, BAD)
        return
    assert isinstance(move, Arrive)
    assert (move.path, move.index) == (keeper, path[len(keeper)])
    assert json.loads(move.value.body)["message"] == "bad row"


def test_position_is_described_in_words() -> None:
    tree = pipeline(step(), funnel(step(), segment(step("b.mark"), 3), final=step("c.list")))
    assert describe_path(tree, (1, 1, 4)) == "step 2, item 2, chunk 5 (b.mark)"
    assert describe_path(tree, (1, 2)) == "step 2, final step (c.list)"
    assert describe_path(tree, ()) == "composition"


def test_step_has_no_children() -> None:
    with pytest.raises(IndexError):
        at(pipeline(step()), (0, 0))
