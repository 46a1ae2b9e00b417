"""The page of one call: failure, input, result, output and times."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from flowctl.base.text.formatting import clock_time, duration, printable
from flowctl.base.text.terminal_text import final_text
from flowctl.model.addresses import has_socket
from flowctl.model.calls.call_events import reported_progress
from flowctl.model.calls.calls import Call, Result
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.run_nodes import CallDetails
from flowctl.model.calls.tags import run_tags_text
from flowctl.model.calls.values import Value
from flowctl.model.cuts import titled
from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.model.summaries import CallRecords
from flowctl.output.render.basics.lines import EMPTY, Line, cut_off, line, wrap_words
from flowctl.output.render.basics.message_bodies import pretty
from flowctl.output.render.basics.text_width import end, size
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.calls.call_tables import failure_text, seconds_between
from flowctl.output.render.calls.failures import traceback_lines, within_project
from flowctl.output.render.calls.reported_progress import progress_text
lazy from flowctl.base.text.marked_secrets import masked_text

_ONE_LINE = 140
"""The maximum number of bytes of JSON that is not indented."""
_LABEL = 9
"""Cells for the labels of `brief_lines`."""
_BRIEF_OUTPUT = 5


def call_lines(page: CallRecords, words: Words = OF_RECIPES) -> list[Line]:
    """Return the page as lines, the failure first."""
    return list(_page_lines(page, words))


def _page_lines(page: CallRecords, words: Words) -> Iterator[Line]:
    call = page.call
    yield _title_line(call, call.socket)
    if progress := progress_text(reported_progress(page.events, is_masked=True)):
        yield line(("progress  ", Tone.DIM), progress)

    if call.failure:
        yield from failure_section(failure_text(call), call.failure)
    if page.dropped_sends:
        yield from section("Dropped sends")
        yield from (line("  ", (printable(str(sends)), Tone.WARN)) for sends in page.dropped_sends)

    yield from section("Input")
    yield from _input_lines(page.given, call.status)

    if page.result or not call.failure:
        yield from section("Result")
        yield from _result_lines(page.result, call)

    if call.output:
        yield from section("Output")
        yield from (line("  ", printable(row)) for row in final_text(call.output).splitlines())

    yield from section("Times")
    yield from _time_lines(call, page.sent)
    yield from _call_details(call, run_tags_text(page.tags), words)
    yield from _related_calls(titled("Next calls", page.sent_cuts), page.sent)
    yield from _related_calls("Replayed as", page.again)

    if page.events:
        yield from section(titled("Events", page.event_cuts))
        yield from (
            line(
                "  ",
                (clock_time(event.at), Tone.DIM),
                f"  {event.action}  ",
                printable(masked_text(event.note)),
            )
            for event in page.events
        )


def section(title: str) -> Iterator[Line]:
    """Yield the title of a part of a page."""
    yield from (EMPTY, line((title, Tone.HEAD)))


def failure_section(reason: str, failure: Failure | None) -> Iterator[Line]:
    """Yield the reason of a failure, and its traceback without repeating the reason."""
    yield from section("Failure")
    rows = [printable(row) for row in reason.splitlines()]
    yield from (line("  ", (row, Tone.BAD)) for row in rows)
    trace = traceback_lines(failure) if failure else []
    if rows and [row.text for row in trace[-len(rows) :]] == rows:
        del trace[-len(rows) :]
    yield from (line("  ", *row.spans) for row in trace)


def value_lines(value: Value) -> Iterator[Line]:
    """Yield an input or a result; short JSON is in one line, to be visible below a traceback."""
    rows = pretty(value).splitlines() or ["(empty)"]
    if "json" in value.content_type and len(value.body) <= _ONE_LINE:
        parts = (row.strip() + (" " if row.endswith(",") else "") for row in rows)
        rows = ["".join(parts)]
    yield from (line("  ", row) for row in rows)


def detail_lines(pairs: Iterable[tuple[str, str]]) -> Iterator[Line]:
    """Yield the properties that have a value."""
    yield from section("Details")
    for name, value in pairs:
        if value:
            yield line((f"  {printable(name):<9} ", Tone.DIM), printable(value))


def _title_line(call: Call, task: str) -> Line:
    took = "" if call.duration is None else f"  in {duration(call.duration)}"
    attempt = f"  attempt {call.attempt}" if call.attempt > 1 else ""
    status = (call.status.value, tone_of("status", call.status.value))
    caught = ("  caught" if call.is_caught else "", Tone.DIM)
    return line((task, Tone.NAME), "  ", status, caught, took, (attempt, Tone.WARN))


def _call_details(call: Call, tags: str, words: Words) -> Iterator[Line]:
    return detail_lines(
        (
            ("id", call.id),
            ("run", call.run_id),
            (words.network, call.network),
            ("worker", call.worker),
            ("plug", call.plug),
            ("parent", call.parent),
            ("argument", call.argument),
            ("replays", call.replays),
            ("version", f"@{call.version}" if call.version else ""),
            ("tags", tags),
        )
    )


def _time_lines(call: Call, sent: Sequence[Call]) -> Iterator[Line]:
    has_steps = any(step.canvas or not has_socket(step.socket) for step in sent)
    steps = (
        ("sent", call.sent_at, ""),
        ("received", call.received_at, "waiting in the queue"),
        ("started", call.started_at, "waiting for an executor"),
        ("ended", call.finished_at, "running, with its steps" if has_steps else "running"),
    )

    before: datetime | None = None
    for name, at, meaning in steps:
        if at is None:
            continue

        span = "" if before is None else f"  +{duration(seconds_between(before, at))}"
        yield line(
            (f"  {name:<9} ", Tone.DIM),
            clock_time(at),
            (span, Tone.NOTE),
            (f" {meaning}" if span else "", Tone.DIM),
        )
        before = at


def _input_lines(given: Value | None, status: CallStatus) -> Iterator[Line]:
    if given is None:
        why = "recorded when the call ends"
        if status in TERMINAL:
            why = "not recorded: larger than 16 MiB, or tracking is off"
        yield line((f"  {why}", Tone.DIM))
        return
    yield from value_lines(given)


def _result_lines(result: Result | None, call: Call) -> Iterator[Line]:
    if result is None:
        why = "not recorded" if call.status in TERMINAL else "recorded when the call ends"
        if call.may_be_replaced_round:
            why = f"that of its loop, which began with call {call.parent}"
        yield line((f"  {why}", Tone.DIM))
    else:
        yield from value_lines(result)


def _related_calls(title: str, calls: Sequence[Call]) -> Iterator[Line]:
    if not calls:
        return

    yield from section(title)
    for call in calls:
        status = (f"{call.status.value:<9}", tone_of("status", call.status.value))
        took = duration(call.duration) if call.duration is not None else ""
        yield line(
            "  ",
            (call.socket, Tone.NAME),
            "  ",
            status,
            f"  {took:>7}  ",
            (call.id[:12], Tone.DIM),
            ("  " + printable(failure_text(call)), Tone.BAD),
        )


def brief_lines(details: CallDetails, task: str, wait: str, width: int) -> list[Line]:
    """Return a call for the room below a timeline: what matters most is in the first lines."""
    call = details.call
    has_host = call.agent and call.status is CallStatus.RUNNING
    host = f"  on {printable(call.agent)}" if has_host else ""
    rows = [line(*_title_line(call, task).spans, host, (f"  {call.id[:12]}", Tone.DIM))]

    if details.given is not None:
        rows += _labelled("input", _compact(details.given), width)
    if call.failure:
        rows += _labelled("failure", failure_text(call), width, Tone.BAD)
    if wait:
        rows += _labelled("waits", wait, width, Tone.WARN)
    if details.result is not None:
        rows += _labelled("result", _compact(details.result), width)

    frames = traceback_lines(call.failure) if call.failure else []
    trace = [_with_file_name(within_project(row), width - _LABEL) for row in frames]
    printed = [line(printable(row)) for row in final_text(call.output).splitlines()]
    for title, lines in (("", trace), ("output", printed[-_BRIEF_OUTPUT:])):
        rows += [_after_label("" if n else title, row) for n, row in enumerate(lines)]

    return [cut_off(row, width) for row in rows]


def _with_file_name(row: Line, width: int) -> Line:
    """Return a line of a traceback; a path that is too long loses its beginning."""
    indent, is_file, path = row.text.partition('File "')
    room = width - len(indent + is_file) - 1
    if indent.strip() or not is_file or not 0 < room < size(path):
        return row
    return line((f"{indent}{is_file}…{end(path, room)}", Tone.DIM))


def _compact(value: Value) -> str:
    rows = pretty(value).splitlines()
    return "".join(row.strip() + (" " if row.endswith(",") else "") for row in rows)


def _labelled(title: str, text: str, width: int, tone: Tone = Tone.PLAIN) -> list[Line]:
    room = max(8, width - _LABEL)
    unwrapped = cut_off(line((printable(text[: 4 * room]), tone)), 2 * room - 20)
    rows = wrap_words(unwrapped, room)
    return [_after_label("" if n else title, row) for n, row in enumerate(rows)]


def _after_label(title: str, row: Line) -> Line:
    return line((f"{title:<{_LABEL}}", Tone.DIM), *row.spans)
