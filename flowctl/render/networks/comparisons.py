"""The report of `flowctl plan --against`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from flowctl.model.calls.comparisons import (
    FEWEST_TIMED,
    CallGroup,
    Comparison,
    Conclusion,
    DurationChange,
    Example,
    SocketComparison,
)
from flowctl.render.basics.lines import Line, line
from flowctl.render.basics.tones import Tone
from flowctl.text.formatting import clock_time, duration, first_of, plural, printable

_GROUPS, _EXAMPLES, _LINES = 10, 2, 20
_ID = 12


def comparison_lines(found: Comparison) -> list[Line]:
    """Return the report for a network: the sockets with a sample, those without, and the conclusion."""
    since = clock_time(found.since, "seconds")
    rows = [(f"network {found.network} against its calls since {since}", Tone.STRONG)]
    skipped: dict[str, list[str]] = {}
    for socket in found.sockets:
        if socket.skipped:
            skipped.setdefault(socket.skipped, []).append(socket.socket)
        else:
            rows += _socket_rows(socket)
    for reason, names in skipped.items():
        rows.append((f"  not tried: {first_of(names, _LINES)}: {reason}", Tone.WARN))
    return [line((printable(text), tone)) for text, tone in (*rows, _conclusion(found))]


def _socket_rows(socket: SocketComparison) -> Iterator[tuple[str, Tone]]:
    changed = f"changed: {', '.join(socket.changed)}" if socket.changed else "unchanged"
    sample = f"{socket.sampled:,} of {plural(socket.recorded, 'call')}"
    yield f"  {socket.socket} ({changed}): {sample}", Tone.NAME
    if socket.broken:
        first, *rest = socket.broken.splitlines()
        yield f"    the new code cannot be loaded: {first}", Tone.BAD
        yield from ((f"      {row}", Tone.DIM) for row in rest[-_LINES:])
        return
    yield f"    {_counts([socket])}", Tone.PLAIN
    yield from _group_rows("different in", socket.fields, Tone.BAD)
    yield from _group_rows("fail now with", socket.failures, Tone.BAD)
    yield from _group_rows("still fail, but now with", socket.other_failures, Tone.WARN)
    yield from _group_rows("not tried:", socket.reasons, Tone.WARN)
    if socket.varying:
        fields = first_of(socket.varying, _GROUPS)
        yield f"    ignored, as they differ between two runs of the same code: {fields}", Tone.WARN
    if socket.duration:
        yield f"    duration: {_duration(socket.duration)}", Tone.PLAIN
    if socket.against_records:
        why = socket.against_records.splitlines()[0]
        yield f"    compared with the recorded results, because {why}", Tone.DIM
        if earlier := socket.by_earlier_versions:
            yield (
                f"    {earlier:,} of the records are from versions before the applied one",
                Tone.DIM,
            )


def _counts(sockets: Sequence[SocketComparison]) -> str:
    words = {"same": "the same", "different": "different", "failing": "fail now"}
    optional = {"fixed": "pass now", "still_failing": "still fail", "untried": "not tried"}
    counts = {key: sum(getattr(socket, key) for socket in sockets) for key in words | optional}
    return ", ".join(
        f"{counts[key]:,} {word}"
        for key, word in (words | optional).items()
        if counts[key] or key in words
    )


def _group_rows(title: str, groups: Sequence[CallGroup], tone: Tone) -> Iterator[tuple[str, Tone]]:
    for group in groups[:_GROUPS]:
        name = "the whole result" if group.name == "." else group.name
        yield f"    {group.calls:,} {title} {name}", tone
        for example in group.examples[:_EXAMPLES]:
            if example.path or example.detail:
                yield f"      {_example(example, group.name)}", Tone.PLAIN
                yield f"        call {example.call[:_ID]}, input {example.input}", Tone.DIM
    if rest := groups[_GROUPS:]:
        yield f"    and {len(rest)} more: see -o json", Tone.DIM


def _example(example: Example, field: str) -> str:
    place = "" if example.path == field else f"{example.path}: "
    return example.detail or f"{place}{example.before} -> {example.after}"


def _duration(found: DurationChange) -> str:
    means = f"{duration(found.before)} -> {duration(found.now)}"
    change = f"{abs(found.change):.0%} {'slower' if found.change > 0 else 'faster'}"
    if found.change >= 1:
        change = f"{found.change + 1:.1f} times as long"
    if not found.side_by_side:
        return f"{means}, {change}; only a hint, as the records are from other hosts and times"
    if found.calls < FEWEST_TIMED:
        return f"{means}; only a hint, from {plural(found.calls, 'call')}"
    return f"{means}, {change if found.significant else 'no significant change'}"


def _conclusion(found: Comparison) -> tuple[str, Tone]:
    if found.conclusion is Conclusion.UNCHANGED:
        return "no function changes, so nothing was run", Tone.STRONG
    skipped = sum(not socket.compared for socket in found.sockets)
    rest = f"; nothing compared for {plural(skipped, 'socket')}" if skipped else ""
    if found.conclusion is Conclusion.SAME:
        return f"passed: {_counts(found.sockets)}{rest}", Tone.GOOD
    if found.conclusion is Conclusion.DIFFERENT:
        return f"failed: {_counts(found.sockets)}{rest}", Tone.BAD
    return f"inconclusive: {_counts(found.sockets)}{rest}", Tone.WARN
