"""A composition that begins at a step."""

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import Deadline, Parallel, Pipeline, Step
from flowctl.model.calls.values import ARGUMENTS, NULL, Value
from flowctl.planning.canvas import Send, enter
from flowctl.planning.resumed_canvas import from_step


def chain(*sockets: str) -> Pipeline:
    return Pipeline(steps=tuple(Step(socket=socket) for socket in sockets))


def first_calls(program) -> list[tuple]:
    sends = [move for move in enter(program, (), NULL) if isinstance(move, Send)]
    return [(send.path, send.step.socket, send.value.body) for send in sends]


def test_each_branch_begins_at_the_step_or_else_at_its_start() -> None:
    branches = chain("t.fetch", "t.clean"), Deadline(body=chain("t.fetch", "t.clean"), at=9.0)
    program = Pipeline(steps=(chain("t.wait"), Parallel(branches=(*branches, chain("t.other")))))

    cut = from_step(program, "t.clean", lambda path, _step: Value(b"%d" % path[1]))

    assert first_calls(cut) == [
        ((1, 0, 1), "t.clean", b"0"),
        ((1, 1, 0, 1), "t.clean", b"1"),
        ((1, 2, 0), "t.other", b"2"),
    ]


def test_the_arguments_of_the_present_code_replace_the_former_ones() -> None:
    program = Pipeline(steps=(Step(socket="t.fetch"), Step(socket="t.clean", named='{"rate":2}')))
    former = Value(b'{"rows":[1],"rate":1}', ARGUMENTS)

    cut = from_step(program, "t.clean", lambda _path, _step: former)

    assert first_calls(cut) == [((1,), "t.clean", b'{"rows":[1],"rate":2}')]


@pytest.mark.parametrize(("step", "message"), [("t.gone", "no such step"), ("t.b", "no stored")])
def test_a_step_that_cannot_begin_is_an_error(step, message) -> None:
    with pytest.raises(InvalidInput, match=message):
        from_step(chain("t.a", "t.b"), step, lambda _path, _step: None)
