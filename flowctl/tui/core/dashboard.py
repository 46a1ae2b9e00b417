"""Base class of views that consist of framed panels, which the code calls tiles.

A subclass creates its tiles and returns their regions from `place_tiles`. Tiles with the same
region are tabs, and tiles without one are hidden. Focus, tabs, enlarging and the mouse work the
same way in all dashboards.

    left = Tile("calls", Sheet(lambda width, height: lines))
    right = Tile("log", ...)
    self.set_tiles(left, right)

    def place_tiles(self, area): return dict(zip((left, right), columns(area, 40, 1.0)))
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from textual import events
from textual.geometry import Region
from textual.widget import Widget

from flowctl.output.render.basics.boxes import box, with_scroll_bar
from flowctl.output.render.basics.lines import Line, Span, cut_off
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Binder, Group
from flowctl.tui.core.view import View, moves
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.canvas import Scrollable

PAUSE = 0.12
"""Seconds until the tiles read about a new selection, so that moving the cursor reads nothing."""
_BETWEEN = " · "
_AT_REST = 2
"""Readings without a change after which a dashboard is at rest."""


class Sheet(Scrollable):
    """Shows the lines that a function returns for its width and height; further ones scroll."""

    def __init__(self, content: Callable[[int, int], Sequence[Line]]) -> None:
        super().__init__()
        self.content = content
        self.top = self._total = 0

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible line and the number of all lines."""
        return self.top, self._total

    def draw(self) -> None:
        """Paint the content again, unless it is hidden."""
        width, height = self.size
        if self.display and width and height:
            lines = self.content(width, height)
            self.top = max(0, min(self.top, len(lines) - height))
            self._total = len(lines)
            self.paint([cut_off(line, width) for line in lines[self.top : self.top + height]])

    def move(self, step: int) -> None:
        """Scroll by some lines."""
        self.top += step
        self.draw()
        self.post_message(self.Moved())

    def on_resize(self) -> None:
        """Paint for the new size."""
        self.draw()


@dataclass(eq=False)
class Tile:
    """A framed panel. After changing `title` or `note`, call `Dashboard.draw_frames`."""

    name: str
    """Unique in its dashboard; the label of its tab, and its title unless it has another."""
    body: Scrollable
    title: Sequence[Span] = field(default_factory=tuple)
    note: Sequence[Span] = field(default_factory=tuple)
    """Text at the right end of the top border."""
    indent: int = 2
    """Cells between the left edge and the body; 1 for a list, whose first cell is for marks."""


class Dashboard(View):
    """Framed panels that fill the screen; `body` is the content of the focused one."""

    scopes = frozenset({"dashboard", "panel"})
    """`panel` has the keys that scroll; omit it while the focused tile has other keys for that."""

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.tiles: tuple[Tile, ...] = ()
        self.enlarged = False
        self.regions: Mapping[Tile, Region] = {}
        self.focused_name = ""
        """The name of the focused tile; empty until one was chosen, which means the first."""
        self._recent: list[str] = []
        """Names of the tiles that were in front, the latest first."""
        self._laid_out: object = None
        self._unchanged = 0

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Return the regions of the tiles, with their frames, in the order of Tab.

        Use `rows` and `columns`. By default, all are tabs that fill the area.
        """
        return dict.fromkeys(self.tiles, area)

    def pace(self, *, has_changed: bool, at_rest: float = 0.0) -> None:
        """Adapt the period of reads.

        After some readings without a change, it is `at_rest` seconds; after a change, the usual
        one.
        """
        self._unchanged = 0 if has_changed else self._unchanged + 1
        self.period = at_rest if self._unchanged >= _AT_REST else type(self).period
        if self._feed:
            self._feed.period = self.period

    def tiles_changed(self) -> None:
        """React to another focus, or to other visible tiles."""

    def set_tiles(self, *tiles: Tile) -> None:
        """Use these tiles, at least one; may be called again at any time."""
        before = self.tiles
        self.tiles = tiles
        self.regions = {}
        self._laid_out = None
        self.body = self.focused_tile.body
        for tile in tiles:
            if tile not in before:
                tile.body.styles.position = "absolute"
                tile.body.display = False
        if self.frame.is_attached:
            self.remove_children([tile.body for tile in before if tile not in tiles])
            self.mount_all(tile.body for tile in tiles if tile not in before)
            self.lay_out()

    def compose(self) -> Iterator[Widget]:
        """Create the frames, and the contents above them."""
        self.frame.styles.position = "absolute"
        self.frame.styles.height = "100%"
        yield self.frame
        yield from (tile.body for tile in self.tiles)

    def tile(self, name: str) -> Tile:
        """Return the tile with this name."""
        return next(tile for tile in self.tiles if tile.name == name)

    @property
    def focused_tile(self) -> Tile:
        """The tile that receives the keys."""
        candidates = self.regions or self.tiles
        return next(
            (tile for tile in candidates if tile.name == self.focused_name), next(iter(candidates))
        )

    @property
    def shown(self) -> dict[Tile, Region]:
        """The visible tiles with their regions."""
        if self.enlarged:
            return {self.focused_tile: self.size.region}
        order = {name: n for n, name in enumerate(self._recent)} | {self.focused_name: -1}
        front: dict[Region, Tile] = {}
        for tile in sorted(self.regions, key=lambda tile: order.get(tile.name, len(order))):
            front.setdefault(self.regions[tile], tile)
        return {tile: region for region, tile in front.items()}

    def tabs(self, tile: Tile) -> list[Tile]:
        """Return the tiles that share the region of a tile."""
        return [other for other, region in self.regions.items() if region == self.regions[tile]]

    def lay_out(self) -> None:
        """Place the tiles again; call it when the result of `place_tiles` may have changed."""
        if not self.size.area:
            return
        self.regions = self.place_tiles(self.size.region)
        self.body = self.focused_tile.body
        shown = {} if self.notice() else self.shown
        if self._laid_out == (shown, self.body):
            return
        self._laid_out = shown, self.body
        for tile in self.tiles:
            tile.body.display = tile in shown
            if tile in shown:
                x, y, width, height = shown[tile].shrink((1, 2, 1, tile.indent))
                styles = tile.body.styles
                styles.offset = (x, y)
                styles.width = width
                styles.height = height
        self.draw_frames()
        self.tiles_changed()

    def paint_frame(self) -> None:
        """Bring the layout and the frames up to date."""
        if self.frame.is_attached:
            self.lay_out()
            self.draw_frames()

    def draw_frames(self) -> None:
        """Paint the frames with their titles and notes, or the notice."""
        if self.notice():
            View.paint_frame(self)
            self.body.visible = True  # it is not displayed meanwhile
            return

        focused = None if self.is_beside else self.focused_tile
        frames = [
            (region, self._title(tile), tuple(tile.note), tile is focused, tile.body.extent)
            for tile, region in sorted(self.shown.items(), key=lambda item: item[1].x)
            if tile in self.regions
        ]
        if frames == self._frame_state:
            return
        self._frame_state = frames

        spans: list[list[Span]] = [[] for _ in range(self.size.height)]
        ends = [0] * len(spans)
        for region, title, note, is_focused, (top, total) in frames:
            lines = box((), region.width, region.height, title, note, focused=is_focused)
            lines = with_scroll_bar(lines, top, region.height - 2, total)
            for y, line in zip(range(region.y, len(spans)), lines, strict=False):
                spans[y] += [Span(" " * (region.x - ends[y])), *line.spans]
                ends[y] = region.right

        self.frame.paint([Line(tuple(row)) for row in spans])

    def _title(self, tile: Tile) -> tuple[Span, ...]:
        tabs = self.tabs(tile)
        name = self.main_screen.words.of
        if len(tabs) == 1:
            return tuple(tile.title) or (Span(name(tile.name)),)
        labels = [
            Span(f"[{name(tab.name)}]") if tab is tile else Span(name(tab.name), Tone.DIM)
            for tab in tabs
        ]
        return tuple(span for label in labels for span in (Span(_BETWEEN, Tone.FRAME), label))[1:]

    @property
    def side_tile(self) -> Tile:
        """The visible tile that has tabs, or else the last one."""
        shown = [tile for tile in self.regions if tile in self.shown] or [self.focused_tile]
        return next((tile for tile in shown if len(self.tabs(tile)) > 1), shown[-1])

    def key_of(self, name: str, scope: str = "") -> str:
        """Return the key of an action; empty if it is not available here, or in `scope`."""
        cockpit = self.main_screen.cockpit
        action = cockpit.registry[name]
        is_active = action.scope in {"global", self.view_name, scope, *self.active_scopes}
        is_refused = name in cockpit.denied or (cockpit.readonly and action.group is Group.CHANGE)
        return cockpit.keymap.key_label(action) if is_active and not is_refused else ""

    def bring_to_front(self, tile: Tile) -> None:
        """Show a tab without moving the focus."""
        self._recent = [tile.name, *(name for name in self._recent if name != tile.name)]
        self.lay_out()
        self.draw_frames()

    def focus_tile(self, tile: Tile) -> None:
        """Show a tile and give it the keys."""
        self.focused_name = tile.name
        self.bring_to_front(tile)
        self.main_screen.repaint_bars()

    def do_next_tile(self, step: int) -> None:
        """Focus the next or the previous tile."""
        order = list(self.regions or self.tiles)
        self.focus_tile(order[(order.index(self.focused_tile) + step) % len(order)])

    def do_next_tab(self) -> None:
        """Show all tiles again; if they are shown, the next tab, without moving the focus."""
        side = self.side_tile
        tabs = self.tabs(self.side_tile)
        if self.enlarged:
            self.do_enlarge()
        else:
            show = self.focus_tile if side is self.focused_tile else self.bring_to_front
            show(tabs[(tabs.index(side) + 1) % len(tabs)])

    def show_only(self, tile: Tile) -> None:
        """Focus a tile and enlarge it."""
        self.enlarged = True
        self.focus_tile(tile)

    def do_enlarge(self) -> None:
        """Show only the focused tile, or all again."""
        self.enlarged = not self.enlarged
        self.main_screen.repaint_bars()

    def clear(self) -> bool:
        """End the search, or else show all tiles again."""
        if super().clear():
            return True
        if not self.enlarged:
            return False
        self.do_enlarge()
        return True

    def memory(self) -> dict[str, Any]:
        """Keep the focus and the tabs."""
        return {"tiles": (self.focused_name, self._recent, self.enlarged)}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        self.focused_name, self._recent, self.enlarged = memory.get("tiles", ("", [], False))

    def on_mouse_down(self, event: events.MouseDown) -> None:
        """Focus the tile or the tab under the pointer, if keys can move the focus back."""
        x, y = event.screen_offset - self.region.offset
        for tile, region in self.shown.items():
            if region.contains(x, y) and "dashboard" in self.scopes:
                self.focus_tile(self._tab_at(tile, x - region.x - 3) if y == region.y else tile)

    def _tab_at(self, tile: Tile, x: int) -> Tile:
        for tab, label in zip(self.tabs(tile), self._title(tile)[::2], strict=False):
            if 0 <= x < size(label.text):
                return tab
            x -= size(label.text) + len(_BETWEEN)
        return tile


def rows(area: Region, *sizes: float) -> list[Region]:
    """Split an area from top to bottom. An int is a number of lines, a float a share of the rest.

    >>> [part.height for part in rows(Region(0, 0, 80, 23), 5, 1.0, 2.0)]
    [5, 6, 12]
    """
    return [Region(area.x, area.y + at, area.width, n) for at, n in _split(area.height, sizes)]


def columns(area: Region, *sizes: float) -> list[Region]:
    """Split an area from left to right, like `rows`."""
    return [Region(area.x + at, area.y, n, area.height) for at, n in _split(area.width, sizes)]


def _split(room: int, sizes: Sequence[float]) -> Iterator[tuple[int, int]]:
    rest = max(0, room - sum(part for part in sizes if isinstance(part, int)))
    shares = sum(part for part in sizes if not isinstance(part, int))
    start = 0
    exact = 0.0
    for part in sizes:
        exact += part if isinstance(part, int) else rest * part / shares
        end = min(room, round(exact))
        yield start, end - start
        start = end


_panel = Binder(Dashboard, Group.MOVE, "dashboard")

ACTIONS = (
    _panel("panel.next", "tab", "next panel", lambda view: view.do_next_tile(1)),
    _panel("panel.previous", "shift+tab", "previous panel", lambda view: view.do_next_tile(-1)),
    _panel(
        "panel.enlarge",
        "=",
        "enlarge the panel, or show all panels again",
        lambda view: view.do_enlarge(),
    ),
    *moves("panel", Group.MOVE, "beginning of the panel", "end of the panel"),
)
