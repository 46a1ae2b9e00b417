"""Copies of processors: their names, plugs and canvases."""

from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.changes.copies import free_names, inner_plugs, with_copies
from flowctl.recipe.load.parse import parse

SHOP = """
version: 1
network: shop
processors:
  parse: {source: {code: "def rows(text): return [text]"}, sockets: {rows: rows}}
  price: {source: {code: "def total(order): return order"}, sockets: {total: total}}
  mail: {source: {code: "def send(order): return order"}, sockets: {send: send}}
plugs:
  - parse.rows -> price.total
  - {from: price.total, to: mail.send, name: receipts}
"""


def shop() -> NetworkSpec:
    return parse(SHOP, source="test")


def test_only_plugs_between_the_copies_are_copied() -> None:
    names = {"parse": "parse-2", "price": "price-2"}
    made = with_copies(shop(), shop(), names)
    assert {item.name for item in made.processors} == {"parse", "price", "mail", *names.values()}
    new = {plug_name(plug) for plug in made.plugs} - {plug_name(plug) for plug in shop().plugs}
    assert new == {"parse-2.rows-price-2.total"}


def test_a_given_name_of_a_plug_that_is_in_use_is_extended() -> None:
    names = {"price": "price-2", "mail": "mail-2"}
    assert [plug.name for plug in inner_plugs(shop(), shop(), names).values()] == [
        "receipts-price-2"
    ]
    empty = NetworkSpec(name="other")
    assert [plug.name for plug in inner_plugs(empty, shop(), names).values()] == ["receipts"]


def test_names_that_exchange_are_not_mixed_up() -> None:
    names = free_names(["price", "price-2"], ["price"])
    assert not names.keys() & set(names.values())
