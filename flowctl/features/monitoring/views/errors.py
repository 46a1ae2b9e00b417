"""Failures grouped by socket and exception, with what they have in common, retry and delete.

Each row is one such group, named `SOCKET EXCEPTION`. A group without an exception consists of dead
letters whose calls are not recorded; actions on it go to the queue instead of the calls.
Under a filter, a group consists of only the calls that match, also for its actions.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from flowctl.base.text.formatting import one_line, plural, printable
from flowctl.features.monitoring.views.matching_failures import matching_calls
from flowctl.features.monitoring.views.row_panels import charts_panel
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_of,
    dead_queue,
    queue_of,
    socket_prefix,
)
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.summaries import FailedCall, FailureGroup
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.listing import Board, Row, board
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.failures import cause_lines
from flowctl.output.render.calls.failures import failures as table
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.repairs.plans import Repair
from flowctl.tui.core import repairs
from flowctl.tui.core.actions import Action, Effect, change
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.confirmation import warning_lines
from flowctl.tui.core.detailed_list import DetailedList, RowPanel
from flowctl.tui.core.explanations import Explanations, ShownError
from flowctl.tui.core.listview import with_task_names
from flowctl.tui.core.selector_terms import Selectors, split_selectors
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.output.render.calls import failed_call
lazy from flowctl.services.calls import due_labels
lazy from flowctl.services.networks import task_names
lazy from flowctl.services.queues import queues
lazy from flowctl.services.repairs import (
    earlier_replays,
    failures,
)
lazy from flowctl.services.repairs.giving_up import GiveUp
lazy from flowctl.services.repairs.retry_plans import Retry, RetryLetters
lazy from flowctl.services.repairs.selections import Listed
lazy from flowctl.services.runs import activity

_NAMED_MESSAGES = 3


def _socket_and_exception(target: Target) -> tuple[str, str]:
    socket, _, exception = target.name.partition(" ")
    return socket, exception


def _selectors_of(target: Target) -> Selectors:
    """Return the selectors of the listing: a group consists only of the calls that they match."""
    return split_selectors(str(target.document.get("filter", "")))[0]


def _calls_of(control: Control, target: Target, *, repeated: bool = False) -> Listed:
    selectors, terms = split_selectors(str(target.document.get("filter", "")))
    within = selectors.applied(control, CallFilter())
    failed = failures.of_group(
        control, target.network, *_socket_and_exception(target), within, repeated=repeated
    )
    if counted := set(target.document.get("matching", ())):
        return Listed([call for call in failed if call.id in counted], within)
    return Listed(matching_calls(control, failed, terms, target.document.get("error", "")), within)


def _message_lines(failed: Sequence[Call]) -> list[Line]:
    """Return the most frequent messages of calls, if they differ."""
    counts = Counter(map(failures.message_of, failed))
    if len(counts) < 2:
        return []

    texts = [f"The calls have {len(counts):,} different messages, most often:"]
    texts += [
        f"{plural(calls, 'call')}: {printable(one_line(message, 50))}"
        for message, calls in counts.most_common(_NAMED_MESSAGES)
    ]
    return [row for text in texts for row in warning_lines(text)]


def _dead_queue(control: Control, target: Target) -> QueueName:
    socket, _ = _socket_and_exception(target)
    return queues.find(control, address_of(target.network, socket), dead=True)


def _has_records(target: Target) -> bool:
    return bool(_socket_and_exception(target)[1])


def _retry_group(control: Control, target: Target, _argument: str) -> str:
    repair: Repair
    if _has_records(target):
        repair = Retry(_calls_of(control, target))
    else:
        repair = RetryLetters(_dead_queue(control, target))
    return repairs.report(control, repair, target.name, "call", "retried")


def _retry_preview(control: Control, target: Target) -> list[Line]:
    if not _has_records(target):
        return repairs.lines_of(control, RetryLetters(_dead_queue(control, target)))
    listed = _calls_of(control, target)
    return repairs.lines_of(control, Retry(listed)) + _message_lines(listed.calls)


def _delete_group(control: Control, target: Target, _argument: str) -> str:
    if not _has_records(target):
        dead = _dead_queue(control, target)
        return f"{dead}: {plural(queues.purge(control, dead), 'message')} moved to the trash"
    repair = GiveUp(_calls_of(control, target, repeated=True))
    return repairs.report(control, repair, target.name, "failure", "deleted")


def _delete_preview(control: Control, target: Target) -> list[Line]:
    if not _has_records(target):
        return []
    listed = _calls_of(control, target, repeated=True)
    return repairs.lines_of(control, GiveUp(listed)) + _message_lines(listed.calls)


def _command_line(verb: str, queue_verb: str) -> Callable[[Target, str], str]:
    """Return a function for the equivalent command: `errors VERB`, or `queue DEAD` for letters."""

    def format_command(target: Target, _argument: str) -> str:
        socket, exception = _socket_and_exception(target)
        scope = ["-n", target.network] if target.network else []
        confirmation = ["-y"] if verb == "rm" else []
        if not exception:
            return line(
                "flowctl",
                "queue",
                queue_verb,
                dead_queue(queue_of(target.network, SocketName(socket))),
                *confirmation,
            )
        if ids := target.document.get("matching"):
            return line("flowctl", *scope, "errors", verb, *confirmation, *ids)
        filter_options = "--socket", socket, "--type", exception, *_selectors_of(target).options()
        return line("flowctl", *scope, "errors", verb, *filter_options, *confirmation)

    return format_command


def _number_of_calls(target: Target) -> str:
    calls = _all_calls([target])
    if target.document.get("matching"):
        calls += " matching the filter"
    messages = target.document.get("messages", 1)
    return f"{calls}, {messages:,} different messages" if messages > 1 else calls


def _all_calls(targets: Sequence[Target]) -> str:
    counts = (target.document.get("calls") or target.document.get("letters") for target in targets)
    return plural(sum(int(count or 0) for count in counts), "call")


CHANGES = (
    change(
        "failure.retry",
        "Q",
        "retry all calls of this group",
        Danger.MODERATE,
        Effect(
            _command_line("retry", "retry"),
            _retry_group,
            "retry",
            warning=_number_of_calls,
            preview=_retry_preview,
            amount=_all_calls,
        ),
    ),
    change(
        "failure.forget",
        "D",
        "delete these failures and their dead letters",
        Danger.SEVERE,
        Effect(
            _command_line("rm", "purge"),
            _delete_group,
            "forget",
            warning=_number_of_calls,
            preview=_delete_preview,
            amount=_all_calls,
        ),
    ),
)


def _error_kind(row: Row) -> failures.ErrorKind:
    socket, _, exception = row.name.partition(" ")
    return row.network, SocketName(socket), exception


def _socket_of(row: Row) -> Target:
    return Target("socket", row.name.partition(" ")[0], row.network)


class _Reading(NamedTuple):
    """The errors as they were read."""

    board: Board
    latest: Mapping[tuple[str, str], Call]
    """By the network and the name of each group."""
    matching: Mapping[tuple[str, str], Sequence[Call]]
    """The calls of those groups of which the filter selects only a part."""
    searched: int
    """The number of calls that were tested."""


def _matching_parts(
    control: Control, groups: Sequence[FailureGroup], within: CallFilter, terms: str
) -> dict[tuple[str, str], list[Call]]:
    """Return the matching calls of each group that also has others."""
    parts = {}
    for group in groups:
        if group.calls > 1:
            failed = failures.of_group(control, group.network, group.socket, group.type, within)
            matching = matching_calls(control, failed, terms, group.error)
            if 0 < len(matching) < len(failed):
                parts[group.network, group.name] = matching
    return parts


class Failures(DetailedList):
    """A row for each socket and exception, and below them the latest call of the selected one."""

    empty_text = "no failures to repair; those that compositions have caught are in their runs"
    kind = "failure"
    noun = "error"
    shell_command = "errors"
    period = 2.0
    takes_selectors = True
    first_hints = ("failure.retry", "look.open", "look.trace", "prompt.filter")

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._explanations = Explanations(self, self._show_explanation)
        self._is_long = True  # a row shows only one of its calls

    def panels(self) -> Sequence[RowPanel]:
        """Return the panels about the latest call of the selected error."""
        return (
            RowPanel("traceback", self._read_latest, self._trace_lines, failed_call.place_text),
            RowPanel("code", self._read_latest, failed_call.code_lines, failed_call.version_text),
            RowPanel("input", self._read_latest, failed_call.input_lines),
            charts_panel(self, _socket_of, ["messages"]),
        )

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return CHANGES

    def reader(self) -> Read:
        """Sum the failures."""
        selected = self.selection()
        explained = self._explanations.of
        selectors, terms = split_selectors(self.begin_search()[0])

        def read(control: Control) -> _Reading:
            within = selectors.applied(control, CallFilter())
            groups = failures.groups(control, selected.network, within)
            if selected.processor:
                groups = [
                    group
                    for group in groups
                    if group.socket.startswith(socket_prefix(selected.processor))
                ]

            searched = sum(group.calls for group in groups) if terms else 0
            parts = _matching_parts(control, groups, within, terms) if terms else {}
            groups = [
                failures.narrowed(g, part) if (part := parts.get((g.network, g.name))) else g
                for g in groups
            ]

            latest = {(g.network, g.name): g.latest for g in groups if g.latest}
            run_tags = due_labels.with_tags(control, {call.run_id for call in latest.values()})
            replayed = earlier_replays.of_calls(control, list(latest.values()))

            now = control.clock.now()
            listed = table(
                groups, now, lambda g: explained((g.network, g.socket, g.type)), run_tags, replayed
            )
            return _Reading(
                with_task_names(board(listed), task_names.short_names(control, selected.network)),
                latest,
                parts,
                searched,
            )

        return read

    def rows_searched(self) -> int:
        """Return how many calls the filter has tested."""
        reading: _Reading | None = self.reading.value
        return reading.searched if reading else 0

    def count_text(self) -> str:
        """Return the number of the shown errors, and that of their calls."""
        errors = super().count_text()
        shown = [self.row_target(row) for row in self.grid.rows]
        return f"{errors}, {_all_calls(shown)}" if shown else errors

    def _latest(self) -> Call | None:
        """Return the latest call of the selected error."""
        reading: _Reading | None = self.reading.value
        row = self.grid.row
        return reading.latest.get((row.network, row.name)) if reading and row else None

    def row_target(self, row: Row) -> Target:
        """Return a group, with the filter that selected its calls."""
        reading: _Reading | None = self.reading.value
        matching = reading.matching.get((row.network, row.name), ()) if reading else ()
        ids = [call.id for call in matching]
        document = {**row.document, "filter": self.grid.filter.text, "matching": ids}
        return Target(self.kind, row.name, row.network, document)

    def paint_frame(self) -> None:
        """Explain the selected error first, then the newest ones.

        Called whenever something may have changed.
        """
        if self.frame.is_attached:
            rows = [*filter(None, [self.grid.row]), *self.grid.rows[: failures.MOST_EXPLAINED]]
            self._explanations.select(self.selectors())
            self._explanations.request(
                ShownError(_error_kind(row), row.document["calls"], row.document["error"])
                for row in rows
            )
        super().paint_frame()

    def _show_explanation(self) -> None:
        self.draw_panels()
        self.read_again()

    def _read_latest(self, _row: Row) -> Read:
        call = self._latest()
        return lambda control: call and activity.failed_call(control, call)

    def _trace_lines(self, failed: FailedCall, width: int, height: int) -> list[Line]:
        reading = self._explanations.reading(failures.kind_of(failed.call))
        causes = cause_lines(reading.value) if reading.value else []
        if reading.error:
            causes = [Line((Span(reading.error.message, Tone.BAD),))]
        return failed_call.trace_lines(failed.call, causes, width, height)

    def do_enter(self) -> None:
        """Open the calls of the group, or its dead letters if no call is recorded."""
        target = self.target()
        if target is not None:
            exception = _socket_and_exception(target)[1]
            about = Target("failure", target.name, target.network)
            is_part = target.document["matching"]
            terms = self.grid.filter.text if is_part else self.selectors().terms()
            self.main_screen.navigation.go(
                ViewLocation("calls" if exception else "peek", about, filter=terms), inside=True
            )

    def do_open(self, view_name: str) -> None:
        """Open the calls instead of a detail sheet, and the run of the latest call."""
        if view_name in ("describe", "yaml"):
            self.do_enter()
        elif view_name == "trace" and (call := self._latest()):
            about = Target("call", call.id, call.network)
            self.main_screen.navigation.go(ViewLocation(view_name, about), inside=True)
        elif view_name == "trace":
            self.main_screen.show_message("these calls are no longer on record", Tone.WARN)
        else:
            super().do_open(view_name)
