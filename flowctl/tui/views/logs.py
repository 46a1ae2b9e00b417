"""The live logs of daemons, workers and functions of all hosts, merged by time."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from flowctl.base.text.formatting import count, duration, first_of, plural
from flowctl.output.render.basics.lines import Line, Span, cut_off, line
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.cluster.log_lines import (
    AROUND,
    LEVELS,
    LineRateMeter,
    LogLine,
    Show,
    Style,
)
from flowctl.services.logs.logs import Filter
from flowctl.services.logs.remote_logs import MergedLogs
from flowctl.services.records.tagged_lines import poll_with_tags
from flowctl.tui.commands.navigation import Navigation
from flowctl.tui.core.actions import Action, Binder, Group, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.selector_terms import Selectors, split_selectors
from flowctl.tui.core.targets import Target
from flowctl.tui.core.targets import line as command_line
from flowctl.tui.core.textview import SearchableView
from flowctl.tui.core.view_history import FORMER_LIFE, ViewLocation
from flowctl.tui.widgets.pager import pattern_of
from flowctl.tui.widgets.panels import Chooser
from flowctl.tui.widgets.scroll import Scroll

SINCE = {"1m": 60.0, "5m": 300.0, "15m": 900.0, "1h": 3600.0, "all": 0.0}
"""The selectable start times, in seconds before now; 0 for no limit."""
BEHIND = 1.0
"""The minimum delay in seconds that is shown."""
_MOST_CHOICES = 200
_STARTED = re.compile(r"^worker \S+ started, pid \d+")
_SHOWS = {Show.ALL: Show.ONLY, Show.ONLY: Show.AROUND, Show.AROUND: Show.ALL}
_STAMPS = {"time": "full", "full": "none", "none": "time"}


class Logs(SearchableView):
    """All logs, or those of one object."""

    period = 0.5

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        bind = Binder(Logs, Group.LOGS, "logs")

        return (
            bind("logs.run", "enter", "open the run of a line", Logs.do_run),
            bind("logs.follow", "s", "follow new lines, or pause", Logs.do_follow),
            bind("logs.level", "v", "minimum level: all, info, warning, error", Logs.do_level),
            bind("logs.stamps", "t", "timestamps: time, date and time, none", Logs.do_stamps),
            bind("logs.since", "'", "choose the start time", Logs.do_since),
            bind("logs.mark", "m", "draw a line after the newest entry", Logs.do_rule),
            bind("logs.json", "J", "format JSON", Logs.do_pretty),
            bind("logs.clear", "E", "clear the screen; the logs are kept", Logs.do_empty),
            bind("logs.previous", "p", "go to the previous start of a worker", Logs.do_previous),
            Action(
                "look.previous",
                ("p",),
                "previous logs: before the last start",
                Group.LOOK,
                "object",
                frozenset({"worker", "processor", "deployment"}),
                handler=on(Navigation, Navigation.do_former),
            ),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.body = self.scroll = Scroll()
        self.since = "all"
        self._tags: tuple[str, ...] = ()
        """The tags in the search: only lines of their runs are read."""
        self._former = location.filter == FORMER_LIFE
        """Whether to scroll to the previous start of the worker after the first lines."""

        self.dropped = 0
        self._meter = LineRateMeter()
        self._lag = 0.0
        self._unread: tuple[str, ...] = ()
        """The agents whose logs are missing."""
        self._is_cut = False
        """Whether earlier lines were not read."""
        self._grep = ""
        """The search, while only its matches are read."""
        self._piece = None
        """The batch of lines that was added last."""
        self._fresh = 0
        """The number of lines that have arrived while the view is paused."""

    # Reading

    def names(self) -> tuple[str, ...]:
        """Return the names that lines are filtered by."""
        about = self.location.about
        if about is not None:
            return (about.name,)
        return (self.main_screen.network,) if self.main_screen.network else ()

    def reader(self) -> Read:
        """Follow the logs."""
        seconds = SINCE[self.since]
        since = self.main_screen.now() - timedelta(seconds=seconds) if seconds else None
        about = self.location.about
        network = about.network if about else self.main_screen.network
        which = Filter(
            names=self.names(), since=since, grep=self._grep, network=network, tags=self._tags
        )
        return partial(poll_with_tags, MergedLogs(which))

    @property
    def streams(self) -> bool:
        """Whether new lines are followed."""
        return self.scroll.follow

    def show(self, value: Any, *, stale: bool) -> None:
        """Add new lines; the same batch is passed again until there is a newer one."""
        if value is self._piece:
            return
        self._piece = value

        if value.first:
            self.scroll.book.clear()
            self._meter = LineRateMeter()
            self.dropped = 0
            self._fresh = 0
            self._is_cut = False

        self._is_cut |= value.is_cut
        self._meter.add(value.at, value.came)
        self._lag = value.lag
        self._unread = value.unread
        self.dropped += value.dropped
        self._fresh = 0 if self.scroll.follow else self._fresh + len(value.lines)

        if value.lines or value.first:
            self.scroll.book.add(value.lines)
            self.scroll.lay_out()

        if value.first and self._former:
            self._former = False
            self.do_previous()

    # Heading

    def heading(self) -> list[Span]:
        """Show the source, rate, delay and dropped lines."""
        spans = [Span(self._whose(), Tone.STRONG), *self._pace()]
        if self._lacks_earlier_lines:  # in the title, because the notes may be cut
            spans.insert(1, Span(", only the newest lines (`flowctl logs` reads all)", Tone.WARN))
        line_filter = self.scroll.line_filter
        if self._unread:
            spans.append(Span(f"  without {first_of(self._unread)}", Tone.WARN))
        if self.since != "all":
            spans.append(Span(f"  since {self.since}", Tone.NOTE))
        if line_filter.level:
            spans.append(Span(f"  {line_filter.level} and above", Tone.NOTE))
        if self._searched:
            spans += [Span("  /"), Span(self._searched, Tone.MATCH)]
        if line_filter.pattern:
            spans.append(Span(f" {plural(self.scroll.matches, 'line')}", Tone.DIM))
            only = {Show.ALL: "", Show.ONLY: " only", Show.AROUND: " with context"}
            spans.append(Span(only[line_filter.show], Tone.WARN))
        return spans

    @property
    def _lacks_earlier_lines(self) -> bool:
        return self._is_cut or self.scroll.book.has_dropped

    def headline(self) -> list[Span]:
        """Show the heading immediately."""
        return self.heading()

    def _whose(self) -> str:
        about = self.location.about
        screen = self.main_screen
        if about is not None:
            return f"{screen.words.of(about.kind)} {about.address}"
        return f"{screen.words.network} {screen.network}" if screen.network else "all logs"

    def _pace(self) -> list[Span]:
        behind = self.behind()
        fresh = f"  paused, {count(self._fresh)} new below"
        return [
            Span("  following", Tone.GOOD) if self.scroll.follow else Span(fresh, Tone.WARN),
            Span(f"  {count(round(self._meter.rate))} lines/s", Tone.NOTE),
            Span(f"  {duration(round(behind))} behind", Tone.BAD)
            if behind > BEHIND
            else Span("  live", Tone.GOOD),
            Span(f"  {self.dropped:,} dropped", Tone.BAD if self.dropped else Tone.DIM),
        ]

    def behind(self) -> float:
        """Return the maximum delay of the visible lines in seconds."""
        return max(self._lag, self.age())

    def command(self) -> str:
        """Return the same as a command."""
        since = ["--since", self.since] if self.since != "all" else []
        text = split_selectors(self._searched)[1]
        grep = ["--grep", text] if text else []
        if grep and self.scroll.line_filter.show is Show.AROUND:
            grep += ["-C", str(AROUND)]
        follow = ["-f"] if self.scroll.follow else []
        return command_line(
            "flowctl",
            "logs",
            *self.names(),
            *follow,
            *since,
            *grep,
            *Selectors(self._tags).options(),
        )

    def memory(self) -> dict[str, Any]:
        """Keep the filter and the format."""
        scroll = self.scroll
        return {
            "since": self.since,
            "searched": self._searched,
            "wrap": scroll.wrap,
            "sieve": scroll.line_filter,
            "style": scroll.style_of,
        }

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore filter and format; the lines are read again."""
        scroll = self.scroll
        self.since = memory.get("since", "all")
        self._searched = memory.get("searched", "")
        scroll.wrap = memory.get("wrap", False)
        self._tags = split_selectors(self._searched)[0].tags
        scroll.line_filter = memory.get("sieve", scroll.line_filter)
        scroll.style_of = memory.get("style", scroll.style_of)

    # Searching

    def search(self, text: str) -> None:
        """Highlight matches without scrolling; `tag=` selects the lines of runs."""
        selectors, others = split_selectors(text)
        pattern = pattern_of(others if selectors.tags else text)
        self._searched = text
        if not text:
            self.scroll.hit = None
        if selectors.tags != self._tags:
            self._tags = selectors.tags
            self.read_again()
        show = self.scroll.line_filter.show if pattern else Show.ALL
        self._change_filter(pattern=pattern, show=show)

    def _change_filter(self, **changed: Any) -> None:
        self.scroll.line_filter = line_filter = replace(self.scroll.line_filter, **changed)

        # Without the other lines, the matches reach further back.
        grep = ""
        pattern = line_filter.pattern if line_filter.show is Show.ONLY else None
        if pattern and (self._grep or self._lacks_earlier_lines):
            grep = "(?i)" * bool(pattern.flags & re.IGNORECASE) + pattern.pattern
        if grep != self._grep:
            self._grep = grep
            self.read_again()

        self.scroll.lay_out()
        self.main_screen.repaint_bars()

    def do_only_matches(self) -> None:
        """Cycle between only matches, matches with context, and all lines."""
        line_filter = self.scroll.line_filter
        if line_filter.pattern is None:
            self.main_screen.show_message(
                "press / to search first; & then shows only the matches", Tone.WARN
            )
        else:
            self._change_filter(show=_SHOWS[line_filter.show])

    def do_level(self) -> None:
        """Select the next minimum level."""
        at = LEVELS.index(self.scroll.line_filter.level)
        self._change_filter(level=LEVELS[(at + 1) % len(LEVELS)])

    # Moving

    def on_scrollable_moved(self) -> None:
        """Reset the number of new lines at the end."""
        if self.scroll.follow:
            self._fresh = 0

    def do_follow(self) -> None:
        """Follow, or pause."""
        self.scroll.follow = not self.scroll.follow
        self.scroll.draw()

    def do_previous(self) -> None:
        """Go to the previous start of a worker; the end of the previous process is above it."""
        if self.since != "all":
            self._former = True
            self._start("all")
        elif not self.scroll.back_to(_STARTED):
            self.scroll.edge(-1)
            place = "the lines that were read" if self._lacks_earlier_lines else "the logs"
            self.main_screen.show_message(f"no earlier start: this is the beginning of {place}")

    def do_run(self) -> None:
        """Open the run of the current match, or else let the user choose a line."""
        hit = self.scroll.hit
        if hit and hit.call_id:
            self._open_run(hit)
            return
        entries = [entry for entry in self.scroll.lines_up_to_page_end() if entry.call_id]
        if not entries:
            self.main_screen.show_message("none of these lines was written by a task", Tone.WARN)
            return
        style = Style(names=0, has_runs=True)
        width = self.size.width
        rows = [(style.line(entry, width)[0], entry) for entry in entries[:_MOST_CHOICES]]

        def options(text: str) -> list[tuple[Line, Callable[[], None]]]:
            return [
                (cut_off(row, width - 10), partial(self._open_run, entry))
                for row, entry in rows
                if text.lower() in row.text.lower()
            ]

        self.main_screen.open_panel(Chooser("Open the run of a line", options))

    def _open_run(self, entry: LogLine) -> None:
        location = ViewLocation("trace", Target("call", entry.call_id))
        self.main_screen.navigation.go(location, inside=True)

    # Format

    def do_stamps(self) -> None:
        """Show timestamps: time, date and time, none."""
        style = self.scroll.style_of
        self._restyle(stamp=_STAMPS[style.stamp])

    def do_pretty(self) -> None:
        """Format JSON, or leave it in one line."""
        self._restyle(pretty=not self.scroll.style_of.pretty)

    def _restyle(self, **changed: Any) -> None:
        self.scroll.style_of = replace(self.scroll.style_of, **changed)
        self.scroll.draw()

    def do_rule(self) -> None:
        """Draw a line after the newest entry."""
        self.scroll.book.rule(self.main_screen.now())
        self.scroll.lay_out()

    def do_empty(self) -> None:
        """Clear the screen; the log files are kept."""
        self.scroll.book.clear()
        self.scroll.lay_out()

    def do_since(self) -> None:
        """Choose the start time."""

        def options(text: str) -> list[tuple[Line, Callable[[], None]]]:
            return [
                (line(_format_since(word)), partial(self._start, word))
                for word in SINCE
                if text in _format_since(word)
            ]

        self.main_screen.open_panel(Chooser("Show logs since", options))

    def _start(self, since: str) -> None:
        self.since = since
        self.read_again()


def _format_since(word: str) -> str:
    return "the beginning" if word == "all" else f"{word} ago"
