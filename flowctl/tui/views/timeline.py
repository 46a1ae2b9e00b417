"""One run as a folded timeline of the nodes in `model/calls/run_nodes.py`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from flowctl.base.text.formatting import plural
from flowctl.model.calls.run_folding import FoldedRow, Folding, Unfolding, problems
from flowctl.model.calls.run_nodes import PAGE, NodeKind, RunNode, TracedRun
from flowctl.model.calls.run_periods import shares
from flowctl.model.calls.runs import RunStatus
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.filters import Filter
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line
from flowctl.output.render.basics.listing import Board, Row
from flowctl.output.render.basics.table import Column, builtin
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.waterfall import (
    SIGNS,
    TimelineRow,
    call_below,
    run_totals,
    timeline,
)
from flowctl.services.runs.traced_runs import RunReader
from flowctl.tui.core import targets
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import look
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.grid import Grid

_LEAST_BELOW = 5
"""Lines for the selected call, with the rule above it."""
_LEAST_ROWS = 6
_FIXED_LAYOUT = "a run has fixed columns and order; :calls lists calls that can be sorted"


class TimelineGrid(Grid):
    """The rows of a run; the remaining lines show the selected call."""

    title_lines = 2

    def __init__(self) -> None:
        super().__init__()
        self.above: Sequence[Line] = ()
        self.drawn: Mapping[str, TimelineRow] = {}
        """By the key of their row."""
        self.below: Sequence[Line] = ()

    @property
    def page(self) -> int:
        """The number of rows that fit."""
        room = super().page
        return max(1, room - _LEAST_BELOW if room - _LEAST_BELOW >= _LEAST_ROWS else room)

    def arrange_rows(self) -> tuple[Row, ...]:
        """Return all rows: the view has chosen them."""
        return self.board.rows

    def paint_rows(self, visible: Sequence[Row]) -> None:
        """Paint the explanation, the rows and the selected call."""
        width, height = self.size
        shown = [line(" ", *above.spans) for above in self.above]
        shown += [self.decorated(row, self.drawn[row.key].line.spans) for row in visible]
        if len(self.rows) == 1 and (reason := self.empty_reason()):
            shown += centered(reason, width, 3)
        if self.below and height - len(shown) >= _LEAST_BELOW:
            gap = max(0, min(1, height - len(shown) - len(self.below) - 1))
            shown += [*[EMPTY] * gap, line(("─" * width, Tone.FRAME))]
            shown += [line(" ", *below.spans) for below in self.below]
        self.paint(shown[:height])


class Trace(ListView):
    """The calls of a run on one time scale, updated while they run."""

    signs = SIGNS
    filter_hint = "text in an input or an error, a task, or a status"
    first_hints = (
        *("approval.approve", "run.approve", "call.retry", "run.retry", "prompt.filter"),
        *("trace.right", "list.next-fault", "trace.slowest", "look.open"),
    )

    grid: TimelineGrid

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        move = Binder(Trace, Group.MOVE, "trace")
        kinds = frozenset({"", "run", "call", "approval"})  # on other kinds, `s` shows charts

        return (
            look(
                "trace",
                "t",
                "timeline of the run",
                frozenset({"call", "run", "message", "approval", "failure"}),
            ),
            move(
                "trace.right", "right", "unfold, then go to the first child", Trace.do_unfold, kinds
            ),
            move("trace.left", "left", "fold, then go to the parent", Trace.do_fold, kinds),
            move("trace.slowest", "s", "go to the call that took longest", Trace.do_slowest, kinds),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        assert location.about is not None
        self._reader = RunReader(location.about.name)
        self._unfolding = Unfolding()
        self._targets: Sequence[RunNode] = ()
        self._selected: str | None = None
        """The node whose details were requested."""
        self._moves_to_target = True
        """Whether the cursor goes to the first revealed or found node, once that is read."""

    def make_grid(self) -> Grid:
        """Create the timeline."""
        return TimelineGrid()

    @property
    def _run(self) -> TracedRun | None:
        run: TracedRun | None = self.reading.value
        return run

    @property
    def _here(self) -> TimelineRow | None:
        return self.grid.drawn.get(self.grid.row.key) if self.grid.row else None

    def reader(self) -> Read:
        """Read what the rows need, and the selected call."""
        reader = self._reader
        unfolding = self._unfolding
        here = self._here
        self._selected = selected = (
            here.row.node.key if here and not self._moves_to_target else None
        )
        return lambda control: reader.read(control, unfolding, selected)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows."""
        run: TracedRun = value
        # Until a search has its result, the rows are those of the one before.
        folding = Folding(
            run.tree, replace(self._unfolding, search=run.search), run.matches, run.start
        )
        self._targets = folding.targets
        if self._moves_to_target and run.search == self._unfolding.search:
            self._moves_to_target = False
            self._aim_at(folding.targets)
        width = (self.size.width or self.app.size.width) - 4
        drawn = timeline(run, folding, width)
        self.grid.drawn = {shown.row.key: shown for shown in drawn.rows}
        self.grid.above = drawn.explanation, drawn.titles
        self.grid.below = call_below(run, width)
        rows = tuple(Row(shown.row.key, "", "", (), (), shown.document) for shown in drawn.rows)
        columns = tuple(Column(title=key.upper(), key=key) for key in rows[0].document)
        self.grid.set_board(Board("calls", columns, rows), stale=stale)

    def _aim_at(self, nodes: Sequence[RunNode]) -> None:
        """Put the cursor on a node; it stays revealed when it no longer fails or waits."""
        if node := next((node for node in nodes if node.is_part), next(iter(nodes), None)):
            self.grid.remembered = node.key
            if self._unfolding.revealed is None and not self._unfolding.search:
                self._unfolding = self._unfolding.revealing(node)

    def _change(self, unfolding: Unfolding, cursor: str = "") -> None:
        """Show other rows at once, and read what they lack."""
        self._unfolding = unfolding
        if cursor:
            self.grid.remembered = cursor
        if self._run is not None:
            self.display_reading()
        self.read_again()

    def on_scrollable_moved(self) -> None:
        """Read the details of another call."""
        if self._here and self._here.row.node.key != self._selected and not self._moves_to_target:
            self.read_again()

    def on_resize(self) -> None:
        """Draw for the new width."""
        if self._run is not None:
            self.show(self._run, stale=self.grid.stale)

    # The selection

    def row_target(self, row: Row) -> Target:
        """Return the run, or the call that a row is about."""
        assert self._run is not None
        folded = self.grid.drawn[row.key].row
        if folded.node.kind is NodeKind.RUN:
            return _run_target(self._run)
        return _call_target(folded)

    def targets(self) -> list[Target]:
        """Return the marked calls, or that under the cursor; several rows may be about one."""
        return [target for target in dict.fromkeys(super().targets()) if target.name]

    def target(self) -> Target | None:
        """Return the object under the cursor."""
        target = super().target()
        return target if target and target.name else None

    # Keys

    def do_enter(self) -> None:
        """Open the page of a call; fold or unfold any other row."""
        if (here := self._here) is None:
            return
        node = here.row.node
        if node.kind is NodeKind.RUN and not here.row.more:
            self.do_open("describe")
        elif node.kind is NodeKind.CALL and not here.row.more:
            super().do_enter()
        elif here.is_folded:
            self.do_unfold()
        else:
            self.do_fold()

    def do_unfold(self) -> None:
        """Unfold the row, show more parts, or go to the first child."""
        if (here := self._here) is None:
            return
        node, more = here.row
        if more:
            size = self._unfolding.sizes.get(node.key, 0) + PAGE
            above = self.grid.rows[self.grid.at - 1].key
            self._change(self._unfolding.with_size(node, size), above)
        elif not here.is_folded:
            self.grid.move(1)
        elif node.can_unfold:
            self._change(self._unfolding.with_size(node, PAGE))

    def do_fold(self) -> None:
        """Fold the row, or go to its parent."""
        if (here := self._here) is None:
            return
        node, more = here.row
        if not here.is_folded and node.parent is not None:
            self._change(self._unfolding.with_size(node, 0))
        elif parent := (node if more else node.parent):
            self._change(self._unfolding, parent.key)

    def do_slowest(self) -> None:
        """Go to the call with the largest share of the duration."""
        run = self._run
        if run and (largest := shares(run.tree.root, run.tree.records)):
            self._leave_search()
            self._go_to(largest[0].longest.node)

    def do_fault(self, step: int) -> None:
        """Go to the next or previous problem, also inside folded rows; in a search, to a match."""
        run = self._run
        if run is None or (here := self._here) is None:
            return
        stops = self._targets if run.search else problems(run.tree)
        order = {key: number for number, key in enumerate(run.tree.nodes)}
        at = order[here.row.node.key]
        if not stops:
            self.main_screen.show_message("no problems found", Tone.GOOD)
            return
        self._go_to(min(stops, key=lambda node: ((order[node.key] - at) * step - 1) % len(order)))

    def _go_to(self, node: RunNode) -> None:
        self._change(self._unfolding.revealing(node), node.key)

    def do_sort(self, step: int = 0) -> None:
        """Report that the layout is fixed."""
        self.main_screen.show_message(_FIXED_LAYOUT)

    do_reverse = do_wide = do_sort

    def apply_user_config(self) -> None:
        """Report that settings of `views.toml` have no effect here."""
        look = self.main_screen.cockpit.user_config.layouts.of(self.view_name)
        if look.columns or look.sort:
            self.main_screen.show_message(f"views.toml: {_FIXED_LAYOUT}", Tone.WARN)

    def do_faults(self) -> None:
        """Toggle between all rows and those that lead to problems."""
        self.grid.faults = not self.grid.faults
        self._change(replace(self._unfolding, sizes={}, only_problems=self.grid.faults))

    def search(self, text: str) -> None:
        """Show the parts and calls that match a text; afterwards, the selected one stays."""
        text = text.strip()
        if text == self._unfolding.search:
            return
        here = self._here
        if text:
            self.grid.filter = Filter(text=text)
            self._moves_to_target = True
            self._change(replace(self._unfolding, sizes={}, search=text))
        else:
            self._leave_search()
            self._change(self._unfolding.revealing(here.row.node) if here else self._unfolding)

    def _leave_search(self) -> None:
        self.grid.filter = Filter()
        self.grid.faults = False
        self._moves_to_target = False
        self._unfolding = replace(self._unfolding, search="", only_problems=False)

    # The frame

    def empty_reason(self) -> str:
        """Return why the run has no rows."""
        if self._run and self._run.search:
            return "no input, task or error contains this text; `Esc` clears the search"
        return "no problems; `F` shows all calls" if self._unfolding.only_problems else ""

    def heading(self) -> list[Span]:
        """Show the totals of the run, and what the search has found."""
        if (run := self._run) is None:
            return [Span(self.description)]
        spans = [Span(f"run {run.state.id[:12]}", Tone.STRONG)]
        if self._unfolding.search:
            spans += [Span("  /"), Span(self._unfolding.search, Tone.MATCH)]
            plus_sign = "+" if run.has_more_matches else ""
            spans.append(Span(f"  {len(self._targets):,}{plus_sign} found", Tone.DIM))
        if self._unfolding.only_problems:
            spans.append(Span("  problems only", Tone.WARN))
        if self.grid.marks:
            spans += [
                Span("  "),
                Span(f" {plural(len(self.grid.marks), 'row')} marked ", Tone.CHIP),
            ]
        return [*spans, *run_totals(run)]

    def command(self) -> str:
        """Return the same as a command."""
        name = self.location.about.name if self.location.about else ""
        search = ["--find", self._unfolding.search] if self._unfolding.search else []
        return targets.line("flowctl", "trace", name, *search)

    def memory(self) -> dict[str, Any]:
        """Keep the cursor, and what is unfolded."""
        return {"key": self.grid.key, "unfolding": self._unfolding}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        self.grid.remembered = memory.get("key", "")
        self._moves_to_target = not self.grid.remembered
        self._unfolding = memory.get("unfolding", Unfolding(search=self.location.filter))
        self.grid.filter = Filter(text=self._unfolding.search)
        self.grid.faults = self._unfolding.only_problems


def _run_target(run: TracedRun) -> Target:
    state = run.state
    first = run.tree.root.first_call
    waiting = (
        node.call for node in run.tree.nodes.values() if node.own_status is RunStatus.APPROVAL
    )
    document = {
        "status": state.status.value,
        "failed": state.failed,
        "open": state.open,
        "approvals": [call.id for call in waiting if call and call.run_id == state.id],
    }
    return Target("run", state.id, first.network if first else "", document)


def _call_target(row: FoldedRow) -> Target:
    """Return the call that keys act on; its name is empty if the row is about several."""
    is_loop = row.node.kind is NodeKind.LOOP and row.node.call is not None
    node = row.node if is_loop else row.node.subject  # its first call stands for a loop
    call = node.call if node.kind is not NodeKind.CHAIN else node.first_call
    if call is None or row.more or row.node.kind is NodeKind.LIST:
        return Target("call", "")
    kind = "approval" if node.own_status is RunStatus.APPROVAL else "call"
    return Target(kind, call.id, call.network, builtin(call))
