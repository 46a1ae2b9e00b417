"""A join is skipped if a call in one of its branches has chosen to leave a required argument out."""

from pathlib import Path

import pytest

from flowctl import LocalFlow

RECIPE = """network: shop
processors:
  p:
    source:
      code: |
        from flowctl import Route
        def same(value): return value
        def returns(name): return Route(name, plugs=[name])
        def yields(name): yield Route(name, plugs=[name])
        def bill(order, price, note=None): return price
    sockets: {fork: same, choose: FUNCTION, bill: bill}
plugs:
- p.fork -> p.choose
- {from: p.fork, to: p.bill, argument: order}
- {name: price, from: p.choose, to: p.bill, argument: price}
- {name: note, from: p.choose, to: p.bill, argument: note}
"""


@pytest.mark.parametrize("function", ["returns", "yields"])
@pytest.mark.parametrize(("chosen", "bills"), [("price", ["price"]), ("note", [])])
def test_the_join_runs_only_with_its_required_arguments(
    tmp_path: Path, function: str, chosen: str, bills: list[str]
) -> None:
    (recipe := tmp_path / "shop.yaml").write_text(RECIPE.replace("FUNCTION", function))

    with LocalFlow() as flow:
        flow.load(recipe)
        flow.send("p.fork", chosen)

        assert flow.failures() == []
        assert flow.results("p.bill") == bills
