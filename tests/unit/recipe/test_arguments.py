"""Joins that the editor makes, and arguments that no plug fills."""

from msgspec.structs import replace

from flowctl.features.editor.rules.connections import add_plug
from flowctl.model.networks.flow import Join, JoinMode, NetworkSpec, PlugSpec
from flowctl.recipe.load.arguments import unfed_arguments
from flowctl.recipe.load.parse import parse

ORDER = parse("""
network: n
processors:
  order:
    source:
      code: |
        def take(order): return order
        def price(order): return order
        def weight(order): return order
        def label(price, weight, currency="EUR"): return price
        def total(*values): return values
    sockets: {take: take, price: price, weight: weight, label: label, all: {task: total, wait: all}}
  clock:
    source: {code: "def read(_): return 1"}
    sockets: {one: {task: read, every: 1s}, two: {task: read, every: 1s}}
plugs:
- order.take -> order.price
- order.take -> order.weight
""")


def plug(source: str, argument: str = "") -> PlugSpec:
    return PlugSpec(source=source, target="order.label", argument=argument)


def join_of(spec: NetworkSpec) -> Join:
    sockets = [own for processor in spec.processors for own in processor.sockets]
    return next(own.join for own in sockets if own.name == "label")


def test_a_new_join_combines_values_of_the_same_run() -> None:
    spec = add_plug(ORDER, plug("order.price", "price"))
    spec = add_plug(spec, plug("order.weight", "weight"))
    assert join_of(spec) == Join(by_run=True)
    assert join_of(add_plug(ORDER, plug("order.take"))) == Join()


def test_the_values_of_two_schedules_are_combined_in_their_order() -> None:
    spec = add_plug(ORDER, plug("clock.one", "price"))
    assert join_of(add_plug(spec, plug("clock.two", "weight"))) == Join(by_arrival=True)
    assert join_of(add_plug(spec, plug("order.weight", "weight"))) == Join(by_run=True)


def test_an_existing_join_keeps_its_meaning() -> None:
    present = replace(ORDER, plugs=(*ORDER.plugs, plug("order.price", "price")))
    assert join_of(add_plug(present, plug("order.weight", "weight"))) == Join()
    latest = Join(mode=JoinMode.LATEST)
    clock, owner = ORDER.processors
    sockets = tuple(replace(own, join=latest) for own in owner.sockets)
    chosen = replace(ORDER, processors=(clock, replace(owner, sockets=sockets)))
    assert join_of(add_plug(chosen, plug("order.price", "price"))) == latest


def test_required_arguments_without_a_plug_are_found() -> None:
    assert unfed_arguments(ORDER) == {}
    spec = add_plug(ORDER, plug("order.price", "price"))
    assert unfed_arguments(spec) == {"order.label": ("weight",)}
    assert unfed_arguments(add_plug(spec, plug("order.weight", "weight"))) == {}
    assert unfed_arguments(add_plug(ORDER, plug("order.price"))) == {"order.label": ("weight",)}
    waits = PlugSpec(source="order.take", target="order.all")
    assert unfed_arguments(replace(ORDER, plugs=(waits,))) == {}
