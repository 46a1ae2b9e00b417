"""The pictures can be trusted: what stands on a screen stands in its SVG, at its place and in its colours."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len
from rich.segment import Segment
from rich.style import Style
from textual.app import App

from tests.support import svg

DARK, LIGHT = App().ansi_theme_dark, App().ansi_theme_light

STYLES = st.sampled_from(
    ["none", "bold red", "on blue", "reverse", "dim", "underline", "italic color(75) on color(238)"]
).map(Style.parse)
WORDS = st.text(st.sampled_from(" &<>\"';]ax0─▲⣿日本é\u00a0"), min_size=1, max_size=9)


@pytest.mark.slow
@given(st.lists(st.lists(st.builds(Segment, WORDS, STYLES)), min_size=1, max_size=4))
def test_text_round_trips(rows: list[list[Segment]]) -> None:
    texts = ["".join(part.text for part in row) for row in rows]
    width = max(map(cell_len, texts))
    padded = [text + " " * (width - cell_len(text)) for text in texts]
    assert svg.read(svg.write(rows, DARK)) == padded


def draw_row(text: str, style: str = "none", theme=DARK) -> str:
    """Return the lines of a picture of one row."""
    return svg.write([[Segment(text, Style.parse(style))]], theme)


def test_every_run_begins_in_its_column() -> None:
    row = [Segment("ab日本c "), Segment("d▲", Style(bold=True))]
    found = re.findall(r'x="(\d+)"(?: textLength="(\d+)")?>([^<]+)</tspan>', svg.write([row], DARK))
    cells = [(int(x) // svg.WIDE, int(size or 0) // svg.WIDE, text) for x, size, text in found]
    assert cells == [
        (0, 0, "ab"), (2, 2, "日"), (4, 2, "本"), (6, 0, "c"), (8, 0, "d"), (9, 1, "▲"),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("style", "fore", "back"),
    [
        ("none", "#d9d9d9", "#0c0c0c"),
        ("color(75)", "#5fafff", "#0c0c0c"),
        ("red on #102030", "#f4005f", "#102030"),
        ("reverse color(75)", "#0c0c0c", "#5fafff"),
        ("reverse", "#0c0c0c", "#d9d9d9"),
    ],
)
def test_colours_are_those_of_the_terminal(style: str, fore: str, back: str) -> None:
    assert svg.paint(Style.parse(style), DARK)[:2] == (fore, back)
    picture = draw_row("x", style)
    assert f"fill:{fore}" in picture
    assert f'fill="{back}"' in picture


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("───", "M0 9.5H27"),
        ("│", "M4.5 0V18"),
        ("╭─", "M9 9.5Q4.5 9.5 4.5 14.5V18M9 9.5H18"),
        ("┤", "M0 9.5H4.5M4.5 0V18"),
        ("▄▄█", "M0 9h18v9h-18zM18 0h9v18h-9z"),
        ("⠁", "M1 2.5h3.5"),
        ("▸", "M0 0m2 7v5l5-2.5z"),
    ],
)
def test_lines_and_blocks_are_paths_that_reach_the_edges_of_their_cells(
    text: str, path: str
) -> None:
    assert re.findall(r' d="([^"]+)"', draw_row(text)) == [path]


def test_dim_text_is_blended_with_its_background() -> None:
    dim, plain = (svg.paint(Style.parse(style), LIGHT) for style in ("dim", "none"))
    assert plain.fore == "#000000" < dim.fore < plain.back == dim.back


def test_each_style_has_a_distinct_class_name() -> None:
    before, after = (
        draw_row("x", "bold color(75)"),
        draw_row("x", "bold underline strike color(75)"),
    )
    assert ".c5fafff-b{fill:#5fafff;font-weight:bold}" in before
    assert (
        ".c5fafff-bus{fill:#5fafff;font-weight:bold;text-decoration:underline line-through}"
        in after
    )


def test_a_row_that_changes_changes_its_line_only() -> None:
    def lines(middle: str) -> list[str]:
        return svg.write(
            [[Segment(word)] for word in ("above", middle, "below")], DARK
        ).splitlines()

    one, two = lines("a row"), lines("a cow")
    assert [n for n, (left, right) in enumerate(zip(one, two, strict=True)) if left != right] == [
        one.index('<text y="32"><tspan class="cd9d9d9" x="0">a row</tspan></text>')
    ]
