"""The calls of a run as a tree, each with its input, output, and result or traceback."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from flowctl.model.calls.calls import Call
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.message_bodies import pretty
from flowctl.render.basics.tones import Tone, tone_of
from flowctl.render.calls.call_tables import body_text, failure_text
from flowctl.render.calls.traces import branches
from flowctl.text.formatting import duration, printable
from flowctl.text.terminal_text import final_text

_WIDE = 100
"""Maximum length of a value in one line; a longer one is indented JSON."""
_TITLE = 8
"""Columns of the titles of values."""


def failures(calls: Sequence[CallRecords]) -> list[CallRecords]:
    """Return the calls that failed."""
    return [records for records in calls if records.call.status is CallStatus.FAILED]


def call_tree(calls: Sequence[CallRecords]) -> list[Line]:
    """Return the calls of a run, each below its sender, with their values."""
    known = {records.call.id: records for records in calls}
    senders = {records.call.parent for records in calls}
    found = []
    for branch in branches([records.call for records in calls]):
        found.append(_head(branch.rails(), branch.item))
        before = branch.rails_below(has_children=branch.item.id in senders)
        found += [
            Line((*line((before, Tone.DIM)).spans, *row.spans))
            for row in _values(known[branch.item.id])
        ]
    return found


def _head(before: str, call: Call) -> Line:
    status = call.status.value
    took = "" if call.duration is None else f"  {duration(call.duration)}"
    attempt = f"  attempt {call.attempt}" if call.attempt > 1 else ""
    plug = f"  via {call.plug}" if call.plug else ""
    return line(
        (before, Tone.DIM), (call.socket, Tone.NAME), "  ", (status, tone_of("status", status)),
        took, (attempt, Tone.WARN), (plug, Tone.DIM),
    )  # fmt: skip


def _values(records: CallRecords) -> Iterator[Line]:
    """Yield the lines below a call."""
    call, given, result = records.call, records.given, records.result
    if given:
        yield from _with_title("input", _text(given))
    if call.output:
        yield from _with_title(
            "output", [printable(row) for row in final_text(call.output).splitlines()]
        )
    if call.failure:
        trace = call.failure.traceback.rstrip("\n").splitlines() or [failure_text(call)]
        tone = Tone.BAD if call.status is CallStatus.FAILED else Tone.DIM
        yield from _with_title("failure", [printable(row) for row in trace], tone)
    elif result and call.status is CallStatus.FINISHED:
        yield from _with_title("result", _text(result))


def _text(value: Value) -> list[str]:
    if len(value.body) > _WIDE or b"\n" in value.body:
        return pretty(value).splitlines()
    return [body_text(value, _WIDE)]


def _with_title(title: str, rows: Sequence[str], tone: Tone = Tone.PLAIN) -> Iterator[Line]:
    """Yield the lines of a value, the first one after its title."""
    for number, row in enumerate(rows):
        yield line((f"{'' if number else title:<{_TITLE}}", Tone.DIM), (row, tone))
