"""A panel with settings.

Each has one line, with its help and errors in place, and a form for its parts.
"""

from collections.abc import Callable, Sequence
from typing import Protocol

from flowctl.base.text.formatting import one_line
from flowctl.errors import FlowError
from flowctl.features.editor.rules.form import Field
from flowctl.features.editor.rules.form_document import Path
from flowctl.features.editor.rules.form_text import quote, unquote
from flowctl.output.render.basics.lines import Line, cut_off, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.panels import Panel
from flowctl.tui.widgets.prompt import InputText

_HELP = 4
"""Lines below the fields for the help, or an error."""


class Settings(Protocol):
    """What a form shows and changes."""

    @property
    def problem(self) -> str:
        """Why the last changes are not effective yet; empty if they are."""

    def title(self, path: Path) -> str:
        """Return the title of a form."""

    def fields(self, path: Path) -> Sequence[Field]:
        """Return the fields of a form; none if its object was deleted."""

    def change(self, path: Path, field: Field, text: str) -> Path:
        """Set a field; return the path of the form, which a change of its object may have moved.

        Raises:
            FlowError: the text is invalid.
        """

    def reason(self, error: FlowError) -> str:
        """Return an error for people."""

    def write(self, title: str, text: str, done: Callable[[str], None]) -> None:
        """Let the user edit a text in the editor, which closes the form."""

    def show(self, form: Form) -> None:
        """Open a form again."""


class Form(Panel):
    """A form whose fields are changed one by one."""

    def __init__(self, settings: Settings, path: Path = ()) -> None:
        super().__init__()
        self._settings = settings
        self._path = path
        self._start = path
        self._at = 0
        self._first = 0
        self._error = ""
        self._typed: InputText | None = None
        """The text of the selected field while it is edited."""
        self._was_warned = False
        """Whether the next Esc discards changes."""

    @property
    def foot(self) -> str:  # type: ignore[override]  # it depends on the state
        """The keys that work now."""
        field = self._selected_field()
        if self._typed is not None:
            choice = "Tab next value   " if field and field.choices else ""
            empty = "" if field and (field.is_entry or field.is_new) else "   empty: default"
            return f"Enter accept   {choice}Esc cancel{empty}"
        keys = _keys(field)
        if self._path:
            keys.append("S network")
        return "   ".join([*keys, "Esc back" if self._is_inner else "Esc close"])

    @property
    def _is_inner(self) -> bool:
        """Whether Esc leads to another form."""
        return len(self._path) > len(self._start)

    def _selected_field(self) -> Field | None:
        fields = self._settings.fields(self._path)
        self._at = max(0, min(self._at, len(fields) - 1))
        return fields[self._at] if fields else None

    def content(self, width: int) -> Sequence[Line]:
        """Return the fields that there is room for, and the help of the selected one."""
        self.title = self._settings.title(self._path)
        fields = self._settings.fields(self._path)
        if not fields:
            return [line("it does not exist any more")]
        self._at = max(0, min(self._at, len(fields) - 1))
        room = max(1, self.app.size.height - 5 - _HELP)
        first = self._first = max(0, min(self._at - room // 2, len(fields) - room))
        name_width = min(max(len(field.name) for field in fields) + 2, width // 2)
        rows = [
            self._row(field, number == self._at, name_width, width)
            for number, field in enumerate(fields)
        ][first : first + room]
        scroll_hint = "↓ more" if first + room < len(fields) else ""
        return [
            *rows,
            line((f"{scroll_hint:<{width}}", Tone.DIM)),
            *self._help(fields[self._at], width),
        ]

    def _row(self, field: Field, is_selected: bool, name_width: int, width: int) -> Line:
        name = (f"{one_line(field.name, name_width - 1):<{name_width}}", Tone.NAME)
        if is_selected and self._typed is not None:
            # A long text is scrolled, so that the cursor stays visible.
            left = max(0, self._typed.at - (width - name_width - 1))
            text = self._typed.text[left:]
            at = self._typed.at - left
            shown = line(name, text[:at], (text[at : at + 1] or " ", Tone.MATCH), text[at + 1 :])
            return cut_off(shown, width)
        value = (field.text, Tone.STRONG) if field.text else (field.default or "-", Tone.DIM)
        row = cut_off(line(name, value), width)
        return Line(row.spans, "cursor") if is_selected else row

    def _help(self, field: Field, width: int) -> list[Line]:
        """Return the help of a field, or why something is invalid, in a fixed number of lines."""
        expected = (f" Expected: {field.expects}" if field.is_typed else "", Tone.DIM)
        if self._error:
            expectation_lines = (
                () if self._was_warned or field.expects in self._error else (expected,)
            )
            lines = wrap_words(line((self._error, Tone.BAD), *expectation_lines), width)
        else:
            lines = wrap_words(line(field.help, expected), width)
            if problem := self._settings.problem:
                text = f"not in the draft yet: {problem}"
                lines = [cut_off(line((text, Tone.WARN)), width), *lines]
        return [*lines, *([line("")] * _HELP)][:_HELP]

    def click_row(self, row: int) -> None:
        """Select a field; edit the one that is selected."""
        if self._typed is None and self._first + row < len(self._settings.fields(self._path)):
            if self._at == self._first + row:
                self.key("enter", None)
                return
            self._at = self._first + row
            self.draw()

    def key(self, key: str, character: str | None) -> None:
        """Handle a key: it moves, or edits the selected field."""
        if self._typed is not None:
            self._edit(key, character)
        elif key in ("escape", "q"):
            self._back()
        elif field := self._selected_field():
            self._error = ""
            self._was_warned = False
            self._act(key, field)
            self._at += _STEPS.get(key, 0)
        if self.open:
            self.draw()

    def _act(self, key: str, field: Field) -> None:
        """Handle a key that changes a field or opens another form."""
        if key == "enter" and field.is_typed:
            self._begin(field)
        elif key in ("enter", "right") and field.has_form and not field.is_new:
            self._path = (*self._path, field.name)
            self._at = 0
        elif key == "left" and self._path:
            self._open_outer()
        elif key == "S":
            self._path = ()
            self._start = ()
            self._at = 0
        elif key == "D" and (field.text or field.is_entry):
            self._change(field, "")
        elif key == "e" and field.is_typed and not field.is_new:
            self._write(field)

    def _back(self) -> None:
        """Return to the outer form, or close; changes that would be lost need a second key."""
        if self._is_inner:
            self._open_outer()
        elif self._settings.problem and not self._was_warned:
            self._was_warned = True
            self._error = f"Press Esc again to discard: {self._settings.problem}"
        else:
            self.close()

    def _open_outer(self) -> None:
        """Open the form that contains this one, at its field."""
        outer = self._path[:-1]
        name = self._path[-1]
        names = [field.name for field in self._settings.fields(outer)]
        self._path = outer
        self._at = names.index(name) if name in names else 0

    def _begin(self, field: Field) -> None:
        """Begin to edit a field: a text of several lines in an editor."""
        if field.is_long:
            self._write(field)
        else:
            self._typed = InputText(field.text, len(field.text))

    def _write(self, field: Field) -> None:
        """Edit a field in the editor, which replaces this form until it is closed."""

        # In lists and JSON, quotes belong to the items.
        before = unquote(field.text) if field.is_text else field.text

        def on_edited(text: str) -> None:
            if not before.endswith("\n"):  # editors add it
                text = text.removesuffix("\n")
            self._accept(field, quote(text) if field.is_text else " ".join(text.split("\n")))
            new_form = Form(self._settings, self._path)
            new_form._start = self._start
            new_form._at = self._at
            new_form._error = self._error
            self._settings.show(new_form)

        self._settings.write(f"{self.title}: {field.name}", before, on_edited)

    def _edit(self, key: str, character: str | None) -> None:
        field = self._selected_field()
        assert self._typed is not None
        if key == "escape" or field is None:
            self._typed = None
            self._error = ""
        elif key == "enter":
            if self._accept(field, self._typed.text):
                self._typed = None
        elif key == "tab" and field.choices:
            chosen = _next_choice(field.choices, self._typed.text)
            self._typed = InputText(chosen, len(chosen))
        else:
            self._typed = self._typed.key(key, character)

    def _accept(self, field: Field, text: str) -> bool:
        """Set a field to a typed text; return whether it is valid. Entries have no default."""
        if field.is_entry and not text.strip():
            self._error = (
                'a value is required; "" is an empty text. To delete the entry: Esc, then D.'
            )
            return False
        return self._change(field, text)

    def _change(self, field: Field, text: str) -> bool:
        """Set a field; return whether the text is valid."""
        try:
            path = self._settings.change(self._path, field, text)
        except FlowError as error:
            self._error = self._settings.reason(error)
            return False
        self._at = self._at if len(path) == len(self._path) else 0
        self._path = path
        self._error = ""
        return True

    def paste(self, text: str) -> None:
        """Insert a pasted text into the edited field."""
        if self._typed is not None:
            self._typed = self._typed.insert(" ".join(text.split("\n")).strip())
            self.draw()


def _next_choice(choices: Sequence[str], text: str) -> str:
    """Return the choice after a text, or the first one that begins with it.

    >>> _next_choice(("all", "errors", "none"), "none"), _next_choice(("all", "errors"), "e")
    ('all', 'errors')
    """
    if text in choices:
        return choices[(choices.index(text) + 1) % len(choices)]
    return next((choice for choice in choices if choice.startswith(text)), choices[0])


def _keys(field: Field | None) -> list[str]:
    """Return the keys for a field, as the footer shows them."""
    if field is None or field.is_new:
        return ["Enter add"] if field else []
    keys = ["Enter change"] if field.is_typed else ["Enter open"]
    if field.is_typed and field.has_form:
        keys.append("→ settings")
    if field.is_typed and not field.choices:
        keys.append("e editor")
    if field.is_entry:
        return [*keys, "D delete"]
    return [*keys, "D default"] if field.text else keys


_STEPS = {
    "j": 1,
    "k": -1,
    "down": 1,
    "up": -1,
    "tab": 1,
    "shift+tab": -1,
    "pagedown": 10,
    "pageup": -10,
}
