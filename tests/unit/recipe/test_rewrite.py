"""Changes to the text of a recipe: what differs is changed, comments and everything else stay."""

import difflib
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.model.networks.flow import (
    NetworkSpec,
    PlugSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.recipe.editing.rewrite import rewrite_recipe
from flowctl.recipe.load.new_names import renamed_network
from flowctl.recipe.load.parse import parse

RECIPE = """\
# The shop. Owner: ana
version: 1
network: shop

processors:
  # Prices change on Mondays.
  price:
    source:
      code: |
        # rates of 2026
        def total(order): return order
        # end
    cpus: 2  # as many as licences: "#2"
    sockets: {total: total}

  # The till prints receipts.
  till:
    description: "prints # receipts"   # for the customer
    source: {path: ., module: shop.till}
    env:
      # where it prints
      PRINTER: lp0
      COPIES: "2"
    sockets:
      receipt: receipt  # one page

plugs:
  - price.total -> till.receipt  # paid orders
  # failures are printed, too
  - price.total !> till.receipt
"""
FOLDER = "/srv/shop"


def spec(text: str = RECIPE) -> NetworkSpec:
    return parse(text, folder=FOLDER)


def with_processor(name: str, **fields: Any) -> Callable[[NetworkSpec], NetworkSpec]:
    def change(network: NetworkSpec) -> NetworkSpec:
        return replace(
            network,
            processors=tuple(
                replace(item, **fields) if item.name == name else item
                for item in network.processors
            ),
        )

    return change


def changed_lines(change: Callable[[NetworkSpec], NetworkSpec], text: str = RECIPE) -> list[str]:
    """Return the lines that a change removes and adds, once the text describes the changed network."""
    target = change(spec(text))
    found = rewrite_recipe(text, target, folder=FOLDER)
    assert found is not None
    assert spec(found) == target
    lines = difflib.ndiff(text.splitlines(), found.splitlines())
    return [line for line in lines if line[0] in "+-"]


def test_a_value_is_changed_and_its_comment_is_kept() -> None:
    assert changed_lines(with_processor("price", concurrency=5)) == [
        '-     cpus: 2  # as many as licences: "#2"',
        '+     cpus: 5  # as many as licences: "#2"',
    ]
    assert changed_lines(with_processor("till", description="prints")) == [
        '-     description: "prints # receipts"   # for the customer',
        "+     description: prints  # for the customer",
    ]


def test_settings_are_added_and_removed() -> None:
    assert changed_lines(with_processor("till", concurrency=3, description="")) == [
        '-     description: "prints # receipts"   # for the customer',
        "+     concurrency: 3",
    ]
    assert changed_lines(with_processor("till", env={"PRINTER": "lp1"})) == [
        "-       PRINTER: lp0", "+       PRINTER: lp1", '-       COPIES: "2"',
    ]  # fmt: skip


def test_code_is_replaced_as_a_block() -> None:
    code = "# rates of 2027\ndef total(order):\n    return None\n"
    source = Source(kind=SourceKind.CODE, code=code, module="price")
    lines = changed_lines(with_processor("price", source=source))
    assert sorted(lines) == [
        "+             return None",
        "+         # rates of 2027",
        "+         def total(order):",
        "-         # end",
        "-         # rates of 2026",
        "-         def total(order): return order",
    ]


def test_processors_and_plugs_are_added_where_they_belong() -> None:
    def change(network: NetworkSpec) -> NetworkSpec:
        mail = ProcessorSpec(
            name="mail",
            source=Source(kind=SourceKind.PATH, path=FOLDER, module="shop.mail"),
            sockets=(SocketSpec(name="send", task="send"),),
        )
        plug = PlugSpec(source="till.receipt", target="mail.send")
        return replace(
            network, processors=(mail, *network.processors), plugs=(*network.plugs, plug)
        )

    assert {*changed_lines(change)} == {
        "+       send: send",
        "+     sockets:",
        f"+     source: {{path: {FOLDER}, module: shop.mail}}",
        "+   - till.receipt -> mail.send",
        "+   mail:",
        "+ ",
    }


def test_a_processor_is_removed_with_its_comment_and_plugs() -> None:
    def change(network: NetworkSpec) -> NetworkSpec:
        return replace(network, processors=network.processors[:1], plugs=())

    removed = changed_lines(change)
    assert "-   # The till prints receipts." in removed
    assert "- plugs:" in removed
    assert not [line for line in removed if line[0] == "+" or "Mondays" in line]


def test_a_renamed_processor_keeps_the_others_as_they_are() -> None:
    lines = changed_lines(lambda network: renamed_network(network, "till", "desk"))
    assert "+   desk:" in lines
    assert "+   - price.total -> desk.receipt" in lines
    assert not [line for line in lines if "cpus" in line or "code" in line]


@pytest.mark.parametrize(
    "text",
    [
        RECIPE.replace("\n", "\r\n"),
        RECIPE.removesuffix("\n"),
        RECIPE.replace("plugs:\n  - ", "plugs:\n- ").replace("\n  - price.total !>", "\n- price.total !>"),
        "network: shop\nprocessors: {price: {source: {code: 'def total(x): return x'}, sockets: {total: total}}}",
    ],
    ids=["crlf", "no-newline", "flat-list", "in-brackets"],
)  # fmt: skip
def test_other_layouts(text: str) -> None:
    target = with_processor("price", concurrency=5)(spec(text))
    plug = PlugSpec(source="price.total", target="price.again")
    socket = SocketSpec(name="again", task="total")
    price = next(item for item in target.processors if item.name == "price")
    target = with_processor("price", sockets=(socket, *price.sockets))(target)
    target = replace(target, plugs=(*target.plugs, plug))
    found = rewrite_recipe(text, target, folder=FOLDER)
    assert found is not None
    assert spec(found).processors == target.processors
    assert set(spec(found).plugs) == set(target.plugs)
    assert found.count("\r\n") in (0, found.count("\n"))


def test_shared_values_are_not_changed_for_others() -> None:
    text = """\
network: shop
processors:
  one: &one
    source: {code: "def f(x): return x"}
    sockets: {f: f}
  two:
    <<: *one
"""
    assert (
        rewrite_recipe(text, with_processor("one", concurrency=2)(spec(text)), folder=FOLDER)
        is None
    )
    target = with_processor("two", concurrency=2)(spec(text))
    changed = rewrite_recipe(text, target, folder=FOLDER)
    assert changed is not None
    assert "&one" in changed
    assert spec(changed) == target
