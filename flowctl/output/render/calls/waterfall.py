"""A run as a folded timeline, for the cockpit and for `flowctl trace` on a terminal.

Pure. All rows share one time axis. The bar of a row spans all that follows from it, and shows what
its deciding path (`model/calls/run_periods.py`) has spent the time on.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial
from math import ceil
from typing import NamedTuple

from flowctl.base.text.formatting import duration, plural, printable
from flowctl.model.calls.run_folding import FoldedRow, Folding, Unfolding
from flowctl.model.calls.run_nodes import NodeKind, RunNode, RunRecords, TracedRun
from flowctl.model.calls.run_periods import Period, Share, deciding_path, shares
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import run_tags_text
from flowctl.model.calls.wait_reasons import Activity
from flowctl.model.networks.releases import ReleaseMark
from flowctl.output.render.basics.boxes import fit
from flowctl.output.render.basics.lines import (
    EMPTY,
    Line,
    Span,
    cut_off,
    join_cells,
    line,
    wrap_words,
)
from flowctl.output.render.basics.rails import NARROW, Branch, walk
from flowctl.output.render.basics.release_marks import time_axis
from flowctl.output.render.basics.table import Document
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import failure_text
from flowctl.output.render.calls.callpage import brief_lines
from flowctl.output.render.calls.run_rows import RunWords
from flowctl.output.render.calls.traces import separate_runs_text, wait

FAILED = "✗"
RUNS = "▶"
DECIDES = "◆"
_TICK = "┊"
_LOOKS = {
    Activity.RUNNING: ("▇", Tone.OUT),
    Activity.QUEUE: ("░", Tone.WAITING),
    Activity.QUEUE_OR_DELAY: ("░", Tone.WAITING),
    Activity.DELAY: ("·", Tone.DIM),
    Activity.EVENT: ("·", Tone.DIM),
    Activity.JOIN: ("·", Tone.DIM),
    Activity.LIMIT: ("▒", Tone.WAITING),
    Activity.LIMIT_OR_QUEUE: ("▒", Tone.WAITING),
    Activity.RETRY: ("≈", Tone.ERROR_LINE),
    Activity.REPAIR: ("▄", Tone.ERROR_LINE),
    Activity.PERSON: ("▄", Tone.IN),
    Activity.OTHER: ("─", Tone.DIM),
}
SIGNS = (
    ("▸ ▾", "folded, unfolded"),
    (DECIDES, "on the path that decided the duration"),
    ("▇", "running"),
    ("░", "in a queue"),
    ("▒", "held by a limit"),
    ("≈", "earlier attempts, and the waits after them"),
    ("▄", "waiting for a person: a decision or a repair"),
    ("·", "delayed, or waiting for other values"),
    (FAILED, "failed"),
)
"""What the rows mean."""
_STEPS = (
    *(digit * 10.0**power for power in range(-4, 1) for digit in (1, 2, 5)),
    10, 20, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600, 43_200, 86_400,
)  # fmt: skip
"""Seconds between the ticks of the axis."""
_PER_TICK = 7
"""The least cells between two ticks."""
_TOOK = 6
_BETWEEN = 2 + 1 + 3
"""Cells between the columns, with the mark of the deciding path."""
_DEEPEST = 10
"""Levels that are indented."""
_LEAST_SHARE = 0.02
"""Of the duration; smaller shares are not named."""
_LARGE_SHARE = 0.2
"""Such a share matters more than the name of a part."""


@dataclass(frozen=True)
class Scale:
    """The time range of a run."""

    begin: datetime
    end: datetime
    cells: int
    releases: Sequence[ReleaseMark] = ()

    @cached_property
    def seconds(self) -> float:
        """Its length."""
        return max(1e-6, (self.end - self.begin).total_seconds())

    def place(self, moment: datetime) -> float:
        """Return the position of a moment, in cells."""
        return (moment - self.begin).total_seconds() / self.seconds * self.cells

    def at(self, moment: datetime) -> int:
        """Return the cell of a moment."""
        return max(0, min(self.cells - 1, int(self.place(moment))))

    @cached_property
    def ticks(self) -> dict[int, str]:
        """The labels of the axis by cell: round times since the beginning."""
        least = self.seconds * _PER_TICK / self.cells
        whole_days = ceil(least / _STEPS[-1]) * _STEPS[-1]
        step = next((step for step in _STEPS if step >= least), whole_days)
        times = (step * number for number in range(1, int(self.seconds / step) + 1))
        return {0: "0"} | {
            min(self.cells - 1, int(at / self.seconds * self.cells)): duration(at) for at in times
        }

    @property
    def axis(self) -> str:
        """The line above the bars."""
        text = ""
        for cell, label in self.ticks.items():
            if cell + len(label) <= self.cells:
                text = text.ljust(cell) + label
        return text

    def empty_bar(self) -> list[tuple[str, Tone]]:
        """Return the cells of a row without a bar."""
        ticks = self.ticks.keys() - {0}
        return [(_TICK if cell in ticks else " ", Tone.FRAME) for cell in range(self.cells)]

    def bar(self, node: RunNode, records: RunRecords) -> Line:
        """Return the bar of a node; each cell shows the activity that takes most of its time."""
        cells = self.empty_bar()
        first = self.at(node.begin)
        last = self.at(node.end)
        cells[first : last + 1] = [_LOOKS[Activity.OTHER]] * (last + 1 - first)
        periods = (period for _, own in deciding_path(node, records) for period in own)
        for cell, parts in self._cover(periods).items():
            cells[cell] = _LOOKS[max(parts, key=parts.__getitem__)]
        if node.status is RunStatus.FAILED:
            cells[last] = FAILED, Tone.BAD
        elif node.status is RunStatus.RUNNING:
            cells[last] = RUNS, Tone.NOTE
        return join_cells(cells)

    def _cover(self, periods: Iterator[Period]) -> dict[int, dict[Activity, float]]:
        """Return how much of each cell the activities take."""
        cover = defaultdict[int, dict[Activity, float]](lambda: defaultdict(float))
        for period in periods:
            left = self.place(period.begin)
            right = self.place(period.end)
            for cell in range(self.at(period.begin), self.at(period.end) + 1):
                cover[cell][period.activity] += min(right, cell + 1) - max(left, cell)
        return cover


@dataclass(frozen=True)
class TimelineRow:
    """A row with its text."""

    row: FoldedRow
    is_folded: bool
    document: Document
    """Its values for a file."""
    draw: Callable[[], Line]

    @cached_property
    def line(self) -> Line:
        """Its text; only the rows on the screen pay for their bars."""
        return self.draw()


class Timeline(NamedTuple):
    """A run at one width."""

    explanation: Line
    """What its duration was spent on."""
    titles: Line
    rows: list[TimelineRow]


def timeline(run: TracedRun, folding: Folding, width: int) -> Timeline:
    """Return the rows of a run in at most `width` cells."""
    words = RunWords(run)
    root = run.tree.root
    records = run.tree.records
    top = Branch(folding.root)
    branches = [top, *walk(folding.below(folding.root), folding.below)]
    rows = [branch.item for branch in branches]
    folded = [not folding.below(row) for row in rows]
    labels = [_label(words, *pair) for pair in zip(branches, folded, strict=True)]
    states = [_state(words, *pair) for pair in zip(rows, folded, strict=True)]
    label_room, state_room = _widths(labels, states, width)
    cells = max(4, width - label_room - state_room - _TOOK - _BETWEEN)
    scale = Scale(root.begin, root.end, cells, run.releases)
    deciding = {node for node, _ in deciding_path(root, records)}

    def row_line(row: FoldedRow, label: Line, state: Line) -> Line:
        node = row.node
        took = "" if row.more else duration((node.end - node.begin).total_seconds())
        is_deciding = node in deciding and not row.more
        bar = join_cells(scale.empty_bar()) if row.more else scale.bar(node, records)
        return line(
            *fit(label, label_room).spans,
            "  ",
            *fit(state, state_room).spans,
            (f" {took:>{_TOOK}} ", Tone.STRONG if is_deciding else Tone.DIM),
            (f"{DECIDES if is_deciding else ' '} ", Tone.KEY),
            *bar.spans,
        )

    titles = f"{'CALL':<{label_room}}  {'STATUS':<{state_room}} {'TOOK':>{_TOOK}}   "
    axis = time_axis(scale, scale.axis, cells) if run.releases else line((scale.axis, Tone.TITLE))
    drawn = [
        TimelineRow(
            row, is_folded, _document(row.node, label), partial(row_line, row, label, state)
        )
        for row, is_folded, label, state in zip(rows, folded, labels, states, strict=True)
    ]
    return Timeline(_explanation(run, words, width), line((titles, Tone.TITLE), *axis.spans), drawn)


def _document(node: RunNode, label: Line) -> Document:
    call = node.call
    return {
        "label": label.text,
        "status": call.status.value if call else node.status.value,
        "took": (node.end - node.begin).total_seconds(),
        "waited": call and wait(call, call.sent_at),
        "ran": call and call.duration,
        "attempt": call and call.attempt,
        "failure": failure_text(call) if call else "",
        "id": call.id if call else "",
        "network": call.network if call else "",
        "version": call and call.version,
    }


def _widths(labels: Sequence[Line], states: Sequence[Line], width: int) -> tuple[int, int]:
    """Return the cells for labels and states; the bars keep a part that grows with the width."""
    room = width - _TOOK - _BETWEEN - max(12, width // 2 - 22)
    label_wish = max(size(label.text) for label in labels)
    of_run, *others = (size(state.text) for state in states)
    state_wish = max([16, min(of_run, width * 2 // 5), *others])
    label_room = min(label_wish, max(room * 9 // 20, room - state_wish))
    return max(4, label_room), max(4, min(state_wish, room - label_room))


def _label(words: RunWords, branch: Branch[FoldedRow], is_folded: bool) -> Line:
    node, more = branch.item
    rails = Branch(branch.item, branch.continues[-_DEEPEST:]).rails(NARROW)
    if more:
        return line((rails, Tone.FRAME), (f"… {more:,} more", Tone.DIM))
    sign = ""
    if node.can_unfold and node.kind is not NodeKind.RUN:
        sign = "▸ " if is_folded else "▾ "
    return line(
        (rails, Tone.FRAME), (sign, Tone.KEY if is_folded else Tone.DIM), *words.label(node)
    )


def _state(words: RunWords, row: FoldedRow, is_folded: bool) -> Line:
    return Line() if row.more else line(*words.state(row.node, is_folded=is_folded))


def _explanation(run: TracedRun, words: RunWords, width: int) -> Line:
    """Return the largest shares of the duration, as many as fit, and the part of the first."""
    root = run.tree.root
    run_seconds = (root.end - root.begin).total_seconds()
    head = line((f"{DECIDES} ", Tone.KEY), (duration(run_seconds), Tone.STRONG))
    pieces = [line(*head.spans, (" so far" if root.is_open else "", Tone.DIM))]
    named = [
        share
        for share in shares(root, run.tree.records)
        if share.seconds >= run_seconds * _LEAST_SHARE
    ]
    large = max(1, sum(share.seconds >= run_seconds * _LARGE_SHARE for share in named))

    def add(piece: Line, index: int) -> bool:
        has_room = sum(size(other.text) for other in (*pieces, piece)) <= width
        if has_room or index == 1:
            pieces.insert(index, piece)
        return has_room

    texts = [_share(share, words, is_first=not number) for number, share in enumerate(named)]
    has_room = all(add(text, len(pieces)) for text in texts[:large])
    if named:
        add(_part_of(named[0], words), 2)
    for text in texts[large:]:
        has_room = has_room and add(text, len(pieces))
    return cut_off(line(*(span for piece in pieces for span in piece.spans)), width)


def _share(share: Share, words: RunWords, *, is_first: bool) -> Line:
    node, activity, _, _ = share.longest
    glyph, tone = _LOOKS[activity]
    call = node.first_call
    return line(
        ": " if is_first else "  ",
        (f"{glyph} ", tone),
        (duration(share.seconds), Tone.STRONG),
        (f" {activity}", tone),
        (" at " if call else "", Tone.DIM),
        words.task(call) if call else "",
    )


def _part_of(share: Share, words: RunWords) -> Line:
    """Return the name of the outermost part that the longest period of a share is in."""
    node = share.longest.node
    parts = [part for part in (node, *node.ancestors()) if part.is_part]
    name = words.name(parts[-1]) if parts else ""
    return line((" for ", Tone.DIM), (name, Tone.NAME)) if name else EMPTY


def terminal_lines(run: TracedRun, unfolding: Unfolding, width: int) -> list[Line]:
    """Return a run for a terminal: its rows, a failed or open call, and what is hidden."""
    folding = Folding(run.tree, unfolding, run.matches, run.start)
    drawn = timeline(run, folding, width)
    head = cut_off(line((f"run {run.state.id}", Tone.STRONG), *run_totals(run)), width)
    lines = [head, drawn.explanation, EMPTY, drawn.titles, *(row.line for row in drawn.rows)]

    if run.separate.count:
        lines += [EMPTY, *wrap_words(line((separate_runs_text(run.separate), Tone.NOTE)), width)]
    is_open = run.details and run.tree.root.is_open
    if folding.targets or (is_open and not run.search):
        lines += [EMPTY, *call_below(run, width)]

    note = ""
    if run.search and not folding.targets:
        note = f'no input, task or error contains "{printable(run.search)}"'
    elif run.has_more_matches:
        note = "more calls match; search for a longer text"
    elif not run.search and any(row.is_folded and row.row.node.can_unfold for row in drawn.rows):
        note = "--find TEXT shows a part by its input, and --all every call"
    return [*lines, EMPTY, line((note, Tone.DIM))] if note else lines


def call_below(run: TracedRun, width: int) -> list[Line]:
    """Return the selected call in a few lines."""
    if run.details is None:
        return []
    call = run.details.call
    words = RunWords(run)
    return brief_lines(run.details, words.task(call), words.wait(call), width)


def run_totals(run: TracedRun) -> list[Span]:
    """Return the tags and the numbers of a run, each after two spaces."""
    state = run.state
    spans = [Span(f"  {printable(run_tags_text(run.tags))}", Tone.NAME)] if run.tags else []
    spans.append(Span(f"  {plural(run.calls, 'call')}"))
    numbers = (
        (state.failed, "failed", Tone.BAD),
        (state.caught, "caught", Tone.NOTE),
        (state.count(RunStatus.RUNNING), "running", Tone.GOOD),
    )
    spans += [Span(f"  {number:,} {word}", tone) for number, word, tone in numbers if number]
    if run.separate.count:
        spans.append(Span(f"  {plural(run.separate.count, 'separate run')}", Tone.NOTE))
    spans += [Span(f"  {cut.part}", Tone.WARN) for cut in run.cuts]
    return [*spans, Span("  partial", Tone.WARN)] if state.omitted else spans
