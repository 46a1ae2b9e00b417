"""A plug from an entry of a network receives only what follows from that entry."""

import pytest

from flowctl.errors import RecipeError, Refused
from flowctl.model.networks.embedding import declared_spec
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.embedding import entry, expand_networks, new_crossings, with_copies
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.diagnostics import Notes

CODE = "{source: {code: 'def f(n=0, m=0): return n'}, sockets: {%s}}"
SHARED = "p.charge -> p.book, p.refund -> p.book"
JOINED = "{from: p.charge, to: p.book, argument: n}, {from: p.refund, to: p.book, argument: m}"
REQUEST = "{from: ok.ask, to: p.refund, on: request}"


def bank(plugs: str) -> NetworkSpec:
    return parse(f"""\
network: bank
processors:
  p: {CODE % "charge: f, refund: f, book: {task: f, join: zip}"}
  ok: {{type: approval, sockets: {{ask: {{}}}}}}
plugs: [{plugs}]
""")


def shop(plugs: str) -> str:
    return f"""\
network: shop
processors:
  q: {CODE % "a: f, b: f"}
  sub: {{network: bank}}
  two: {{network: bank}}
plugs: [{plugs}]
"""


def expand(plugs: str, inner: str) -> NetworkSpec:
    networks = {"bank": bank(inner)}.get
    return expand_networks(parse(shop(plugs), networks=networks), networks, Notes())


def sources(spec: NetworkSpec, target: str) -> list[str]:
    return sorted(plug.source for plug in spec.plugs if plug.target == target)


def test_what_follows_from_a_request_is_no_result_but_may_fail() -> None:
    spec = expand("sub.ask -> q.a, sub.ask !> q.b", f"{REQUEST}, p.refund -> p.book")
    assert sources(spec, "q.a") == ["sub-ok.ask"]
    assert sources(spec, "q.b") == ["sub-ok.ask", "sub-p.book", "sub-p.refund"]
    assert entry(spec, "sub.ask") == ("sub-ok.ask", ("sub-ok.ask",))


@pytest.mark.parametrize(
    ("plugs", "inner", "origin"),
    [
        ("sub.charge -> q.a, sub.refund -> q.b", SHARED, "entered at p.refund"),
        ("sub.charge -> q.a, q.b -> sub.refund", SHARED, "entered at p.refund"),
        ("sub.charge !> q.a, q.b -> sub.refund", SHARED, "entered at p.refund"),
        ("sub.charge -> q.a, sub.refund -> q.a, sub.charge -> q.b", SHARED, "entered at p.refund"),
        ("sub.ask -> q.a", f"{REQUEST}, ok.ask -> p.book, p.refund -> p.book", "requests"),
    ],
)
def test_values_of_another_origin_are_refused(plugs: str, inner: str, origin: str) -> None:
    with pytest.raises(RecipeError) as caught:
        expand(plugs, inner)
    assert any(origin in problem.message for problem in caught.value.problems)


@pytest.mark.parametrize(
    ("plugs", "inner"),
    [
        ("sub.charge -> q.a", SHARED),
        ("sub.charge -> q.a, two.refund -> q.b", SHARED),
        ("sub.book -> q.a, q.b -> sub.charge, q.b -> sub.refund", SHARED),
        ("sub.charge -> q.a, sub.refund -> q.a", SHARED),
        ("sub.charge -> q.a, sub.refund -> q.b", JOINED),
        ("sub.charge -> q.a, sub.refund -> q.b", "p.charge -> p.book"),
    ],
)
def test_a_result_leaves_once_where_nothing_crosses(plugs: str, inner: str) -> None:
    spec = expand(plugs, inner)
    assert sources(spec, "q.a") == ["sub-p.book"]
    assert declared_spec(spec) == parse(shop(plugs))


@pytest.mark.parametrize("plug", ["sub.charge -> q.a", "sub.charge !> q.a"])
def test_a_send_is_refused_if_its_outcome_would_take_the_plug_of_another_entry(plug) -> None:
    spec = expand(plug, SHARED)

    with pytest.raises(Refused, match=r"plug from sub\.charge would also receive"):
        entry(spec, "sub.refund")

    assert entry(spec, "sub.charge") == ("sub-p.charge", ("sub-p.book",))
    assert entry(spec, "two.refund") == ("two-p.refund", ("two-p.book",))


@pytest.mark.parametrize(
    ("plugs", "inner"),
    [
        ("sub.book -> q.a", SHARED),
        ("sub.charge -> q.a, sub.refund -> q.a", SHARED),
        ("sub.charge -> q.a", JOINED),
        ("sub.charge -> q.a", "p.charge -> p.book"),
    ],
)
def test_a_send_enters_where_nothing_crosses(plugs, inner) -> None:
    assert entry(expand(plugs, inner), "sub.refund")[0] == "sub-p.refund"


def test_an_entry_that_only_an_outer_network_uses_counts() -> None:
    middle = parse(shop("sub.charge -> q.a").replace("  two: {network: bank}\n", ""))
    networks = with_copies({"bank": bank(SHARED), "shop": middle}.get)
    mall = f"network: mall\nprocessors:\n  m: {CODE % 'x: f'}\n  s: {{network: shop}}\n"
    parse(mall + "plugs: [m.x -> s.charge]", networks=networks)
    with pytest.raises(RecipeError) as caught:
        parse(mall + "plugs: [m.x -> s.refund]", networks=networks)
    assert "entered at p.refund" in caught.value.problems[0].message


def test_only_crossings_that_are_not_applied_yet_prevent_a_change() -> None:
    shared, separate = {"bank": bank(SHARED)}.get, {"bank": bank("p.charge -> p.book")}.get
    crossed = parse(shop("sub.charge -> q.a, sub.refund -> q.b"))
    assert not new_crossings(crossed, shared, expand_networks(crossed, shared, Notes()))
    assert new_crossings(crossed, shared, expand("sub.charge -> q.a", SHARED))
    assert new_crossings(crossed, shared, expand_networks(crossed, separate, Notes()))
