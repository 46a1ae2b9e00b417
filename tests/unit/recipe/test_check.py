"""What no single key can say."""

import pytest

from flowctl.errors import RecipeError
from flowctl.recipe.load.parse import parse

HEAD = "network: n\nprocessors: {a: {source: {command: cat}, REST}}\n"


def problems(rest: str, tail: str = "") -> list[str]:
    try:
        parse(HEAD.replace("REST", rest) + tail)
    except RecipeError as error:
        return [f"{p.path}: {p.message}" for p in error.problems]
    return []


@pytest.mark.parametrize(
    ("rest", "problem"),
    [
        ("scale: {min: 3, max: 2}", "processors.a.scale: min 3 is above max 2"),
        (
            "scale: {max: 2}, cpus: 3",
            "processors.a.concurrency: 3 is outside the range of `scale`, 0 to 2",
        ),
        (
            "retry: {max: 1, backoff: 2m, cap: 1m}",
            "processors.a.retry: backoff 120s is above cap 60s",
        ),
    ],
)
def test_contradictory_numbers_are_reported(rest: str, problem: str) -> None:
    assert problems(rest) == [problem]


def test_follow_on_errors_are_suppressed() -> None:
    assert problems("scale: {min: 1, max: many}, cpus: 3") == [
        'processors.a.scale.max: expected a whole number, 1 or more, found "many"'
    ]


@pytest.mark.parametrize(
    ("tail", "problem"),
    [
        ("{d: {processor: b, agent: x}}", 'deployments.d.processor: there is no processor "b"'),
        ("{d: {processor: a}}", "deployments.d: has no agent"),
        (
            "{d: {processor: a, agent: x, cpus: 3}}",
            "processors.a.concurrency: is 2, but its deployments need 3",
        ),
        ("{d: {processor: a, agent: y}}", "deployments.d.agent: a may run on x only"),
    ],
)
def test_invalid_placements_are_reported(tail: str, problem: str) -> None:
    assert problem in problems("cpus: 2, host: x", f"deployments: {tail}")


def test_socket_whose_name_is_not_a_function_name_needs_a_task() -> None:
    text = "network: n\nprocessors: {a: {source: {path: /x, module: m}, sockets: {in: }}}"
    with pytest.raises(RecipeError) as caught:
        parse(text)
    assert caught.value.problems[0].path == "processors.a.sockets.in.task"


def test_empty_command_is_reported() -> None:
    with pytest.raises(RecipeError) as caught:
        parse("network: n\nprocessors: {a: {source: {command: []}}}")
    assert caught.value.problems[0].message == "the command is empty"
