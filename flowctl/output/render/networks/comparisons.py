"""The report of `flowctl plan --against`."""

from collections.abc import Iterator, Sequence

from flowctl.base.text.formatting import clock_time, duration, first_of, plural, printable
from flowctl.model.calls.comparisons import (
    FEWEST_TIMED,
    CallGroup,
    Comparison,
    Conclusion,
    DurationChange,
    Example,
    SocketComparison,
)
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone

_GROUPS = 10
_EXAMPLES = 2
_LINES = 20
_ID = 12


def comparison_lines(comparison: Comparison) -> list[Line]:
    """Return the report for a network: sockets with a sample, those without, the conclusion."""
    since = clock_time(comparison.since, "seconds")
    rows = [(f"{comparison.network} against its calls since {since}", Tone.STRONG)]
    skipped: dict[str, list[str]] = {}
    for socket in comparison.sockets:
        if socket.skipped:
            skipped.setdefault(socket.skipped, []).append(socket.socket)
        else:
            rows += _socket_rows(socket)
    for reason, names in skipped.items():
        rows.append((f"  not tried: {first_of(names, _LINES)}: {reason}", Tone.WARN))
    return [line((printable(text), tone)) for text, tone in (*rows, _conclusion(comparison))]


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
    labels = {"same": "the same", "different": "different", "failing": "fail now"}
    optional = {"fixed": "pass now", "still_failing": "still fail", "untried": "not tried"}
    counts = {key: sum(getattr(socket, key) for socket in sockets) for key in labels | optional}
    return ", ".join(
        f"{counts[key]:,} {label}"
        for key, label in (labels | optional).items()
        if counts[key] or key in labels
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


def _duration(timing: DurationChange) -> str:
    means = f"{duration(timing.before)} -> {duration(timing.now)}"
    change = f"{abs(timing.change):.0%} {'slower' if timing.change > 0 else 'faster'}"
    if timing.change >= 1:
        change = f"{timing.change + 1:.1f} times as long"
    if not timing.side_by_side:
        return f"{means}, {change}; only a hint, as the records are from other hosts and times"
    if timing.calls < FEWEST_TIMED:
        return f"{means}; only a hint, from {plural(timing.calls, 'call')}"
    return f"{means}, {change if timing.significant else 'no significant change'}"


def _conclusion(comparison: Comparison) -> tuple[str, Tone]:
    if comparison.conclusion is Conclusion.UNCHANGED:
        return "no function changes, so nothing was run", Tone.STRONG
    skipped = sum(not socket.compared for socket in comparison.sockets)
    rest = f"; nothing compared for {plural(skipped, 'socket')}" if skipped else ""
    if comparison.conclusion is Conclusion.SAME:
        return f"passed: {_counts(comparison.sockets)}{rest}", Tone.GOOD
    if comparison.conclusion is Conclusion.DIFFERENT:
        return f"failed: {_counts(comparison.sockets)}{rest}", Tone.BAD
    return f"inconclusive: {_counts(comparison.sockets)}{rest}", Tone.WARN
