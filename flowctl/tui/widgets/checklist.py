"""A panel in which the user selects several items of a list."""

from collections.abc import Callable, Collection, Sequence

from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.panels import Panel


class Checklist(Panel):
    """A list of items, each selected or not."""

    foot = "Space select   Enter accept   Esc cancel"

    def __init__(
        self,
        title: str,
        items: Sequence[tuple[str, str]],
        selected: Collection[str],
        done: Callable[[list[str]], None],
    ) -> None:
        """`items` are names with a description; `done` gets the names that were selected."""
        super().__init__()
        self.title = title
        self._items = items
        self._done = done
        self._selected = set(selected)
        self._at = 0

    def content(self, width: int) -> Sequence[Line]:
        """Return the items, with a mark before those that are selected."""
        return [
            line(
                f"[{'x' if name in self._selected else ' '}] ",
                (words, Tone.NAME if name in self._selected else Tone.PLAIN),
                over="cursor" if number == self._at else "",
            )
            for number, (name, words) in enumerate(self._items)
        ]

    def click_row(self, row: int) -> None:
        """Select or deselect an item."""
        if row < len(self._items):
            self._at = row
            self.key("space", " ")

    def key(self, key: str, character: str | None) -> None:
        """Handle a key."""
        if key in ("escape", "q"):
            self.close()
            return
        if key == "enter":
            self.close()
            self._done([name for name, _ in self._items if name in self._selected])
            return
        if key == "space":
            self._selected ^= {self._items[self._at][0]}
        self._at = max(0, min(self._at + _STEPS.get(key, 0), len(self._items) - 1))
        # The cursor stays in view: the panel scrolls with it.
        self.top = max(0, self._at - self.app.size.height + 6)
        self.draw()


_STEPS = {
    "j": 1,
    "k": -1,
    "down": 1,
    "up": -1,
    "pagedown": 10,
    "pageup": -10,
    "home": -(10**6),
    "end": 10**6,
}
