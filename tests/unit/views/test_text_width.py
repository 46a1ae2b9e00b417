"""What takes two cells is counted as two, or old cells stay on the screen."""

import pytest
from rich.cells import cell_len

from flowctl.output.render.basics import text_width
from flowctl.output.render.basics.lines import changes, cut_off, line, wrap_words
from flowctl.output.render.basics.listing import elide
from flowctl.tui.widgets import pager


@pytest.mark.parametrize(
    "text", ["plain", "Zoë 東京 40", "✅ done", "한국어", "e\u0301a", "│ ▲ 3→4 …", "🚀"]
)
def test_a_text_is_as_wide_as_the_terminal_makes_it(text: str) -> None:
    assert text_width.size(text) == cell_len(text)
    assert "".join(text_width.split(text)) == text


def test_text_after_wide_characters_is_painted_in_the_right_column() -> None:
    old, new = line("東京 40}"), line("東京 6}")
    assert list(changes([old], [new])) == [(0, 5, 3)]


@pytest.mark.parametrize("width", range(3, 12))
def test_wide_characters_are_never_cut_in_half(width: int) -> None:
    text = "a東京大阪b名古屋"
    assert cell_len(cut_off(line(text), width).text) <= width
    assert cell_len(elide(text, width)) <= width
    for fold in (wrap_words, pager.wrap_line):
        pieces = [item.text for item in fold(line(text), width)]
        assert "".join(pieces) == text
        assert max(map(cell_len, pieces)) <= width
    assert cell_len("".join(span.text for span in pager.cut(line(text).spans, width))) == 16 - width
