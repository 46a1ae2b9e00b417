"""Plugs between networks in recipes."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import PlugKind
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.kept_comments import with_comments
from flowctl.recipe.load.parse import parse

RECIPE = """\
version: 1
network: shop

processors:
  till:
    source:
      code: 'def pay(order): return order'
    sockets:
      pay: pay
      refund: pay

plugs:
"""


def problems(plug: str) -> list[str]:
    with pytest.raises(RecipeError) as caught:
        parse(f"{RECIPE}- {plug}\n")
    return [f"{problem.path}: {problem.message}" for problem in caught.value.problems]


def test_an_end_can_be_in_another_network() -> None:
    text = (
        f"{RECIPE}- billing/price.total -> till.refund\n"
        "- {from: till.pay, to: billing/price.total, argument: order}\n"
        "- till.pay !> billing/log.add\n"
    )
    found = parse(text)
    assert dump(found) == text
    assert [(plug.source, plug.target, plug.kind) for plug in found.plugs] == [
        ("billing/price.total", "till.refund", PlugKind.RESULT),
        ("till.pay", "billing/price.total", PlugKind.RESULT),
        ("till.pay", "billing/log.add", PlugKind.ERROR),
    ]


def test_the_own_network_is_left_out() -> None:
    found = parse(f"{RECIPE}- shop/till.pay -> shop/till.refund\n")
    assert [(plug.source, plug.target) for plug in found.plugs] == [("till.pay", "till.refund")]


def test_a_plug_that_names_its_own_network_keeps_its_comment() -> None:
    text = f"{RECIPE}- shop/till.pay -> shop/till.refund  # why\n"
    assert "- till.pay -> till.refund  # why\n" in dump(with_comments(parse(text), text))


def test_invalid_plugs_between_networks() -> None:
    assert problems("a/b.c -> d/e.f") == ["plugs[0]: both ends are in other networks"]
    assert problems("till.gone -> billing/price.total") == [
        'plugs[0].from: there is no socket "till.gone"'
    ]
    limited = "{from: till.pay, to: billing/price.total, queue: {max_length: 5}}"
    assert problems(limited) == [
        "plugs[0].queue: the messages go to the queue of billing/price.total"
    ]
    gathered = "{from: billing/price.total, to: till.pay, gather: till.refund}"
    assert "plugs[0].gather: values of another network cannot be gathered" in problems(gathered)
    assert problems("till.pay -> 1x/price.total") == [
        'plugs[0]: "1x" cannot be the name of a network'
    ]
