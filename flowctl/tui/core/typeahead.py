"""Keep keys typed before a view shows its first data, and apply them in order when it does."""

from collections.abc import Callable
from datetime import datetime
from functools import partial

from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Action
from flowctl.tui.core.keymap import format_key
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.pending_changes import LATE
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.view import View
from flowctl.tui.widgets.panels import Dialog


class TypeAhead:
    """Keys and commands that wait for the first data of the present view."""

    def __init__(self, screen: PartScreen) -> None:
        self._screen = screen
        self._waiting: list[tuple[str, Callable[[], None]]] = []
        """The typed text, and the function that applies it."""
        self._since: datetime | None = None
        self._applying = False

    def keep(self, key: str, character: str | None) -> bool:
        """Keep a key that needs data which has not arrived; return whether it was kept.

        A key that opens another view discards the kept keys, and so does Esc.
        """
        if not self._is_early:
            return False
        screen = self._screen
        action = screen.cockpit.keymap.find(key, screen.active(), screen.view.target())
        if self._waiting and action is screen.cockpit.registry["back"]:
            self.clear()
            screen.repaint_bars()
            return True
        if action is not None and action.switches_view:
            self.clear()
            return False
        if _needs_no_data(action) and not self._waiting:
            return False
        return self.defer(format_key(key), partial(screen.take, key, character))

    def defer(self, typed: str, act: Callable[[], None]) -> bool:
        """Keep a function that needs the selection if there is no data yet.

        Return whether it was kept.
        """
        if not self._is_early:
            return False
        if not self._waiting:
            self._since = self._screen.now()
        self._waiting.append((typed, act))
        if self._screen.view.answered:
            self.start()
        return True

    def clear(self) -> None:
        """Discard the kept keys."""
        self._waiting.clear()

    @property
    def _is_early(self) -> bool:
        """Whether keys must wait; before the layout, the length of a page is unknown."""
        view = self._screen.view
        is_shown = view.answered and bool(view.size)
        return not self._applying and (bool(self._waiting) or not is_shown)

    def start(self) -> None:
        """Apply the kept keys after the data was laid out."""
        if self._waiting:
            self._screen.call_after_refresh(self._apply)

    def _apply(self) -> None:
        """Apply keys until one opens a view without data."""
        screen = self._screen
        self._applying = True
        try:
            while self._waiting and screen.view.answered:
                if _is_unread(screen.view):
                    self._discard("the data cannot be read")
                    return
                _, act = self._waiting.pop(0)
                act()
                if self._waiting and isinstance(screen.panel, Dialog):
                    self._discard("the confirmation was not on the screen yet")
        finally:
            self._applying = False

    def _discard(self, why: str) -> None:
        self._screen.show_message(f"ignored {self._typed}: {why}", Tone.WARN)
        self.clear()

    @property
    def _typed(self) -> str:
        return " ".join(typed for typed, _ in self._waiting)

    def late_notice(self, now: datetime) -> Notice | None:
        """Return a message if the data is late."""
        if not self._waiting or not self._since or (now - self._since).total_seconds() < LATE:
            return None
        return Notice(now, f"waiting for data, then: {self._typed}   Esc discards", Tone.WARN)


def _needs_no_data(action: Action | None) -> bool:
    return action is not None and action.scope == "global"


def _is_unread(view: View) -> bool:
    return view.reading.at is None and view.reading.error is not None
