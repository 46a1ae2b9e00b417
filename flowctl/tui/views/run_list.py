"""The list of runs with a summary of the selected one; cancel, retry, approve and reject.

The database applies `status=`, `waits=`, `task=`, `age<` and `age>` of the filter, beside the
selectors. A single word selects the runs with this tag, or else of this task, if there are any.
Other terms are compared with the cells of the rows.
"""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

from msgspec import structs

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.errors import FlowError, InvalidInput, NotFound
from flowctl.model.addresses import Address
from flowctl.model.calls.approvals import Verdict
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.run_queries import (
    OPEN,
    STATUS_NAMES,
    RunFilter,
    parse_statuses,
    parse_waits,
)
from flowctl.model.calls.runs import RunStatus
from flowctl.model.calls.tags import MAX_TERM
from flowctl.model.listed_runs import ListedRun
from flowctl.output.presenters import wording
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.lines import line as text_line
from flowctl.output.render.basics.listing import Board, Row, board
from flowctl.output.render.basics.searches import MOST_SEARCHED, RowFilter, search_objects
from flowctl.output.render.basics.table import Table
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.approvals import summarize
from flowctl.output.render.calls.cancellations import describe_cancellation
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Binder, Effect, Group, change, command, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.detailed_list import DetailedList, RowPanel
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.selector_terms import split_selectors
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.output.render.calls import run_lists
lazy from flowctl.services.networks import task_names
lazy from flowctl.services.repairs.retry_plans import Retry
lazy from flowctl.services.repairs.selections import Listed
lazy from flowctl.services.runs import run_calls, run_cancellations, run_list

ROWS = 200
_DATABASE_TERM = re.compile(r"(?<!\S)(status=|waits=|task=|age<|age>)(\S*)")
_OPTION_OF_TERM = {
    "status=": "--status",
    "waits=": "--waits",
    "task=": "--task",
    "age<": "--since",
    "age>": "--before",
}
_TERMS_WITH_LISTS = ("status=", "waits=")
_PRESETS = {
    "all": "",
    "to approve": "waits=approval",
    "failed": "status=failed",
    "open": "status=open",
}
_ROOMY = 100
_SHORTEST_ID = 6
_MAX_PREVIEWED = 5
"""Values of approvals that a confirmation shows for each run."""
_RUN = frozenset({"run"})


def _can_cancel(target: Target) -> bool:
    return target.document.get("status") in OPEN or _has_failed(target)


def _has_failed(target: Target) -> bool:
    has_status = target.document.get("status") in (RunStatus.FAILED, RunStatus.DEAD)
    return has_status or bool(target.document.get("failed"))


def _awaits_decision(target: Target) -> bool:
    return bool(_shown_approvals(target))


def _count_and_tags(target: Target, key: str, noun: str) -> str:
    """Return how many calls an action concerns, and the tags by which the user knows the run."""
    value = target.document.get(key)
    number = len(value) if isinstance(value, Sequence) else value
    tags = target.document.get("tags")
    values = map(str, tags.values()) if isinstance(tags, Mapping) else ()
    texts = [plural(number, noun) if number else "", one_line(" ".join(values), 24)]
    return printable(", ".join(filter(None, texts)))


def _cancel_warning(target: Target) -> str:
    described = _count_and_tags(target, "open", "open call")
    if failed := target.document.get("failed"):
        return f"{described}; gives up {plural(failed, 'failed call')}".removeprefix("; ")
    return described


def _cancel(control: Control, target: Target, _argument: str) -> str:
    return describe_cancellation(run_cancellations.cancel_run(control, target.name))


def _cancel_all(
    control: Control, targets: Sequence[Target], advance: Callable[[], None]
) -> list[str | FlowError]:
    outcomes = run_cancellations.cancel_runs(control, [target.name for target in targets], advance)
    return [
        outcome if isinstance(outcome, FlowError) else describe_cancellation(outcome)
        for outcome in outcomes
    ]


def _retry_of(control: Control, target: Target) -> Retry:
    return Retry(Listed(run_calls.failed(control, target.name), CallFilter()))


def _retry(control: Control, target: Target, _argument: str) -> str:
    subject = f"run {target.name[:12]}"
    return repairs.report(control, _retry_of(control, target), subject, "call", "retried")


def _shown_approvals(target: Target) -> Sequence[str]:
    """Return the approvals that the row named: the user has not seen those that came later."""
    shown: Sequence[str] = target.document.get("approvals", ())
    return shown


def _decision_preview(control: Control, target: Target) -> list[Line]:
    call_ids = _shown_approvals(target)
    inputs = run_list.inputs(control, call_ids[:_MAX_PREVIEWED])
    lines = [
        text_line((f"{call_id[:12]}  ", Tone.NAME), one_line(text, 56))
        for call_id, text in sorted(summarize(inputs).items())
    ]
    if more := len(call_ids) - len(lines):
        lines.append(text_line(f"and {more:,} more in run {target.name[:12]}"))
    return lines


def _decision(verb: str, key: str, verdict: Verdict) -> Action:
    def decide(control: Control, target: Target, _argument: str) -> str:
        call_ids = _shown_approvals(target)
        notes = run_calls.decide(control, call_ids, verdict)
        decided = len(call_ids) - len(notes)
        return "; ".join([f"run {target.name[:12]}: {plural(decided, 'call')} {verdict}", *notes])

    def arguments(target: Target, _argument: str) -> Sequence[str]:
        return [call_id[:12] for call_id in _shown_approvals(target)]

    effect = Effect(
        command(verb, arguments),
        decide,
        verb,
        warning=lambda target: _count_and_tags(target, "approvals", "approval"),
        preview=_decision_preview,
    )
    summary = f"{verb} the calls of the run that wait for a decision"
    return change(f"run.{verb}", key, summary, Danger.MODERATE, effect, _awaits_decision)


CHANGES = (
    change(
        "run.cancel",
        "K",
        "stop: cancel the run and its queued calls; its clean-up still runs",
        Danger.MODERATE,
        Effect(
            command("cancel --run"),
            _cancel,
            "cancel",
            warning=_cancel_warning,
            act_on_all=_cancel_all,
        ),
        _can_cancel,
    ),
    change(
        "run.retry",
        "Q",
        "retry the failed calls of the run",
        Danger.MODERATE,
        Effect(
            command("errors retry --run"),
            _retry,
            "retry",
            warning=lambda target: _count_and_tags(target, "failed", "failed call"),
            preview=repairs.preview(_retry_of),
        ),
        _has_failed,
    ),
    _decision("approve", "O", Verdict.APPROVED),
    _decision("reject", "X", Verdict.REJECTED),
)


class _Reading(NamedTuple):
    """The runs as they were read."""

    board: Board
    runs: Mapping[str, ListedRun]
    names: Mapping[Address, str]
    note: str
    """Why runs may be missing, beside the cuts of the board."""
    queued: str
    """The note about the queued runs that are not listed."""


def _run_filter(terms: Sequence[tuple[str, str]], calls: CallFilter, now: datetime) -> RunFilter:
    def values(key: str) -> list[str]:
        return [name for term, text in terms if term == key for name in text.split(",")]

    last = dict(terms)
    return RunFilter(
        statuses=parse_statuses(values("status=")),
        waits=parse_waits(values("waits=")),
        calls=structs.replace(
            calls,
            socket=last.get("task=", ""),
            since=moment(last.get("age<", ""), now),
            until=moment(last.get("age>", ""), now),
        ),
    )


def _find(
    control: Control, run_filter: RunFilter, search_word: str, tasks: Collection[str]
) -> tuple[run_list.RunPage, RunFilter]:
    """Return the runs that have a word as their tag or task, or else all; and their filter."""
    narrower = (
        [structs.replace(run_filter.calls, tags=(*run_filter.calls.tags, search_word))]
        if search_word
        else []
    )
    if search_word in tasks and not run_filter.calls.socket:
        narrower.append(structs.replace(run_filter.calls, socket=search_word))
    for calls in narrower:
        narrowed = structs.replace(run_filter, calls=calls)
        with suppress(InvalidInput):  # several apps have such a task
            if (page := run_list.newest(control, narrowed, ROWS)).runs:
                return page, narrowed
    return run_list.newest(control, run_filter, ROWS), run_filter


def _by_start(runs: Sequence[ListedRun]) -> list[ListedRun]:
    """Return runs with the latest start first, so that they keep their rows."""
    return sorted(runs, key=lambda run: -run.began_at.timestamp() if run.began_at else 0)


def _tones(run: ListedRun, row: Row, listed: Board) -> tuple[Tone, ...]:
    tone_of_column = {
        "id": Tone.DIM,
        "task": Tone.NAME,
        "progress": Tone.NOTE if run.status in OPEN else Tone.DIM,
        "note": run_lists.note_tone(run),
    }
    pairs = zip(listed.columns, row.tones, strict=True)
    return tuple(tone_of_column.get(column.key, tone) for column, tone in pairs)


def _searched_text(run: ListedRun, row: Row, search_word: str) -> str:
    """Return the text that filters search.

    It has the ID only if that begins with the search word, since most IDs contain a word like `b2`.
    """
    is_named = len(search_word) >= _SHORTEST_ID and run.id.startswith(search_word)
    tags = (f"{tag.name}={tag.value}" for tag in run.tags)
    return "\n".join([row.text.removeprefix(run.id[:12]), *tags, run.id if is_named else ""])


class _RowSearch:
    """Renders runs for the list, and for a search among more runs than it has."""

    def __init__(self, network: str, width: int, search_word: str) -> None:
        self._network = network
        self._width = width
        self._search_word = search_word
        self._runs: Sequence[ListedRun] = ()

    def select(
        self,
        control: Control,
        page: run_list.RunPage,
        run_filter: RunFilter,
        matching: RowFilter | None,
    ) -> tuple[list[ListedRun], Table]:
        """Return the runs of a page, or the matches among all if it is full; and their table."""
        runs = page.runs
        cuts = tuple(cut for cut in page.cuts if cut.part)
        searched = 0
        if matching and page.has_more:
            pages = run_list.lazy_pages(control, run_filter, MOST_SEARCHED + 1)
            view = partial(self._table, control)
            runs, matches = search_objects(pages, view, matching, range(ROWS))
            cuts, searched = matches.cuts, matches.searched

        runs = _by_start(runs)
        return runs, structs.replace(self._table(control, runs), cuts=cuts, searched=searched)

    def _table(self, control: Control, runs: Sequence[ListedRun]) -> Table:
        self._runs = runs
        table = run_lists.runs(runs, control.clock.now(), width=self._width)
        return wording.table(control, table, self._network)

    def board(self, table: Table) -> Board:
        """Return the latest table with its tones, and with the texts that filters search."""
        listed = board(table)
        rows = [
            replace(
                row,
                tones=_tones(run, row, listed),
                text=_searched_text(run, row, self._search_word),
            )
            for row, run in zip(listed.rows, self._runs, strict=True)
        ]
        return replace(listed, rows=tuple(rows))


class Runs(DetailedList):
    """A row for each run, newest first."""

    empty_text = "no runs on record; `flowctl send TASK` starts one"
    kind = "run"
    scopes = ListView.scopes  # Tab chooses the preset, so the panel never has the focus
    takes_selectors = True
    first_hints = ("run.approve", "run.retry", "look.open", "runs.preset", "prompt.filter")
    filter_hint = "b2  status=failed  waits=approval  tag=order=7  task=price  age>1h"
    period = 2.0
    _width = 0
    """The width for which the columns were chosen."""

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        bind = Binder(Runs, Group.LOOK, "runs")

        return (
            *CHANGES,
            Action(
                "runs.preset",
                ("tab",),
                "show all runs, those to approve, the failed or the open ones",
                Group.FILTER,
                "runs",
                handler=on(Runs, Runs.do_next_preset),
            ),
            bind(
                "runs.approvals",
                "a",
                "approvals of the run, to decide one by one",
                Runs.do_approvals,
                _RUN,
                when=_awaits_decision,
            ),
            bind(
                "runs.failures",
                "m",
                "failed calls of the run, with their inputs",
                Runs.do_failures,
                _RUN,
                when=_has_failed,
            ),
        )

    @property
    def active_scopes(self) -> frozenset[str]:
        """Add `find`, which plugins may name, while the filter has a tag."""
        return self.scopes | {"find"} if self.selectors().tags else self.scopes

    @property
    def layout_name(self) -> str:
        """`find` while the filter has a tag, if `views.toml` has such a table."""
        has_own = "find" in self.main_screen.cockpit.user_config.layouts.looks
        return "find" if has_own and self.selectors().tags else self.view_name

    def panels(self) -> Sequence[RowPanel]:
        """Return the summary of the selected run."""
        return (RowPanel("summary", self._summary_reader, self._summary_lines, every=1),)

    def _summary_reader(self, row: Row) -> Read:
        reading: _Reading = self.reading.value
        run = reading.runs[row.name]

        def read(control: Control) -> list[Line]:
            inputs = run_list.inputs(control, run_lists.calls_with_inputs(run))
            return run_lists.summary_lines(run, inputs, reading.names, control.clock.now())

        return read

    def _summary_lines(self, summary: Sequence[Line], width: int, height: int) -> list[Line]:
        reading: _Reading = self.reading.value
        queued = [text_line((reading.queued, Tone.NOTE))] if reading.queued else []
        return run_lists.fitted([*queued, *summary], width, height)

    def _database_terms(self) -> list[tuple[str, str]]:
        return [
            (key, value) for key, value in _DATABASE_TERM.findall(self.grid.filter.text) if value
        ]

    def _search_word(self) -> str:
        """Return the rest of the filter if it may be a tag, or the value of one."""
        rest = self.column_terms(split_selectors(self.grid.filter.text)[1]).strip()
        if rest in STATUS_NAMES:  # a run with such a tag must not hide those with this status
            return ""
        return rest if re.fullmatch(rf"\w\S{{0,{MAX_TERM - 1}}}", rest) else ""

    def reader(self) -> Read:
        """Read the runs."""
        base = CallFilter(network=self.selection().network)
        selectors = self.selectors()
        terms = self._database_terms()
        search_word = self._search_word()
        self._width = width = self.size.width or self.app.size.width
        search = _RowSearch(base.network, width, search_word)
        matching = self.row_search(search.board)
        cell_terms = self.column_terms(split_selectors(self.grid.filter.text)[1]).strip()
        if not (cell_terms or self.grid.faults):
            matching = None  # the database applies all terms

        def read(control: Control) -> _Reading:
            now = control.clock.now()
            names = task_names.short_names(control, base.network)

            try:
                run_filter = _run_filter(terms, selectors.applied(control, base), now)
                page, run_filter = _find(control, run_filter, search_word, names.values())
                note = run_list.CUT if page.is_cut else ""
            except (InvalidInput, NotFound) as error:  # the user may still be typing
                page, run_filter = run_list.RunPage([], is_cut=False), RunFilter()
                note = sentence(error)

            runs, table = search.select(control, page, run_filter, matching)
            by_id = {run.id: run for run in runs}
            return _Reading(search.board(table), by_id, names, note, page.queued)

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows, and the note about queued runs."""
        super().show(value, stale=stale)
        self.draw_panels()

    def on_resize(self) -> None:
        """Choose the columns for the new width."""
        if self.size.width != self._width:
            self.read_again()

    def search(self, text: str) -> None:
        """Filter the rows, and read those that the new filter selects."""
        before = self._database_terms(), self._search_word()
        super().search(text)
        if (self._database_terms(), self._search_word()) != before:
            self.read_again()

    def column_terms(self, text: str) -> str:
        """Omit the terms that the database applies."""
        return _DATABASE_TERM.sub("", text)

    def ignored_terms(self, text: str) -> list[str]:
        """Add the terms without a value, and those that a later one replaces."""
        terms = _DATABASE_TERM.findall(text)
        last = dict(terms)
        ignored = [
            key + value
            for key, value in terms
            if not value or (key not in _TERMS_WITH_LISTS and value != last[key])
        ]
        return [*super().ignored_terms(text), *ignored]

    def _preset(self) -> str:
        """Return the name of the preset that the filter contains."""
        words = self.grid.filter.text.split()
        return next((name for name, term in _PRESETS.items() if term in words), "all")

    def do_next_preset(self) -> None:
        """Replace the preset in the filter by the next one."""
        names = list(_PRESETS)
        preset = self._preset()
        following = names[(names.index(preset) + 1) % len(names)]
        kept = [word for word in self.grid.filter.text.split(" ") if word != _PRESETS[preset]]
        self.search(" ".join([*kept, _PRESETS[following]]).strip())

    def do_approvals(self) -> None:
        """Open the approvals of the selected run."""
        if run := self.target():
            location = ViewLocation("approvals", filter=f"run_id={run.name}")
            self.main_screen.navigation.go(location, inside=True)

    def do_failures(self) -> None:
        """Open the failed calls of the selected run."""
        if run := self.target():
            location = ViewLocation("calls", Target("run", run.name), filter="status=failed")
            self.main_screen.navigation.go(location, inside=True)

    def heading(self) -> list[Span]:
        """Add the presets, and why runs may be missing."""
        title, *notes = super().heading()
        if self.size.width < _ROOMY:  # the position and the hints would displace the tabs
            notes = [note for note in notes if note.tone is not Tone.DIM or self.grid.filter.text]
        presets = [
            Span(f"  [{name}]") if name == self._preset() else Span(f"  {name}", Tone.DIM)
            for name in _PRESETS
        ]
        reading: _Reading | None = self.reading.value
        if reading and reading.runs:
            queued = "" if len(self.shown) > 1 else reading.queued  # else the panel has it
            notes += [Span(f"  {note}", Tone.DIM) for note in (reading.note, queued) if note]
        return [title, *presets, *notes]

    def empty_reason(self) -> str:
        """Return why nothing is listed."""
        reading: _Reading | None = self.reading.value
        if reading and not reading.runs and (note := reading.note or reading.queued):
            return note
        if self._database_terms() and not (self.grid.board.rows or self.grid.board.cuts):
            return f"no run matches {self.grid.filter.text}; `Esc` clears the filter"
        return super().empty_reason()

    def unlisted(self) -> str:
        """Return which runs may match beyond those that were read."""
        reading: _Reading | None = self.reading.value
        if reading and self.grid.board.cuts:
            return f"{super().unlisted()}; status= or age> in the filter lists them"
        return (reading.note or reading.queued) if reading else ""

    def command(self) -> str:
        """Return the listing as a command."""
        options = [
            word
            for key, text in self._database_terms()
            for value in (text.split(",") if key in _TERMS_WITH_LISTS else [text])
            for word in (_OPTION_OF_TERM[key], value)
        ]
        return " ".join(filter(None, [super().command(), line(*options)]))
