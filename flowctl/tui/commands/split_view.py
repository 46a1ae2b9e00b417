"""A second view beside a list, with details of the object under the cursor.

On a tall screen, lists have these details below them until the user chooses a split view or closes
it. A dashboard has its panels instead, so there the same keys turn, hide and scroll these; the
panels of a list give way to a split view.
"""

from typing import cast

from textual import events
from textual.timer import Timer
from textual.widget import Widget

from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.dashboard import Dashboard
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewLocation, location_of
from flowctl.tui.widgets.textual_internals import call_after

WIDE = 120
"""Minimum width to place the views side by side instead of one below the other."""
_TALL = 36
"""Minimum height of the screen for details below a list."""
_TWO = 170
"""Minimum width of the screen for charts or logs beside these details."""
_DETAILED = frozenset({"network", "processor", "worker", "call", "version", "schedule"})
"""The kinds of these lists."""
PAUSE = 0.15
"""Seconds until the second view follows the cursor, so that scrolling a list reads nothing."""
_CHOICES = {"describe": "", "logs": "look.logs", "stats": "look.stats"}
"""The views that can be shown, each with the action whose kinds it supports."""


class Panes(Widget, inherit_bindings=False):
    """The container of both views."""

    DEFAULT_CSS = "Panes { height: 1fr; width: 1fr; layout: vertical; }"


class SplitView(Widget, inherit_bindings=False):
    """The second view."""

    DEFAULT_CSS = "SplitView { height: 1fr; width: 1fr; layout: horizontal; display: none; }"

    def __init__(self) -> None:
        super().__init__()
        self.chosen_view = ""
        """The name of the view; empty if none is open."""
        self.views: list[View] = []
        self._dismissed = False
        """Whether the user has closed it: lists then have no details below them either."""
        self._pending: tuple[object, list[ViewLocation]] | None = None
        """The locations to show, after the cluster's threads: another cluster needs new views."""
        self._timer: Timer | None = None

    @property
    def main_screen(self) -> PartScreen:
        """The main screen."""
        return cast("PartScreen", self.screen)

    def do_beside(self) -> None:
        """Open the next view, or none after the last."""
        if isinstance(view := self.main_screen.view, Dashboard) and "list" not in view.scopes:
            view.do_next_tab()
            return
        view_names = [*_CHOICES, ""]
        self.chosen_view = view_names[(view_names.index(self.chosen_view) + 1) % len(view_names)]
        self.follow()
        if not self.chosen_view:
            return
        if "pick" not in self.main_screen.view.scopes:
            self.main_screen.show_message(
                "the split view works only in lists and graphs", Tone.WARN
            )
            return
        turn, close = map(self.main_screen.cockpit.key_label, ("beside", "beside.close"))
        self.main_screen.show_message(
            f"split view: {self.chosen_view} of the selection; "
            f"{turn} shows the next, {close} closes it"
        )

    def do_close_beside(self) -> None:
        """Close the second view."""
        if isinstance(view := self.main_screen.view, Dashboard) and not view.has_neighbour:
            view.show_only(next(iter(view.regions or view.tiles)))
        else:
            self._dismissed = True
        self.chosen_view = ""
        self.follow()

    def follow(self) -> None:
        """Show the object under the cursor; called whenever that may have changed."""
        screen = self.main_screen
        view = screen.view
        (width, height) = self.screen.size
        rows = self._list_height(height)

        # Views with the scope `pick` have a cursor on an object.
        has_room = isinstance(view, ListView) or not isinstance(view, Dashboard)
        view.has_neighbour = bool(self.chosen_view) and "pick" in view.scopes and has_room
        target = view.target() if rows or view.has_neighbour else None
        view_names = [self.chosen_view or "describe"]
        if rows and width >= _TWO:
            view_names += ["stats", "logs"]
        candidates = [self._location(target, name) for name in view_names] if target else []
        locations = [*dict.fromkeys(candidates)][:2]
        pending = (screen.threads, locations) if locations else None

        view.styles.height = rows if rows and locations else "1fr"
        layout = "horizontal" if self.chosen_view and width >= WIDE else "vertical"
        if (panes := self.parent) and getattr(panes.styles.layout, "name", "") != layout:
            panes.styles.layout = layout

        # The views are replaced only after a pause, so that scrolling a list reads nothing.
        if pending != self._pending:
            self._pending = pending
            self.styles.display = "block" if pending else "none"
            if self._timer is not None:
                self._timer.stop()
            self._timer = call_after(self, PAUSE, self._show)

        for beside in self.views:
            beside.paint_frame()

    def _list_height(self, height: int) -> int:
        """Return the height of a list that has details below it; 0 if it has none."""
        view = self.main_screen.view
        if self.chosen_view or self._dismissed or height < _TALL or not isinstance(view, ListView):
            return 0
        if view.kind not in _DETAILED:
            return 0
        return min(max(8, len(view.grid.board.rows) + 3), height // 2)

    def _location(self, target: Target, name: str) -> ViewLocation:
        action = self.main_screen.cockpit.registry.get(_CHOICES[name])
        return location_of(name if action and action.applies(target.kind) else "describe", target)

    def _show(self) -> None:
        self.remove_children()
        tabs = self.main_screen.cockpit.views
        self.views = [tabs[p.view].widget(p) for p in self._pending[1]] if self._pending else []
        for view in self.views:
            view.is_beside = True
        self.mount_all(self.views)

    def do_scroll_beside(self, part: float) -> None:
        """Scroll by a part of the page."""
        if isinstance(first := self.main_screen.view, Dashboard) and not first.has_neighbour:
            body = first.side_tile.body
            body.move_lines(int(body.page * part))
        elif not self.views:
            self.main_screen.show_message("there is nothing beside to scroll", Tone.WARN)
        else:
            self.views[0].do_page(part)

    def on_click(self, event: events.Click) -> None:
        """Open the second view as the main one after a click on its title."""
        for view in self.views:
            if event.screen_y == view.region.y and view.region.contains_point(event.screen_offset):
                self.main_screen.navigation.go(view.location, inside=True)
