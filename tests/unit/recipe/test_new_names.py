"""A network in which a processor has another name is valid and equal in everything else."""

from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.new_names import renamed_network, with_name
from flowctl.recipe.load.parse import parse

FLOW = """\
network: shop
processors:
  price:
    source: {code: "def total(x): return x"}
    sockets: {total: total, tax: total}
  valve: {type: gate, sockets: {in: {}}}
  till: {source: {code: "def total(x): return x", module: other}, sockets: {sum: total}}
  all: {type: pipeline, steps: [price.total, "till.sum", "[price.tax, till.sum]"]}
plugs:
  - price.total -> valve.in
  - valve.in -> price.tax
  - {from: price.tax, to: till.sum, name: fee}
deployments:
  one: {processor: price, agent: h1}
"""


def rename_both_ways(old: str, new: str) -> tuple[NetworkSpec, NetworkSpec]:
    """Return the network after a change of the name, and the one of a recipe with that name."""
    text = FLOW.replace(f"{old}.", f"{new}.").replace(f"  {old}:", f"  {new}:")
    return renamed_network(parse(FLOW), old, new), parse(text.replace(f"r: {old}", f"r: {new}"))


def test_all_references_follow() -> None:
    for old, new in (("price", "cost"), ("valve", "tap"), ("till", "desk"), ("all", "every")):
        changed, expected = rename_both_ways(old, new)
        assert changed == expected


def test_renaming_and_renaming_back_changes_nothing() -> None:
    flow = parse(FLOW)
    assert renamed_network(renamed_network(flow, "price", "cost"), "cost", "price") == flow


def test_a_module_with_its_own_name_is_kept() -> None:
    modules = {spec.name: with_name(spec, "new").source.module for spec in parse(FLOW).processors}
    assert modules == {"price": "new", "valve": "new", "till": "other", "all": "new"}
