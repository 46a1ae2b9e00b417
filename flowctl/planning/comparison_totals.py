"""What the findings of single calls add up to, for `flowctl plan --against`.

Each finding compares old and new code on one input. If their outputs differ, one version runs a
second time, and `varies` marks the changes that occur there too
(`model/calls/output_differences.py`). A random field can be equal in the second run by chance, so a
kind of change that varies often enough is ignored in all calls, as noise. The field `.` is the
whole result.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from math import sqrt
from statistics import fmean, stdev

from msgspec.structs import replace

from flowctl.model.calls.comparisons import (
    FEWEST_TIMED,
    CallFinding,
    CallGroup,
    Conclusion,
    DurationChange,
    Effect,
    Example,
    FieldChange,
    SocketComparison,
)

_EXAMPLES = 3
_GROUPS = 100
_NOISE_SHARE = 0.25
"""A random field that differs between both versions also differs in half of the second runs, or
more.
"""
_DEVIATIONS = 3.5
_UNIQUE_LENGTH = 16
"""Characters of a random value that chance does not repeat, such as a UUID or an exact time."""
_LEAST_CHANGE, _LEAST_SECONDS = 0.05, 250e-6
"""Two processes with the same code differ by so much."""
_VARIES = "the result differs between two runs of the same code"


def add_up(socket: SocketComparison, findings: Sequence[CallFinding]) -> SocketComparison:
    """Return a socket with the totals of its calls."""
    noise = _noise(findings)
    varying = {
        change.field
        for finding in findings
        for change in finding.changes
        if change.varies or change.kind in noise
    }

    findings = [_without_noise(finding, noise) for finding in findings]
    counts = Counter(finding.effect.value for finding in findings)
    return replace(
        socket,
        **counts,
        fields=_groups(
            (change.field, _example(finding, change))
            for finding in findings
            for change in {change.field: change for change in reversed(finding.changes)}.values()
        ),
        failures=_by_reason(findings, Effect.FAILING),
        other_failures=_by_reason(findings, Effect.STILL_FAILING),
        reasons=_by_reason(findings, Effect.UNTRIED),
        varying=tuple(sorted(varying - {"."})[:_GROUPS]),
        duration=_duration(findings),
    )


def _noise(findings: Iterable[CallFinding]) -> set[str]:
    """Return the kinds of changes that vary so often that an equal second run is chance."""
    changed = Counter[str]()
    stable = Counter[str]()
    varied = defaultdict[str, list[FieldChange]](list)
    for finding in findings:
        changed.update({change.kind for change in finding.changes})
        for change in finding.changes:
            if change.varies:
                varied[change.kind].append(change)
            else:
                stable[change.kind] += 1

    return {
        kind
        for kind, changes in varied.items()
        if len(changes) >= _NOISE_SHARE * changed[kind] and _is_chance(stable[kind], changes)
    }


def _is_chance(stable: int, varied: Sequence[FieldChange]) -> bool:
    """Return whether a field that varies in some calls may be `stable` in the others by chance.

    A second run hits the value of the other version by chance as often as that of its own. If it
    keeps its own far more often, the field is random only for some inputs, or only in some items of
    a list.
    """
    hits = sum(not change.is_third for change in varied)
    values = [value for change in varied for value in (change.before, change.after)]
    # Long values that never repeat, such as UUIDs, are not equal by chance.
    if not hits and len({value for value in values if len(value) >= _UNIQUE_LENGTH}) == len(values):
        return False
    return stable - hits <= _DEVIATIONS * sqrt(stable + hits)


def _without_noise(finding: CallFinding, noise: set[str]) -> CallFinding:
    if finding.effect is not Effect.DIFFERENT:
        return finding
    if real := [
        change for change in finding.changes if not (change.varies or change.kind in noise)
    ]:
        return replace(finding, changes=tuple(real))
    if any(change.field == "." for change in finding.changes):
        return replace(finding, effect=Effect.UNTRIED, reason=_VARIES, changes=())
    return replace(finding, effect=Effect.SAME, changes=())


def _example(finding: CallFinding, change: FieldChange) -> Example:
    return Example(
        call=finding.call,
        input=finding.input,
        path=change.path,
        before=change.before,
        after=change.after,
    )


def _by_reason(findings: Iterable[CallFinding], effect: Effect) -> tuple[CallGroup, ...]:
    return _groups(
        (finding.reason, Example(call=finding.call, input=finding.input, detail=finding.detail))
        for finding in findings
        if finding.effect is effect and finding.reason
    )


def _groups(calls: Iterable[tuple[str, Example]]) -> tuple[CallGroup, ...]:
    """Return the groups of calls with the same name, the largest first."""
    members = defaultdict[str, list[Example]](list)
    for name, example in calls:
        members[name].append(example)
    names = sorted(members, key=lambda name: (-len(members[name]), name))[:_GROUPS]
    return tuple(
        CallGroup(name=name, calls=len(members[name]), examples=tuple(members[name][:_EXAMPLES]))
        for name in names
    )


def _duration(findings: Sequence[CallFinding]) -> DurationChange | None:
    """Return the change of the mean duration, without the first call, which warms up the code."""
    is_beside = any(finding.is_beside and finding.seconds for finding in findings)
    pairs = [
        finding.seconds
        for finding in findings
        if finding.seconds and finding.is_beside == is_beside
    ]
    pairs = pairs[1:] or pairs
    if not any(before for before, _ in pairs):
        return None

    before, now = (fmean(column) for column in zip(*pairs, strict=True))
    is_significant = False
    if is_beside and len(pairs) >= FEWEST_TIMED:
        error = stdev(new - old for old, new in pairs) / sqrt(len(pairs))
        is_significant = abs(now - before) > max(3 * error, _LEAST_CHANGE * before, _LEAST_SECONDS)

    return DurationChange(
        before=before,
        now=now,
        change=now / before - 1,
        calls=len(pairs),
        side_by_side=is_beside,
        significant=is_significant,
    )


def conclude(sockets: Sequence[SocketComparison]) -> Conclusion:
    """Return the outcome for sockets; each that was sampled or named needs a compared call."""
    if any(socket.different or socket.failing or socket.broken for socket in sockets):
        return Conclusion.DIFFERENT
    if not sockets:
        return Conclusion.UNCHANGED
    has_gap = any((socket.sampled or socket.named) and not socket.compared for socket in sockets)
    is_shown = any(socket.compared for socket in sockets) and not has_gap
    return Conclusion.SAME if is_shown else Conclusion.UNTRIED
