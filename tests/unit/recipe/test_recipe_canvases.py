"""Processors that are pipelines, parallels, funnels and segments, as recipes write them."""

import pytest

from flowctl.errors import RecipeError
from flowctl.model.calls.canvas import Node
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load import canvases
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

HEAD = """
version: 1
network: shop
processors:
  a:
    source: {code: "def x(v): return v\\ndef y(v): return v"}
    sockets: [x, y]
"""
HEAD = HEAD.replace("sockets: [x, y]", "sockets: {x: x, y: y}")


def read(text: str, plugs: str = "") -> NetworkSpec:
    return parse(HEAD + text + plugs)


@pytest.mark.parametrize(
    ("text", "canvas"),
    [
        ("{type: pipeline, steps: [a.x, [a.x, a.y], 'a.x(v=1)']}", "a.x | [a.x, a.y] | a.x(v=1)"),
        ("{type: pipeline, steps: [a.x]}", "pipeline(a.x)"),
        ("{type: pipeline, steps: []}", "pipeline()"),
        ("{type: parallel, steps: [a.x, a.x | a.y]}", "[a.x, a.x | a.y]"),
        ("{type: parallel, steps: [a.x], errors: keep}", 'parallel([a.x], errors="keep")'),
        ("{type: funnel, steps: [a.x, a.y], final: a.x}", "funnel([a.x, a.y], a.x)"),
        ("{type: segment, steps: [a.x], size: 5}", "segment(a.x, 5)"),
        ("{type: segment, steps: [a.x, a.y], size: 5}", "segment(a.x | a.y, 5)"),
    ],
)
def test_canvas_spellings(text: str, canvas: str) -> None:
    spec = read(f"  tidy: {text}\n")
    tidy = spec.processors[1]
    assert tidy.canvas == canvas
    assert [socket.name for socket in tidy.sockets] == ["complete", "start"]
    assert parse(dump(spec)) == spec


def test_a_plug_from_the_start_leaves_from_the_end() -> None:
    text = "  tidy: {type: pipeline, steps: [a.x]}\n"
    spec = read(text, "plugs: [tidy.start -> a.y, tidy.complete !> a.x]\n")
    assert [plug.source for plug in spec.plugs] == ["tidy.complete", "tidy.complete"]


def test_a_start_may_have_a_schedule_and_a_queue() -> None:
    text = "  tidy: {type: pipeline, steps: [a.x], sockets: {start: {every: 5s}}}\n"
    spec = read(text)
    assert spec.processors[1].sockets[1].schedule
    assert parse(dump(spec)) == spec


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{type: pipeline, steps: [a.z]}", 'there is no socket "a.z"'),
        ("{type: funnel, steps: [a.x, a.z], final: a.y}", 'there is no socket "a.z"'),
        ("{type: pipeline, steps: [tidy.start]}", "tidy would call itself"),
        (
            "{type: pipeline, steps: [a.x], final: a.y}",
            '"final" is not allowed for the type pipeline',
        ),
        ("{type: funnel, steps: [a.x]}", '"final" is missing'),
        ("{type: segment, steps: [a.x]}", '"size" is missing'),
        ("{type: pipeline, steps: ['a.x |']}", "invalid canvas"),
        (
            "{type: pipeline, steps: [a.x], sockets: {more: {}}}",
            "has only the sockets start and complete",
        ),
        ("{type: gate, steps: [a.x]}", '"steps" is not allowed for the type gate'),
    ],
)
def test_invalid_canvases(text: str, expected: str) -> None:
    with pytest.raises(RecipeError) as process:
        read(f"  tidy: {text}\n")
    assert any(expected in problem.message for problem in process.value.problems)


def test_nothing_leads_into_the_end() -> None:
    with pytest.raises(RecipeError) as process:
        read("  tidy: {type: pipeline, steps: [a.x]}\n", "plugs: [a.y -> tidy.complete]\n")
    assert any(
        "receives the result of tidy" in problem.message for problem in process.value.problems
    )


def test_many_canvases_are_each_scanned_only_a_few_times(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    looks: list[Node] = []
    called = canvases._step_sockets

    def record_call(tree: Node) -> set[str]:
        looks.append(tree)
        return called(tree)

    monkeypatch.setattr(canvases, "_step_sockets", record_call)
    steps = ["a.x", *(f"c{number}.start" for number in range(39))]
    chain = [
        f"  c{number}: {{type: pipeline, steps: [{item}]}}" for number, item in enumerate(steps)
    ]
    head = (
        "version: 1\nnetwork: n\nprocessors:\n  a: {source: {path: /x, module: m}, sockets: {x: x}}"
    )
    parse("\n".join([head, *chain]))
    assert len(looks) < 4 * len(chain)


def test_values_of_a_generator_are_gathered_behind_a_canvas() -> None:
    recipe = """\
network: n
processors:
  p: {source: {code: 'def f(x): yield x'}, sockets: {each: f, step: f, all: f}}
  c: {type: pipeline, steps: [p.step]}
plugs:
- {from: c.complete, to: p.all, gather: p.each}
"""
    assert len(parse(recipe + "- p.each -> c.start").plugs) == 2
    with pytest.raises(RecipeError) as caught:
        parse(recipe)
    assert "nothing flows" in caught.value.problems[0].message
