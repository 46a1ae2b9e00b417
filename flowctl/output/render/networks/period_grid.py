"""The grid of a task: periods across, steps down."""

from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import groupby, pairwise
from math import ceil
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import plural, printable
from flowctl.model.addresses import reference_to, short_name_of
from flowctl.model.cluster.due_records import DueOutcome
from flowctl.model.cluster.period_states import OUTDATED, QUEUED, PeriodGrid, PeriodState
from flowctl.model.networks.schedule import PeriodSize
from flowctl.output.render.basics.boxes import fit
from flowctl.output.render.basics.lines import EMPTY, Line, line, wrap_words
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone

Cell = tuple[str, Tone]

SIGNS: dict[str, Cell] = {
    DueOutcome.FAILED: ("✗", Tone.BAD),
    DueOutcome.CANCELLED: ("c", Tone.WARN),
    DueOutcome.SKIPPED: ("-", Tone.WARN),
    DueOutcome.MISSING: ("·", Tone.DIM),
    DueOutcome.UNKNOWN: ("?", Tone.WARN),
    OUTDATED: ("↻", Tone.WARN),
    DueOutcome.BLOCKED: ("◷", Tone.WAITING),
    DueOutcome.WAITING: ("w", Tone.WAITING),
    QUEUED: ("○", Tone.WAITING),
    DueOutcome.RUNNING: ("▶", Tone.NOTE),
    DueOutcome.GOOD: ("✓", Tone.GOOD),
}
"""The sign of each state, the worst first."""
_BLANK: Cell = ("", Tone.DIM)
_LONGEST_NAME = 24
_MOST_NOTES = 12
_UNITS = (("ms", 0.001), ("s", 1.0), ("min", 60.0), ("h", 3600.0))
_HEADS = {
    PeriodSize.HOUR: ("%Y-%m-%d", "%H"),
    PeriodSize.DAY: ("%b %Y", "%d"),
    PeriodSize.WEEK: ("%b %Y", "%d"),
    PeriodSize.MONTH: ("%Y", "%b"),
    None: ("%Y-%m-%d", "%H:%M"),
}
"""The formats of the two lines above the columns."""


class GridLayout:
    """The rows of a grid, from which any range of its columns can be drawn."""

    def __init__(self, grid: PeriodGrid, width: int) -> None:
        self._periods = grid.periods
        self._above, self._head = _HEADS[grid.size or _apparent_size(grid.periods)]
        self._rows = [(printable(name), cells) for name, cells in _rows(grid)]
        self._names = min(max(size(name) for name, _ in self._rows), _LONGEST_NAME, width // 3)
        self._cell = 6 if ":" in self._head else 4
        self.columns = max(1, (width - self._names - 1) // self._cell)
        """The number of periods that fit side by side."""

    def block(self, shown: range, cursor: int = -1, marked: Collection[int] = ()) -> list[Line]:
        """Return the lines of some columns."""

        def head(index: int) -> Cell:
            text = ("*" if index in marked else "") + f"{self._periods[index].start:{self._head}}"
            return text, Tone.CHIP if index in marked else Tone.HEAD

        def row(name: str, cell_at: Callable[[int], Cell], tone: Tone) -> Line:
            pieces: list[Cell] = []
            for index in shown:
                text, own = cell_at(index)
                # Brackets, since a tone alone must not carry information.
                text = f"[{text}]" if index == cursor and size(text) == 1 else text
                text = f"{text} " if size(text) == 1 and cursor >= 0 else text
                pieces.append((text.rjust(self._cell), Tone.HERE if index == cursor else own))
            return line(*fit(line((name, tone)), self._names).spans, " ", *pieces)

        body = (
            row(name, cells.__getitem__, Tone.NAME if number == 0 else Tone.PLAIN)
            for number, (name, cells) in enumerate(self._rows)
        )
        return [self._titles(shown), row("", head, Tone.PLAIN), *body]

    def _titles(self, shown: range) -> Line:
        """Return the months or days, each above the first of its columns."""
        text = " " * (self._names + 1 + self._cell - 2)
        for title, group in groupby(f"{self._periods[n].start:{self._above}}" for n in shown):
            room = len(list(group)) * self._cell
            short = title[5:] if title[:4].isdigit() and title[4:] else title.split()[0]
            fitting = next((one for one in (title, short) if len(one) < room), "")
            text += fitting.ljust(room)
        is_last_cut = size(text.rstrip()) > self._names + 1 + self.columns * self._cell
        return line((text.rstrip()[:-5] if is_last_cut else text.rstrip(), Tone.DIM))


def grid_lines(grid: PeriodGrid, width: int) -> list[Line]:
    """Return a grid in blocks that fit a width, with the reasons and the meaning of its signs."""
    layout = GridLayout(grid, width)
    lines: list[Line] = []
    for shown in _blocks(grid, layout.columns):
        lines += [*layout.block(shown), EMPTY]

    notes = [*_notes(grid.task, grid.periods)]
    notes += (note for one in grid.dependents for note in _notes(one.task, one.periods))
    if len(notes) > _MOST_NOTES:
        more = f"and {plural(len(notes) - _MOST_NOTES, 'further reason')}; -o json has all"
        notes = [*notes[:_MOST_NOTES], line((more, Tone.DIM))]
    return [*lines, *(row for note in (legend(grid), *notes) for row in wrap_words(note, width))]


def legend(grid: PeriodGrid) -> Line:
    """Return the meaning of the signs that a grid uses."""
    states = [*grid.periods, *(state for one in grid.dependents for state in one.periods)]
    used = {state.state for state in states}
    used |= {step.outcome for state in grid.periods for step in state.steps}
    pieces = ((sign, (f" {state}  ", Tone.DIM)) for state, sign in SIGNS.items() if state in used)
    return line(*(piece for pair in reversed(list(pieces)) for piece in pair))


def describe(task: str, state: PeriodState, last: PeriodState | None = None) -> Line:
    """Return the state of a period with its reason, or that of all up to the `last`."""
    labels = f"{state.label} to {last.label}" if last and last is not state else state.label
    late = " and late" if state.is_late else ""
    reason = f": {printable(state.reason)}" if state.reason else ""
    return line(f"{printable(task)} {labels} ", (state.state + late, SIGNS[state.state][1]), reason)


def grid_document(grid: PeriodGrid) -> dict[str, Any]:
    """Return a grid for programs."""
    return {
        "task": grid.address,
        "period": grid.size,
        "timezone": grid.timezone,
        "items": list(map(period_document, grid.periods)),
        "dependents": [
            {"task": one.task, "items": list(map(period_document, one.periods))}
            for one in grid.dependents
        ],
    }


def period_document(state: PeriodState) -> dict[str, Any]:
    """Return a period for programs."""
    record = state.record
    return {
        "period": state.label,
        "state": state.state,
        "late": state.is_late,
        "reason": state.reason,
        "run_id": record.run_id or None,
        "version": record.version or None,
        "sent_at": record.sent_at,
        "ended_at": record.ended_at,
        "work_seconds": state.work_seconds,
        "steps": [
            {"task": s.socket, "state": s.outcome, "calls": s.calls, "work_seconds": s.seconds}
            for s in state.steps
        ],
    }


def _blocks(grid: PeriodGrid, most: int) -> Iterator[range]:
    """Yield the columns of blocks of similar width; a block of hours stays within its day."""
    periods = grid.periods
    is_by_day = grid.size is PeriodSize.HOUR and len(periods) > most
    first = 0
    for _, group in groupby(periods, lambda state: is_by_day and state.start.date()):
        count = len(list(group))
        step = ceil(count / ceil(count / most))
        yield from (range(first + n, first + min(n + step, count)) for n in range(0, count, step))
        first += count


def _rows(grid: PeriodGrid) -> Iterator[tuple[str, list[Cell]]]:
    yield grid.task, [SIGNS[state.state] for state in grid.periods]

    outcomes = [{step.socket: step.outcome for step in state.steps} for state in grid.periods]
    for socket in _step_order(grid):
        cells = [SIGNS[steps[socket]] if socket in steps else _BLANK for steps in outcomes]
        yield f"  {short_name_of(reference_to(socket))}", cells

    seconds = [state.work_seconds for state in grid.periods]
    if longest := max(filter(None, seconds), default=0.0):
        unit, factor = next((one for one in _UNITS if longest / one[1] < 999), _UNITS[-1])
        cells = [_BLANK if one is None else (_number(one / factor), Tone.TIME) for one in seconds]
        yield f"work, {unit}", cells

    for dependent in grid.dependents:
        yield f"→ {dependent.task}", [_worst(column) for column in dependent.columns]


def _step_order(grid: PeriodGrid) -> list[str]:
    """Return the steps of all runs, each after the step that preceded it in a run."""
    order: list[str] = []
    runs = dict.fromkeys(tuple(step.socket for step in state.steps) for state in grid.periods)
    for sockets in sorted(runs, key=len, reverse=True):
        position = 0
        for socket in (socket for socket in sockets if socket != grid.socket):
            if socket not in order:
                order.insert(position, socket)
            position = order.index(socket) + 1
    return order


def _worst(states: Sequence[PeriodState]) -> Cell:
    present = {state.state for state in states}
    return next((sign for state, sign in SIGNS.items() if state in present), _BLANK)


def _number(value: float) -> str:
    return f"{value:.1f}" if value < 9.95 else f"{value:.0f}"


def _apparent_size(periods: Sequence[PeriodState]) -> PeriodSize | None:
    """Return the size whose headings tell the due times of a schedule without periods apart."""
    is_daily = all(one.start.date() != next_.start.date() for one, next_ in pairwise(periods))
    return PeriodSize.DAY if is_daily and periods[1:] else None


def _notes(task: str, periods: Sequence[PeriodState]) -> Iterator[Line]:
    """Yield the reasons, the newest first. Equal neighbours share a line, as do missing ones."""

    def kind_of(state: PeriodState) -> tuple[str, bool, str]:
        reason = "" if state.state == DueOutcome.MISSING else state.reason
        return state.state, state.is_late, reason

    for _, group in groupby(reversed(periods), kind_of):
        states = list(group)
        if states[0].reason:
            is_shared = all(state.reason == states[0].reason for state in states)
            first = states[-1] if is_shared else replace(states[-1], reason="")
            yield describe(task, first, states[0])
