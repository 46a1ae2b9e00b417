"""The latest calls and failures of an object, for a panel. Pure."""

import re
from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import clock_time, duration, one_line, percent, printable, size
from flowctl.model.addresses import short_name_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.causes import Explanation
from flowctl.model.calls.values import MAX_LISTED_INPUT, Value
from flowctl.model.cuts import at_limit
from flowctl.model.states import CallStatus
from flowctl.model.summaries import Activity, LatestFailure
from flowctl.output.render.basics.lines import EMPTY, Line, line, wrap_words
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.call_tables import body_text, failure_text, is_text
from flowctl.output.render.calls.failures import traceback_lines, within_project
from flowctl.planning.causes.sentences import uncounted_cause_text

_SIGNS = {
    CallStatus.FINISHED: ("✓", Tone.GOOD),
    CallStatus.FAILED: ("✗", Tone.BAD),
    CallStatus.SUPERSEDED: ("◌", Tone.DIM),
    CallStatus.JOINED: ("◌", Tone.DIM),
    CallStatus.WAITING: ("◌", Tone.WAITING),
}
_FIELD = re.compile(r'(?:, ?)?"(\w+)": ?(?:"([\w.@-]+)")?')
_ENVELOPE = re.compile(r'(?:, ?)?"\$(?:celery|django)": ?\{.*')
"""The last entry of the input of such a task, which is no argument."""
_PLACE = re.compile(r'  File "(.*)", line (\d+), in (.*)')
"""The folder into which a host has unpacked the user's project."""
_PREFIX_WIDTH = len("12:00:00 ✓ 29.1ms ")
_INPUT_BYTES = 4_000
_INPUT_LINES = 200
"""Limits of an input in the panel; the page of its call has all of it."""
_LEAST_CUT = MAX_LISTED_INPUT * 3 // 4
"""Bytes from which a listed input may be only the beginning; they are recorded as base64."""


def call_lines(activity: Activity, width: int) -> list[Line]:
    """Return a line for each call: time, outcome, duration, and its error or else its input."""
    has_several = len({call.socket for call in activity.calls}) > 1
    lines = []
    for call in activity.calls:
        sign, tone = _SIGNS.get(call.status, ("●", Tone.WARN))
        given = activity.inputs.get(call.id)
        socket = f"{short_name_of(call.socket)} " if has_several else ""
        text = _preview(given, width - _PREFIX_WIDTH - len(socket)) if given else str(call.status)
        what = (_error_text(call, width), Tone.BAD) if call.failure else (text, Tone.PLAIN)
        took = "" if call.duration is None else duration(call.duration)
        lines.append(
            line(
                (_time_of_day(call), Tone.DIM),
                (f" {sign} ", tone),
                (f"{took:>6} ", Tone.TIME),
                (socket, Tone.NAME),
                what,
            )
        )
    return lines


def _preview(given: Value, width: int) -> str:
    """Return an input in few cells; if it is too long, only its first field keeps its name.

    >>> _preview(Value(b'{"id": 4711, "item": "tea", "to": {"zip": 1}}'), 40)
    'id=4711 item=tea to={zip=1}'
    >>> _preview(Value(b'{"id": 4711, "item": "tea", "count": 2}'), 18)
    'id=4711 tea 2'
    >>> _preview(Value(b'{"x":1,"$celery":{"task":"shop.add"}}'), 40)
    'x=1'
    >>> _preview(Value(bytes(MAX_LISTED_INPUT), "image/png"), 40)
    '<at least 48 KiB of image/png>'
    """
    if len(given.body) >= _LEAST_CUT and not is_text(given):
        return f"<at least {size(_LEAST_CUT)} of {printable(given.content_type)}>"
    text = _ENVELOPE.sub("}", body_text(given, 4 * max(10, width)))
    if not text.startswith('{"'):
        return text
    short = _FIELD.sub(lambda field: f" {field[1]}={field[2] or ''}", text)
    if len(short) > width + len("{ }"):
        short = _FIELD.sub(_named_if_first, text)
    return short.replace("{ ", "{")[1:].removesuffix("}")


def _named_if_first(field: re.Match[str]) -> str:
    """Return the value of a JSON field; only the first field of an object keeps its name."""
    name = f"{field[1]}=" if field.start() == 1 else ""
    return f" {name}{field[2] or ''}"


def failure_lines(
    failures: Sequence[tuple[LatestFailure, Explanation | None]], width: int, height: int
) -> list[Line]:
    """Return error, causes, input and traceback of each failure.

    Outer frames are omitted until a failure fits into `height`. The failures have shares instead of
    numbers: they were read earlier than the number that the graph shows, and could contradict it.
    """
    head: list[Line] = []
    if failures and (groups := failures[0][0].all_groups) > len(failures):
        cut = at_limit(len(failures), total=groups)
        head = wrap_words(line((f"{cut.part} errors; `:errors` lists all", Tone.DIM)), width)

    blocks = (
        _lines_of_failure(latest, causes, width, height - len(head)) for latest, causes in failures
    )
    return head + [row for block in blocks for row in (*block, EMPTY)][:-1]


def _lines_of_failure(
    latest: LatestFailure, explained: Explanation | None, width: int, height: int
) -> Iterator[Line]:
    call = latest.call
    total = latest.all_calls
    is_low = height < 10
    error = wrap_words(line((_error_text(call, width * (1 if is_low else 3)), Tone.BAD)), width)
    share = f"{percent(latest.calls, total)} of the failures, " if latest.calls < total else ""
    about = f"{share}last {_time_of_day(call)}, {call.socket}"

    input_lines = (
        pretty(latest.given, most=_INPUT_BYTES).splitlines()
        if latest.given
        else ["not recorded, or hidden"]
    )
    input_text = " ".join(row.strip() for row in input_lines).replace("{ ", "{").replace(" }", "}")
    short_input = one_line(input_text, max(8, width * max(1, height // 5) - 8))

    causes = _cause_texts(explained)[: 1 if is_low else None] if explained else ()
    head = list(error)
    for cause in causes:
        head += wrap_words(line((cause, Tone.STRONG)), width)
    if not is_low:
        head += [line((about, Tone.DIM)), EMPTY]
    head += wrap_words(line(("input ", Tone.TITLE), short_input), width)
    if not is_low:
        head.append(EMPTY)

    yield from head
    yield from innermost_frames(call, width, height - len(head))
    if len(short_input) < len(input_text):
        yield from (EMPTY, line(("whole input", Tone.TITLE)))
        yield from (
            row for text in input_lines[:_INPUT_LINES] for row in wrap_words(line(text), width)
        )


def innermost_frames(call: Call, width: int, height: int) -> list[Line]:
    """Return the traceback of a call, without the outer frames for which there is no room."""
    trace = traceback_lines(call.failure) if call.failure else []
    frames: list[list[Line]] = [[]]
    for row in trace:
        if row.text.startswith("  File"):
            frames.append([])
        frames[-1] += _fit_traceback_line(row, width)
    # Outer frames give way, as the cause is at the end; enlarged, the panel has room for them.
    while len(frames) > 2 and sum(map(len, frames)) > height:
        frames[:2] = [[line(("Traceback (outer frames omitted):", Tone.DIM))]]
    return [row for frame in frames for row in frame]


def _cause_texts(explained: Explanation) -> list[str]:
    sizes = explained.failed, explained.successful
    return [uncounted_cause_text(cause, *sizes) for cause in explained.causes]


def _fit_traceback_line(row: Line, width: int) -> list[Line]:
    """Return a line of a traceback within a width, without carets; a long path loses its start."""
    row = within_project(row)
    text = row.text
    if not text.strip(" ^~"):
        return []
    if len(text) <= width:
        return [row]
    if place := _PLACE.fullmatch(text):
        short = "{}:{} in {}".format(*place.groups())
        if len(short) >= width - 1:
            kept = short[3 - width :]
            short = f"…{kept[max(0, kept.find('/')) :]}"  # a part of a folder's name says nothing
        return [line((f"  {short}", Tone.DIM))]
    indent = " " * min(4, len(text) - len(text.lstrip()))
    pieces = wrap_words(line((text.strip(), row.spans[0].tone)), max(8, width - len(indent)))
    return [line(indent, *piece.spans) for piece in pieces]


def _error_text(call: Call, limit: int) -> str:
    return printable(one_line(failure_text(call), limit))


def _time_of_day(call: Call) -> str:
    return clock_time(call.finished_at or call.received_at, "seconds")[11:19]
