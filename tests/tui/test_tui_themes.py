"""What is shown can be read: no tone is near the colour that it stands on, whatever lies over or under it."""

import pytest
from rich.color import Color
from textual.app import App

from flowctl.output.render.basics.tones import Tone
from flowctl.tui.app import CockpitOptions
from flowctl.tui.widgets.canvas import _style
from flowctl.tui.widgets.themes import THEMES, ColorTheme
from tests.support import svg
from tests.support.screen import Home, Screen

KNOWN = [color_theme for color_theme in THEMES.values() if color_theme.name not in ("ansi", "mono")]
"""The themes whose colours do not depend on the terminal, unless it has a light ground."""
READ, SEEN = 4.5, 3.0
"""What WCAG asks of a text (AA), and of one that is large; the row under the cursor is one row."""


def light(colour: str) -> float:
    """Return the relative luminance of a colour."""
    parts = [part / 255 for part in Color.parse(colour).get_truecolor()]
    red, green, blue = (
        part / 12.92 if part <= 0.03928 else ((part + 0.055) / 1.055) ** 2.4 for part in parts
    )
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


def contrast(one: str, other: str) -> float:
    """Return how well two colours are told apart: 1 if they are the same, 21 for black and white."""
    dark, bright = sorted((light(one), light(other)))
    return (bright + 0.05) / (dark + 0.05)


def weak(color_theme: ColorTheme, under: str, over: str, least: float) -> dict[str, float]:
    """Return the tones that can hardly be read, with their contrasts."""
    terminal = App().ansi_theme_dark
    shown = {
        tone: svg.paint(_style(color_theme.name, tone, under, over), terminal) for tone in Tone
    }
    contrasts = {str(tone): round(contrast(*seen[:2]), 1) for tone, seen in shown.items()}
    # Frames are no text: WCAG requires 3 of graphics, and they are on the plain background.
    limits = {Tone.FRAME.value: 1 if under or over else 3}
    return {tone: found for tone, found in contrasts.items() if found < limits.get(tone, least)}


@pytest.mark.parametrize("color_theme", KNOWN, ids=lambda color_theme: color_theme.name)
def test_every_tone_has_readable_contrast(color_theme: ColorTheme) -> None:
    places = {("", ""): READ, ("bar", ""): READ, ("", "marked"): READ, ("", "cursor"): SEEN}
    found = {place: weak(color_theme, *place, least) for place, least in places.items()}
    assert {place: tones for place, tones in found.items() if tones} == {}


def test_contrast_follows_wcag() -> None:
    assert contrast("#000000", "#ffffff") == pytest.approx(21)
    assert contrast("#777777", "#ffffff") == pytest.approx(4.48, abs=0.01)
    assert contrast("#ff0000", "#ff0000") == 1


@pytest.mark.parametrize("over", ["cursor", "marked"])
@pytest.mark.parametrize("tone", [Tone.CHIP, Tone.MATCH, Tone.HERE])
def test_cells_with_a_background_keep_their_colours_in_a_highlighted_row(
    tone: Tone, over: str
) -> None:
    plain, there = (_style("dark", tone, "", laid) for laid in ("", over))
    assert (there.color, there.bgcolor) == (plain.color, plain.bgcolor)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["light", "contrast"])
def test_theme_with_a_background_paints_it_everywhere(home: Home, name: str) -> None:
    async def play(shown: Screen) -> None:
        for key in ("1", "2", "^", "question_mark"):
            await shown.press(key)
            strips = shown.app.screen._compositor.render_strips()
            bare = [part.text for strip in strips for part in strip if not part.style.bgcolor]
            assert bare == []

    home.play(play, wishes=CockpitOptions(theme=name))


@pytest.mark.parametrize("place", [("bar", ""), ("", "cursor")])
@pytest.mark.parametrize("name", ["ansi", "mono"])
def test_reversed_text_is_uniform_and_chips_have_contrast(
    name: str, place: tuple[str, str]
) -> None:
    color_theme = THEMES[name]
    plain = color_theme.style(Tone.PLAIN, *place)
    assert plain.reverse
    for tone in (Tone.GOOD, Tone.BAD, Tone.WARN, Tone.NOTE, Tone.HEAD):
        found = color_theme.style(tone, *place)
        assert (found.reverse, found.color, found.bgcolor) == (True, None, None), tone
    for tone in (Tone.CHIP, Tone.MATCH, Tone.HERE):
        assert not color_theme.style(tone, *place).reverse, tone
