"""`concurrency` and `slots`, and `cpus`, the older name of both: every recipe reads the same in either."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

RECIPE = """\
version: 1
network: shop

processors:
  parse:
    source: {{path: /flows, module: shop}}
    {concurrency}: 8

agents:
  big: {{{slots}: 16}}

deployments:
  fixed: {{processor: parse, agent: big, {concurrency}: 3}}
"""
OLD = RECIPE.format(concurrency="cpus", slots="cpus")
NEW = RECIPE.format(concurrency="concurrency", slots="slots")


def test_both_spellings_are_the_same_network() -> None:
    old, new = parse(OLD), parse(NEW)
    assert (old.processors[0].concurrency, old.agents[0].slots, old.deployments[0].concurrency) == (
        8,
        16,
        3,
    )
    assert diff(old, new).is_empty


def test_a_network_of_an_old_recipe_is_exported_with_the_current_names() -> None:
    assert dump(parse(OLD)) == NEW


@pytest.mark.parametrize("name", ["nodes", "agents"])
def test_agents_and_nodes_have_slots(name: str) -> None:
    text = f"network: n\n{name}: {{big: {{slots: 4}}}}"
    assert parse(text).agents[0].slots == 4


def test_the_same_value_under_both_names_is_accepted() -> None:
    assert parse(NEW.replace(": 8\n", ": 8\n    cpus: 8\n")).processors[0].concurrency == 8


@pytest.mark.parametrize(
    ("line", "second", "column"),
    [
        ("    {}: 8\n", "processors.parse.concurrency", 5),
        ("  big: {{{}: 16", "agents.big.slots", 20),
    ],
)
def test_different_values_are_an_error_at_the_second(line: str, second: str, column: int) -> None:
    name = second.rpartition(".")[2]
    written = line.format(name)
    other = "    cpus: 9\n" if written.endswith("\n") else ", cpus: 9"
    with pytest.raises(RecipeError) as caught:
        parse(NEW.replace(written, written + other))
    (problem,) = caught.value.problems
    at = NEW[: NEW.index(written)].count("\n") + 1 + written.count("\n")
    assert (problem.line, problem.column, problem.path) == (at, column, second)
    assert problem.message == f'"{name}" and "cpus" are the same key and have different values'
    assert problem.remedy == f'write only "{name}"'


def test_a_key_of_the_processor_overrides_what_it_merges_under_the_older_name() -> None:
    text = (
        "network: n\nprocessors:\n  a: &base {source: {command: cat}, cpus: 2}\n"
        "  b: {<<: *base, concurrency: 5}\n  c: {<<: *base}\n"
    )
    assert [processor.concurrency for processor in parse(text).processors] == [2, 5, 2]


def test_an_invalid_value_is_reported_once_beside_a_valid_one() -> None:
    with pytest.raises(RecipeError) as caught:
        parse(NEW.replace(": 8\n", ": many\n    cpus: 8\n"))
    assert [problem.path for problem in caught.value.problems] == ["processors.parse.concurrency"]


def test_the_words_of_other_tools_lead_to_the_current_name() -> None:
    with pytest.raises(RecipeError) as caught:
        parse(NEW.replace("concurrency: 8", "cpu: 8").replace("slots", "cores"))
    assert [problem.remedy for problem in caught.value.problems] == [
        'did you mean "concurrency"?', 'did you mean "slots"?',
    ]  # fmt: skip
