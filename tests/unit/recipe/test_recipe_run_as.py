"""`run_as` of a recipe applies to processors with code that declare none."""

import pytest
from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

TEXT = """
version: 1
network: shop
run_as: shop
processors:
  gate: {type: gate, sockets: {in: {}}}
  price: {source: {code: "def f(x): return x"}, sockets: {f: f}}
  till: {source: {code: "def f(x): return x"}, sockets: {f: f}, run_as: _till-2}
"""


def test_the_user_of_each_processor() -> None:
    spec = parse(TEXT)
    found = {processor.name: processor.run_as for processor in spec.processors}
    assert found == {"gate": "", "price": "shop", "till": "_till-2"}
    assert parse(dump(spec)) == spec
    without = TEXT.replace("run_as: shop\n", "").replace(", run_as: _till-2", "")
    assert "run_as" not in dump(parse(without))


def test_another_user_needs_new_executors() -> None:
    spec = parse(TEXT)
    price = next(processor for processor in spec.processors if processor.name == "price")
    others = tuple(processor for processor in spec.processors if processor is not price)
    changed = structs.replace(price, run_as="ana")
    (change,) = diff(spec, structs.replace(spec, processors=(*others, changed))).changes
    assert change.fields == ("run_as",)
    assert change.restarts


def test_invalid_user_name() -> None:
    with pytest.raises(RecipeError) as raised:
        parse(TEXT.replace("run_as: shop", "run_as: a b"))
    assert "the name of a user" in str(raised.value.problems[0])
