"""The tree of a run: each call below its parent, with its waiting and running times."""

from collections.abc import Mapping, Sequence
from datetime import datetime

from flowctl.base.text.formatting import duration, one_line, plural, printable
from flowctl.model.addresses import address_prefix
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import RunState
from flowctl.model.calls.separate_runs import NO_SEPARATE_RUNS, SeparateRuns
from flowctl.model.calls.tags import Tag, run_tags_text
from flowctl.output.render.basics.message_bodies import describe
from flowctl.output.render.basics.rails import ASCII, WIDE, Branch, walk
from flowctl.output.render.basics.table import Document, builtin
from flowctl.output.render.calls.call_tables import (
    LAST,
    began,
    failure_text,
    summarize_run,
    tags_document,
)
from flowctl.portable.formats.references import references_in
from flowctl.portable.formats.unset_marks import without_marks

_NAMED_RUNS = 3


def branches(values: Sequence[Call]) -> list[Branch[Call]]:
    """Return the calls of a run in the order of their tree, each parent before its outputs."""
    known = {call.id for call in values}
    below: dict[str, list[Call]] = {}
    for call in sorted(values, key=lambda call: began(call) or LAST):
        below.setdefault(call.parent if call.parent in known else "", []).append(call)
    return list(walk(below.get("", []), lambda call: below.get(call.id, [])))


def trace_text(
    values: Sequence[Call],
    *,
    ascii_only: bool = False,
    again: Sequence[Call] = (),
    results: Mapping[str, bytes] = {},
    waits: Mapping[str, str] = {},
    tags: Sequence[Tag] = (),
    separate: SeparateRuns = NO_SEPARATE_RUNS,
) -> str:
    """Return the tree of a run as text.

    Sockets have the name of their network if there are several.

    `again` are replays of these calls, in this run or others. `results` are those with references,
    and `waits` is what calls wait for, both by call.
    """
    repeats: dict[str, list[Call]] = {}
    for call in again:
        repeats.setdefault(call.replays, []).append(call)

    style = ASCII if ascii_only else WIDE
    sent = send_times(values)
    is_linked = len({call.network for call in values}) > 1
    lines = []
    row = summarize_run(values)

    for branch in branches(values):
        network = address_prefix(branch.item.network) if is_linked else ""
        line = f"{branch.rails(style)}{network}{_trace_line(branch.item, sent, repeats)}"
        line += _large(results.get(branch.item.id, b""))
        if branch.item.id in waits:
            line += f"  {printable(waits[branch.item.id])}"
        # A join can connect several runs; the root of each other run names it.
        is_other = not branch.depth and branch.item.run_id != row.id
        lines.append(f"{line}  in run {branch.item.run_id[:12]}" if is_other else line)

    took = f", {duration(row.seconds)}" if row.seconds is not None else ""
    failed = f", {row.failed:,} failed" if row.failed else ""
    caught = f", {row.caught:,} caught" if row.caught else ""
    partial = ", partial" if row.partial else ""
    head = f"run {row.id}  {printable(run_tags_text(tags))}".rstrip()
    totals = f"{plural(row.calls, 'call')}{failed}{caught}{partial}{took}"
    started = [separate_runs_text(separate)] if separate.count else []
    return "\n".join([head, *lines, totals, *started]) + "\n"


def separate_runs_text(separate: SeparateRuns) -> str:
    """Return the runs that a run has started, the first of them with their statuses."""
    named = [f"{run.id[:12]} ({run.status})" for run in separate.runs[:_NAMED_RUNS]]
    more = f" and {others:,} more" if (others := separate.count - len(named)) else ""
    return f"started {plural(separate.count, 'separate run')}: {', '.join(named)}{more}"


def _large(result: bytes) -> str:
    """Return type, shape and size of the first values that a result refers to."""
    references = references_in(without_marks(result))
    more = f"  and {len(references) - 2:,} more" if len(references) > 2 else ""
    return "".join(f"  {describe(reference)}" for reference in references[:2]) + more


def _trace_line(
    call: Call, sent: Mapping[str, datetime], repeats: Mapping[str, Sequence[Call]]
) -> str:
    parts = [call.socket, call.status.value]
    waited = wait(call, sent.get(call.id))
    if waited is not None:
        parts.append(f"waited {duration(waited)}")
    if call.duration is not None:
        parts.append(f"ran {duration(call.duration)}")
    if call.attempt > 1:
        parts.append(f"attempt {call.attempt}")
    if call.plug:
        parts.append(f"via {call.plug}")

    parts.append(f"{call.id[:12]}  @{call.version}" if call.version else call.id[:12])
    if call.replays:
        parts.append(f"replays {call.replays[:12]}")
    for replay in repeats.get(call.id, ()):
        place = "" if replay.run_id == call.run_id else f" in run {replay.run_id[:12]}"
        parts.append(f"replayed as {replay.id[:12]}{place}")
    if call.failure:
        parts.append(printable(one_line(failure_text(call), 80)))
    return "  ".join(parts)


def send_times(values: Sequence[Call]) -> dict[str, datetime]:
    """Return when each call was sent: the recorded time, or the end of its parent."""
    ends: dict[str, datetime | None] = {call.id: call.finished_at for call in values}
    moments = ((call.id, call.sent_at or ends.get(call.parent)) for call in values)
    return {name: moment for name, moment in moments if moment}


def wait(call: Call, sent_at: datetime | None) -> float | None:
    """Return how long a call waited after it was sent; None if unknown."""
    if sent_at is None or call.started_at is None:
        return None
    return max(0.0, (call.started_at - sent_at).total_seconds())


def trace_document(
    values: Sequence[Call],
    again: Sequence[Call] = (),
    waits: Mapping[str, str] = {},
    tags: Sequence[Tag] = (),
    state: RunState | None = None,
    separate: SeparateRuns = NO_SEPARATE_RUNS,
) -> Document:
    """Return a run as one document: its totals, its calls in tree order, and their replays."""
    sent = send_times(values)
    return {
        "run": builtin(summarize_run(values).with_state(state)),
        **tags_document(tags),
        "separate": builtin(separate),
        "again": [{"call": call.id, "run": call.run_id, "replays": call.replays} for call in again],
        "calls": [
            {
                "depth": branch.depth,
                "waited": wait(branch.item, sent.get(branch.item.id)),
                "waits": waits.get(branch.item.id, ""),
                **builtin(branch.item),
            }
            for branch in branches(values)
        ],
    }
