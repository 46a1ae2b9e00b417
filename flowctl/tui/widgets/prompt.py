"""The input line at the bottom: a command, a filter or a name, with completions above it.

`InputText` is the text with its cursor (pure); `Prompt` is the widget.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Canvas


@dataclass(frozen=True)
class InputText:
    """A text with a cursor."""

    text: str = ""
    at: int = 0

    def key(self, key: str, character: str | None) -> InputText:
        """Return the text after a key."""
        if (edit := _EDITS.get(key)) is not None:
            return edit(self)
        if character and character.isprintable():
            return self.insert(character)
        return self

    def insert(self, text: str) -> InputText:
        """Return the text with another one inserted at the cursor."""
        return InputText(self.text[: self.at] + text + self.text[self.at :], self.at + len(text))


def _move_left(typed: InputText) -> InputText:
    return replace(typed, at=max(0, typed.at - 1))


def _right(typed: InputText) -> InputText:
    return replace(typed, at=min(len(typed.text), typed.at + 1))


def _rub(typed: InputText) -> InputText:
    """Delete the character before the cursor."""
    if not typed.at:
        return typed
    return InputText(typed.text[: typed.at - 1] + typed.text[typed.at :], typed.at - 1)


def _word(typed: InputText) -> InputText:
    """Delete the word before the cursor."""
    kept = typed.text[: typed.at].rstrip()
    kept = kept[: kept.rfind(" ") + 1]
    return InputText(kept + typed.text[typed.at :], len(kept))


_EDITS: dict[str, Callable[[InputText], InputText]] = {
    "left": _move_left,
    "right": _right,
    "home": lambda typed: replace(typed, at=0),
    "end": lambda typed: replace(typed, at=len(typed.text)),
    "backspace": _rub,
    "ctrl+h": _rub,
    "delete": lambda typed: InputText(
        typed.text[: typed.at] + typed.text[typed.at + 1 :], typed.at
    ),
    "ctrl+u": lambda typed: InputText(typed.text[typed.at :], 0),
    "ctrl+k": lambda typed: InputText(typed.text[: typed.at], typed.at),
    "ctrl+w": _word,
    "ctrl+e": lambda typed: replace(typed, at=len(typed.text)),
}

Complete = Callable[[str], Sequence[str]]
"""Returns completions of a line, the best first."""


@dataclass
class Question:
    """A request for input."""

    sign: str
    """The prompt before the text, such as `:` or `/`."""
    done: Callable[[str], None]
    """Called with the text at Enter."""
    changed: Callable[[str], None] = lambda _text: None
    """Called with the text after each edit."""
    dropped: Callable[[], None] = lambda: None
    """Called if the user cancels."""
    complete: Complete = lambda _text: ()
    past: Sequence[str] = ()
    """Previous inputs, oldest first."""
    start: str = ""
    is_proposal: bool = False
    """Whether `start` is selected, so that typing replaces it."""
    hint: str = ""
    """Shown while the text is empty."""


class Prompt(Canvas):
    """The input line, visible while input is requested."""

    DEFAULT_CSS = "Prompt { dock: bottom; height: 1; display: none; }"

    def __init__(self) -> None:
        super().__init__(id="prompt")
        self.question: Question | None = None
        self.typed = InputText()
        self.offers: Sequence[str] = ()
        """Completions of the line."""
        self._chosen = -1
        """The index of the completion that Tab has inserted; -1 for none."""
        self._back = 0
        """How many previous inputs Up has gone back."""
        self._is_selected = False

    def open(self, question: Question) -> None:
        """Request input."""
        self.question = question
        self.typed = InputText(question.start, len(question.start))
        self._chosen = -1
        self._back = 0
        self._is_selected = question.is_proposal
        self._offer()
        self.styles.display = "block"

    def close(self) -> None:
        """Hide the input line."""
        self.question = None
        self.offers = ()
        self.styles.display = "none"

    def key(self, key: str, character: str | None) -> None:
        """Handle a key."""
        question = self.question
        if question is None:
            return
        self._replace_selection(is_text=bool(character and character.isprintable()))
        if key == "enter":
            self.close()
            question.done(self.typed.text)
        elif key == "escape" or (key == "backspace" and not self.typed.text):
            self.close()
            question.dropped()
        elif key in ("tab", "shift+tab"):
            self._take(1 if key == "tab" else -1)
        elif key in ("up", "down"):
            self._recall(1 if key == "up" else -1)
        else:
            self._edit(self.typed.key(key, character))

    def paste(self, text: str) -> None:
        """Insert a pasted text as one line."""
        self._replace_selection(is_text=True)
        self._edit(self.typed.insert(" ".join(text.split("\n")).strip()))

    def _replace_selection(self, *, is_text: bool) -> None:
        if self._is_selected and is_text:
            self.typed = InputText()
        self._is_selected = False

    def _edit(self, typed: InputText) -> None:
        self.typed = typed
        self._chosen = -1
        self._offer()
        if self.question:
            self.question.changed(typed.text)

    def _offer(self) -> None:
        self.offers = self.question.complete(self.typed.text) if self.question else ()
        self.draw()

    def _take(self, step: int) -> None:
        if self.offers:
            self._chosen = (self._chosen + step) % len(self.offers)
            chosen = self.offers[self._chosen]
            self.typed = InputText(chosen, len(chosen))
            self.draw()

    def _recall(self, step: int) -> None:
        past = self.question.past if self.question else ()
        self._back = max(0, min(self._back + step, len(past)))
        text = past[-self._back] if self._back else ""
        self.typed = InputText(text, len(text))
        self._offer()
        if self.question:
            self.question.changed(text)

    def draw(self) -> None:
        """Paint the line with its cursor."""
        if self.question is None:
            return
        text = self.typed.text
        at = self.typed.at
        hint = (f" {self.question.hint}", Tone.DIM) if not text else ""
        before = (text[:at], Tone.HERE if self._is_selected else Tone.PLAIN)
        after = text[at + 1 :]
        cursor = (text[at : at + 1] or " ", Tone.MATCH)
        self.paint([line((self.question.sign, Tone.HEAD), before, cursor, after, hint)])

    def offer_lines(self, limit: int) -> list[Line]:
        """Return the completions, with the chosen one marked."""
        first = max(0, min(self._chosen - limit // 2, len(self.offers) - limit))
        return [
            line(f" {offer} ", over="cursor" if first + n == self._chosen else "")
            for n, offer in enumerate(self.offers[first : first + limit])
        ]
