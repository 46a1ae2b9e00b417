"""The calls of a run as a tree, each with its input, output, and result or traceback."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import duration, printable
from flowctl.base.text.terminal_text import final_text
from flowctl.model.calls.calls import Call, own_failures
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.output.render.basics.lines import Line, line, wrap_words
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.calls.call_tables import body_text, failure_text
from flowctl.output.render.calls.traces import branches

_WIDE = 100
"""Maximum length of a value in one line; a longer one is indented JSON."""
_TITLE = 8
"""Columns of the titles of values."""


def failures(calls: Sequence[CallRecords]) -> list[CallRecords]:
    """Return the calls that failed."""
    failed = {call.id for call in own_failures([records.call for records in calls])}
    return [records for records in calls if records.call.id in failed]


def count_calls(calls: Sequence[CallRecords]) -> int:
    """Return the number of calls, without the values that became part of a join's call."""
    return sum(records.call.status is not CallStatus.JOINED for records in calls)


def call_tree(calls: Sequence[CallRecords], width: int = 0) -> list[Line]:
    """Return the calls of a run, each below its sender; values are wrapped to `width` unless 0."""
    known: dict[str, CallRecords] = {records.call.id: records for records in calls}
    senders = {records.call.parent for records in calls}
    lines = []
    for branch in branches([records.call for records in calls]):
        lines.append(_call_line(branch.rails(), branch.item))
        rails = branch.rails_below(has_children=branch.item.id in senders)
        room = max(20, width - len(rails) - _TITLE) if width else 0
        sender = known.get(branch.item.parent)
        for title, rows, tone in _sections(known[branch.item.id], sender):
            pieces = [piece for row in rows for piece in _wrap_if_limited(line((row, tone)), room)]
            for number, piece in enumerate(pieces):
                label = title if number == 0 else ""
                lines.append(line((rails + label.ljust(_TITLE), Tone.DIM), *piece.spans))
    return lines


def _call_line(rails: str, call: Call) -> Line:
    status = call.status.value
    caught = "  caught" if call.is_caught else ""
    took = "" if call.duration is None else f"  {duration(call.duration)}"
    attempt = f"  attempt {call.attempt}" if call.attempt > 1 else ""
    plug = f"  via {call.plug}" if call.plug else ""

    return line(
        (rails, Tone.DIM),
        (call.socket, Tone.NAME),
        "  ",
        (status, tone_of("status", status)),
        (caught, Tone.DIM),
        took,
        (attempt, Tone.WARN),
        (plug, Tone.DIM),
    )


def _wrap_if_limited(row: Line, room: int) -> list[Line]:
    return wrap_words(row, room) if room else [row]


def _sections(
    records: CallRecords, sender: CallRecords | None
) -> Iterator[tuple[str, list[str], Tone]]:
    """Yield what is shown below a call: titles, each with its lines and their tone."""
    call = records.call
    given = records.given
    result = records.result
    # The input over an error plug would repeat the traceback that is shown for the sender.
    if given and sender and sender.call.failure and b'"traceback":' in given.body:
        yield "input", [f"the failure of {sender.call.socket}"], Tone.PLAIN
    elif given:
        yield "input", _value_lines(given), Tone.PLAIN
    if call.output:
        yield "output", [printable(row) for row in final_text(call.output).splitlines()], Tone.PLAIN
    if records.dropped_sends:
        yield "sends", [printable(str(sends)) for sends in records.dropped_sends], Tone.WARN
    yield from _outcome_section(call, result)


def _outcome_section(call: Call, result: Value | None) -> Iterator[tuple[str, list[str], Tone]]:
    if call.fails_with_step:
        yield "failure", [failure_text(call)], Tone.DIM
    elif call.failure:
        trace = call.failure.traceback.rstrip("\n").splitlines() or [failure_text(call)]
        tone = Tone.BAD if call.status is CallStatus.FAILED and not call.is_caught else Tone.DIM
        if call.is_omitted:
            tone = Tone.WARN
        yield "failure", [printable(row) for row in trace], tone
    elif result and call.status is CallStatus.FINISHED:
        yield "result", _value_lines(result), Tone.PLAIN


def _value_lines(value: Value) -> list[str]:
    if len(value.body) > _WIDE or b"\n" in value.body:
        return pretty(value).splitlines()
    return [body_text(value, _WIDE)]
