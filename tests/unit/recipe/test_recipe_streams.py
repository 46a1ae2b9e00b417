"""`stream` in recipes, and what it cannot be combined with."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """
network: shop
processors:
  a:
    source: {code: "def read(path): yield path\\ndef save(row): pass"}
    sockets: {read: {stream: true}, save: save}
  b:
    source: {code: "def check(row): return row"}
    sockets: {check: check}
plugs:
  - {from: a.read, to: b.check, queue: {max_length: 5}}
  - {from: b.check, to: a.save}
"""


def test_stream_is_exported() -> None:
    spec = parse(RECIPE)
    assert parse(dump(spec)) == spec


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("stream: true", "stream: true, batch: {size: 2}", "a batch has one result for each value"),
        ("  a:\n", "  a:\n    type: gate\n", "the type gate cannot stream"),
        ("to: b.check", "to: a.save", "would block the processor that empties this queue"),
        ("to: a.save", "to: a.save, queue: {max_length: 5}", "would block the processor"),
    ],
)
def test_impossible_streams_are_refused(old: str, new: str, message: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE.replace(old, new))
    assert any(message in str(problem) for problem in caught.value.problems)
