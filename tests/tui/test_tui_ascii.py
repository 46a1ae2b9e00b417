"""Where nothing beyond ASCII may be sent, every sign of the cockpit has one that stands for it."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

import flowctl
from flowctl.output.render.basics.ascii_text import to_ascii
from flowctl.tui.app import CockpitOptions
from tests.support import sample_cluster
from tests.support.screen import Home, Screen

ROOMS = ("output/render", "tui", "features/*/text", "features/*/views", "features/*/drawing")
OTHERWISE = {"text_width.py", "yaml.py"}
"""These tell characters apart and show none of them."""


def texts(source: str) -> Iterator[str]:
    """Give the texts of a module that are not words about the code."""
    tree = ast.parse(source)
    docstrings = {id(item.value) for item in ast.walk(tree) if isinstance(item, ast.Expr)}
    for item in ast.walk(tree):
        if (
            isinstance(item, ast.Constant)
            and isinstance(item.value, str)
            and id(item) not in docstrings
        ):
            yield item.value


@pytest.mark.slow
@pytest.mark.parametrize("room", ROOMS)
def test_every_symbol_has_an_ascii_fallback(room: str) -> None:
    paths = list(Path(str(flowctl.__file__)).parent.glob(f"{room}/**/*.py"))
    assert paths
    for path in paths:
        if path.name not in OTHERWISE:
            signs = {sign for text in texts(path.read_text("utf-8")) for sign in text}
            assert not {s for s in signs if not s.isascii() and to_ascii(s) == "?"}, path


@pytest.mark.slow
def test_gauges_are_ascii_and_read_only_users_are_offered_no_changes(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.press("7")
        await screen.until_shows("3 hosts")
        assert "###" in screen.text
        assert "?" not in "\n".join(screen.lines()[:-1])
        assert "drain" not in screen.lines()[-1]

    sample_cluster.fill(home.control)
    home.play(play, size=(80, 24), wishes=CockpitOptions(ascii=True, readonly=True))


@pytest.mark.slow
def test_overview_shows_problems_first_and_truncates_no_number(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.until_shows("6 problems,")
        await screen.press("|")
        await screen.until_shows("│ orders ")
        (row,) = (line for line in screen.content() if line.startswith(" orders "))
        assert row.endswith(" 3 dead")

    sample_cluster.fill(home.control)
    home.play(play, size=(63, 24))
