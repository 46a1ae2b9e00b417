"""Several plugs between the same sockets, which code tells apart by their names."""

from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.changes.renames import renames
from flowctl.recipe.load.parse import parse
from tests.unit.recipe.test_wiring import complaints, edge, network


def test_plugs_with_separate_names_are_not_duplicates() -> None:
    assert complaints(network(edge("ab", name="warm"), edge("ab", name="cold"))) == []


def test_the_same_name_or_none_is_a_duplicate() -> None:
    warm, cold, bare = edge("ab", name="warm"), edge("ab", name="cold"), edge("ab")
    what = "the plug a.x -> b.x is a duplicate of"
    remedy = "(remove one of them)"
    assert complaints(network(warm, cold, cold)) == [f"plugs[2]: {what} plugs[1] {remedy}"]
    assert complaints(network(warm, cold, bare)) == [f"plugs[2]: {what} plugs[0] {remedy}"]


def flow(*names: str) -> NetworkSpec:
    plugs = "".join(f"  - {{from: a.x, to: a.y, name: {name}}}\n" for name in names)
    code = 'a: {source: {code: "def f(x): return x"}, sockets: {x: f, y: f}}'
    return parse(f"network: n\nprocessors:\n  {code}\nplugs:\n{plugs}")


def test_each_renamed_plug_gets_one_new_name() -> None:
    old, new = flow("cold", "warm"), flow("c", "w")
    assert renames(diff(old, new), new) == {"cold": "c", "warm": "w"}
    fewer = flow("c")
    assert renames(diff(old, fewer), fewer) == {"cold": "c"}
