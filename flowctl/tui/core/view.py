"""Base class of all views: what to read, how to show it, and which objects are selected.

A view is created each time that it is opened. A thread calls the function from `reader` every
`period` seconds, and the screen's thread passes each result to `show`. When the user leaves, the
history keeps the `memory` of the view, and gives it to `recall` of the next one for that location.
Methods named `do_…` are the handlers of keys.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar, cast

from textual import events
from textual.message import Message
from textual.widget import Widget

from flowctl.output.render.basics.boxes import box, centered, inside, with_scroll_bar
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Action, Binder, Group, Handler, on, worded
from flowctl.tui.core.background_reads import (
    FeedReading,
    Link,
    PeriodicReader,
    Read,
    is_outage,
    read_once,
)
from flowctl.tui.core.bars import span_at
from flowctl.tui.core.protocols import ViewScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation, view_name
from flowctl.tui.core.view_tabs import ViewTab, title_among
from flowctl.tui.widgets.canvas import Canvas, Scrollable

_FRAME_AROUND_TEXTS = 9
"""Cells of the top border that are neither title nor note."""
_LOADING_AFTER = 0.3
"""Seconds after which a view without data says so; a quicker read shows no flicker."""


class View(Widget, inherit_bindings=False):
    """The widget between the bars."""

    DEFAULT_CSS = """
    View { height: 1fr; width: 1fr; layout: vertical; layers: frame content; }
    View > .frame { layer: frame; }
    View > .framed { layer: content; margin: 1 2 1 1; }
    """

    signs: ClassVar[tuple[tuple[str, str], ...]] = ()
    """Symbols with their meaning, for the help."""
    first_hints: ClassVar[tuple[str, ...]] = ()
    """The IDs of the actions whose hints matter more here than elsewhere."""
    filter_hint: ClassVar[str] = ""
    """Examples of filters, if it has its own terms."""
    scopes: ClassVar[frozenset[str]] = frozenset()
    """Scopes whose keys are active beside the global ones and its own.

    For example `list`, `text`, `object` (it shows objects) and `pick` (there is a cursor on one).
    """
    period: float = 1.0
    """Seconds between two reads; with 0, it reads again only on request or after an hour."""
    keeps_data: ClassVar[bool] = False
    """Whether its last data is shown again when the user returns."""
    shows_one_network: ClassVar[bool] = False
    """Whether it shows a single network: that of the object selected before."""
    is_past: ClassVar[bool] = False
    """Whether it shows a past moment: nothing can be changed meanwhile."""

    body: Scrollable
    """The widget that shows the data."""

    class Fresh(Message, bubble=False):
        """New data was read."""

        def __init__(self, reading: FeedReading) -> None:
            super().__init__()
            self.reading = reading

    def __init__(self, location: ViewLocation) -> None:
        super().__init__()
        self.location = location
        self.view_name = location.view
        """The name of the tab that it shows."""
        self.reading = FeedReading()
        self.answered = False
        """Whether the first read has ended, successfully or not."""
        self.frame = Canvas()
        self.is_beside = False
        """Whether it is the second view of a split screen."""
        self.has_neighbour = False
        """Whether it is the first view of a split screen."""
        self._searched = ""
        self._frame_state: object = None
        """What the frame was last painted from, so that it is not painted again unchanged."""
        self._feed: PeriodicReader | None = None
        self._mounted_at: datetime | None = None

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return the actions that it adds to the registry: its own keys, and those that open it."""
        return ()

    @property
    def active_scopes(self) -> frozenset[str]:
        """The scopes whose keys are active in its present state."""
        return self.scopes

    @property
    def main_screen(self) -> ViewScreen:
        """The main screen."""
        return cast("ViewScreen", self.screen)

    def reader(self) -> Read:
        """Return the function that reads the data. It runs in a thread and must not use widgets."""
        return lambda _control: None

    def show(self, value: Any, *, stale: bool) -> None:
        """Show data; `stale` if it may be outdated."""

    @property
    def description(self) -> str:
        """What it shows, in the user's words."""
        return worded(self.tab.summary, self.main_screen.words)

    @property
    def tab(self) -> ViewTab:
        """The tab that it shows."""
        return self.main_screen.cockpit.views[self.view_name]

    def tab_locations(self) -> list[ViewLocation]:
        """Return the tabs of its view that fit its object, or its lack of one; none if only one."""
        cockpit = self.main_screen.cockpit
        about = self.location.about

        def fits(tab: ViewTab) -> bool:
            if about is None:
                is_offered = tab.name == self.view_name or tab.is_offered(self.main_screen.words)
                return is_offered and not tab.needs_object

            look = cockpit.registry.get(f"look.{tab.name}")
            return look is not None and look.applies(about.kind) and about.kind != "message"

        view = self.tab.view
        names = [tab.name for tab in cockpit.views.values() if tab.view == view and fits(tab)]
        has_others = len(names) > 1 and self.view_name in names and not self.is_beside
        return [ViewLocation(name, about) for name in names] if has_others else []

    def tab_scopes(self) -> frozenset[str]:
        """Return the scopes that its tab adds; the list of one object has no other tabs."""
        unused = {"tabs"} if self.location.about else set()
        return self.tab.own_scopes - unused | {self.view_name}

    def headline(self) -> list[Span]:
        """Return the heading; before the first data, the description."""
        return self.heading() if self.reading.at is not None else [Span(self.description, Tone.DIM)]

    def title_and_note(self) -> tuple[list[Span], list[Span]]:
        """Return the texts of the frame; the title is between the names of the other tabs."""
        title, note = _split_heading(self.headline())
        names = [location.view for location in self.tab_locations()]
        if not names:
            return title, note

        room = self.size.width - _FRAME_AROUND_TEXTS - sum(len(span.text) for span in note)
        labels = [view_name(name, self.main_screen.words) for name in names]
        return title_among(title, labels, names.index(self.view_name), room), note

    def target(self) -> Target | None:
        """Return the object under the cursor."""
        return self.location.about

    def targets(self) -> list[Target]:
        """Return the selection: the marked objects, or the object under the cursor."""
        target = self.target()
        return [target] if target else []

    def hidden_targets(self) -> list[Target]:
        """Return marked objects that the filter hides."""
        return []

    def unmark(self, targets: Sequence[Target]) -> None:
        """Remove the marks of these objects."""

    def left_out(self) -> str:
        """Return what a mark of all rows has missed; empty if nothing, or if not all are marked."""
        return ""

    def heading(self) -> list[Span]:
        """Return the title of the frame and, from a span that begins with two spaces, its note."""
        return [Span(self.description)]

    def command(self) -> str:
        """Return the equivalent command; empty if there is none."""
        return ""

    def memory(self) -> dict[str, Any]:
        """Return the state to restore when the user returns."""
        return {}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""

    def search_start(self) -> str:
        """Return the present filter or search."""
        return self._searched

    def search(self, text: str) -> None:
        """Filter or search; called for every key."""

    def clear(self) -> bool:
        """Clear the search, or the filter and the marks; return whether there were any."""
        if not self._searched:
            return False
        self.search("")
        return True

    def apply_user_config(self) -> None:
        """Apply the user's own settings, which were read again."""

    @property
    def streams(self) -> bool:
        """Whether it shows events immediately."""
        return False

    def staged_changed(self) -> None:
        """Show staged changes at their objects."""

    def staged_spans(self) -> list[Span]:
        """Return its own staged changes for the bottom bar."""
        return []

    # Common to all views

    def compose(self) -> Iterator[Widget]:
        """Create the frame, and the body within it."""
        yield self.frame.add_class("frame")
        yield self.body.add_class("framed")

    def notice(self) -> Span | None:
        """Return what stands in place of the data, while the first read lasts or fails."""
        if self.reading.at is not None:
            return None

        if error := self.reading.error:
            advice = "retrying every second" if is_outage(error) else error.remedy
            return Span(f"{error.message}; {advice}", Tone.BAD)

        return Span("loading…", Tone.DIM) if self.age() >= _LOADING_AFTER else None

    def paint_frame(self) -> None:
        """Paint the heading into the frame, and the notice."""
        if not self.frame.is_attached:
            return
        width, height = self.size
        title, note = self.title_and_note()
        notice = self.notice()
        state = (width, height, title, note, self.body.extent, notice)
        if state == self._frame_state:
            return
        self._frame_state = state
        self.body.visible = notice is None
        lines = centered(notice.text, *inside(width, height), notice.tone) if notice else []
        frame = box(lines, width, height, title, note, focused=not self.is_beside)
        top, total = self.body.extent
        self.frame.paint(with_scroll_bar(frame, top, self.body.page, total))

    def on_resize(self) -> None:
        """Fit the frame to the new size."""
        self.paint_frame()

    def on_scrollable_refitted(self) -> None:
        """Update the scroll bar in the frame."""
        self.paint_frame()

    def on_scrollable_moved(self) -> None:
        """Update the bars."""
        self.main_screen.repaint_bars()

    def on_scrollable_opened(self) -> None:
        """Open what was double-clicked."""
        self.do_enter()

    def on_scrollable_menu_requested(self) -> None:
        """List the actions of what was clicked with the right button."""
        self.main_screen.run(self.main_screen.cockpit.registry["actions"])

    def on_click(self, event: events.Click) -> None:
        """Open the tab whose name in the frame was clicked."""
        x, y = event.screen_offset - self.region.offset
        spans = self.frame.lines[0].spans if y == 0 and self.frame.lines else ()
        number, _ = span_at(spans, x)
        if number < 0:
            return

        for location in self.tab_locations():
            if spans[number].text == view_name(location.view, self.main_screen.words):
                self.main_screen.navigation.go(location)

    def do_next_view_tab(self, step: int) -> None:
        """Open the next or the previous tab."""
        locations = self.tab_locations()
        here = [location.view for location in locations].index(self.view_name)
        self.main_screen.navigation.go(locations[(here + step) % len(locations)])

    def do_enter(self) -> None:
        """Open the object under the cursor."""
        self.main_screen.navigation.do_enter()

    def do_open(self, view_name: str) -> None:
        """Open a view about the object under the cursor."""
        self.main_screen.navigation.do_open(view_name)

    def do_undo(self) -> None:
        """Undo the user's last change."""
        self.main_screen.action_runner.do_undo()

    def do_redo(self) -> None:
        """Redo the user's last undone change."""
        self.main_screen.action_runner.do_redo()

    def do_refresh(self) -> None:
        """Read the data again and repaint the screen."""
        self.read_again()
        self.screen.refresh(layout=True)

    def do_move(self, step: int) -> None:
        """Move the cursor, or scroll."""
        self.body.move(step)

    def do_page(self, part: float) -> None:
        """Move by a part of the page."""
        self.body.move_lines(int(self.body.page * part))

    def do_edge(self, side: int) -> None:
        """Move to the beginning or to the end."""
        self.body.edge(side)

    def on_mount(self) -> None:
        """Start reading."""
        self._mounted_at = self.main_screen.now()
        self.listen()
        if self.reading.at is not None:
            self.display_reading()

    def listen(self) -> None:
        """Start reading periodically."""
        period = self.period or 3600.0
        self._feed = PeriodicReader(self.main_screen.threads, self.reader(), period, self._deliver)

    def _deliver(self, reading: FeedReading) -> None:
        """Pass a reading to the thread of the screen."""
        self.post_message(View.Fresh(reading))

    def read_aside(self, read: Read, take: Callable[[FeedReading], None]) -> None:
        """Read other data once, in a thread; `take` runs in the thread of the screen."""
        self.main_screen.threads.submit(
            lambda control: self.call_later(take, read_once(control, read, FeedReading())),
            lambda error: self.call_later(take, FeedReading(error=error)),
        )

    def on_unmount(self) -> None:
        """Stop reading."""
        if self._feed:
            self._feed.stop()

    def on_view_fresh(self, event: Fresh) -> None:
        """Show new data."""
        self.reading = event.reading
        self.display_reading()

    def display_reading(self) -> None:
        """Show the newest data with its present state."""
        stale = not self.link().fresh
        if self.reading.at is not None:
            self.show(self.reading.value, stale=stale)
        self.main_screen.repaint_bars()
        if not self.answered:
            self.answered = True
            if self.reading.at is not None and (text := self.search_start()):
                self.search(text)  # typed before there was anything to search
            self.main_screen.typeahead.start()

    def link(self) -> Link:
        """Return the state of the shown data."""
        if not self.period and self.reading.at:
            return Link.CONNECTED
        state = self.reading.link(self.main_screen.now(), self.period)
        return Link.STREAMING if state is Link.CONNECTED and self.streams else state

    def age(self) -> float:
        """Return the seconds since the last data."""
        since = self.reading.at or self._mounted_at
        return (self.main_screen.now() - since).total_seconds() if since else 0.0

    def read_again(self) -> None:
        """Read again now, with the present options."""
        self.read_later()
        if self._feed:
            self._feed.refresh()

    def read_later(self) -> None:
        """Use the present options when the data is read next."""
        if self._feed:
            self._feed.read = self.reader()
            self._feed.period = self.period or 3600.0


def _split_heading(heading: list[Span]) -> tuple[list[Span], list[Span]]:
    """Split a heading before the first span that begins with two spaces."""
    end = next((n for n, span in enumerate(heading) if span.text.startswith("  ")), len(heading))
    title = [
        Span(text, Tone.PLAIN if tone is Tone.STRONG else tone) for text, tone in heading[:end]
    ]
    first = [Span(text.lstrip(), tone) for text, tone in heading[end : end + 1]]
    return title, [*first, *heading[end + 1 :]]


def opens(view_name: str) -> Handler:
    """Return the handler that opens a view about the object under the cursor."""
    return on(View, lambda view: view.do_open(view_name))


def look(view_name: str, key: str, summary: str, kinds: frozenset[str] = frozenset()) -> Action:
    """Return the action `look.VIEW`, which opens a view about the selected object."""
    bind = Binder(View, Group.LOOK, "object")
    return bind(f"look.{view_name}", key, summary, lambda view: view.do_open(view_name), kinds)


def switch(view_name: str, keys: tuple[str, ...], summary: str) -> Action:
    """Return the action that switches to the view `view_name`."""
    handler = on(View, lambda view: view.main_screen.navigation.do_view(view_name))
    return Action(
        f"view.{view_name}", keys, summary, Group.VIEWS, handler=handler, switches_view=True
    )


def moves(scope: str, group: Group, first: str, last: str) -> tuple[Action, ...]:
    """Return the actions that move the cursor, or scroll."""
    move = Binder(View, group, scope)
    page_down = "pagedown space ctrl+f" if scope == "text" else "pagedown ctrl+f"

    return (
        move(f"{scope}.down", "j down", "down", lambda view: view.do_move(1)),
        move(f"{scope}.up", "k up", "up", lambda view: view.do_move(-1)),
        move(f"{scope}.page-down", page_down, "a page down", lambda view: view.do_page(1)),
        move(f"{scope}.page-up", "pageup", "a page up", lambda view: view.do_page(-1)),
        move(f"{scope}.half-down", ") ctrl+d", "half a page down", lambda view: view.do_page(0.5)),
        move(f"{scope}.half-up", "( ctrl+u", "half a page up", lambda view: view.do_page(-0.5)),
        move(f"{scope}.top", "g home", first, lambda view: view.do_edge(-1)),
        move(f"{scope}.bottom", "G end", last, lambda view: view.do_edge(1)),
    )
