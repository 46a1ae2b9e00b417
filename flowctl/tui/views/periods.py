"""The grid of a schedule: a cursor on its periods, which can be opened, marked and run again."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from flowctl.base.text.formatting import duration, plural, printable
from flowctl.errors import FlowError
from flowctl.model.cluster.period_states import PeriodGrid, PeriodState
from flowctl.output.render.basics.lines import EMPTY, Line, Span, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks.period_grid import GridLayout, describe, legend
from flowctl.services.control import Control
from flowctl.tui.core import confirmation, targets
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.background_reads import FeedReading, Read
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view import View, look
from flowctl.tui.core.view_history import ViewLocation, location_of
from flowctl.tui.widgets.pager import Pager
lazy from flowctl.services.calls import backfills, period_grids, rebuilds

_PAGE = 62
"""The periods that are read at first, and added when the cursor comes near the oldest."""
_QUESTION_WIDTH = 70


class Periods(View):
    """Periods across, steps down; the reasons of the selected period are below."""

    DEFAULT_CSS = "Periods > .framed { margin: 1 2; }"
    period = 2.0
    first_hints = ("periods.open", "periods.mark", "periods.again")

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        move = Binder(Periods, Group.MOVE, "periods")
        mark = Binder(Periods, Group.MARK, "periods")
        return (
            look(
                "periods",
                "",
                "periods: the grid of the schedule",
                frozenset({"schedule", "socket"}),
            ),
            move("periods.left", "left", "previous period", lambda view: view.do_select(-1)),
            move("periods.right", "right", "next period", lambda view: view.do_select(1)),
            move("periods.earlier", "pageup", "earlier periods", lambda view: view.do_turn(-1)),
            move("periods.later", "pagedown", "later periods", lambda view: view.do_turn(1)),
            move("periods.latest", "G end", "latest period", lambda view: view.do_turn(10_000)),
            move("periods.down", "j down", "scroll down", lambda view: view.do_move(1)),
            move("periods.up", "k up", "scroll up", lambda view: view.do_move(-1)),
            mark("periods.mark", "space", "mark the period and move right", Periods.do_mark),
            mark("periods.range", "V", "mark from the last mark to here", Periods.do_mark_range),
            mark("periods.unmark", "U", "unmark all", Periods.clear),
            Binder(Periods, Group.LOOK, "periods")(
                "periods.open", "enter", "open the run of the period", Periods.do_enter
            ),
            Binder(Periods, Group.CHANGE, "periods")(
                "periods.again", "Q", "retry: run the marked periods again", Periods.do_again
            ),
        )

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        assert location.about is not None
        self._about = location.about
        self.body = self._pager = Pager()
        self._count = _PAGE
        self._selected: datetime | None = None
        """The `due_at` under the cursor; None follows the latest period."""
        self._marked: list[datetime] = []
        self._first: datetime | None = None
        """The `due_at` of the first column."""
        self._columns = 1

    @property
    def _states(self) -> Sequence[PeriodState]:
        grid: PeriodGrid | None = self.reading.value
        return grid.periods if grid else ()

    @property
    def _keys(self) -> list[datetime]:
        return [state.record.due_at for state in self._states]

    @property
    def _cursor(self) -> int:
        keys = self._keys
        return keys.index(self._selected) if self._selected in keys else len(keys) - 1

    def reader(self) -> Read:
        """Read the latest periods."""
        address, count = self._about.address, self._count
        return lambda control: period_grids.read(control, address, count=count)

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the columns around the cursor."""
        self._draw()

    def on_resize(self) -> None:
        """Show as many periods as fit."""
        self.call_after_refresh(self._draw)

    def _draw(self) -> None:
        grid: PeriodGrid | None = self.reading.value
        width = self._pager.size.width
        if not (grid and width):
            return
        if not grid.periods:
            self._pager.set_text([line(("no due time has passed yet", Tone.DIM))])
            return

        layout = GridLayout(grid, width)
        keys, cursor = self._keys, self._cursor
        self._columns = layout.columns
        first = keys.index(self._first) if self._first in keys else len(keys)
        first = min(max(first, cursor - layout.columns + 1), cursor, len(keys) - layout.columns)
        shown = range(len(keys))[max(first, 0) :][: layout.columns]
        self._first = keys[shown[0]]

        marked = {index for index in shown if keys[index] in self._marked}
        notes = [*_details(grid, cursor), EMPTY, legend(grid)]
        wrapped = (row for note in notes for row in wrap_words(note, width))
        self._pager.set_text([*layout.block(shown, cursor, marked), EMPTY, *wrapped])

    def heading(self) -> list[Span]:
        """Return the task, its time zone, and the number of marks."""
        spans = [Span(f"periods of {printable(self._about.address)}", Tone.STRONG)]
        if grid := self.reading.value:
            spans.append(Span(f"  {grid.timezone}", Tone.DIM))
        if self._marked:
            spans.append(Span(f"  {len(self._marked)} marked", Tone.NOTE))
        return spans

    def command(self) -> str:
        """Return the same as a command."""
        return targets.line("flowctl", "periods", self._about.address)

    def memory(self) -> dict[str, Any]:
        """Return the cursor and the marks."""
        return {"selected": self._selected, "marked": self._marked, "count": self._count}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        self._selected = memory.get("selected")
        self._marked = memory.get("marked", [])
        self._count = memory.get("count", _PAGE)

    def search(self, text: str) -> None:
        """Go to the latest period whose name contains a text, such as `12-24`."""
        found = [state for state in self._states if text and text in state.label]
        if found:
            self._selected = found[-1].record.due_at
            self._draw()

    def clear(self) -> bool:
        """Remove the marks; return whether there were any."""
        had_marks = bool(self._marked)
        self._marked = []
        self._draw()
        return had_marks

    def do_select(self, step: int) -> None:
        """Move the cursor; near the oldest period, read earlier ones."""
        if not (keys := self._keys):
            return
        cursor = min(max(self._cursor + step, 0), len(keys) - 1)
        self._selected = keys[cursor]
        if cursor < self._columns and len(keys) == self._count:
            self._count += _PAGE
            self.read_again()
        self._draw()

    def do_turn(self, pages: int) -> None:
        """Move the cursor by the width of the grid."""
        self.do_select(pages * self._columns)

    def do_mark(self) -> None:
        """Mark the selected period, or remove its mark."""
        for key in self._keys[self._cursor :][:1]:
            others = [marked for marked in self._marked if marked != key]
            self._marked = others if key in self._marked else [*others, key]
        self.do_select(1)

    def do_mark_range(self) -> None:
        """Mark the periods from the last mark to the cursor."""
        for key in self._keys[self._cursor :][:1]:
            first, last = sorted((self._marked[-1] if self._marked else key, key))
            between = (one for one in self._keys if first <= one <= last)
            self._marked = list(dict.fromkeys((*self._marked, *between)))
        self._draw()

    def do_enter(self) -> None:
        """Open the run of the selected period."""
        for state in self._states[self._cursor :][:1]:
            if state.record.run_id:
                location = location_of("trace", Target("run", state.record.run_id))
                self.main_screen.navigation.go(location, inside=True)
            else:
                self.main_screen.show_message(f"{state.label} has no run", Tone.WARN)

    def do_again(self) -> None:
        """Show what running the marked periods again entails, and ask for confirmation."""
        screen = self.main_screen
        keys = self._marked or self._keys[self._cursor :][:1]
        state = confirmation.ActionState(
            [self._about], link=self.link(), age=self.age(), readonly=screen.cockpit.readonly
        )
        if why := confirmation.refusal(screen.cockpit.registry["periods.again"], state):
            screen.show_message(why, Tone.WARN)
            return

        def prepare(control: Control) -> rebuilds.Rebuild:
            plan = backfills.plan_times(control, self._about.address, keys, again=True)
            return rebuilds.prepare(control, plan)

        self.read_aside(prepare, self._confirm)

    def _confirm(self, reading: FeedReading) -> None:
        screen = self.main_screen
        if isinstance(reading.error, FlowError):
            screen.show_message(confirmation.sentence(reading.error), Tone.BAD)
            return
        rebuild: rebuilds.Rebuild = reading.value
        if not rebuild.plan.due:
            screen.show_message(rebuild.plan.preview, Tone.WARN)
            return

        def submit(control: Control) -> str:
            rebuilds.submit(control, rebuild)
            return rebuild.plan.sentence

        def run() -> None:
            screen.action_runner.carry_out(submit, "; ".join(commands), is_atomic=True)
            self.clear()

        commands = self._commands(rebuild.plan.due)
        texts = [line((rebuild.plan.preview, Tone.STRONG)), *map(line, rebuild.details)]
        question = [row for text in texts for row in wrap_words(text, _QUESTION_WIDTH)]
        screen.confirm(question, run, screen.cockpit.guard, commands=commands)

    def _commands(self, due: Sequence[datetime]) -> list[str]:
        """Return a command for each series of neighbours among some periods."""
        series: list[list[str]] = [[]]
        for state in self._states:
            if state.record.due_at in due:
                series[-1].append(state.label)
            elif series[-1]:
                series.append([])

        command = ("flowctl", "schedule", "backfill", self._about.address)
        return [
            targets.line(*command, "--from", labels[0], "--to", labels[-1], "--again")
            for labels in filter(None, series)
        ]


def _details(grid: PeriodGrid, index: int) -> list[Line]:
    """Return the state of one period, its run, and the periods that need it."""
    state = grid.periods[index]
    lines = [describe(grid.task, state)]
    if record := state.record if state.record.run_id else None:
        facts = [f"run {record.run_id[:12]}", plural(sum(s.calls for s in record.steps), "call")]
        facts.append(f"{duration(state.work_seconds)} of work")
        facts += [f"version {record.version}"] if record.version else []
        lines.append(line((", ".join(facts), Tone.DIM)))

    for dependent in grid.dependents:
        column = dependent.columns[index]
        problems = [one for one in column if one.reason]
        lines += (describe(dependent.task, one) for one in (problems or column)[:1])
    return lines
