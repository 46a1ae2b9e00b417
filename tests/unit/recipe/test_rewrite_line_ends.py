"""Recipes with mixed or rare line ends keep them when they are changed."""

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.recipe.editing.rewrite import rewrite_recipe
from flowctl.recipe.load.parse import parse

RECIPE = """\
network: shop
processors:
  price:
    description: "Prices"
    source: {code: "def total(order): return order"}
    concurrency: 2
    sockets: {total: total, again: total}
plugs:
  - price.total -> price.again"""


def change_recipe(text: str) -> str:
    """Return the recipe with another concurrency, and a plug more."""

    def target(spec: NetworkSpec) -> NetworkSpec:
        processors = tuple(replace(item, concurrency=5) for item in spec.processors)
        plug = PlugSpec(source="price.total", target="price.again", kind=PlugKind.ERROR)
        return replace(spec, processors=processors, plugs=(*spec.plugs, plug))

    found = rewrite_recipe(text, target(parse(text)), folder="/srv")
    assert found is not None
    return found


def test_lines_that_stay_keep_their_ends() -> None:
    text = RECIPE.replace("network: shop\n", "network: shop\r\n")
    after = change_recipe(text)
    assert after.startswith("network: shop\r\nprocessors:\n")
    assert after.count("\r\n") == 1
    assert not after.endswith("\n")
    dos = change_recipe(RECIPE.replace("\n", "\r\n") + "\r\n")
    assert dos.count("\n") == dos.count("\r\n") == RECIPE.count("\n") + 2


@pytest.mark.parametrize("end", ["\x85", "\u2028", "\u2029"])
def test_line_ends_of_copied_text_do_not_shift_the_lines(end: str) -> None:
    text = RECIPE.replace("Prices", f"Prices{end}  of today")
    after = change_recipe(text)
    assert after.startswith(text.partition("concurrency")[0])
    assert "concurrency: 5\n" in after
    assert parse(after).processors[0].concurrency == 5
