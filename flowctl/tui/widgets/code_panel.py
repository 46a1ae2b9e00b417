"""The editor of the cockpit: a text area in a frame that fills the screen."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from textual import events
from textual.geometry import Size
from textual.widgets.text_area import Selection

from flowctl.base.text.formatting import printable
from flowctl.output.render.basics.boxes import box
from flowctl.output.render.basics.lines import Line, Span, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.code_area import CodeArea
from flowctl.tui.widgets.panels import Panel

_NOTE_LINES = 3
"""Maximum height of the note above the text."""


Keys = Sequence[tuple[str, str, Callable[["CodePanel"], None]]]
"""More keys of an editor, each with its label and function."""


class Remark(NamedTuple):
    """A note above the text, about one of its lines or, with 0, about all."""

    text: str
    line: int = 0
    tone: Tone = Tone.BAD


_QUESTION = Remark(
    "Discard your changes?  y: discard   Ctrl-S: save   Enter, Esc, n: continue", tone=Tone.WARN
)


@dataclass(frozen=True)
class Page:
    """A text to edit."""

    title: str
    text: str
    done: Callable[[str], None]
    """Called with the saved text, also if it is unchanged."""
    suffix: str = ".py"
    check: Callable[[str], Remark | None] = lambda _text: None
    """Returns why a text cannot be saved; the editor stays open then."""
    remark: Remark | None = None
    selected: str = ""
    """A part of the text that the first key replaces."""
    keys: Keys = ()
    discarded: Callable[[], None] = lambda: None
    """Called when the editor is left without saving."""


class CodePanel(Panel):
    """Edits a page."""

    DEFAULT_CSS = "CodePanel > CodeArea { position: absolute; }"

    def __init__(self, page: Page) -> None:
        super().__init__()
        self.page = page
        self.title = page.title
        self._remark = page.remark
        self.area = CodeArea(page.text, is_python=page.suffix == ".py")
        self._start = self.area.text

        self._is_used = False
        """Whether the user has pressed a key or pasted."""
        self._is_leaving = False
        """Whether the question about unsaved changes is shown."""

        self._keys: dict[str, tuple[str, Callable[[CodePanel], None]]] = {
            "ctrl+s": ("save", CodePanel.save),
            "escape": ("back", CodePanel._go_back),
            "ctrl+z": ("undo", lambda panel: panel.area.undo()),
            **{key: (label, act) for key, label, act in page.keys},
        }

        if page.remark:
            self._go(page.remark.line)
        elif page.selected:
            start = page.text.index(page.selected)
            ends = start, start + len(page.selected)
            self.area.selection = Selection(*map(self._location, ends))

    def _location(self, index: int) -> tuple[int, int]:
        *above, last_line = self.page.text[:index].split("\n")
        return len(above), len(last_line)

    @property
    def text(self) -> str:
        """The edited text; exactly that of the page unless it was changed."""
        return self.area.text if self.is_changed else self.page.text

    @property
    def is_changed(self) -> bool:
        """Whether the text differs from that of the page."""
        return self.area.text != self._start

    def compose(self) -> Iterator[CodeArea]:
        """Create the text area."""
        yield self.area

    def capture_mouse(self, capture: bool = True) -> None:
        """Leave the mouse to the text area; nothing else is visible."""

    def on_mount(self) -> None:
        """Scroll to the cursor when the text has its size."""
        self.call_after_refresh(self.area.scroll_cursor_visible, center=True)

    def place(self, screen: Size) -> None:
        """Fill the screen with the frame, the note and the keys."""
        width, height = screen
        remark = _QUESTION if self._is_leaving else self._remark
        note = list[Line]()
        if remark:
            where = f"line {remark.line}: " if remark.line else ""
            message = line((printable(f"{where}{remark.text}"), remark.tone))
            note = [line(" ", *row.spans) for row in wrap_words(message, width - 2)[:_NOTE_LINES]]
        room = max(3, height - 1 - len(note))
        self.styles.width = width
        self.styles.height = height
        self.styles.offset = (0, 0)
        self.area.styles.width = max(1, width - 4)
        self.area.styles.height = room - 2
        self.area.styles.offset = 2, 1 + len(note)
        state = [Span("changed", Tone.WARN)] if self.is_changed else []
        frame = box((), width, room, [Span(printable(self.title))], state, focused=True)
        self.paint([*note, *frame, line(" ", *self._hints(), over="bar")])

    def _hints(self) -> Iterator[Span]:
        for key, (label, _) in self._keys.items():
            yield Span("Esc" if key == "escape" else key.title().replace("+", "-"), Tone.KEY)
            yield Span(f" {label}  ", Tone.DIM)

    def on_click(self, event: events.Click) -> None:
        """Press the key whose hint was clicked."""
        event.stop()
        event.prevent_default()
        hints = [*self._hints()]
        x = event.x - 1
        for key, name, label in zip(self._keys, hints[::2], hints[1::2], strict=True):
            if event.y == self.size.height - 1 and 0 <= x < len(name.text + label.text):
                self.key(key, None)
            x -= len(name.text + label.text)

    def show(self, remark: Remark) -> None:
        """Show a note, and put the cursor on its line."""
        self._remark = remark
        self._go(remark.line)
        self.draw()

    def suggest(self, remark: Remark) -> None:
        """Show a note that was read after the editor opened; a cursor that is in use stays."""
        if self.open and self._is_used:
            self._remark = remark
            self.draw()
        elif self.open:
            self.show(remark)

    def _go(self, number: int) -> None:
        if 0 < number <= self.area.document.line_count:
            row = self.area.document[number - 1]
            self.area.selection = Selection.cursor((number - 1, len(row) - len(row.lstrip())))
            if self.area.is_mounted:
                self.call_after_refresh(self.area.scroll_cursor_visible, center=True)

    def key(self, key: str, character: str | None) -> None:
        """Handle a key of the editor, or pass it to the text."""
        was_leaving = self._is_leaving
        self._is_leaving = False
        self._is_used = True
        if key == "ctrl+g" or (was_leaving and key == "y"):
            self._discard()
        elif was_leaving and key in ("escape", "enter", "n"):
            pass
        elif binding := self._keys.get(key):
            _, act = binding
            act(self)
        else:
            self.area.press(key, character)
        if self.open:
            self.draw()

    def _go_back(self) -> None:
        self._is_leaving = self.is_changed
        if not self._is_leaving:
            self._discard()

    def _discard(self) -> None:
        self.close()
        self.page.discarded()

    def paste(self, text: str) -> None:
        """Insert a pasted text with its lines."""
        self._is_leaving = False
        self._is_used = True
        self.area.type(text.replace("\r\n", "\n").replace("\r", "\n"))
        self.draw()

    def save(self, text: str | None = None) -> None:
        """Close the editor and pass on its text, or another one, unless that has a problem."""
        if text is not None:
            self.area.replace(text, (0, 0), self.area.document.end)
        if problem := self.page.check(self.text):
            self.show(problem._replace(text=f"{problem.text}. Correct it, or leave with Esc."))
        else:
            self.close()
            self.page.done(self.text)
