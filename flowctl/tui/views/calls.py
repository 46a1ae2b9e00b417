"""The list of calls, and operations such as replay and retry."""

import re
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import Value
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.listing import Board, board, in_order, rows_to_read
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.replay_plans import plan_text
from flowctl.portable.formats.unset_marks import without_marks
from flowctl.portable.formats.written_numbers import rewrite
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.records.call_selectors import selecting
from flowctl.services.repairs.plans import Repair, plan
from flowctl.services.values.edited_inputs import with_marks
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Effect, Group, change, command, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.protocols import ViewScreen
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view import View
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.calls import calls
lazy from flowctl.services.repairs import repeating
lazy from flowctl.services.repairs.failed_calls import Choice
lazy from flowctl.services.repairs.giving_up import GiveUp
lazy from flowctl.services.repairs.replaying import Replay, ReplayMatching
lazy from flowctl.services.repairs.retry_plans import Retry

DEPTHS = (300, 1_000, 3_000, 10_000)
"""The number of calls that are read; it grows when the user scrolls down or filters."""
_INPUT_TERM = re.compile(r'(?<!\S)input=("[^"]*"|\S*)')
_SEARCH_PERIOD = 30.0
"""Seconds between two searches of the inputs, each of which may read many calls."""
_PER_SECOND = 1_000
"""The maximum number of rows read per second; older calls change rarely."""
_FIRST = ("id", "socket", "status", "started_at", "duration", "version", "failure")
_CALL = frozenset({"call"})
_LONGEST = 4_000
"""The maximum length of an input that is edited in the prompt."""


def _status(*statuses: CallStatus) -> Any:
    return lambda target: str(target.document.get("status", "")) in statuses


def _again_of(control: Control, target: Target, edited: Payload | None = None) -> Repair:
    """Return the repair that runs a failed call again in its run, and any other as a new run."""
    if calls.find(control, target.name).status is CallStatus.FAILED:
        return Retry(_named(target), edited)
    return Replay([target.name], edited)


def _again(control: Control, target: Target, argument: str) -> str:
    repair = _again_of(control, target, calls.json_payload(argument))
    return _repeat(control, repair, f"{target.name[:12]} runs again with a new input")


def _repeat(control: Control, repair: Repair, outcome: str) -> str:
    """Run one call again; the report names its new run, if it gets one."""
    repaired, notes = repairs.run(control, repair)
    new_runs = [repeat for repeat in repaired.repeats if repeat.run_id != repeat.old.run_id]
    return "; ".join([outcome + "".join(f" as {repeat.id[:12]}" for repeat in new_runs), *notes])


def _again_line(target: Target, argument: str) -> str:
    failed = target.document.get("status") == CallStatus.FAILED
    verb = ["errors", "retry"] if failed else ["replay"]
    return line("flowctl", *verb, target.name, "--input", argument)


def _named(target: Target) -> Choice:
    return Choice(names=(target.name,))


def _replay_of(_control: Control, target: Target) -> Repair:
    return Replay([target.name])


def _replay(control: Control, target: Target, _argument: str) -> str:
    return _repeat(control, _replay_of(control, target), f"{target.name[:12]} runs again")


def _retry_of(_control: Control, target: Target) -> Repair:
    return Retry(_named(target))


def _retry(control: Control, target: Target, _argument: str) -> str:
    return _repeat(control, _retry_of(control, target), f"{target.name[:12]} retried in its run")


def _forget_of(_control: Control, target: Target) -> Repair:
    return GiveUp(_named(target))


def _forget(control: Control, target: Target, _argument: str) -> str:
    repairs.run(control, _forget_of(control, target))
    return f"failure {target.name[:12]} deleted"


def _version_replay(control: Control, target: Target) -> Repair:
    return ReplayMatching(selecting(control, CallFilter(), ran_by=target.address))


def _version_preview(control: Control, target: Target) -> list[Line]:
    rows = plan_text(plan(control, _version_replay(control, target)).replay_effects()).splitlines()
    return [
        Line((Span(row, Tone.WARN if row.startswith("warning") else Tone.PLAIN),)) for row in rows
    ]


def _replay_version(control: Control, target: Target, _argument: str) -> str:
    repaired, _ = repairs.run(control, _version_replay(control, target))
    return f"{target.address}: {plural(repaired.count, 'call')} replayed"


_ENDED = _status(*TERMINAL)
_FAILED = _status(CallStatus.FAILED)
CHANGES = (
    change(
        "call.replay",
        "",
        "replay: run the call again",
        Danger.MODERATE,
        Effect(command("replay"), _replay, "replay", preview=repairs.preview(_replay_of)),
        _ENDED,
    ),
    change(
        "call.retry",
        "Q",
        "retry the failed call in its run",
        Danger.MODERATE,
        Effect(command("errors retry"), _retry, "retry", preview=repairs.preview(_retry_of)),
        lambda target: _FAILED(target) and not target.is_caught,
    ),
    change(
        "call.again",
        "",
        "run the call again with a new input",
        Danger.MODERATE,
        Effect(
            _again_line,
            _again,
            "again",
            argument="input as JSON",
            preview=repairs.preview(_again_of),
        ),
        _ENDED,
    ),
    change(
        "call.forget",
        "D",
        "delete the failure and dead letter permanently",
        Danger.MODERATE,
        Effect(
            command("errors rm", lambda target, _: [target.name, "-y"]),
            _forget,
            "forget",
            preview=repairs.preview(_forget_of),
        ),
        _FAILED,
    ),
    change(
        "version.replay",
        "",
        "replay the calls that this version ran",
        Danger.MODERATE,
        Effect(
            command("replay --ran-by", lambda target, _: [target.address, "-y"]),
            _replay_version,
            "replay",
            preview=_version_preview,
        ),
    ),
)


def _edit_input(view: View) -> None:
    """Read the input of the selected call, and let the user change it in the prompt."""
    screen = view.main_screen
    target = view.target()
    assert target is not None, "the action applies only to calls"

    def read(control: Control) -> None:
        given = repeating.read_input(control, calls.find(control, target.name))
        view.call_later(_prompt_for_input, screen, target, given)

    def report(error: FlowError) -> None:
        view.call_later(screen.show_message, error.message, Tone.WARN)

    screen.threads.submit(read, report)


def _prompt_for_input(screen: ViewScreen, target: Target, given: Value) -> None:
    former_text = _editable(given)
    if not former_text:
        why = "the input cannot be edited in one line; use flowctl replay --edit"
        screen.show_message(why, Tone.WARN)
        return

    def on_edited(text: str) -> None:
        if text.strip() == former_text:
            screen.show_message("input unchanged: enter :replay to run the call again as it is")
        elif text.strip():
            # The prompt had no marks of unset pydantic fields; unchanged fields get them back.
            edited = with_marks(given.body, text.strip().encode()).decode()
            action = screen.cockpit.registry["call.again"]
            screen.action_runner.start_with(action, [target], argument=edited)

    screen.open_prompt(Question(sign="run again with: ", done=on_edited, start=former_text))


def _editable(given: Value) -> str:
    """Return an input as one line of JSON; empty if that is not possible."""
    try:
        text = rewrite(without_marks(given.body), ensure_ascii=False)
    except ValueError, RecursionError:
        return ""
    return text if len(text) <= _LONGEST else ""


class CallsView(ListView):
    """A row for each call, newest first."""

    empty_text = "no calls on record; press `J` on a card in the graph, or enter `:send TASK JSON`"
    kind = "call"
    takes_selectors = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            *CHANGES,
            Action(
                "call.edit",
                ("e",),
                "edit the input and run the call again",
                Group.LOOK,
                "object",
                _CALL,
                handler=on(View, _edit_input),
            ),
        )

    _depth = DEPTHS[0]
    _last_filter: CallFilter | None = None
    """None before the first read: a reopened view filters its remembered rows earlier."""

    def call_filter(self) -> CallFilter:
        """Return the database filter.

        Status, processor, run and version in the text filter apply to all calls, not only the
        listed ones.
        """
        about = self.location.about
        text = self.grid.filter.text
        selected = CallFilter(network=self.selection().network)
        if about is not None:
            selected = _about(selected, about)
        status = re.search(r"(?<!\S)status=(\w+)(?!\S)", text)
        if status and status[1] in set(CallStatus):
            selected = replace(selected, status=(CallStatus(status[1]),))
        if processor := re.search(r"(?<!\S)processor=([\w-]+)(?!\S)", text):
            selected = replace(selected, processor=processor[1])
        if run := re.search(r"(?<!\S)run=(\w{32})(?!\S)", text):
            selected = replace(selected, run_id=run[1])
        if version := re.search(r"(?<!\S)version=@?([0-9]{1,9})(?!\S)", text):
            selected = replace(selected, version=int(version[1]))
        if searched := _INPUT_TERM.search(text):
            selected = replace(selected, input_text=searched[1].strip('"'))
        return selected

    def reader(self) -> Read:
        """Read the newest of them."""
        self._last_filter = base = self.call_filter()
        selection = Selection(network=self.selection().network, rows=self._depth)
        selectors = self.selectors()
        self.period = _SEARCH_PERIOD if base.input_text else max(1.0, self._depth / _PER_SECOND)

        def read(control: Control) -> Board:
            selected = replace(selection, calls=selectors.applied(control, base))
            return board(in_order(kinds.page(control, "call", selected), _FIRST))

        return read

    def search(self, text: str) -> None:
        """Filter the rows, and read older calls if needed."""
        super().search(text)
        if self.call_filter() != self._last_filter:
            self.read_again()

    def column_terms(self, text: str) -> str:
        """Let `processor=` and `run=` match parts of columns."""
        expanded = re.sub(
            r"(?<![^\s!])processor(!?=[\w-]+)", r"socket\1.*", _INPUT_TERM.sub("", text)
        )
        expanded = re.sub(r"(?<![^\s!])(version!?=)@", r"\1", expanded)
        return re.sub(r"(?<![^\s!])run(!?=\w+)", r"run_id\1*", expanded)

    def on_scrollable_moved(self) -> None:
        """Read older calls when the end becomes visible."""
        grid = self.grid
        read = len(self.grid.board.rows)
        lower_edge = grid.top + grid.page
        is_filtered = bool(grid.filter.tests) or grid.faults
        depth = rows_to_read(
            DEPTHS, self._depth, lower_edge, len(grid.rows), is_filtered=is_filtered
        )
        # With fewer rows than requested, there are no older calls, or they are still being read.
        if depth == self._depth or (depth > self._depth and read < self._depth):
            return
        self._depth = depth
        self.period = max(1.0, depth / _PER_SECOND)
        self.read_again()

    def heading(self) -> list[Span]:
        """Add how far a search of the inputs has read."""
        searched = self.grid.board.footer.rpartition("\n")[2].partition(";")[0]
        is_searched = self._last_filter and self._last_filter.input_text and searched
        return super().heading() + ([Span(f"  {searched}", Tone.DIM)] if is_searched else [])

    def command(self) -> str:
        """Return the listing as a command."""
        call_filter = self.call_filter()
        pairs = (
            ("-n", call_filter.network),
            ("--processor", call_filter.processor),
            ("--socket", call_filter.socket),
            ("--run", call_filter.run_id),
            ("--input", call_filter.input_text),
            ("--status", ",".join(call_filter.status)),
        )
        words = (word for pair in pairs if pair[1] for word in pair)
        selectors = self.selectors()
        version = () if selectors.ran_by else _version_option(call_filter)
        return line("flowctl", "ls", "calls", *words, *version, *selectors.options())


def _version_option(which: CallFilter) -> tuple[str, ...]:
    """Return the option of `ls calls` for the version of a filter; `--ran-by` needs a name."""
    if not which.version:
        return ()
    if name := which.network or which.processor:
        return "--ran-by", f"{name}@{which.version}"
    return "--filter", f"version={which.version}"


def _about(which: CallFilter, about: Target) -> CallFilter:
    match about.kind:
        case "processor":
            return replace(which, processor=about.name)
        case "socket":
            return replace(which, socket=about.name)
        case "run":
            return replace(which, run_id=about.name)
        case "failure":
            # A group of failures is named `SOCKET EXCEPTION`.
            socket, _, kind = about.name.partition(" ")
            return replace(which, socket=socket, status=(CallStatus.FAILED,), text=kind)
        case _:
            return which
