"""Global flags stand anywhere on the line."""

import pytest

from flowctl.cli.frame.flags import Color, colorful, hoist, requests_json


@pytest.mark.parametrize(
    ("line", "sorted_line"),
    [
        (["ls", "q", "-o", "json"], ["-o", "json", "ls", "q"]),
        (["-o", "json", "ls", "q"], ["-o", "json", "ls", "q"]),
        (["ls", "q", "--output=json", "-q"], ["--output=json", "-q", "ls", "q"]),
        (["call", "a.b", "--", "-o", "x"], ["call", "a.b", "--", "-o", "x"]),
        (["ls", "-ojson"], ["-o", "json", "ls"]),
        (["ls", "-o"], ["-o"]),
        (["call", "a.b", "-"], ["call", "a.b", "-"]),
        (["run", "r", "--input", "a.b=-"], ["run", "r", "--input", "a.b=-"]),
        (["-o", "svg", "graph", "shop"], ["graph", "-o", "svg", "shop"]),
        (["-n", "x", "--output=svg", "graph"], ["-n", "x", "graph", "--output=svg"]),
        (["graph", "shop", "-osvg", "-q"], ["-q", "graph", "-o", "svg", "shop"]),
        (["-n", "graph", "ls", "-o", "json"], ["-n", "graph", "-o", "json", "ls"]),
    ],
)
def test_global_flags_go_first(line: list[str], sorted_line: list[str]) -> None:
    assert hoist(line) == sorted_line


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (["ls", "-o", "json"], True),
        (["ls", "-ojsonl"], True),
        (["ls", "--output=json"], True),
        (["ls", "-o", "yaml"], False),
        (["ls"], False),
    ],
)
def test_unparsable_command_line_still_selects_json_output(line: list[str], expected: bool) -> None:
    assert requests_json(line) is expected


def test_colours_follow_flag_then_environment_then_terminal() -> None:
    assert colorful(Color.ALWAYS, {"NO_COLOR": "1"}, tty=False)
    assert not colorful(Color.NEVER, {"FORCE_COLOR": "1"}, tty=True)
    assert not colorful(Color.AUTO, {"NO_COLOR": "1"}, tty=True)
    assert colorful(Color.AUTO, {"FORCE_COLOR": "1"}, tty=False)
    assert not colorful(Color.AUTO, {"TERM": "dumb"}, tty=True)
    assert colorful(Color.AUTO, {}, tty=True)
    assert not colorful(Color.AUTO, {}, tty=False)
