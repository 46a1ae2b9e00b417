"""Names that nothing has are refused with the nearest one, instead of answered with nothing."""

import pytest

from tests.support.command import Command

RECIPE = """\
version: 1
network: shop
processors:
  parse:
    source: {code: "def rows(text): return text.split()"}
    sockets: {rows: rows}
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        ["ls", "processors"], ["ls", "calls"], ["errors"], ["events"], ["logs"], ["top"],
        ["get", "plugs"],
    ],
    ids=" ".join,
)  # fmt: skip
def test_unknown_network_is_rejected(shop: Command, line: list[str]) -> None:
    result = shop(*line, "-n", "shpo")
    assert result.code == 4
    assert 'network "shpo" not found (did you mean "shop"?)' in result.err


@pytest.mark.slow
def test_logs_and_errors_reject_an_unknown_name(shop: Command) -> None:
    for line in (["logs", "pasre"], ["errors", "pasre"]):
        result = shop(*line)
        assert (result.code, '"pasre" not found (did you mean "parse"?)' in result.err) == (4, True)
    assert "no matching lines" in shop.ok("logs", "parse.rows").err


@pytest.mark.slow
def test_graph_format_may_precede_the_command(shop: Command) -> None:
    assert shop.ok("-o", "svg", "graph", "shop").out == shop.ok("graph", "shop", "-o", "svg").out
