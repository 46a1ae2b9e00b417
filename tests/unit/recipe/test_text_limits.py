"""A short text cannot stand for a huge one, in any reader of YAML."""

from functools import partial

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.parse import parse
from flowctl.recipe.pyfi.convert import convert

LONG = "x" * 100_000


@pytest.mark.slow
@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (f"[&t {LONG}{', *t' * 101}]", "with its aliases"),
        (f"[&t [[{LONG}]], &u [{'*t, ' * 10}]{', *u' * 10}]", "with its aliases"),
        (f"[&t {{{'k' * 1000}: 1}}{', {<<: *t}' * 10_001}]", "with its aliases"),
        (f"{{? {LONG} : [{'1, ' * 100}]}}", "this key and those above it"),
    ],
    ids=["text", "nested", "merged key", "key above many values"],
)
def test_repeated_text_is_limited(value: str, reason: str) -> None:
    for read in (parse, partial(convert, source="old.yaml")):
        with pytest.raises(RecipeError) as caught:
            read(f"network: n\ndescription: {value}\n")
        assert reason in caught.value.problems[0].message


@pytest.mark.slow
def test_long_code_may_be_shared() -> None:
    others = "".join(f"  p{number}: *p\n" for number in range(20))
    text = f"network: n\nprocessors:\n  p: &p {{source: {{code: '#{LONG}'}}}}\n{others}"
    assert len(parse(text).processors) == 21
