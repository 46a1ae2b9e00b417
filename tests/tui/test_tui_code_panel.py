"""The panel for code: what is typed and pasted is what it returns."""

import pytest

from flowctl.output.render.basics import highlighting
from flowctl.output.render.basics.highlighting import highlight
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.code_panel import CodePanel, Page
from tests.support.screen import Home, Screen


@pytest.mark.slow
def test_typed_lines_are_indented_and_joined(home: Home) -> None:
    texts: list[str] = []

    async def play(shown: Screen) -> None:
        shown.main_screen.open_panel(CodePanel(Page("Code", "", texts.append)))
        await shown.type("def f(x):")
        await shown.press("enter")
        await shown.type("return x + 1")
        await shown.press("enter")
        await shown.type("Y = 2")
        await shown.press("up", "home")
        await shown.type("if x: ")
        await shown.press("down", "home", "backspace")
        await shown.press("enter", "ctrl+s")

    home.play(play)
    assert texts == ["def f(x):\n    if x: return x + 1\n    Y = 2"]


@pytest.mark.slow
def test_a_second_function_begins_at_the_margin(home: Home) -> None:
    texts: list[str] = []
    rows = ("def f(x):", "if x:", "raise Stop", "", "return (", "1)")

    async def play(shown: Screen) -> None:
        shown.main_screen.open_panel(CodePanel(Page("Code", "", texts.append)))
        for row in rows:
            await shown.type(row)
            await shown.press("enter")
        await shown.press("backspace")
        await shown.type("def g(): pass")
        await shown.press("ctrl+s")

    home.play(play)
    assert texts == [
        "def f(x):\n    if x:\n        raise Stop\n\n    return (\n    1)\ndef g(): pass"
    ]


@pytest.mark.slow
def test_pasted_code_keeps_its_lines(home: Home) -> None:
    texts: list[str] = []

    async def play(shown: Screen) -> None:
        panel = CodePanel(Page("Code", "A = 1\nB = 2", texts.append))
        shown.main_screen.open_panel(panel)
        await shown.press("end")
        panel.paste("\r\nif A:\r\n    C = 3")
        await shown.type("4")
        await shown.press("pagedown", "end", "tab", "ctrl+s")

    home.play(play, size=(60, 12))
    assert texts == ["A = 1\nif A:\n    C = 34\nB = 2    "]


def test_code_is_highlighted() -> None:
    code = '@cached\ndef total(order):\n    """Add\n    up."""\n    return 2  # twice\n\ndef late(): pass'
    rows = highlight(code.split("\n"))
    found = {span.text.strip(): span.tone for row in rows for span in row.spans}
    assert (found["def"], found["return"]) == (Tone.STRONG, Tone.STRONG)
    assert (found["total"], found["late"]) == (Tone.NAME, Tone.NAME)
    assert (found['"""Add'], found['up."""']) == (Tone.GOOD, Tone.GOOD)
    assert found["# twice"] is Tone.DIM
    assert "\n".join(row.text for row in rows) == code


@pytest.mark.slow
def test_edits_are_undone_and_control_characters_are_not_sent(home: Home) -> None:
    texts, code = list[str](), "A = '\x1b[2J'\r\nB = 2\r\n"

    async def play(shown: Screen) -> None:
        shown.main_screen.open_panel(CodePanel(Page("Code", code, texts.append)))
        await shown.until_shows("A = '·[2J'")
        await shown.press("shift+down", "x", "ctrl+z", "ctrl+s")
        shown.main_screen.open_panel(CodePanel(Page("Code", code, texts.append)))
        await shown.press("x", "ctrl+g")

    home.play(play)
    assert texts == [code]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        (["escape"], "discarded"),
        (["x", "escape", "y"], "discarded"),
        (["x", "escape", "ctrl+s"], "xA"),
        (["x", "escape", "escape", "y", "escape", "enter", "escape", "n", "ctrl+s"], "xyA"),
    ],
)
def test_escape_goes_back_and_loses_changes_only_on_purpose(
    home: Home, keys: list[str], expected: str
) -> None:
    texts: list[str] = []
    page = Page("Code", "A", texts.append, discarded=lambda: texts.append("discarded"))

    async def play(shown: Screen) -> None:
        shown.main_screen.open_panel(CodePanel(page))
        await shown.until_shows("Ctrl-S save  Esc back")
        await shown.press(*keys)
        assert shown.main_screen.panel is None

    home.play(play)
    assert texts == [expected]


@pytest.mark.slow
def test_the_mouse_moves_the_cursor_and_presses_keys(home: Home) -> None:
    texts: list[str] = []

    async def play(shown: Screen) -> None:
        shown.main_screen.open_panel(CodePanel(Page("Code", "A = 1\nB = 2", texts.append)))
        await shown.until_shows("B = 2")
        await shown.pilot.click(offset=(shown.lines()[2].index("= 2"), 2))
        await shown.press("+")
        await shown.pilot.click(offset=(2, 29))
        await shown.until(lambda: texts, "the saved text")

    home.play(play)
    assert texts == ["A = 1\nB += 2"]


def test_typing_in_long_code_analyses_only_the_function_that_changes() -> None:
    rows = [f"def f{n // 2}(x):" if n % 2 == 0 else "    return x" for n in range(2000)]
    highlight(rows)
    known = highlighting._lines.cache_info().misses
    rows[1001] += " + 1"
    assert highlight(rows)[1001].text == "    return x + 1"
    assert highlighting._lines.cache_info().misses == known + 1
