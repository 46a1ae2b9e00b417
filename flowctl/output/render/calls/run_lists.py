"""The table of runs, and the lines that summarize one of them."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from msgspec.structs import replace

from flowctl.base.text.formatting import (
    NOTHING,
    age,
    duration,
    first_of,
    one_line,
    plural,
    printable,
)
from flowctl.model.addresses import Address, address_of, has_socket
from flowctl.model.calls.calls import Call
from flowctl.model.calls.run_queries import OPEN, RunWait
from flowctl.model.calls.runs import RunStatus, replayed_text
from flowctl.model.calls.tags import Tag, run_tags_text, tags_text
from flowctl.model.calls.values import Value
from flowctl.model.calls.wait_reasons import WaitKind
from flowctl.model.listed_runs import ListedRun
from flowctl.output.render.basics.lines import Line, cut_off, join_cells, line, wrap_words
from flowctl.output.render.basics.table import Field, Table, attributes, build
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.calls.approvals import summarize
from flowctl.output.render.calls.call_tables import RUNS, body_text, due_cell, failure_text
from flowctl.output.render.calls.reported_progress import progress_text
from flowctl.portable.tasks.run_summaries import Parts

SHOWN_APPROVALS = 3
_NARROW = 110
"""Below this width, the table has no IDs, bars and names of tags."""
_WIDE = 150
"""From this width, it has durations."""
_SHORT_BAR = 8
_BAR = 20
_LABEL = 10
_MOST_WRAPS = 2
_VALUE = 400
"""Characters of an input."""
_WAIT_TONES = {WaitKind.APPROVAL: Tone.WARN, WaitKind.REPAIR: Tone.BAD, WaitKind.WORKER: Tone.BAD}

Inputs = Mapping[str, Value | None]


def _rank(parts: Parts) -> tuple[int, bool, int]:
    """Sort lists by the parts that are left, then those with failures, then the shortest first."""
    return parts.done - parts.total, not parts.failed, parts.total


def main_parts(run: ListedRun) -> Parts | None:
    """Return the parts that stand for the progress: of several lists, that with most work left."""
    return min((parts for parts in run.parts.values() if parts.total), key=_rank, default=None)


def _progress(run: ListedRun, bar: int) -> str:
    """Return the `main_parts`, or else the calls, behind a bar of so many cells.

    An open run whose parts are all done counts its calls, so that it does not seem complete.
    """
    total = run.ended + run.open
    parts = main_parts(run)
    suffix = f" ✗{parts.failed:,}" if parts and parts.failed else ""
    if not parts or (run.open and parts.done == parts.total):
        if total <= 1:
            return NOTHING
        parts = Parts(run.ended, total)
        suffix = f" calls{suffix}"
    cells = ("■" * (parts.done * bar // parts.total)).ljust(bar, "·")
    return f"{cells} {parts.done:,}/{parts.total:,}{suffix}".lstrip()


def _wait_text(wait: RunWait, now: datetime) -> str:
    """Return a wait without its kind: `2 at review`, `1 at poll, in 2s`."""
    count_at_task = f"{wait.calls:,} at {wait.task}" if wait.task else ""
    due = age(wait.due_at, now) if wait.due_at and (wait.due_at - now).total_seconds() > 1 else ""
    subject, _, state = wait.reason.partition(" is ")
    repeats_task = state and " " not in subject and f".{subject}".endswith(f".{wait.task}")
    reason = state if repeats_task else wait.reason
    return printable(", ".join(filter(None, (count_at_task, due, one_line(reason, 100)))))


def note_of(run: ListedRun, now: datetime) -> str:
    """Return what a run waits for, and what has gone wrong in it."""
    notes = [
        f"{wait.kind} ({text})" if (text := _wait_text(wait, now)) else str(wait.kind)
        for wait in run.waiting
    ]

    if run.running_at and run.reported is not None:
        notes.append(f"running at {printable(run.running_at[0])}: {progress_text(run.reported)}")
    elif run.running_at and not notes:
        notes.append(printable(f"running at {first_of(run.running_at)}"))

    if run.replayed_as:
        notes.insert(0, replayed_text(run.replayed_as))
    if run.failure:
        notes.append(printable(one_line(failure_text(run.failure), 200)))
    if run.partial and run.status is not RunStatus.PARTIAL:
        notes.insert(0, "partial")

    return ", ".join(notes)


def _tags_document(run: ListedRun) -> dict[str, str | list[str]]:
    """Return the value of each tag, or its values if it has several."""
    values: dict[str, list[str]] = {}
    for tag in run.tags:
        values.setdefault(tag.name, []).append(tag.value)
    return {name: texts[0] if len(texts) == 1 else texts for name, texts in values.items()}


def _tags_cell(tags: Sequence[Tag], *, is_narrow: bool) -> str:
    text = " ".join(tag.value for tag in tags) if is_narrow else tags_text(tags)
    return printable(one_line(text, 14 if is_narrow else 60)) or NOTHING


def _number(value: Any, _now: datetime) -> str:
    return str(len(value))


def runs(
    values: Sequence[ListedRun],
    now: datetime,
    *,
    footer: str = "",
    width: int = 0,
    with_cells: bool = True,
) -> Table:
    """Return the table of runs; with a `width`, for a screen on which the last column must fit."""
    # A slow search finds runs that have begun or lasted after `now` was read.
    ends = (run.began_at + timedelta(seconds=run.seconds or 0) for run in values if run.began_at)
    now = max([now, *ends])

    field_by_key = {field.key: field for field in RUNS}
    is_narrow = 0 < width < _NARROW
    bar = _SHORT_BAR if width >= _NARROW else 0
    fields = (
        replace(field_by_key["id"], wide=is_narrow),
        Field("task", text=lambda run: run.task or NOTHING),
        Field("due", show=due_cell, wide=not any(run.due for run in values)),
        Field("tags", _tags_document, text=lambda run: _tags_cell(run.tags, is_narrow=is_narrow)),
        field_by_key["status"],
        Field("progress", main_parts, text=lambda run: _progress(run, bar)),
        Field("began_at", show=age, title="AGE", right=True),
        replace(field_by_key["seconds"], wide=0 < width < _WIDE),
        Field("network", wide=0 < width < _WIDE),
        *attributes("socket partial", wide=True),
        *attributes("calls failed open finished running caught", right=True, wide=True),
        field_by_key["waits"],
        Field("reported", text=lambda run: progress_text(run.reported) or NOTHING, wide=True),
        *(Field(key, show=_number, right=True, wide=True) for key in ("parts", "waiting")),
        Field("approvals", show=_number, right=True, wide=True),
        Field("replayed_as", show=_number, right=True, wide=True, title="REPLAYS"),
        Field(
            "note",
            lambda run: note_of(run, now),
            lambda text, _now: one_line(text, 100) or NOTHING,
            title="WAITS FOR / ERROR",
        ),
    )

    return build(
        "runs",
        fields,
        values,
        now,
        name=lambda run: str(run.id),
        footer=footer,
        with_cells=with_cells,
    )


def note_tone(run: ListedRun) -> Tone:
    """Return the tone of `note_of`: that of the most urgent thing in it."""
    if run.failure:
        return Tone.BAD
    return _WAIT_TONES.get(run.waiting[0].kind, Tone.PLAIN) if run.waiting else Tone.DIM


def calls_with_inputs(run: ListedRun) -> list[str]:
    """Return the calls whose inputs `summary_lines` shows."""
    failed = [run.failure.id] if run.failure else []
    return [run.id, *failed, *run.approvals[:SHOWN_APPROVALS]]


def labelled(label: str, *pieces: str | tuple[str, Tone]) -> Line:
    """Return a line of a summary."""
    return line((f"{label:<{_LABEL}}", Tone.DIM), *pieces)


def fitted(lines: Sequence[Line], width: int, room: int) -> list[Line]:
    """Return a summary whose long lines are wrapped while `room` has rows left, and else cut."""
    spare = room - len(lines)
    rows = []
    for whole in lines:
        row = whole
        for _ in range(_MOST_WRAPS):
            if spare <= 0 or size(row.text) <= width or width <= 2 * _LABEL:
                break
            first = wrap_words(row, width)[0]
            rows.append(first)
            row = labelled("", *join_cells(row.cells()[len(first.cells()) :], row.over).spans)
            spare -= 1
        rows.append(cut_off(row, width))
    return rows


def input_text(value: Value | None) -> str:
    """Return an input in one line."""
    return body_text(value, _VALUE) if value else "not on record, or hidden"


def summary_lines(
    run: ListedRun, inputs: Inputs, names: Mapping[Address, str], now: datetime
) -> list[Line]:
    """Return a run in a few lines, the most urgent first; `names` are those of tasks by address."""
    took = f"{'for' if run.status in OPEN else 'after'} {duration(run.seconds)}"
    calls = plural(run.calls + run.unrecorded or 1, "call")  # the first may have no record
    title = line(
        (f"run {run.id[:12]}  ", Tone.TITLE),
        (str(run.status), tone_of("status", run.status)),
        (f"  {calls} {took}" if run.seconds is not None else "", Tone.DIM),
        f"  for {run.due}" if run.due else "",
        f"  {printable(run_tags_text(run.tags))}",
    )

    lines = [title]
    if run.replayed_as:
        lines.append(line((replayed_text(run.replayed_as), Tone.NOTE)))

    if call := run.failure:
        task = names.get(address_of(call.network, call.socket), call.socket)
        lines += _failure_lines(call, task, run.failed, inputs)

    lines += _wait_lines(run, inputs, now)
    if run.reported is not None:
        lines.append(labelled("reports", progress_text(run.reported)))

    for number, (socket, parts) in enumerate(sorted(run.parts.items(), key=lambda p: _rank(p[1]))):
        task = names.get(address_of(run.network, socket), socket)
        lines.append(
            labelled("" if number else "progress", *_bar(parts), f" {parts} ", (task, Tone.NAME))
        )

    if (
        has_socket(run.socket)
        and inputs.get(run.id)
        and not (run.failure and run.failure.id == run.id)
    ):
        lines.append(labelled("sent with", (input_text(inputs[run.id]), Tone.DIM)))
    return lines


def _failure_lines(call: Call, task: str, failed: int, inputs: Inputs) -> list[Line]:
    others = f"  and {plural(failed - 1, 'earlier call')}" if failed > 1 else ""
    error = printable(one_line(failure_text(call), _VALUE))
    return [
        labelled("failed", (task, Tone.NAME), (others, Tone.DIM), (f"  {error}", Tone.BAD)),
        labelled("its input", input_text(inputs.get(call.id))),
    ]


def _wait_lines(run: ListedRun, inputs: Inputs, now: datetime) -> Iterator[Line]:
    values = summarize({id_: inputs.get(id_) for id_ in run.approvals[:SHOWN_APPROVALS]})
    for number, wait in enumerate(run.waiting):
        kind = (f"{wait.kind:<8}", _WAIT_TONES.get(wait.kind, Tone.NOTE))
        yield labelled("" if number else "waits for", kind, f"  {_wait_text(wait, now)}")
        following = run.waiting[number + 1 : number + 2]
        if wait.kind is WaitKind.APPROVAL and not (following and following[0].kind is wait.kind):
            yield from (labelled("", text) for text in values.values())


def _bar(parts: Parts) -> list[tuple[str, Tone]]:
    """Return a bar in which even one failed or open part of many is visible."""
    total = max(parts.total, 1)
    failed = -(-parts.failed * _BAR // total)
    left = min(-(-(parts.total - parts.done) * _BAR // total), _BAR - failed)
    return [
        ("■" * (_BAR - failed - left), Tone.GOOD),
        ("✗" * failed, Tone.BAD),
        ("·" * left, Tone.DIM),
    ]
