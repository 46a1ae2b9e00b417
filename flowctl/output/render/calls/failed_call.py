"""The traceback, the code and the input of a failed call, each for a panel. Pure."""

from collections.abc import Sequence
from textwrap import dedent

from flowctl.base.text.formatting import printable
from flowctl.model.calls.calls import Call
from flowctl.model.calls.error_locations import frames_of, location_of
from flowctl.model.calls.tags import run_tags_text
from flowctl.model.summaries import FailedCall
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.highlighting import highlight
from flowctl.output.render.basics.lines import EMPTY, Line, line, wrap_words
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.activity import innermost_frames
from flowctl.output.render.calls.call_tables import failure_text
from flowctl.output.render.calls.run_lists import input_text

_INPUT_BYTES = 4_000


def trace_lines(call: Call, causes: Sequence[Line], width: int, height: int) -> list[Line]:
    """Return the traceback, and below it what the calls with this error have in common."""
    below = [piece for cause in causes for piece in wrap_words(cause, width)]

    trace = innermost_frames(call, width, height - min(len(below), height // 3))
    if not (call.failure and call.failure.type in call.failure.traceback):
        trace += wrap_words(line((printable(failure_text(call)), Tone.BAD)), width)

    # The title, and then the gap above it, appear if they displace nothing.
    title = [EMPTY, line(("this error against successful calls", Tone.TITLE))]
    spare = height - len(trace) - len(below)
    return [*trace, *(title[-spare:] if below and spare > 0 else ()), *below]


def place_text(failed: FailedCall) -> str:
    """Return where the exception was raised."""
    place = location_of(failed.call.failure.traceback) if failed.call.failure else ""
    return place and f"raised at {printable(place)}"


def code_lines(failed: FailedCall, width: int, height: int) -> list[Line]:
    """Return the function with `▶` at its failing line, which is always among the first lines."""
    rows = [printable(row.expandtabs(4)) for row in dedent(failed.code).strip("\n").splitlines()]
    if not rows:
        return centered("no code on record", width, height)

    at = _failing_line(rows, failed.call)
    lines = [
        line(("▶ " if number == at else "  ", Tone.BAD), *row.spans)
        for number, row in enumerate(highlight(rows))
    ]
    if at is None or at < height:
        return lines
    return [line(("  …", Tone.DIM)), *lines[min(at, at + 3 - height) :]]


def _failing_line(rows: Sequence[str], call: Call) -> int | None:
    """Return the index of the line that the traceback quotes; None if several or none match."""
    for frame in reversed(frames_of(call.failure.traceback) if call.failure else []):
        numbers = frame.lines_in(rows)
        if len(numbers) == 1 and any(f"def {frame.function}(" in row for row in rows):
            return numbers[0] - 1
    return None


def version_text(failed: FailedCall) -> str:
    """Return the version of the code, and that of the call if it ran another."""
    ran = failed.call.version
    if ran and failed.version and ran != failed.version:
        return f"@{failed.version}; the call ran @{ran}"
    return f"@{failed.version}" if failed.version else ""


def input_lines(failed: FailedCall, width: int, height: int) -> list[Line]:
    """Return the input, indented if there is room, and the tags of the run."""
    rows = pretty(failed.given, most=_INPUT_BYTES).splitlines() if failed.given else []
    if not 0 < len(rows) < height:
        rows = [" ".join(row.strip() for row in rows) or input_text(None)]

    lines = [line(row) for row in rows]
    if failed.tags:
        lines.append(line(("tags ", Tone.DIM), printable(run_tags_text(failed.tags))))
    return [piece for whole in lines for piece in wrap_words(whole, width)]
