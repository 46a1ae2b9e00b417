"""The key `max_rounds` of a socket."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """
version: 1
network: pages
processors:
  tasks: %s
"""
CODE = "source: {code: 'def page(number): pass'}"


def test_it_is_read_and_exported() -> None:
    network = parse(RECIPE % f"{{{CODE}, sockets: {{page: {{max_rounds: 50000}}}}}}")
    assert parse(dump(network)).processors[0].sockets[0].max_rounds == 50_000


@pytest.mark.parametrize(
    ("keys", "rounds", "problem"),
    [
        (CODE, 0, "1"),
        (CODE, 2**31, "1000000000"),
        ("source: {command: [cat]}", 5, "only a task of an App"),
        ("type: gate", 5, "only a task of an App"),
        ("type: approval", 5, '"max_rounds" does not apply'),
    ],
)
def test_it_is_refused_where_it_cannot_act(keys: str, rounds: int, problem: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE % f"{{{keys}, sockets: {{page: {{max_rounds: {rounds}}}}}}}")
    (found,) = caught.value.problems
    assert "max_rounds" in str(found)
    assert problem in str(found).replace(",", "")
