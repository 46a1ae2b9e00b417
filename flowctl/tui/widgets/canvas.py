"""The widget that paints lines and sends only changed cells to the terminal.

Textual's table repaints itself completely for each changed cell, which takes 12 kB instead of a few
hundred bytes per second.

A `Line` consists of spans: texts with a `Tone` such as `WARN`, which the theme maps to a style. The
`over` of a line is painted above its tones, and that of a canvas below them.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Protocol, cast

from rich.cells import cell_len, set_cell_size
from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.geometry import Region
from textual.message import Message
from textual.strip import Strip
from textual.widget import Widget

from flowctl.output.render.basics.ascii_text import to_ascii
from flowctl.output.render.basics.lines import EMPTY, Line, changes
from flowctl.tui.widgets.themes import ColorTheme
lazy from flowctl.output.render.basics.tones import Tone
lazy from flowctl.tui.widgets.themes import THEMES

_FAR = 10**9
"""More than any number of lines."""
_RIGHT = 3
"""The number of the right mouse button."""


class Painter(Protocol):
    """The part of the application that a canvas uses."""

    color_theme: ColorTheme
    ascii: bool
    """Whether only ASCII characters are sent."""


class Canvas(Widget, inherit_bindings=False):
    """A widget that shows styled lines."""

    DEFAULT_CSS = "Canvas { height: 1fr; width: 1fr; }"
    over = ""
    """The background style of every line, such as that of a bar."""

    def __init__(self, name: str | None = None, id: str | None = None) -> None:  # noqa: A002
        super().__init__(name=name, id=id)
        self.lines: list[Line] = []

    @property
    def painter(self) -> Painter:
        """The application."""
        return cast("Painter", self.app)

    def paint(self, lines: Sequence[Line]) -> None:
        """Show new lines; unchanged cells are not repainted."""
        fresh = list(lines)
        width, height = self.size
        # A size of -1 means the whole line.
        dirty = [
            Region(x, y, min(size if size >= 0 else width, width - x), 1)
            for y, x, size in changes(self.lines, fresh)
            if y < height and x < width
        ]
        self.lines = fresh
        if dirty:
            self.refresh(*dirty)

    def show_at(self, x: int, y: int, lines: Sequence[Line]) -> None:
        """Show lines at a position over other widgets, in the size they need; hide it if none."""
        self.display = bool(lines)
        if lines:
            width = max(cell_len(line.text) for line in lines)
            self.styles.width = min(width, self.screen.size.width - x)
            self.styles.height = len(lines)
            self.styles.offset = (x, y)
        if list(lines) != self.lines:
            # The size on the screen follows only with the next layout: paint all, not what changed.
            self.lines = list(lines)
            self.refresh()

    def render_line(self, y: int) -> Strip:
        """Return a line in the format of Textual."""
        shown = self.lines[y] if y < len(self.lines) else EMPTY
        painter = self.painter
        return strip(
            shown, self.size.width, painter.color_theme, self.over, ascii_only=painter.ascii
        )


class Scrollable(Canvas):
    """A window over many lines or items, moved by keys and the mouse wheel."""

    class Moved(Message):
        """The cursor or the visible part has moved."""

    class Refitted(Message):
        """The content was laid out for another size, so `extent` may have changed."""

    class Opened(Message):
        """An item was double-clicked."""

    class MenuRequested(Message):
        """An item was clicked with the right button."""

    @property
    def page(self) -> int:
        """The number of visible lines."""
        return max(1, self.size.height)

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible line and the number of lines, for a scroll bar; zeros without one."""
        return 0, 0

    def move(self, step: int) -> None:
        """Move by some items."""

    def move_lines(self, step: int) -> None:
        """Move by approximately `step` lines."""
        self.move(step)

    def edge(self, side: int) -> None:
        """Move to the beginning (-1) or to the end (1)."""
        self.move(side * _FAR)

    def on_click(self, event: events.Click) -> None:
        """Request a menu for the clicked item, which the widget has selected before."""
        if event.button == _RIGHT:
            self.post_message(self.MenuRequested())

    def on_resize(self) -> None:
        """Report the new layout; Textual calls the handlers of subclasses first."""
        self.post_message(self.Refitted())

    def on_mouse_scroll_down(self) -> None:
        """Move down."""
        self.move_lines(3)

    def on_mouse_scroll_up(self) -> None:
        """Move up."""
        self.move_lines(-3)


class Bar(Canvas):
    """A line or two with a background."""

    DEFAULT_CSS = "Bar { height: 1; }"
    over = "bar"

    class Clicked(Message):
        """The bar was clicked."""

        def __init__(self, bar: Bar, x: int, y: int) -> None:
            super().__init__()
            self.bar = bar
            self.x = x
            self.y = y

    def on_click(self, event: events.Click) -> None:
        """Report the clicked cell."""
        self.post_message(self.Clicked(self, event.x, event.y))


def strip(
    shown: Line, width: int, color_theme: ColorTheme, under: str = "", *, ascii_only: bool = False
) -> Strip:
    """Return a line in exactly `width` cells."""
    segments = []
    room = width
    for text, tone in shown.spans:
        if room <= 0:
            break
        encodable = to_ascii(text) if ascii_only else text
        size = len(encodable) if encodable.isascii() else cell_len(encodable)
        if size > room:
            encodable = set_cell_size(encodable, room)
            size = room
        segments += _underline(encodable, _style(color_theme.name, tone, under, shown.over))
        room -= size
    if room > 0:
        segments.append(Segment(" " * room, _style(color_theme.name, "plain", under, shown.over)))
    return Strip(segments, width)


def _underline(text: str, style: Style) -> list[Segment]:
    """Return a text as segments; spaces at its ends are not underlined."""
    if not style.underline or text == text.strip():
        return [Segment(text, style)]
    word = text.strip()
    bare = style + _BARE
    before = len(text) - len(text.lstrip())
    after = len(text) - len(word) - before
    parts = [(" " * before, bare), (word, style), (" " * after, bare)]
    return [Segment(part, look) for part, look in parts if part]


_BARE = Style(underline=False)


@lru_cache(512)
def _style(name: str, tone: str, under: str, over: str) -> Style:
    return THEMES[name].style(Tone(tone), under, over)
