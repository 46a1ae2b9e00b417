"""A second view beside a list, with details of the object under the cursor.

A dashboard has its panels instead, so there the same keys turn, hide and scroll these.
"""

from __future__ import annotations

from typing import cast

from textual import events
from textual.timer import Timer
from textual.widget import Widget

from flowctl.render.basics.tones import Tone
from flowctl.tui.core.dashboard import Dashboard
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewPlace

WIDE = 120
"""Minimum width to place the views side by side instead of one below the other."""
PAUSE = 0.15
"""Seconds until the second view follows the cursor, so that scrolling a list reads nothing."""
_TURNS = {"describe": "", "logs": "look.logs", "stats": "look.stats"}
"""The views that can be shown, each with the action whose kinds it supports."""


class Panes(Widget, inherit_bindings=False):
    """The container of both views."""

    DEFAULT_CSS = "Panes { height: 1fr; width: 1fr; layout: vertical; }"

    def on_resize(self) -> None:
        """Choose the layout for the new width."""
        self.styles.layout = "horizontal" if self.size.width >= WIDE else "vertical"


class SplitView(Widget, inherit_bindings=False):
    """The second view."""

    DEFAULT_CSS = "SplitView { height: 1fr; width: 1fr; layout: vertical; display: none; }"

    def __init__(self) -> None:
        super().__init__()
        self.word = ""
        """The name of the view; empty if none is open."""
        self.view: View | None = None
        self._pending: tuple[object, ViewPlace] | None = None
        self._timer: Timer | None = None

    @property
    def main_screen(self) -> PartScreen:
        """The main screen."""
        return cast("PartScreen", self.screen)

    def do_beside(self) -> None:
        """Open the next view, or none after the last."""
        if isinstance(view := self.main_screen.view, Dashboard):
            view.do_next_tab()
            return
        words = [*_TURNS, ""]
        self.word = words[(words.index(self.word) + 1) % len(words)]
        self.follow()
        if not self.word:
            return
        if "pick" not in self.main_screen.view.scopes:
            self.main_screen.show_message(
                "the split view works only in lists and graphs", Tone.WARN
            )
            return
        turn, close = (
            self.main_screen.cockpit.keymap.key_label(self.main_screen.cockpit.registry[name])
            for name in ("beside", "beside.close")
        )
        self.main_screen.show_message(
            f"split view: {self.word} of the selection; {turn} shows the next, {close} closes it"
        )

    def do_close_beside(self) -> None:
        """Close the second view."""
        if isinstance(view := self.main_screen.view, Dashboard):
            view.show_only(next(iter(view.places or view.tiles)))
        self.word = ""
        self.follow()

    def follow(self) -> None:
        """Show the object under the cursor; called whenever that may have changed."""
        screen = self.main_screen
        has_room = "pick" in screen.view.scopes and not isinstance(screen.view, Dashboard)
        target = screen.view.target() if self.word and has_room else None
        pending = (screen.threads, self._place(target)) if target else None
        if pending != self._pending:
            self._pending = pending
            self.styles.display = "block" if pending else "none"
            if self._timer is not None:
                self._timer.stop()
            self._timer = self.set_timer(PAUSE, self._show)
        if self.view is not None:
            self.view.paint_frame()

    def _place(self, target: Target) -> ViewPlace:
        bare = Target(target.kind, target.name, target.network)
        if target.kind == "message":
            queue = str(target.document.get("queue", ""))
            return ViewPlace("message", Target("message", f"{queue} {target.name}", target.network))
        action = self.main_screen.cockpit.registry.get(_TURNS[self.word])
        if action is not None and action.applies(target.kind):
            return ViewPlace(self.word, bare)
        return ViewPlace("call" if target.kind == "call" else "describe", bare)

    def _show(self) -> None:
        old, self.view = self.view, None
        if old is not None:
            old.remove()
        if self._pending is not None:
            place = self._pending[1]
            self.view = self.main_screen.cockpit.views[place.view](place)
            self.view.is_beside = True
            self.mount(self.view)

    def do_scroll_beside(self, part: float) -> None:
        """Scroll by a part of the page."""
        if isinstance(first := self.main_screen.view, Dashboard):
            body = first.side_tile.body
            body.move_lines(int(body.page * part))
        elif (view := self.view) is None:
            self.main_screen.show_message("there is nothing beside to scroll", Tone.WARN)
        else:
            view.do_page(part)

    def on_click(self, event: events.Click) -> None:
        """Open the second view as the main one after a click on its title."""
        if self._pending is not None and event.screen_y == self.region.y:
            self.main_screen.navigation.go(self._pending[1], inside=True)
