"""What the editor offers to connect is what recipes accept, for every type of processor."""

from itertools import product

import pytest
from msgspec.structs import replace

from flowctl.errors import RecipeError
from flowctl.features.editor.rules.connections import possible_plugs
from flowctl.model.networks.flow import NetworkSpec, OnFailure, PlugKind, PlugSpec
from flowctl.recipe.load.parse import parse
from flowctl.recipe.load.validate import validate

NETWORK = parse("""
network: n
processors:
  add: {source: {code: 'def pair(left, right): pass'}, sockets: {pair: pair}}
  all: {source: {code: 'def gathered(*values): pass'}, sockets: {gathered: {wait: all}}}
  data: {type: data, sockets: {rows: {json: [1]}}}
  gate: {type: gate, sockets: {in: {}}}
  pick:
    type: router
    source: {code: 'def big(x): return x > 9'}
    sockets: {in: {routes: {big: big}}}
  line: {type: pipeline, steps: [task.run]}
  check: {type: schema, sockets: {in: {schema: {type: integer}}}}
  task: {source: {code: 'def run(x): return x'}, sockets: {run: run}}
plugs:
- task.run -> gate.in
""")
SOCKETS = [
    f"{owner.name}.{socket.name}" for owner in NETWORK.processors for socket in owner.sockets
]


def is_valid(plug: PlugSpec) -> bool:
    try:
        validate(replace(NETWORK, plugs=(*NETWORK.plugs, plug)), source="test")
    except RecipeError:
        return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize("source", SOCKETS)
def test_exactly_the_valid_plugs_are_offered(source: str) -> None:
    found = possible_plugs(NETWORK, source)
    assert all(is_valid(plug) for plug in found)
    known = {(plug.target, plug.argument, plug.kind, plug.route) for plug in found}
    arguments = {"add.pair": ("", "left", "right")}
    routes = ("", "big", "unmatched")
    for target, kind, route in product(SOCKETS, PlugKind, routes):
        for argument in arguments.get(target, ("",)):
            plug = PlugSpec(source=source, target=target, kind=kind, route=route, argument=argument)
            if source.startswith("line.") or (route and not source.startswith("pick.")):
                continue  # moved to the end of the canvas, or without a meaning
            allowed = replace(plug, allow_cycle=True)
            assert is_valid(allowed) is ((target, argument, kind, route) in known), plug


def test_a_plug_that_closes_a_cycle_comes_last() -> None:
    found = possible_plugs(NETWORK, "gate.in")
    assert [plug.target for plug in found if plug.allow_cycle] == ["task.run"] * 3
    assert found[-1].allow_cycle
    assert not found[0].allow_cycle


def test_a_present_plug_is_not_offered_again() -> None:
    found = possible_plugs(NETWORK, "task.run")
    assert PlugSpec(source="task.run", target="gate.in") not in found


def test_a_network_without_another_socket_offers_nothing() -> None:
    alone = NetworkSpec(name="n", processors=NETWORK.processors[-1:])
    assert possible_plugs(alone, f"{alone.processors[0].name}.run") == []


def test_a_function_with_several_parameters_is_fed_by_argument() -> None:
    def offers(network: NetworkSpec) -> list[tuple[str, str]]:
        found = possible_plugs(network, "check.in")
        return [(plug.argument, plug.kind) for plug in found if plug.target == "add.pair"]

    results = [(name, PlugKind.RESULT) for name in ("left", "right", "")]
    assert offers(NETWORK)[:4] == [*results, ("left", PlugKind.ERROR)]
    assert possible_plugs(NETWORK, "check.in")[0].argument == "left"
    fed = PlugSpec(source="task.run", target="add.pair", argument="left")
    arguments = [name for name, _ in offers(replace(NETWORK, plugs=(*NETWORK.plugs, fed)))]
    assert arguments[:3] == ["right", "left", ""]


def test_a_function_with_one_required_parameter_gets_the_whole_value() -> None:
    network = parse("""
network: n
processors:
  a: {source: {code: 'def run(x): return x'}, sockets: {run: run}}
  b: {source: {code: 'def pack(total, rate=1): pass'}, sockets: {pack: pack}}
""")
    arguments = [plug.argument for plug in possible_plugs(network, "a.run")]
    assert arguments[:3] == ["", "total", "rate"]


def test_generator_output_can_be_gathered() -> None:
    network = parse("""
network: n
processors:
  a: {source: {code: "def many(n):\\n  yield n"}, sockets: {many: many}}
  b: {source: {code: 'def work(x): return x'}, sockets: {work: work}}
  c: {source: {code: 'def total(values): return values'}, sockets: {total: total}}
  d: {source: {code: 'def pair(left, right): return left'}, sockets: {pair: pair}}
  e: {source: {code: 'def save(total): return total'}, sockets: {save: save}}
plugs: [a.many -> b.work]
""")
    found = [plug for plug in possible_plugs(network, "b.work") if plug.target == "c.total"]
    plain = PlugSpec(source="b.work", target="c.total")
    assert found[:2] == [plain, replace(plain, gather="a.many", on_failure=OnFailure.WAIT)]
    gathered = [plug for plug in possible_plugs(network, "b.work") if plug.gather]
    assert [plug.target for plug in gathered] == [
        "c.total",
        "e.save",
    ]  # a list is no value for `pair`
    once = replace(network, plugs=(*network.plugs, found[1]))
    validate(once, source="test")
    assert not [plug for plug in possible_plugs(once, "c.total") if plug.gather]
