"""The keys `at_most_once` and `hide_input` of a socket."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = "{version: 1, network: bank, processors: {tasks: {%s, sockets: {pay: {%s}}}}}"
CODE = "source: {code: 'def pay(card): pass'}"


def test_they_are_read_and_exported() -> None:
    network = parse(RECIPE % (CODE, "at_most_once: true, hide_input: true"))
    (socket,) = parse(dump(network)).processors[0].sockets
    assert socket.at_most_once
    assert socket.hide_input


@pytest.mark.parametrize(
    ("processor", "socket", "problem"),
    [
        (CODE, "at_most_once: true, batch: {size: 5}", "starts again in halves"),
        (CODE, "at_most_once: true, pure: true", "runs pure functions again"),
        ("type: gate", "at_most_once: true", "has no tasks"),
        ("type: gate", "hide_input: true", "has no tasks"),
        ("type: approval", "hide_input: true", '"hide_input" does not apply'),
    ],
)
def test_they_are_refused_where_they_cannot_hold(processor: str, socket: str, problem: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE % (processor, socket))
    (reported,) = caught.value.problems
    assert problem in str(reported)
