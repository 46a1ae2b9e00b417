"""Gathers and joins without a rule: their defaults, their refusals, and what is stored."""

import msgspec
import pytest
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import RecipeError
from flowctl.features.editor.rules.form import Setting, with_settings
from flowctl.model.networks.default_rules import with_default_rules
from flowctl.model.networks.flow import Join, NetworkSpec, OnFailure, PlugSpec
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.embedding import expand_networks
from flowctl.recipe.load.parse import parse
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.services.networks.network_edits import validate

PLUG = ("plugs", "p.b-p.c")
JOIN = ("processors", "p", "sockets", "j", "join")
FORK = ("p.a -> p.b", "p.a -> p.c")
DEFAULT = Join(by_run=True, is_default=True)


def network(*plugs: str, join: str = "") -> NetworkSpec:
    return parse(f"""
network: n
processors:
  p:
    source: {{command: cat}}
    sockets: {{a: {{}}, b: {{}}, c: {{}}, d: {{}}, j: {{{join}}}}}
plugs: [{", ".join(plugs)}]
""")


def gather(keys: str) -> NetworkSpec:
    return network("p.a -> p.b", f"{{from: p.b, to: p.c, {keys}}}")


def arguments(**sources: str) -> list[str]:
    return [f"{{from: p.{source}, to: p.j, argument: {name}}}" for name, source in sources.items()]


def join_of(spec: NetworkSpec) -> Join:
    return spec.processors[-1].sockets[-1].join


def problem_of(*plugs: str, join: str = "") -> tuple[str, str, str]:
    with pytest.raises(RecipeError) as raised:
        network(*plugs, join=join)
    (problem,) = raised.value.problems
    return problem.path, problem.message, problem.remedy


WITHOUT_RULES = ("{from: p.b, to: p.d, gather: p.a}", *FORK, *arguments(x="b", y="c"))


def stored_by_0_9_0() -> NetworkSpec:
    """Return the network `WITHOUT_RULES`, read from the JSON that this release has written."""
    text = msgspec.json.encode(network(*WITHOUT_RULES))
    text = text.replace(b'"on_failure":"wait"', b'"on_failure":null')
    text = text.replace(b'"by_run":true', b'"by_run":false')
    for value in (b"true", b"false"):
        text = text.replace(b',"is_default":' + value, b"")
    return decoding.decode(text, NetworkSpec)


def test_a_gather_waits_by_default() -> None:
    assert gather("gather: p.a") == gather("gather: p.a, on_failure: wait")


@pytest.mark.parametrize("choice", OnFailure)
def test_on_failure_is_read_and_written(choice: OnFailure) -> None:
    spec = gather(f"gather: p.a, on_failure: {choice}")
    assert f"on_failure: {choice}}}" in dump(spec)
    assert parse(dump(spec)) == spec


def test_on_failure_needs_gather() -> None:
    problem = problem_of("{from: p.a, to: p.b, on_failure: omit_items}")
    assert problem[:2] == ("plugs[0].on_failure", "on_failure needs gather")


def test_a_join_with_a_fork_stays_within_its_run() -> None:
    spec = network(*FORK, *arguments(x="b", y="c"))
    assert [socket.join for socket in spec.processors[0].sockets] == [*[Join()] * 4, DEFAULT]
    assert "join" not in dump(spec)
    assert parse(dump(spec)) == spec


@pytest.mark.parametrize(
    ("plugs", "join"),
    [
        (arguments(x="b", y="c"), ""),
        (arguments(x="b", y="c"), "join: {timeout: 1m}"),
        ([*FORK, *arguments(x="b", y="c", z="d")], ""),
        (["p.a -> p.j", "p.b -> p.j"], "wait: all"),
        ([*arguments(x="b"), "{from: other/p.b, to: p.j, argument: y}"], ""),
    ],
)
def test_a_join_without_a_fork_needs_a_rule(plugs: list[str], join: str) -> None:
    path, message, remedy = problem_of(*plugs, join=join)
    assert (path, "needs a rule" in message) == ("processors.p.sockets.j", True)
    assert "`join: {by: FIELD}`" in remedy


@pytest.mark.parametrize("rule", ["zip", "latest", "fork_or_zip", "{by: run}", "{by: id}"])
def test_a_join_with_a_rule_needs_no_fork(rule: str) -> None:
    spec = network(*arguments(x="b", y="c"), join=f"join: {rule}")
    assert not join_of(spec).is_default
    assert parse(dump(spec)) == spec


def test_two_lists_of_one_generator_for_one_input_are_refused() -> None:
    plug = "{{from: p.{}, to: p.j, gather: p.a, argument: {}}}"
    assert network("p.a -> p.b", plug.format("a", "x"), plug.format("b", "y"))

    path, message, _ = problem_of("p.a -> p.b", plug.format("a", "x"), plug.format("b", "x"))
    assert (path, "only a part" in message) == ("plugs[2].gather", True)


def test_a_stored_network_keeps_its_rules_in_an_export_and_an_edit() -> None:
    stored = stored_by_0_9_0()
    assert "on_failure: omit_items" in dump(stored)
    assert "j: {join: fork_or_zip}" in dump(stored)
    assert parse(dump(stored)) == stored

    edited = replace(stored, processors=(replace(stored.processors[0], concurrency=2),))
    assert validate(stored, edited) == edited


def test_the_next_plan_of_a_stored_network_has_the_new_rules() -> None:
    changes = diff(stored_by_0_9_0(), network(*WITHOUT_RULES))
    assert [(change.name, change.fields) for change in changes.changes[1:]] == [
        ("p.j", ("join",)),
        ("p.b-p.d", ("on_failure",)),
    ]


def test_a_network_of_a_program_gets_the_rules_of_its_recipe() -> None:
    assert with_default_rules(stored_by_0_9_0()) == network(*WITHOUT_RULES)


def test_an_edit_gives_a_new_join_the_default_rule_and_takes_it_back() -> None:
    plain = network(*FORK)
    joined = network(*FORK, *arguments(x="b", y="c"))
    assert validate(plain, replace(plain, plugs=joined.plugs)) == joined
    assert validate(joined, replace(joined, plugs=plain.plugs)) == plain

    scaled = replace(joined, processors=(replace(joined.processors[0], concurrency=2),))
    assert validate(joined, scaled) == scaled

    third = PlugSpec(source="p.d", target="p.j", argument="z")
    with pytest.raises(RecipeError, match="1 problem"):
        validate(joined, replace(joined, plugs=(*joined.plugs, third)))


def test_a_copy_that_outer_plugs_make_a_join_has_the_default_rule() -> None:
    def outer(*fork: str) -> NetworkSpec:
        plugs = [plug.replace("p.j", "sub.j") for plug in (*fork, *arguments(x="b", y="c"))]
        return parse(f"""
network: outer
processors:
  p: {{source: {{command: cat}}, sockets: {{a: {{}}, b: {{}}, c: {{}}}}}}
  sub: {{network: n}}
plugs: [{", ".join(plugs)}]
""")

    networks = {"n": network()}.get
    expanded = expand_networks(outer(*FORK), networks, Notes())
    assert join_of(expanded) == DEFAULT

    notes = Notes()
    expand_networks(outer(), networks, notes)
    assert ["needs a rule" in problem.message for problem in notes.problems] == [True]

    *own, _ = expanded.processors
    copy = replace(expanded.processors[-1], sockets=network().processors[0].sockets)
    stored = replace(expanded, processors=(*own, copy))
    assert expand_networks(outer(*FORK), networks, Notes(), present=stored) == stored


def test_form_chooses_waiting_for_a_new_gather_only() -> None:
    gathering = with_settings(gather("delay: 1s"), [Setting((*PLUG, "gather"), "p.a")])
    assert gathering.plugs[1].on_failure is OnFailure.WAIT
    assert with_settings(gathering, [Setting((*PLUG, "gather"))]) == gather("delay: 1s")

    omitting = gather("gather: p.a, on_failure: omit_items")
    assert with_settings(omitting, [Setting((*PLUG, "gather"), "p.b")]).plugs[1].on_failure is None


def test_form_sets_zip_only_when_it_is_chosen() -> None:
    def join_after(join: str, *settings: Setting) -> Join:
        return join_of(with_settings(network(join=join), settings))

    assert join_after("", Setting((*JOIN, "timeout"), "1m")) == Join(timeout=60.0)
    assert join_after("join: {by: run}", Setting((*JOIN, "by"))) == Join()
    assert join_after("", Setting((*JOIN, "mode"), "zip")) == Join(by_arrival=True)
    assert join_after("join: zip", Setting((*JOIN, "mode"))) == Join()
