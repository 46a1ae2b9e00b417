"""Boxes over the view: confirmations, help, lists to choose from, messages; one at a time."""

from collections.abc import Callable, Sequence

from textual import events
from textual.geometry import Size

from flowctl.base.text.formatting import one_line
from flowctl.output.render.basics.boxes import box, with_scroll_bar
from flowctl.output.render.basics.lines import Line, Span, line, wrap_words
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Canvas
from flowctl.tui.widgets.prompt import InputText

_FAR = 10**6
"""More than any number of lines."""
_LONGEST_COMMAND = 300
"""Characters that a question shows of a command, which may name thousands of calls."""


class Panel(Canvas):
    """A box with a title, content and a footer. Subclasses handle the keys."""

    DEFAULT_CSS = "Panel { layer: over; position: absolute; }"
    title = ""
    foot = ""

    def __init__(self) -> None:
        super().__init__()
        self.top = 0
        self.open = True

    def content(self, width: int) -> Sequence[Line]:
        """Return the content, at most `width` cells wide."""
        return ()

    def key(self, key: str, character: str | None) -> None:
        """Handle a key; the keys that scroll are the same in all panels."""
        page = max(1, self.size.height - 3)
        steps = {
            "j": 1,
            "down": 1,
            "pagedown": page,
            "space": page,
            "ctrl+f": page,
            "k": -1,
            "up": -1,
            "pageup": -page,
            ")": page // 2,
            "ctrl+d": page // 2,
            "(": -page // 2,
            "ctrl+u": -page // 2,
            "G": _FAR,
            "end": _FAR,
            "g": -_FAR,
            "home": -_FAR,
        }

        if key in steps or character in steps:
            self.top += steps.get(key, steps.get(character or "", 0))
            self.draw()
        elif key in ("escape", "q", "enter"):
            self.close()

    def paste(self, text: str) -> None:
        """Handle a pasted text."""

    def on_mount(self) -> None:
        """Capture the mouse, so that the view behind gets no clicks."""
        self.capture_mouse()

    def on_click(self, event: events.Click) -> None:
        """Handle a click; outside of the box it has the effect of Esc."""
        event.stop()
        width, height = self.size
        if not (0 <= event.x < width and 0 <= event.y < height):
            self.key("escape", None)
        elif event.y == height - 1:
            self.key(*key_in(self.foot, event.x - 3))
        elif event.y > 0:
            self.click_row(event.y - 1 + self.top)

    def click_row(self, row: int) -> None:
        """Handle a click on a line of the content."""

    def on_mouse_scroll_down(self) -> None:
        """Scroll down by a line."""
        self.key("down", None)

    def on_mouse_scroll_up(self) -> None:
        """Scroll up by a line."""
        self.key("up", None)

    def close(self) -> None:
        """Close the box. It is removed later, but gets no more keys."""
        self.open = False
        self.release_mouse()
        self.remove()

    def place(self, screen: Size) -> None:
        """Set the size for the content, centre the box, and paint it."""
        most = max(10, min(screen.width, 100) - 4)
        lines = list(self.content(most - 4))
        inner = max([size(row.text) for row in lines] + [len(self.title) + 4, len(self.foot) + 2])
        width = min(most, inner + 4)
        height = min(screen.height - 2, len(lines) + 2)
        self.styles.width = width
        self.styles.height = height
        self.styles.offset = ((screen.width - width) // 2, max(0, (screen.height - height) // 2))
        self._paint_box(lines, width, height)

    def draw(self) -> None:
        """Adapt the size and repaint."""
        self.place(self.app.size)

    def _paint_box(self, lines: Sequence[Line], width: int, height: int) -> None:
        room = height - 2
        self.top = max(0, min(self.top, len(lines) - room))
        visible = lines[self.top : self.top + room]
        scroll_hint = " ↓ more" if self.top + room < len(lines) else ""
        fresh = box(visible, width, height, [Span(self.title)], focused=True)
        fresh = with_scroll_bar(fresh, self.top, room, len(lines))
        foot = f" {self.foot}{scroll_hint} "[: width - 3] if self.foot or scroll_hint else ""
        rest = "─" * (width - 3 - len(foot))
        fresh[-1:] = [line(("╰─", Tone.FOCUS), (foot, Tone.DIM), (f"{rest}╯", Tone.FOCUS))]
        # The size on the screen follows only with the next layout: paint all, not what changed.
        self.lines = fresh
        self.refresh()


def key_in(foot: str, x: int) -> tuple[str, str | None]:
    """Return the key named by the clicked part of a footer; empty if there is none.

    >>> key_in("y yes   Enter, Esc, n: no", 3), key_in("y yes   Enter, Esc, n: no", 10)
    (('y', 'y'), ('enter', None))
    >>> key_in("Space select   → keys", 0), key_in("Space select   → keys", 15)
    (('space', None), ('right', None))
    """
    start = 0
    for piece in foot.split("   "):
        if start <= x < start + len(piece):
            word = piece.split()[0].strip(",:")
            if named := _NAMED.get(word):
                return named, None
            return (word, word) if len(word) == 1 else ("", None)
        start += len(piece) + 3
    return "", None


_NAMED = {"Enter": "enter", "Esc": "escape", "Space": "space", "Tab": "tab", "→": "right"}
"""The keys that footers name, without those that are a character."""


class Dialog(Panel):
    """Asks for confirmation of a change: with `y`, or by typing a name."""

    def __init__(
        self,
        lines: Sequence[Line],
        yes: Callable[[], None],
        name: str,
        title: str,
        commands: Sequence[str],
        copy: Callable[[str], None],
    ) -> None:
        super().__init__()
        self._lines = lines
        self._yes = yes
        self.title = title or "Are you sure?"
        self._required_text = name
        self._commands = commands
        self._copy = copy
        self.typed = InputText()
        self._missed = False
        copying = "   Y: copy the command" if commands else ""
        self.foot = (
            "type the name, Enter   Esc: no" if name else f"y: yes   Enter, Esc, n: no{copying}"
        )

    def content(self, width: int) -> Sequence[Line]:
        """Return the question and the typed text."""
        lines = [row for prompt in self._lines for row in wrap_words(prompt, width)]
        if self._commands:
            first, *others = self._commands
            if len(first) > _LONGEST_COMMAND:
                first = one_line(first, _LONGEST_COMMAND)
            others_text = f"  (and {len(others)} more)" if others else ""
            command_line = line(("$ ", Tone.DIM), (f"{first}{others_text}", Tone.NOTE))
            lines += [line(""), *wrap_words(command_line, width)]
        if self._required_text:
            typed = (self.typed.text, Tone.STRONG)
            prompt = f"type {self._required_text} to confirm: "
            lines += [line(""), line(prompt, typed, (" ", Tone.MATCH))]
        if self._missed:
            lines.append(line(("the name does not match: nothing was done", Tone.WARN)))
        return lines

    def key(self, key: str, character: str | None) -> None:
        """Handle the answer; Enter alone means no."""
        if key == "escape":
            self.close()
        elif key in ("up", "down", "pageup", "pagedown"):
            super().key(key, character)
        elif self._required_text:
            self.top = _FAR  # the typed name is in the last line
            self._spell(key, character)
        elif character == "y":
            self.close()
            self._yes()
        elif character == "Y" and self._commands:
            self._copy("\n".join(self._commands))
        elif key == "enter" or character in ("n", "q"):
            self.close()

    def _spell(self, key: str, character: str | None) -> None:
        typed = self.typed.text.strip()
        if key == "enter" and typed in ("", self._required_text):
            self.close()
            if typed:
                self._yes()
            return
        # After a wrong name the box stays open, so that the view does not get the next keys.
        self._missed = key == "enter"
        self.typed = InputText() if self._missed else self.typed.key(key, character)
        self.draw()

    def paste(self, text: str) -> None:
        """Insert a pasted name."""
        self.typed = self.typed.insert(text.strip())
        self.draw()


class Invitation(Dialog):
    """Offers something that changes nothing, so Enter accepts it."""

    def __init__(self, title: str, lines: Sequence[Line], yes: Callable[[], None]) -> None:
        super().__init__(lines, yes, "", title, (), lambda _command: None)
        self.foot = "Enter, y: yes   Esc, n: no"

    def key(self, key: str, character: str | None) -> None:
        """Handle the answer."""
        super().key(key, "y" if key == "enter" else character)


class TextSheet(Panel):
    """Text to read, such as help or messages; `/` shows only matching lines."""

    def __init__(
        self,
        title: str,
        lines: Sequence[Line],
        foot: str = "/ search   Esc close",
        *,
        end: bool = False,
        indent: int = 0,
    ) -> None:
        """A line that begins with a space continues in the column `indent`."""
        super().__init__()
        self.title = title
        self.foot = foot
        self._lines = lines
        self._indent = indent
        self.top = _FAR if end else 0
        self.search: InputText | None = None
        """The search text; None if there is no search."""

    def content(self, width: int) -> Sequence[Line]:
        """Return the matching lines, wrapped to the width."""
        return [
            piece
            for row in self._matching_lines()
            for piece in wrap_words(row, width, self._indent if row.text.startswith(" ") else 0)
        ]

    def _matching_lines(self) -> Sequence[Line]:
        if self.search is None:
            return self._lines
        needle = self.search.text.lower()
        matching = [row for row in self._lines if needle in row.text.lower()]
        head = line(("/", Tone.HEAD), self.search.text, (" ", Tone.MATCH))
        return [head, *(matching or [line(("no match", Tone.DIM))])]

    def key(self, key: str, character: str | None) -> None:
        """Handle a key: it edits the search text, or scrolls."""
        typed = self.search
        moves = key in ("up", "down", "pageup", "pagedown")
        if typed is None and character == "/":
            self.search = InputText()
        elif typed is None or moves or key == "enter":
            super().key(key, character)
            return
        elif key == "escape" or (key == "backspace" and not typed.text):
            self.search = None
        else:
            self.search = typed.key(key, character)
        self.top = 0
        self.draw()


class Chooser(Panel):
    """A list that is filtered while the user types; Enter selects an option."""

    foot = "type to search   Enter select   Esc close"
    sign = "> "
    """The prompt before the typed text."""
    most = 16
    """How many options are shown at once."""

    def __init__(
        self,
        title: str,
        options: Callable[[str], Sequence[tuple[Line, Callable[[], None]]]],
    ) -> None:
        super().__init__()
        self.title = title
        self._options = options
        self.typed = InputText()
        self._chosen = self._first = 0

    def content(self, width: int) -> Sequence[Line]:
        """Return the typed text and the matching options."""
        matching = self._options(self.typed.text)
        self._chosen = max(0, min(self._chosen, len(matching) - 1))
        room = max(1, min(self.app.size.height - 6, self.most))
        first = self._first = max(0, min(self._chosen - room // 2, len(matching) - room))
        shown = [
            Line(option.spans, "cursor" if n == self._chosen else "")
            for n, (option, _) in enumerate(matching)
        ][first : first + room]
        blank = [line("")] * (room - len(shown))
        wide = line(" " * (width - 2)) if shown else line(("no match", Tone.DIM))
        head = line((self.sign, Tone.HEAD), self.typed.text, (" ", Tone.MATCH))
        return [head, *shown, *blank, wide]

    def click_row(self, row: int) -> None:
        """Select the clicked option."""
        chosen = self._first + row - 1
        if row and chosen < len(self._options(self.typed.text)):
            self._chosen = chosen
            self.key("enter", None)

    def key(self, key: str, character: str | None) -> None:
        """Take a key."""
        if key in ("up", "down", "tab", "shift+tab", "pageup", "pagedown"):
            steps = {"up": -1, "shift+tab": -1, "pageup": -10, "pagedown": 10}
            self._chosen += steps.get(key, 1)
            self.draw()
        elif key == "escape":
            self.close()
        elif key == "enter":
            matching = self._options(self.typed.text)
            self.close()
            if matching:
                matching[self._chosen][1]()
        else:
            self.typed = self.typed.key(key, character)
            self._chosen = 0
            self.draw()

    def paste(self, text: str) -> None:
        """Insert a pasted text as one line."""
        self.typed = self.typed.insert(" ".join(text.split("\n")).strip())
        self._chosen = 0
        self.draw()
