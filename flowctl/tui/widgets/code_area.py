"""Textual's text area with Python's indentation and highlighting; it sends only changed cells."""

import re
from itertools import zip_longest
from typing import Any, Self, cast

from rich.style import Style
from rich.text import Text
from textual import events
from textual.binding import Binding
from textual.geometry import Region
from textual.strip import Strip
from textual.widgets import TextArea
from textual.widgets.text_area import TextAreaTheme

from flowctl.output.render.basics.ascii_text import to_ascii
from flowctl.output.render.basics.highlighting import highlight
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.text_width import split
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Painter

_LAST_OF_BLOCK = re.compile(r"\s*(return|raise|pass|break|continue)\b")
_ACTIONS = {binding.key: binding.action for binding in Binding.make_bindings(TextArea.BINDINGS)} | {
    "ctrl+h": "delete_left"
}
"""What keys do in Textual's text area; `(True)` after an action extends the selection."""


class CodeArea(TextArea, can_focus=False):
    """A text to edit.

    It gets its keys from `press`: with the focus, they could overtake earlier ones.
    """

    DEFAULT_CSS = """
    CodeArea, CodeArea:focus { border: none; padding: 0; scrollbar-size: 0 0; \
background: $background; }
    """
    _is_due = False
    """Whether a comparison with the painted lines is pending."""

    def __init__(self, text: str, *, is_python: bool) -> None:
        self._is_python = is_python
        self._indent = " " * (4 if is_python else 2)
        self._painted: list[Strip] = []
        self._toned: tuple[list[str], list[Line]] = [], []
        """Lines of text, and the same with tones."""
        super().__init__(text, show_line_numbers=True, max_checkpoints=1000)
        self.cursor_blink = self.match_cursor_bracket = False
        self.set_reactive(TextArea.has_focus, True)  # only then it paints the cursor

    def on_mount(self) -> None:
        """Use the colours of the cockpit."""
        tones = cast("Painter", self.app).color_theme.styles
        self.register_theme(
            TextAreaTheme(
                "flowctl",
                base_style=Style(),
                gutter_style=tones[Tone.DIM],
                cursor_style=tones[Tone.MATCH],
                cursor_line_style=Style(),
                cursor_line_gutter_style=tones[Tone.HEAD],
                selection_style=Style(reverse=True),
            )
        )
        self.theme = "flowctl"

    def on_click(self, event: events.Click) -> None:
        """Keep clicks from the panel around it."""
        event.stop()

    def get_line(self, line_index: int) -> Text:
        """Return a line with colours, and with a dot for each control character."""
        rows = self.document.lines
        painter = cast("Painter", self.app)
        if self._toned[0] != rows:
            self._toned = [*rows], highlight(rows) if self._is_python else [*map(line, rows)]
        styled = Text(end="", no_wrap=True)
        for text, tone in self._toned[1][line_index].spans:
            shown = "".join(char if char.isprintable() or char == "\t" else "·" for char in text)
            styled.append(
                to_ascii(shown) if painter.ascii else shown, painter.color_theme.style(tone)
            )
        return styled

    def refresh(self, *regions: Region, repaint: bool = True, **how: Any) -> Self:
        """Repaint only the cells that differ; Textual sends all lines for each key."""
        if not self.is_mounted or not repaint or any(how.values()):
            self._painted = []
            return super().refresh(*regions, repaint=repaint, **how)
        if not self._is_due:
            self._is_due = True
            self.call_later(self._paint_changes)
        return self

    def _paint_changes(self) -> None:
        self._is_due = False
        before = self._painted
        self._painted = [*map(self.render_line, range(self.size.height))]
        if len(before) != len(self._painted):
            super().refresh()
            return
        for y, (old, new) in enumerate(zip(before, self._painted, strict=True)):
            if old is not new and (xs := _differing_cells(old, new)):
                super().refresh(Region(xs[0], y, xs[-1] - xs[0] + 1, 1))

    def press(self, key: str, character: str | None) -> None:
        """Handle a key."""
        row, column = min(self.selection)
        before = self.document[row][:column]
        if key == "enter":
            self._break(before)
        elif key == "tab":
            self.type(self._indent)
        elif key == "backspace" and self.selection.is_empty and before and not before.strip(" "):
            stop = (column - 1) // len(self._indent) * len(self._indent)
            self.delete((row, stop), (row, column))
        elif key in _ACTIONS:
            name, _, selects = _ACTIONS[key].partition("(")
            getattr(self, f"action_{name}")(*([True] if selects else []))
        elif character and character.isprintable():
            self.type(character)

    def type(self, text: str) -> None:
        """Insert a text in place of the selection."""
        self.replace(text, *self.selection, maintain_selection_offset=False)

    def _break(self, before: str) -> None:
        """Begin a new line, indented like this one.

        It is indented further after a colon, and less after `return` and the like.
        """
        (first, _), (last, column) = sorted(self.selection)
        after = self.document[last][column:]
        indent = before[: len(before) - len(before.lstrip())]
        if before.rstrip().endswith(":"):
            indent += "\t" if "\t" in indent else self._indent
        elif _ends_block(before) and not after.strip():
            indent = indent.removesuffix(self._indent)
        # A recipe can show code as a block only if no line ends with a space.
        ends = (first, len(before.rstrip())), (last, column + len(after) - len(after.lstrip()))
        self.replace(f"\n{indent}", *ends, maintain_selection_offset=False)


def _ends_block(row: str) -> bool:
    """Return whether a line is a complete statement that leaves its block."""
    is_open = sum(map(row.count, "([{")) > sum(map(row.count, ")]}")) or row.count('"""') % 2
    return bool(_LAST_OF_BLOCK.match(row)) and not is_open and not row.endswith("\\")


def _differing_cells(old: Strip, new: Strip) -> list[int]:
    """Return the columns in which two lines differ."""
    if old == new:
        return []
    left, right = (
        [(cell, part.style) for part in strip for cell in split(part.text)] for strip in (old, new)
    )
    return [x for x, (one, other) in enumerate(zip_longest(left, right)) if one != other]
