"""Differences between outputs, their totals, and what counts as a changed function."""

from random import Random
from typing import Any

import pytest

from flowctl.errors import RecipeError
from flowctl.model.calls.comparisons import CallFinding, Conclusion, Effect, SocketComparison
from flowctl.model.calls.output_differences import RESULT, changes, differences
from flowctl.planning import comparison_totals
from flowctl.recipe.changes import changed_functions
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse

SOCKET = SocketComparison(socket="a.f", changed=("code",))
RECIPE = """
network: shop
processors:
  a:
    source: {code: "def f(x): return x\\ndef g(x): return x"}
    sockets: {f: {pure: true}}
"""


def finding(before: Any, after: Any, again: Any) -> CallFinding:
    noise = differences({RESULT: before}, {RESULT: again})
    found = changes({RESULT: before}, {RESULT: after}, noise, str)
    effect = Effect.DIFFERENT if found else Effect.SAME
    return CallFinding(socket="a.f", call="c", input="1", effect=effect, changes=found)


@pytest.mark.parametrize(
    ("before", "after", "shown"),
    [
        ({"a": 1, "b": 0.1 + 0.2}, {"b": 0.3, "a": 1.0}, []),
        (10**30, 10**30 + 1, [f".: {10**30} -> {10**30 + 1}"]),
        (1e9, 1e9 + 0.01, [".: 1000000000.0 -> 1000000000.01"]),
        ({"a": 1}, {"a": True}, ["a: 1 -> true"]),
        ({"a": None}, {"b": None}, ["a: null -> (missing)", "b: (missing) -> null"]),
        ({"l": [{"n": 1}, {"n": 2}]}, {"l": [{"n": 1}, {"n": 3}]}, ["l[1].n: 2 -> 3"]),
        ([1, 2], [2, 1], [".: [1, 2] -> another order [2, 1]"]),
        ([1, 2], [1], [".: 2 items [1, 2] -> 1 item [1]"]),
        ("x" * 99 + "a", "x" * 99 + "b", [f'.: …{"x" * 20}a" -> …{"x" * 20}b"']),
        ("", "\x1b[2J", ['.: "" -> "\\u001b[2J"']),
    ],
)
def test_values_differ_by_field(before: Any, after: Any, shown: list[str]) -> None:
    found = finding(before, after, before).changes
    assert [f"{item.path}: {item.before} -> {item.after}" for item in found] == shown


def test_random_fields_are_ignored_but_hide_no_change() -> None:
    random = Random(1)

    def result(total: int) -> dict[str, Any]:
        return {"coin": random.random() < 0.5, "pair": [random.random(), total]}

    findings = [finding(result(1), result(1 + (n < 7)), result(1)) for n in range(200)]
    total = comparison_totals.add_up(SOCKET, findings)
    assert (total.same, total.different, total.varying) == (193, 7, ("coin", "pair[]"))
    assert [(group.calls, group.examples[0].path) for group in total.fields] == [(7, "pair[1]")]


@pytest.mark.parametrize(("values", "changed"), [(10**30, 1), (1000, 40), (2, 60)])
def test_a_random_item_hides_no_change_of_another(values: int, changed: int) -> None:
    random = Random(1)

    def result(price: int) -> list[dict[str, int]]:
        return [{"value": random.randrange(values)}, {"value": price}]

    findings = [finding(result(-1), result(-1 - (n < changed)), result(-1)) for n in range(60)]
    assert comparison_totals.add_up(SOCKET, findings).different == changed


def test_a_field_that_is_random_for_some_inputs_is_compared_for_the_others() -> None:
    random = Random(1)
    guests = [finding(*({"id": random.random()} for _ in range(3))) for _ in range(97)]
    total = comparison_totals.add_up(
        SOCKET, guests + 3 * [finding({"id": 1}, {"id": 2}, {"id": 1})]
    )
    assert (total.same, total.different) == (97, 3)


@pytest.mark.parametrize("values", [2, 5, 100, 1000])
@pytest.mark.parametrize("items", [1, 8])
@pytest.mark.slow
def test_values_that_repeat_by_chance_are_no_change(values: int, items: int) -> None:
    random = Random(values)

    def result() -> dict[str, Any]:
        return {
            "at": [{"host": f"a-long-host-name-{random.randrange(values)}"} for _ in range(items)]
        }

    findings = [finding(result(), result(), result()) for _ in range(200)]
    assert comparison_totals.add_up(SOCKET, findings).different == 0


def test_a_varying_field_must_not_disappear() -> None:
    assert comparison_totals.add_up(SOCKET, [finding({"id": 1}, {}, {"id": 2})]).different == 1


def test_a_random_result_is_not_the_same() -> None:
    total = comparison_totals.add_up(SOCKET, [finding(0.1, 0.2, 0.3)])
    assert (total.same, total.untried) == (0, 1)
    assert comparison_totals.conclude([total]) is Conclusion.UNTRIED


@pytest.mark.parametrize(("factor", "is_significant"), [(1.0, False), (1.5, True)])
def test_durations_change_only_beyond_noise(factor: float, is_significant: bool) -> None:
    random = Random(2)
    pairs = [(9.0, 0.01)]  # the first call warms up
    pairs += [(random.gauss(1, 0.2), factor * random.gauss(1, 0.2)) for _ in range(200)]
    findings = [
        CallFinding(socket="a.f", call="c", input="", effect=Effect.SAME, seconds=p, is_beside=True)
        for p in pairs
    ]
    found = comparison_totals.add_up(SOCKET, findings).duration
    assert found is not None
    assert found.change == pytest.approx(factor - 1, abs=0.08)
    assert found.significant is is_significant


@pytest.mark.parametrize(
    ("sockets", "conclusion"),
    [
        ([], Conclusion.UNCHANGED),
        ([{}], Conclusion.UNTRIED),
        ([{"sampled": 5, "same": 5}, {}], Conclusion.SAME),
        ([{"sampled": 5, "same": 5}, {"named": True}], Conclusion.UNTRIED),
        ([{"sampled": 5, "same": 5}, {"sampled": 5, "still_failing": 5}], Conclusion.UNTRIED),
        ([{"sampled": 5, "fixed": 5}], Conclusion.SAME),
        ([{"sampled": 5, "same": 4, "failing": 1}], Conclusion.DIFFERENT),
        ([{"sampled": 5, "broken": "SyntaxError"}], Conclusion.DIFFERENT),
    ],
)
def test_conclusion(sockets: list[dict[str, Any]], conclusion: Conclusion) -> None:
    found = [SocketComparison(socket="a.f", changed=(), **keys) for keys in sockets]
    assert comparison_totals.conclude(found) is conclusion


@pytest.mark.parametrize(
    ("old", "new", "parts"),
    [
        ("    sockets", "    concurrency: 4\n    retry: 3\n    sockets", ()),
        ("pure: true", "pure: false", ()),
        ("g(x)", "g(y)", ("code",)),
        ("pure: true", "task: g", ("code",)),
        ("    sockets", "    requirements: [six]\n    sockets", ("dependencies",)),
        ("    sockets", "    env: {RATE: '2'}\n    sockets", ("variables",)),
        ("    sockets", "    typed: true\n    sockets", ("arguments",)),
        ("{f: {", "{g: {", ("new",)),
    ],
)
def test_what_changes_a_function(old: str, new: str, parts: tuple[str, ...]) -> None:
    (before,), (after,) = parse(RECIPE).processors, parse(RECIPE.replace(old, new)).processors
    assert changed_functions.changed_parts(before, after, after.sockets[0], ()) == parts


def test_pure_is_exported() -> None:
    (processor,) = parse(dump(parse(RECIPE))).processors
    assert processor.sockets[0].pure


def test_an_approval_cannot_be_pure() -> None:
    with pytest.raises(RecipeError) as caught:
        parse(RECIPE + "  b: {type: approval, sockets: {ok: {pure: true}}}\n")
    assert '"pure" does not apply' in str(caught.value.problems[0])
