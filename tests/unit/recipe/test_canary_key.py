"""The key `canary` of processors."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.limits import Canary
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """network: shop
processors:
  price:
    source: {code: "def total(x): return x"}
    sockets: {total: total}
    canary: """


@pytest.mark.parametrize(
    ("text", "canary"),
    [("10%", Canary(share=10)), ("{share: 0.5%, within: 2h}", Canary(share=0.5, within=7200))],
)
def test_a_canary_is_exported_as_it_was_written(text: str, canary: Canary) -> None:
    spec = parse(RECIPE + text)
    assert spec.processors[0].canary == canary
    assert f"canary: {text}\n" in dump(spec)


@pytest.mark.parametrize("text", ["0", "0%", "{share: 0, within: 15m}", "0\n    track: errors"])
def test_a_share_of_zero_means_no_canary(text: str) -> None:
    other_keys = text.partition("\n")[2]
    assert parse(RECIPE + text) == parse(RECIPE.removesuffix("    canary: ") + other_keys)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        *((share, "a percentage") for share in ("10", "0.1", "0.05%", "100%", "true")),
        ("{within: 1h}", "share"),
        ("10%\n    track: errors", "compares recorded calls"),
    ],
)
def test_an_impossible_canary_is_refused(text: str, words: str) -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE + text)
    (problem,) = caught.value.problems
    assert words in problem.message
