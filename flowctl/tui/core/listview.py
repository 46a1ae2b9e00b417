"""Base class of views that list objects, one per row.

`view.py` describes the life of a view. The reader returns a `Board`, the columns and all rows; the
widget `Grid` filters and sorts them, and has the cursor and the marks. The database applies some
terms of a filter instead, such as `tag=` (`selector_terms.py`).
"""

import dataclasses
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, ClassVar

from msgspec.structs import replace

from flowctl.base.text.formatting import count, plural
from flowctl.errors import Misconfigured
from flowctl.model.addresses import Address, address_of
from flowctl.output.presenters.kinds import page
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.filters import Filter, parse
from flowctl.output.render.basics.kinds import plural_of
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import (
    Board,
    Row,
    SortOrder,
    board,
    filter_for,
    next_order,
    select_columns,
)
from flowctl.output.render.basics.searches import RowFilter
from flowctl.output.render.basics.table import Table
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read, next_number
from flowctl.tui.core.selector_terms import Selectors, ignored_selectors, split_selectors
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import View
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.grid import Grid

FIRST_NETWORK = "press `2` to build a network in the graph, or enter `:apply RECIPE`"
_SEARCHING = "searching ..."
_SEARCHED_PER_SECOND = 500
"""A search beyond the listed rows is repeated so rarely that it reads no more rows."""


def with_task_names(full_board: Board, names: Mapping[Address, str]) -> Board:
    """Return a listing whose first column, of sockets, has their short names."""
    rows = [
        dataclasses.replace(
            row,
            cells=(names.get(address_of(row.network, row.cells[0]), row.cells[0]), *row.cells[1:]),
        )
        for row in full_board.rows
    ]
    return dataclasses.replace(full_board, rows=tuple(rows))


class ListView(View):
    """A live list of the objects of one kind."""

    kind = ""
    noun: ClassVar[str] = ""
    """What a row is called, if that is not its kind."""
    nouns: ClassVar[str] = ""
    """The plural for its rows, if that is not its name."""
    scopes = frozenset({"list", "object", "pick"})
    keeps_data = True
    empty_text = ""
    """The text of an empty list, with how to add an object."""

    shell_command: ClassVar[str] = ""
    """The command that prints the listing; by default `ls` with its kind."""
    takes_selectors: ClassVar[bool] = False
    """Whether its rows come from calls, which `tag=` and `ran-by=` in the filter select."""

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.body = self.grid = self.make_grid()
        self.grid.filter = parse(location.filter)
        self.grid.empty_reason = lambda: _SEARCHING if self._is_searching else self.empty_reason()
        self._layout_problem = ""
        """The problem of its settings in `views.toml`; empty if there is none."""
        self._is_long = False
        """Whether there are more objects than it lists."""
        self._searched_for: tuple[str, bool] | None = None
        """The `_row_criteria` of the reader; None if it does not use `row_search`."""
        self._search_began = 0
        self._usual_period = self.period

    def make_grid(self) -> Grid:
        """Create the widget that shows the rows."""
        return Grid()

    def selection(self) -> Selection:
        """Return which objects are listed."""
        about = self.location.about
        selection = Selection(network=self.main_screen.network, rows=200)
        if about is None:
            return selection
        return Selection(
            rows=200,
            network=about.home,
            processor=about.name if about.kind == "processor" else "",
            agent=about.name if about.kind == "agent" else "",
        )

    def selectors(self) -> Selectors:
        """Return the terms of the filter that the database applies."""
        return split_selectors(self.grid.filter.text if self.takes_selectors else "")[0]

    def reader(self) -> Read:
        """Read the table of the kind."""
        kind = self.kind
        selection = replace(self.selection(), matching=self.row_search())
        selectors = self.selectors()

        def read(control: Control) -> Board:
            calls = selectors.applied(control, selection.calls)
            return board(page(control, kind, replace(selection, calls=calls)))

        return read

    def _row_criteria(self) -> tuple[str, bool]:
        """Return the filter and `faults`, if the rows that they select may not all be listed."""
        return (self.grid.filter.text, self.grid.faults) if self._is_long else ("", False)

    def begin_search(self) -> tuple[str, bool]:
        """Return the filter and `faults` for a reader; it is called again when they change."""
        self._searched_for = self._row_criteria()
        return self._searched_for

    def rows_searched(self) -> int:
        """Return how many rows the reader has tested."""
        return self.grid.board.searched

    def row_search(self, to_board: Callable[[Table], Board] = board) -> RowFilter | None:
        """Return the filter that a reader applies before it cuts a long listing."""
        text, needs_fault = self.begin_search()
        if not (text or needs_fault):
            return None

        layouts = self.main_screen.cockpit.user_config.layouts

        def matching(table: Table) -> list[int]:
            listed = to_board(table)
            with suppress(Misconfigured):
                listed = select_columns(
                    listed, layouts.check_layout(self.view_name, listed).columns
                )
            matches = self.parse_filter(text, listed).matches
            return [
                index
                for index, row in enumerate(listed.rows)
                if matches(row.text, row.document) and (not needs_fault or row.is_fault)
            ]

        return matching

    def _update_search(self) -> None:
        """Let the reader search for the rows that are selected now, and slowly among many."""
        if self._searched_for is None:
            return

        seconds = self.rows_searched() / _SEARCHED_PER_SECOND
        period = self._usual_period and max(self._usual_period, seconds)
        has_other_period = period != self.period
        self.period = period
        if self._searched_for != self._row_criteria():
            self.read_later()  # first, so that each read with a later number has the new filter
            self._search_began = next_number()
            self.read_again()
        elif has_other_period:
            self.read_later()

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows of a `Board`, or of a reading that has one, with the configured columns."""
        laid_out = self._apply_layout(value if isinstance(value, Board) else value.board)
        if self.grid.filter.text:
            # The names in a filter refer to columns and labels, which come with the rows.
            self.grid.filter = self.parse_filter(self.grid.filter.text, laid_out)
        self.grid.set_board(laid_out, stale=stale)
        if self.main_screen.stage:
            self.main_screen.stage.reconcile(self._processors().values())

        self.staged_changed()
        self._is_long |= any(cut.is_limit for cut in laid_out.cuts)
        self._update_search()

    def _processors(self) -> dict[str, Target]:
        """Return the listed processors by the keys of their rows."""
        targets = ((row.key, self.row_target(row)) for row in self.grid.board.rows)
        return {key: target for key, target in targets if target.kind == "processor"}

    def staged_changed(self) -> None:
        """Show staged changes in the rows of processors."""
        stage = self.main_screen.stage
        chips = {
            key: ("concurrency", staged.text)
            for key, target in (self._processors() if stage else {}).items()
            if (staged := stage.of(target.address))
        }
        if chips != self.grid.chips:
            self.grid.chips = chips
            self.grid.draw()

    @property
    def layout_name(self) -> str:
        """The name of its table in `views.toml`."""
        return self.view_name

    def _apply_layout(self, full_board: Board) -> Board:
        """Apply `views.toml` to a listing; if its settings are invalid, only report that."""
        try:
            layout = self.main_screen.cockpit.user_config.layouts.check_layout(
                self.layout_name, full_board
            )
        except Misconfigured as error:
            self._layout_problem = error.message
            return full_board
        self._layout_problem = ""
        return select_columns(full_board, layout.columns)

    def on_mount(self) -> None:
        """Sort as configured in `views.toml`, unless the user chose another order before."""
        if self.grid.order == SortOrder():
            self.apply_user_config()

    def apply_user_config(self) -> None:
        """Apply the order and the columns of `views.toml`."""
        sort = self.main_screen.cockpit.user_config.layouts.of(self.layout_name).sort
        self.grid.order = SortOrder(sort.removeprefix("-"), sort[:1] == "-")
        if self.reading.at is not None:
            self.display_reading()

    def row_target(self, row: Row) -> Target:
        """Return the object of a row."""
        return Target(self.kind, row.name, row.network, row.document)

    def target(self) -> Target | None:
        """Return the object under the cursor."""
        return self.row_target(self.grid.row) if self.grid.row else None

    def targets(self) -> list[Target]:
        """Return the visible marked objects, or the one under the cursor."""
        return [self.row_target(row) for row in self.grid.selected_rows()]

    def hidden_targets(self) -> list[Target]:
        """Return marked objects that the filter hides."""
        return [self.row_target(row) for row in self.grid.hidden_marks()]

    def unmark(self, targets: Sequence[Target]) -> None:
        """Remove the marks of these objects."""
        named = set(targets)
        marked = self.grid.marks.values()
        if rows := [row for row in marked if self.row_target(row) in named]:
            self.grid.unmark(rows)
            self.paint_frame()

    def left_out(self) -> str:
        """Return `unlisted` if all rows are marked."""
        grid = self.grid
        return self.unlisted() if grid.marks and len(grid.selected_rows()) == len(grid.rows) else ""

    def unlisted(self) -> str:
        """Return which objects may match beyond those that were read; empty if none."""
        part = self._part()
        return f"{self.nouns or self.view_name} beyond {part}" if part else ""

    def _part(self) -> str:
        """Return which objects were read, such as `the newest 200`; empty if all."""
        return next((cut.part for cut in self.grid.board.cuts if cut.part), "")

    @property
    def _is_searching(self) -> bool:
        """Whether the rows were read for an earlier filter, so that matches may still come."""
        return 0 < self.reading.began < self._search_began

    def _way_to_all(self) -> str:
        """Return how to reach the objects that are not listed."""
        if self._searched_for == ("", False):
            return "`/` searches the others"
        return f"`{self.listing_command()} -o json` lists all"

    def empty_reason(self) -> str:
        """Return why nothing is listed."""
        grid = self.grid
        read = grid.board.searched or len(grid.board.rows)
        hidden = plural(read, self.main_screen.words.of(self.noun or self.kind))
        if grid.filter.note:
            return f"{grid.filter.note}; `Esc` clears the filter"
        if self._part() and (grid.filter.text or grid.faults):
            return f"none of {self._part()} matches; {self._way_to_all()}"
        if read and grid.filter.text:
            return f"the filter hides {hidden}; `Esc` clears the filter"
        if read:
            key = self.main_screen.cockpit.key_label("list.faults")
            return f"no problems; `{key}` shows all ({hidden})"
        if any(self.selectors()):
            return f"no {self.view_name} match {self.selectors().terms()}; `Esc` clears the filter"
        return self.empty_text or f"no {self.view_name}; {FIRST_NETWORK}"

    def headline(self) -> list[Span]:
        """Return the heading; before the layout, when rows cannot be counted, the description."""
        return super().headline() if self.grid.size.width else [Span(self.description, Tone.DIM)]

    def heading(self) -> list[Span]:
        """Return the number of objects, the filter and other settings of the list."""
        grid = self.grid
        title = _SEARCHING if self._is_searching else self.count_text()
        spans = [Span(title, Tone.STRONG), *self.selection_notes()]
        if len(grid.rows) > grid.page:
            spans.append(Span(f"  {grid.at + 1}/{len(grid.rows)}", Tone.DIM))
        if self._part():
            spans.append(Span(f"  {self._way_to_all()}", Tone.DIM))
        return spans + [Span(f"  {cut.note}", Tone.WARN) for cut in grid.board.cuts if not cut.part]

    def selection_notes(self) -> list[Span]:
        """Return the notes of the heading on the filter and the marks."""
        grid = self.grid
        spans = []
        if grid.filter.text:
            spans += [Span("  /"), Span(grid.filter.text, Tone.MATCH)]
        if grid.filter.note:
            spans.append(Span(f"  {grid.filter.note}", Tone.WARN))
        if self._layout_problem:
            spans.append(Span(f"  {self._layout_problem}", Tone.WARN))
        if grid.faults:
            spans.append(Span("  problems only", Tone.WARN))
        if grid.marks:
            hidden = len(grid.hidden_marks())
            note = f", {count(hidden)} hidden" if hidden else ""
            spans += [Span("  "), Span(f" {count(len(grid.marks))} marked{note} ", Tone.CHIP)]
        return spans

    def count_text(self) -> str:
        """Return how many objects are shown, and of which part of them."""
        listed = self.grid.board
        words = self.main_screen.words
        nouns = words.of(self.nouns or self.view_name)
        shown = len(self.grid.rows)
        has_reached_limit = any(cut.is_limit for cut in listed.cuts)
        read = len(listed.rows) if has_reached_limit else listed.searched or len(listed.rows)
        if not (part := self._part()):
            return (
                plural(read, words.of(self.noun or self.kind))
                if read == shown
                else f"{shown:,} of {read:,} {nouns}"
            )

        nouns = f"matching {nouns}" if has_reached_limit and listed.searched else nouns
        return f"{part} {nouns}" if read == shown else f"{shown:,} of {part} {nouns}"

    def command(self) -> str:
        """Return the listing as a command."""
        selection = self.selection()
        scope = ["-n", selection.network] if selection.network else []
        words = (self.shell_command or f"ls {plural_of(self.kind)}").split()
        return line("flowctl", *words, *scope, *self.selectors().options())

    def listing_command(self) -> str:
        """Return the command that lists the objects once."""
        return self.command()

    def memory(self) -> dict[str, Any]:
        """Keep cursor, order, filter and columns."""
        grid = self.grid
        return {
            **super().memory(),
            "key": grid.key,
            "order": grid.order,
            "wide": grid.wide,
            "faults": grid.faults,
            "filter": grid.filter.text,
        }

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        self.grid.remembered = memory.get("key", "")
        self.grid.order = memory.get("order", SortOrder())
        self.grid.wide = memory.get("wide", False)
        self.grid.faults = memory.get("faults", False)
        self.grid.filter = self.parse_filter(
            memory.get("filter", self.location.filter), self.grid.board
        )

    def search_start(self) -> str:
        """Return the present filter."""
        return self.grid.filter.text

    def search(self, text: str) -> None:
        """Filter."""
        before = self.selectors()
        self.grid.filter = self.parse_filter(text, self.grid.board)
        if self.selectors() != before:
            self.read_again()
        self._update_search()
        self.grid.apply_filter()
        self.main_screen.repaint_bars()

    def parse_filter(self, text: str, listed: Board) -> Filter:
        """Parse a filter for a listing."""
        terms = split_selectors(text)[1] if self.takes_selectors else text
        parsed = filter_for(listed, self.column_terms(terms))
        notes = [f"{term} is incomplete or repeated" for term in self.ignored_terms(text)]
        return replace(parsed, text=text.strip(), note=parsed.note or "; ".join(notes))

    def ignored_terms(self, text: str) -> list[str]:
        """Return the terms of a filter that are meant for the database, and have no effect."""
        return ignored_selectors(text) if self.takes_selectors else []

    def column_terms(self, text: str) -> str:
        """Return a filter with the view's own keys replaced by those of columns."""
        return text

    def clear(self) -> bool:
        """Drop the filter, then the marks."""
        if self.grid.filter.text:
            self.search("")
            return True
        if self.grid.marks:
            self.grid.unmark()
            return True
        return False

    def do_sort(self, step: int) -> None:
        """Sort by the next column."""
        self.grid.sort(next_order(self.grid.board.columns, self.grid.order, step))

    def do_reverse(self) -> None:
        """Reverse the order."""
        self.grid.sort(SortOrder(self.grid.order.column, not self.grid.order.reverse))

    def do_wide(self) -> None:
        """Toggle between all columns and the most important ones."""
        self.grid.wide = not self.grid.wide
        self.grid.draw()

    def do_faults(self) -> None:
        """Toggle between all objects and those with problems."""
        self.grid.faults = not self.grid.faults
        self._update_search()
        self.grid.apply_filter()

    def do_fault(self, step: int) -> None:
        """Move to the next or previous object with a problem."""
        rows = self.grid.rows
        at = self.grid.at
        for distance in range(1, len(rows) + 1):
            index = (at + distance * step) % len(rows)
            if rows[index].is_fault:
                self.grid.move(index - at)
                return
        among = f" among {self._part()}" if self._part() else ""
        self.main_screen.show_message(f"no problems found{among}", Tone.GOOD)

    def do_mark_all(self) -> None:
        """Mark all rows that match the filter, unless it is faulty."""
        if note := self.grid.filter.note:
            self.main_screen.show_message(f"nothing was marked: {note}", Tone.WARN)
        else:
            self.grid.mark(self.grid.rows)
